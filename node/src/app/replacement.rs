//! The tasks of a node that has taken the place of a Prometheus.

mod history;
mod imported;
pub(super) mod size_limit;
mod snapshot;
mod tool;
pub(super) mod trial;

use api::ApiHandle;
use api::server::router::Shared;
use base::config::{Address, Replacement};
use imported::{DirectoryPart, Imported};
use std::fs::{File, TryLockError};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The file in which the sidecar of Thanos lists the blocks that it has uploaded.
const THANOS_SHIPPER: &str = "thanos.shipper.json";
const DIRECTORY_CHECK: Duration = Duration::from_secs(30);

/// Runs until dropped.
pub(super) async fn run(node: Arc<ApiHandle>, shared: Shared, replacement: Replacement) {
    ingest::metrics::create_scrape_counters(&node.cluster().config().scrape.workspace);
    // A snapshot would lack history before the import has ended, and a day that the size limit has dropped cannot be imported.
    history::run(&node, &shared, &replacement).await;
    tokio::join!(
        Box::pin(size_limit::run(&node, &replacement)),
        Box::pin(history::ensure_retention_reported(&node, &replacement)),
        async {
            // A trial neither writes nor locks anything in the directory.
            if replacement.trial.is_none() {
                tokio::join!(Box::pin(snapshot::serve(&node, &shared, &replacement.tsdb_path)), watch_directory(&node, &replacement));
            }
        }
    );
}

/// Returns the address on which Prometheus would listen: a wildcard stands for both families, and a name for its first IPv4 address.
pub(super) async fn resolve_as_go(address: Address) -> Address {
    let found: Vec<SocketAddr> = tokio::net::lookup_host((address.host(), 0)).await.into_iter().flatten().collect();
    match found.iter().map(|found| found.ip().to_canonical()).find(IpAddr::is_ipv4) {
        Some(ip) if ip.is_unspecified() => Address::new("::", address.port()),
        Some(ip) => Address::new(ip.to_string(), address.port()),
        None => address,
    }
}

async fn watch_directory(node: &ApiHandle, replacement: &Replacement) {
    loop {
        let path = replacement.tsdb_path.clone();
        let data = node.cluster().config().node.data.clone();
        let warnings = base::task::blocking(move || directory_warnings(&path, &data)).await.unwrap_or_default();
        let before = std::mem::replace(&mut node.replacement().report().directory_warnings, warnings.clone());
        warnings.iter().filter(|warning| !before.contains(warning)).for_each(|warning| tracing::warn!("{warning}"));
        tokio::time::sleep(DIRECTORY_CHECK).await;
    }
}

/// Finds the other programs that use the directory, and what they have added since the import. None reports an error itself. Blocks.
fn directory_warnings(path: &Path, data: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    if File::open(path.join("lock")).is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock))) {
        warnings.push(format!(
            "Prometheus is still running on {}, so both servers scrape and send alerts; stop it, or use --trial",
            path.display()
        ));
    } else if Imported::read(path, data).is_ok_and(|imported| DirectoryPart::ALL.into_iter().any(|part| imported.is_due(part))) {
        warnings.push(format!(
            "{} has files of Prometheus that are not imported; restart the node to import them, or move them away",
            path.display()
        ));
    }
    let shipper = path.join(THANOS_SHIPPER);
    if shipper.exists() {
        warnings.push(format!(
            "a Thanos sidecar uploads the blocks of this directory, but no new blocks are written; use remote_write or backups instead, \
             turn off its uploads, and delete {}",
            shipper.display()
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::imported::ImportOutcome;
    use super::*;
    use std::fs;

    #[test]
    fn what_is_written_after_the_import_is_a_warning_until_it_is_imported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        for name in ["wal/00000000", "wal/00000001", "wbl/00000000", "01ARZ3NDEKTSV4RRFFQ69G5FAV/meta.json"] {
            let file = path.join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, name).unwrap();
            assert!(directory_warnings(path, path).concat().contains("not imported"), "{name}");
            let mut imported = Imported::read(path, path).unwrap();
            for part in DirectoryPart::ALL {
                imported.record(part, ImportOutcome::Complete).unwrap();
            }
            assert!(directory_warnings(path, path).is_empty(), "{name}");
        }
    }
}
