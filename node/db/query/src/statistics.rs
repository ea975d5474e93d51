//! Admits a read of statistics as a query: it is charged to the query rate, takes a query slot and memory, is listed, and can be canceled.

use crate::QueryHandle;
use crate::active::QueryInfo;
use crate::attempts::{Attempts, Class};
use crate::engine::QueryError;
use crate::federation::Federation;
use crate::{CancelOnDrop, frontend};
use base::compute::ComputeError;
use db_client::statistics::Statistics;
use futures::future::BoxFuture;
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::labels::METRIC_NAME;
use model::{Matcher, ShardId, Timestamp};
use promql::EvalError;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use storage::StorageHandle;
use storage::read::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use storage::read::memory::Claim;
use storage::read::scatter::{scatter, shards_in_range};
use storage::shard::desk::ACTIVE_MS;
use tokio::time::Instant;
use tsdb::cardinality::Cardinality;
use tsdb::error::Corruption;
use tsdb::volume::DayVolume;

/// Runs `work` with a claim and a deadline, and again if the claim is aborted. The list of active queries shows `text` and `client`.
///
/// # Errors
/// The read is not admitted or is canceled, or `work` fails.
pub async fn run<'a, T>(
    node: &QueryHandle,
    workspaces: &Federation,
    text: &str,
    client: &str,
    mut work: impl FnMut(Claim, Instant) -> BoxFuture<'a, Result<T, QueryError>>,
) -> Result<(T, Claim), QueryError> {
    let deadline = Instant::now() + node.cluster().config().query.timeout;
    frontend::charge(node, workspaces, Class::Query).await?;
    let now_ms = node.cluster().clock().now_ms();
    let (workspace, text, client) = (workspaces.name(), text.to_owned(), client.to_owned());
    let active =
        node.active().enter(QueryInfo { workspace, text, start_ms: now_ms, end_ms: now_ms, step_ms: 0, client, arrived_ms: now_ms });
    let mut attempts = Attempts::new(node, Class::Query);
    loop {
        let memory = attempts.next(node, workspaces, &active, deadline).await?;
        let outcome = tokio::select! {
            biased;
            () = active.handle().cancelled() => return Err(EvalError::Cancelled.into()),
            outcome = memory.attempt(work(memory.clone(), deadline)) => outcome,
        };
        if let Some(outcome) = outcome {
            attempts.finish(node, workspaces);
            return Ok((outcome?, memory));
        }
    }
}

/// Reads the statistics of one workspace during one attempt of [`run`].
#[derive(Clone, Debug)]
pub struct StatisticsReader {
    /// The replicas.
    pub node: Arc<StorageHandle>,
    /// The workspace.
    pub workspace: Arc<WorkspaceRecord>,
    /// The memory of the attempt.
    pub memory: Claim,
    /// The end of the request.
    pub deadline: Instant,
}

impl Statistics for StatisticsReader {
    type Error = QueryError;

    fn day_volume(&self, start_ms: Timestamp) -> BoxFuture<'_, Result<DayVolume, QueryError>> {
        let merge = |answers: Vec<&[u8]>| {
            let mut volume = DayVolume::default();
            answers.into_iter().try_for_each(|answer| volume.add_encoded(answer))?;
            Ok(volume)
        };
        Box::pin(self.read(ReadSpec::new(ReadKind::DayVolume, start_ms, start_ms + DAY_MS - 1), merge))
    }

    fn active_series(&self, now_ms: Timestamp) -> BoxFuture<'_, Result<Cardinality, QueryError>> {
        let shards = shards_in_range(&self.workspace, i64::MIN, i64::MAX).len();
        let kind = ReadKind::Cardinality { shards, label: Some(METRIC_NAME.to_owned()) };
        let spec = ReadSpec { limit: Some(usize::MAX), ..ReadSpec::new(kind, now_ms.saturating_sub(ACTIVE_MS), i64::MAX) };
        Box::pin(self.read(spec, |answers| Cardinality::merge(answers, usize::MAX)))
    }

    fn metric_names(
        &self,
        matcher_sets: Vec<Vec<Matcher>>,
        range: RangeInclusive<Timestamp>,
    ) -> BoxFuture<'_, Result<BTreeSet<String>, QueryError>> {
        Box::pin(async move {
            let spec = ReadSpec::new(ReadKind::LabelValues { label: METRIC_NAME.to_owned() }, *range.start(), *range.end());
            let found = self.scatter(ReadSpec { matcher_sets, ..spec }).await?;
            Ok(found.into_iter().flat_map(|found| if let Found::Texts(texts) = found { texts } else { Vec::new() }).collect())
        })
    }

    fn hold(&self, bytes: u64) -> Result<(), QueryError> {
        Ok(self.memory.hold(bytes)?)
    }
}

impl StatisticsReader {
    async fn scatter(&self, spec: ReadSpec) -> Result<Vec<Found>, ReadError> {
        let cancel = CancelOnDrop::default();
        let spec = ReadSpec { memory: Some(self.memory.clone()), ..spec };
        Box::pin(scatter(&self.node, &self.workspace, spec, self.deadline, &cancel.cancelled)).await
    }

    async fn read<T: Send + 'static>(
        &self,
        spec: ReadSpec,
        merge: impl FnOnce(Vec<&[u8]>) -> Result<T, Corruption> + Send + 'static,
    ) -> Result<T, QueryError> {
        let found = self.scatter(spec).await?;
        let merged = self.node.cluster().compute(move || {
            merge(
                found
                    .iter()
                    .filter_map(|found| if let Found::Cardinality(answer) = found { Some(answer.as_slice()) } else { None })
                    .collect(),
            )
        });
        let shard = ShardId(self.workspace.current_shards().first().copied().unwrap_or_default());
        let merged = merged.await.map_err(|error| ReadError::Unavailable { shard, reason: error.to_string() })?;
        Ok(merged.map_err(|error| ReadError::BadAnswer { shard, reason: error.to_string() })?)
    }
}

impl From<ComputeError> for QueryError {
    fn from(_: ComputeError) -> Self {
        Self::Aborted
    }
}
