//! Reads of raw series in label order, under the limits of a query. Remote read and `/federate` are built on them.
//!
//! A [`Session`] holds the query slot and the entry in the list of active queries. A [`Scan`] merges the pages of all shards.

mod merge;
mod visit;

pub use merge::Scan;
pub use visit::visit;

use crate::active::Active;
use crate::admit::Place;
use crate::attempts::{Attempts, Class};
use crate::engine::QueryError;
use crate::federation::Federation;
use crate::frontend::{self, QueryRequest, Timings};
use crate::log::{self, Agent};
use crate::{QueryHandle, blocked, usage};
use model::{Labels, Matcher, Timestamp};
use promql::{Budget, EvalError, QueryParams};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::read::memory::Claim;
use tokio::time::Instant;

/// Characters of the selectors that the list of active queries and the query log show.
const TEXT_CHARS_MAX: usize = 4096;
/// While other requests wait for memory, a client may stop reading for the query timeout divided by this.
pub const STALL_DIVISOR: u32 = 8;

/// Series and a time range to read.
#[derive(Clone, Debug)]
pub struct Selection {
    /// A series is selected if it satisfies all matchers of any set. No set selects nothing.
    pub matcher_sets: Vec<Vec<Matcher>>,
    /// First millisecond.
    pub start_ms: Timestamp,
    /// Last millisecond.
    pub end_ms: Timestamp,
    /// Whether the newest sample of each series is enough. A series can still have one for each generation.
    pub newest_only: bool,
}

/// Returns the labels of a series with those of the `external` labels that it lacks.
pub(crate) fn with_external(labels: &Labels, external: &Labels) -> Labels {
    if external.is_empty() {
        return labels.clone();
    }
    let mut all = model::labels::LabelsBuilder::from_labels(external);
    for (name, value) in labels {
        all.set(name, value);
    }
    all.build()
}

/// The client of a read, for the list of active queries and the query log.
#[derive(Clone, Debug)]
pub struct Client {
    /// Its address.
    pub address: String,
    /// What it says about itself.
    pub agent: Agent,
}

/// An admitted read. Dropping it stops its work, frees its slots and writes its line to the query log.
#[derive(Debug)]
pub struct Session {
    node: Arc<QueryHandle>,
    workspaces: Federation,
    request: QueryRequest,
    active: Active,
    attempts: Attempts,
    _stream_slot: Option<Place>,
    /// Charges the memory of the current attempt.
    budget: Budget,
    /// The claim of the current attempt.
    claim: Option<Claim>,
    began: Instant,
    is_charged: bool,
    samples_read: AtomicU64,
}

/// What a session is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Samples,
    Stream,
    Federate,
    /// A service looks for delayed samples or ended series. It is neither metered nor logged.
    Survey,
}

impl Session {
    /// Charges the query rate and registers the read. Call [`Session::next_attempt`] before reading.
    pub(crate) async fn admit(
        node: &Arc<QueryHandle>,
        workspaces: &Federation,
        purpose: Purpose,
        selections: &[Selection],
        client: Client,
    ) -> Result<Self, QueryError> {
        let began = Instant::now();
        let is_charged = purpose != Purpose::Survey;
        if is_charged {
            frontend::charge(node, workspaces, Class::Query).await?;
            blocked::check(node, workspaces, || selector_texts(selections))?;
            selections.iter().for_each(|one| usage::note_selectors(node, workspaces, &one.matcher_sets, one.start_ms, None));
        }
        let request = describe(purpose, selections, client, node.cluster().config().query.timeout);
        let deadline = began + request.timeout;
        let active = node.active().enter(frontend::info(node, workspaces, &request));
        let stream_slot = match purpose {
            Purpose::Stream => Some(frontend::wait_for_extra_slot(node.stream_slots(), workspaces, &active, deadline).await?),
            Purpose::Samples | Purpose::Federate | Purpose::Survey => None,
        };
        let class = match purpose {
            Purpose::Stream => Class::Stream,
            Purpose::Survey => Class::Rule { may_download: true },
            Purpose::Samples | Purpose::Federate => Class::Query,
        };
        Ok(Self {
            node: Arc::clone(node),
            workspaces: workspaces.clone(),
            request,
            active,
            attempts: Attempts::new(node, class),
            _stream_slot: stream_slot,
            budget: Budget::new(0, 0),
            claim: None,
            began,
            is_charged,
            samples_read: AtomicU64::new(0),
        })
    }

    /// Waits for a slot and for memory. The caller must have dropped the previous claim.
    pub(crate) async fn next_attempt(&mut self) -> Result<Claim, QueryError> {
        (self.budget, self.claim) = (Budget::new(0, 0), None);
        let deadline = self.deadline();
        let claim = self.attempts.next(&self.node, &self.workspaces, &self.active, deadline).await?;
        self.budget = Budget::new(0, claim.bytes_max()).with_shared_memory(claim.shared());
        self.claim = Some(claim.clone());
        Ok(claim)
    }

    /// The query timeout.
    pub(crate) fn timeout(&self) -> Duration {
        self.request.timeout
    }

    /// The query timeout, counted from the arrival of the request.
    pub(crate) fn deadline(&self) -> Instant {
        self.began + self.request.timeout
    }

    /// The query timeout, counted from now.
    pub(crate) fn next_deadline(&self) -> Instant {
        Instant::now() + self.request.timeout
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Samples that a response may hold in memory.
    pub(crate) fn samples_max(&self) -> u64 {
        let own = self.node.cluster().config().query.max_samples as u64;
        self.workspaces.least(|quotas| quotas.max_samples_per_query).map_or(own, |limit| limit.min(own))
    }

    /// Runs `work` until it ends, the read is cancelled or the deadline passes.
    pub(crate) async fn within<T, E: From<QueryError>>(&self, deadline: Instant, work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        tokio::select! {
            biased;
            () = self.active.handle().cancelled() => Err(QueryError::Eval(EvalError::Cancelled).into()),
            () = tokio::time::sleep_until(deadline) => Err(QueryError::Eval(EvalError::TimedOut).into()),
            result = work => result,
        }
    }

    /// Runs `work` on the query threads.
    pub(crate) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, QueryError> {
        self.node.cluster().compute(work).await.map_err(|_| QueryError::Aborted)
    }

    /// Adds samples to the usage of a workspace.
    fn meter(&self, workspace: &str, samples: u64) {
        if self.is_charged {
            self.node.limits().ledger().queried(workspace, samples);
        }
        self.samples_read.fetch_add(samples, Ordering::Relaxed);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.attempts.finish(&self.node, &self.workspaces);
        if !self.is_charged {
            return;
        }
        let queued = self.attempts.queued();
        let timings = Timings { queued, prepared: Duration::ZERO, evaluated: self.began.elapsed() - queued };
        log::note(&self.node, &self.workspaces, &self.request, *self.samples_read.get_mut(), self.attempts.downloaded(), &timings);
    }
}

fn selector_texts(selections: &[Selection]) -> Vec<String> {
    let selector = |set: &Vec<Matcher>| format!("{{{}}}", set.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
    selections.iter().flat_map(|selection| &selection.matcher_sets).map(selector).collect()
}

/// Describes a read as a range query with a step of one millisecond.
fn describe(purpose: Purpose, selections: &[Selection], client: Client, timeout: Duration) -> QueryRequest {
    let kind = match purpose {
        Purpose::Federate => "federate",
        Purpose::Survey => "survey",
        Purpose::Samples | Purpose::Stream => "remote read",
    };
    let text: String = format!("{kind} {}", selector_texts(selections).join(" ")).chars().take(TEXT_CHARS_MAX).collect();
    let start_ms = selections.iter().map(|selection| selection.start_ms).min().unwrap_or(0);
    let end_ms = selections.iter().map(|selection| selection.end_ms).max().unwrap_or(0);
    QueryRequest {
        text: text.into(),
        params: QueryParams::range(start_ms, end_ms, 1),
        timeout,
        client: client.address,
        agent: client.agent,
        cache: false,
        partial_response: false,
        explain: false,
    }
}
