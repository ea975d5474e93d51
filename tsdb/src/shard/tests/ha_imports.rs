//! The backlogs of an HA pair that reach beyond the late window, with and without a label that names each replica (`invariants.md` C10).

use super::import::imports_by;
use super::*;
use crate::entry::{RulesVersion, Twin};
use crate::import::{BatchWriter, HaReplica};
use crate::record::Record;
use crate::resolve::{Admission, PartOptions};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::ops::Range;

const MINUTE_MS: i64 = 60_000;
const REPLICAS: [&str; 2] = ["a", "b"];
/// The minute at which the link is back. The late window is the last 180.
const RETURN: i64 = 360;

fn named(sender: usize) -> Labels {
    Labels::from_pairs([("__name__", "m"), ("pod", REPLICAS[sender])])
}

fn with_defaults() -> Replica {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(RulesVersion::NEWEST));
    replica.apply(limits(1, 0, 3 * HOUR));
    replica.apply(entry::set_ha_keep_unmatched(true));
    replica
}

/// Delivers the scrapes of some minutes as a router does.
fn send(replica: &mut Replica, sender: usize, labels: &Labels, minutes: Range<i64>, now_ms: i64) {
    let origin = Origin::Twin(Twin { cluster: "eu", replica: REPLICAS[sender] });
    let samples = minutes.map(|minute| Sample { timestamp_ms: T0 + minute * MINUTE_MS + sender as i64, value: 1.0 });
    let (old, live): (Vec<_>, Vec<_>) = samples.partition(|sample| sample.timestamp_ms < now_ms - 3 * HOUR + MINUTE_MS);
    let write = |replica: &mut Replica, samples: &[Sample]| {
        let rows: Vec<_> = samples.iter().map(|sample| (labels.clone(), sample.timestamp_ms, sample.value)).collect();
        let (rows, mut builder) = (encode_rows(&rows), EntryBuilder::new(now_ms, 1));
        let input = PartInput { batch_id: replica.log.len() as u128, generation: 1, origin, rows: &rows };
        let options = PartOptions { counts_pairs_once: true, is_backlog: !old.is_empty(), ..PartOptions::default() };
        builder.add_part_with(&replica.shard, input, &options, |_, _| Admission::Admit).unwrap();
        let verdict = ApplyResponse::decode(&replica.apply(builder.finish())).unwrap().parts.remove(0);
        assert_eq!((verdict.accepted + verdict.deduplicated) as usize, samples.len(), "{verdict:?}");
    };
    if !old.is_empty() {
        if model::replicas::repeats_name(labels, REPLICAS[sender]) {
            write(replica, &[]);
        }
        let mark = HaReplica { cluster: Some(HaReplica::cluster_id("eu", KEY)), replica: HaReplica::id(REPLICAS[sender], KEY) };
        let run = (labels.clone(), old.iter().copied().map(Record::float).collect());
        for entry in imports_by(BatchWriter::for_backlog, now_ms, replica.log.len() as u128, Some(mark), &[run]) {
            replica.apply(entry);
        }
    }
    if !live.is_empty() {
        write(replica, &live);
    }
}

/// Both replicas scrape the pod of the first, so its name is in a series that they have in common.
fn assert_shared_series_is_stored_once(elected: usize, turns: Vec<(usize, i64)>) {
    let (mut replica, labels) = (with_defaults(), named(0));
    (0..20).for_each(|minute| send(&mut replica, elected, &labels, minute..minute + 1, T0 + minute * MINUTE_MS + 1000));
    let (mut next, mut now_ms) = ([20; 2], T0 + RETURN * MINUTE_MS);
    while replica.shard.wants_tick(now_ms) {
        let applied_ms = replica.shard.replicated.lock().time_ms;
        replica.apply(entry::tick(applied_ms + 2000));
    }
    for (sender, minutes) in turns.into_iter().chain([(0, 20), (1, 20)].repeat(18)) {
        let end = (next[sender] + minutes).min(RETURN + 1);
        send(&mut replica, sender, &labels, next[sender]..end, now_ms);
        (next[sender], now_ms) = (end, now_ms + 500);
    }
    let minutes: Vec<_> = replica.contents(&[])[&labels.to_string()].iter().map(|(t, _)| (t - T0) / MINUTE_MS).collect();
    assert!(minutes.windows(2).all(|pair| pair[1] - pair[0] <= 3), "{minutes:?}");
    assert!((RETURN - 6..=RETURN + 3).contains(&(minutes.len() as i64)), "{minutes:?}");
}

#[test]
fn c10_backlogs_that_overlap_by_one_scrape_in_each_request_store_it_once() {
    assert_shared_series_is_stored_once(0, vec![(1, 12), (1, 7)]);
}

#[test]
fn c10_a_sample_that_is_too_old_needs_no_other_shard_and_no_turn() {
    let (mut replica, now_ms) = (with_defaults(), T0 + RETURN * MINUTE_MS);
    send(&mut replica, 0, &named(0), RETURN..RETURN + 1, now_ms);
    let waits = |age_ms: i64| {
        let (rows, twin) = (encode_rows(&[(named(0), now_ms - age_ms, 1.0)]), Twin { cluster: "eu", replica: "a" });
        [replica.shard.must_consult(now_ms, twin, &rows, false), replica.shard.fills_gap(now_ms, "eu", &rows)]
    };
    assert_eq!([0, 1000, HOUR, 4 * HOUR].map(waits), [[false, false], [true, false], [true, true], [false, false]]);
}

#[test]
fn c10_a_standby_whose_samples_may_shorten_the_timeout_wins_no_election_unasked() {
    let mut replica = with_defaults();
    send(&mut replica, 0, &named(0), 0..1, T0);
    let consults = |after_ms: i64| {
        let rows = encode_rows(&[(named(1), T0 + after_ms, 1.0)]);
        replica.shard.must_consult(T0 + after_ms, Twin { cluster: "eu", replica: "b" }, &rows, false)
    };
    assert_eq!([15_000, 45_000].map(consults), [false, true]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn c10_a_standby_fills_skipped_time_on_both_sides_of_the_late_window(from in 0..RETURN - 20, length in 10..RETURN, size in 2..60usize) {
        let (mut replica, labels, now_ms) = (with_defaults(), series(0), T0 + RETURN * MINUTE_MS);
        for (sender, minutes) in [(0, 0..from), (0, (from + length).min(RETURN - 5)..RETURN), (1, 0..RETURN)] {
            for first in minutes.clone().step_by(size) {
                send(&mut replica, sender, &labels, first..minutes.end.min(first + size as i64), now_ms);
            }
        }
        let minutes: Vec<_> = replica.contents(&[])[&labels.to_string()].iter().map(|(t, _)| (t - T0) / MINUTE_MS).collect();
        // A sample covers up to two and a half minutes of the other replica.
        prop_assert!(minutes[0] == 0 && minutes.windows(2).all(|pair| pair[1] - pair[0] <= 3), "{minutes:?}");
        prop_assert!((RETURN - 6..=RETURN + 2).contains(&(minutes.len() as i64)), "{minutes:?}");
    }

    /// The link fails at minute 20, or one replica alone loses it earlier. A replica that restarts meanwhile has a shorter backlog.
    #[test]
    fn c10_each_minute_of_an_outage_is_stored_once(
        elected in prop::option::of(0..2usize),
        firsts in [prop_oneof![Just(20), 0..20i64, 30..RETURN], prop_oneof![Just(20), 0..20i64, 30..RETURN]],
        turns in vec((0..2usize, 1..40i64), 0..60),
        restart_at in 0..60usize,
    ) {
        let mut replica = with_defaults();
        let (mut next, mut now_ms) = (firsts, T0 + RETURN * MINUTE_MS);
        let first = if elected.is_some() { 0 } else { firsts[0].min(firsts[1]) };
        if let Some(elected) = elected {
            (0..20).for_each(|minute| send(&mut replica, elected, &named(elected), minute..minute + 1, T0 + minute * MINUTE_MS + 1000));
            next[elected] = next[elected].max(20);
        }
        let lost = if elected.is_some() { 20..next[0].min(next[1]) } else { 0..0 };
        while replica.shard.wants_tick(now_ms) {
            let applied_ms = replica.shard.replicated.lock().time_ms;
            replica.apply(entry::tick(applied_ms + 2000));
        }
        for (at, (sender, minutes)) in turns.into_iter().chain([(0, 20), (1, 20)].repeat(18)).enumerate() {
            let end = (next[sender] + minutes).min(RETURN + 1);
            send(&mut replica, sender, &named(sender), next[sender]..end, now_ms);
            next[sender] = end;
            now_ms += 500;
            if at == restart_at {
                replica.shard.checkpoint().unwrap();
                replica = replica.restart();
            }
        }
        let contents = replica.contents(&[]);
        let minutes = |sender| contents.get(&named(sender).to_string()).into_iter().flatten().map(|(t, _)| (t - T0) / MINUTE_MS);
        let count = |minute| minutes(0).chain(minutes(1)).filter(|stored| *stored == minute).count();
        let missing: Vec<_> = (first..next[0].min(next[1])).filter(|minute| count(*minute) == 0 && !lost.contains(minute)).collect();
        let doubled: Vec<_> = (first..RETURN).filter(|minute| count(*minute) > 1).collect();
        // The minute of a change can have both replicas.
        prop_assert!(missing.is_empty() && doubled.len() <= 3, "missing {missing:?}, doubled {doubled:?}");
        prop_assert_eq!(replica.full_replay().contents(&[]), contents);
    }

    #[test]
    fn c10_a_series_that_names_a_replica_by_chance_is_stored_once_and_whole(elected in 0..2usize, turns in vec((0..2usize, 1..40i64), 0..60)) {
        assert_shared_series_is_stored_once(elected, turns);
    }
}
