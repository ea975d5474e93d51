//! Reads the surveys of a workspace's selectors, and shares them between its rule groups.

use super::catalog::RuleCatalog;
use super::inputs::InputWindow;
use super::survey::{Arrival, SampleTime, Survey};
use super::{Outage, WAIT_MS_MAX};
use crate::RulesHandle;
use db_client::query::{QueryFailure, QueryScope};
use model::sample::is_stale;
use model::{Labels, Matcher, Timestamp};
use parking_lot::Mutex;
use promql::RawSeries;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A selector is read again after this time, plus [`PAUSE_FACTOR`] times the duration of its last read.
const PAUSE: Duration = Duration::from_millis(900);
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(10);
const CONCURRENT_READS: usize = 2;

/// One entry for each selector that a rule has had since the oldest remembered outage.
#[derive(Debug)]
pub(super) struct Surveys {
    entries: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<SurveyEntry>>>>,
    reads: Semaphore,
}

#[derive(Debug, Default)]
struct SurveyEntry {
    survey: Option<Arc<Survey>>,
    next_read: Option<Instant>,
}

/// What the surveys for one slot have in common.
pub(super) struct SurveyRequest<'a> {
    pub(super) node: &'a RulesHandle,
    pub(super) scope: QueryScope,
    pub(super) outages: &'a [Outage],
    pub(super) catalog: Arc<RuleCatalog>,
}

impl Default for Surveys {
    fn default() -> Self {
        Self { entries: Mutex::default(), reads: Semaphore::new(CONCURRENT_READS) }
    }
}

pub(super) fn selector_text(matchers: &[Matcher]) -> String {
    format!("{{{}}}", matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
}

impl Surveys {
    pub(super) fn clear(&self) {
        self.entries.lock().clear();
    }

    /// Returns the survey of a selector. It is renewed if `window` has to wait according to the last one.
    pub(super) async fn get(
        &self,
        request: &SurveyRequest<'_>,
        matchers: &[Matcher],
        window: InputWindow,
    ) -> Result<Arc<Survey>, QueryFailure> {
        let key = request.scope.sources.iter().fold(selector_text(matchers), |key, source| key + " " + &source.record.id);
        let entry = Arc::clone(self.entries.lock().entry(key).or_default());
        let mut entry = entry.lock().await;
        let previous = entry.survey.clone().filter(|survey| survey.outages.ends_with(request.outages));
        let is_fresh = entry.next_read.is_some_and(|at| Instant::now() < at);
        // A backlog can bring series that the selector did not have.
        let may_change = |survey: &Survey| survey.arrival(window) == Arrival::Expected || (survey.live == 0 && !survey.is_final());
        if let Some(survey) = previous.clone().filter(|survey| is_fresh || !may_change(survey)) {
            return Ok(survey);
        }
        let began = Instant::now();
        let _permit = self.reads.acquire().await;
        let now_ms: Timestamp = request.node.metadata.time().latest();
        let mut empty = Survey::new(request.outages, now_ms, previous.as_deref());
        empty.is_sole_server = request.catalog.is_sole_server;
        let survey = match read(request, matchers, empty.clone()).await {
            Err(error) if request.outages.iter().all(|outage| now_ms >= outage.end_ms + WAIT_MS_MAX) => {
                let workspace = &request.scope.workspace.record.id;
                tracing::warn!(workspace, %error, "cannot find the gaps that an outage has left, so rules are evaluated regardless");
                empty
            }
            result => result?,
        };
        entry.next_read = Some(Instant::now() + PAUSE_MAX.min(PAUSE + began.elapsed() * PAUSE_FACTOR));
        Ok(Arc::clone(entry.survey.insert(Arc::new(survey))))
    }
}

async fn read(request: &SurveyRequest<'_>, matchers: &[Matcher], survey: Survey) -> Result<Survey, QueryFailure> {
    let range = survey.range();
    let catalog = Arc::clone(&request.catalog);
    let collector = Arc::new(Mutex::new(SeriesCollector { survey, catalog, labels: Labels::empty(), samples: Vec::new() }));
    let visitor = Arc::clone(&collector);
    request.node.querier.scan(&request.scope, matchers.to_vec(), range, Arc::new(move |part| visitor.lock().add(part))).await?;
    let mut collector = collector.lock();
    collector.end_series();
    Ok(collector.survey.clone())
}

/// Joins the parts of each series, and leaves out the results of the workspace's own rules.
struct SeriesCollector {
    survey: Survey,
    catalog: Arc<RuleCatalog>,
    labels: Labels,
    samples: Vec<SampleTime>,
}

impl SeriesCollector {
    fn add(&mut self, part: RawSeries) {
        if part.labels != self.labels {
            self.end_series();
            self.labels = part.labels;
        }
        let floats = part.timestamps.into_iter().zip(part.values).map(|(time_ms, value)| SampleTime { time_ms, is_stale: is_stale(value) });
        let histograms = part.histograms.iter().map(|one| SampleTime { time_ms: one.timestamp_ms, is_stale: one.histogram.is_stale() });
        self.samples.extend(floats.chain(histograms));
    }

    fn end_series(&mut self) {
        self.samples.sort_unstable();
        if self.samples.last().is_some_and(|newest| !self.catalog.is_result(self.labels.metric_name(), newest.time_ms)) {
            self.survey.add(&self.samples);
        }
        self.samples.clear();
    }
}
