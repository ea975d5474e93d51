//! What an export into the data directory of a Prometheus must hold.
//!
//! Prometheus drops the samples of its write-ahead log up to the end of a block, unless the block is marked as out of order. When it
//! merges blocks that overlap, the mark is lost. So the export repeats all samples of the log, and its new blocks overlap no old one.

use std::path::Path;

use exchange::block::Meta;
use model::Timestamp;
use serde::Deserialize;
use tokio::runtime::Runtime;

use crate::DataDirectory;
use crate::transfer::{Server, TimeRange, TransferError, io_error};

#[derive(Debug, Default)]
pub(super) struct WayBack {
    /// The earliest time of a sample that Prometheus can lack.
    pub(super) start_ms: Option<Timestamp>,
    /// From this time on, Prometheus has samples only in its log.
    log_start_ms: Option<Timestamp>,
}

/// What `import/status` says. Other servers say nothing.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WorkspaceStatus {
    oldest_ms: Option<Timestamp>,
    late_ms: i64,
    lacks_history: bool,
}

impl WayBack {
    pub(super) fn plan(directory: &Path, server: &Server, runtime: &Runtime) -> Result<Self, TransferError> {
        let answer: Option<serde_json::Value> = runtime.block_on(server.get("import/status", &[])).ok();
        let status = answer.and_then(|answer| WorkspaceStatus::deserialize(&answer["data"]).ok()).unwrap_or_default();
        if status.lacks_history {
            return Err(TransferError::IncompleteHistory);
        }
        let names = DataDirectory::list(directory).map_err(io_error(directory))?.blocks;
        let blocks = names.iter().filter_map(|name| Meta::read(&directory.join(name)).ok());
        let log_start_ms = blocks.filter(|meta| meta.compaction.ends_head()).map(|meta| meta.max_time).max();
        let late_start_ms = log_start_ms.map(|start_ms| start_ms.saturating_sub(status.late_ms));
        Ok(Self { start_ms: status.oldest_ms.map(|oldest_ms| late_start_ms.unwrap_or(oldest_ms).max(0)), log_start_ms })
    }

    /// Cuts a range where the blocks of Prometheus end.
    pub(super) fn split(&self, range: TimeRange) -> Vec<TimeRange> {
        match self.log_start_ms.filter(|cut_ms| range.contains(cut_ms) && cut_ms > range.start()) {
            Some(cut_ms) => vec![*range.start()..=cut_ms - 1, cut_ms..=*range.end()],
            None => vec![range],
        }
    }
}
