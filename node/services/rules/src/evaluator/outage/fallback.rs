//! Reads the inputs of rules while their workspace takes no writes: from the remaining replicas, the recent scrapes of all reachable
//! nodes, and the results that this node could not write.

use super::Recovery;
use super::catalog::RuleCatalog;
use super::cursors::{RuleTurn, ScopeTurn};
use super::missing::{self, BUFFER_DELAY_MS, MissingScopes, Origin, ReadTimes, ScrapeSlots, is_overdue};
use super::plan::SlotWait;
use super::survey::HISTORY_MS;
use super::surveys::selector_text;
use crate::RulesHandle;
use crate::evaluator::queries::{Failure, NOT_A_VECTOR, Queried, samples_of};
use crate::minority::StateCopy;
use base::compute::cores;
use base::memory::Class;
use db_client::recent::{LeftOut, RecentRead};
use db_client::sample_times::SampleTime;
use db_client::scrape::RecentScrapes;
use db_client::write::RuleSample;
use db_client::{TargetScope, Workspace};
use model::labels::METRIC_NAME;
use model::sample::stale_nan;
use model::{Labels, Matcher, Timestamp};
use parking_lot::Mutex;
use promql::ast::Expr;
use promql::{Budget, MemorySource, Plan, QueryParams, RawSeries};
use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, timeout};

/// How long the reads of one rule may delay the others of its group.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The reads of one slot of one group.
#[derive(Debug)]
pub(crate) struct FallbackReader<'a> {
    pub(super) node: &'a RulesHandle,
    pub(crate) workspace: Arc<Workspace>,
    pub(super) recovery: &'a Recovery,
    pub(super) copy: Option<&'a StateCopy>,
    pub(super) catalog: Arc<RuleCatalog>,
    pub(super) times: ReadTimes,
    /// By key, the targets whose scrapes are in memory, or that are gone. A series that such a target lacks has ended.
    pub(super) current_targets: OnceCell<BTreeMap<u64, Vec<ScrapeSlots>>>,
}

/// What is missing of the inputs of one query.
#[derive(Debug, Default)]
pub(crate) struct Shortage {
    selectors: Vec<MissingScopes>,
    /// Set if anything is.
    pub(crate) wait: Option<SlotWait>,
    /// Whether samples may have been lost, so that the result resolves nothing.
    is_refilling: bool,
}

impl Shortage {
    /// Freezes a whole rule.
    fn total(reason: String) -> Self {
        let mut all = MissingScopes::default();
        all.add(TargetScope::ALL, true);
        Self { selectors: vec![all], wait: Some(SlotWait::Frozen { reason }), is_refilling: false }
    }

    pub(crate) fn turn(&self, has_scopes: bool) -> RuleTurn {
        let taken = ScopeTurn { unseen_ms: 0, keeps_fired_by_ms: self.is_refilling.then_some(Timestamp::MAX) };
        missing::turn(&self.selectors, has_scopes, taken)
    }
}

/// The series of one selector, from all sources.
struct Gathered {
    source: MemorySource,
    /// Those that have samples in the memory of a node.
    buffered: HashSet<Labels>,
}

fn sample_times(series: &RawSeries) -> Vec<SampleTime> {
    let mut times: Vec<SampleTime> = SampleTime::all_of(series).collect();
    times.sort_unstable();
    times
}

impl FallbackReader<'_> {
    /// Evaluates a query over what can be read. It has no result if a selector cannot be read at all.
    pub(crate) async fn query(&self, text: &Arc<str>, expr: &Expr, params: QueryParams) -> Queried {
        let _slot = self.node.fallback_reads.acquire(&self.workspace.record.id).await;
        let began = Instant::now();
        let mut queried = Queried::default();
        let plan = match Plan::new(expr, params) {
            Ok(plan) => plan,
            Err(error) => return Queried { samples: Err(Failure::rule(error)), ..queried },
        };
        let read = timeout(READ_TIMEOUT, self.read(&plan)).await.unwrap_or_else(|_| Err("its samples were not read in time".to_owned()));
        let (series, shortage) = read.unwrap_or_else(|reason| (Vec::new(), Shortage::total(reason)));
        let is_frozen = shortage.turn(true).is_idle();
        queried.shortage = Some(shortage);
        if !is_frozen {
            let held = self.node.local.memory().charge(Class::AlertWork);
            held.set(series.iter().map(|series| series.heap_bytes() as u64).sum());
            let budget = Budget::new(self.node.local.config().query.max_samples as u64, self.bytes_max() as u64);
            let text = Arc::clone(text);
            let output = self.node.local.compute(move || plan.evaluate(&text, &MemorySource::new(series), &budget)).await;
            queried.samples = output.map_err(Failure::unavailable).and_then(|output| {
                let output = output.map_err(Failure::rule)?;
                queried.samples_read = output.stats.samples_queryable;
                samples_of(output.value).ok_or_else(|| Failure::rule(NOT_A_VECTOR))
            });
        }
        Queried { duration: began.elapsed(), ..queried }
    }

    /// Returns the series of a selector whose newest sample is from before this slot, at a time that `is_own` accepts, and no marker.
    pub(crate) async fn live_series(&self, matchers: Vec<Matcher>, is_own: impl Fn(Timestamp) -> bool) -> Vec<Labels> {
        let read = RecentRead { matchers, start_ms: self.times.end_ms, end_ms: self.times.end_ms };
        let Ok(Ok(gathered)) = timeout(READ_TIMEOUT, self.gather(&read)).await else { return Vec::new() };
        let is_live = |newest: SampleTime| !newest.is_stale && newest.time_ms < self.times.end_ms && is_own(newest.time_ms);
        let live = gathered.source.series().filter(|series| SampleTime::all_of(series).max().is_some_and(is_live));
        live.map(|series| series.labels.clone()).collect()
    }

    /// Notes which results of a rule are frozen, for the rules that read them.
    pub(crate) fn note_turn(&self, rule: u64, turn: &RuleTurn) {
        self.recovery.fallback.lock().turns.insert(rule, turn.clone());
    }

    /// Keeps the results of a rule for the rules that read them.
    pub(crate) async fn keep(&self, samples: Vec<RuleSample>) -> Result<(), Failure> {
        let (results, workspace, now_ms) = (Arc::clone(&self.node.unwritten_results), Arc::clone(&self.workspace), self.times.end_ms);
        self.node.local.compute(move || results.add(&workspace.record, samples, now_ms)).await.map_err(Failure::unavailable)
    }

    /// The most that the samples of one rule may take. All rules together stay within half of the memory for reads.
    fn bytes_max(&self) -> usize {
        usize::try_from(self.node.local.memory().ceiling(Class::Reads)).unwrap_or(usize::MAX) / 4 / cores().max(2)
    }

    async fn read(&self, plan: &Plan) -> Result<(Vec<RawSeries>, Shortage), String> {
        let (mut series, mut shortage) = (Vec::<RawSeries>::new(), Shortage::default());
        for select in plan.fragments() {
            if self.copy.is_some_and(StateCopy::has_lost_all) {
                return Err("this node is cut off".to_owned());
            }
            let selector = selector_text(&select.matchers);
            let gathered = self.gather(&select.into()).await.map_err(|reason| format!("{selector} cannot be read: {reason}"))?;
            let (catalog, times) = (Arc::clone(&self.catalog), ReadTimes { end_ms: select.end_ms.min(self.times.end_ms), ..self.times });
            let work = move || (series_states(&gathered, &catalog, times), gathered.source.series().cloned().collect::<Vec<_>>());
            let (states, found) = self.node.local.compute(work).await.map_err(|error| error.to_string())?;
            let mut scopes = MissingScopes::default();
            for (found, SeriesState { scope, origin, silent_since_ms, is_overdue, ended_by }) in found.iter().zip(states) {
                let is_missing = match (silent_since_ms, origin) {
                    // A frozen rule cannot tell whether its series has returned.
                    (None, _) => ended_by.is_some_and(|rule| self.recovery.fallback.lock().is_frozen(rule, &found.labels)),
                    (Some(_), Origin::Rule { .. }) => is_overdue,
                    (Some(newest_ms), _) => {
                        let target = self.current_targets.get_or_init(|| self.find_current_targets()).await.get(&scope.key());
                        // The node that has taken over the target finds the series only in storage, and a minority writes no markers.
                        let ended_ms = target.into_iter().flatten().find_map(|slots| slots.after(newest_ms));
                        series.extend(ended_ms.map(|time_ms| RawSeries::floats(found.labels.clone(), vec![time_ms], vec![stale_nan()])));
                        is_overdue && target.is_none()
                    }
                };
                // Once a copy is silent, backlogs arrive, and only its group waits for them.
                let is_doubtful = self.copy.is_some_and(|copy| copy.has_lost(scope.key()) || copy.is_silent() && origin == Origin::Stored);
                let (labels, end_ms) = (&found.labels, self.times.end_ms);
                tracing::trace!(%labels, end_ms, newest = ?SampleTime::all_of(found).max(), silent_since_ms, is_missing, is_doubtful, "an input");
                scopes.add(scope, is_missing || is_doubtful);
            }
            // A series that has begun in the outage leaves no trace when its samples are lost.
            let is_lost = self.recovery.fallback.lock().lost_ms.is_some_and(|lost_ms| self.times.end_ms < lost_ms + BUFFER_DELAY_MS);
            if is_lost && found.is_empty() {
                scopes.add(TargetScope::ALL, true);
            }
            if scopes.has_any() {
                shortage.wait.get_or_insert_with(|| SlotWait::Frozen { reason: format!("samples of {selector} are missing") });
            }
            shortage.selectors.push(scopes);
            series.extend(found);
            if series.iter().map(RawSeries::heap_bytes).sum::<usize>() > self.bytes_max() {
                return Err(LeftOut::Size(self.bytes_max()).to_string());
            }
        }
        shortage.is_refilling = self.recovery.fallback.lock().is_refilling(self.times.end_ms);
        Ok((series, shortage))
    }

    async fn gather(&self, read: &RecentRead) -> Result<Gathered, String> {
        let (results, workspace, bytes_max) = (Arc::clone(&self.node.unwritten_results), Arc::clone(&self.workspace), self.bytes_max());
        // The scrapes go first, so that one that is written in between is not overlooked.
        let scraped = self.scrapes(read).await.map_err(|left_out| left_out.to_string())?;
        let (stored, read) = (self.stored(read).await?, read.clone());
        let join = move || {
            let kept = results.select(&workspace.record, &read, bytes_max).map_err(|left_out| left_out.to_string())?;
            let buffered = scraped.iter().chain(&kept).map(|series| series.labels.clone()).collect();
            Ok(Gathered { source: MemorySource::new(stored.into_iter().chain(scraped).chain(kept).collect()), buffered })
        };
        self.node.local.compute(join).await.map_err(|error| error.to_string())?
    }

    async fn scrapes(&self, read: &RecentRead) -> Result<Vec<RawSeries>, LeftOut> {
        let Some(queues) = self.node.scrape_queues.get().and_then(Weak::upgrade) else { return Ok(Vec::new()) };
        let RecentScrapes { series, lacks_node } = queues.recent(&self.workspace.record.id, read).await?;
        if lacks_node {
            let mut memory = self.recovery.fallback.lock();
            memory.lost_ms = memory.lost_ms.max(Some(self.times.end_ms - BUFFER_DELAY_MS));
        }
        Ok(series)
    }

    /// Reads from before the outage on, so that the series that it has silenced are known however long it lasts.
    async fn stored(&self, read: &RecentRead) -> Result<Vec<RawSeries>, String> {
        let range = read.start_ms.min(self.times.alive_ms - HISTORY_MS)..=read.end_ms;
        let (found, exceeded, bytes_max) = (Arc::new(Mutex::new((Vec::new(), 0))), Arc::new(Notify::new()), self.bytes_max());
        let (collected, signal) = (Arc::clone(&found), Arc::clone(&exceeded));
        let visitor = move |part: RawSeries| {
            let (series, bytes) = &mut *collected.lock();
            *bytes += part.heap_bytes();
            if *bytes > bytes_max { signal.notify_one() } else { series.push(part) }
        };
        let scan = self.node.querier.scan_remaining(&self.workspace, read.matchers.clone(), range, Arc::new(visitor));
        tokio::select! {
            biased;
            () = exceeded.notified() => {}
            result = scan => result.map_err(|error| error.message)?,
        }
        let (series, bytes) = std::mem::take(&mut *found.lock());
        if bytes > bytes_max { Err(LeftOut::Size(bytes_max).to_string()) } else { Ok(series) }
    }

    async fn find_current_targets(&self) -> BTreeMap<u64, Vec<ScrapeSlots>> {
        let read = RecentRead { matchers: vec![Matcher::equal(METRIC_NAME, "up")], start_ms: self.times.end_ms, end_ms: self.times.end_ms };
        let (found, times) = (self.scrapes(&read).await.unwrap_or_default(), self.times.of_any_age());
        let queues = self.node.scrape_queues.get().and_then(Weak::upgrade);
        self.recovery.fallback.lock().gone_targets.extend(queues.iter().flat_map(|queues| queues.gone(&self.workspace.record.id)));
        let gone = self.recovery.fallback.lock().gone_targets.clone();
        let work = move || {
            let mut current: BTreeMap<u64, Vec<ScrapeSlots>> = gone.into_iter().map(|key| (key, Vec::new())).collect();
            for up in MemorySource::new(found).series().filter(|up| !is_overdue(&sample_times(up), Origin::Scraped, times)) {
                current.entry(TargetScope::of(&up.labels).key()).or_default().extend(ScrapeSlots::of(&up.timestamps));
            }
            current
        };
        self.node.local.compute(work).await.unwrap_or_default()
    }
}

struct SeriesState {
    scope: TargetScope,
    origin: Origin,
    /// The time of its newest sample, if the next one is due.
    silent_since_ms: Option<Timestamp>,
    /// Whether it was also alive when the outage began.
    is_overdue: bool,
    /// The key of the rule that has ended it with a stale marker.
    ended_by: Option<u64>,
}

fn series_states(gathered: &Gathered, catalog: &RuleCatalog, times: ReadTimes) -> Vec<SeriesState> {
    let judge = |series: &RawSeries| {
        let (samples, is_buffered) = (sample_times(series), gathered.buffered.contains(&series.labels));
        let writer = samples.last().and_then(|newest| catalog.writer_of(series.labels.metric_name(), newest.time_ms));
        let origin = match writer.map(|writer| writer.schedule) {
            Some(writer) => Origin::Rule { due_after_ms: writer.interval_ms + writer.query_offset_ms + BUFFER_DELAY_MS },
            None if is_buffered => Origin::Scraped,
            None => Origin::Stored,
        };
        let silent_since_ms = samples.last().filter(|_| is_overdue(&samples, origin, times.of_any_age())).map(|newest| newest.time_ms);
        let ended_by = writer.filter(|_| samples.last().is_some_and(|newest| newest.is_stale)).map(|writer| writer.key);
        SeriesState {
            scope: TargetScope::of(&series.labels),
            origin,
            silent_since_ms,
            ended_by,
            is_overdue: is_overdue(&samples, origin, times),
        }
    };
    gathered.source.series().map(judge).collect()
}
