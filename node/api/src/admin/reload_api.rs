//! `/-/reload`. As in Prometheus, the response is plain text.

use crate::ApiHandle;
use crate::http::error::plain;
use crate::http::respond;
use axum::http::StatusCode;
use axum::response::Response;
use scraper::file::{self, ReloadError};

/// Reloads the operator's files on all nodes. The body of a success has one line for each warning.
pub(crate) async fn reload(node: &ApiHandle) -> Response {
    let error = match file::reload_cluster(node.scraper()).await {
        Ok(warnings) => return respond::text(StatusCode::OK, warnings.iter().map(|text| format!("warning: {text}\n")).collect::<String>()),
        Err(error) => error,
    };
    let status = match error {
        ReloadError::NoFiles => StatusCode::NOT_FOUND,
        ReloadError::Refused { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        ReloadError::Unreachable { .. } | ReloadError::NoLeader { .. } | ReloadError::LeaderDiffers { .. } => {
            StatusCode::SERVICE_UNAVAILABLE
        }
    };
    plain(status, &format!("failed to reload config: {error}"))
}
