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
//! | `refusals` | Who is refused for lack of a shared resource, and why |
//! | `overdue` | The duties that are overdue |
//! | `assess` | The verdict, as a pure function of these inputs |
//! | `problem` | The kinds of problems, their runbooks, and their JSON form |

mod agreement;
mod assess;
mod key_files;
mod layout;
mod monitor;
mod observe;
mod overdue;
mod problem;
mod refusals;
#[cfg(test)]
mod tests;

pub use agreement::compare_with_cluster;
pub(crate) use agreement::shown_difference;
pub(crate) use assess::{assess, is_former};
pub(crate) use key_files::keys as encryption_keys;
pub(crate) use monitor::Monitor;
pub use monitor::{report_certificates, run};
pub(crate) use observe::{Observations, current_leader, notes};
pub(crate) use problem::SeriesAccess;

use crate::ApiHandle;
use crate::access::Granted;
use crate::amp::ControlError;
use crate::http::respond;
use axum::response::Response;
use serde_json::json;

/// Whether the caller may read all series of a workspace, and so may see the names of its metrics and jobs in a status.
pub(crate) fn may_see_series(node: &ApiHandle, granted: &Granted, id: &str) -> bool {
    granted.ask(node, |decider, _| decider.source_denial(id)).flatten().is_none()
}

/// Answers `GET /workspaces/ID/api/v1/status/health`. The response names no node and no other workspace.
pub(crate) fn of_workspace(node: &ApiHandle, id: &str, granted: &Granted) -> Response {
    if node.cluster().meta().workspace(id).is_none() {
        return ControlError::no_workspace(id).into_response();
    }
    let data = monitor::recent_assessment(node).workspace_json(id, &|id| may_see_series(node, granted, id));
    respond::json(json!({"status": "success", "data": data}).to_string().into_bytes())
}
