//! The routes, users and metrics that only `flotilla prometheus` has. The tasks behind them belong to the process.

pub(crate) mod changes;
pub mod gauges;
pub mod notes;
pub mod web_guard;

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType, plain};
use crate::http::respond;
use crate::prometheus::{admin_api, status};
use axum::http::StatusCode;
use axum::response::Response;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use std::sync::OnceLock;
use tokio::sync::{Notify, mpsc, oneshot};

/// Takes the name of a snapshot, or the reason for its failure.
pub type SnapshotReply = oneshot::Sender<Result<String, ApiError>>;

/// What the tasks tell the status and the metrics.
#[derive(Debug, Default)]
pub struct ReplacementReport {
    /// Why the history of Prometheus is not complete.
    pub import_warning: Option<String>,
    /// What other programs do in the directory of Prometheus.
    pub directory_warnings: Vec<String>,
    /// What the size limit does, or why it does nothing.
    pub size_note: Option<String>,
    /// Which part of the history a trial has left out.
    pub trial_note: Option<String>,
    /// How often the size limit has deleted days.
    pub size_retentions: u64,
}

/// What the tasks share with the handlers.
#[derive(Debug, Default)]
pub struct ReplacementState {
    report: Mutex<ReplacementReport>,
    snapshots: OnceLock<mpsc::Sender<SnapshotReply>>,
    quit: Notify,
}

impl ReplacementState {
    /// Locks the report.
    pub fn report(&self) -> MutexGuard<'_, ReplacementReport> {
        self.report.lock()
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let report = self.report();
        report.import_warning.iter().chain(&report.directory_warnings).cloned().collect()
    }

    /// Accepts requests for snapshots from now on. Only the first caller receives them.
    pub fn snapshot_requests(&self) -> mpsc::Receiver<SnapshotReply> {
        let (sender, receiver) = mpsc::channel(1);
        self.snapshots.get_or_init(|| sender);
        receiver
    }

    /// Waits for a request to `/-/quit`.
    pub async fn quit_requested(&self) {
        self.quit.notified().await;
    }
}

/// Answers `/-/quit`.
pub(crate) fn quit(node: &ApiHandle) -> Response {
    let Some(replacement) = &node.cluster().config().replacement else { return plain(StatusCode::NOT_FOUND, "404 page not found") };
    if !replacement.may_quit {
        return plain(StatusCode::NOT_FOUND, "404 page not found: /-/quit needs --web.enable-quit");
    }
    node.replacement().quit.notify_one();
    respond::text(StatusCode::OK, "Requesting termination... Goodbye!")
}

/// Answers `admin/tsdb/snapshot` when the snapshot is complete.
pub(crate) async fn snapshot(node: &ApiHandle) -> Result<Response, ApiError> {
    admin_api::ensure_enabled(node)?;
    if node.cluster().config().is_trial() {
        return Err(ApiError::bad_data("a trial writes nothing into the directory of Prometheus; use `flotilla tool export`"));
    }
    if node.cluster().config().storage.encryption_key_file.is_some() {
        return Err(ApiError::bad_data("a snapshot is not encrypted; with encryption at rest, use `flotilla ctl backup create`"));
    }
    let unavailable = |reason| ApiError::new(ErrorType::Unavailable, reason);
    let requests = node.replacement().snapshots.get().ok_or_else(|| unavailable("the samples of Prometheus are being imported"))?;
    let (reply, name) = oneshot::channel();
    requests.try_send(reply).map_err(|_| unavailable("a snapshot is being written, and another one is waiting"))?;
    let name = name.await.map_err(|_| unavailable("the node is stopping"))??;
    Ok(status::success(&json!({"name": name})))
}
