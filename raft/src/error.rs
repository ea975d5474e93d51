//! What can go wrong, as facts. Nothing of openraft shows through.

use crate::log_store::{CodecError, MissingEntry};
use model::{LogPoint, ReplicaId, ShardId, StoreId};
use std::io;
use std::path::PathBuf;

/// The leader as far as a replica knows.
pub type Leader = (ReplicaId, StoreId);

fn describe_leader(leader: Option<Leader>) -> String {
    leader.map_or_else(|| "no leader is known".to_owned(), |(_, store)| format!("the leader is on node {store}"))
}

/// Describes the last entry that a checkpoint covers.
fn describe_checkpoint(point: Option<LogPoint>) -> String {
    point.map_or_else(|| "no checkpoint".to_owned(), |point| format!("a checkpoint at {point}"))
}

/// Why the log store did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The ledger file itself is damaged.
    #[error("ledger {path:?} is damaged: {reason}")]
    LedgerDamaged {
        /// The file.
        path: PathBuf,
        /// What does not fit.
        reason: &'static str,
    },
    /// The note of what the log has lost is itself damaged.
    #[error("the record of lost log entries {path:?} is damaged")]
    LossDamaged {
        /// The file.
        path: PathBuf,
    },
    /// RocksDB refused.
    #[error("log in {path:?}: {source}")]
    Database {
        /// Directory of the log.
        path: PathBuf,
        /// RocksDB's answer.
        source: rocksdb::Error,
    },
    /// The file system refused.
    #[error("{path:?}: {source}")]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
}

impl OpenError {
    /// Whether stored bytes are not what they were: opening again changes nothing.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::LedgerDamaged { .. } | Self::LossDamaged { .. } => true,
            Self::Database { source, .. } => halt_of_database(source) == Some(Halt::Damage),
            Self::File { .. } => false,
        }
    }
}

/// A failure after which this process must stop: what is durable is no longer known.
#[derive(Debug, thiserror::Error)]
pub enum FatalError {
    /// A write or fsync of the log failed. It is never retried.
    #[error("raft log write failed: {0}")]
    LogWrite(io::Error),
    /// The write that commits a checkpoint or a compaction failed. It may have reached the disk.
    #[error("a commit to the chunk database failed: {0}")]
    Commit(String),
    /// A group's state machine or log reader failed.
    #[error("group {shard} stopped: {reason}")]
    Group {
        /// The group.
        shard: ShardId,
        /// openraft's account.
        reason: String,
    },
    /// Others know more of this disk than it does. The next start takes its replicas for lost.
    #[error("this disk is an older image of itself: its log ends at {held}, but other nodes have seen {heard}")]
    OldImage {
        /// How far the log reaches.
        held: u64,
        /// How far another node has heard that it was synced.
        heard: u64,
    },
    /// The cluster was recovered without this store, and its groups have continued from other logs.
    #[error("store {store} was declared lost by `flotilla ctl recover`: this node can rejoin only with an empty data directory")]
    DeclaredLost {
        /// This store.
        store: StoreId,
    },
}

/// A replica that this node does not open, because it may have forgotten what it once acknowledged. To be replaced under a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("group {shard}: replica {replica} is lost and must be replaced: {cause}")]
pub struct LostReplica {
    /// The group.
    pub shard: ShardId,
    /// The lost replica.
    pub replica: ReplicaId,
    /// How that is known.
    pub cause: LossCause,
}

/// How it is known that a replica is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LossCause {
    /// The checkpoint is older than the purged log: entries between the two are nowhere.
    #[error("its log is purged to {purged}, and it has {}", describe_checkpoint(*durable))]
    CheckpointBehindLog {
        /// Last purged entry.
        purged: LogPoint,
        /// Last entry that the checkpoint covers.
        durable: Option<LogPoint>,
    },
    /// The log of this store once ended before what was known as synced: a restored image, or a damaged write-ahead log that RocksDB
    /// cut. Which replicas the lost records belonged to cannot be told, so all that were here then are lost.
    #[error("the store's log ended at sequence number {latest}, but {ledger} was synced")]
    LogBehindLedger {
        /// Last sequence number found.
        latest: u64,
        /// Last sequence number known to be synced.
        ledger: u64,
    },
    /// The checkpoint, or what apply needs of it, cannot be read, or the replica has diverged: the state that the log goes on from is gone.
    #[error("its stored data is unreadable or differs from its group")]
    CheckpointDamaged,
    /// There is a checkpoint, but neither a vote nor an entry: the log was removed.
    #[error("its log is gone, its checkpoint is at {durable}")]
    LogMissing {
        /// Last entry that the checkpoint covers.
        durable: LogPoint,
    },
    /// It was destroyed here, and whoever places it here again knows an older state of the cluster.
    #[error("it was destroyed")]
    Destroyed,
}

/// Why one replica cannot go on although the process can.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// Its log or its checkpoint holds what only another version of this program reads. Nothing is lost: that version goes on from there.
    UnknownFormat,
    /// What it has stored is damaged: other replicas have the same.
    Damage,
}

/// A replica that has stopped, or did not start, alone: it applies, votes and answers nothing. What it has stored is left in place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("group {shard}: replica {replica} has stopped: {reason}")]
pub struct HaltedReplica {
    /// The group.
    pub shard: ShardId,
    /// The replica.
    pub replica: ReplicaId,
    /// What kind of reason it has.
    pub halt: Halt,
    /// The reason.
    pub reason: String,
}

/// Why a group did not open.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The group is open already.
    #[error("group {0} is open already")]
    AlreadyOpen(ShardId),
    /// No such group on this node.
    #[error("group {0} is not open on this node")]
    NotOpen(ShardId),
    /// The replica must never vote again; what it has stored is left in place. Opening it again changes nothing.
    #[error(transparent)]
    Lost(#[from] LostReplica),
    /// The replica cannot go on from what it has stored.
    #[error(transparent)]
    Halted(#[from] HaltedReplica),
    /// The log is encrypted with a key that is not available. The replica opens once it is.
    #[error("group {shard}: {reason}")]
    MissingKey {
        /// The group.
        shard: ShardId,
        /// Which key is missing.
        reason: String,
    },
    /// The setting contradicts itself.
    #[error("raft configuration: {0}")]
    Config(String),
    /// The log store or the state machine could not be read.
    #[error("group {shard}: {reason}")]
    Storage {
        /// The group.
        shard: ShardId,
        /// What happened.
        reason: String,
    },
}

/// Why a proposal was not answered by apply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not appended: this replica does not lead, or not in the expected term, or its lease ran out.
    #[error("not the leader; {}", describe_leader(*leader))]
    NotLeader {
        /// Whom to ask instead.
        leader: Option<Leader>,
    },
    /// Not appended: too many bytes in flight.
    #[error("too many bytes of proposals in flight")]
    Overloaded,
    /// Not appended: the payload exceeds the limit of an entry.
    #[error("payload of {bytes} bytes exceeds {max}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// Appended here; whether it will be applied is not known. Retry with the same identity.
    #[error("outcome unknown: the leader changed before the entry was committed")]
    Unknown,
    /// The group is closed.
    #[error("group is closed")]
    Stopped,
}

/// Why a read barrier was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// The replica asked does not lead.
    #[error("not the leader; {}", describe_leader(*leader))]
    NotLeader {
        /// Whom to ask instead.
        leader: Option<Leader>,
    },
    /// No quorum confirmed the leader in time.
    #[error("no quorum confirmed the leader in time")]
    NoQuorum,
    /// The leader's node has no such group open.
    #[error("group {0} is not open on the node asked")]
    NotOpen(ShardId),
    /// The deadline passed.
    #[error("deadline passed")]
    Timeout,
    /// The leader's node was not reached.
    #[error("store {store}: {reason}")]
    Unreachable {
        /// The node's store.
        store: StoreId,
        /// The transport's account.
        reason: String,
    },
    /// The group is closed.
    #[error("group is closed")]
    Stopped,
}

/// Why waiting ended without the state waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitError {
    /// The deadline passed.
    #[error("deadline passed")]
    Timeout,
    /// The group is closed.
    #[error("group is closed")]
    Stopped,
    /// What is waited for does not come here: the disk is full, and another replica leads.
    #[error("too little free disk space to follow the leader")]
    NoRoom,
}

/// Why a membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This replica does not lead.
    #[error("not the leader; {}", describe_leader(*leader))]
    NotLeader {
        /// Whom to ask instead.
        leader: Option<Leader>,
    },
    /// Refused: the group is initialised already, another change is running, or the change is not legal.
    #[error("refused: {0}")]
    Refused(String),
    /// Whether the change happened is not known.
    #[error("outcome unknown: the leader changed before the entry was committed")]
    Unknown,
    /// The group is closed.
    #[error("group is closed")]
    Stopped,
}

/// Why two stores may not talk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The peer said nothing.
    #[error("the first frame is not a hello")]
    Missing,
    /// The peer belongs to another cluster.
    #[error("cluster id differs: ours is {ours}, theirs is {theirs}")]
    Cluster {
        /// Ours, in hexadecimal.
        ours: String,
        /// Theirs, in hexadecimal.
        theirs: String,
    },
    /// The peer is [fenced](crate::Identity::fence).
    #[error("store {0} was declared lost")]
    Fenced(StoreId),
    /// The [screen](crate::Identity::screen_peers) refuses the peer.
    #[error("store {store} is refused: {reason}")]
    Screened {
        /// The store that it claims to be.
        store: StoreId,
        /// Why.
        reason: String,
    },
    /// The peer is not the store that was dialled.
    #[error("store differs: expected {expected}, reached {actual}")]
    Store {
        /// The store meant.
        expected: StoreId,
        /// The store reached.
        actual: StoreId,
    },
    /// The peer's certificate is another store's.
    #[error("the certificate is of store {certified}, but the peer claims to be {said}")]
    Certificate {
        /// Who the peer says it is.
        said: StoreId,
        /// Who its certificate says it is.
        certified: StoreId,
    },
    /// No protocol version is known to both.
    #[error("protocol differs: ours is {ours_min}..={ours_max}, theirs is {theirs_min}..={theirs_max}")]
    Protocol {
        /// Our oldest.
        ours_min: u32,
        /// Our newest.
        ours_max: u32,
        /// Their oldest.
        theirs_min: u32,
        /// Their newest.
        theirs_max: u32,
    },
}

/// Why a peer was not reached or did not answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    /// No address is known for the store.
    #[error("no address known for store {0}")]
    UnknownPeer(StoreId),
    /// The peer was not reached, or the connection broke.
    #[error("store {store}: {reason}")]
    Unreachable {
        /// The peer.
        store: StoreId,
        /// What happened.
        reason: String,
    },
    /// The peer refused the connection.
    #[error("store {store} refused: {source}")]
    Hello {
        /// The peer.
        store: StoreId,
        /// What differs.
        source: HelloError,
    },
    /// No answer before the deadline.
    #[error("store {0}: no response in time")]
    Timeout(StoreId),
    /// The peer rejected the request.
    #[error("store {store} rejected: {reason}")]
    Rejected {
        /// The peer.
        store: StoreId,
        /// Its reason.
        reason: String,
    },
}

/// What a state machine reports when it cannot go on. The group stops and, unless only this replica is concerned, the process with it.
#[derive(Debug, thiserror::Error)]
#[error("state machine: {source}")]
pub struct StateMachineError {
    source: Box<dyn std::error::Error + Send + Sync>,
    halt: Option<Halt>,
}

impl StateMachineError {
    /// Wraps any error.
    pub fn new(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { source: error.into(), halt: None }
    }

    /// The same error, of which it is known that only this replica is concerned.
    #[must_use]
    pub fn halting(self, halt: Option<Halt>) -> Self {
        Self { halt, ..self }
    }

    /// Set if only this replica is concerned.
    #[must_use]
    pub fn halt(&self) -> Option<Halt> {
        self.halt
    }
}

/// Whether an error of a group's log or state machine concerns this replica alone.
pub(crate) fn halt_of(error: &io::Error) -> Option<Halt> {
    let error = error.get_ref()?;
    if let Some(error) = error.downcast_ref::<StateMachineError>() {
        return error.halt;
    }
    if let Some(error) = error.downcast_ref::<CodecError>() {
        return (!error.is_missing_key()).then_some(if error.is_unknown_format() { Halt::UnknownFormat } else { Halt::Damage });
    }
    if let Some(error) = error.downcast_ref::<rocksdb::Error>() {
        return halt_of_database(error);
    }
    error.is::<MissingEntry>().then_some(Halt::Damage)
}

fn halt_of_database(error: &rocksdb::Error) -> Option<Halt> {
    // Files of a newer RocksDB count as corruption there. They are whole.
    let halt = if error.as_ref().contains("newer version of RocksDB") { Halt::UnknownFormat } else { Halt::Damage };
    (error.kind() == rocksdb::ErrorKind::Corruption).then_some(halt)
}

/// Whether an error of a group's log means that an encryption key is not available.
pub(crate) fn is_missing_key(error: &io::Error) -> bool {
    error.get_ref().and_then(|error| error.downcast_ref::<CodecError>()).is_some_and(CodecError::is_missing_key)
}

impl From<StateMachineError> for io::Error {
    fn from(error: StateMachineError) -> Self {
        Self::other(error)
    }
}
