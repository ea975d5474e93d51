//! Holds a restore back while the disks lack room for the next day and restored days can still move to the cold store.
//!
//! A day cools only once it is outside the workspace's `missing_range`, so the restore waits between days and never within one.

use super::Restoration;
use super::plan::Item;
use crate::error::Result;
use crate::jobs::ROUND;
use meta::MetaState;
use meta::backup::BackupCommand;
use meta::disk::DiskRecord;
use meta::state::StoreRecord;
use std::collections::BTreeSet;
use storage::cold::admin::{self, ColdStatus};

const REPLICAS: u64 = 3;
/// Imported samples are in the log, in a checkpoint, and in the output of a compaction.
const COPIES_PER_REPLICA: u64 = 3;

impl Restoration<'_> {
    /// Waits until the nodes have room for `day`, or until no cooling is left that would make room.
    pub(super) async fn await_room(&self, day: &[Item]) -> Result<()> {
        let (node, bytes) = (&self.attempt.node, day.iter().map(|item| item.bytes).sum());
        let (config, mut noted) = (&node.cluster().config().cold, String::new());
        while config.store.location.is_some() {
            let meta = node.cluster().meta().get();
            let Some(short) = short_node(&meta, bytes, |store| !node.cluster().health().is_reachable(model::StoreId(store))) else { break };
            let restored = meta.backup.running().map(|job| job.workspaces.clone()).unwrap_or_default();
            let Some(reason) = pending(&admin::status(node.storage()).await, &restored) else { break };
            let problem = format!("node {} has no room for the next day; {reason}", short.report.name);
            if problem != noted {
                self.attempt.change(BackupCommand::Note { problem: problem.clone() }).await?;
                noted = problem;
            }
            tokio::time::sleep(ROUND).await;
        }
        Ok(())
    }
}

/// Returns a node that would be short of room after its share of a day of `bytes`.
fn short_node(meta: &MetaState, bytes: u64, is_unreachable: impl Fn(u64) -> bool) -> Option<&StoreRecord> {
    let stores: Vec<_> = meta.stores.values().filter(|store| !store.is_draining && !is_unreachable(store.store_id)).collect();
    let share = bytes.saturating_mul(REPLICAS * COPIES_PER_REPLICA) / REPLICAS.max(stores.len() as u64);
    let has_room = |disk: DiskRecord| disk.free_bytes > share && disk.has_room_for(share);
    stores.into_iter().find(|store| !store.disk.is_none_or(has_room))
}

/// Describes the cooling that is left in the `restored` workspaces, if any.
fn pending(status: &ColdStatus, restored: &BTreeSet<String>) -> Option<String> {
    if status.is_read_only {
        return None;
    }
    if status.store_id.is_none() {
        return Some("waiting until the cold store is in use; see `flotilla ctl cold status`".to_owned());
    }
    let cooling = || status.workspaces.iter().filter(|one| restored.contains(&one.id) && one.after_seconds.is_some());
    let is_pending = cooling().any(|one| one.waiting_days > 0 || !one.unanswered_shards.is_empty());
    let error = cooling().find_map(|one| one.last_error.as_ref()).or(status.problems.first());
    is_pending.then(|| {
        format!("waiting for restored days to move to the cold store{}", error.map(|error| format!(": {error}")).unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_needs_room_for_its_share_above_three_reserves() {
        let short = |nodes: usize, free_bytes, reserve_bytes, unreachable| {
            let mut meta = meta::testing::founded(&vec![""; nodes]);
            meta.stores.get_mut(&1).unwrap().disk = Some(DiskRecord { free_bytes, reserve_bytes, short_since_ms: None });
            short_node(&meta, 100, |store| store == unreachable).is_some()
        };
        assert_eq!([short(1, 330, 10, 0), short(3, 330, 10, 0), short(3, 329, 10, 0)], [false, false, true]);
        assert_eq!([short(9, 130, 10, 0), short(9, 129, 10, 0)], [false, true]);
        assert_eq!([short(3, 200, 0, 0), short(3, 200, 0, 1)], [true, false]);
    }
}
