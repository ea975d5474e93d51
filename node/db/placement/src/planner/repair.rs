//! Changes that give a group its replicas: enough of them, on stores that work and stay, and in different zones.

use super::room::Room;
use super::{Wanted, is_working, shrinks_below_majority};
use meta::placement::{choose_by_counts, is_valid_voter_count};
use meta::state::{ChangeReason, ReplicaRecord, ReplicaRole, ShardRecord};
use model::{ShardId, StoreId};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the change that each free group needs, the most urgent first, whether or not its stores can begin it now.
pub(super) fn needed(room: &Room<'_>) -> Vec<Wanted> {
    let mut needed: Vec<Wanted> = room.state.records().filter(|r| room.is_free(r)).filter_map(|record| next(room, record)).collect();
    needed.sort_by_key(|w| (urgency(w.reason), w.shard));
    needed
}

/// Takes as many of the needed changes as the stores can carry out at once.
pub(super) fn begin(room: &mut Room<'_>, needed: &[Wanted]) -> Vec<Wanted> {
    let (state, mut wanted, mut waiting) = (room.state, Vec::new(), Vec::new());
    for (record, reason) in needed.iter().filter_map(|w| Some((state.record(ShardId(w.shard))?, w.reason))) {
        // Stores are chosen again, because the changes before this one have taken some of them.
        match next(room, record).filter(|w| room.take(w)) {
            Some(taken) => wanted.push(taken),
            None if matches!(reason, ChangeReason::Lost | ChangeReason::Dead) => waiting.push(record),
            None => {}
        }
    }
    // Otherwise the store that leads most of the affected shards would set the time of the whole repair.
    for record in waiting {
        let Some(leader) = room.transfers.free_sender(state, room.seen, record) else { continue };
        wanted.extend(next(room, record).map(|w| Wanted { leader: Some(leader), ..w }).filter(|w| room.take(w)));
    }
    wanted
}

/// Returns the repair of a group, if it may begin now. Otherwise the group keeps its replicas, and a drain waits.
fn next(room: &Room<'_>, record: &ShardRecord) -> Option<Wanted> {
    repair(room, record).filter(|Wanted { add, remove, .. }| {
        is_valid_voter_count(room.state, record.voting_stores().count() + add.len() - remove.len())
            && !shrinks_below_majority(room.state, &room.seen.silent, record, add.len(), remove)
    })
}

fn urgency(reason: ChangeReason) -> u8 {
    match reason {
        ChangeReason::Lost => 0,
        ChangeReason::Dead => 1,
        ChangeReason::Replication => 2,
        ChangeReason::Asked | ChangeReason::Drain => 3,
        ChangeReason::Zone | ChangeReason::Balance => 4,
    }
}

/// What a shard lacks: replicas where they are safe, in the number that the cluster is for.
fn repair(room: &Room<'_>, record: &ShardRecord) -> Option<Wanted> {
    let silent = &room.seen.silent;
    let voters: Vec<&ReplicaRecord> = record.replicas.iter().filter(|r| r.role == ReplicaRole::Voter).collect();
    let (keep, leave): (Vec<&ReplicaRecord>, Vec<&ReplicaRecord>) =
        voters.iter().partition(|r| !r.is_lost && !silent.contains(&r.store) && !room.state.is_draining(StoreId(r.store)));
    let answering = voters.iter().filter(|r| !r.is_lost && !silent.contains(&r.store)).count();
    if !model::is_majority(answering, voters.len()) {
        // Nobody can change a group that has no majority: it waits for its replicas.
        return None;
    }
    let beside: Vec<u64> = keep.iter().map(|r| r.store).collect();
    let mut target = if record.shard == ShardId::META.0 { room.meta_target } else { room.shard_target };
    let lacks_copies = voters.iter().filter(|r| is_working(room.state, room.seen, r)).count() < target;
    let mut more = room.choose(record.shard, &beside, target.saturating_sub(keep.len()), lacks_copies);
    let found = keep.len() + more.len();
    if found < target && found >= 3 && (voters.len() < 3 || leave.iter().any(|r| room.state.is_draining(StoreId(r.store)))) {
        // A store that is silent delays neither a drain nor the third replica: three are safe enough until it is back.
        target = 3;
        more.truncate(target.saturating_sub(keep.len()));
    }
    let reason = reason(silent, &leave, voters.len(), target);
    let wanted = |add: Vec<u64>, remove: Vec<u64>, reason| {
        let changes = !add.is_empty() || !remove.is_empty();
        changes.then(|| Wanted::of(record, add, remove, reason))
    };
    if keep.len() > target {
        // The preferred leader comes first in the record and stays. Unreachable replicas go first.
        let (unreachable, reachable): (Vec<_>, Vec<_>) = keep.iter().partition(|r| room.state.silent.contains(&r.store));
        let stay = [spread(room, &reachable), unreachable].concat();
        let stays = |r: &ReplicaRecord| stay.iter().take(target).any(|s| s.replica == r.replica);
        let remove = voters.iter().filter(|r| !stays(r)).map(|r| r.replica).collect();
        return wanted(Vec::new(), remove, ChangeReason::Replication);
    }
    if keep.len() + more.len() == target {
        return match leave.is_empty() && more.is_empty() {
            true => spread_zones(room, record, &keep),
            false => wanted(more, leave.iter().map(|r| r.replica).collect(), reason),
        };
    }
    // Too few stores answer for the whole target: replace what can be replaced, one for one.
    let replaced: Vec<u64> = leave.iter().take(more.len()).map(|r| r.replica).collect();
    let more: Vec<u64> = more.into_iter().take(replaced.len()).collect();
    wanted(more, replaced, reason)
}

fn reason(silent: &BTreeSet<u64>, leave: &[&ReplicaRecord], voters: usize, target: usize) -> ChangeReason {
    if leave.iter().any(|r| r.is_lost) {
        ChangeReason::Lost
    } else if leave.iter().any(|r| silent.contains(&r.store)) {
        ChangeReason::Dead
    } else if voters != target && (target != 2 || leave.is_empty()) {
        ChangeReason::Replication
    } else {
        ChangeReason::Drain
    }
}

/// The replicas, each of a zone that those before it do not cover as long as there is one.
fn spread<'r>(room: &Room<'_>, replicas: &[&'r ReplicaRecord]) -> Vec<&'r ReplicaRecord> {
    let mut left = replicas.to_vec();
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    let mut ordered = Vec::with_capacity(left.len());
    while !left.is_empty() {
        let best = (0..left.len()).min_by_key(|i| left.get(*i).map(|r| zones.get(room.zone(r.store)).copied().unwrap_or(0))).unwrap_or(0);
        let replica = left.remove(best);
        *zones.entry(room.zone(replica.store)).or_default() += 1;
        ordered.push(replica);
    }
    ordered
}

/// Moves one of two replicas that share a zone to a zone that has none.
fn spread_zones(room: &Room<'_>, record: &ShardRecord, replicas: &[&ReplicaRecord]) -> Option<Wanted> {
    // Most clusters have a single zone or no store to spare, and this runs for every shard in every round.
    let is_elsewhere = |store: &u64| replicas.iter().all(|r| room.zone(r.store) != room.zone(*store));
    if !room.ready_for_control.iter().any(is_elsewhere) {
        return None;
    }
    let ordered = spread(room, replicas);
    let last = ordered.last().filter(|_| ordered.len() > 1)?;
    let others: Vec<u64> = ordered.iter().filter(|r| r.replica != last.replica).map(|r| r.store).collect();
    let shares = |store: u64| others.iter().any(|other| room.zone(*other) == room.zone(store));
    if !shares(last.store) {
        return None;
    }
    let free: BTreeSet<u64> = room.fitting(record.shard).into_iter().filter(|store| !shares(*store)).collect();
    if free.is_empty() {
        return None;
    }
    let beside: Vec<u64> = replicas.iter().map(|r| r.store).collect();
    let add = choose_by_counts(room.state, room.counts(), &free, &beside, 1);
    (!add.is_empty()).then(|| Wanted::of(record, add, vec![last.replica], ChangeReason::Zone))
}
