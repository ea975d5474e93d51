//! Times the stages of writes, queries and rule evaluations, logs the slow ones, and exports spans by OTLP.
//!
//! The span of a request belongs to the task that polls it. [`stage`] and [`record`] add to that span, and do nothing in other tasks. Other
//! nodes report their times in their replies, so one node has the whole span, on one clock.

mod context;
mod export;
mod slow;
#[cfg(test)]
mod tests;

pub use context::TraceParent;
pub use export::SpanExporter;

use crate::config::TracingConfig;
use futures::FutureExt;
use futures::future::Either;
use model::{Clock, ShardId, StoreId};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The stages of a usual request fit into its one allocation.
const STAGES_USUAL: usize = 24;
/// Of more stages, a span keeps the longest.
const STAGES_MAX: usize = 256;
const WORKSPACE_BYTES_MAX: usize = 64;
const DETAIL_BYTES_MAX: usize = 512;

tokio::task_local! {
    static CURRENT: RefCell<OpenSpan>;
}

/// The replica at which a stage ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StageSite {
    /// Its node.
    pub node: StoreId,
    /// Its shard.
    pub shard: ShardId,
}

#[derive(Clone, Copy, Debug)]
struct FinishedStage {
    name: &'static str,
    site: Option<StageSite>,
    began: Instant,
    duration: Duration,
}

/// A stage that ends when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct StageTimer {
    name: &'static str,
    site: Option<StageSite>,
    began: Instant,
}

impl Drop for StageTimer {
    fn drop(&mut self) {
        let Self { name, site, began } = *self;
        with_current(|span| span.push(FinishedStage { name, site, began, duration: began.elapsed() }));
    }
}

/// Begins a stage of the current request.
pub fn stage(name: &'static str) -> StageTimer {
    StageTimer { name, site: None, began: Instant::now() }
}

/// Runs `work` as a stage of the current request, which begins with this call.
pub fn timed<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    let timer = stage(name);
    work.inspect(move |_| drop(timer))
}

/// Begins a stage in which the current request waits for one replica.
pub fn stage_at(name: &'static str, site: StageSite) -> StageTimer {
    StageTimer { name, site: Some(site), began: Instant::now() }
}

/// Adds stages that a replica has timed. They ran one after the other, and the last one has just ended.
pub fn record(site: StageSite, stages: &[(&'static str, Duration)]) {
    with_current(|span| {
        let mut began = Instant::now();
        for &(name, reported) in stages.iter().rev() {
            // Work that several requests share may have begun before this one.
            let duration = reported.min(began.saturating_duration_since(span.began));
            began -= duration;
            span.push(FinishedStage { name, site: Some(site), began, duration });
        }
    });
}

/// Names the workspace of the current request, unless it has one.
pub fn set_workspace(id: &str) {
    with_current(|span| {
        if span.workspace_bytes == 0 {
            span.workspace_bytes = id.floor_char_boundary(WORKSPACE_BYTES_MAX);
            span.workspace[..span.workspace_bytes].copy_from_slice(&id.as_bytes()[..span.workspace_bytes]);
        }
    });
}

/// Names the query or the rule group of the current request, unless it has one.
pub fn set_detail(text: &Arc<str>) {
    with_current(|span| {
        span.detail.get_or_insert_with(|| Arc::clone(text));
    });
}

fn with_current(change: impl FnOnce(&mut OpenSpan)) {
    let _ = CURRENT.try_with(|span| change(&mut span.borrow_mut()));
}

/// Starts the spans of one node, and receives them when they end.
#[derive(Debug)]
pub struct Tracer {
    config: TracingConfig,
    clock: Arc<dyn Clock>,
    slow_log: slow::SlowLog,
    queue: export::SpanQueue,
}

impl Tracer {
    /// Creates a tracer. Its spans wait for a [`SpanExporter`].
    #[must_use]
    pub fn new(config: TracingConfig, clock: Arc<dyn Clock>) -> Self {
        Self { config, clock, slow_log: slow::SlowLog::default(), queue: export::SpanQueue::default() }
    }

    /// Runs `work` in a new span, which also ends if the future is dropped. Within another span, `work` adds its stages to that one.
    pub fn trace<F: Future>(
        self: &Arc<Self>,
        name: &'static str,
        parent: Option<TraceParent>,
        work: F,
        is_success: fn(&F::Output) -> bool,
    ) -> impl Future<Output = F::Output> + use<F> {
        let is_off = self.config.slow_after.is_zero() && self.config.endpoint.is_none();
        if is_off || CURRENT.try_with(|_| ()).is_ok() {
            return Either::Left(work);
        }
        let span = OpenSpan {
            tracer: Arc::clone(self),
            name,
            parent,
            began: Instant::now(),
            failure: Some("canceled"),
            workspace: [0; WORKSPACE_BYTES_MAX],
            workspace_bytes: 0,
            detail: None,
            stages: Vec::with_capacity(STAGES_USUAL),
            omitted_stages: 0,
        };
        let work = work.map(move |output| {
            with_current(|span| span.failure = (!is_success(&output)).then_some("failed"));
            output
        });
        Either::Right(CURRENT.scope(RefCell::new(span), work))
    }
}

/// The span of a request. It is reported when it is dropped.
struct OpenSpan {
    tracer: Arc<Tracer>,
    name: &'static str,
    parent: Option<TraceParent>,
    began: Instant,
    failure: Option<&'static str>,
    /// Inline, to save an allocation.
    workspace: [u8; WORKSPACE_BYTES_MAX],
    workspace_bytes: usize,
    detail: Option<Arc<str>>,
    stages: Vec<FinishedStage>,
    omitted_stages: u64,
}

impl OpenSpan {
    fn push(&mut self, stage: FinishedStage) {
        if self.stages.len() < STAGES_MAX {
            return self.stages.push(stage);
        }
        self.omitted_stages += 1;
        if let Some(shortest) = self.stages.iter_mut().min_by_key(|kept| kept.duration).filter(|kept| kept.duration < stage.duration) {
            *shortest = stage;
        }
    }

    fn workspace(&self) -> Option<&str> {
        std::str::from_utf8(&self.workspace[..self.workspace_bytes]).ok().filter(|id| !id.is_empty())
    }

    fn detail(&self) -> Option<&str> {
        self.detail.as_deref().filter(|_| !self.tracer.config.hides_details).map(|text| &text[..text.floor_char_boundary(DETAIL_BYTES_MAX)])
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        let duration = self.began.elapsed();
        let config = &self.tracer.config;
        let is_slow = !config.slow_after.is_zero() && duration >= config.slow_after;
        let mut trace_id = self.parent.map(|parent| parent.trace_id);
        if config.endpoint.is_some() && (is_slow || context::is_sampled(self.parent, config.sample_ratio)) {
            self.tracer.queue.push(self, *trace_id.get_or_insert_with(context::new_trace_id), duration);
        }
        if is_slow {
            self.stages.sort_by_key(|stage| stage.began);
            self.tracer.slow_log.write(self, trace_id, duration);
        }
    }
}
