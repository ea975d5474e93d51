//! What the metrics of a workspace take in storage, and the retention rules that lower it.

use base::compute::ComputeError;
use futures::future::BoxFuture;
use meta::MetaState;
use meta::retention::RetentionRecord;
use meta::state::WorkspaceRecord;
use model::{Matcher, Timestamp};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use tsdb::cardinality::Cardinality;
use tsdb::volume::DayVolume;

/// Reads the statistics of one workspace from all its shards, within the memory and the deadline of one request.
pub trait Statistics: Clone + Send + Sync + 'static {
    /// Why a read has failed.
    type Error: From<ComputeError> + Send;

    /// Returns the samples and bytes of each metric on the day that begins at `start_ms`.
    fn day_volume(&self, start_ms: Timestamp) -> BoxFuture<'_, Result<DayVolume, Self::Error>>;
    /// Counts the series of each metric that are active at `now_ms`.
    fn active_series(&self, now_ms: Timestamp) -> BoxFuture<'_, Result<Cardinality, Self::Error>>;
    /// Returns the metrics that have samples in `range`: all, or those of the series that any of `matcher_sets` selects.
    fn metric_names(
        &self,
        matcher_sets: Vec<Vec<Matcher>>,
        range: RangeInclusive<Timestamp>,
    ) -> BoxFuture<'_, Result<BTreeSet<String>, Self::Error>>;
    /// Charges memory to the request.
    ///
    /// # Errors
    /// The request may not have that much.
    fn hold(&self, bytes: u64) -> Result<(), Self::Error>;
}

/// Carries out the retention rules of cost plans. The database carries out all others by itself.
pub trait Retention: Debug + Send + Sync {
    /// Whether samples have expired by a rule.
    fn is_due(&self, meta: &MetaState, workspace: &WorkspaceRecord, rule: &RetentionRecord) -> bool;
    /// Deletes them, unless the rule has changed. After a failure, which is logged, the rule stays due.
    fn carry_out<'a>(&'a self, workspace: &'a str, rule: &'a RetentionRecord) -> BoxFuture<'a, ()>;
}
