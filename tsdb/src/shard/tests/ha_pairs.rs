//! HA replicas that lag, meet a resharding, or send different series (`invariants.md` C10).

mod generated;
mod one_sided;
mod workspace;

use super::*;
use crate::entry::RulesVersion;
use std::ops::Range;
use workspace::{HaWorkspace, Reshard};

const SCRAPE: i64 = 15_000;

/// A sample of a counter of milliseconds.
fn counter(timestamp_ms: i64, read_ms: i64) -> Sample {
    Sample { timestamp_ms, value: (read_ms - T0) as f64 }
}

fn first_fall(samples: &[Sample]) -> Option<i64> {
    samples.windows(2).find(|pair| pair[1].value < pair[0].value).map(|pair| pair[1].timestamp_ms - T0)
}

impl HaWorkspace {
    /// Writes a scrape that arrives at once, `after_ms` after `T0`.
    fn scrape(&mut self, replica: &str, after_ms: i64, numbers: Range<u32>) -> u32 {
        self.write(replica, T0 + after_ms, numbers, counter(T0 + after_ms, T0 + after_ms))
    }
}

#[test]
fn c10_the_backlog_of_a_standby_is_not_mixed_in_from_version_5_on() {
    let stored = |version| {
        let mut workspace = HaWorkspace::new(version, &[]);
        for n in 0..12 {
            let start_ms = T0 + n * SCRAPE;
            let read_ms = start_ms + if n == 6 || n == 11 { 9000 } else { 0 };
            workspace.write("a", read_ms, 0..1, counter(start_ms, read_ms));
        }
        for n in 4..20 {
            let start_ms = T0 + n * SCRAPE + 7000;
            workspace.write("b", start_ms.max(T0 + 14 * SCRAPE), 0..1, counter(start_ms, start_ms));
        }
        let samples = workspace.samples(0);
        (samples.len(), first_fall(&samples))
    };
    assert_eq!(stored(RulesVersion::V4), (28, Some(6 * SCRAPE + 7000)));
    assert_eq!(stored(RulesVersion::V5), (20, None));
}

#[test]
fn c10_the_elected_replica_may_reorder_its_own_samples_after_a_failover() {
    let mut workspace = HaWorkspace::new(RulesVersion::V5, &[]);
    workspace.scrape("a", 0, 0..1);
    workspace.scrape("a", SCRAPE, 0..1);
    let mut late = |after_ms| workspace.write("b", T0 + 6 * SCRAPE, 0..1, counter(T0 + after_ms, T0 + after_ms));
    assert_eq!([5 * SCRAPE, 4 * SCRAPE, 1].map(&mut late), [1, 1, 0]);
}

#[test]
fn c10_new_shards_inherit_the_election_from_version_5_on() {
    let stored_of_standby = |version| {
        let mut workspace = HaWorkspace::new(version, &[Reshard { from_ms: T0 + 2 * SCRAPE, shards: 4 }]);
        workspace.scrape("a", 1000, 0..20);
        workspace.scrape("a", SCRAPE + 1000, 0..20);
        [workspace.scrape("b", 2 * SCRAPE, 0..20), workspace.scrape("a", 2 * SCRAPE + 1000, 0..20)]
    };
    assert!(stored_of_standby(RulesVersion::V4)[0] > 0);
    assert_eq!(stored_of_standby(RulesVersion::V5), [0, 20]);
}

#[test]
fn c10_a_series_that_only_the_standby_sends_is_reported_until_it_is_stored_or_ends() {
    let mut workspace = HaWorkspace::new(RulesVersion::V5, &[]);
    let round = |workspace: &mut HaWorkspace, n: i64, of_b: Range<u32>| {
        workspace.scrape("a", n * SCRAPE, 0..2);
        let stored = workspace.scrape("b", n * SCRAPE + 7000, of_b);
        (stored, workspace.unmatched_count())
    };
    let rounds: Vec<_> = (0..5).map(|n| round(&mut workspace, n, 1..3)).collect();
    assert_eq!(rounds, [(0, 0), (0, 0), (0, 0), (0, 1), (0, 1)]);
    let example = UnmatchedExample { series: series(2).to_string(), cluster: "eu".into(), replica: "b".into(), elected: "a".into() };
    assert_eq!(workspace.examples(), [example]);

    workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
    assert_eq!([5, 6].map(|n| round(&mut workspace, n, 1..3)), [(1, 0); 2]);
    workspace.apply_to_all(&entry::set_ha_keep_unmatched(false));
    assert_eq!((7..12).map(|n| round(&mut workspace, n, 1..3)).collect::<Vec<_>>().last(), Some(&(0, 1)));
    assert_eq!(workspace.samples(2).len(), 2);
    assert_eq!((12..40).map(|n| round(&mut workspace, n, 1..2)).collect::<Vec<_>>().last(), Some(&(0, 0)));
}

#[test]
fn c10_a_kept_series_follows_one_standby_and_returns_to_the_elected_replica() {
    let mut workspace = HaWorkspace::new(RulesVersion::V5, &[]);
    workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
    let mut round = |n: i64, senders: [bool; 3]| {
        let mut stored = [0; 3];
        for (at, replica) in ["a", "b", "c"].into_iter().enumerate() {
            let after_ms = n * SCRAPE + at as i64 * 4000;
            workspace.scrape(replica, after_ms, 0..1);
            stored[at] = if senders[at] { workspace.scrape(replica, after_ms, 1..2) } else { 0 };
        }
        stored
    };
    let mut last_of = |rounds: Range<i64>, senders| rounds.fold([0; 3], |_, n| round(n, senders));
    assert_eq!(last_of(0..6, [false, true, true]), [0, 1, 0]);
    assert_eq!(last_of(6..12, [false, false, true]), [0, 0, 1]);
    assert_eq!(last_of(12..13, [true, true, true]), [1, 0, 0]);
}

#[test]
fn c10_a_series_that_returns_to_the_elected_replica_skips_only_the_scrape_that_the_standby_has_written() {
    for offset_ms in (500..SCRAPE).step_by(1000).filter(|offset_ms| *offset_ms != SCRAPE / 2) {
        let mut workspace = HaWorkspace::new(RulesVersion::V7, &[]);
        workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
        workspace.scrape("a", offset_ms, 0..1);
        let round = |n: i64| {
            let of_standby = workspace.scrape("b", n * SCRAPE, 1..2);
            workspace.scrape("a", n * SCRAPE + offset_ms, 0..1);
            [of_standby, if n >= 10 { workspace.scrape("a", n * SCRAPE + offset_ms, 1..2) } else { 0 }]
        };
        let stored: Vec<_> = (1..13).map(round).skip(8).collect();
        assert_eq!(stored, [[1, 0], [1, u32::from(offset_ms > SCRAPE / 2)], [0, 1], [0, 1]], "{offset_ms}");
    }
}

#[test]
fn c10_a_kept_series_does_not_fall_where_a_resharding_returns_it_to_the_elected_replica() {
    let mut workspace = HaWorkspace::new(RulesVersion::V5, &[Reshard { from_ms: T0 + 8 * SCRAPE, shards: 4 }]);
    workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
    for n in 0..8 {
        workspace.scrape("a", n * SCRAPE, 0..1);
        let start_ms = T0 + n * SCRAPE + 7000;
        workspace.write("b", start_ms + 7000, 1..20, counter(start_ms, start_ms + 14_000));
    }
    workspace.scrape("a", 8 * SCRAPE, 0..20);
    for samples in (1..20).map(|number| workspace.samples(number)) {
        assert!(samples.len() > 2 && first_fall(&samples).is_none(), "{samples:?}");
    }
}

#[test]
fn c10_a_lagging_replica_and_a_rare_job_are_not_unmatched() {
    for (lag_ms, offset_ms) in [(0, 7000), (0, 112_000), (100_000, 7000), (100_000, 67_000), (200_000, 112_000)] {
        let mut workspace = HaWorkspace::new(RulesVersion::V5, &[]);
        workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
        for n in 0..64 {
            let start_ms = T0 + n * SCRAPE;
            let numbers = 0..if n % 8 == 0 { 2 } else { 1 };
            workspace.write("a", start_ms + lag_ms, numbers, counter(start_ms, start_ms));
            let start_ms = start_ms + lag_ms + 7000;
            let numbers = 0..if (start_ms - T0 - offset_ms).rem_euclid(8 * SCRAPE) < SCRAPE { 2 } else { 1 };
            assert_eq!(workspace.write("b", start_ms, numbers, counter(start_ms, start_ms)), 0, "{lag_ms} {offset_ms} {n}");
            assert_eq!(workspace.unmatched_count(), 0);
        }
    }
}

#[test]
fn c10_the_standby_of_any_operator_shard_fills_the_time_before_a_new_series_once() {
    let replicas = ["k8s-0", "k8s-1", "k8s-shard-1-0", "k8s-shard-1-1"];
    for (first, late) in [(0, 1), (2, 3)] {
        let mut workspace = HaWorkspace::new(RulesVersion::V7, &[]);
        workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
        let now_ms = 20 * SCRAPE;
        workspace.scrape(replicas[0], now_ms, 0..1);
        assert_eq!(workspace.scrape(replicas[first], now_ms, 1..2), 1);
        let mut backlog = |replica: usize, offset_ms: i64| -> u32 {
            let times = (0..19).map(|n| T0 + n * SCRAPE + offset_ms);
            times.map(|t| workspace.write(replicas[replica], T0 + now_ms, 1..2, counter(t, t))).sum()
        };
        assert_eq!([backlog(late, 7000), backlog(first, 0), backlog(late, 1000)], [19, 0, 0], "{first} and {late}");
    }
}

#[test]
fn c10_a_series_that_moves_between_operator_shards_waits_only_until_its_next_sample_is_overdue() {
    for (from, to, lost) in [("k8s-0", "k8s-shard-1-0", 0), ("k8s-shard-1-0", "k8s-0", 3), ("k8s-shard-1-0", "k8s-shard-2-1", 3)] {
        let mut workspace = HaWorkspace::new(RulesVersion::V7, &[]);
        workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
        for n in 0..16 {
            workspace.scrape(from, n * SCRAPE, 0..1);
            workspace.scrape(to, n * SCRAPE, 1..2);
            workspace.scrape(if n < 8 { from } else { to }, n * SCRAPE, 2..3);
            workspace.restore_from_checkpoints();
        }
        assert_eq!([0, 1, 2].map(|number| workspace.samples(number).len()), [16, 16, 16 - lost], "from {from} to {to}");
    }
}

#[test]
fn c10_a_series_that_its_operator_shard_has_ended_passes_to_another_at_once() {
    let mut workspace = HaWorkspace::new(RulesVersion::V7, &[]);
    workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
    workspace.scrape("k8s-shard-1-0", 0, 0..1);
    assert_eq!(workspace.scrape("k8s-0", 1000, 0..1), 0);
    workspace.write(
        "k8s-shard-1-0",
        T0 + SCRAPE,
        0..1,
        Sample { timestamp_ms: T0 + SCRAPE, value: f64::from_bits(model::sample::STALE_NAN_BITS) },
    );
    assert_eq!(workspace.scrape("k8s-0", SCRAPE + 1000, 0..1), 1);
}

#[test]
fn c10_a_replica_whose_series_another_operator_shard_writes_is_not_behind() {
    for (writer, pair) in [("k8s-shard-1-0", ["k8s-0", "k8s-1"]), ("k8s-0", ["k8s-shard-1-0", "k8s-shard-1-1"])] {
        let mut workspace = HaWorkspace::new(RulesVersion::V7, &[]);
        workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
        let cluster = model::replicas::cluster_of_operator_shard("eu", pair[0]).unwrap_or("eu".into());
        for n in 0..16 {
            assert_eq!([writer, pair[0], pair[1]].map(|replica| workspace.scrape(replica, n * SCRAPE, 0..1)), [1, 0, 0]);
            assert_eq!(workspace.shards[0].told.elected_replica(&cluster).as_deref(), Some(pair[0]), "scrape {n}");
        }
    }
}

#[test]
fn the_entries_for_ha_replicas_are_frozen_and_checked() {
    assert_eq!(entry::set_ha_keep_unmatched(true)[..], [2, 27, 1]);
    let mut workspace = HaWorkspace::new(RulesVersion::V5, &[]);
    workspace.scrape("a", 0, 0..1);
    let election = workspace.shards[0].election("eu").unwrap();
    let time = T0.to_le_bytes();
    let expected = [&[1, b'a'][..], &time, &[0; 11], &[1], &time, &[0]].concat();
    assert_eq!(election, expected);
    let inherited = entry::inherit_elections(T0, "eu", std::slice::from_ref(&election)).unwrap();
    assert_eq!(inherited, [&[2, 26][..], &time, b"\x02eu", &[1, 31], &expected].concat());
    for cut in 0..election.len() {
        assert!(entry::inherit_elections(T0, "eu", &[election.slice(..cut)]).is_err(), "{cut}");
    }
}
