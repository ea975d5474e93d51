//! The health of the cluster: one verdict with its problems, which `/cluster/status`, `flotilla ctl status` and the UI share.
//!
//! The verdict uses only ping replies and the last known meta state. It needs no leader, waits for no other node, and wakes no group.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `monitor` | What this node checks periodically and reports to the others |
//! | `agreement` | Comparing this node's key file and settings with the cluster's |
//! | `key_files` | The keys of the key file, and what needs them |
//! | `layout` | The zones whose failure takes a majority |
//! | `observe` | The inputs of the verdict, including the warnings |
//! | `assess` | The verdict, as a pure function of these inputs |
//! | `problem` | The kinds of problems, their runbooks, and their JSON form |

mod agreement;
mod assess;
mod key_files;
mod layout;
mod monitor;
mod observe;
mod problem;
#[cfg(test)]
mod tests;

pub use agreement::compare_with_cluster;
pub(crate) use agreement::{WRONG_KEY, shown_difference};
pub(crate) use assess::{assess, is_former};
pub(crate) use key_files::keys as encryption_keys;
pub(crate) use monitor::Monitor;
pub use monitor::{report_certificates, run};
pub(crate) use observe::{Observations, current_leader, notes};

use crate::ApiHandle;
use crate::amp::ControlError;
use crate::http::respond;
use axum::response::Response;
use serde_json::json;

/// Answers `GET /workspaces/ID/api/v1/status/health`. The response names no node and no other workspace.
pub(crate) fn of_workspace(node: &ApiHandle, id: &str) -> Response {
    if node.cluster().meta().workspace(id).is_none() {
        return ControlError::no_workspace(id).into_response();
    }
    let data = monitor::recent_assessment(node).workspace_json(id);
    respond::json(json!({"status": "success", "data": data}).to_string().into_bytes())
}
