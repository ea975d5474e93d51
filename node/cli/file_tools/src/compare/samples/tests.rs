use super::*;
use model::Sample;

const INTERVAL_MS: i64 = 15_000;

/// A counter that is scraped 40 times. The first 20 scrapes are those of the other server.
fn scraped(offset_ms: i64) -> Vec<Sample> {
    let times = (0..40).map(|scrape| scrape * INTERVAL_MS + if scrape < 20 { 0 } else { offset_ms });
    times.map(|timestamp_ms| Sample { timestamp_ms, value: timestamp_ms as f64 }).collect()
}

fn outcome(name: &str, second: Vec<Sample>) -> Outcome {
    let stored =
        |floats| StoredSeries::from([(Labels::from_pairs([("__name__", name)]), Samples { floats, histograms: Vec::new() }.encode())]);
    let separation = Separation { from_ms: Some(20 * INTERVAL_MS - 1000), derived: ["rule".to_owned()].into(), ..Separation::default() };
    separation.compare(&[stored(scraped(0)), stored(second)]).unwrap()
}

#[test]
fn a_count_that_the_scrape_itself_changes_may_differ_a_little() {
    let differs = |name: &str, values: [f64; 2]| {
        let constant = |value| (0..9).map(|time_ms| (time_ms, ComparedSample { value, histogram: Vec::new() })).collect();
        distant_values(name, &values.map(constant)).is_some()
    };
    assert!(!differs("in_flight", [1.0, 0.0]) && !differs("ALERTS_FOR_STATE", [100.0, 159.0]));
    assert!(differs("requests_enabled", [1.0, 0.0]) && differs("threads_max", [2.0, 5.0]));
    for (name, values) in [("flag", [1.0, 0.0]), ("replicas", [3.0, 6.0]), ("up", [1.0, 0.0]), ("fds", [1.0, 5.0]), ("fds", [1.0, 0.9])] {
        assert!(differs(name, values), "{name}");
    }
}

#[test]
fn a_flag_differs_once_its_last_ten_values_do() {
    let separation = Separation { from_ms: Some(-TAKEOVER_MS), ..Separation::default() };
    let flag = |zeros: i64| {
        (0..40).map(|scrape| (scrape, ComparedSample { value: f64::from(scrape < 40 - zeros), histogram: Vec::new() })).collect()
    };
    for zeros in 0..=40 {
        assert_eq!(matches!(separation.explain("pg_up", [flag(0), flag(zeros)], false), Outcome::Different(_)), zeros >= 10, "{zeros}");
        assert_eq!(separation.explain("pg_up", [flag(zeros), flag(zeros + 1)], false), Outcome::ScrapeTimes, "{zeros}");
    }
}

#[test]
fn every_offset_is_a_difference_of_scrape_times_and_every_planted_fault_a_real_one() {
    assert_eq!(outcome("m", scraped(0)), Outcome::Same);
    assert_eq!(outcome("m", [&scraped(1)[..20], &scraped(1)[26..]].concat()), Outcome::ScrapeTimes, "a slow start");
    let faults: [fn(&mut Vec<Sample>); 6] = [
        |samples| samples[7].value += 1.0,
        |samples| samples.retain(|sample| sample.timestamp_ms != 7 * INTERVAL_MS),
        |samples| drop(samples.drain(28..31)),
        |samples| samples.truncate(36),
        |samples| samples.truncate(20),
        |samples| samples[20..].iter_mut().for_each(|sample| sample.value *= 10.0),
    ];
    for offset_ms in (1..2 * INTERVAL_MS).step_by(499) {
        assert_eq!(outcome("m", scraped(offset_ms)), Outcome::ScrapeTimes, "{offset_ms}");
        for (number, plant) in faults.iter().enumerate().filter(|_| offset_ms < INTERVAL_MS) {
            let mut samples = scraped(offset_ms);
            plant(&mut samples);
            assert!(matches!(outcome("m", samples.clone()), Outcome::Different(_)), "{offset_ms} {number}");
            assert_eq!(outcome("rule", samples) == Outcome::ScrapeTimes, matches!(number, 2 | 3), "{offset_ms} {number}");
        }
    }
}

fn series(labels: &[(&str, &str)], samples: impl IntoIterator<Item = (i64, f64)>) -> (Labels, Vec<Chunk>) {
    let floats = samples.into_iter().map(|(timestamp_ms, value)| Sample { timestamp_ms, value }).collect();
    (Labels::from_pairs(labels.iter().copied()), Samples { floats, histograms: Vec::new() }.encode())
}

#[test]
fn a_young_trial_is_not_cleared_by_its_imported_samples_or_by_too_few_scrapes() {
    for (interval_ms, offset_ms) in [(1000, 300), (15_000, 1), (15_000, 14_000), (60_000, 7000)] {
        let separation = Separation { from_ms: Some(10 * interval_ms - 60_000), ..Separation::default() };
        for scrapes in 1..12 {
            let outcome = |name: &str, value: f64| {
                let first = (0..10 + scrapes).map(|scrape| (scrape * interval_ms, 10.0));
                let second = first.clone().map(|one| if one.0 < 10 * interval_ms { one } else { (one.0 + offset_ms, value) });
                separation
                    .compare(&[[series(&[("__name__", name)], first)].into(), [series(&[("__name__", name)], second)].into()])
                    .unwrap()
            };
            let (wrong, durations) = (outcome("m", 9000.0), outcome(SCRAPE_DURATION, 11.0));
            match scrapes {
                ..5 => assert!(matches!([&wrong, &durations], [Outcome::Unknown(_), Outcome::Unknown(_)]), "{wrong:?} {durations:?}"),
                _ => assert!(matches!([&wrong, &durations], [Outcome::Different(_), Outcome::ScrapeTimes]), "{wrong:?} {durations:?}"),
            }
            assert_eq!(outcome("m", 10.0), Outcome::ScrapeTimes);
        }
    }
}

#[test]
fn an_alert_may_be_pending_on_one_server_and_firing_on_the_other_but_not_missing() {
    let separation = Separation { from_ms: Some(0), derived: [ALERTS.to_owned()].into(), ..Separation::default() };
    let alert = |name, state, offset_ms: i64| {
        let samples = (0..20).map(|slot| (slot * INTERVAL_MS + offset_ms, 1.0));
        StoredSeries::from([series(&[("__name__", ALERTS), ("alertname", name), (ALERT_STATE, state)], samples)])
    };
    assert_eq!(separation.compare(&[alert("A", "firing", 0), alert("A", "pending", 7)]).unwrap(), Outcome::ScrapeTimes);
    assert!(matches!(separation.compare(&[alert("A", "firing", 0), alert("B", "pending", 7)]).unwrap(), Outcome::Different(_)));
}

#[test]
fn with_the_same_senders_only_rules_have_their_own_times_and_stale_markers_count_if_both_show_them() {
    let stored = |name, times: std::ops::Range<i64>, offset_ms: i64| {
        StoredSeries::from([series(&[("__name__", name)], times.map(|slot| (slot * INTERVAL_MS + offset_ms, 1.0)))])
    };
    let mut separation = Separation { derived: ["rule".to_owned()].into(), ..Separation::default() };
    assert_eq!(separation.compare(&[stored("rule", 0..9, 0), stored("rule", 0..9, 7)]).unwrap(), Outcome::ScrapeTimes);
    let stale = StoredSeries::from([series(&[("__name__", "m")], [(0, 1.0), (5, model::sample::stale_nan())])]);
    let differing =
        [[stored("m", 0..9, 0), stored("m", 0..9, 7)], [stored("rule", 0..9, 0), stored("rule", 3..9, 0)], [stale, stored("m", 0..1, 0)]];
    assert!(differing.iter().all(|both| matches!(separation.compare(both).unwrap(), Outcome::Different(_))));
    separation.ignores_stale_markers = true;
    assert_eq!(separation.compare(&differing[2]).unwrap(), Outcome::Same);
}
