//! `Import` entries. The model tests in `life` and `crash` also generate them.

use super::life::delete;
use super::*;
use crate::chunk::PageCoder;
use crate::entry::{Budget, Budgets};
use crate::import::{BatchWriter, HaReplica, Run};
use crate::record::{Record, Value};
use crate::store::{Day, PartKind};
use crate::verdict::Refusal;
use model::histogram::{FloatHistogram, Span};

const DAY_MS: i64 = 24 * HOUR;
static RUNNING: AtomicBool = AtomicBool::new(false);

/// Encodes the entries that import `runs`, day by day.
pub(super) fn imports(time_ms: i64, batch_id: u128, runs: &[(Labels, Vec<Record>)]) -> Vec<Bytes> {
    marked_imports(time_ms, batch_id, None, runs)
}

/// As [`imports`], of series that may be of an HA replica.
pub(super) fn marked_imports(time_ms: i64, batch_id: u128, mark: Option<HaReplica>, runs: &[(Labels, Vec<Record>)]) -> Vec<Bytes> {
    imports_by(BatchWriter::new, time_ms, batch_id, mark, runs)
}

/// As [`marked_imports`], with the writers of `create`.
pub(super) fn imports_by(
    create: fn(Day) -> BatchWriter,
    time_ms: i64,
    batch_id: u128,
    mark: Option<HaReplica>,
    runs: &[(Labels, Vec<Record>)],
) -> Vec<Bytes> {
    let (mut writers, mut coder) = (BTreeMap::new(), PageCoder::default());
    for (labels, records) in runs {
        let mut encoded = Vec::new();
        labels.iter().for_each(|(name, value)| push_label(&mut encoded, name.as_bytes(), value.as_bytes()));
        let identity = hash::Identity { fp128: hash::fp128(labels, KEY), placement: hash::placement_hash(labels, KEY) };
        for of_day in records.chunk_by(|a, b| Day::of(a.timestamp_ms) == Day::of(b.timestamp_ms)) {
            let day = Day::of(of_day[0].timestamp_ms).unwrap();
            writers.entry(day).or_insert_with(|| create(day)).add_marked(&mut coder, identity, &encoded, mark, Run::Records(of_day));
        }
    }
    // An entry without a quota is a restore, which has no marks.
    let entry = |batch: Bytes| match mark {
        Some(_) => entry::limited_import(time_ms, batch_id, 1, Budget { limit: u64::MAX, share: u64::MAX }, &batch),
        None => entry::import(time_ms, batch_id, 1, &batch),
    };
    writers.into_values().flat_map(BatchWriter::finish).map(entry).collect()
}

/// As [`imports`]. A new run begins where the series changes or time goes back.
pub(super) fn float_imports(time_ms: i64, batch_id: u128, rows: &[(Labels, i64, f64)]) -> Vec<Bytes> {
    let record = |(_, t, value): &(Labels, i64, f64)| Record::float(Sample { timestamp_ms: *t, value: *value });
    let runs = rows.chunk_by(|a, b| a.0 == b.0 && a.1 < b.1).map(|run| (run[0].0.clone(), run.iter().map(record).collect()));
    imports(time_ms, batch_id, &runs.collect::<Vec<_>>())
}

/// Samples every 15 s up to `last_ms`: floats (forms 0 and 1), floats with a start (2), histograms (3), or all of them and stale markers.
pub(super) fn mixed_run(last_ms: i64, samples: i64, form: u8) -> Vec<Record> {
    let record = |timestamp_ms: i64| {
        let step = timestamp_ms / 15_000;
        let count = (step % 1000) as f64;
        let (start_ms, value) = match if form < 4 { i64::from(form) } else { step / 7 % 5 } {
            0 => (0, Value::Float(count)),
            1 => (0, Value::Float(1.0)),
            2 => (T0 - 200 * DAY_MS, Value::Float(count)),
            3 => {
                let positive_spans = vec![Span { offset: 1, length: 1 }];
                let histogram =
                    FloatHistogram { count, sum: 1.5, positive_spans, positive_buckets: vec![count], ..FloatHistogram::default() };
                (0, Value::Histogram(Arc::new(histogram)))
            }
            _ => return Record::stale_histogram(timestamp_ms),
        };
        Record { timestamp_ms, start_ms, value }
    };
    (0..samples).rev().map(|i| record(last_ms - i * 15_000)).collect()
}

impl Replica {
    /// Imports samples of one day under a new batch ID.
    fn import(&mut self, runs: &[(Labels, Vec<Record>)]) -> PartVerdict {
        let [payload] = imports(self.shard.time_ms(), self.log.len() as u128, runs).try_into().unwrap();
        ApplyResponse::decode(&self.apply(payload)).unwrap().parts.remove(0)
    }
}

fn counts(verdict: &PartVerdict) -> (u32, u32, u32) {
    (verdict.accepted, verdict.unchanged, verdict.rejected[Refusal::Duplicate as usize])
}

fn days_ago(days: i64, series_count: u32) -> Vec<(Labels, Vec<Record>)> {
    (0..series_count).map(|n| (series(n), mixed_run(T0 - days * DAY_MS, 500, 0))).collect()
}

#[test]
fn every_kind_of_sample_is_read_back_and_importing_again_changes_nothing() {
    let mut replica = Replica::new();
    let runs: Vec<_> = (0..5).map(|n| (series(n), mixed_run(T0 - 100 * DAY_MS, 1000, n as u8))).collect();
    assert_eq!(counts(&replica.import(&runs)), (5000, 0, 0));
    for step in 0..4 {
        match step {
            0 => {}
            1 => drop(replica.shard.checkpoint().unwrap()),
            2 => drop(replica.apply(entry::evict_idle(T0 + HOUR))),
            _ => {
                assert!(replica.shard.rewrite_due(false, &RUNNING).unwrap().is_some());
                replica = replica.restart();
            }
        }
        let mut found = Vec::new();
        let read = replica.shard.read_view().select(&[], TimeRange::ALL, |series| {
            let crate::chunk::Samples { ts, values, mut records } = series.samples();
            records.extend(ts.into_iter().zip(values).map(|(timestamp_ms, value)| Record::float(Sample { timestamp_ms, value })));
            records.sort_by_key(|record| record.timestamp_ms);
            found.push((series.labels.clone(), records));
            ControlFlow::Continue(())
        });
        read.unwrap();
        assert!(format!("{found:?}") == format!("{runs:?}"), "step {step}");
        assert_eq!(counts(&replica.import(&runs)), (0, 5000, 0), "step {step}");
    }
    assert_eq!((replica.shard.accepted_samples(), replica.shard.live_load()), (5000, (0, 0)));
}

#[test]
fn existing_samples_win_and_live_writes_see_imported_ones() {
    let mut replica = Replica::new();
    replica.write(T0, 1000, &[(series(0), T0 - 30_000, 7.0), (series(0), T0 - 60_000, 1.0)]);
    let verdict = replica.import(&[(series(0), mixed_run(T0, 10, 1))]);
    assert_eq!(counts(&verdict), (8, 1, 1));
    assert_eq!(verdict.first_error.map(|error| error.timestamp_ms), Some(T0 - 30_000));
    let live = [(series(0), T0, 1.0), (series(0), T0 - 15_000, 2.0), (series(0), T0 + 1, 3.0)];
    assert_eq!(counts(&replica.write(T0, 1001, &live)), (1, 1, 1));
    let values: Vec<f64> = replica.contents(&[]).into_values().flatten().map(|(_, bits)| f64::from_bits(bits)).collect();
    assert_eq!(values, [1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 7.0, 1.0, 1.0, 3.0]);
}

#[test]
fn c4_a_series_without_an_admitted_sample_gets_no_id() {
    let mut replica = Replica::new();
    assert_eq!(replica.import(&days_ago(151, 1)).rejected[Refusal::TooOld as usize], 500);
    assert_eq!(replica.import(&[(series(1), mixed_run(T0 + HOUR, 3, 0))]).rejected[Refusal::TooFarInFuture as usize], 3);
    assert_eq!((replica.shard.replicated.lock().next_sid, replica.shard.series_in_head()), (0, 0));
}

#[test]
fn c7_a_retransmitted_batch_gets_its_first_result_and_does_not_undo_a_delete() {
    let mut replica = Replica::new();
    let payload = imports(T0, 1, &days_ago(3, 1)).remove(0);
    let first = replica.apply(payload.clone());
    replica.apply(delete(i64::MIN, i64::MAX, vec![Matcher::equal("__name__", "up")]));
    assert_eq!(replica.apply(payload), first);
    assert!(replica.contents(&[]).is_empty());
    assert_eq!(counts(&replica.import(&days_ago(3, 1))), (500, 0, 0), "a new import is a later write");
}

#[test]
fn c8_nothing_of_a_batch_is_applied_if_a_generation_puts_some_of_it_elsewhere() {
    let mut replica = Replica::new();
    replica.apply(entry::fence(T0, &Generation { generation: 2, rev: 2, from_ms: T0 + 60_000, shards: vec![ShardId(8)] }));
    let before = (series(0), mixed_run(T0, 10, 0));
    assert!(!replica.import(&[before.clone(), (series(1), mixed_run(T0 + 60_000, 10, 0))]).is_final());
    assert!(replica.contents(&[]).is_empty());
    assert_eq!(counts(&replica.import(&[before])), (10, 0, 0));
}

#[test]
fn c9_series_limits_apply_only_to_new_series_with_recent_samples() {
    let mut replica = Replica::new();
    let series_budget = Some(Budget { limit: 2, share: 2 });
    replica.apply(entry::set_budgets(&Budgets { version: 1, active_ms: HOUR, series: series_budget, ..Budgets::default() }));
    replica.apply(entry::evict_idle(T0 + HOUR));
    assert_eq!(replica.import(&days_ago(2, 5)).accepted, 2500);
    assert_eq!(replica.shard.usage().active, 0);
    let verdict = replica.import(&(5..8).map(|n| (series(n), mixed_run(T0 + HOUR, 4, 0))).collect::<Vec<_>>());
    assert_eq!((verdict.accepted, verdict.excess.unwrap().total()), (8, 4));
    let usage = replica.shard.usage();
    assert_eq!((usage.active, usage.samples, usage.stored, replica.shard.live_load().0), (2, 2508, 2508, 0));
}

#[test]
fn cached_results_of_an_imported_range_are_invalidated_only_by_new_samples() {
    let mut replica = Replica::new();
    let range = TimeRange { after_ms: T0 - 40 * DAY_MS - HOUR, to_ms: T0 - 40 * DAY_MS };
    replica.import(&days_ago(40, 1));
    replica.import(&days_ago(40, 1));
    assert_eq!(replica.shard.changes(range).last_in(range), 2);
}

#[test]
fn memory_does_not_grow_with_the_number_of_days() {
    let mut replica = Replica::new();
    replica.apply(entry::evict_idle(T0));
    let mut bytes = Vec::new();
    for day in 1..=8 {
        let runs: Vec<_> = (0..64).map(|n| (series(day * 100 + n), mixed_run(T0 - i64::from(day) * DAY_MS, 200, 0))).collect();
        replica.import(&runs);
        assert!(replica.shard.import_memory().unflushed > 64 * 400);
        assert!(replica.shard.replay_time() < std::time::Duration::from_nanos(200) * 64 * 200, "cheaper than live samples");
        replica.shard.checkpoint().unwrap();
        assert!(replica.shard.wants_evict_idle(T0));
        replica.apply(entry::evict_idle(T0));
        assert_eq!((replica.shard.series_in_head(), replica.shard.import_memory()), (0, ImportMemory::default()));
        bytes.push(replica.shard.head_bytes());
    }
    assert!(bytes[7] <= bytes[1] + bytes[1] / 10, "{bytes:?}");
    assert_eq!(replica.contents(&[]).len(), 8 * 64, "the index has no gaps");
}

#[test]
fn c1_imported_days_are_rewritten_and_compared_once_after_ten_quiet_minutes() {
    let mut replica = Replica::new();
    for (days, series_count) in (2..20).map(|days| (days, 1)).chain([(2, 2)]) {
        replica.import(&days_ago(days, series_count));
    }
    replica.shard.checkpoint().unwrap();
    replica.apply(entry::evict_idle(T0));
    assert_eq!((replica.shard.wants_rewrite(true), replica.shard.wants_day_digest()), (false, None));
    assert!(!replica.shard.wants_evict_idle(T0 + 599_999));
    assert!(replica.shard.wants_evict_idle(T0 + 600_000), "entry time advances although the head is empty");
    replica.apply(entry::evict_idle(T0 + 600_000));
    assert_eq!(std::iter::from_fn(|| replica.shard.rewrite_due(true, &RUNNING).unwrap()).count(), 18);
    assert!(replica.shard.store().view().parts().iter().all(|part| part.kind != PartKind::Flush));
    while let Some(day) = replica.shard.wants_day_digest() {
        replica.apply(entry::day_digest(replica.shard.day_digest(day).unwrap().unwrap()));
    }
    let follower = replica.full_replay();
    assert_eq!(std::iter::from_fn(|| follower.shard.check_digest().unwrap()).collect::<Vec<_>>(), [DigestCheck::Same; 18]);
    assert!(!replica.shard.wants_evict_idle(T0 + DAY_MS));
}

#[test]
fn c1_imports_see_every_sample_while_checkpoints_move_them() {
    let mut replica = Replica::new();
    let (shard, stop) = (Arc::clone(&replica.shard), AtomicBool::new(false));
    let found: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::SeqCst) {
                shard.checkpoint().unwrap();
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
        });
        let runs = |round: i64| (0..140).map(|n| (series(n), mixed_run(T0 - DAY_MS + round * 15_000, 2, 0))).collect::<Vec<_>>();
        let found = (0..30).map(|round| counts(&replica.import(&runs(round)))).collect();
        stop.store(true, Ordering::SeqCst);
        found
    });
    assert_eq!(found[1..], [(140, 140, 0); 29]);
}

#[test]
fn empty_buckets_do_not_make_a_histogram_conflict_from_version_3_on() {
    for (version, unchanged) in [(RulesVersion::V2, 0), (RulesVersion::V3, 1)] {
        let mut replica = Replica::new();
        replica.apply(entry::enable_version(version));
        let mut import = |offset: i32, buckets: &[f64]| {
            let (positive_spans, positive_buckets) = (vec![Span { offset, length: buckets.len() as u32 }], buckets.to_vec());
            let histogram = FloatHistogram { count: 2.0, positive_spans, positive_buckets, ..FloatHistogram::default() };
            let record = Record { timestamp_ms: T0 - HOUR, start_ms: 0, value: Value::Histogram(Arc::new(histogram)) };
            let payload = imports(T0, replica.log.len() as u128, &[(series(0), vec![record])]).remove(0);
            let verdict = ApplyResponse::decode(&replica.apply(payload)).unwrap().parts.remove(0);
            (verdict.accepted, verdict.unchanged)
        };
        assert_eq!(import(3, &[2.0]), (1, 0));
        assert_eq!(import(1, &[0.0, 0.0, 2.0, 0.0]), (0, unchanged));
        assert_eq!(import(1, &[0.0, 2.0, 0.0]), (0, 0));
    }
}
