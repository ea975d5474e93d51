//! The record of the metrics that queries have read. Each node notes its own queries, and the workspace's control group stores them.

use crate::{CallError, MetaView};
use base::config::Config;
use futures::future::BoxFuture;
use meta::retention::DAY_MS;
use metric_usage::{Merge, State};
use model::{StoreId, Timestamp};
use std::fmt::Debug;
use std::sync::Arc;

/// The record in the control groups. The crate that defines their messages implements it.
pub trait UsageRecord: Debug + Send + Sync {
    /// Commits a batch, and assigns a control group to the workspace if it has none.
    fn commit(self: Arc<Self>, workspace: &str, merge: Merge) -> BoxFuture<'_, Result<(), CallError>>;
    /// Asks `store` once to commit what it has noted.
    fn flush(self: Arc<Self>, workspace: &str, store: StoreId) -> BoxFuture<'_, Result<(), CallError>>;
    /// Reads the record.
    fn read(self: Arc<Self>, workspace: &str) -> BoxFuture<'_, Result<State, CallError>>;
}

/// The queries that this node has noted.
pub trait UsageNotes: Debug + Send + Sync {
    /// Commits everything to `record` that was noted for a workspace before the call.
    fn flush<'a>(&'a self, workspace: &'a str, record: Arc<dyn UsageRecord>) -> BoxFuture<'a, Result<(), CallError>>;
}

/// Returns the configured observation period.
#[must_use]
pub fn observation_ms(config: &Config) -> i64 {
    i64::try_from(config.query.usage_observation.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the time before which a query no longer counts as a reader.
#[must_use]
pub fn expired_before_ms(config: &Config, meta: &MetaView, now_ms: Timestamp) -> Timestamp {
    meta.safe_ms(now_ms).saturating_sub(observation_ms(config)).saturating_sub(DAY_MS)
}
