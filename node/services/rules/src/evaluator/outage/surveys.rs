//! Reads the surveys of a workspace's selectors, and shares them between its rule groups.

use super::catalog::RuleCatalog;
use super::survey::{HISTORY_MS, Survey, SurveyBuilder};
use super::{BacklogTimes, Outage, monitor};
use crate::RulesHandle;
use db_client::CallError;
use db_client::TargetScope;
use db_client::query::{QueryFailure, QueryScope};
use db_client::sample_times::{SampleTime, fold};
use model::{Labels, Matcher, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A selector is read again after this time, plus [`PAUSE_FACTOR`] times the duration of its last read.
const PAUSE: Duration = Duration::from_millis(900);
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(10);
const CONCURRENT_READS: usize = 2;
/// Rules are evaluated without the survey of a selector whose read fails this often while the shards answer.
const FAILURES_MAX: u32 = 3;
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// One entry for each selector that a rule has had since the oldest outage that still matters.
#[derive(Debug)]
pub(super) struct Surveys {
    entries: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<SurveyEntry>>>>,
    reads: Semaphore,
    pub(super) backlogs: Mutex<BacklogTimes>,
    settled: tokio::sync::Mutex<Option<SettledTargets>>,
}

/// The last answers of [`ScrapeQueues`](db_client::scrape::ScrapeQueues).
#[derive(Debug)]
struct SettledTargets {
    since_ms: Timestamp,
    asked_at: Instant,
    keys: TargetKeys,
}

#[derive(Clone, Debug, Default)]
struct TargetKeys {
    settled: Arc<BTreeSet<u64>>,
    scraped: Arc<BTreeSet<u64>>,
}

#[derive(Debug)]
struct SurveyEntry {
    outages: Vec<Outage>,
    survey: Option<Arc<Survey>>,
    /// The same, or one from before the last outage had ended.
    previous: Option<Arc<Survey>>,
    /// When the selector could first be read. For its series, an outage that goes on elsewhere has ended then.
    first_read_ms: Option<Timestamp>,
    next_read: Instant,
    failures: u32,
}

impl SurveyEntry {
    fn new(outages: &[Outage]) -> Self {
        Self { outages: outages.to_vec(), survey: None, previous: None, first_read_ms: None, next_read: Instant::now(), failures: 0 }
    }
}

/// What the surveys for one rule group have in common.
pub(super) struct SurveyRequest<'a> {
    pub(super) node: &'a RulesHandle,
    pub(super) scope: QueryScope,
    pub(super) outages: &'a [Outage],
    pub(super) catalog: Arc<RuleCatalog>,
    /// The group goes on without the surveys that are not read by then.
    pub(super) deadline: Instant,
    /// Whether alerts stay open until their targets are scraped again, so that a survey without those scrapes is renewed.
    pub(super) awaits_scrapes: bool,
}

/// A selector to survey.
#[derive(Clone, Copy)]
pub(super) struct SurveySelector<'a> {
    pub(super) matchers: &'a [Matcher],
    /// How far its window ends before the slot.
    pub(super) offset_ms: i64,
    /// Whether it is read again although none of its series is awaited, because a backlog can bring new ones.
    pub(super) may_grow: bool,
}

impl Default for Surveys {
    fn default() -> Self {
        Self { entries: Mutex::default(), reads: Semaphore::new(CONCURRENT_READS), backlogs: Mutex::default(), settled: None.into() }
    }
}

pub(super) fn selector_text(matchers: &[Matcher]) -> String {
    format!("{{{}}}", matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
}

impl Surveys {
    pub(super) fn clear(&self) {
        self.entries.lock().clear();
        *self.backlogs.lock() = BacklogTimes::default();
    }

    /// Returns the survey of a selector. One in which samples are awaited is renewed after a pause.
    pub(super) async fn get(&self, request: &SurveyRequest<'_>, selector: SurveySelector<'_>) -> Result<Arc<Survey>, CallError> {
        let offset_ms = selector.offset_ms.clamp(0, HISTORY_MS);
        let key = format!("{} {offset_ms}", selector_text(selector.matchers));
        let key = request.scope.sources.iter().fold(key, |key, source| key + " " + &source.record.id);
        let entry = Arc::clone(self.entries.lock().entry(key).or_insert_with(|| Arc::new(SurveyEntry::new(request.outages).into())));
        let mut entry = entry.lock().await;
        if !entry.outages.ends_with(request.outages) {
            // The end of an outage makes no target wait that the reads before it have not found behind.
            let start_ms = |outages: &[Outage]| outages.last().map(|outage| outage.start_ms);
            let previous = entry.previous.take().filter(|_| start_ms(&entry.outages) == start_ms(request.outages));
            *entry = SurveyEntry { previous, ..SurveyEntry::new(request.outages) };
        }
        let is_final = |survey: &Survey| {
            let has_no_wait = entry.failures >= FAILURES_MAX || survey.awaited.is_empty() && !survey.is_open && !selector.may_grow;
            has_no_wait && !(request.awaits_scrapes && survey.lacks_scrapes)
        };
        if let Some(survey) = entry.survey.clone().filter(|survey| is_final(survey) || Instant::now() < entry.next_read) {
            return Ok(survey);
        }
        let began = Instant::now();
        let now_ms = request.node.metadata.time().latest();
        let first_read_ms = entry.first_read_ms.unwrap_or(now_ms);
        let ended = |outage: &Outage| if outage.end_ms == Outage::ONGOING { Outage { end_ms: first_read_ms, ..*outage } } else { *outage };
        let outages = entry.outages.iter().map(ended).collect();
        let read = async {
            let _permit = self.reads.acquire().await;
            // This precedes the read, so that the read sees all samples of the settled targets.
            let TargetKeys { settled, scraped } = self.target_keys(request).await;
            let mut builder = SurveyBuilder::new(outages, request.node.metadata.time().latest(), offset_ms);
            (builder.settled, builder.scraped) = (settled, scraped);
            read(request, selector.matchers, builder).await.map_err(CallError::unavailable)
        };
        let survey = match tokio::time::timeout_at(request.deadline, read)
            .await
            .unwrap_or_else(|elapsed| Err(CallError::unavailable(elapsed)))
        {
            Ok(builder) => {
                entry.failures = 0;
                self.finish(request, builder, entry.previous.clone()).await?
            }
            Err(error) if !request.node.querier.is_available(&request.scope, Instant::now() + PROBE_TIMEOUT).await => return Err(error),
            Err(error) => {
                if let Some(survey) = entry.survey.clone().filter(|survey| now_ms < survey.deadline_ms) {
                    return Ok(survey);
                }
                entry.failures = if Instant::now() < request.deadline { entry.failures + 1 } else { FAILURES_MAX };
                if entry.failures < FAILURES_MAX {
                    return Err(error);
                }
                let workspace = &request.scope.workspace.record.id;
                tracing::warn!(workspace, %error, "cannot find the samples that an outage has delayed, so rules do not wait for them");
                Survey::unread()
            }
        };
        entry.first_read_ms = Some(first_read_ms);
        entry.next_read = Instant::now() + PAUSE_MAX.min(PAUSE + began.elapsed() * PAUSE_FACTOR);
        let survey = Arc::new(survey);
        // A full shard answers reads, which therefore do not show that the outage has ended for its series.
        if !monitor::lacks_space(request.node, &request.scope.workspace.record.id) {
            entry.previous = Some(Arc::clone(&survey));
        }
        Ok(Arc::clone(entry.survey.insert(survey)))
    }

    /// Returns the scraped targets, and those that need no wait. The other workspaces that a rule reads may have targets with the same labels.
    async fn target_keys(&self, request: &SurveyRequest<'_>) -> TargetKeys {
        let has_ended = |last: &&Outage| last.end_ms != Outage::ONGOING && request.scope.sources.is_empty();
        let queues = request.node.scrape_queues.get().and_then(Weak::upgrade);
        let Some((last, queues)) = request.outages.last().filter(has_ended).zip(queues) else { return TargetKeys::default() };
        let mut known = self.settled.lock().await;
        if let Some(known) = known.as_ref().filter(|known| known.since_ms == last.end_ms && known.asked_at.elapsed() < PAUSE) {
            return known.keys.clone();
        }
        let workspace = &request.scope.workspace.record.id;
        let settled = match last.is_refusal() {
            true => BTreeSet::new(),
            false => tokio::time::timeout(PROBE_TIMEOUT, queues.settled(workspace, last.end_ms)).await.unwrap_or_default(),
        };
        let keys = TargetKeys { settled: settled.into(), scraped: queues.scraped(workspace).into() };
        known.insert(SettledTargets { since_ms: last.end_ms, asked_at: Instant::now(), keys }).keys.clone()
    }

    /// Completes a survey, and notes the targets whose lag has shrunk.
    async fn finish(
        &self,
        request: &SurveyRequest<'_>,
        builder: SurveyBuilder,
        previous: Option<Arc<Survey>>,
    ) -> Result<Survey, CallError> {
        let times = self.backlogs.lock().clone();
        let survey =
            request.node.local.compute(move || builder.finish(previous.as_deref(), &times)).await.map_err(CallError::unavailable)?;
        let mut times = self.backlogs.lock();
        for (scope, shrunk_ms) in survey.awaited.iter().filter_map(|(scope, backlog)| Some((*scope, backlog.shrunk_ms?))) {
            times.note(scope, shrunk_ms);
        }
        Ok(survey)
    }
}

async fn read(request: &SurveyRequest<'_>, matchers: &[Matcher], builder: SurveyBuilder) -> Result<SurveyBuilder, QueryFailure> {
    let catalog = Arc::clone(&request.catalog);
    // The results of the workspace's own rules are left out.
    let add = move |builder: &mut SurveyBuilder, labels: &Labels, samples: &[SampleTime]| {
        if samples.last().is_some_and(|newest| catalog.writer_of(labels.metric_name(), newest.time_ms).is_none()) {
            builder.add(TargetScope::of(labels), samples);
        }
    };
    fold(&*request.node.querier, &request.scope, matchers.to_vec(), builder.range(), builder, add).await
}
