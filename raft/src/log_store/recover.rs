//! Making one replica a group of its own after the others were lost for good (`invariants.md` C12).

use super::codec::Codec;
use super::{LogEngine, LogLoss, LogOp, StateTag, checkpoint, verify};
use crate::error::{Halt, halt_of};
use crate::state_machine::AppliedEntry;
use crate::types::{Blob, CommittedLeader, Entry, LogId, Membership, Node, Payload, Vote, log_id_of, point_of};
use bytes::Bytes;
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

/// What is usable of the log of a [`StoppedReplica`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoppedLog {
    /// Its last entry, in the log or in the checkpoint.
    pub last: LogPoint,
    /// The highest term that it has seen.
    pub term: u64,
    /// The index of the last entry that is known to be committed.
    pub committed: Option<u64>,
    /// Whether entries that it had acknowledged may be missing at its end.
    pub is_cut: bool,
}

/// Where the usable part of a log ends.
struct End {
    last: Option<LogId>,
    /// Whether `last` is the checkpoint's entry, and nothing in the log counts.
    is_checkpoint: bool,
    /// Whether entries after `last` are stored but cannot be applied.
    is_broken: bool,
}

/// Reads the log of a replica. Returns `None` if it has neither usable entries nor a checkpoint.
///
/// # Errors
/// The log cannot be read for another reason than damage.
pub fn inspect(engine: &dyn LogEngine, seal: &Seal, stopped: &StoppedReplica) -> io::Result<Option<StoppedLog>> {
    let codec = Codec { seal: seal.clone(), shard: stopped.shard, replica: stopped.replica };
    let end = usable_end(engine, &codec, stopped.checkpoint)?;
    let Some(last) = end.last.map(point_of) else { return Ok(None) };
    let vote = vote(engine, &codec)?;
    Ok(Some(StoppedLog {
        last,
        term: vote.map_or(0, |vote| vote.leader_id.term).max(last.term),
        committed: log_id(engine, &codec, StateTag::Committed)?.map(|id| id.index),
        is_cut: end.is_broken || vote.is_none() || is_affected_by_loss(engine, stopped.replica)?,
    }))
}

/// Whether the store's log has lost its end while it held this replica, and no recovery has accepted that.
pub(crate) fn is_affected_by_loss(engine: &dyn LogEngine, replica: ReplicaId) -> io::Result<bool> {
    match engine.loss().filter(|loss| loss.replicas.contains(&replica)) {
        Some(loss) => Ok(engine.state(replica, StateTag::Recovered)? != Some(acceptance(loss))),
        None => Ok(false),
    }
}

/// The value of [`StateTag::Recovered`]: the version of an unencrypted value, and the number that distinguishes this loss from a later one.
fn acceptance(loss: &LogLoss) -> Bytes {
    [0].into_iter().chain(loss.ledger.to_le_bytes()).collect()
}

/// What was proposed and stands in a replica's log behind its checkpoint: a group that [stands alone](stand_alone) applies all of it.
///
/// # Errors
/// The log cannot be read.
pub fn proposals(engine: &dyn LogEngine, seal: &Seal, stopped: &StoppedReplica) -> io::Result<Vec<AppliedEntry>> {
    let codec = Codec { seal: seal.clone(), shard: stopped.shard, replica: stopped.replica };
    let End { last, is_checkpoint, .. } = usable_end(engine, &codec, stopped.checkpoint)?;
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

fn vote(engine: &dyn LogEngine, codec: &Codec) -> io::Result<Option<Vote>> {
    Ok(engine.state(codec.replica, StateTag::Vote)?.map(|value| codec.decode_vote(&value)).transpose()?.flatten())
}

fn log_id(engine: &dyn LogEngine, codec: &Codec, tag: StateTag) -> io::Result<Option<LogId>> {
    Ok(engine.state(codec.replica, tag)?.map(|value| codec.decode_log_id(tag, &value)).transpose()?.flatten())
}

/// The checkpoint stands alone if the log ends before it, contradicts it, or does not continue it without a gap.
fn usable_end(engine: &dyn LogEngine, codec: &Codec, checkpoint: Option<LogPoint>) -> io::Result<End> {
    let (durable, first) = (checkpoint.map(log_id_of), checkpoint.map_or(0, |point| point.index + 1));
    let read = || -> io::Result<Option<End>> {
        let purged = log_id(engine, codec, StateTag::Purged)?;
        let mut last = purged;
        if let Some(index) = engine.last_index(codec.replica)?
            && let Some((_, value)) = engine.entries(codec.replica, index, index + 1, 0)?.first()
        {
            last = last.max(Some(codec.decode_entry(index, value)?.log_id));
        }
        if let Some(id) = durable
            && checkpoint::supersedes(engine, codec, purged, last, id)?
        {
            return Ok(Some(End { last: durable, is_checkpoint: true, is_broken: false }));
        }
        if purged.is_some_and(|purged| purged.index >= first) {
            return Ok(None);
        }
        verify::entries(engine, codec, first..last.map_or(0, |last| last.index + 1))?;
        Ok(Some(End { last, is_checkpoint: false, is_broken: false }))
    };
    let broken = End { last: durable, is_checkpoint: true, is_broken: true };
    match read() {
        Err(error) if halt_of(&error) == Some(Halt::Damage) => Ok(broken),
        end => Ok(end?.unwrap_or(broken)),
    }
}

/// Appends the membership of this replica alone, in a term above every one it has heard of: when it starts again it elects itself and
/// commits everything that its log holds, whether it was committed before or not. It is not lost any more. Durable when this returns.
///
/// What only the lost replicas had is gone, and they must never come back: give the cluster another id.
///
/// # Errors
/// The log cannot be read or written, or the replica has nothing to stand on.
pub fn stand_alone(engine: &dyn LogEngine, seal: &Seal, stopped: &StoppedReplica) -> io::Result<()> {
    engine.write(&stand_alone_batch(engine, seal, stopped, 0, None)?, true)
}

/// Returns the changes of [`stand_alone`], with a term of at least `term_min`, and with `proposal` after the membership.
pub(crate) fn stand_alone_batch(
    engine: &dyn LogEngine,
    seal: &Seal,
    stopped: &StoppedReplica,
    term_min: u64,
    proposal: Option<Bytes>,
) -> io::Result<Vec<LogOp>> {
    let StoppedReplica { shard, replica, store, checkpoint } = *stopped;
    let codec = Codec { seal: seal.clone(), shard, replica };
    let End { last, is_checkpoint, .. } = usable_end(engine, &codec, checkpoint)?;
    let last = last.ok_or_else(|| io::Error::other("the replica has neither log nor checkpoint"))?;
    let term = (vote(engine, &codec)?.map_or(0, |vote| vote.leader_id.term).max(last.leader_id.term) + 1).max(term_min);
    let nodes = BTreeMap::from([(replica.0, Node { store_id: store.0 })]);
    let members = Membership::new(vec![BTreeSet::from([replica.0])], nodes).map_err(|e| io::Error::other(e.to_string()))?;
    let mut ops = Vec::new();
    if is_checkpoint {
        ops.extend(checkpoint::begin_behind(&codec, last)?);
        ops.push(LogOp::PutState { replica, tag: StateTag::Committed, value: codec.encode_log_id(StateTag::Committed, Some(last))? });
    }
    let payloads = [Payload::Membership(members)].into_iter().chain(proposal.map(|bytes| Payload::Normal(Blob(bytes))));
    for (index, payload) in (last.index + 1..).zip(payloads) {
        let log_id = LogId::new(CommittedLeader { term, node: replica.0 }, index);
        ops.push(LogOp::PutEntry { replica, index, value: codec.encode_entry(&Entry { log_id, payload })? });
    }
    ops.push(LogOp::PutState { replica, tag: StateTag::Vote, value: codec.encode_vote(&Vote::new(term, replica.0))? });
    ops.extend(engine.loss().map(|loss| LogOp::PutState { replica, tag: StateTag::Recovered, value: acceptance(loss) }));
    Ok(ops)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RocksEngine, RocksOptions};

    const REPLICA: ReplicaId = ReplicaId(7);

    fn stopped(checkpoint: Option<u64>) -> StoppedReplica {
        let checkpoint = checkpoint.map(|index| LogPoint { term: 1, leader: ReplicaId(1), index });
        StoppedReplica { shard: ShardId(1), replica: REPLICA, store: StoreId(1), checkpoint }
    }

    fn write_log(engine: &RocksEngine, indexes: &[u64]) {
        let codec = Codec { seal: Seal::identity(), shard: ShardId(1), replica: REPLICA };
        let entry = |index: &u64| {
            let entry = Entry { log_id: LogId::new(CommittedLeader { term: 1, node: 1 }, *index), payload: Payload::Blank };
            LogOp::PutEntry { replica: REPLICA, index: *index, value: codec.encode_entry(&entry).unwrap() }
        };
        let vote = LogOp::PutState { replica: REPLICA, tag: StateTag::Vote, value: codec.encode_vote(&Vote::new(1, 1)).unwrap() };
        engine.write(&indexes.iter().map(entry).chain([vote]).collect::<Vec<_>>(), true).unwrap();
    }

    fn end(engine: &RocksEngine, checkpoint: Option<u64>) -> Option<(u64, bool)> {
        inspect(engine, &Seal::identity(), &stopped(checkpoint)).unwrap().map(|log| (log.last.index, log.is_cut))
    }

    #[test]
    fn c12_a_recovery_accepts_one_loss_of_the_logs_end_and_not_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let open = |synced_elsewhere| RocksEngine::open(directory.path(), RocksOptions { synced_elsewhere, ..Default::default() }).unwrap();
        write_log(&open(0), &[0, 1, 2]);
        assert_eq!(end(&open(0), None), Some((2, false)));
        assert_eq!(end(&open(100), None), Some((2, true)));
        stand_alone(&open(100), &Seal::identity(), &stopped(None)).unwrap();
        assert_eq!(open(100).state(REPLICA, StateTag::Recovered).unwrap().unwrap(), [0u8, 100, 0, 0, 0, 0, 0, 0, 0][..]);
        assert_eq!(end(&open(100), None), Some((3, false)));
        assert_eq!(end(&open(200), None), Some((3, true)));
    }

    #[test]
    fn c12_a_log_with_a_gap_continues_from_its_checkpoint() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), RocksOptions::default()).unwrap();
        write_log(&engine, &[0, 1, 2, 4, 5]);
        assert_eq!([end(&engine, None), end(&engine, Some(1)), end(&engine, Some(4))], [None, Some((1, true)), Some((5, false))]);
        stand_alone(&engine, &Seal::identity(), &stopped(Some(1))).unwrap();
        assert_eq!(end(&engine, Some(1)), Some((2, false)));
    }
}
