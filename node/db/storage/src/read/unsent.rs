//! Reads the samples that a remote write destination has yet to get from the local replica.

use super::downloads::Downloads;
use super::fragment_service::{ReadError, storage_error};
use crate::StorageHandle;
use crate::cold::read::{ColdRead, Needs, Request};
use crate::shard::LocalShard;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::ReadView;
use tsdb::forward::{Position, RoundId};
use tsdb::view::UnsentPage;

const PAGE_BYTES: usize = 1 << 20;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// Reads the page of a round that begins at `from`. Returns `None` if the round is not open.
///
/// It needs no read barrier, because the entry that began the round determines its samples.
///
/// # Errors
/// The replica or the cold store cannot be read now.
pub async fn page(node: &StorageHandle, local: &Arc<LocalShard>, round: RoundId, from: Position) -> Result<Option<UnsentPage>, ReadError> {
    let plan =
        move |local: &LocalShard, view: ReadView| view.plan_unsent(round, from).map_err(|error| storage_error(&local.suspicion, &error));
    let Some(plan) = ColdRead::default().compute(node, Arc::clone(local), plan).await? else { return Ok(None) };
    let (downloads, cancelled, deadline) = (Arc::new(Downloads::new(true)), Arc::default(), Instant::now() + DOWNLOAD_TIMEOUT);
    let request = Request { local, range: plan.range, downloads: &downloads, deadline, cancelled: &cancelled };
    let cold = match plan.ids.is_empty() {
        true => ColdRead::default(),
        false => ColdRead::prepare(node, request, || Needs::AtMost(plan.ids.clone())).await?,
    };
    let _memory = node.admit_read(false).pinned(PAGE_BYTES as u64);
    let read = move |local: &LocalShard, view: ReadView| {
        view.read_unsent(&plan, PAGE_BYTES).map_err(|error| storage_error(&local.suspicion, &error))
    };
    cold.compute(node, Arc::clone(local), read).await
}
