use super::*;
use crate::evaluator::outage::inputs::{NeededSamples, inputs_of};
use model::Labels;
use promql::{Budget, MemorySource, Plan, QueryParams, RawSeries};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const OUTAGE: Outage = Outage { start_ms: 1_000_000, end_ms: 1_600_000 };

/// A sample every ten seconds.
fn times(seconds: RangeInclusive<i64>) -> Vec<i64> {
    seconds.step_by(10).map(|second| second * 1000).collect()
}

fn survey(outage: Outage, read_s: i64, previous: Option<&Survey>, series: &[Vec<i64>]) -> Survey {
    let mut survey = Survey::new(&[outage], read_s * 1000, previous);
    for times in series {
        survey.add(&times.iter().map(|time_ms| SampleTime { time_ms: *time_ms, is_stale: false }).collect::<Vec<_>>());
    }
    survey
}

/// Surveys every second from the end of the outage, and returns the first final result.
fn final_survey(stored: impl Fn(i64) -> Vec<Vec<i64>>) -> Survey {
    let next = |previous: &Survey| {
        let now_s = previous.read_ms / 1000 + 1;
        Some(survey(OUTAGE, now_s, Some(previous), &stored(now_s)))
    };
    std::iter::successors(Some(survey(OUTAGE, 1600, None, &stored(1600))), next).find(Survey::is_final).unwrap()
}

fn minute_before(end_s: i64) -> InputWindow {
    InputWindow { start_ms: -60_000, end_ms: 0, needed: NeededSamples::All }.shifted(end_s * 1000)
}

#[test]
fn the_wait_lasts_while_a_backlog_arrives_and_is_bounded() {
    let waited_s = |speed: i64| {
        let stored = |now_s: i64| vec![times(500..=now_s), times(500..=now_s.min(1000 + (now_s - 1600) * speed))];
        final_survey(stored).read_ms / 1000 - 1600
    };
    assert_eq!([0, 1, 100].map(waited_s), [100, 600, 90], "a dead sender, one that never catches up, and a fast one");
    assert!((300..330).contains(&waited_s(3)), "it catches up after 300 s");
}

#[test]
fn a_sole_server_waits_for_one_scrape_of_a_vanished_series_however_long_it_was_down() {
    for down_s in (130..1000).step_by(90) {
        for step_s in [1, 15, 60, 120] {
            let outage = Outage { end_ms: OUTAGE.start_ms + down_s * 1000, ..OUTAGE };
            let vanished = [3, 2, 1].map(|steps| outage.start_ms - steps * step_s * 1000).to_vec();
            let found = Survey { is_sole_server: true, ..survey(outage, outage.end_ms / 1000, None, &[vanished]) };
            assert_eq!(found.deadline_ms(), Some(outage.end_ms + (step_s.min(60) + 10) * 1000));
        }
    }
}

#[test]
fn ended_series_leave_the_outage_unknown_and_replaced_ones_a_gap() {
    let arrivals = |survey: Survey| [1000, 1300, 1610, 1700].map(|end_s| survey.arrival(minute_before(end_s)) == Arrival::Complete);
    assert_eq!(arrivals(final_survey(|_| vec![times(500..=1000)])), [true, false, true, true]);
    assert_eq!(arrivals(final_survey(|now_s| vec![times(500..=1000), times(1620..=now_s)])), [true, false, false, true]);
    assert_eq!(arrivals(final_survey(|_| vec![times(500..=900)])), [true; 4], "it ended before the outage");
}

#[test]
fn a_series_with_a_stale_marker_or_one_sample_is_not_waited_for() {
    let mut survey = survey(OUTAGE, 1600, None, &[times(990..=990)]);
    survey.add(&[980_000, 990_000, 1_000_000].map(|time_ms| SampleTime { time_ms, is_stale: time_ms == 1_000_000 }));
    assert_eq!(survey.arrival(minute_before(1300)), Arrival::Complete);
}

#[test]
fn the_samples_that_were_on_their_way_before_an_outage_are_waited_for_if_newer_ones_arrive_first() {
    let arrival = |lost_s: i64| {
        let stored = [times(500..=lost_s - 10), times(lost_s + 10..=1600)].concat();
        survey(OUTAGE, 1600, None, &[stored]).arrival(minute_before(lost_s + 30))
    };
    assert_eq!([980, 900].map(arrival), [Arrival::Expected, Arrival::Complete]);
}

fn evaluate(text: &str, series: &[Vec<i64>], time_ms: i64) -> String {
    let raw = series.iter().enumerate().map(|(index, times)| {
        let values = times.iter().map(|time_ms| (time_ms * time_ms) as f64).collect();
        RawSeries::floats(Labels::from_pairs([("__name__", "m"), ("i", index.to_string().as_str())]), times.clone(), values)
    });
    let plan = Plan::new(&promql::parse(text).unwrap(), QueryParams::instant(time_ms)).unwrap();
    format!("{:?}", plan.evaluate(text, &MemorySource::new(raw.collect()), &Budget::new(1 << 30, 1 << 30)).unwrap().value)
}

#[test]
fn a_query_whose_inputs_count_as_complete_has_the_result_that_all_samples_give() {
    let queries = [
        "m",
        "absent(m)",
        "sum(rate(m[2m])) / sum(increase(m[5m]))",
        "m - m offset 3m",
        "irate(m[1m])",
        "last_over_time(m[1h])",
        "quantile_over_time(0.5, m[10m])",
        "sum_over_time(m[2m:7s])",
        "min_over_time(rate(m[1m])[3m:] offset 1m)",
    ];
    let mut random = StdRng::seed_from_u64(1);
    let mut complete = 0;
    for case in 0..3000 {
        let outage = Outage { end_ms: OUTAGE.start_ms + random.random_range(5000..400_000), ..OUTAGE };
        let all = [10_000, 30_000].map(|step| (random.random_range(0..30_000)..2_100_000).step_by(step).collect::<Vec<i64>>());
        let stored = all.clone().map(|mut times| {
            let lost = random.random_range(outage.start_ms..outage.end_ms)..outage.end_ms + random.random_range(0..30_000);
            times.retain(|time_ms| !lost.contains(time_ms));
            times
        });
        let survey = survey(outage, 2100, None, &stored);
        let text = queries[case % queries.len()];
        let time_ms = random.random_range(OUTAGE.start_ms..2_000_000);
        let inputs = inputs_of(&promql::parse(text).unwrap(), 300_000);
        if inputs.iter().all(|input| survey.arrival(input.window.shifted(time_ms)) == Arrival::Complete) {
            assert_eq!(evaluate(text, &stored, time_ms), evaluate(text, &all, time_ms), "{text} at {time_ms} with {survey:?}");
            complete += 1;
        }
    }
    assert!((1800..2700).contains(&complete), "{complete}");
}
