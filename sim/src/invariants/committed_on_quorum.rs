//! What is applied anywhere is durable on a majority of the voters.
//!
//! A destroyed replica does not count, unless its shard is removed as a whole. Then it counts with what it had synced: its answer may still be
//! on the way to a leader that is destroyed a moment later.

use super::Invariant;
use crate::watch::Event;
use crate::world::{Change, ReplicaSeen, World};
use model::{LogPoint, ReplicaId, ShardId};
use std::collections::{BTreeMap, BTreeSet};

/// See the file's header.
#[derive(Debug, Default)]
pub(super) struct CommittedOnQuorum {
    applied: BTreeMap<ShardId, u64>,
    /// The newest membership that is in force for sure: of an applied entry.
    voters: BTreeMap<ShardId, Vec<BTreeSet<ReplicaId>>>,
    /// Memberships that stand in any log, behind what is applied.
    pending: BTreeMap<ShardId, BTreeMap<LogPoint, Vec<BTreeSet<ReplicaId>>>>,
    destroyed: BTreeMap<ReplicaId, ReplicaSeen>,
}

fn is_durable(seen: &ReplicaSeen, point: LogPoint) -> bool {
    let in_checkpoint = seen.checkpoint.is_some_and(|checkpoint| checkpoint.index >= point.index);
    // What is purged is in a synced checkpoint, whenever the purge itself is synced.
    let is_purged = seen.live.purged.is_some_and(|purged| purged.index >= point.index);
    in_checkpoint || is_purged || seen.durable.holds(point)
}

fn on_majority(voters: &[BTreeSet<ReplicaId>], holds: impl Fn(&ReplicaId) -> bool) -> bool {
    voters.iter().all(|set| set.iter().filter(|replica| holds(replica)).count() * 2 > set.len())
}

impl Invariant for CommittedOnQuorum {
    fn name(&self) -> &'static str {
        "committed on a quorum"
    }

    fn see(&mut self, event: &Event<'_>, world: &World) -> Result<(), String> {
        if let Event::Writing { replica, change: Change::Put(entry) } = event
            && let Some(voters) = &entry.voters
        {
            self.pending.entry(world.group_of(*replica)).or_default().insert(entry.point, voters.clone());
        }
        if let Event::Writing { replica, change: Change::Destroy } = event
            && world.removed_shards.contains(&world.group_of(*replica))
            && let Some(seen) = world.replica(*replica)
        {
            self.destroyed.entry(*replica).or_insert_with(|| seen.clone());
        }
        let Event::Applied { replica, point, .. } = event else { return Ok(()) };
        let shard = world.group_of(*replica);
        if self.applied.get(&shard).is_some_and(|applied| *applied >= point.index) {
            return Ok(());
        }
        self.applied.insert(shard, point.index);
        // A change that is under way may be in force already: its entry takes effect when it is appended, before anything is written. Once a
        // joint membership is applied, its leader may have appended the new one.
        let pending = self.pending.entry(shard).or_default();
        let known = self.voters.get(&shard);
        let next: Option<Vec<_>> = known.filter(|voters| voters.len() > 1).and_then(|voters| Some(vec![voters.last()?.clone()]));
        let mut memberships = known.into_iter().chain(&next).chain(pending.values()).peekable();
        let has_synced = |replica: &ReplicaId| {
            world.replica(*replica).into_iter().chain(self.destroyed.get(replica)).any(|seen| is_durable(seen, *point))
        };
        let is_durable = memberships.peek().is_none() || memberships.any(|voters| on_majority(voters, has_synced));
        if let Some(voters) = pending.remove(point) {
            self.voters.insert(shard, voters);
        }
        pending.retain(|other, _| other.index > point.index);
        if is_durable {
            return Ok(());
        }
        Err(format!("shard {shard}: replica {replica} applied {point}, which no majority of {:?} has synced", self.voters.get(&shard)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::EntrySeen;
    use model::StoreId;

    const SHARD: ShardId = ShardId(1);

    /// Replicas 1 and 2 of three sync an entry, replica 2 is destroyed, and replica 1 applies the entry.
    fn apply_after_destroy(is_shard_removed: bool) -> Result<(), String> {
        let (mut rule, mut world) = (CommittedOnQuorum::default(), World::default());
        let point = LogPoint { index: 5, ..LogPoint::default() };
        rule.voters.insert(SHARD, vec![(1..=3).map(ReplicaId).collect()]);
        world.removed_shards.extend(is_shard_removed.then_some(SHARD));
        let put = Change::Put(EntrySeen { point, hash: 1, voters: None });
        for (id, change) in [(1, put.clone()), (2, put), (2, Change::Destroy)] {
            let (replica, store) = (ReplicaId(id), StoreId(id));
            world.register(replica, SHARD, store);
            rule.see(&Event::Writing { replica, change: &change }, &world)?;
            world.changed(store, replica, &change);
            world.written(store, vec![(replica, change)]);
            world.synced(store);
        }
        rule.see(&Event::Applied { replica: ReplicaId(1), point, hash: 1 }, &world)
    }

    #[test]
    fn a_destroyed_replica_counts_only_if_its_whole_shard_is_removed() {
        assert_eq!(apply_after_destroy(true), Ok(()));
        assert!(apply_after_destroy(false).unwrap_err().contains("no majority"));
    }
}
