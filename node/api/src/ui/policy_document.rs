//! `GET /access/document`: one identity policy or trust policy, with its `ETag`.

use crate::ApiHandle;
use crate::access::condition;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use axum::http::request::Parts;
use axum::response::Response;
use cluster::meta_client::newest;
use meta::conditional::Part;
use serde_json::json;

/// Includes every change that was acknowledged before the call.
pub(super) async fn answer(node: &ApiHandle, head: Parts) -> Result<Response, ApiError> {
    let params = Params::new(head.uri.query().unwrap_or(""), None)?;
    let (policy, role) = (params.get("policy"), params.get("role"));
    if policy.is_empty() == role.is_empty() {
        return Err(ApiError::bad_data("exactly one of the parameters policy and role is required"));
    }
    let meta = newest(node.cluster()).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))?;
    let (part, document) = if role.is_empty() {
        (Part::Policy(policy.to_owned()), meta.directory.policy(policy))
    } else {
        (Part::Trust(role.to_owned()), meta.directory.roles.get(role).map(|role| &role.trust))
    };
    let document = document.ok_or_else(|| ApiError::new(ErrorType::NotFound, format_args!("{part} does not exist")))?;
    Ok(condition::tagged(super::success(&json!({"text": document.text()})), meta.version_of(&part)))
}
