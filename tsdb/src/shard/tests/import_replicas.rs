//! Imports of series that are marked as scraped by an HA replica.

use super::import::marked_imports;
use super::life::delete;
use super::*;
use crate::import::HaReplica;
use crate::record::Record;
use proptest::collection::vec;
use proptest::prelude::*;

const DAY_MS: i64 = 24 * HOUR;
const MIDNIGHT: i64 = (T0 / DAY_MS - 3) * DAY_MS;
const A: HaReplica = HaReplica { cluster: Some(1), replica: 1 };
const B: HaReplica = HaReplica { cluster: Some(1), replica: 2 };
/// Replicas that a request names.
const FIRST: HaReplica = HaReplica { cluster: None, replica: 3 };
const SECOND: HaReplica = HaReplica { cluster: None, replica: 4 };

fn scrapes(from_ms: i64, steps: std::ops::Range<i64>) -> Vec<i64> {
    steps.map(|step| from_ms + step * 15_000).collect()
}

impl Replica {
    /// Imports samples of series `n`, and returns the numbers of stored, present and deduplicated ones.
    fn import_of(&mut self, mark: HaReplica, n: u32, times: &[i64], value: f64) -> [u32; 3] {
        let records = times.iter().map(|t| Record::float(Sample { timestamp_ms: *t, value })).collect();
        let mut counts = [0; 3];
        for payload in marked_imports(self.shard.time_ms(), self.log.len() as u128, Some(mark), &[(series(n), records)]) {
            let verdict = ApplyResponse::decode(&self.apply(payload)).unwrap().parts.remove(0);
            counts = [counts[0] + verdict.accepted, counts[1] + verdict.unchanged, counts[2] + verdict.deduplicated];
        }
        assert_eq!(counts.iter().sum::<u32>() as usize, times.len());
        counts
    }

    fn times_of(&self, n: u32) -> Vec<i64> {
        self.contents(&[]).remove(&series(n).to_string()).unwrap_or_default().into_iter().map(|(t, _)| t).collect()
    }

    /// Moves the samples without changing them.
    fn disturbed(mut self, how: u8) -> Self {
        if matches!(how, 1..=3) {
            self.shard.checkpoint().unwrap();
        }
        if how == 2 {
            self.apply(entry::evict_idle(T0));
        }
        if matches!(how, 3 | 4) { self.restart() } else { self }
    }
}

#[test]
fn c1_a_second_replica_fills_only_gaps_wherever_the_first_is_stored() {
    // The first sample of the second day is covered only by the last one of the day before.
    let first = [scrapes(MIDNIGHT - 1000, -20..1), scrapes(MIDNIGHT - 1000, 10..20)].concat();
    let second = scrapes(MIDNIGHT + 2000, -20..25);
    let mut expected = [first.clone(), scrapes(MIDNIGHT + 2000, 1..9), scrapes(MIDNIGHT + 2000, 20..25)].concat();
    expected.sort_unstable();
    for how in 0..5 {
        let mut replica = Replica::new();
        assert_eq!(replica.import_of(FIRST, 0, &first, 1.0), [31, 0, 0]);
        for counts in [[13, 0, 32], [0, 13, 32]] {
            replica = replica.disturbed(how);
            assert_eq!(replica.import_of(SECOND, 0, &second, 2.0), counts, "{how}");
        }
        assert_eq!(replica.import_of(FIRST, 0, &first, 1.0), [0, 31, 0]);
        assert_eq!(replica.times_of(0), expected, "{how}");
    }
}

#[test]
fn live_samples_cover_their_time_and_deleted_ones_do_not() {
    let mut replica = Replica::new();
    let live = scrapes(T0, -10..0);
    replica.write(T0, 1000, &live.iter().map(|t| (series(0), *t, 1.0)).collect::<Vec<_>>());
    let other = scrapes(T0 + 4000, -20..0);
    assert_eq!(replica.import_of(B, 0, &other, 2.0), [9, 0, 11]);
    assert_eq!(replica.import_of(SECOND, 0, &other[15..16], 2.0), [0, 0, 1]);
    assert_eq!(replica.import_of(B, 0, &live, 2.0), [0, 0, 10], "another value at the same time is no conflict");
    replica.apply(delete(i64::MIN, i64::MAX, vec![Matcher::equal("__name__", "up")]));
    assert_eq!(replica.import_of(B, 0, &other, 2.0), [20, 0, 0]);
}

#[test]
fn live_samples_after_an_import_cover_their_time_unless_they_are_of_its_replica() {
    let a = HaReplica { cluster: Some(1), replica: HaReplica::id("a", KEY) };
    for (sender, counts) in [("a", [9, 0, 0]), ("b", [0, 0, 9])] {
        let mut replica = Replica::new();
        assert_eq!(replica.import_of(a, 0, &scrapes(T0, -30..-20), 1.0), [10, 0, 0]);
        let live: Vec<_> = scrapes(T0, -10..0).into_iter().map(|t| (series(0), t, 2.0)).collect();
        let origin = Origin::Twin(Twin { cluster: "eu", replica: sender });
        let payload = replica.entry_by(origin, T0, 1000, &encode_rows(&live));
        replica.apply(payload);
        assert_eq!(replica.import_of(a, 0, &scrapes(T0 + 7000, -10..-1), 1.0), counts, "{sender}");
        assert_eq!(replica.full_replay().contents(&[]), replica.contents(&[]));
    }
}

#[test]
fn another_value_from_the_same_replica_is_a_conflict() {
    let (mut replica, times) = (Replica::new(), scrapes(MIDNIGHT, 0..10));
    replica.import_of(A, 0, &times, 1.0);
    assert_eq!(replica.import_of(B, 0, &times, 2.0), [0, 0, 10]);
    let records = times.iter().map(|t| Record::float(Sample { timestamp_ms: *t, value: 2.0 })).collect();
    let payload = marked_imports(T0, 99, Some(A), &[(series(0), records)]).remove(0);
    let verdict = ApplyResponse::decode(&replica.apply(payload)).unwrap().parts.remove(0);
    assert_eq!((verdict.accepted, verdict.unchanged, verdict.deduplicated, verdict.first_error.is_some()), (0, 0, 0, true));
}

#[test]
fn c2_samples_that_yield_to_an_unknown_source_are_conflicts() {
    let (all, v3) = (scrapes(MIDNIGHT, 0..40), || entry::enable_version(RulesVersion::V3));
    let [even, odd] = [0, 1].map(|from| all.iter().copied().skip(from).step_by(2).collect::<Vec<_>>());
    let entry = |id, mark, times: &[i64]| {
        let records = times.iter().map(|t| Record::float(Sample { timestamp_ms: *t, value: 1.0 })).collect();
        marked_imports(T0, id, mark, &[(series(0), records)]).remove(0)
    };
    // An import without a replica, after and before the upgrade.
    for before in [[v3(), entry(100, None, &even)], [entry(100, None, &even), v3()]] {
        let mut replica = Replica::new();
        before.into_iter().for_each(|payload| drop(replica.apply(payload)));
        replica = replica.disturbed(3);
        let verdict = ApplyResponse::decode(&replica.apply(entry(101, Some(FIRST), &odd))).unwrap().parts.remove(0);
        assert_eq!((verdict.accepted, verdict.deduplicated, verdict.rejected_total(), verdict.is_source_unknown), (0, 1, 19, true));
        assert_eq!(replica.import_of(FIRST, 0, &all, 1.0), [20, 20, 0]);
        assert_eq!(replica.import_of(FIRST, 1, &even, 1.0), [20, 0, 0]);
        assert_eq!(replica.import_of(SECOND, 1, &odd, 1.0), [0, 0, 20], "the replicas of a later series are known");
    }
}

#[test]
fn an_unknown_source_is_reported_also_after_another_conflict() {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(RulesVersion::V3));
    let records = |times: &[i64], value| times.iter().map(|t| Record::float(Sample { timestamp_ms: *t, value })).collect();
    let (own, stored, between) = (scrapes(MIDNIGHT, 0..1), scrapes(MIDNIGHT, 40..80), scrapes(MIDNIGHT + 7000, 40..70));
    assert_eq!(replica.import_of(FIRST, 0, &own, 1.0), [1, 0, 0]);
    replica.apply(marked_imports(T0, 100, None, &[(series(0), records(&stored, 1.0))]).remove(0));
    let entry = marked_imports(T0, 101, Some(FIRST), &[(series(0), records(&[&own[..], &between].concat(), 2.0))]).remove(0);
    let verdict = ApplyResponse::decode(&replica.apply(entry)).unwrap().parts.remove(0);
    assert_eq!((verdict.rejected_total(), verdict.is_source_unknown), (31, true));
    assert_eq!(verdict.first_error.unwrap().timestamp_ms, between[0]);
}

#[test]
fn an_import_without_a_replica_leaves_other_series_and_times_known() {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(RulesVersion::V3));
    let records = |from_ms| scrapes(from_ms, 0..40).into_iter().map(|t| Record::float(Sample { timestamp_ms: t, value: 1.0 })).collect();
    for n in 0..2 {
        assert_eq!(replica.import_of(FIRST, n, &scrapes(MIDNIGHT, 0..40), 1.0), [40, 0, 0]);
    }
    let unnamed = [(series(1), records(MIDNIGHT - 600_000)), (series(2), records(MIDNIGHT))];
    marked_imports(T0, 100, None, &unnamed).into_iter().for_each(|payload| drop(replica.apply(payload)));
    for n in 0..2 {
        assert_eq!(replica.import_of(SECOND, n, &scrapes(MIDNIGHT + 7000, 0..39), 2.0), [0, 0, 39]);
    }
}

#[test]
fn a_stale_marker_covers_nothing() {
    let mut replica = Replica::new();
    replica.import_of(FIRST, 0, &[scrapes(MIDNIGHT, 0..10), scrapes(MIDNIGHT, 14..21)].concat(), 1.0);
    replica.import_of(FIRST, 0, &scrapes(MIDNIGHT, 10..11), f64::from_bits(model::sample::STALE_NAN_BITS));
    assert_eq!(replica.import_of(SECOND, 0, &scrapes(MIDNIGHT + 7000, 0..20), 2.0), [3, 0, 17]);
    assert_eq!(replica.times_of(0)[11..14], scrapes(MIDNIGHT + 7000, 10..13));
}

#[test]
fn c1_a_dropped_day_covers_nothing_while_its_parts_remain() {
    let mut replica = Replica::new();
    replica.import_of(FIRST, 0, &scrapes(MIDNIGHT - 1000, -5..1), 1.0);
    replica.import_of(FIRST, 0, &scrapes(MIDNIGHT - 1000, 5..10), 1.0);
    replica.shard.checkpoint().unwrap();
    replica.apply(entry::drop_day(MIDNIGHT + Limits::default().retention_ms, MIDNIGHT));
    assert_eq!(replica.import_of(SECOND, 0, &scrapes(MIDNIGHT + 2000, 0..10), 2.0), [4, 0, 6]);
}

#[test]
fn c2_single_samples_follow_one_replica_until_it_ends() {
    let mut replica = Replica::new();
    let (first, second) = (scrapes(MIDNIGHT, -4..4), scrapes(MIDNIGHT + 9000, -4..16));
    for (step, t) in second.iter().enumerate() {
        if let Some(t) = first.get(step) {
            assert_eq!(replica.import_of(A, 0, &[*t], 1.0), [1, 0, 0]);
            replica = replica.disturbed(step as u8 % 5);
        }
        replica.import_of(B, 0, &[*t], 2.0);
    }
    assert_eq!(replica.times_of(0), [first, scrapes(MIDNIGHT + 9000, 13..16)].concat());
    assert_eq!(replica.full_replay().contents(&[]), replica.contents(&[]));
}

#[test]
fn c2_scattered_samples_of_a_replica_are_stored_beside_those_of_other_sources_in_the_same_hour() {
    let hour_ms = MIDNIGHT + HOUR;
    let (own, other) = (scrapes(hour_ms, 0..80), scrapes(hour_ms + 7000, 0..200));
    let half = |times: &[i64], from: usize| times.iter().copied().skip(from).step_by(2).collect::<Vec<_>>();
    for how in 0..5 {
        let mut replica = Replica::new();
        // The other source comes first for one series, and between the halves for the other.
        assert_eq!(replica.import_of(SECOND, 0, &other[100..], 2.0), [100, 0, 0]);
        for n in 0..2 {
            assert_eq!(replica.import_of(FIRST, n, &half(&own, 0), 1.0), [40, 0, 0]);
        }
        assert_eq!(replica.import_of(SECOND, 1, &half(&other[100..], 0), 2.0), [50, 0, 0]);
        replica = replica.disturbed(how);
        assert_eq!(replica.import_of(SECOND, 1, &half(&other[100..], 1), 2.0), [50, 0, 0], "{how}");
        for n in 0..2 {
            assert_eq!(replica.import_of(FIRST, n, &half(&own, 1), 1.0), [40, 0, 0], "{how}");
            // Each still yields to the other.
            assert_eq!(replica.import_of(SECOND, n, &other[..79], 2.0), [0, 0, 79]);
            assert_eq!(replica.import_of(FIRST, n, &scrapes(hour_ms, 101..200), 1.0), [0, 0, 99]);
            assert_eq!(replica.times_of(n), [&own[..], &other[100..]].concat());
        }
        assert_eq!(replica.full_replay().contents(&[]), replica.contents(&[]));
    }
}

/// Cuts `times` into pieces with these lengths, and orders them by the keys.
fn pieces<'a>(mut times: &'a [i64], cuts: &[(usize, u8)]) -> Vec<(u8, &'a [i64])> {
    let mut pieces = Vec::new();
    for (length, key) in cuts.iter().cycle() {
        let (piece, rest) = times.split_at(if times.len() < length + 2 { times.len() } else { *length });
        pieces.push((*key, piece));
        times = rest;
        if times.is_empty() {
            break;
        }
    }
    pieces.sort_by_key(|(key, _)| *key);
    pieces
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn one_replica_is_stored_whole_in_any_order_however_irregular(
        distances in vec(prop_oneof![3 => 14_000i64..16_000, 1 => 1i64..400_000], 8..80),
        cuts in vec((2usize..12, any::<u8>()), 1..12),
    ) {
        let mut times: Vec<i64> = distances.iter().scan(0, |t, distance| Some(std::mem::replace(t, *t + distance))).collect();
        let middle = times[times.len() / 2];
        times.iter_mut().for_each(|t| *t += MIDNIGHT - middle);
        let mut replica = Replica::new();
        let (before, after) = times.split_at(times.len() / 2);
        let mut all = [pieces(before, &cuts), pieces(after, &cuts)].concat();
        all.sort_by_key(|(key, _)| *key);
        for (key, piece) in all {
            prop_assert_eq!(replica.import_of(A, 0, piece, 1.0), [piece.len() as u32, 0, 0]);
            replica = replica.disturbed(key % 16);
        }
        prop_assert_eq!(replica.import_of(A, 0, &times, 1.0), [0, times.len() as u32, 0]);
    }

    #[test]
    fn c2_one_named_replica_is_stored_whole_however_it_is_scattered(lines in vec(0u8..5, 600), how in vec(0u8..8, 5)) {
        let (times, mut replica) = (scrapes(MIDNIGHT, -300..300), Replica::new());
        for (number, how) in (0..).zip(how) {
            let line: Vec<i64> = times.iter().zip(&lines).filter(|(_, line)| **line == number).map(|(t, _)| *t).collect();
            prop_assert_eq!(replica.import_of(A, 0, &line, 1.0), [line.len() as u32, 0, 0]);
            replica = replica.disturbed(how);
        }
        prop_assert_eq!(replica.import_of(B, 0, &scrapes(MIDNIGHT + 7000, -300..299), 2.0), [0, 0, 599]);
        prop_assert_eq!(replica.times_of(0), times);
        prop_assert_eq!(replica.full_replay().contents(&[]), replica.contents(&[]));
    }

    #[test]
    fn c1_pieces_of_a_second_replica_never_interleave(offset_ms in 1i64..15_000, cuts in vec((1usize..12, any::<u8>()), 1..12)) {
        let (first, second) = (scrapes(MIDNIGHT, -30..31), scrapes(MIDNIGHT + offset_ms, -30..30));
        let mut replica = Replica::new();
        replica.import_of(FIRST, 0, &first, 1.0);
        for (key, piece) in pieces(&second, &cuts) {
            replica = replica.disturbed(key % 16);
            replica.import_of(SECOND, 0, piece, 2.0);
        }
        prop_assert_eq!(replica.times_of(0), first);
        prop_assert_eq!(replica.full_replay().contents(&[]), replica.contents(&[]));
    }
}
