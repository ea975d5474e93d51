//! What the routes of ingest rules and retention rules share. Both replace a whole list, optionally by compare-and-set.

use super::limits_api::ensure_level;
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::{etag, respond};
use axum::http::HeaderMap;
use axum::response::Response;
use meta::LEVEL_COST_PLANS;
use meta::precondition::{Precondition, Version};
use serde_json::{Value, json};

/// Reads the precondition of a request, which only an upgraded cluster can check.
pub(super) fn precondition(node: &ApiHandle, headers: &HeaderMap) -> Result<Precondition, ApiError> {
    let precondition = etag::precondition(headers);
    if !precondition.is_none() {
        ensure_level(node, LEVEL_COST_PLANS)?;
    }
    Ok(precondition)
}

/// Sets the `ETag` header, if the cluster accepts it in `If-Match`.
pub(super) fn tagged(node: &ApiHandle, response: Response, version: Version) -> Response {
    if node.meta().get().level >= LEVEL_COST_PLANS { etag::tagged(response, version) } else { response }
}

/// Warns a client that removes generated rules and may never have read them.
pub(super) fn undo_warning(precondition: &Precondition, metrics: usize) -> Option<String> {
    (metrics > 0 && precondition.is_none()).then(|| format!("these rules replace those of a cost plan, which is undone for {metrics} metric(s)"))
}

pub(super) fn success(data: Value, warnings: impl IntoIterator<Item = String>) -> Response {
    let (mut body, warnings) = (json!({"status": "success"}), Vec::from_iter(warnings));
    body["data"] = data;
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    respond::json(body.to_string().into_bytes())
}
