//! The interfaces that read samples, and that remove expired ones.

use crate::Database;
use base::scope::Scope;
use db_client::query::{OwnMetrics, Querier, Query, QueryAnswer, QueryFailure, QueryFailureKind, QueryScope, SeriesVisitor};
use db_client::statistics::Retention;
use db_client::usage::{UsageNotes, UsageRecord};
use db_client::{CallError, Workspace};
use futures::future::BoxFuture;
use meta::MetaState;
use meta::retention::RetentionRecord;
use meta::state::WorkspaceRecord;
use model::{Matcher, Timestamp};
use promql::RawSeries;
use promql::ast::Expr;
use query::CancelOnDrop;
use query::engine::QueryError;
use query::federation::Federation;
use query::frontend::{self, QueryRequest};
use query::log::Agent;
use query::scan::Selection;
use std::ops::RangeInclusive;
use std::sync::Arc;
use storage::read::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use storage::read::scatter::scatter;
use tokio::time::Instant;

impl Querier for Database {
    fn parse<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Result<Expr, QueryFailure>> {
        Box::pin(async move { query::parse::query(&self.query, text).await.map_err(failure) })
    }

    fn query<'a>(&'a self, scope: &'a QueryScope, query: Query<'a>) -> BoxFuture<'a, Result<QueryAnswer, QueryFailure>> {
        Box::pin(async move {
            let request = QueryRequest {
                text: Arc::clone(query.text),
                params: query.params,
                timeout: self.cluster.config().query.timeout,
                client: "rules".to_owned(),
                agent: Agent::default(),
                cache: false,
                partial_response: false,
                explain: false,
            };
            let answer =
                frontend::run_parsed(&self.query, &federation(scope), request, query.expr, query.may_download).await.map_err(failure)?;
            Ok(QueryAnswer { output: answer.result.into_output(), duration: answer.timings.prepared + answer.timings.evaluated })
        })
    }

    fn is_available<'a>(&'a self, scope: &'a QueryScope, deadline: Instant) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let spec = ReadSpec { matcher_sets: vec![Matcher::never()], ..ReadSpec::new(ReadKind::Series, i64::MIN, i64::MAX) };
            let reading = CancelOnDrop::default();
            federation(scope).read(&self.query, &spec, deadline, &reading.cancelled).await.is_ok()
        })
    }

    fn select<'a>(
        &'a self,
        workspace: &'a WorkspaceRecord,
        matcher_sets: Vec<Vec<Matcher>>,
        range: RangeInclusive<Timestamp>,
    ) -> BoxFuture<'a, Result<Vec<RawSeries>, QueryFailure>> {
        Box::pin(async move {
            let config = &self.cluster.config().query;
            let kind = ReadKind::Samples { samples_max: config.max_samples as u64 };
            let spec = ReadSpec { matcher_sets, ..ReadSpec::new(kind, *range.start(), *range.end()) };
            let reading = CancelOnDrop::default();
            let found = scatter(&self.storage, workspace, spec, Instant::now() + config.timeout, &reading.cancelled).await;
            let found = found.map_err(|error| failure(error.into()))?;
            Ok(found.into_iter().flat_map(|found| if let Found::Samples(series) = found { series } else { Vec::new() }).collect())
        })
    }

    fn scan<'a>(
        &'a self,
        scope: &'a QueryScope,
        matchers: Vec<Matcher>,
        range: RangeInclusive<Timestamp>,
        visitor: SeriesVisitor,
    ) -> BoxFuture<'a, Result<(), QueryFailure>> {
        let selection = Selection { matcher_sets: vec![matchers], start_ms: *range.start(), end_ms: *range.end(), newest_only: false };
        Box::pin(async move { query::scan::visit(&self.query, &federation(scope), selection, visitor).await.map_err(failure) })
    }

    fn scan_remaining<'a>(
        &'a self,
        workspace: &'a Arc<Workspace>,
        matchers: Vec<Matcher>,
        range: RangeInclusive<Timestamp>,
        visitor: SeriesVisitor,
    ) -> BoxFuture<'a, Result<(), QueryFailure>> {
        let selection = Selection { matcher_sets: vec![matchers], start_ms: *range.start(), end_ms: *range.end(), newest_only: false };
        Box::pin(async move {
            let workspaces = Federation::new(vec![(Arc::clone(workspace), Scope::default())]).with_stale_reads(true);
            query::scan::visit(&self.query, &workspaces, selection, visitor).await.map_err(failure)?;
            let lost = || QueryFailure { kind: QueryFailureKind::ShardUnavailable, message: "no replica of a shard is left".to_owned() };
            if workspaces.has_omitted_shards() { Err(lost()) } else { Ok(()) }
        })
    }

    fn own_metrics(&self) -> OwnMetrics {
        self.ingest.last_scrape()
    }

    fn log(&self, log_group_arn: &str, line: &serde_json::Value) {
        query::log::record(&self.query, log_group_arn, line);
    }
}

fn federation(scope: &QueryScope) -> Federation {
    let workspaces = match scope.sources.as_slice() {
        [] => Federation::new(vec![(Arc::clone(&scope.workspace), Scope::default())]),
        sources => Federation::of_sources(sources.to_vec()),
    };
    scope.barriers.iter().fold(workspaces, Federation::with_barriers)
}

fn failure(error: QueryError) -> QueryFailure {
    let kind = match error {
        QueryError::Read(ReadError::Unavailable { .. }) => QueryFailureKind::ShardUnavailable,
        QueryError::Read(ReadError::StaleMap { .. } | ReadError::Unsupported { .. } | ReadError::MemoryBusy)
        | QueryError::TooMany(_)
        | QueryError::QueueTimeout
        | QueryError::Aborted => QueryFailureKind::Transient,
        QueryError::Read(ReadError::NeedsDownload) => QueryFailureKind::NeedsDownload,
        QueryError::RateExceeded => QueryFailureKind::RateExceeded,
        _ => QueryFailureKind::Permanent,
    };
    QueryFailure { kind, message: error.to_string() }
}

impl UsageNotes for Database {
    fn flush<'a>(&'a self, workspace: &'a str, record: Arc<dyn UsageRecord>) -> BoxFuture<'a, Result<(), CallError>> {
        query::usage::Sender::new(Arc::clone(&self.query), record).flush_workspace(workspace)
    }
}

impl Retention for Database {
    fn is_due(&self, meta: &MetaState, workspace: &WorkspaceRecord, rule: &RetentionRecord) -> bool {
        storage::retention::is_due(&self.storage, meta, workspace, rule)
    }

    fn carry_out<'a>(&'a self, workspace: &'a str, rule: &'a RetentionRecord) -> BoxFuture<'a, ()> {
        storage::retention::carry_out_generated(&self.storage, workspace, rule)
    }
}
