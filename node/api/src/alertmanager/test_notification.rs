//! `receivers/test`, which Alertmanager does not have.

use super::error::Error;
use super::{history, status};
use crate::ApiHandle;
use crate::http::error::insert_retry_after;
use crate::http::params::Params;
use crate::http::respond;
use alerting::alertmanager::alert::labels_bytes;
use alerting::alertmanager::limits::ALERT_BYTES_MAX;
use api_types::rules::{Delivery, ReceiverTest};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rules::alertmanager::test_notification::{self, TestError, TestResult};
use serde_json::json;

/// `POST receivers/test`. The status is 200 if every integration has delivered the notification, and 207 otherwise.
pub(super) async fn post(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let (receiver, labels) = (params.get("receiver"), history::labels(params)?);
    if node.cluster().config().is_trial() {
        return Err(Error::bad_request("a trial sends no notifications"));
    }
    if receiver.is_empty() {
        return Err(Error::bad_request("the parameter receiver is required"));
    }
    if labels_bytes(&labels) > ALERT_BYTES_MAX {
        return Err(Error::bad_request(format_args!("labels must have at most {ALERT_BYTES_MAX} bytes")));
    }
    let (loaded, _) = status::load(node, workspace).await?;
    let results = match Box::pin(test_notification::send(node.rules(), workspace, loaded, receiver, labels)).await {
        Ok(results) => results,
        Err(error) => return Ok(refusal(&error)),
    };
    let describe = |TestResult { integration, error, warnings }: &TestResult| Delivery {
        warnings: warnings.iter().map(ToString::to_string).collect(),
        ..Delivery::new(integration.clone(), error.clone())
    };
    let body = json!(ReceiverTest { receiver: receiver.to_owned(), integrations: results.iter().map(describe).collect() });
    let status = if results.iter().all(|result| result.error.is_none()) { StatusCode::OK } else { StatusCode::MULTI_STATUS };
    Ok(respond::json_with(status, body.to_string().into_bytes()))
}

fn refusal(error: &TestError) -> Response {
    let status = match error {
        TestError::NoConfiguration { .. } | TestError::UnknownReceiver { .. } => StatusCode::NOT_FOUND,
        TestError::NoIntegration => StatusCode::BAD_REQUEST,
        TestError::RateLimited { .. } => StatusCode::TOO_MANY_REQUESTS,
    };
    let mut response = Error::new(status, error).into_response();
    if let TestError::RateLimited { wait } = error {
        insert_retry_after(&mut response, *wait);
    }
    response
}
