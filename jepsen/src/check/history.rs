//! The model of a workspace with old days: which samples it held, or may have held, during any period of the run.
//!
//! Samples come in batches. A batch is written once and deleted at most once, so the times of those two changes decide what a read or a
//! backup must contain.

use crate::check::workload::{Workload, window, write_request};
use crate::check::{Breach, Findings, SeriesPoints, text_is};
use crate::util::dice::splitmix64;
use serde_json::json;
use std::collections::{BTreeMap, HashSet};

/// Milliseconds of a day.
pub const DAY_MS: i64 = 86_400_000;
/// Days before the run that receive imports.
pub const DAYS: i64 = 4;
/// Samples of a batch.
pub const BATCH_SAMPLES: u64 = SERIES * STEPS as u64;

const METRIC: &str = "jepsen_history";
const SERIES: u64 = 12;
const STEPS: i64 = 4;
const STEP_MS: i64 = 10;

/// A period of the run, in microseconds since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// When the request was sent.
    pub began_us: u64,
    /// When its success was known. `u64::MAX` until then, because it may take effect at any later time.
    pub ended_us: u64,
}

impl Period {
    /// A request that was sent at `began_us` and has not been acknowledged.
    #[must_use]
    pub fn open(began_us: u64) -> Self {
        Self { began_us, ended_us: u64::MAX }
    }

    fn precedes(self, other: Self) -> bool {
        self.ended_us < other.began_us
    }
}

/// The changes of one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    /// Its write or import.
    pub written: Period,
    /// Its delete.
    pub deleted: Option<Period>,
}

impl Batch {
    fn is_required(&self, during: Period) -> bool {
        self.written.precedes(during) && self.deleted.is_none_or(|deleted| during.precedes(deleted))
    }

    /// Why the batch must be absent, if it must.
    fn exclusion(&self, during: Period) -> Option<&'static str> {
        if during.precedes(self.written) {
            return Some("was written later");
        }
        self.deleted.filter(|deleted| deleted.precedes(during)).map(|_| "was deleted before")
    }
}

/// A query result, and the state of the workspace that it must show.
#[derive(Debug, Clone, Copy)]
pub struct Reading<'a> {
    /// The series of the result.
    pub rows: &'a [SeriesPoints],
    /// Whether the result has no warnings.
    pub is_complete: bool,
    /// The period of the query, or of the backup that was restored.
    pub during: Period,
    /// What a difference counts as.
    pub breach: Breach,
    /// What was read, for the evidence.
    pub source: &'a str,
}

/// All batches of a run.
#[derive(Debug)]
pub struct Model {
    seed: u64,
    run: String,
    today_ms: i64,
    /// By their first timestamp.
    pub batches: BTreeMap<i64, Batch>,
}

impl Model {
    /// Returns a model without batches.
    #[must_use]
    pub fn new(workload: &Workload) -> Self {
        let today_ms = workload.t0_ms - workload.t0_ms.rem_euclid(DAY_MS);
        Self { seed: workload.seed, run: workload.run(), today_ms, batches: BTreeMap::new() }
    }

    /// The first timestamp of the day that lies `age` days before the run.
    #[must_use]
    pub fn day_ms(&self, age: i64) -> i64 {
        self.today_ms - age * DAY_MS
    }

    /// An unused first timestamp for a batch in the day that lies `age` days before the run.
    #[must_use]
    pub fn free_slot_ms(&self, age: i64) -> i64 {
        self.day_ms(age) + self.batches.len() as i64 * 1000
    }

    /// The first and the last timestamp of a batch.
    #[must_use]
    pub fn interval_ms(first_ms: i64) -> (i64, i64) {
        (first_ms, first_ms + (STEPS - 1) * STEP_MS)
    }

    /// Selects the series of all batches.
    #[must_use]
    pub fn selector(&self) -> String {
        format!("{METRIC}{{run=\"{}\"}}", self.run)
    }

    /// The query for all samples up to `last_ms`, and its time.
    #[must_use]
    pub fn query(&self, last_ms: i64) -> (String, String) {
        window(&self.selector(), self.day_ms(DAYS), last_ms)
    }

    /// A batch as a remote write 1.0 body.
    #[must_use]
    pub fn write_body(&self, first_ms: i64) -> Vec<u8> {
        let samples = |series| timestamps(first_ms).map(|t| (t, (self.value(series, t) as f64).to_bits())).collect();
        write_request((0..SERIES).map(|series| (self.labels(series), samples(series))))
    }

    /// A batch as the JSON lines of an import.
    #[must_use]
    pub fn import_body(&self, first_ms: i64) -> Vec<u8> {
        let line = |series| {
            let metric: BTreeMap<_, _> = self.labels(series).into_iter().collect();
            let (times, values): (Vec<_>, Vec<_>) = timestamps(first_ms).map(|t| (t, self.value(series, t))).unzip();
            format!("{}\n", json!({"metric": metric, "values": values, "timestamps": times}))
        };
        (0..SERIES).map(line).collect::<String>().into_bytes()
    }

    /// Compares a result with the model, and returns the number of its points.
    pub fn check(&self, reading: &Reading<'_>, findings: &Findings) -> u64 {
        let note = |series: u64, t: i64, what: &str| {
            findings.note(reading.breach, series, t, || format!("{}: the sample of series {series} at {t} {what}", reading.source));
        };
        let mut seen = HashSet::new();
        for row in reading.rows {
            let labels = || row.labels.iter().map(|(name, value)| (name.as_str(), value.clone()));
            let Some(series) = (0..SERIES).find(|series| labels().eq(self.labels(*series))) else {
                findings.note(reading.breach, SERIES, 0, || format!("{}: series {:?} was never written", reading.source, row.labels));
                continue;
            };
            for (t, text) in &row.points {
                let batch = self.batches.range(..=*t).next_back().filter(|(first_ms, _)| timestamps(**first_ms).any(|own| own == *t));
                let difference = match batch {
                    _ if !seen.insert((series, *t)) => Some("occurs twice"),
                    None => Some("was never written"),
                    Some(_) if !text_is(text, (self.value(series, *t) as f64).to_bits()) => Some("has another value"),
                    Some((_, batch)) => batch.exclusion(reading.during),
                };
                if let Some(what) = difference {
                    note(series, *t, what);
                }
            }
        }
        let required = self.batches.iter().filter(|(_, batch)| reading.is_complete && batch.is_required(reading.during));
        for t in required.flat_map(|(first_ms, _)| timestamps(*first_ms)) {
            (0..SERIES).filter(|series| !seen.contains(&(*series, t))).for_each(|series| note(series, t, "is missing"));
        }
        seen.len() as u64
    }

    /// Sorted by name.
    fn labels(&self, series: u64) -> Vec<(&'static str, String)> {
        vec![("__name__", METRIC.to_string()), ("run", self.run.clone()), ("series", series.to_string())]
    }

    /// A whole number that JSON and floats hold exactly.
    fn value(&self, series: u64, timestamp_ms: i64) -> u64 {
        splitmix64(self.seed ^ splitmix64(series ^ splitmix64(timestamp_ms.cast_unsigned()))) >> 24
    }
}

fn timestamps(first_ms: i64) -> impl Iterator<Item = i64> {
    (0..STEPS).map(move |step| first_ms + step * STEP_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKUP: Period = Period { began_us: 100, ended_us: 200 };
    const KEPT: i64 = 1000;
    const DELETED_BEFORE: i64 = 2000;
    const DELETED_DURING: i64 = 3000;
    const DELETED_AFTER: i64 = 4000;
    const WRITTEN_DURING: i64 = 5000;
    const WRITTEN_AFTER: i64 = 6000;
    const NEVER_ACKNOWLEDGED: i64 = 7000;

    fn model() -> Model {
        let mut model = Model::new(&Workload { seed: 5, t0_ms: DAYS * DAY_MS + 77, step_ms: 100, lanes: Vec::new() });
        let at = |began_us| Period { began_us, ended_us: began_us + 10 };
        let batches = [
            (KEPT, at(0), None),
            (DELETED_BEFORE, at(0), Some(at(50))),
            (DELETED_DURING, at(0), Some(at(95))),
            (DELETED_AFTER, at(0), Some(at(201))),
            (WRITTEN_DURING, at(95), None),
            (WRITTEN_AFTER, at(201), None),
            (NEVER_ACKNOWLEDGED, Period::open(0), None),
        ];
        model.batches.extend(batches.map(|(first_ms, written, deleted)| (first_ms, Batch { written, deleted })));
        model
    }

    fn rows(batches: &[i64]) -> Vec<SeriesPoints> {
        let model = model();
        let row = |series| SeriesPoints {
            labels: model.labels(series).into_iter().map(|(name, value)| (name.to_string(), value)).collect(),
            points: batches.iter().flat_map(|first_ms| timestamps(*first_ms)).map(|t| (t, model.value(series, t).to_string())).collect(),
        };
        (0..SERIES).map(row).collect()
    }

    /// The number of differences, and the first of them.
    fn differences(rows: &[SeriesPoints], is_complete: bool) -> (u64, String) {
        let findings = Findings::default();
        model().check(&Reading { rows, is_complete, during: BACKUP, breach: Breach::Backup, source: "copy" }, &findings);
        (findings.count(Breach::Backup), findings.evidence_of(Breach::Backup).into_iter().next().unwrap_or_default())
    }

    fn first_sample(timestamp_ms: i64, what: &str) -> (u64, String) {
        (BATCH_SAMPLES, format!("copy: the sample of series 0 at {timestamp_ms} {what}"))
    }

    #[test]
    fn i26_changes_that_overlap_a_backup_may_be_in_it_or_not() {
        assert_eq!(differences(&rows(&[KEPT, DELETED_AFTER]), true).0, 0);
        assert_eq!(differences(&rows(&[KEPT, DELETED_DURING, DELETED_AFTER, WRITTEN_DURING, NEVER_ACKNOWLEDGED]), true).0, 0);
    }

    #[test]
    fn i25_i26_an_acknowledged_batch_that_is_missing_is_found() {
        assert_eq!(differences(&rows(&[DELETED_AFTER]), true), first_sample(KEPT, "is missing"));
        assert_eq!(differences(&rows(&[KEPT]), true), first_sample(DELETED_AFTER, "is missing"));
    }

    #[test]
    fn i26_a_batch_that_was_deleted_before_or_written_later_is_found() {
        let with = |batch| differences(&rows(&[KEPT, DELETED_AFTER, batch]), true);
        assert_eq!(with(DELETED_BEFORE), first_sample(DELETED_BEFORE, "was deleted before"));
        assert_eq!(with(WRITTEN_AFTER), first_sample(WRITTEN_AFTER, "was written later"));
        assert_eq!(with(KEPT), first_sample(KEPT, "occurs twice"));
        assert_eq!(with(KEPT + 1), first_sample(KEPT + 1, "was never written"));
    }

    #[test]
    fn i26_another_value_and_another_series_are_found() {
        let mut changed = rows(&[KEPT, DELETED_AFTER]);
        changed[3].points[1].1 = "1".to_string();
        assert_eq!(differences(&changed, true), (1, "copy: the sample of series 3 at 1010 has another value".to_string()));
        changed[3].labels.pop();
        assert!(differences(&changed, false).1.ends_with("was never written"));
    }

    #[test]
    fn i27_a_gap_is_accepted_only_with_a_warning() {
        assert_eq!((differences(&[], false).0, differences(&[], true).0), (0, 2 * BATCH_SAMPLES));
        assert_eq!(differences(&rows(&[DELETED_BEFORE]), false), first_sample(DELETED_BEFORE, "was deleted before"));
    }
}
