//! The outcome of one metric or one query.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::labels::METRIC_NAME;
use model::time::parse_duration;
use model::{Matcher, Timestamp};
use promql::budget::BYTES_MAX_DEFAULT;
use promql::{Budget, HistogramSample, MemorySource, Options, Plan, QueryParams, RawSeries};
use tokio::time::Instant;

use super::answer::Answer;
use super::queries::Query;
use super::report::Outcome;
use super::samples::{ALERTS, ALERTS_FOR_STATE, SCRAPE_DURATION, Separation, StoredSeries, decode, differ_only_by_gaps};
use super::side::{Refusal, Side};
use super::state::ListedRule;
use crate::transfer::{DAY_MS, Piece, TimeRange, TransferError};

/// The samples of each metric are compared over this time.
const WINDOW_MS: i64 = 600_000;
/// The same for a metric with too few samples in that time.
const LONG_WINDOW_MS: i64 = 3_600_000;
/// A scrape or an evaluation that was under way when the second server began can have a time this much earlier.
const IN_FLIGHT_MS: i64 = 60_000;
/// The samples from which one answer is computed again.
const SAMPLES_MAX: u64 = 20_000_000;

pub(super) struct ServerPair<'a> {
    sides: [Side<'a>; 2],
    separation: Separation,
    range: TimeRange,
    /// The settings of the first server, without times.
    params: QueryParams,
}

impl<'a> ServerPair<'a> {
    /// `range` is the time that is compared.
    pub(super) fn new(sides: [Side<'a>; 2], rules: &[ListedRule], range: TimeRange) -> Result<Self, TransferError> {
        let derived = rules.iter().map(|rule| rule.name.as_str()).chain([ALERTS, ALERTS_FOR_STATE]).map(str::to_owned).collect();
        let from_ms = first_separate_scrape(&sides, *range.end())?.map(|ms| ms - IN_FLIGHT_MS);
        let ignores_stale_markers = !sides.iter().all(Side::has_remote_read);
        Ok(Self { params: settings_of(&sides[0]), sides, range, separation: Separation { from_ms, derived, ignores_stale_markers } })
    }

    pub(super) fn sides(&self) -> &[Side<'a>; 2] {
        &self.sides
    }

    pub(super) fn separation(&self) -> &Separation {
        &self.separation
    }

    /// Returns the time before that of [`ServerPair::compare_metric`].
    pub(super) fn history(&self) -> TimeRange {
        *self.range.start()..=self.range.end() - WINDOW_MS - 1
    }

    fn last(&self, length_ms: i64) -> TimeRange {
        (self.range.end() - length_ms).max(*self.range.start())..=*self.range.end()
    }

    pub(super) fn metric_names(&self) -> Result<Result<BTreeSet<String>, Refusal>, TransferError> {
        let [first, second] = [self.sides[0].metric_names(&self.last(WINDOW_MS))?, self.sides[1].metric_names(&self.last(WINDOW_MS))?];
        Ok(first.and_then(|first| Ok(&first | &second?)))
    }

    pub(super) fn compare_metric(&self, name: &str) -> Result<Outcome, TransferError> {
        let read = |length_ms| self.read(&[Piece::new(vec![Matcher::equal(METRIC_NAME, name)], self.last(length_ms))]);
        let outcome = match read(WINDOW_MS)? {
            Ok(stored) => self.separation.compare(&stored)?,
            Err(refusal) => return Ok(Outcome::Unknown(refusal)),
        };
        Ok(match outcome {
            Outcome::Same if name == SCRAPE_DURATION && self.separation.from_ms.is_some() => {
                Outcome::Unknown("the servers have not made their own scrapes by --time; compare again later".to_owned())
            }
            Outcome::Unknown(_) => read(LONG_WINDOW_MS)?.map_or(Ok(outcome), |stored| self.separation.compare(&stored))?,
            other => other,
        })
    }

    /// Adds the time that each server takes to `times`.
    pub(super) fn compare_query(&self, query: &Query, times: &mut [Duration; 2]) -> Result<Outcome, TransferError> {
        let mut ask = |side: usize| {
            let began = Instant::now();
            let answer = self.sides[side].query(query);
            times[side] += began.elapsed();
            answer
        };
        let answers = match [ask(0)?, ask(1)?] {
            [Ok(first), Ok(second)] => [first, second],
            [Err(refusal), _] | [_, Err(refusal)] => return Ok(Outcome::Unknown(refusal)),
        };
        let has_ties = ["topk", "bottomk"].iter().any(|name| query.text.contains(name));
        let Some(difference) = answers[0].difference(&answers[1], has_ties) else {
            return Ok(if answers[0].is_empty() { Outcome::Empty } else { Outcome::Same });
        };
        let params = QueryParams { start_ms: query.start_ms, end_ms: query.end_ms, step_ms: query.step_ms, ..self.params };
        let plan = promql::parse_with(&query.text, Options::ALL).ok().and_then(|expr| Plan::new(&expr, params).ok());
        let Some(plan) = plan else { return Ok(Outcome::Different(difference)) };
        let read = |select: &promql::Select| Piece::new(select.matchers.clone(), select.start_ms..=select.end_ms);
        let stored = match self.read(&plan.fragments().iter().map(read).collect::<Vec<_>>())? {
            Ok(stored) => stored,
            Err(refusal) if self.separation.from_ms.is_some_and(|from_ms| from_ms <= query.end_ms) => {
                return Ok(Outcome::Unknown(format!(
                    "{difference}, and its samples cannot be read ({refusal}); try a --time before the trial"
                )));
            }
            Err(_) => return Ok(Outcome::Different(difference)),
        };
        match self.separation.compare(&stored)? {
            Outcome::ScrapeTimes => {}
            Outcome::Different(cause) => return Ok(Outcome::Different(format!("{difference}, because of {cause}"))),
            Outcome::Unknown(cause) => return Ok(Outcome::Unknown(format!("{difference}, and {cause}"))),
            _ if self.separation.ignores_stale_markers => {
                return Ok(Outcome::Different(format!("{difference}, although the samples are identical apart from any stale markers")));
            }
            _ => return Ok(Outcome::Different(format!("{difference}, although the samples are identical"))),
        }
        for (side, name) in ["first", "second"].into_iter().enumerate() {
            let Some(expected) = evaluate(&plan, &query.text, &stored[side])? else {
                return Ok(Outcome::Unknown(format!(
                    "{difference}, and it reads more than {SAMPLES_MAX} samples; try a --time before the trial"
                )));
            };
            if let Some(wrong) = answers[side].difference(&expected, has_ties) {
                if !self.sides[side].has_remote_read() {
                    return Ok(Outcome::Unknown(format!("{difference}, and the {name} server does not show its stale markers")));
                }
                return Ok(Outcome::Different(format!("the {name} server's answer against that of Flotilla on the same samples: {wrong}")));
            }
        }
        Ok(Outcome::ScrapeTimes)
    }

    pub(super) fn read(&self, pieces: &[Piece]) -> Result<Result<[StoredSeries; 2], Refusal>, TransferError> {
        read_both(&self.sides, pieces)
    }
}

fn read_both(sides: &[Side<'_>; 2], pieces: &[Piece]) -> Result<Result<[StoredSeries; 2], Refusal>, TransferError> {
    let mut stored = [StoredSeries::new(), StoredSeries::new()];
    for (side, found) in sides.iter().zip(&mut stored) {
        for piece in pieces {
            if let Err(refusal) = side.read(piece, found)? {
                return Ok(Err(refusal));
            }
        }
    }
    Ok(Ok(stored))
}

/// Returns the answer that follows from `stored`, unless there are too many samples.
fn evaluate(plan: &Plan, text: &str, stored: &StoredSeries) -> Result<Option<Answer>, TransferError> {
    if stored.values().flatten().map(|chunk| chunk.sample_count() as u64).sum::<u64>() > SAMPLES_MAX {
        return Ok(None);
    }
    let mut all = Vec::new();
    for (labels, chunks) in stored {
        let samples = decode(labels, chunks)?;
        let (timestamps, values) = samples.floats.iter().map(|sample| (sample.timestamp_ms, sample.value)).unzip();
        let histograms =
            samples.histograms.into_iter().map(|one| HistogramSample { timestamp_ms: one.0, start_ms: 0, histogram: Arc::new(one.1) });
        all.push(RawSeries { histograms: histograms.collect(), ..RawSeries::floats(labels.clone(), timestamps, values) });
    }
    let output = plan.evaluate(text, &MemorySource::new(all), &Budget::new(u64::MAX, BYTES_MAX_DEFAULT));
    Ok(Some(output.map_or_else(|error| Answer::Refused(error.to_string()), |output| output.value.into())))
}

/// Returns what the server has set, and the defaults for what it does not show.
fn settings_of(side: &Side<'_>) -> QueryParams {
    let flags: serde_json::Value = side.get("status/flags", &[]).unwrap_or_default();
    let config: serde_json::Value = side.get("status/config", &[]).unwrap_or_default();
    let config = yaml::parse(config["yaml"].as_str().unwrap_or_default().as_bytes(), yaml::Dialect::Standard).ok();
    let interval = config.as_ref().and_then(|config| config.root.get("global")?.get("evaluation_interval")?.as_text());
    let has_feature = |name| flags["enable-feature"].as_str().is_some_and(|features| features.contains(name));
    let duration_ms = |text: Option<&str>| parse_duration(text?).ok().filter(|ms| *ms > 0);
    let default = QueryParams::instant(0);
    QueryParams {
        lookback_ms: duration_ms(flags["query.lookback-delta"].as_str()).unwrap_or(default.lookback_ms),
        subquery_step_ms: duration_ms(interval).unwrap_or(default.subquery_step_ms),
        delayed_name_removal: has_feature("promql-delayed-name-removal"),
        type_and_unit_labels: has_feature("type-and-unit-labels"),
        ..default
    }
}

/// Whether the servers have the same recent durations of scrapes, except for those that one has lost or not yet received.
fn have_same_senders(sides: &[Side<'_>; 2], end_ms: Timestamp) -> Result<bool, TransferError> {
    let piece = Piece::new(vec![Matcher::equal(METRIC_NAME, SCRAPE_DURATION)], end_ms - WINDOW_MS..=end_ms);
    read_both(sides, &[piece])?.map_or(Ok(false), |stored| differ_only_by_gaps(&stored))
}

/// Finds, to a second, when the servers began to measure different durations of their scrapes. It also looks a little after `time_ms`.
pub(super) fn first_separate_scrape(sides: &[Side<'_>; 2], time_ms: Timestamp) -> Result<Option<Timestamp>, TransferError> {
    let are_separate = |at_ms| {
        let query = Query::instant(String::new(), format!("sum(last_over_time({SCRAPE_DURATION}[5m]))"), at_ms);
        let [Ok(first), Ok(second)] = [sides[0].query(&query)?, sides[1].query(&query)?] else { return Ok(false) };
        Ok::<_, TransferError>(!first.is_empty() && !second.is_empty() && first.difference(&second, false).is_some())
    };
    let mut separate_ms = time_ms + IN_FLIGHT_MS;
    if !are_separate(separate_ms)? || have_same_senders(sides, separate_ms)? {
        return Ok(None);
    }
    let mut shared_ms = (time_ms - 400 * DAY_MS).max(0);
    while separate_ms - shared_ms > 1000 {
        let middle_ms = shared_ms.midpoint(separate_ms);
        *if are_separate(middle_ms)? { &mut separate_ms } else { &mut shared_ms } = middle_ms;
    }
    Ok(Some(shared_ms))
}
