//! When a shard switches from one replica of an HA pair to the other (`invariants.md` C10).

use super::*;
use crate::entry::{RulesVersion, Twin};

/// One request: the replica, its arrival in milliseconds after `T0`, and the series it has a sample of. The samples are 100 ms old.
type Request = (&'static str, i64, std::ops::Range<u32>);

fn upgraded() -> Replica {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(RulesVersion::V2));
    replica
}

/// Requests with the same three series, every `interval_s` within `seconds`.
fn scrapes(sender: &'static str, seconds: std::ops::Range<i64>, interval_s: usize) -> Vec<Request> {
    seconds.step_by(interval_s).map(|at_s| (sender, at_s * 1000, 0..3)).collect()
}

/// Applies the requests in order of arrival. Returns the sender and arrival of those whose samples were stored.
fn stored(replica: &mut Replica, mut requests: Vec<Request>) -> Vec<(&'static str, i64)> {
    requests.sort_by_key(|(_, at_ms, _)| *at_ms);
    requests.retain(|(sender, at_ms, numbers)| {
        let rows: Vec<_> = numbers.clone().map(|n| (series(n), T0 + at_ms - 100, 1.0)).collect();
        let origin = Origin::Twin(Twin { cluster: "eu", replica: sender });
        let payload = replica.entry_by(origin, T0 + at_ms, replica.log.len() as u128, &encode_rows(&rows));
        let verdict = ApplyResponse::decode(&replica.apply(payload)).unwrap().parts.remove(0);
        assert_eq!((verdict.accepted + verdict.deduplicated) as usize, rows.len(), "{verdict:?}");
        verdict.accepted > 0
    });
    requests.into_iter().map(|(sender, at_ms, _)| (sender, at_ms)).collect()
}

/// The second at which the first samples of replica `b` were stored.
fn failover_s(replica: &mut Replica, a: Vec<Request>, b: Vec<Request>) -> Option<i64> {
    stored(replica, [a, b].concat()).into_iter().find(|(sender, _)| *sender == "b").map(|(_, at_ms)| at_ms / 1000)
}

#[test]
fn c10_a_pair_that_scrapes_once_a_minute_switches_replicas_only_before_the_version_entry() {
    let requests = [scrapes("a", 0..61, 60), scrapes("b", 35..96, 60)].concat();
    assert_eq!(stored(&mut Replica::new(), requests.clone()), [("a", 0), ("b", 35_000), ("b", 95_000)]);
    assert_eq!(stored(&mut upgraded(), requests), [("a", 0), ("a", 60_000)]);
}

#[test]
fn c10_a_healthy_pair_never_switches_however_its_scrapes_are_split_and_delayed() {
    for (interval_s, offset_s) in [(15, 7), (30, 1), (30, 29), (60, 1), (60, 31), (60, 59), (120, 70)] {
        // Each scrape comes in three requests, 4 s apart. Every second one is 5 s late.
        let split = |sender, offset_s: i64| {
            let request = move |n: i64, i: u32| (sender, (offset_s + n * interval_s + n % 2 * 5 + i64::from(i) * 4) * 1000 + 1, i..i + 1);
            (0..6).flat_map(|n| (0..3).map(move |i| request(n, i))).collect::<Vec<Request>>()
        };
        // The standby ends first.
        let (a, mut b) = (split("a", 0), split("b", offset_s));
        b.truncate(15);
        assert_eq!(failover_s(&mut upgraded(), a, b), None, "every {interval_s} s, {offset_s} s apart");
    }
}

#[test]
fn c10_a_pair_that_scrapes_every_15_s_fails_over_as_fast_as_before_even_after_a_single_scrape() {
    for (last_of_a_s, first_of_b_s) in [(0, 1), (0, 7), (0, 14), (0, 20), (15, 7), (15, 45), (150, 7), (150, 200)] {
        let (a, b) = (scrapes("a", 0..last_of_a_s + 1, 15), scrapes("b", first_of_b_s..300, 15));
        let before = failover_s(&mut Replica::new(), a.clone(), b.clone());
        assert!(before.is_some());
        assert_eq!(failover_s(&mut upgraded(), a, b), before, "a until {last_of_a_s} s, b from {first_of_b_s} s");
    }
}

#[test]
fn c10_a_slow_job_beside_a_fast_one_does_not_delay_failover() {
    let mut a = scrapes("a", 0..301, 15);
    a.extend([("a", 1000, 5..6), ("a", 301_000, 5..6)]);
    assert_eq!(failover_s(&mut upgraded(), a, scrapes("b", 1..400, 15)), Some(331));
}

#[test]
fn c10_a_slow_pair_fails_over_15_s_after_a_missed_scrape() {
    assert_eq!(failover_s(&mut upgraded(), scrapes("a", 0..121, 60), scrapes("b", 14..400, 60)), Some(254));
    assert_eq!(failover_s(&mut upgraded(), scrapes("a", 0..121, 60), scrapes("b", 15..400, 60)), Some(195));
    assert_eq!(failover_s(&mut upgraded(), scrapes("a", 0..1, 60), scrapes("b", 35..400, 60)), Some(95));
}

#[test]
fn c10_a_configured_timeout_replaces_the_default_until_it_is_removed() {
    for (timeouts_ms, expected_s) in [(&[Some(5000)][..], 37), (&[Some(120_000)], 157), (&[Some(120_000), None], 67)] {
        let mut replica = upgraded();
        for timeout_ms in timeouts_ms {
            replica.apply(entry::set_ha_failover_timeout(*timeout_ms));
        }
        stored(&mut replica, scrapes("a", 0..31, 15));
        replica.shard.checkpoint().unwrap();
        let mut replica = replica.restart();
        assert_eq!(failover_s(&mut replica, Vec::new(), scrapes("b", 37..300, 15)), Some(expected_s), "{timeouts_ms:?}");
    }
}

#[test]
fn c10_the_standby_stays_out_of_the_log_once_the_interval_is_measured() {
    let mut replica = upgraded();
    let mut logged_bytes = |request: Request| {
        stored(&mut replica, vec![request]);
        replica.log.last().unwrap().len()
    };
    let requests = [("a", 0, 0..50), ("b", 7000, 0..50), ("a", 15_000, 0..50), ("b", 22_000, 0..50)];
    assert_eq!(requests.map(|request| logged_bytes(request) > 400), [true, true, true, false]);
}

#[test]
fn c2_a_checkpoint_holds_the_measured_interval_and_the_probe() {
    // Only the standby's two scrapes show that this pair scrapes every 15 s.
    let requests = [("a", 0), ("b", 7000), ("b", 22_000), ("b", 37_000), ("a", 66_999), ("a", 67_000)];
    let (mut replica, mut taken) = (upgraded(), Vec::new());
    for (sender, at_ms) in requests {
        taken.extend(stored(&mut replica, vec![(sender, at_ms, 0..3)]));
        let before = replica.shard.replicated.lock().elections.clone();
        replica.shard.checkpoint().unwrap();
        replica = replica.restart();
        assert_eq!(replica.shard.replicated.lock().elections, before);
    }
    assert_eq!(taken, [("a", 0), ("b", 37_000), ("a", 67_000)]);
}
