//! Writes snapshots where and as Prometheus does: as TSDB blocks in `snapshots/NAME`, on which either server can start.

use super::tool;
use api::ApiHandle;
use api::http::error::{ApiError, ErrorType};
use api::server::router::Shared;
use base::file_modes::share_as_parent;
use meta::retention::DAY_MS;
use model::time::format_time;
use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;
use storage::retention::size::StoredSize;
use tokio::fs;

/// The name of a snapshot until it is complete.
const UNFINISHED: &str = ".unfinished.tmp";
const DISK_CHECK: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
enum SnapshotError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the export has ended with {status}; see the log")]
    Export { status: ExitStatus },
    #[error("the volume has no room for a copy of the samples; delete older snapshots")]
    NoRoom,
}

/// Writes the requested snapshots one at a time, until dropped.
pub(super) async fn serve(node: &ApiHandle, shared: &Shared, tsdb_path: &Path) {
    let directory = tsdb_path.join("snapshots");
    let mut requests = node.replacement().snapshot_requests();
    // Usually it does not exist. If it cannot be removed, the next snapshot fails.
    let remove_unfinished = async || drop(fs::remove_dir_all(directory.join(UNFINISHED)).await);
    remove_unfinished().await;
    while let Some(reply) = requests.recv().await {
        let result = write(node, shared, &directory).await;
        remove_unfinished().await;
        // The client may have gone.
        let _ = reply.send(result.map_err(|error| ApiError::new(ErrorType::Internal, format_args!("create snapshot: {error}"))));
    }
}

/// Returns the name of the snapshot, which is then durable.
async fn write(node: &ApiHandle, shared: &Shared, directory: &Path) -> Result<String, SnapshotError> {
    let config = node.cluster().config();
    let disk = node.cluster().disk_state();
    let size = StoredSize::of(node.storage(), &config.scrape.workspace);
    if size.bytes() - size.log_bytes > disk.free_bytes().saturating_sub(config.storage.min_free_bytes) {
        return Err(SnapshotError::NoRoom);
    }
    let now_ms = node.cluster().clock().now_ms();
    let unfinished = directory.join(UNFINISHED);
    if !fs::try_exists(directory).await? {
        fs::create_dir_all(directory).await?;
        share_as_parent(directory)?;
    }
    fs::create_dir(&unfinished).await?;
    // The export does the same for each block.
    share_as_parent(&unfinished)?;
    let range = [format!("--start={}", format_time(oldest_ms(node, now_ms))), format!("--end={}", format_time(now_ms + DAY_MS))];
    let arguments = range.into_iter().map(Into::into).chain(["--output".into(), unfinished.clone().into()]).collect();
    let status = tokio::select! {
        status = tool::run(node, shared, "export", arguments) => status?,
        () = async { while !disk.is_full() { tokio::time::sleep(DISK_CHECK).await } } => return Err(SnapshotError::NoRoom),
    };
    if !status.success() {
        return Err(SnapshotError::Export { status });
    }
    let time = format_time(now_ms - now_ms % 1000).replace(['-', ':'], "");
    let name = format!("{time}-{:.16}", cluster::identity::random_hex());
    fs::rename(&unfinished, directory.join(&name)).await?;
    fs::File::open(directory).await?.sync_all().await?;
    Ok(name)
}

/// Returns a time before which the workspace has no sample.
fn oldest_ms(node: &ApiHandle, now_ms: i64) -> i64 {
    let Some(workspace) = node.cluster().meta().workspace(&node.cluster().config().scrape.workspace) else { return now_ms };
    let expired_ms = now_ms - workspace.record.limits.retention_ms - DAY_MS;
    // A follower may lag.
    let led = |shard| node.storage().shards().get(model::ShardId(shard)).filter(|local| local.group.is_leader());
    let of_shard = |shard| led(shard).map_or(Some(expired_ms), |local| local.shard.oldest_sample_ms());
    workspace.record.all_shards().into_iter().filter_map(of_shard).fold(now_ms, i64::min).max(0)
}
