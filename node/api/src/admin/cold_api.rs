//! Answers the routes of the cold tier.

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::{Params, parse_int};
use crate::http::respond;
use crate::routes::ColdEndpoint;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use objects::format::envelope::KeyRequest;
use serde_json::{Value, json};
use storage::cold::{ColdError, admin};

/// Keys that one request may ask for.
const KEYS_MAX: usize = 1024;

/// Answers a request. `id` is the workspace in its path.
pub(crate) async fn answer(node: &ApiHandle, endpoint: ColdEndpoint, id: &str, request: Request<Body>) -> Result<Response, ApiError> {
    let query = request.uri().query().unwrap_or("").to_owned();
    let (storage, params) = (node.limits().storage(), Params::new(&query, None)?);
    let data = match endpoint {
        ColdEndpoint::ShowColdTier => json!(admin::status(storage).await),
        ColdEndpoint::VerifyColdDays => {
            let given = |name| Some(params.get(name)).filter(|text| !text.is_empty());
            let started_ms =
                given("startedMs").map(parse_int).transpose().map_err(|error| ApiError::invalid_parameter("startedMs", error))?;
            json!(admin::verify(storage, given("workspace"), started_ms).await.map_err(api_error)?)
        }
        ColdEndpoint::RewriteColdDays => json!(admin::rewrite(storage, id).await.map_err(api_error)?),
        ColdEndpoint::DeriveObjectKeys => Box::pin(object_keys(node, request)).await?,
        ColdEndpoint::ResumeColdRemoval => json!(admin::resume_removal(storage).await.map_err(api_error)?),
    };
    Ok(respond::json(json!({"status": "success", "data": data}).to_string().into_bytes()))
}

/// Derives the keys of single envelopes for an import of a cold store. The data keys never leave the cluster.
async fn object_keys(node: &ApiHandle, request: Request<Body>) -> Result<Value, ApiError> {
    let (head, body) = request.into_parts();
    let params = Params::new(head.uri.query().unwrap_or(""), None)?;
    let body = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
    let requests: Vec<KeyRequest> = serde_json::from_slice(&body).map_err(ApiError::bad_data)?;
    if requests.len() > KEYS_MAX {
        return Err(ApiError::bad_data(format_args!("a request may ask for at most {KEYS_MAX} keys")));
    }
    let backup = Some(params.get("backup")).filter(|id| !id.is_empty());
    let keys = backup::archive::data_keys(node.limits().storage(), params.get("workspace"), backup).await?;
    Ok(requests.iter().map(|one| json!(keys.derive(one).map(|key| *key.expose()))).collect())
}

fn api_error(error: ColdError) -> ApiError {
    let kind = match error {
        ColdError::NoWorkspace { .. } => ErrorType::NotFound,
        ColdError::NotConfigured { .. } | ColdError::ReadOnly | ColdError::MayBeCopy => ErrorType::BadData,
        _ => ErrorType::Unavailable,
    };
    ApiError::new(kind, error)
}
