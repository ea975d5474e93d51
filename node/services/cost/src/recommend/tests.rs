use super::*;
use crate::assess::assess;
use crate::assess::tests::{metric, reader};
use crate::usage::Reader;
use model::{MatchOp, Matcher};

fn workspace() -> Existing {
    Existing { retention_days: 150, ..Existing::default() }
}

fn shortened(pattern: &str, days: u32) -> Existing {
    Existing { retention_rules: vec![(vec![Matcher::new("__name__", MatchOp::Regex, pattern).unwrap()], days)], ..workspace() }
}

fn read_back(days: i64) -> Vec<Reader> {
    vec![reader(Some(0)), reader(Some(days * DAY_MS))]
}

/// Returns the metrics, the remedy, and the saved series and bytes of each recommendation after 30 days.
fn recommended(mut metrics: Vec<MetricCost>, existing: &Existing) -> Vec<(String, Remedy, u64, u64)> {
    assess(&mut metrics, true, &BTreeSet::new());
    let found = recommend(&metrics, existing, 30 * DAY_MS);
    found.into_iter().map(|found| (found.metrics.join(" "), found.remedy, found.savings.series, found.savings.bytes)).collect()
}

#[test]
fn unread_families_are_dropped_as_a_whole() {
    let unread = ["s", "s_sum", "s_count", "short", "h_sum"];
    let mut metrics: Vec<_> = unread.iter().map(|name| metric(name, Vec::new())).collect();
    metrics.push(metric("h_bucket", vec![reader(None)]));
    metrics.push(MetricCost { series: 0, ..metric("ended", Vec::new()) });
    metrics.push(MetricCost { is_dropped: true, ..metric("dropped", Vec::new()) });
    let expected = [("s s_count s_sum".to_owned(), Remedy::Drop, 30, 45_000), ("short".to_owned(), Remedy::Drop, 10, 300)];
    assert_eq!(recommended(metrics, &shortened("sh.*", 3)), expected);
}

#[test]
fn what_ingest_rules_cannot_drop_gets_a_short_retention() {
    let expected = [("m".to_owned(), Remedy::Retention { days: 7 }, 0, 14_300)];
    assert_eq!(recommended(vec![MetricCost { is_recorded: true, ..metric("m", Vec::new()) }], &workspace()), expected);
    assert_eq!(recommended(vec![metric("m", Vec::new())], &Existing { is_system: true, ..workspace() }), expected);
}

#[test]
fn a_retention_is_twice_the_oldest_read_of_the_family_and_shorter_than_the_current_one() {
    let metrics = vec![
        metric("h_bucket", read_back(1)),
        metric("h_sum", read_back(8)),
        metric("h_count", Vec::new()),
        metric("week", read_back(7)),
        metric("old", read_back(46)),
        metric("unbounded", vec![reader(Some(0)), reader(None)]),
        metric("kept", vec![Reader { source: Source::Keep, ..reader(Some(0)) }]),
        metric("short", read_back(1)),
    ];
    let expected = [
        ("h_bucket h_count h_sum".to_owned(), Remedy::Retention { days: 30 }, 0, 36_000),
        ("week".to_owned(), Remedy::Retention { days: 14 }, 0, 13_600),
    ];
    assert_eq!(recommended(metrics, &shortened("short", 7)), expected);
}

#[test]
fn only_frequent_aggregations_of_many_series_are_recorded_and_their_names_are_new() {
    let queried = |name: &str, series, aggregates: &[(&str, u64)]| {
        let aggregates = aggregates.iter().map(|(text, count)| ((*text).to_owned(), *count)).collect();
        MetricCost { series, ..metric(name, vec![Reader { aggregates, ..reader(None) }]) }
    };
    let aggregates = [
        ("sum by (job) (rate(http_total[5m]))", 9000),
        ("sum by (job) (rate(http_total{code=\"500\"}[5m]))", 6000),
        ("max without (pod) (http_total)", 3000),
        ("count(http_total)", 2999),
        ("sum(http_total)", 9000),
    ];
    let metrics = [queried("http_total", 1000, &aggregates), queried("small", 999, &[("sum(small)", 9000)])];
    let existing = Existing { recorded_exprs: BTreeSet::from(["sum(http_total)".to_owned()]), ..workspace() };
    let found = recommend(&metrics, &existing, 30 * DAY_MS);
    let record = |name: &str, index: usize| Remedy::Record { record: name.to_owned(), expr: aggregates[index].0.to_owned() };
    let expected = [
        (record("job:http:sum_rate5m", 0), 300_000),
        (record("job:http:sum_rate5m_2", 1), 200_000),
        (record("without_pod:http_total:max", 2), 100_000),
    ];
    assert_eq!(found.into_iter().map(|found| (found.remedy, found.savings.series_read_per_day)).collect::<Vec<_>>(), expected);
}
