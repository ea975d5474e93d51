//! HA replicas with backlogs, after outages of the shard and when one of them lags (`invariants.md` C10).

use super::*;
use crate::entry::{RulesVersion, Twin};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::VecDeque;
use std::ops::Range;

const SECOND: i64 = 1000;
const SCRAPE: i64 = 15 * SECOND;
const REPLICAS: [&str; 2] = ["a", "b"];
const NEVER: Range<i64> = 0..0;

/// One replica. Times are in seconds after `T0`.
#[derive(Clone, Debug, Default)]
struct HaScraper {
    offset_s: i64,
    /// It neither scrapes nor sends, and loses its queue.
    down_s: Range<i64>,
    /// The scrapes of this time are sent `lag_s` late.
    lagging_s: Range<i64>,
    lag_s: i64,
    /// Its pause after a failed request.
    backoff_s: i64,
    /// How long its scrapes take, in turn.
    durations_s: Vec<i64>,
}

/// A series that both replicas scrape.
#[derive(Clone, Debug)]
struct HaTarget {
    phase_s: i64,
    /// It is part of every nth scrape.
    every: i64,
    /// How far its timestamps are behind.
    age_s: i64,
    alive_s: Range<i64>,
}

#[derive(Clone, Debug)]
struct HaScenario {
    version: RulesVersion,
    scrapers: [HaScraper; 2],
    targets: Vec<HaTarget>,
    outages_s: Vec<Range<i64>>,
    restarts_s: Vec<i64>,
    end_s: i64,
}

/// A sample of a counter whose value is the time at which it was read. The timestamp modulo 2 names the replica.
#[derive(Clone, Copy, Debug)]
struct HaRequest {
    target: usize,
    sample: Sample,
    ready_s: i64,
}

#[derive(Clone, Copy, Debug)]
struct HaResult {
    request: HaRequest,
    /// The index of the election that was in force.
    term: usize,
    is_stored: bool,
}

struct HaRun {
    replica: Replica,
    results: Vec<HaResult>,
    /// Each second at which the elected replica changed, with the new one.
    elections: Vec<(i64, usize)>,
}

fn sender_of(timestamp_ms: i64) -> usize {
    (timestamp_ms % 2) as usize
}

impl HaScenario {
    /// A healthy pair with one target.
    fn new(version: RulesVersion) -> Self {
        let scraper = |offset_s, backoff_s| HaScraper { offset_s, backoff_s, ..HaScraper::default() };
        let targets = vec![HaTarget { phase_s: 0, every: 1, age_s: 0, alive_s: 0..i64::MAX }];
        Self { version, scrapers: [scraper(0, 5), scraper(7, 1)], targets, outages_s: Vec::new(), restarts_s: Vec::new(), end_s: 900 }
    }

    fn scrapes(&self, sender: usize, now_s: i64) -> impl Iterator<Item = HaRequest> {
        let scraper = &self.scrapers[sender];
        self.targets.iter().enumerate().filter_map(move |(target, of)| {
            let since_s = now_s - scraper.offset_s - of.phase_s;
            let duration_s = scraper.durations_s.iter().cycle().nth(now_s as usize / 15 + target).copied().unwrap_or(0);
            let lag_s = if scraper.lagging_s.contains(&now_s) { scraper.lag_s } else { 0 };
            let sample = Sample { timestamp_ms: T0 + (now_s - of.age_s) * SECOND + sender as i64, value: (now_s + duration_s) as f64 };
            let is_due = since_s >= 0 && since_s % (15 * of.every) == 0 && of.alive_s.contains(&now_s);
            is_due.then_some(HaRequest { target, sample, ready_s: now_s + duration_s + lag_s })
        })
    }

    fn run(&self) -> HaRun {
        let mut run = HaRun { replica: Replica::new(), results: Vec::new(), elections: Vec::new() };
        run.replica.apply(entry::enable_version(self.version));
        // A backlog must not depend on the out-of-order window.
        run.replica.apply(limits(1, 0, 3 * HOUR));
        let mut queues = [VecDeque::new(), VecDeque::new()];
        let mut retry_s = [0; 2];
        for now_s in 0..self.end_s {
            let is_available = !self.outages_s.iter().any(|outage| outage.contains(&now_s));
            if self.restarts_s.contains(&now_s) {
                run.replica.shard.checkpoint().unwrap();
                run.replica = run.replica.restart();
            }
            for (sender, queue) in queues.iter_mut().enumerate() {
                queue.extend(self.scrapes(sender, now_s));
                if self.scrapers[sender].down_s.contains(&now_s) {
                    queue.clear();
                }
                while let Some(request) = queue.front().filter(|request| request.ready_s.max(retry_s[sender]) <= now_s) {
                    if is_available && run.write(*request, now_s) {
                        queue.pop_front();
                    } else {
                        retry_s[sender] = now_s + self.scrapers[sender].backoff_s;
                    }
                }
            }
            if is_available && run.replica.shard.wants_tick(T0 + now_s * SECOND) {
                run.replica.apply(entry::tick(T0 + now_s * SECOND));
            }
        }
        run
    }
}

impl HaRun {
    /// Returns whether the request has a result.
    fn write(&mut self, request: HaRequest, now_s: i64) -> bool {
        let now_ms = T0 + now_s * SECOND;
        let origin = Origin::Twin(Twin { cluster: "eu", replica: REPLICAS[sender_of(request.sample.timestamp_ms)] });
        let rows = encode_rows(&[(series(request.target as u32), request.sample.timestamp_ms, request.sample.value)]);
        let batch_id = self.replica.log.len() as u128;
        if self.replica.shard.postpones(now_ms, PartInput { batch_id, generation: 1, origin, rows: &rows }) {
            return false;
        }
        let payload = self.replica.entry_by(origin, now_ms, batch_id, &rows);
        let verdict = ApplyResponse::decode(&self.replica.apply(payload)).unwrap().parts.remove(0);
        assert_eq!(verdict.accepted + verdict.deduplicated, 1, "{request:?} at {now_s}: {verdict:?}");
        let elected = usize::from(self.replica.shard.replicated.lock().elections.elected_replica("eu") == Some("b"));
        if self.elections.last().is_none_or(|(_, last)| *last != elected) {
            self.elections.push((now_s, elected));
        }
        self.results.push(HaResult { request, term: self.elections.len() - 1, is_stored: verdict.accepted == 1 });
        true
    }

    fn samples(&self, target: usize) -> Vec<Sample> {
        let stored = self.replica.contents(&[]).remove(&series(target as u32).to_string()).unwrap_or_default();
        stored.into_iter().map(|(timestamp_ms, bits)| Sample { timestamp_ms, value: f64::from_bits(bits) }).collect()
    }

    /// The second of the first failover, and the longest time between two samples of the first target.
    fn failover_and_gap_s(&self) -> (Option<i64>, i64) {
        let gaps = self.samples(0).windows(2).map(|pair| (pair[1].timestamp_ms - pair[0].timestamp_ms + 1) / SECOND).max();
        (self.elections.get(1).map(|(at_s, _)| *at_s), gaps.unwrap())
    }

    fn ticks(&self) -> usize {
        self.replica.log.len() - self.results.len() - 4
    }
}

/// Returns [`HaRun::failover_and_gap_s`] under the versions 5 and 6.
fn before_and_after(change: impl Fn(&mut HaScenario)) -> [(Option<i64>, i64); 2] {
    [RulesVersion::V5, RulesVersion::V6].map(|version| {
        let mut scenario = HaScenario::new(version);
        change(&mut scenario);
        scenario.run().failover_and_gap_s()
    })
}

#[test]
fn c10_a_restarted_standby_that_returns_first_from_an_outage_is_not_elected() {
    let results = before_and_after(|scenario| {
        scenario.outages_s.push(100..217);
        scenario.scrapers[1].down_s = 110..210;
    });
    assert_eq!(results, [(Some(217), 127), (None, 15)]);
}

#[test]
fn c10_a_replica_that_returns_too_late_from_an_outage_still_fills_it() {
    let results = before_and_after(|scenario| {
        scenario.outages_s.push(100..217);
        scenario.scrapers[0].backoff_s = 100;
        scenario.scrapers[1].down_s = 110..210;
    });
    assert_eq!(results, [(Some(217), 127), (Some(232), 15)]);
}

#[test]
fn c10_a_replica_that_dies_in_an_outage_delays_the_backlog_of_the_standby_by_at_most_15_s() {
    let results = before_and_after(|scenario| {
        scenario.outages_s.push(100..217);
        scenario.scrapers[0].down_s = 110..i64::MAX;
    });
    assert_eq!(results, [(Some(217), 22), (Some(232), 22)]);
}

#[test]
fn c10_repeated_outages_do_not_keep_a_dead_replica_elected() {
    for (available_s, outages) in [(20, 1), (5, 3), (1, 9)] {
        let mut scenario = HaScenario::new(RulesVersion::V6);
        scenario.scrapers[0].down_s = 100..i64::MAX;
        scenario.outages_s = (1..12).map(|n| (n * 90 + available_s).min(100 + (n - 1) * 900)..n * 90 + 90).collect();
        scenario.end_s = 1200;
        let (failover_s, gap_s) = scenario.run().failover_and_gap_s();
        assert!(failover_s.unwrap() / 90 <= 1 + outages && gap_s <= 22, "{failover_s:?} and {gap_s} s, with {available_s} s of 90");
    }
}

#[test]
fn c10_a_current_standby_replaces_a_replica_that_is_far_behind_and_leaves_no_gap() {
    let results = [RulesVersion::V5, RulesVersion::V6].map(|version| {
        let mut scenario = HaScenario::new(version);
        scenario.scrapers[0] = HaScraper { lagging_s: 0..i64::MAX, lag_s: 371, ..scenario.scrapers[0].clone() };
        scenario.scrapers[1].down_s = 0..400;
        let run = scenario.run();
        (run.failover_and_gap_s(), run.samples(0).last().unwrap().value)
    });
    assert_eq!(results, [((None, 15), 525.0), ((Some(412), 15), 892.0)]);
}

#[test]
fn c10_a_lagging_replica_goes_on_filling_its_gap_if_it_is_elected_and_deposed_again() {
    let mut scenario = HaScenario::new(RulesVersion::V6);
    scenario.scrapers[0] = HaScraper { lagging_s: 60..i64::MAX, lag_s: 371, ..scenario.scrapers[0].clone() };
    scenario.scrapers[1] = HaScraper { down_s: 0..400, lagging_s: 470..480, lag_s: 60, ..scenario.scrapers[1].clone() };
    scenario.end_s = 1000;
    let run = scenario.run();
    assert_eq!((run.elections.len(), run.failover_and_gap_s().1), (4, 15), "{:?}", run.elections);
}

#[test]
fn c10_a_lagging_replica_stays_elected_if_it_is_not_far_behind_or_the_standby_lags_too() {
    for lags_s in [[59, 0], [371, 31]] {
        let mut scenario = HaScenario::new(RulesVersion::V6);
        for (scraper, lag_s) in scenario.scrapers.iter_mut().zip(lags_s) {
            *scraper = HaScraper { lagging_s: 0..i64::MAX, lag_s, ..scraper.clone() };
        }
        scenario.scrapers[1].down_s = 0..400;
        assert_eq!(scenario.run().failover_and_gap_s(), (None, 15), "{lags_s:?}");
    }
}

#[test]
fn c17_only_an_overdue_replica_costs_entries_and_an_idle_shard_fails_over_as_before() {
    let mut scenario = HaScenario::new(RulesVersion::V6);
    assert_eq!(scenario.run().ticks(), 0);
    scenario.scrapers[0].down_s = 100..i64::MAX;
    scenario.scrapers[1].down_s = 0..500;
    let run = scenario.run();
    assert_eq!((run.elections[1], run.ticks()), ((502, 1), 8));
}

#[test]
fn c10_a_late_standby_fills_the_time_in_which_the_elected_replica_was_down() {
    let mut scenario = HaScenario::new(RulesVersion::V7);
    scenario.scrapers[0].down_s = 187..484;
    scenario.scrapers[1] = HaScraper { lagging_s: 180..195, lag_s: 373, ..scenario.scrapers[1].clone() };
    assert_eq!(scenario.run().failover_and_gap_s(), (None, 15));
}

#[test]
fn c10_a_late_standby_fills_the_time_before_the_first_sample_of_a_new_cluster() {
    let mut scenario = HaScenario::new(RulesVersion::V7);
    scenario.scrapers[0].down_s = 0..300;
    scenario.scrapers[1] = HaScraper { lagging_s: 0..15, lag_s: 373, ..scenario.scrapers[1].clone() };
    let run = scenario.run();
    assert_eq!((run.samples(0)[0].value, run.failover_and_gap_s()), (7.0, (None, 15)));
}

/// The elected replica returns from an outage with a slow link.
#[test]
fn c10_a_standby_keeps_the_backlog_that_the_elected_replica_has_yet_to_send() {
    let results = [RulesVersion::V6, RulesVersion::V7].map(|version| {
        let mut scenario = HaScenario::new(version);
        scenario.outages_s.push(100..500);
        scenario.scrapers[0] = HaScraper { lagging_s: 100..i64::MAX, lag_s: 380, down_s: 560..i64::MAX, ..scenario.scrapers[0].clone() };
        scenario.run().failover_and_gap_s().1
    });
    assert!(results[0] > 300 && results[1] <= 30 + 15, "{results:?}");
}

#[test]
fn c10_a_replica_that_dies_in_its_backlog_loses_no_more_than_one_that_is_current() {
    for offset_s in [1, 7, 14] {
        let mut scenario = HaScenario::new(RulesVersion::V7);
        scenario.scrapers[1].offset_s = offset_s;
        scenario.scrapers[0].down_s = 560..i64::MAX;
        let ordinary_s = scenario.run().failover_and_gap_s().1;
        scenario.outages_s.push(100..500);
        scenario.scrapers[0] = HaScraper { lagging_s: 100..i64::MAX, lag_s: 380, ..scenario.scrapers[0].clone() };
        let gap_s = scenario.run().failover_and_gap_s().1;
        assert!(gap_s <= ordinary_s, "{gap_s} s instead of {ordinary_s} s, at an offset of {offset_s} s");
    }
}

#[test]
fn c10_the_import_of_a_standby_is_ahead_by_at_most_the_failover_timeout_and_a_minute() {
    let run = HaScenario::new(RulesVersion::V7).run();
    let (elections, newest_ms) = ([run.replica.shard.election("eu").unwrap()], run.samples(0).last().unwrap().timestamp_ms);
    for (timeout_ms, ahead_ms) in [(None, 30_000), (Some(20_000), 20_000), (Some(600_000), 60_000)] {
        let is_ahead = |ms| is_ahead_of_elected(&elections, "b", newest_ms + ms, timeout_ms);
        assert_eq!([ahead_ms, ahead_ms + 1].map(is_ahead), [false, true], "{timeout_ms:?}");
    }
}

#[test]
fn c10_rows_are_a_backlog_if_each_series_has_an_old_sample() {
    let is_one = |ages_s: &[(u32, i64)]| {
        let rows: Vec<_> = ages_s.iter().map(|(number, age_s)| (series(*number), T0 - age_s * SECOND, 1.0)).collect();
        is_backlog(T0, &encode_rows(&rows))
    };
    assert!(is_one(&[(0, 61)]) && is_one(&[(0, 600), (1, 600), (0, 0)]));
    assert!(!is_one(&[]) && !is_one(&[(0, 60)]) && !is_one(&[(0, 600), (1, 0)]));
}

#[test]
fn c10_a_replica_that_stays_behind_holds_back_the_standby_for_at_most_five_minutes() {
    let mut scenario = HaScenario::new(RulesVersion::V7);
    scenario.outages_s.push(100..500);
    scenario.scrapers[0] = HaScraper { lagging_s: 100..i64::MAX, lag_s: 380, ..scenario.scrapers[0].clone() };
    scenario.end_s = 1400;
    let (failover_s, gap_s) = scenario.run().failover_and_gap_s();
    assert!(failover_s.is_some_and(|at_s| at_s <= 500 + 300 + 15) && gap_s == 15, "{failover_s:?}, {gap_s}");
}

fn period_s(length_s: Range<i64>) -> impl Strategy<Value = Range<i64>> {
    prop_oneof![1 => Just(NEVER), 2 => (60..500i64, length_s).prop_map(|(start_s, length_s)| start_s..start_s + length_s)]
}

fn scraper() -> impl Strategy<Value = HaScraper> {
    (0..15i64, period_s(1..300), period_s(1..400), 20..400i64, prop_oneof![1..6i64, 6..60i64], vec(0..10i64, 0..4)).prop_map(
        |(offset_s, down_s, lagging_s, lag_s, backoff_s, durations_s)| HaScraper {
            offset_s,
            down_s,
            lagging_s,
            lag_s,
            backoff_s,
            durations_s,
        },
    )
}

/// The first target is always scraped.
fn scenario() -> impl Strategy<Value = HaScenario> {
    let target = (0..15i64, prop_oneof![Just(1), Just(4)], prop_oneof![3 => Just(0), 1 => Just(600)], 0..400i64, 30..1500i64)
        .prop_map(|(phase_s, every, age_s, start_s, life_s)| HaTarget { phase_s, every, age_s, alive_s: start_s..start_s + life_s });
    ([scraper(), scraper()], vec(target, 0..4), vec(period_s(1..200), 0..3), vec(0..1000i64, 0..3)).prop_map(
        |(scrapers, targets, outages_s, restarts_s)| {
            let usual = HaScenario::new(RulesVersion::NEWEST);
            HaScenario { scrapers, targets: [&usual.targets[..], &targets].concat(), outages_s, restarts_s, end_s: 1400, ..usual }
        },
    )
}

/// The model: whether a dropped sample had a place in the gap of one of the last four failovers. `stored` is its series at that time.
fn fits_a_gap(run: &HaRun, stored: &[HaResult], dropped: HaResult) -> bool {
    let Sample { timestamp_ms: t, value } = dropped.request.sample;
    let time_ms = |result: &HaResult| result.request.sample.timestamp_ms;
    let falls = |other: &HaResult| (time_ms(other) - t).abs() < SCRAPE && (time_ms(other) < t) != (other.request.sample.value < value);
    let fits = |term: usize| {
        let (failover_s, successor) = run.elections[term];
        let newest_ms = stored.iter().filter(|result| result.term < term).map(time_ms).max();
        let of_successor = stored.iter().filter(|result| result.term == term && sender_of(time_ms(result)) == successor);
        let first_ms = of_successor.map(time_ms).find(|first_ms| Some(*first_ms) > newest_ms);
        let Some(end_ms) = first_ms.or((term == dropped.term).then_some(i64::MAX)) else { return false };
        let is_in_gap = Some(t) > newest_ms && t < end_ms && !stored.iter().any(|result| (t..end_ms).contains(&time_ms(result)));
        sender_of(t) != successor && t < T0 + failover_s * SECOND && is_in_gap
    };
    (1..=dropped.term).rev().take(4).any(fits) && !stored.iter().any(falls)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn c10_backlogs_fill_every_failover_and_no_counter_falls(scenario in scenario()) {
        let run = scenario.run();
        for target in 0..scenario.targets.len() {
            let mut stored = Vec::new();
            for &result in run.results.iter().filter(|result| result.request.target == target) {
                prop_assert!(result.is_stored || !fits_a_gap(&run, &stored, result), "{result:?} in {:?}", run.elections);
                stored.extend(result.is_stored.then_some(result));
            }
            let samples = run.samples(target);
            prop_assert!(samples.is_sorted_by(|a, b| a.value <= b.value), "a counter falls: {samples:?}");
            let changes = samples.windows(2).filter(|pair| sender_of(pair[0].timestamp_ms) != sender_of(pair[1].timestamp_ms)).count();
            // A standby also fills the time before the elected replica began, and that in which it was down.
            let holes = scenario.scrapers.iter().filter(|scraper| !scraper.down_s.is_empty()).count();
            let start = usize::from(samples.first().is_some_and(|first| sender_of(first.timestamp_ms) != run.elections[0].1));
            prop_assert!(changes < run.elections.len() + start + 2 * holes, "the replicas are interleaved: {samples:?}");
        }
        let replayed = run.replica.full_replay();
        prop_assert_eq!(replayed.contents(&[]), run.replica.contents(&[]));
        let [live, replayed] = [&run.replica, &replayed].map(|replica| replica.shard.replicated.lock().clone());
        prop_assert_eq!((live.elections, live.handovers), (replayed.elections, replayed.handovers));
    }

    #[test]
    fn c10_outages_depose_no_replica_that_returns_within_5_s(mut scenario in scenario(), backoff_s in 1..=5i64) {
        scenario.scrapers[0] = HaScraper { backoff_s, ..HaScraper::default() };
        let run = scenario.run();
        prop_assert_eq!(run.elections, [(0, 0)]);
    }

    #[test]
    fn c10_a_dead_replica_is_replaced_after_a_bounded_time_of_service(mut scenario in scenario(), death_s in 60..500i64) {
        scenario.scrapers = HaScenario::new(scenario.version).scrapers;
        scenario.scrapers[0].down_s = death_s..i64::MAX;
        let run = scenario.run();
        let service_s = (death_s..run.elections[1].0).filter(|at_s| !scenario.outages_s.iter().any(|outage| outage.contains(at_s)));
        prop_assert!(service_s.count() <= 30 + 15, "{:?}", run.elections);
    }
}
