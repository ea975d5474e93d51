//! Alertmanager's API v2, the history and explain endpoints beside it, and Mimir's API for the Alertmanager configuration.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `alerts`, `silences`, `status` | API v2 |
//! | `history` | The history and explanations |
//! | `test_notification` | The test of a receiver |
//! | `configuration` | Mimir's API |
//! | `error`, `input` | Errors and parameters in Alertmanager's forms |

mod alerts;
mod configuration;
mod error;
mod history;
mod input;
mod silences;
mod status;
mod test_notification;

use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::http::etag;
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::Params;
use crate::routes::AlertmanagerEndpoint;
use axum::body::Body;
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderValue, Request};
use axum::response::{IntoResponse, Response};
use error::Error;
use meta::conditional::Part;
use query::federation::Federation;
use std::collections::HashMap;

/// Answers a request that has been authorized.
pub async fn answer(
    node: &ApiHandle,
    endpoint: AlertmanagerEndpoint,
    workspaces: &Federation,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Response {
    let result = match workspaces.only() {
        Some(only) => serve(node, endpoint, &only.workspace.record.id, path.get("id").map_or("", String::as_str), granted, request).await,
        None => Err(Error::bad_request(format_args!("an Alertmanager belongs to one workspace, and {} are named", workspaces.name()))),
    };
    let mut response = result.unwrap_or_else(IntoResponse::into_response);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn serve(
    node: &ApiHandle,
    endpoint: AlertmanagerEndpoint,
    workspace: &str,
    id: &str,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, Error> {
    use AlertmanagerEndpoint as E;
    let (head, body) = request.into_parts();
    let params = Params::new(head.uri.query().unwrap_or(""), None).map_err(|error| Error::bad_request(error.message))?;
    let body = read_body(&head.headers, body, ReadLimits::ALERTMANAGER).await?;
    let expectation = || condition::expect(node, granted, etag::precondition(&head.headers), Part::Alertmanager(workspace.to_owned()));
    match endpoint {
        E::Status => status::status(node, workspace).await,
        E::Receivers => status::receivers(node, workspace, &params).await,
        E::ListAlerts => alerts::list(node, workspace, &params).await,
        E::ListGroups => alerts::groups(node, workspace, &params).await,
        E::PostAlerts => alerts::post(node, workspace, granted.writes.clone(), body).await,
        E::ListSilences => silences::list(node, workspace, &params).await,
        E::PostSilence => silences::post(node, workspace, body, &head.headers).await,
        E::GetSilence => silences::get(node, workspace, id).await,
        E::DeleteSilence => silences::delete(node, workspace, id).await,
        E::History => history::history(node, workspace, &params).await,
        E::Explain => history::explain(node, workspace, &params).await,
        E::TestReceiver => test_notification::post(node, workspace, &params).await,
        E::GetConfiguration => Ok(configuration::get(node, workspace, granted.hides_secrets).await),
        E::SetConfiguration => Ok(configuration::set(node, granted, workspace, body, expectation()).await),
        E::DeleteConfiguration => Ok(configuration::delete(node, workspace, expectation()).await),
    }
}
