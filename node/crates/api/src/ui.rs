//! The web UI: its files, and the routes that were added for its pages.
//!
//! | module | holds |
//! |---|---|
//! | [`files`] | the embedded files below `/ui/`, and the redirects to them |
//! | `pages` | saved pages of queries |
//! | `permissions` | what the caller or another principal may do |
//! | `rule_check` | validation of a rule group |

pub mod files;
pub(crate) mod pages;
mod permissions;
mod rule_check;

use crate::ApiHandle;
use crate::access::Granted;
use crate::http::error::ApiError;
use crate::routes::UiEndpoint;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use std::sync::Arc;

pub(crate) async fn answer(
    node: &Arc<ApiHandle>,
    endpoint: UiEndpoint,
    granted: Granted,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    match endpoint {
        UiEndpoint::Caller => permissions::caller(node, granted.principal, request.into_parts().0).await,
        UiEndpoint::CheckAccess => permissions::check(node, &request.into_parts().0),
        UiEndpoint::CheckRules => rule_check::answer(node, request).await,
    }
}

fn success(data: &serde_json::Value) -> Response {
    crate::http::respond::json(serde_json::json!({"status": "success", "data": data}).to_string().into_bytes())
}
