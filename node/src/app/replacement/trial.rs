//! The data directory and the history of a node that runs beside its Prometheus.

use super::history::{IMPORTING, Importer, TakeoverError, apply_settings};
use super::imported::{DirectoryPart, ImportOutcome, Imported};
use api::ApiHandle;
use api::server::router::Shared;
use base::config::{Config, Replacement, Trial};
use base::data_directory::size_bytes;
use cluster::identity;
use file_tools::{BlockMeta, DataDirectory};
use model::Timestamp;
use model::time::format_time;
use rules::ImportedHistory;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Why a node cannot use its data directory.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    /// Only a trial may start on the directory.
    #[error("{} is the directory of a trial, from which no other node starts; choose another with --data", data.display())]
    OfTrial {
        /// The directory.
        data: PathBuf,
    },
    /// A trial would change what belongs to another program.
    #[error("{} is not empty, and is not the directory of a trial; choose another with --data", data.display())]
    NotOfTrial {
        /// The directory.
        data: PathBuf,
    },
    /// A trial would write into the directory of Prometheus.
    #[error("a trial writes nothing into --storage.tsdb.path, and {} is in it; choose a directory outside it with --data", data.display())]
    InPrometheus {
        /// The directory.
        data: PathBuf,
    },
    /// The directory of Prometheus cannot be read, or that of the trial cannot be written.
    #[error("{}: {source}; a trial must read --storage.tsdb.path, and write --data", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
}

/// The content of the file [`Trial::MARK`].
#[derive(Debug, Serialize, Deserialize)]
struct TrialMark {
    /// When the trial first became ready to scrape. Later samples of Prometheus would double its own.
    started_ms: Option<Timestamp>,
    /// The time from which the history is imported, if the older blocks do not fit.
    history_ms: Option<Timestamp>,
    /// `None` until the import has ended.
    outcome: Option<ImportOutcome>,
}

/// Keeps the directories of trials and of other nodes apart, and marks a new one. Must precede the first use of the directory. Blocks.
pub(in crate::app) fn prepare_directory(config: &Config) -> Result<(), TrialError> {
    let data = config.node.data.clone();
    let is_marked = data.join(Trial::MARK).is_file();
    let Some((replacement, bounds)) = config.replacement.as_ref().and_then(|replacement| Some((replacement, replacement.trial?))) else {
        return if is_marked { Err(TrialError::OfTrial { data }) } else { Ok(()) };
    };
    let failed = |path: &Path, source| TrialError::Io { path: path.to_owned(), source };
    let tsdb_path = &replacement.tsdb_path;
    let of_prometheus = fs::read_dir(tsdb_path).and_then(|_| tsdb_path.canonicalize()).map_err(|source| failed(tsdb_path, source))?;
    let absolute = std::path::absolute(&data).map_err(|source| failed(&data, source))?;
    if absolute.ancestors().find_map(|path| path.canonicalize().ok()).is_some_and(|path| path.starts_with(&of_prometheus)) {
        return Err(TrialError::InPrometheus { data });
    }
    if is_marked {
        return Ok(());
    }
    let is_foreign = |entry: io::Result<fs::DirEntry>| !entry.is_ok_and(|entry| entry.file_name() == "lost+found");
    if fs::read_dir(&data).is_ok_and(|mut entries| entries.any(is_foreign)) {
        return Err(TrialError::NotOfTrial { data });
    }
    let history_ms = first_time_within(tsdb_path, bounds.disk_bytes / 2);
    let mark = TrialMark { started_ms: None, history_ms, outcome: None };
    fs::create_dir_all(&data).and_then(|()| identity::replace_json(&data, Trial::MARK, &mark)).map_err(|source| failed(&data, source))
}

/// Returns the end of the newest block that does not fit into `bytes` together with the newer ones.
fn first_time_within(tsdb_path: &Path, bytes: u64) -> Option<Timestamp> {
    let paths = DataDirectory::list(tsdb_path).ok()?.blocks.into_iter().map(|name| tsdb_path.join(name));
    let mut blocks: Vec<_> = paths.filter_map(|path| Some((BlockMeta::read(&path).ok()?.max_time, size_bytes(&path)))).collect();
    blocks.sort_unstable();
    let mut total_bytes = 0;
    for (end_ms, block_bytes) in blocks.into_iter().rev() {
        total_bytes += block_bytes;
        if total_bytes > bytes {
            return Some(end_ms);
        }
    }
    None
}

/// Lists the blocks, segments and files of head chunks, which a compaction deletes.
pub(super) fn files_of_prometheus(tsdb_path: &Path) -> Vec<PathBuf> {
    let entries = ["", "wal", "wbl", "chunks_head"].into_iter().filter_map(|name| fs::read_dir(tsdb_path.join(name)).ok());
    entries.flatten().flatten().map(|entry| entry.path()).collect()
}

/// Imports the samples from before the first start, unless that has been done.
pub(super) async fn import(node: &ApiHandle, shared: &Shared, replacement: &Replacement) -> Result<(), TakeoverError> {
    let data = &node.cluster().config().node.data;
    let path = &replacement.tsdb_path;
    let mark = identity::read_json::<TrialMark>(data, Trial::MARK).map_err(io::Error::other)?;
    let mut mark = mark.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
    node.replacement().report().trial_note = mark.history_ms.map(|ms| {
        format!("the trial has no samples from before {}; for more, delete its directory and give it a larger volume", format_time(ms))
    });
    match mark.outcome {
        Some(_) => node.rules().set_imported_history(ImportedHistory::Complete),
        None => node.replacement().report().import_warning = Some(IMPORTING.to_owned()),
    }
    apply_settings(node, replacement).await?;
    if mark.outcome.is_none() {
        tracing::info!(path = %path.display(), "importing the samples of Prometheus");
        let started_ms = *mark.started_ms.get_or_insert_with(|| node.cluster().clock().now_ms());
        identity::replace_json(data, Trial::MARK, &mark)?;
        let of_trial = Some(mark.history_ms.unwrap_or(0)..=started_ms);
        let mut importer = Importer { node, shared, path, awaited: None, is_takeover: false, of_trial };
        let of_head = importer.import_range(DirectoryPart::Head, None, None).await;
        // Only now, because Prometheus may have moved a part of its head into a block.
        importer.awaited = Imported::read(path, data)?.range_of_due_blocks(path, started_ms);
        importer.release_head();
        let of_blocks = importer.import(DirectoryPart::Blocks).await;
        mark.outcome = Some(of_head?.max(of_blocks?));
        identity::replace_json(data, Trial::MARK, &mark)?;
        tracing::info!("the import has ended; the files of Prometheus are unchanged, and are no longer read");
    }
    if mark.outcome == Some(ImportOutcome::Complete) { Ok(()) } else { Err(TakeoverError::IncompleteTrial { data: data.clone() }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_begins_after_the_newest_block_that_does_not_fit() {
        let dir = tempfile::tempdir().unwrap();
        for end_ms in [30, 10, 20] {
            let name = exchange::block::ulid(100 - end_ms, 0);
            let block = dir.path().join(&name);
            fs::create_dir_all(block.join("chunks")).unwrap();
            fs::write(block.join("chunks/000001"), vec![1; 100_000]).unwrap();
            fs::write(block.join("meta.json"), format!(r#"{{"ulid":"{name}","minTime":0,"maxTime":{end_ms},"version":1}}"#)).unwrap();
        }
        let found = [50_000, 150_000, 250_000, 350_000].map(|bytes| first_time_within(dir.path(), bytes));
        assert_eq!(found, [Some(30), Some(20), Some(10), None]);
    }
}
