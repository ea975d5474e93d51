//! Making one replica a group of its own after the others were lost for good (`invariants.md` C12).

use super::checkpoint;
use super::codec::Codec;
use super::{LogEngine, LogOp, StateTag};
use crate::state_machine::AppliedEntry;
use crate::types::{Blob, CommittedLeader, Entry, LogId, Membership, Node, Payload, Vote, log_id_of, point_of};
use model::seal::Seal;
use model::{LogPoint, ReplicaId, ShardId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// Bytes of a log that are read at once.
const READ_BYTES: usize = 1 << 20;

/// One replica of a log that nobody has open.
#[derive(Clone, Debug)]
pub struct StoppedReplica {
    /// Its group.
    pub shard: ShardId,
    /// Itself.
    pub replica: ReplicaId,
    /// The store that holds it.
    pub store: StoreId,
    /// Where its last synced checkpoint stands.
    pub checkpoint: Option<LogPoint>,
}

/// The last entry that a replica has, in its log or its checkpoint; none if it has nothing.
///
/// # Errors
/// The log cannot be read.
pub fn last_entry(engine: &dyn LogEngine, seal: &Seal, stopped: &StoppedReplica) -> io::Result<Option<LogPoint>> {
    let codec = Codec { seal: seal.clone(), shard: stopped.shard, replica: stopped.replica };
    Ok(last_id(engine, &codec, stopped.checkpoint)?.0.map(point_of))
}

/// What was proposed and stands in a replica's log behind its checkpoint: a group that [stands alone](stand_alone) applies all of it.
///
/// # Errors
/// The log cannot be read.
pub fn proposals(engine: &dyn LogEngine, seal: &Seal, stopped: &StoppedReplica) -> io::Result<Vec<AppliedEntry>> {
    let codec = Codec { seal: seal.clone(), shard: stopped.shard, replica: stopped.replica };
    let (last, is_checkpoint) = last_id(engine, &codec, stopped.checkpoint)?;
    let end = last.filter(|_| !is_checkpoint).map_or(0, |last| last.index + 1);
    let mut next = stopped.checkpoint.map_or(0, |point| point.index + 1);
    let mut proposals = Vec::new();
    while next < end {
        let entries = engine.entries(stopped.replica, next, end, READ_BYTES)?;
        let Some((newest, _)) = entries.last() else { break };
        next = newest + 1;
        for (index, value) in &entries {
            let entry = codec.decode_entry(*index, value)?;
            let point = point_of(entry.log_id);
            if let Payload::Normal(Blob(payload)) = entry.payload {
                proposals.push(AppliedEntry { point, membership: None, payload });
            }
        }
    }
    Ok(proposals)
}

/// The last entry, and whether it is the checkpoint's because the log ends before that or contradicts it.
fn last_id(engine: &dyn LogEngine, codec: &Codec, checkpoint: Option<LogPoint>) -> io::Result<(Option<LogId>, bool)> {
    let replica = codec.replica;
    let purged = engine.state(replica, StateTag::Purged)?;
    let purged = purged.map(|value| codec.decode_log_id(StateTag::Purged, &value)).transpose()?.flatten();
    let mut last = purged;
    if let Some(index) = engine.last_index(replica)?
        && let Some((_, value)) = engine.entries(replica, index, index + 1, 0)?.first()
    {
        last = last.max(Some(codec.decode_entry(index, value)?.log_id));
    }
    match checkpoint.map(log_id_of) {
        Some(durable) if checkpoint::supersedes(engine, codec, (purged, last), durable)? => Ok((Some(durable), true)),
        _ => Ok((last, false)),
    }
}

/// Appends the membership of this replica alone, in a term above every one it has heard of: when it starts again it elects itself and
/// commits everything that its log holds, whether it was committed before or not. Durable when this returns.
///
/// What only the lost replicas had is gone, and they must never come back: give the cluster another id.
///
/// # Errors
/// The log cannot be read or written, or the replica has nothing to stand on.
pub fn stand_alone(engine: &dyn LogEngine, seal: &Seal, stopped: &StoppedReplica) -> io::Result<LogPoint> {
    let StoppedReplica { shard, replica, store, checkpoint } = *stopped;
    let codec = Codec { seal: seal.clone(), shard, replica };
    let (last, is_checkpoint) = last_id(engine, &codec, checkpoint)?;
    let last = last.ok_or_else(|| io::Error::other("the replica has neither log nor checkpoint"))?;
    let vote = engine.state(replica, StateTag::Vote)?.map(|value| codec.decode_vote(&value)).transpose()?.flatten();
    let term = vote.map_or(0, |vote| vote.leader_id.term).max(last.leader_id.term) + 1;
    let nodes = BTreeMap::from([(replica.0, Node { store_id: store.0 })]);
    let members = Membership::new(vec![BTreeSet::from([replica.0])], nodes).map_err(|e| io::Error::other(e.to_string()))?;
    let id = LogId::new(CommittedLeader { term, node: replica.0 }, last.index + 1);
    let entry = codec.encode_entry(&Entry { log_id: id, payload: Payload::Membership(members) })?;
    let mut ops = Vec::new();
    if is_checkpoint {
        ops.extend(checkpoint::begin_behind(&codec, last)?);
    }
    ops.push(LogOp::PutEntry { replica, index: id.index, value: entry });
    ops.push(LogOp::PutState { replica, tag: StateTag::Vote, value: codec.encode_vote(&Vote::new(term, replica.0))? });
    engine.write(&ops, true)?;
    Ok(point_of(id))
}
