//! Writes a batch. A large one is written in slices, so that the memory of the write does not depend on the size of the target.

use super::batch::{Batch, ROW_BYTES, Row};
use super::catalog::Fate;
use crate::IngestHandle;
use crate::room::Traffic;
use crate::split::sink::PointExemplar;
use crate::write::{Accepted, ImportRight, Reservation, Sender, Source, WriteError, write_from};
use base::scope::Scope;
use cluster::view::Workspace;
use db_client::scrape::RateUse;
use futures::future::BoxFuture;
use limits::leases::Metered;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tsdb::record::Value;

/// The size at which a slice ends, as it is sent first.
const SLICE_BYTES: usize = 4 << 20;
/// The same with all labels, as it is sent if a shard does not know a series.
const LABELLED_SLICE_BYTES: usize = 8 << 20;

/// Consecutive rows of a batch. The first slice also has the report series and the metadata.
#[derive(Clone, Debug)]
pub struct BatchSlice {
    pub(crate) rows: Range<usize>,
    /// About the size of its parts, in which only new series have labels.
    bytes: usize,
    /// The same if all have.
    labelled_bytes: usize,
    pub(crate) rate_use: RateUse,
}

impl BatchSlice {
    pub(crate) fn part_bytes(&self, has_all_labels: bool) -> usize {
        if has_all_labels { self.labelled_bytes } else { self.bytes }
    }

    fn is_full(&self, rows_max: usize) -> bool {
        self.rows.len() >= rows_max || self.bytes >= SLICE_BYTES || self.labelled_bytes >= LABELLED_SLICE_BYTES
    }
}

impl Batch {
    pub(crate) fn whole(&self) -> BatchSlice {
        let bytes = self.samples() as usize * ROW_BYTES + self.record_bytes() + self.metadata.bytes;
        let labelled_bytes = bytes + self.row_label_bytes;
        BatchSlice { rows: 0..self.rows.len(), bytes: bytes + self.needed_label_bytes, labelled_bytes, rate_use: RateUse::Plain }
    }

    /// Returns the slice that begins at row `start`.
    pub(super) fn slice_from(&self, start: usize, rows_max: usize) -> BatchSlice {
        let whole = self.whole();
        if start == 0 && !whole.is_full(rows_max) {
            return whole;
        }
        let metadata_bytes = if start == 0 { self.metadata.bytes } else { 0 };
        let mut slice = BatchSlice { rows: start..start, bytes: metadata_bytes, labelled_bytes: metadata_bytes, ..whole };
        let mut last_placement = None;
        for row in &self.rows[start..] {
            // The series of a classic histogram share their placement. They stay together, unless they fill a second slice.
            let continues = last_placement == Some(row.series.placement) && slice.labelled_bytes < 2 * LABELLED_SLICE_BYTES;
            if slice.is_full(rows_max) && !continues && !slice.rows.is_empty() {
                break;
            }
            let bytes = self.unlabelled_bytes(row);
            let label_bytes = row.series.labels.bytes as usize;
            slice.bytes += bytes + if row.is_new || row.fate == Fate::Refused { label_bytes } else { 0 };
            slice.labelled_bytes += bytes + label_bytes;
            slice.rows.end += 1;
            last_placement = Some(row.series.placement);
        }
        slice
    }

    fn unlabelled_bytes(&self, row: &Row) -> usize {
        let exemplars = &self.exemplars[row.exemplars.start as usize..row.exemplars.end as usize];
        let exemplar_bytes: usize = exemplars.iter().map(|exemplar| size_of::<PointExemplar>() + exemplar.labels.len()).sum();
        ROW_BYTES + exemplar_bytes + if let Value::Histogram(histogram) = &row.value { histogram.size() } else { 0 }
    }

    /// Returns about the memory that splitting `slice` takes: its parts, and the labels that are decompressed for them.
    pub(crate) fn split_bytes(&self, slice: &BatchSlice, has_all_labels: bool) -> usize {
        let read_bytes = if has_all_labels { self.labels.bytes() } else { self.needed_label_bytes };
        slice.part_bytes(has_all_labels) + read_bytes.min(super::label_store::READER_BYTES)
    }
}

/// Writes batches in order. A sample for a slot that another node has written is not an error. After an error that may be retried, the next call
/// continues with the slice that has failed.
///
/// # Errors
/// See [`crate::write()`]. [`WriteError::Rejected`] names what the workspace's limits refused, also among stale markers and report
/// series; the other samples are stored.
pub fn write_batches<'a>(
    node: &'a IngestHandle,
    workspace: &'a Arc<Workspace>,
    batches: &'a [Arc<Batch>],
    rate_use: RateUse,
) -> BoxFuture<'a, Result<Accepted, WriteError>> {
    Box::pin(async move {
        let scope = Scope::default();
        let spool = Sender { scope: &scope, is_forwarder: false, import_right: &|| ImportRight::Allowed(Scope::default()) };
        // A write of more than the burst would leave a debt that nobody can borrow behind.
        let rows_max = Metered::Samples.rate(&workspace.record.quotas).map_or(usize::MAX, |rate| (rate.burst / 2.0) as usize);
        let mut result = Ok(Accepted::Stored);
        let mut batches = batches.iter().peekable();
        while let Some(&batch) = batches.peek() {
            if batch.is_empty() {
                batches.next();
                continue;
            }
            let slice = BatchSlice { rate_use, ..batch.slice_from(batch.written_rows.load(Ordering::Relaxed), rows_max) };
            let end = slice.rows.end;
            let reservation = Reservation::begin(node, workspace, Traffic::Scrapes).await;
            let source = Source::Scrape { batch: Arc::clone(batch), slice, reservation };
            let writing = match batch.is_spooled {
                true => write_from(node, workspace, spool, source),
                false => crate::write(node, workspace, &scope, source),
            };
            match writing.await.result {
                written @ (Ok(_) | Err(WriteError::Rejected { .. })) => result = result.and(written),
                Err(error) => return Err(error),
            }
            let has_more = batches.next_if(|_| end == batch.rows.len()).is_none();
            batch.written_rows.store(if has_more { end } else { 0 }, Ordering::Relaxed);
        }
        result
    })
}

/// Writes the first report series of a batch alone and free of charge. Returns whether the result is final.
pub async fn write_up(node: &IngestHandle, workspace: &Arc<Workspace>, batch: &Batch) -> bool {
    let reports = Vec::from_iter(batch.reports.first().cloned());
    let alone = Batch { reports, labels: batch.labels.clone(), hash_key: batch.hash_key, ..Batch::default() };
    let result = write_batches(node, workspace, &[Arc::new(alone)], RateUse::Free).await;
    let is_final = matches!(result, Ok(_) | Err(WriteError::Rejected { .. }));
    batch.is_up_written.store(is_final && !batch.reports.is_empty(), Ordering::Relaxed);
    is_final
}
