//! Brings a cold day back to the disks through the log, so that an absent replica blocks nothing.

use super::blocks::{Blocks, PendingDeletes};
use super::leader::{Leader, compute};
use super::{ColdError, health, store};
use crate::shard::import;
use bytes::Bytes;
use model::planted::{self, Bug};
use objects::ObjectError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::cold::{ColdDay, ThawBuilder};
use tsdb::entry;
use tsdb::shard::DayVersion;

/// The disk space that a thaw needs, in times of the object's size: for the log, the flushed parts and their rewrite.
const SPACE_FACTOR: u64 = 3;
const MEMORY_POLL: Duration = Duration::from_millis(200);
/// How long a thaw waits for memory before it gives up its job slot.
const MEMORY_WAIT: Duration = Duration::from_secs(600);

/// Thaws a day from its beginning. The object stays the day's copy until the last entry.
pub(super) async fn run(leader: &Leader, cold: &Arc<ColdDay>) -> Result<(), ColdError> {
    let (Leader { node, local, .. }, object) = (leader, &cold.object);
    check_space(leader, object.bytes.saturating_mul(SPACE_FACTOR))?;
    let store = store(node).await?;
    let (mut blocks, version) = Blocks::without_deleted(node, local, &store, cold, PendingDeletes::Keep).await?;
    let (mut builder, mut thaw) = (Box::new(ThawBuilder::new(object.day)), Thaw { leader, cold, version, position: 0 });
    while let Some(block) = blocks.next().await? {
        let skipped = usize::from(planted::is(Bug::ColdThawSkipsSeries));
        let add = move || block.iter().skip(skipped).try_for_each(|(sid, _, samples)| builder.add(*sid, samples)).map(|()| builder);
        builder = compute(add).await?.map_err(|error| ObjectError::malformed(&object.stem, error))?;
        thaw.propose(builder.take()).await?;
    }
    thaw.propose(builder.finish()).await?;
    leader.propose(entry::thaw_end(leader.entry_time()?, object.day, version, thaw.position)).await?;
    if leader.cold_day(object.day).is_some() {
        return Err(ColdError::Changed);
    }
    tracing::info!(shard = %local.id, stem = object.stem, "cold day returned to the disks");
    Ok(())
}

struct Thaw<'a> {
    leader: &'a Leader,
    cold: &'a ColdDay,
    version: DayVersion,
    position: u64,
}

impl Thaw<'_> {
    /// Proposes batches one at a time, within the memory that imports may hold.
    async fn propose(&mut self, batches: Vec<Bytes>) -> Result<(), ColdError> {
        let (leader, day) = (self.leader, self.cold.object.day);
        for batch in batches {
            let deadline = Instant::now() + MEMORY_WAIT;
            while !import::has_memory(&leader.node) {
                if Instant::now() >= deadline {
                    return Err(ColdError::unavailable("the node has no memory for imported samples (--storage.memory)"));
                }
                tokio::time::sleep(MEMORY_POLL).await;
            }
            // Other thaws and writes take space too.
            check_space(leader, self.cold.object.bytes)?;
            leader.propose(entry::thaw_pages(leader.entry_time()?, day, self.version, self.position, &batch)).await?;
            self.position += 1;
            if leader.cold_day(day).is_none_or(|cold| cold.thawed != Some(self.position)) {
                return Err(ColdError::Changed);
            }
        }
        Ok(())
    }
}

/// Fails unless every reachable replica has `bytes` of free space above its reserve, as far as this node knows.
fn check_space(Leader { node, local, .. }: &Leader, bytes: u64) -> Result<(), ColdError> {
    let meta = node.cluster().meta().get();
    let replicas = meta.shards.get(&local.id.0).into_iter().flat_map(|record| &record.replicas);
    for store in replicas.map(|replica| replica.store).filter(|store| node.cluster().health().is_reachable(model::StoreId(*store))) {
        let disk = if store == node.cluster().store_id().0 {
            Some((node.cluster().disk_state().free_bytes(), node.cluster().config().storage.min_free_bytes))
        } else {
            meta.stores.get(&store).and_then(|record| record.disk).map(|disk| (disk.free_bytes, disk.reserve_bytes))
        };
        if disk.is_some_and(|(free_bytes, reserve_bytes)| free_bytes.saturating_sub(reserve_bytes) < bytes) {
            return Err(ColdError::NoSpace { node: health::name_of(node, model::StoreId(store)), bytes });
        }
    }
    Ok(())
}
