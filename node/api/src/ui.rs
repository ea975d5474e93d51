//! The web UI: its files, and the routes that were added for its pages.
//!
//! | module | holds |
//! |---|---|
//! | [`files`] | the embedded files below `/ui/`, and the redirects to them |
//! | `pages` | saved pages of queries |
//! | `permissions` | what the caller or another principal may do |
//! | `policy_document` | one policy with its version |
//! | `rule_check`, `alertmanager_check` | validation of a rule group and of an Alertmanager definition |

mod alertmanager_check;
pub(crate) mod document_source;
pub mod files;
pub(crate) mod pages;
mod permissions;
mod policy_document;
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
    workspace: &str,
    granted: Granted,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    match endpoint {
        UiEndpoint::Caller => permissions::caller(node, granted.principal, request.into_parts().0).await,
        UiEndpoint::CheckAccess => permissions::check(node, &request.into_parts().0),
        UiEndpoint::PolicyDocument => policy_document::answer(node, request.into_parts().0).await,
        UiEndpoint::CheckRules => rule_check::answer(node, request).await,
        UiEndpoint::CheckAlertmanager => alertmanager_check::answer(node, &granted, workspace, request).await,
    }
}

fn success(data: &serde_json::Value) -> Response {
    crate::http::respond::json(serde_json::json!({"status": "success", "data": data}).to_string().into_bytes())
}
