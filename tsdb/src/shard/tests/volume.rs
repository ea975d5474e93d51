//! The measurement of a day, compared with what the store holds.

use super::import::float_imports;
use super::*;
use crate::store::Day;
use crate::volume::DayVolume;
use std::ops::Range;

const SAMPLES_PER_DAY: i64 = 5760;

fn day(days_ago: u16) -> Day {
    Day(Day::of(T0).unwrap().0 - days_ago)
}

/// A sample every 15 s from `from_ms` on, for the `ids` of a constant, a counter and a metric of noise.
fn rows(from_ms: i64, samples: i64, ids: Range<u32>) -> Vec<(Labels, i64, f64)> {
    let mut rows = Vec::new();
    for (id, name) in ids.flat_map(|id| ["constant", "counter", "noise"].map(|name| (id, name))) {
        let (labels, mut count) = (Labels::from_pairs([("__name__", name), ("id", &id.to_string())]), 0);
        for t in (0..samples).map(|n| from_ms + n * 15_000) {
            let random = xxhash_rust::xxh3::xxh3_64_with_seed(&t.to_le_bytes(), id.into());
            count += random % 100;
            let value = match name {
                "constant" => 1.0,
                "counter" => count as f64,
                _ => random as f64 / u64::MAX as f64,
            };
            rows.push((labels.clone(), t, value));
        }
    }
    rows
}

fn import(replica: &mut Replica, day: Day, samples: i64, ids: Range<u32>) {
    for payload in float_imports(T0, replica.log.len() as u128, &rows(day.first_ms(), samples, ids)) {
        replica.apply(payload);
    }
}

fn measure(replica: &Replica, day: Day) -> DayVolume {
    replica.shard.day_volume(day, &AtomicBool::new(false)).unwrap().unwrap()
}

fn bytes(volume: &DayVolume) -> u64 {
    volume.metrics.values().map(|metric| metric.bytes).sum()
}

fn stored_bytes(replica: &Replica, day: Day) -> u64 {
    replica.shard.store().view().parts().iter().filter(|part| part.day == day && part.kind.has_samples()).map(|part| part.bytes).sum()
}

#[test]
fn the_bytes_of_the_metrics_are_those_of_the_parts_and_churn_compares_two_days() {
    let mut replica = Replica::new();
    import(&mut replica, day(3), 10, 0..3);
    import(&mut replica, day(2), SAMPLES_PER_DAY, 1..5);
    let in_head = measure(&replica, day(2));
    replica.shard.checkpoint().unwrap();
    let stored = measure(&replica, day(2));
    assert_eq!(bytes(&stored), stored_bytes(&replica, day(2)));
    assert!(bytes(&in_head).abs_diff(bytes(&stored)) < bytes(&stored) / 20, "{in_head:?} {stored:?}");
    for volume in [&in_head, &stored] {
        assert_eq!((volume.has_day_before, volume.times_ms), (true, Some((day(2).first_ms(), day(2).last_ms() - 14_999))));
        let counts: Vec<_> = volume.metrics.values().map(|metric| (metric.series, metric.new_series, metric.samples)).collect();
        assert_eq!(counts, [(4, 2, 4 * SAMPLES_PER_DAY as u64); 3]);
    }
    assert!(stored.metrics["noise"].bytes > 50 * stored.metrics["constant"].bytes, "{stored:?}");
    assert!(!measure(&replica, day(3)).has_day_before);

    // A new part and a compaction both replace the cached result.
    import(&mut replica, day(2), 100, 5..6);
    replica.shard.checkpoint().unwrap();
    assert_eq!(bytes(&measure(&replica, day(2))), stored_bytes(&replica, day(2)));
    replica.apply(entry::evict_idle(T0 + HOUR));
    let mut rewrites = 0;
    while replica.shard.rewrite_due(true, &AtomicBool::new(false)).unwrap().is_some() {
        rewrites += 1;
    }
    let compacted = measure(&replica, day(2));
    assert!(rewrites > 0);
    assert_eq!((bytes(&compacted), compacted.metrics["noise"].samples), (stored_bytes(&replica, day(2)), 4 * SAMPLES_PER_DAY as u64 + 100));
}

#[test]
fn an_interrupted_measurement_continues_and_a_finished_one_reads_nothing() {
    let mut replica = Replica::new();
    import(&mut replica, day(2), 1000, 0..4);
    replica.shard.checkpoint().unwrap();
    let stopped = || replica.shard.day_volume(day(2), &AtomicBool::new(true)).unwrap();
    assert_eq!(stopped(), None);
    let volume = (0..100).find_map(|_| stopped()).unwrap();
    assert_eq!((bytes(&volume), volume.metrics["noise"].samples), (stored_bytes(&replica, day(2)), 4000));
    assert_eq!(stopped(), Some(volume));
}

#[test]
fn live_samples_count_once_before_and_after_a_checkpoint() {
    let mut replica = Replica::new();
    replica.write(T0, 1, &rows(T0 - 150 * 15_000, 150, 0..2));
    replica.write(T0, 2, &rows(T0 - 20_000, 1, 0..2));
    let accepted = replica.shard.stats().samples;
    assert!(accepted >= 900);
    for _ in 0..2 {
        assert_eq!(measure(&replica, day(0)).metrics.values().map(|metric| metric.samples).sum::<u64>(), accepted);
        replica.shard.checkpoint().unwrap();
    }
}

#[test]
fn ten_minutes_in_the_head_predict_a_stored_day_within_a_factor_of_two() {
    let mut replica = Replica::new();
    import(&mut replica, day(2), SAMPLES_PER_DAY, 0..8);
    replica.shard.checkpoint().unwrap();
    replica.write(T0, 1000, &rows(T0 - 600_000, 40, 0..8));
    let (whole, young) = (measure(&replica, day(2)), measure(&replica, day(0)));
    for (name, stored) in &whole.metrics {
        let predicted = young.metrics[name].extrapolated(144.0);
        assert_eq!(predicted.samples, stored.samples);
        assert!((stored.bytes / 2..stored.bytes * 2).contains(&predicted.bytes), "{name}: {predicted:?} {stored:?}");
    }
}
