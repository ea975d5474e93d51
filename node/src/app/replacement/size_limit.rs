//! Applies `--storage.tsdb.retention.size`, and reports what it does.

use api::ApiHandle;
use base::config::{Config, Replacement, SizeLimit};
use cluster::identity;
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::time::format_time;
use std::io;
use std::time::Duration;
use storage::retention::size::{self, StoredSize};

const ROUND: Duration = Duration::from_secs(15);
/// What earlier versions stored for a node with only a size limit.
const UNCHOSEN_RETENTION_MS: i64 = 150 * DAY_MS;
const NAME: &str = "The size limit (--storage.tsdb.retention.size)";

/// Marks a data directory that is new, or whose operator has confirmed the limit. Must precede the first use of the directory. Blocks.
pub(in crate::app) fn mark_directory(config: &Config) -> io::Result<()> {
    let data = &config.node.data;
    let Some(replacement) = config.replacement.as_ref().filter(|_| !data.join(SizeLimit::MARK).exists()) else { return Ok(()) };
    if !identity::exists(data) || replacement.size_limit.is_some_and(|limit| limit.is_confirmed) {
        identity::replace_json(data, SizeLimit::MARK, &true)?;
    }
    Ok(())
}

/// Whether the size alone is to limit the history: it has an effect, and nobody has chosen a retention time.
pub(super) fn replaces_retention(node: &ApiHandle, replacement: &Replacement, workspace: &WorkspaceRecord) -> bool {
    replacement.size_limit.is_some_and(|limit| limit.is_only_limit)
        && (!workspace.service.is_configured || workspace.limits.retention_ms == UNCHOSEN_RETENTION_MS)
        && node.cluster().config().node.data.join(SizeLimit::MARK).exists()
        && size::check_applies(&node.cluster().meta().get()).is_ok()
}

/// Runs until dropped, if there is a limit.
pub(super) async fn run(node: &ApiHandle, replacement: &Replacement) {
    let Some(configured) = replacement.size_limit else { return };
    let name = if replacement.trial.is_some() { "The size limit of the trial" } else { NAME };
    let config = node.cluster().config();
    let is_confirmed = config.node.data.join(SizeLimit::MARK).exists();
    let mut logged = None;
    loop {
        let limit = if replacement.trial.is_some() {
            SizeLimit { bytes: configured.bytes.min(room_bytes(node)), ..configured }
        } else {
            configured
        };
        let obstacle = match is_confirmed {
            true => enforce(node, limit.bytes).await,
            false => {
                Some("It deletes nothing, because an earlier version ignored it. Start once with --confirm-retention-size.".to_owned())
            }
        };
        let size = StoredSize::of(node.storage(), &config.scrape.workspace);
        let obstacle = obstacle.or_else(|| shortfall(node, size.bytes(), limit.bytes).map(str::to_owned));
        let since = size.days.keys().next().map(|start_ms| format!(", by the days from {} on", format_time(*start_ms))).unwrap_or_default();
        let note = format!(
            "{name} is {}, and {} are used{since}. {}",
            mebibytes(limit.bytes),
            mebibytes(size.bytes()),
            obstacle.as_deref().unwrap_or("Above it, the oldest days are deleted.")
        );
        if obstacle.is_some() && obstacle != logged {
            tracing::warn!("{note}");
        }
        logged = obstacle;
        node.replacement().report().size_note = Some(note);
        tokio::time::sleep(ROUND).await;
    }
}

/// Returns the size with which the volume keeps its reserve. It shrinks when Prometheus needs the space.
fn room_bytes(node: &ApiHandle) -> u64 {
    let config = node.cluster().config();
    let used_bytes = StoredSize::of(node.storage(), &config.scrape.workspace).bytes();
    used_bytes.saturating_add(free_bytes(node)).saturating_sub(config.storage.min_free_bytes)
}

/// A lack of inodes is no reason to delete samples.
fn free_bytes(node: &ApiHandle) -> u64 {
    let disk = node.cluster().disk_state();
    let free_bytes = disk.free_bytes();
    if disk.lacks_inodes() { u64::MAX } else { free_bytes }
}

/// Returns why the limit is not applied, if it is not.
async fn enforce(node: &ApiHandle, limit_bytes: u64) -> Option<String> {
    match size::enforce(node.storage(), &node.cluster().config().scrape.workspace, limit_bytes).await {
        Ok(None) => {}
        Ok(Some(cutoff_ms)) => {
            tracing::info!(before = format_time(cutoff_ms), limit_bytes, "the size limit has deleted the oldest days");
            node.replacement().report().size_retentions += 1;
        }
        Err(error) => return Some(format!("It has no effect: {error}. Only the retention time of the workspace removes samples.")),
    }
    None
}

/// Returns why the limit cannot keep the volume from filling, if it cannot.
fn shortfall(node: &ApiHandle, used_bytes: u64, limit_bytes: u64) -> Option<&'static str> {
    let room_bytes = free_bytes(node).saturating_sub(node.cluster().config().storage.min_free_bytes);
    match limit_bytes.checked_sub(used_bytes) {
        None => Some("The days of the last three hours are never deleted."),
        Some(left_bytes) if left_bytes > room_bytes => Some(
            "The volume will be full before that. Lower the limit, or delete the files of Prometheus and snapshots, which do not count.",
        ),
        Some(_) => None,
    }
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.2} MiB", bytes as f64 / f64::from(1 << 20))
}
