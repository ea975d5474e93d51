//! The samples that a remote write destination has yet to get, and its cursor in the log of a shard.

use futures::future::BoxFuture;
use model::generation::Generation;
use model::{Labels, Sample, ShardId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tsdb::TimeRange;
use tsdb::forward::{ForwardEntry, Position, Progress, RoundId};
use tsdb::metadata::Known;
use tsdb::view::UnsentPage;

/// The exemplars of each series, by its ID in the shard.
pub type Exemplars = BTreeMap<u32, Vec<(Labels, Sample)>>;

/// The replicas of shards on this node.
pub trait Shards: Debug + Send + Sync {
    /// Returns those of `shards` that this node leads.
    ///
    /// Also wakes the replicas whose leader is gone. A shard can hibernate with a backlog, and no write may come to wake it.
    fn led(&self, shards: BTreeSet<u64>) -> Vec<Arc<dyn LedShard>>;
    /// Returns the newest metadata of a metric family that the replicas of `shards` on this node have.
    fn family(&self, shards: &[u64], name: &str) -> Option<Known>;
}

/// The leadership of one shard for one term.
pub trait LedShard: Send + Sync {
    /// The ID of the shard.
    fn id(&self) -> ShardId;
    /// The ID of its workspace.
    fn workspace(&self) -> &str;
    /// The Raft term.
    fn term(&self) -> u64;
    /// Cancelled when this replica is closed. A replica that takes its place has another token.
    fn closed(&self) -> &CancellationToken;
    /// The shard map, as the shard has applied it.
    fn generations(&self) -> Arc<[Generation]>;
    /// Returns the metadata of all its metric families.
    fn families(&self) -> Vec<(String, Known)>;
    /// Returns its exemplars in `range`.
    fn exemplars(&self, range: TimeRange) -> BoxFuture<'_, Exemplars>;
    /// Passes a read barrier, and returns whether that succeeded before `deadline`.
    fn confirm(&self, deadline: Instant) -> BoxFuture<'_, bool>;
    /// Returns the progress of all destinations, or `None` if the node is stopping.
    fn progress(&self) -> BoxFuture<'_, Option<Vec<Progress>>>;
    /// Reads the page of a round that begins at `from`. Returns `None` if the round is not open.
    fn unsent(&self, round: RoundId, from: Position) -> BoxFuture<'_, Result<Option<UnsentPage>, ShardError>>;
    /// Proposes an entry in this term, and waits until this replica has applied it.
    fn commit<'a>(&'a self, entry: &'a ForwardEntry) -> BoxFuture<'a, Result<(), ShardError>>;
}

/// Why a shard cannot be read or changed now.
#[derive(Debug, thiserror::Error)]
pub enum ShardError {
    /// The replica or the cold store cannot be read.
    #[error(transparent)]
    Read(Box<dyn std::error::Error + Send + Sync>),
    /// The shard takes no entries.
    #[error("the shard is unavailable: {reason}")]
    Unavailable {
        /// The cause.
        reason: String,
    },
}

impl ShardError {
    /// Returns [`Self::Unavailable`].
    pub fn unavailable(reason: impl ToString) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }
}
