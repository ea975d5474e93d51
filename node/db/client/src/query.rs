//! Runs the queries of rules. The limits of their workspaces apply, and their usage is metered.

use crate::Workspace;
use crate::write::OwnSample;
use futures::future::BoxFuture;
use meta::state::WorkspaceRecord;
use model::{Matcher, ShardId, Timestamp};
use parking_lot::Mutex;
use promql::ast::Expr;
use promql::{QueryOutput, QueryParams, RawSeries};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Reads samples. Dropping a future cancels its read.
pub trait Querier: Debug + Send + Sync {
    /// Parses a query, on a worker if it is long.
    fn parse<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Result<Expr, QueryFailure>>;
    /// Evaluates a query.
    fn query<'a>(&'a self, scope: &'a QueryScope, query: Query<'a>) -> BoxFuture<'a, Result<QueryAnswer, QueryFailure>>;
    /// Whether all shards in `scope` answer a trivial read before `deadline`.
    fn is_available<'a>(&'a self, scope: &'a QueryScope, deadline: Instant) -> BoxFuture<'a, bool>;
    /// Reads the series that any of `matcher_sets` selects. After resharding, a series can be returned in several parts.
    fn select<'a>(
        &'a self,
        workspace: &'a WorkspaceRecord,
        matcher_sets: Vec<Vec<Matcher>>,
        range: RangeInclusive<Timestamp>,
    ) -> BoxFuture<'a, Result<Vec<RawSeries>, QueryFailure>>;
    /// Visits the series of a selector in label order, in bounded memory and without metering. A series can come in consecutive parts.
    fn scan<'a>(
        &'a self,
        scope: &'a QueryScope,
        matchers: Vec<Matcher>,
        range: RangeInclusive<Timestamp>,
        visitor: SeriesVisitor,
    ) -> BoxFuture<'a, Result<(), QueryFailure>>;
    /// As [`Self::scan`], but a shard without a majority is read from its most current replica. Fails if it has none left.
    fn scan_remaining<'a>(
        &'a self,
        workspace: &'a Arc<Workspace>,
        matchers: Vec<Matcher>,
        range: RangeInclusive<Timestamp>,
        visitor: SeriesVisitor,
    ) -> BoxFuture<'a, Result<(), QueryFailure>>;
    /// Returns the metrics that this node collected last about itself. They can be read without a quorum.
    fn own_metrics(&self) -> OwnMetrics;
    /// Queues a line for the query log file of a log group. The line is lost if the queue is full.
    fn log(&self, log_group_arn: &str, line: &serde_json::Value);
}

/// Takes the series of a [scan](Querier::scan), on a worker thread.
pub type SeriesVisitor = Arc<dyn Fn(RawSeries) + Send + Sync>;

/// What a sequence of queries reads.
#[derive(Debug)]
pub struct QueryScope {
    /// The workspace of the rule.
    pub workspace: Arc<Workspace>,
    /// The workspaces that are read in its place, if there are any.
    pub sources: Vec<Arc<Workspace>>,
    /// The read barriers that the queries share.
    pub barriers: Option<Arc<Barriers>>,
}

/// One query.
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    /// Its text, for logs and the list of active queries.
    pub text: &'a Arc<str>,
    /// The parsed text.
    pub expr: &'a Expr,
    /// Its times and options.
    pub params: QueryParams,
    /// Whether it may wait for the cold store. Otherwise it fails with [`QueryFailureKind::NeedsDownload`].
    pub may_download: bool,
}

/// The result of a query.
#[derive(Debug)]
pub struct QueryAnswer {
    /// The value and its statistics.
    pub output: QueryOutput,
    /// The time that the query ran, without waiting.
    pub duration: Duration,
}

/// Why a query has no result.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct QueryFailure {
    /// What the client can do about it.
    pub kind: QueryFailureKind,
    /// The text for users.
    pub message: String,
}

/// The classes of [`QueryFailure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryFailureKind {
    /// A shard has not answered in time.
    ShardUnavailable,
    /// The node is overloaded, or the cluster is changing. A later attempt may succeed.
    Transient,
    /// The workspace is over its query rate.
    RateExceeded,
    /// The query needs days from the cold store.
    NeedsDownload,
    /// Another attempt would fail too.
    Permanent,
}

/// The metrics that this node collected last.
#[derive(Clone, Debug, Default)]
pub struct OwnMetrics {
    /// One sample of each series.
    pub samples: Arc<[OwnSample]>,
    /// Whether the last write that has ended stored all its samples.
    pub is_stored: bool,
}

/// The log indexes that read barriers have returned.
///
/// A local replica that has one here is read without another barrier. The read then sees all writes that were acknowledged before the
/// first query began, but not necessarily later ones.
#[derive(Debug, Default)]
pub struct Barriers(Mutex<BTreeMap<ShardId, u64>>);

impl Barriers {
    /// Makes the following queries see all writes that have been acknowledged so far. No query may be running.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns the index of a shard.
    pub fn get(&self, shard: ShardId) -> Option<u64> {
        self.0.lock().get(&shard).copied()
    }

    /// Records the index of a shard.
    pub fn set(&self, shard: ShardId, index: u64) {
        self.0.lock().insert(shard, index);
    }
}
