//! Reads a selection of any size from one shard in label order, in steps of bounded size.
//!
//! The reader first lists the IDs of the series, and then asks for pages of their samples. Each step is a read of its own behind a read
//! barrier. The shard keeps nothing between steps, so a slow reader holds no memory there, and any replica can serve the next step.

mod page;
mod rpc;
#[cfg(test)]
mod tests;

pub use page::Page;
pub use rpc::serve;

use super::downloads::{Downloaded, Downloads};
use super::fragment_service::{KnownMap, ReadError, barrier_deadline, ready, storage_error};
use super::memory::Claim;
use super::route::Route;
use super::scatter::wait_to_retry;
use super::stale::{ShardRead, StaleReads, local_replica};
use crate::StorageHandle;
use crate::cold::read::{ColdRead, Needs, Request};
use crate::shard::LocalShard;
use model::labels::LabelsBuilder;
use model::{Labels, Matcher, ShardId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;
use tsdb::{ReadView, TimeRange};

/// Bytes of labels that a shard holds while it sorts a selection.
const SORT_RUN_BYTES: usize = 16 << 20;

/// One step of a scan.
#[derive(Clone, Debug)]
pub enum Step {
    /// Lists the IDs of the series that match any of the sets, in label order.
    List {
        /// The sets of matchers.
        matcher_sets: Vec<Vec<Matcher>>,
        /// Newest decided revision of the shard map that the reader knows.
        known_revision: u64,
        /// Name and value of a label that the reader adds to every series. It affects their order.
        added_label: Option<(String, String)>,
    },
    /// Reads the samples of the first of these series.
    Page {
        /// Part of a list.
        ids: Vec<u32>,
        /// Bytes of samples in memory. Only a page with a single series can be larger.
        bytes_max: usize,
        /// Whether the newest sample of each series is enough.
        newest_only: bool,
    },
}

/// The result of a step. A list has only `ids`, and a page only `page`.
#[derive(Debug, Default)]
pub struct Scanned {
    /// Series IDs in label order.
    pub ids: Vec<u32>,
    /// Samples.
    pub page: Page,
    /// What the step fetched from the cold store. The limits of a query apply to each step, because a scan can have any size.
    pub downloaded: Downloaded,
}

/// The part of a shard that a scan reads.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The ID of the shard's workspace.
    pub workspace: &'a str,
    /// The shard.
    pub shard: ShardId,
    /// The time range.
    pub range: TimeRange,
    /// The newest decided revision of the shard map that the reader knows.
    pub known_revision: u64,
    /// Present if the request accepts stale reads.
    pub stale_reads: Option<&'a StaleReads>,
}

/// What a replica may do for a step.
#[derive(Clone, Copy, Debug)]
struct StepOptions {
    may_download: bool,
    skips_barrier: bool,
}

/// Runs a step on the local replica or on another, and retries until a replica answers or the deadline passes.
///
/// # Errors
/// See [`ReadError`].
pub async fn run(
    node: &StorageHandle,
    target: Target<'_>,
    step: &Step,
    claim: &Claim,
    deadline: Instant,
    cancelled: &Arc<AtomicBool>,
) -> Result<Scanned, ReadError> {
    let Target { workspace, shard, range, known_revision, stale_reads } = target;
    let current = Box::pin(run_current(node, target, step, claim, deadline, cancelled));
    let substitute = |store| async move {
        let options = StepOptions { may_download: claim.downloads().is_allowed(), skips_barrier: true };
        let result = match local_replica(node, shard, store) {
            Some(local) => run_local(node, local, range, step.clone(), options, deadline, Arc::clone(cancelled)).await,
            None => rpc::call_store(node, target, step, options, store, deadline).await,
        };
        result.inspect_err(|error| claim.note_error(error))
    };
    let read = ShardRead { node, workspace, shard, known_revision, stale_reads };
    let Some(scanned) = read.run(current, |store| Box::pin(substitute(store))).await? else {
        let complete = if let Step::Page { ids, .. } = step { ids.len() } else { 0 };
        return Ok(Scanned { page: Page { complete, ..Page::default() }, ..Scanned::default() });
    };
    claim.downloads().add(scanned.downloaded);
    Ok(scanned)
}

async fn run_current(
    node: &StorageHandle,
    target: Target<'_>,
    step: &Step,
    claim: &Claim,
    deadline: Instant,
    cancelled: &Arc<AtomicBool>,
) -> Result<Scanned, ReadError> {
    let (mut attempt, mut route) = (0, Route::new(node, target.shard, target.range.after_ms, Some(claim)));
    loop {
        let options = StepOptions { may_download: claim.downloads().is_allowed(), skips_barrier: false };
        let until = claim.replica_deadline(deadline);
        let result = match node.answering(target.shard) {
            // Every other attempt goes to another node, because the local replica may be cut off.
            Some(local) if attempt % 2 == 0 => {
                run_local(node, local, target.range, step.clone(), options, until, Arc::clone(cancelled)).await
            }
            _ => rpc::call(node, target, step, options, &mut route, until).await,
        };
        let Err(error) = result else { return result };
        claim.note_error(&error);
        wait_to_retry(node, target.workspace, error, attempt, deadline).await?;
        attempt += 1;
    }
}

async fn run_local(
    node: &StorageHandle,
    local: Arc<LocalShard>,
    range: TimeRange,
    step: Step,
    options: StepOptions,
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
) -> Result<Scanned, ReadError> {
    let downloads = Arc::new(Downloads::new(options.may_download));
    let known = match step {
        Step::List { known_revision, .. } => KnownMap { revision: known_revision, range: (range.first_ms(), range.to_ms) },
        // A generation that was added after the list holds only samples that were written after the scan began.
        Step::Page { .. } => KnownMap::ANY,
    };
    if !options.skips_barrier {
        ready(node, &local, known, barrier_deadline(&downloads, deadline)).await?;
    }
    let cold = match &step {
        Step::List { .. } => ColdRead::default(),
        Step::Page { ids, .. } => {
            let request = Request { local: &local, range, downloads: &downloads, deadline, cancelled: &cancelled };
            ColdRead::prepare(node, request, || Needs::AtMost(ids.clone())).await?
        }
    };
    let work = move |local: &LocalShard, view: ReadView| {
        let scanned = match step {
            Step::List { matcher_sets, added_label, .. } => {
                let key = |labels| (!cancelled.load(Ordering::Relaxed)).then(|| with_label(labels, added_label.as_ref()));
                let ids = view.sorted_ids(&matcher_sets, range, SORT_RUN_BYTES, key);
                ids.map(|ids| ids.map(|ids| Scanned { ids, ..Scanned::default() }))
            }
            Step::Page { ids, bytes_max, newest_only } => {
                let page = page::read(&view, &ids, range, page::Limits::new(bytes_max, newest_only), &cancelled);
                page.map(|page| page.map(|page| Scanned { page, ..Scanned::default() }))
            }
        };
        scanned.map_err(|error| storage_error(&local.suspicion, &error))?.ok_or(ReadError::Cancelled)
    };
    let scanned = cold.compute(node, local, work).await?;
    Ok(Scanned { downloaded: downloads.total(), ..scanned })
}

fn with_label(labels: Labels, added: Option<&(String, String)>) -> Labels {
    let Some((name, value)) = added else { return labels };
    let mut builder = LabelsBuilder::from_labels(&labels);
    builder.set(name, value);
    builder.build()
}
