//! A part of a request, and its possible outcomes.

use crate::shard::twin::Twin;
use bytes::Bytes;
use model::StoreId;
use std::collections::BTreeSet;
use std::sync::Arc;
use tsdb::verdict::PartVerdict;

/// One part of one request.
#[derive(Clone, Debug)]
pub struct QueuedWrite {
    /// Names the part across retries.
    pub batch_id: u128,
    /// Generation by which the router chose this shard.
    pub generation: u64,
    /// Rows as `tsdb::rows` lays them out, or a batch of `tsdb::import`.
    pub rows: Bytes,
    /// The sender, if it has twins.
    pub twin: Option<Arc<Twin>>,
    /// Whether an imported batch comes from a backup, and so is exempt from the import quota.
    pub is_restore: bool,
    /// Whether the rows come from a scrape.
    pub is_scrape: bool,
    /// Whether the rows are the results of rules.
    pub is_rule_output: bool,
    /// Whether they are the backlog of a sender. Live rows may then be out of order within the late window, and an imported batch waits
    /// only briefly for series memory.
    pub is_backlog: bool,
}

/// Which series of a part are active in the workspace, but not in the shard.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// The ordinals of their rows. No series limit applies to them.
    pub continuing: BTreeSet<u32>,
    /// [`tsdb::Shard::early_evictions`] before the lookup.
    pub early_evictions: u64,
}

/// What became of a part.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The shard judged it.
    Applied(PartVerdict),
    /// Nothing was appended; the leader is elsewhere, if known.
    NotLeader(Option<StoreId>),
    /// Nothing was appended: the node cannot take it now.
    Unavailable(String),
    /// Nothing was appended: too much is waiting.
    Overloaded,
    /// Nothing was appended: the rows lack the labels of a series that the shard does not know.
    NeedsLabels,
    /// It may or may not have been appended.
    Unknown,
}
