//! Bounds the replica changes that each store takes part in, so that repair speeds up with the cluster while no store does more.

use super::{Seen, Wanted, is_working};
use meta::placement::{ARRIVALS_MAX, is_within_change_limit};
use meta::state::{MetaState, ShardRecord};
use model::ShardId;
use std::collections::BTreeMap;

/// The most changes of the groups that one store leads. It sends two snapshots at a time, so a third change would only hold up its receiver.
pub(super) const SENDS_MAX: usize = 2;

/// The changes in progress, by store.
#[derive(Default)]
pub(super) struct Transfers {
    sending: BTreeMap<u64, usize>,
    arriving: BTreeMap<u64, usize>,
    total: usize,
}

impl Transfers {
    /// Whether a store can receive a further replica now.
    pub(super) fn can_receive(&self, store: u64) -> bool {
        self.arriving.get(&store).is_none_or(|replicas| *replicas < ARRIVALS_MAX)
    }

    /// Whether the leader of a shard can send a further replica now.
    pub(super) fn can_send(&self, state: &MetaState, seen: &Seen, shard: u64) -> bool {
        sender(state, seen, shard).is_none_or(|store| self.is_free_sender(store))
    }

    fn is_free_sender(&self, store: u64) -> bool {
        self.sending.get(&store).is_none_or(|changes| *changes < SENDS_MAX)
    }

    /// Returns the working voter of a shard that sends least, if it has room to send more. The meta group has no preferred leader.
    pub(super) fn free_sender(&self, state: &MetaState, seen: &Seen, record: &ShardRecord) -> Option<u64> {
        let working = record.replicas.iter().filter(|replica| is_working(state, seen, replica) && record.shard != ShardId::META.0);
        let (changes, store) = working.map(|replica| (self.sending.get(&replica.store).copied().unwrap_or(0), replica.store)).min()?;
        (changes < SENDS_MAX).then_some(store)
    }

    /// Whether a further change stays within all bounds.
    pub(super) fn allow(&self, state: &MetaState, seen: &Seen, wanted: &Wanted) -> bool {
        wanted.leader.map_or_else(|| self.can_send(state, seen, wanted.shard), |store| self.is_free_sender(store))
            && wanted.add.iter().all(|store| self.can_receive(*store))
            && is_within_change_limit(state, self.total)
    }

    pub(super) fn count(&mut self, state: &MetaState, seen: &Seen, wanted: &Wanted) {
        let sender = wanted.leader.or_else(|| sender(state, seen, wanted.shard));
        self.total += 1;
        sender.into_iter().for_each(|store| *self.sending.entry(store).or_default() += 1);
        wanted.add.iter().for_each(|store| *self.arriving.entry(*store).or_default() += 1);
    }
}

/// The store that sends the snapshots of a shard: its preferred leader, which leads or soon will. If that one does not work, it is the
/// leader as last reported, or else the first working voter.
fn sender(state: &MetaState, seen: &Seen, shard: u64) -> Option<u64> {
    let replicas = &state.record(ShardId(shard))?.replicas;
    let preferred = replicas.first().filter(|_| shard != ShardId::META.0).map(|replica| replica.store);
    let working = replicas.iter().filter(|replica| is_working(state, seen, replica)).map(|replica| replica.store);
    working.min_by_key(|store| (preferred != Some(*store), seen.leaders.get(&shard) != Some(store)))
}
