//! The series that points without a recorded value end although they do not name them.

use super::*;
use model::Labels;
use model::sample::stale_nan;
use promql::RawSeries;

const LOOKBACK_MS: i64 = 100;

/// A series written as `name a=b c=d`.
fn stored(series: &str, samples: &[(i64, f64)]) -> RawSeries {
    let labels = Labels::from_pairs(series.split(' ').map(|label| label.split_once('=').unwrap_or(("__name__", label))));
    RawSeries::floats(labels, samples.iter().map(|sample| sample.0).collect(), samples.iter().map(|sample| sample.1).collect())
}

fn live(series: &[&str]) -> Vec<RawSeries> {
    series.iter().map(|series| stored(series, &[(990, 1.0)])).collect()
}

/// The series in `storage` that a point at 1000 ms ends after its lookup.
fn ended(setup: &Setup, shape: &str, mut point: Json, storage: &[RawSeries]) -> Vec<String> {
    (point["flags"], point["timeUnixNano"]) = (json!(1), json!(1_000_000_000));
    let found = setup.json(&request(&[], &[metric("h", shape, json!([point, point]))])).findings.endings;
    let sets = endings::matcher_sets(&found);
    let selected = storage.iter().filter(|series| sets.iter().any(|set| set.iter().all(|matcher| matcher.matches_labels(&series.labels))));
    let markers = endings::markers(&found, selected, LOOKBACK_MS);
    assert!(markers.iter().all(|marker| marker.timestamp_ms == 1000));
    markers.iter().map(|marker| marker.labels.iter().map(|(_, value)| value).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn a_point_ends_the_stored_series_that_it_does_not_name_and_no_others() {
    let setup = Setup::new("{}");
    let own = ["h_sum", "h_count", "h_bucket le=1", "h_bucket le=5", "h quantile=0.42"];
    let storage = live(&[&own[..], &["h_sum a=b", "h_bucket a=b le=1", "h a=b quantile=0.5", "h_sum le=1", "g_sum"]].concat());
    // The write has ended the bucket that the point names.
    let written = [stored("h_bucket le=1", &[(990, 1.0), (1000, stale_nan())]), stored("h_bucket le=2.5", &[(990, 1.0)])];
    assert_eq!(ended(&setup, "histogram", json!({"explicitBounds": [1], "sum": 0}), &written), ["h_bucket 2.5"]);
    assert_eq!(ended(&setup, "summary", json!({"quantileValues": [{"quantile": 0.5}]}), &storage), ["h 0.42"]);
    assert_eq!(ended(&setup, "histogram", json!({}), &storage), ["h_sum", "h_bucket 1", "h_bucket 5"]);
    assert_eq!(ended(&setup, "summary", json!({}), &storage), ["h 0.42"]);
    assert_eq!(ended(&setup, "exponentialHistogram", json!({}), &storage), ["h_bucket 1", "h_bucket 5", "h_count", "h_sum"]);
    assert_eq!(ended(&setup, "exponentialHistogram", json!({}), &live(&["h_count"])), [""; 0]);
    assert_eq!(ended(&setup, "histogram", json!({}), &[]), [""; 0]);
}

#[test]
fn only_histograms_and_summaries_without_a_recorded_value_need_a_lookup() {
    let metrics = [
        metric("h", "histogram", json!([{"flags": 1, "sum": 0, "explicitBounds": [1]}, {"count": 1, "timeUnixNano": 9_000_000}])),
        metric("s", "summary", json!([{"flags": 1, "quantileValues": [{"quantile": 0.5}]}])),
        metric("g", "gauge", json!([{"flags": 1}])),
    ];
    let split = Setup::new("{}").json(&request(&[], &metrics));
    assert_eq!(split.findings.endings.len(), 2);
    assert_eq!(samples(&split)[..3], ["h_sum{} stale @5", "h_count{} stale @5", "h_bucket{le=1} stale @5"]);
}

#[test]
fn only_series_that_a_query_would_see_get_a_marker() {
    let storage = [
        stored("h_bucket le=ended", &[(980, 1.0), (990, stale_nan())]),
        stored("h_bucket le=expired", &[(900, 1.0)]),
        stored("h_bucket le=later", &[(1010, 1.0)]),
        stored("h_bucket le=moved", &[(980, 1.0)]),
        stored("h_bucket le=moved", &[(990, stale_nan())]),
        stored("h_bucket le=resumed", &[(901, 1.0), (1010, 1.0)]),
        stored("h_bucket le=written", &[(990, 1.0), (1000, 1.0)]),
    ];
    assert_eq!(ended(&Setup::new("{}"), "histogram", json!({}), &storage), ["h_bucket resumed"]);
}

#[test]
fn buckets_end_although_relabeling_drops_some() {
    for rule in ["regex: '.Inf', action: drop", "regex: '|2.5', action: keep"] {
        let rules = format!("[{{source_labels: [__name__], regex: h_count, action: drop}}, {{source_labels: [le], {rule}}}]");
        let relabel = Relabel::new(&yaml::from_slice::<Vec<RelabelRule>>(rules.as_bytes()).unwrap()).unwrap();
        let setup = Setup { relabel, ..Setup::new("{}") };
        assert_eq!(ended(&setup, "histogram", json!({}), &live(&["h_sum", "h_bucket le=2.5"])), ["h_sum", "h_bucket 2.5"]);
    }
}

#[test]
fn series_are_looked_up_as_stored_and_their_markers_name_the_ha_replica() {
    let rules = "[{source_labels: [quantile], regex: '0.5|0.75', action: drop}, {source_labels: [__name__], regex: (.*), \
                 target_label: __name__, replacement: new_$1}]";
    let relabel = Relabel::new(&yaml::from_slice::<Vec<RelabelRule>>(rules.as_bytes()).unwrap()).unwrap();
    let setup = Setup { relabel, ..Setup::new("{}") };
    let point = json!({"attributes": attributes(&[("cluster", "eu"), ("__replica__", "a")])});
    let storage = live(&["h_sum cluster=eu", "new_h_sum cluster=eu", "new_h cluster=eu quantile=0.99"]);
    assert_eq!(ended(&setup, "histogram", point.clone(), &storage), ["new_h_sum a eu"]);
    assert_eq!(ended(&setup, "summary", point, &storage), ["new_h a eu 0.99"]);
}
