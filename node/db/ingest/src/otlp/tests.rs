//! Requests are written as JSON, and their parts are rendered as lines of text.

mod bounds;
mod compressed;
mod properties;
mod recorded;
mod repairs;
mod stale;

use super::*;
use crate::admit::AdmitLimits;
use crate::known::KnownSeries;
use crate::split::{SplitRequest, SplitRules, Splitter};
use meta::otlp::OtlpSettings;
use model::histogram::{CounterResetHint, FloatHistogram};
use model::sample::is_stale;
use model::{Generation, GenerationList, ShardId};
use relabel::Relabel;
use relabel::RelabelRule;
use serde_json::{Value as Json, json};
use tsdb::record::{Item, Record, Value};
use tsdb::rows::{Rows, labels_of};

/// A workspace with one shard, and a series cache.
struct Setup {
    settings: OtlpSettings,
    relabel: Relabel,
    known: KnownSeries,
    budget: usize,
}

impl Setup {
    fn new(settings: &str) -> Self {
        let settings = yaml::from_slice(settings.as_bytes()).unwrap();
        Self { settings, relabel: Relabel::new(&[]).unwrap(), known: KnownSeries::new(1 << 20), budget: 1 << 20 }
    }

    fn split(&self, message: &[u8], uses_cache: bool) -> Result<SplitRequest, OtlpError> {
        let generation = Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: [ShardId(1)].into_iter().collect() };
        let (admit, generations) = (AdmitLimits::new(1), GenerationList::new(vec![generation]).unwrap());
        let known = uses_cache.then_some(&self.known);
        let rules = SplitRules { known, relabel: &self.relabel, follows_twins: true, ..SplitRules::new(&admit, &generations, 7) };
        let how = Translation {
            settings: &self.settings,
            marks_deltas: true,
            accepted_ms: 1..=1 << 42,
            backlog_from_ms: 1,
            target_info_step_ms: 150_000,
            budget: self.budget,
        };
        let split = translate(&mut Splitter::default(), message, &how, &rules)?;
        self.known.learn(&split.learned, &split.twins);
        Ok(split)
    }

    /// Translates a request without the series cache, and checks that the cache changes nothing but the labels in rows.
    fn run(&self, message: &[u8]) -> Result<SplitRequest, OtlpError> {
        let whole = self.split(message, false)?;
        for _ in 0..2 {
            let cached = self.split(message, true).unwrap();
            assert_eq!(render(&cached, false), render(&whole, false));
            assert_eq!((&cached.rejected, &cached.discarded, cached.dropped), (&whole.rejected, &whole.discarded, whole.dropped));
            assert_eq!((cached.samples, cached.exemplars_dropped), (whole.samples, whole.exemplars_dropped));
        }
        Ok(whole)
    }

    fn json(&self, request: &Json) -> SplitRequest {
        self.run(&protobuf(request)).unwrap()
    }
}

fn protobuf(request: &Json) -> Vec<u8> {
    json::to_protobuf(request.to_string().as_bytes(), 1 << 24).unwrap()
}

/// One line for each sample, exemplar and metadata entry. Series are named by their labels or by their hashes.
fn render(split: &SplitRequest, by_labels: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for part in &split.parts {
        let mut rows = Rows::new(&part.rows);
        for row in rows.by_ref().map(Result::unwrap) {
            let name = if by_labels { text(row.labels) } else { format!("{:x} {:x} {:?}", row.fp128, row.placement, part.twin) };
            lines.extend(row.samples().map(|sample| format!("{name} {}", record_text(&Record::float(sample)))));
            let line = |item: Item<'_>| match item {
                Item::Sample(record) => format!("{name} {}", record_text(&record)),
                Item::Exemplar(exemplar) => format!("  # {} {} @{}", text(exemplar.labels), exemplar.value, exemplar.timestamp_ms),
            };
            row.records(|item, _| lines.push(line(item))).unwrap();
        }
        lines.extend(rows.into_metadata().iter().map(|m| format!("# {} {} [{}] {}", m.family, m.kind.name(), m.unit, m.help)));
    }
    lines
}

fn text(region: &[u8]) -> String {
    let labels = labels_of(region).unwrap();
    let others: Vec<_> = labels.iter().filter(|(name, _)| *name != "__name__").map(|(name, value)| format!("{name}={value}")).collect();
    format!("{}{{{}}}", labels.metric_name(), others.join(","))
}

fn record_text(record: &Record) -> String {
    let value = match &record.value {
        Value::Float(value) if is_stale(*value) => "stale".to_owned(),
        Value::Float(value) => value.to_string(),
        Value::Histogram(h) if h.is_stale() => "stale histogram".to_owned(),
        Value::Histogram(h) => {
            let gauge = if h.counter_reset_hint == CounterResetHint::Gauge { " gauge" } else { "" };
            let (positive, negative) = (buckets_of(h, true), buckets_of(h, false));
            let zero = format!("zero {}<={:e}", h.zero_count, h.zero_threshold);
            format!(
                "(schema {} count {} sum {} {zero} +{positive:?} -{negative:?} le{:?}{gauge})",
                h.schema, h.count, h.sum, h.custom_values
            )
        }
    };
    let start = if record.start_ms == 0 { String::new() } else { format!(" since {}", record.start_ms) };
    format!("{value} @{}{start}", record.timestamp_ms)
}

/// Index and count of the buckets that are not empty.
fn buckets_of(histogram: &FloatHistogram, is_positive: bool) -> Vec<(i64, u64)> {
    let FloatHistogram { positive_spans, positive_buckets, negative_spans, negative_buckets, .. } = histogram;
    let (spans, counts) = if is_positive { (positive_spans, positive_buckets) } else { (negative_spans, negative_buckets) };
    let mut end = 0;
    let indexes = spans.iter().flat_map(|span| {
        let start = end + i64::from(span.offset);
        end = start + i64::from(span.length);
        start..end
    });
    indexes.zip(counts).filter(|(_, count)| **count > 0.0).map(|(index, count)| (index, *count as u64)).collect()
}

fn samples(split: &SplitRequest) -> Vec<String> {
    render(split, true).into_iter().filter(|line| !line.starts_with('#')).collect()
}

fn metadata(split: &SplitRequest) -> Vec<String> {
    render(split, true).into_iter().filter(|line| line.starts_with('#')).collect()
}

fn attributes(pairs: &[(&str, &str)]) -> Json {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

fn request(resource: &[(&str, &str)], metrics: &[Json]) -> Json {
    let scope = json!({"name": "lib", "version": "2", "attributes": attributes(&[("a.b", "c")])});
    let scopes = json!([{"scope": scope, "schemaUrl": "u", "metrics": metrics}]);
    json!({"resourceMetrics": [{"resource": {"attributes": attributes(resource)}, "scopeMetrics": scopes}]})
}

/// A cumulative metric. Its points are at 5 ms unless they have a time.
fn metric(name: &str, shape: &str, mut points: Json) -> Json {
    for point in points.as_array_mut().unwrap() {
        point.as_object_mut().unwrap().entry("timeUnixNano").or_insert(json!("5999999"));
    }
    json!({"name": name, shape: {"dataPoints": points, "aggregationTemporality": 2}})
}

fn gauge(name: &str, pairs: &[(&str, &str)]) -> Json {
    metric(name, "gauge", json!([{"asInt": 1, "attributes": attributes(pairs)}]))
}

#[test]
fn settings_decide_which_resource_and_scope_attributes_become_labels() {
    let resource = [("service.name", "cart"), ("k8s.pod", "p"), ("zone", "z")];
    let request = request(&resource, &[gauge("m.x", &[("zone", "own"), ("job", "j"), ("instance", "i"), ("__name__", "n")])]);
    let (plain, target) = ("m_x{instance=i,job=cart,zone=own}", "target_info{job=cart,k8s_pod=p,zone=z}");
    let scope = "otel_scope_a_b=c,otel_scope_name=lib,otel_scope_schema_url=u,otel_scope_version=2";
    // One cache serves all settings, as it does when they change.
    let mut setup = Setup::new("{}");
    for (settings, series, target) in [
        ("{}", plain, target),
        ("promote_resource_attributes: [k8s.pod, zone]", "m_x{instance=i,job=cart,k8s_pod=p,zone=own}", target),
        (
            "{promote_all_resource_attributes: true, ignore_resource_attributes: [k8s.pod]}",
            "m_x{instance=i,job=cart,service_name=cart,zone=own}",
            target,
        ),
        ("keep_identifying_resource_attributes: true", plain, "target_info{job=cart,k8s_pod=p,service_name=cart,zone=z}"),
        ("promote_scope_metadata: true", &format!("m_x{{instance=i,job=cart,{scope},zone=own}}"), target),
        ("translation_strategy: NoTranslation", "m.x{instance=i,job=cart,zone=own}", "target_info{job=cart,k8s.pod=p,zone=z}"),
    ] {
        setup.settings = Setup::new(settings).settings;
        assert_eq!(samples(&setup.json(&request)), [format!("{series} 1 @5"), format!("{target} 1 @5")], "{settings}");
    }
}

#[test]
fn target_info_spans_the_accepted_points_of_an_identified_resource() {
    let at = |ms: u64| json!({"asInt": 1, "timeUnixNano": ms * 1_000_000});
    let metrics = [metric("m", "gauge", json!([at(401_000), at(0), at(1000), at(1 << 43)]))];
    let target_info = |resource: &[(&str, &str)]| {
        let lines = samples(&Setup::new("{}").json(&request(resource, &metrics)));
        lines.into_iter().filter(|line| line.starts_with("target_info")).collect::<Vec<_>>()
    };
    let expected = [1000, 151_000, 301_000, 401_000].map(|ms| format!("target_info{{a=b,instance=i}} 1 @{ms}"));
    assert_eq!(target_info(&[("service.instance.id", "i"), ("a", "b")]), expected);
    assert!(target_info(&[("service.name", "s")]).is_empty() && target_info(&[("a", "b")]).is_empty());
    let split = Setup::new("{}").json(&request(&[("service.name", "s"), ("__", "b")], &[gauge("m", &[])]));
    assert_eq!((samples(&split), split.rejected.samples()), (vec!["m{job=s} 1 @5".to_owned()], 0));
    assert_eq!(split.rejected.body(), "target_info is not stored: attribute \"__\" translates to no valid label name");
}

#[test]
fn explicit_histograms_become_classic_series_or_one_native_histogram() {
    let exemplar = |value: f64, ms: u64| json!({"asDouble": value, "timeUnixNano": ms * 1_000_000, "spanId": "00000000000000aB"});
    let point = json!({
        "count": 4, "sum": 7.5, "bucketCounts": [1, 0, 3], "explicitBounds": [1, 2.5], "startTimeUnixNano": 2_000_000,
        "exemplars": [exemplar(3.0, 4), exemplar(1.0, 2), exemplar(9.0, 3), {"timeUnixNano": 1}],
    });
    let request = request(&[], &[metric("h", "histogram", json!([point]))]);
    let split = Setup::new("{}").json(&request);
    let exemplars = [(1, 2), (9, 3), (3, 4)].map(|(value, ms)| format!("  # {{span_id=00000000000000ab}} {value} @{ms}"));
    let expected = [
        "h_sum{} 7.5 @5 since 2",
        "h_count{} 4 @5 since 2",
        "h_bucket{le=1} 1 @5 since 2",
        &exemplars[0],
        "h_bucket{le=2.5} 1 @5 since 2",
        "h_bucket{le=+Inf} 4 @5 since 2",
        &exemplars[1],
        &exemplars[2],
    ];
    assert_eq!((samples(&split), split.exemplars_dropped), (expected.map(String::from).to_vec(), 1));
    let native = samples(&Setup::new("convert_histograms_to_nhcb: true").json(&request));
    assert_eq!(native[0], "h{} (schema -53 count 4 sum 7.5 zero 0<=0e0 +[(0, 1), (2, 3)] -[] le[1.0, 2.5]) @5 since 2");
    assert_eq!(native[1..], exemplars);
}

#[test]
fn summaries_zero_thresholds_and_points_without_a_recorded_value() {
    let quantiles = json!([{"quantile": 0.5, "value": 2}, {"value": 1}]);
    let metrics = [
        metric("s", "summary", json!([{"count": 3, "sum": 6, "quantileValues": quantiles}])),
        metric("e", "exponentialHistogram", json!([{"count": 3, "zeroCount": 1, "zeroThreshold": 0.5, "negative": {"bucketCounts": [2]}}])),
        metric("g", "gauge", json!([{"flags": 1}])),
        metric("h", "histogram", json!([{"flags": 1, "bucketCounts": [0, 0], "explicitBounds": [1]}])),
        metric("n", "exponentialHistogram", json!([{"flags": 1}])),
    ];
    let expected = [
        "s_sum{} 6",
        "s_count{} 3",
        "s{quantile=0.5} 2",
        "s{quantile=0} 1",
        "e{} (schema 0 count 3 sum 0 zero 1<=5e-1 +[] -[(1, 2)] le[])",
        "g{} stale",
        "h_count{} stale",
        "h_bucket{le=1} stale",
        "h_bucket{le=+Inf} stale",
        "n{} stale histogram",
    ];
    assert_eq!(samples(&Setup::new("{}").json(&request(&[], &metrics))), expected.map(|line| format!("{line} @5")));
}

#[test]
fn attribute_values_of_every_type_become_text() {
    let map = json!({"kvlistValue": {"values": [{"key": "z", "value": {}}, {"key": "a\"", "value": {"bytesValue": "/w"}}]}});
    for (value, text) in [
        (json!({"intValue": "-7"}), "-7"),
        (json!({"doubleValue": 1e-7}), "1e-7"),
        (json!({"doubleValue": 1e21}), "1e+21"),
        (json!({"doubleValue": "-Infinity"}), "-Infinity"),
        (json!({"bytes_value": "aGk="}), "aGk="),
        (json!({"arrayValue": {"values": [{"boolValue": false}, {"doubleValue": 2}, map]}}), r#"[false,2,{"a\"":"/w==","z":null}]"#),
    ] {
        let point = json!({"asInt": 1, "attributes": [{"key": "k", "value": value}, {"key": "empty"}]});
        assert_eq!(
            samples(&Setup::new("{}").json(&request(&[], &[metric("m", "gauge", json!([point]))]))),
            [format!("m{{k={text}}} 1 @5")]
        );
    }
}

#[test]
fn exemplar_attributes_are_kept_only_if_all_fit() {
    let exemplar =
        |length| json!({"asInt": 1, "traceId": "01".repeat(16), "filteredAttributes": attributes(&[("u.v", &"é".repeat(length))])});
    let sum = metric("m", "sum", json!([{"asInt": 1, "exemplars": [exemplar(85), exemplar(86)]}]));
    let trace = format!("trace_id={}", "01".repeat(16));
    let expected = [format!("  # {{{trace},u.v={}}} 1 @0", "é".repeat(85)), format!("  # {{{trace}}} 1 @0")];
    assert_eq!(samples(&Setup::new("{}").json(&request(&[], &[sum])))[1..], expected);
}

#[test]
fn an_invalid_point_is_rejected_alone_with_its_cause() {
    let exponential = |point: Json| metric("x", "exponentialHistogram", json!([point]));
    let nested = (0..17).fold(json!({}), |inner, _| json!({"arrayValue": {"values": [inner]}}));
    for (bad, cause) in [
        (gauge("$", &[]), "metric \"$\": the name translates to no valid metric name"),
        (gauge("x", &[("", "v")]), "attribute \"\" translates to no valid label name"),
        (gauge("x", &[("__tenant__", "v")]), "reserved label __tenant__"),
        (gauge("x", &vec![("a", "v"); 1025]), "more than 1024 attributes"),
        (gauge("x", &[("a", &"v".repeat(300_000))]), "more than 262144 bytes of attributes"),
        (metric("x", "gauge", json!([{"asInt": 1, "attributes": [{"key": "k", "value": nested}]}])), "nested more than 16 levels"),
        (metric("x", "gauge", json!([{}])), "a point has no value"),
        (metric("x", "gauge", json!([{"asInt": 1, "timeUnixNano": 0}])), "older than the retention for series {__name__=\"x\"}"),
        (json!({"name": "x", "sum": {"dataPoints": [{"asInt": 1}]}}), "aggregation temporality 0 is neither"),
        (metric("x", "histogram", json!([{"explicitBounds": vec![1; 20_000]}])), "20000 buckets, more than the limit"),
        (exponential(json!({"scale": -5})), "scale -5"),
        (exponential(json!({"count": 2, "zeroCount": 1})), "1 observations found in buckets, but the Count field is 2"),
        (exponential(json!({"count": 1, "positive": {"offset": i32::MAX, "bucketCounts": [1]}})), "does not fit into 32 bits"),
        (exponential(json!({"count": 20_000, "positive": {"bucketCounts": vec![1; 20_000]}})), "20000 buckets, more than the limit"),
    ] {
        let split = Setup::new("{}").json(&request(&[], &[gauge("a", &[]), bad, gauge("b", &[])]));
        assert_eq!(samples(&split), ["a{} 1 @5", "b{} 1 @5"], "{cause}");
        assert!(split.rejected.body().contains(cause), "{cause}: {}", split.rejected.body());
        assert_eq!((split.rejected.samples(), split.points), (1, 3), "{cause}");
    }
}

#[test]
fn relabeling_and_ha_labels_apply_to_translated_series_and_their_metadata() {
    let rules = "[{source_labels: [__name__], regex: gone, action: drop}, {source_labels: [__name__], regex: old(.*), \
                 target_label: __name__, replacement: new$1}]";
    let relabel = Relabel::new(&yaml::from_slice::<Vec<RelabelRule>>(rules.as_bytes()).unwrap()).unwrap();
    let setup = Setup { relabel, ..Setup::new("promote_resource_attributes: [cluster, __replica__]") };
    let metrics = [gauge("gone", &[]), gauge("kept", &[]), metric("old", "histogram", json!([{"count": 1}]))];
    let request = request(&[("cluster", "eu"), ("__replica__", "a")], &metrics);
    let split = setup.json(&request);
    assert_eq!(samples(&split), ["kept{cluster=eu} 1 @5", "new_count{cluster=eu} 1 @5", "new_bucket{cluster=eu,le=+Inf} 1 @5"]);
    let families: std::collections::BTreeSet<_> = metadata(&split).into_iter().collect();
    assert_eq!(Vec::from_iter(families), ["# kept gauge [] ", "# new histogram [] "]);
    assert_eq!((split.dropped.samples, split.parts[0].twin.as_ref().map(|twin| &*twin.replica)), (1, Some("a")));
}

#[test]
fn series_in_the_cache_travel_without_labels() {
    let point = json!({"count": 1, "startTimeUnixNano": 1_000_000, "exemplars": [{"asInt": 1}], "zeroCount": 1});
    let metrics =
        [gauge("g", &[("a", "b")]), metric("h", "histogram", json!([point])), metric("e", "exponentialHistogram", json!([point]))];
    let (setup, message) = (Setup::new("{}"), protobuf(&request(&[("service.name", "s"), ("a", "b")], &metrics)));
    assert_eq!(setup.split(&message, true).unwrap().learned.len(), 5);
    let again = setup.split(&message, true).unwrap();
    assert_eq!(Rows::new(&again.parts[0].rows).map(|row| row.unwrap().labels.len()).collect::<Vec<_>>(), [0; 5]);
}
