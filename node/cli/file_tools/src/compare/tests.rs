use clap::Parser;
use model::Labels;
use serde_json::json;

use super::*;
use crate::transfer::DAY_MS;
use crate::transfer::mock::{Listing, Mock, floats, generator, runtime};

const HOUR_MS: i64 = 3_600_000;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    args: CompareArgs,
}

/// Returns the exit status, and the report or the error.
fn compared(both: [Mock; 2], time_ms: i64, flags: &[&str]) -> (u8, String) {
    let runtime = runtime();
    let [first, second] = both.map(|mock| mock.serve(&runtime).0);
    let fixed = ["compare", &first, &second, "--wait=0s", "--time", &format_time(time_ms)].map(str::to_owned);
    match compare(&Command::parse_from(fixed.iter().map(String::as_str).chain(flags.iter().copied())).args, &runtime, &Progress::new()) {
        Ok(report) => (report.conclusion().map_or(1, |is_complete| if is_complete { 0 } else { 3 }), report.to_string()),
        Err(error) => (1, error.to_string()),
    }
}

fn named(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("job", "j")])
}

/// It has a sample at `end_ms`, and 936 older ones, as far as `keep` accepts their age in hours.
fn with_history(end_ms: i64, keep: impl Fn(i64) -> bool) -> Mock {
    let samples = floats((0..=936).rev().filter(|age| *age == 0 || keep(*age)).map(|age| (end_ms - age * HOUR_MS, age as f64)));
    Mock { series: [(named("old"), samples)].into(), ..Mock::default() }
}

#[test]
fn history_that_either_server_lacks_is_a_difference_unless_start_excludes_it() {
    let end_ms = 100 * DAY_MS;
    let trial = || [with_history(end_ms, |_| true), with_history(end_ms, |age| age <= 335)];
    assert!(matches!(compared(trial(), end_ms, &[]), (1, report) if report.contains("DIFFERENT history from 1970-03-")));
    assert_eq!(compared(trial(), end_ms, &["--start", &format_time(end_ms - 335 * HOUR_MS)]).0, 0);
    for seed in 0..16 {
        let mut below = generator(seed);
        let (first_lost, lost) = (1 + below(936) as i64, [0, 1, 2, 50][seed as usize % 4]);
        let mut both = [with_history(end_ms, |_| true), with_history(end_ms, |age| !(first_lost..first_lost + lost).contains(&age))];
        both.rotate_left(below(2));
        for mock in &mut both {
            (mock.is_closed, mock.has_remote_read) = (below(2) == 0, below(2) == 0);
        }
        both[0].listing = [Listing::Complete, Listing::IgnoresTime, Listing::Empty, Listing::RefusesSelectors][below(4)];
        let (status, report) = compared(both, end_ms, &[]);
        assert_eq!(status, u8::from(lost > 0), "{seed}: {report}");
    }
}

#[test]
fn a_gap_in_any_one_of_many_metrics_is_a_difference() {
    let end_ms = 100 * DAY_MS;
    let server = |damaged: Option<usize>| {
        let series = |number: usize| {
            let ages = (0..40).rev().filter(|age| Some(number) != damaged || *age != 1 + number as i64);
            (named(&format!("m{number}")), floats(ages.map(|age| (end_ms - age * HOUR_MS, 1.0))))
        };
        Mock { series: (0..30).map(series).collect(), ..Mock::default() }
    };
    for damaged in [None, Some(0), Some(7), Some(18), Some(29)] {
        let (status, report) = compared([server(None), server(damaged)], end_ms, &["--start", &format_time(end_ms - 5 * DAY_MS)]);
        assert_eq!(status, u8::from(damaged.is_some()), "{damaged:?}: {report}");
    }
}

#[test]
fn series_that_have_ended_are_found_among_the_present_ones_that_cortex_always_lists() {
    let end_ms = 100 * DAY_MS;
    let pod = |name: &str, pod: usize| Labels::from_pairs([("__name__", name), ("pod", &pod.to_string())]);
    let present = || (0..400).map(|number| (pod(&format!("m{}", number % 20), number / 20), floats([(end_ms, 1.0)])));
    for (names, is_moved) in [(20..21, false), (0..20, false), (20..21, true)] {
        let ended = || names.clone().map(|number| (pod(&format!("m{number}"), 99), floats([(end_ms - 3 * DAY_MS, 2.0)])));
        let cortex = Mock { series: present().chain(ended()).collect(), listing: Listing::AddsPresent, ..Mock::default() };
        let flotilla = Mock { series: present().chain(ended().filter(|_| is_moved)).collect(), ..Mock::default() };
        let (status, report) = compared([cortex, flotilla], end_ms, &["--start", &format_time(end_ms - 5 * DAY_MS)]);
        assert_eq!(status, u8::from(!is_moved), "{names:?}: {report}");
    }
}

#[test]
fn a_limit_on_the_length_of_queries_hides_no_history() {
    let end_ms = 100 * DAY_MS;
    for (oldest, expected) in [(936, 0), (900, 1)] {
        let limited = Mock { range_max_ms: Some(6 * HOUR_MS), ..with_history(end_ms, |_| true) };
        let (status, report) = compared([limited, with_history(end_ms, |age| age <= oldest)], end_ms, &[]);
        assert!(status == expected && !report.contains("NOT COMPARED history"), "{report}");
    }
}

#[test]
fn scrapes_that_a_sender_has_delivered_to_only_one_server_so_far_are_not_separate() {
    let server = |delivered: i64| {
        let durations = floats((-99..delivered).map(|scrape| (DAY_MS + scrape * 15_000, (100 + scrape) as f64)));
        Mock { series: [(named(samples::SCRAPE_DURATION), durations)].into(), forbidden: Some("targets"), ..Mock::default() }
    };
    for (delivered, expected) in [([1, 2], 0), ([3, 1], 0), ([2, -3], 1)] {
        let (status, report) = compared(delivered.map(server), DAY_MS, &[]);
        assert!(status == expected && report.contains("no separate scrapes"), "{delivered:?}: {report}");
    }
}

#[test]
fn an_alert_may_have_begun_at_another_time_on_a_server_that_evaluates_at_the_same_times() {
    let server = |since_s: f64| {
        let samples = floats((0..9).rev().map(|age| (DAY_MS - age * 60_000, since_s)));
        Mock { series: [(named(samples::ALERTS_FOR_STATE), samples)].into(), ..Mock::default() }
    };
    assert_eq!(compared([server(5000.0), server(5060.0)], DAY_MS, &[]).0, 0);
}

#[test]
fn each_server_gets_its_own_credentials_and_needs_neither_remote_read_nor_targets() {
    let both = || {
        let guarded = |credentials, tenant| Mock {
            required_headers: vec![("authorization", credentials), ("x-scope-orgid", tenant)],
            ..with_history(DAY_MS, |age| age < 5)
        };
        [guarded("Bearer one", "a"), guarded("Basic dTpw", "b")]
    };
    let flags = ["--first-token=one", "--first-header=X-Scope-OrgID: a", "--second-user=u:p", "--second-header=X-Scope-OrgID: b"];
    let (status, report) = compared(both(), DAY_MS, &flags);
    assert!(status == 0 && report.contains("offers no remote read") && report.contains("does not list targets"), "{report}");
    assert!(matches!(compared(both(), DAY_MS, &flags[..3]), (1, error) if error.contains("401")));
}

/// A Prometheus and a trial that has made `scrapes` of its own by `end_ms`, in which it has seen `value` instead of 10.
fn trial(end_ms: i64, scrapes: i64, value: f64) -> [Mock; 2] {
    [(0, 10.0), (7000, value)].map(|(offset_ms, own)| {
        let sample =
            |age: i64, own: f64| if age < scrapes { (end_ms - age * 15_000 - offset_ms, own) } else { (end_ms - age * 15_000, 10.0) };
        let series = |name, own| (named(name), floats((0..100).rev().map(|age| sample(age, own))));
        Mock { series: [series("m", own), series(samples::SCRAPE_DURATION, 11.0 + offset_ms as f64)].into(), ..Mock::default() }
    })
}

#[test]
fn too_few_scrapes_are_no_all_clear() {
    for (scrapes, value, expected) in [(1, 9000.0, 3), (4, 9000.0, 3), (4, 10.0, 3), (5, 9000.0, 1), (20, 9000.0, 1), (5, 10.0, 0)] {
        let (status, report) = compared(trial(DAY_MS, scrapes, value), DAY_MS, &[]);
        assert_eq!(status, expected, "{scrapes} {value}: {report}");
    }
    assert_eq!(compared(trial(DAY_MS, 2, 9000.0), DAY_MS - 25_000, &[]).0, 3);
}

#[test]
fn an_alert_that_was_pending_when_the_trial_began_may_fire_later_there() {
    let now_ms = SystemClock::default().now_ms();
    // Each alert has its state, its age and its `for`, in minutes. The trial is 10 minutes old.
    let status = |alerts: [(&str, i64, i64); 2]| {
        let mut both = trial(now_ms, 40, 10.0);
        for (mock, (state, age, hold)) in both.iter_mut().zip(alerts) {
            let alert = json!({"labels": {"alertname": "A"}, "state": state, "activeAt": format_time(now_ms - age * 60_000)});
            let rule = json!({"name": "A", "query": "m", "health": "ok", "duration": hold * 60, "alerts": [alert]});
            mock.rules = Some(json!({"groups": [{"name": "g", "rules": [rule]}]}));
        }
        compared(both, now_ms, &["--start=1h"]).0
    };
    assert_eq!(status([("firing", 20, 15), ("pending", 10, 15)]), 0);
    assert_eq!(status([("firing", 20, 15), ("pending", 10, 30)]), 1, "another rule");
    assert_eq!(status([("firing", 20, 2), ("pending", 10, 2)]), 1, "overdue");
    assert_eq!(status([("firing", 6, 5), ("pending", 1, 5)]), 1, "it began during the trial");
}
