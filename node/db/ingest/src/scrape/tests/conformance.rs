//! The readers against what Prometheus's parsers return.

use crate::scrape::sink::{Description, Exposed, Point, Sink};
use crate::scrape::{Body, BodyError};
use model::histogram::{CounterResetHint, absolute_counts};
use model::number::DisplayGeneral;
use scrape_config::job::{Protocol, SampleRules};
use serde_json::{Map, Value, json};
use std::collections::HashMap;

/// Writes down entries in the form of the conformance data.
#[derive(Default)]
struct Recorder {
    numbers: HashMap<u64, usize>,
    series: Vec<Map<String, Value>>,
    entries: Vec<Value>,
}

fn text(number: f64) -> String {
    DisplayGeneral(number).to_string()
}

impl Sink for Recorder {
    fn expected_bytes(&self) -> usize {
        0
    }

    fn find(&mut self, key: u64) -> Option<usize> {
        self.numbers.get(&key).copied()
    }

    fn learn(&mut self, key: u64, _: usize, labels: &[(&str, &str)]) -> Result<usize, BodyError> {
        if labels.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(BodyError::Invalid { cause: "a label occurs twice", subject: String::new() });
        }
        self.numbers.insert(key, self.series.len());
        self.series.push(labels.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect());
        Ok(self.series.len() - 1)
    }

    fn add(&mut self, series: usize, point: Point<'_>) -> Result<(), BodyError> {
        let mut entry = json!({"labels": self.series[series], "t": point.timestamp_ms});
        for exemplar in point.exemplars {
            let labels: Map<_, _> = exemplar.labels.iter().map(|(name, value)| (name.to_string(), json!(value))).collect();
            let exemplars = entry.as_object_mut().unwrap().entry("exemplars").or_insert(json!([]));
            exemplars.as_array_mut().unwrap().push(json!({"labels": labels, "v": text(exemplar.value), "t": exemplar.timestamp_ms}));
        }
        match point.value {
            Exposed::Float(value) => entry["v"] = json!(text(value)),
            Exposed::Histogram(wire) => {
                // The data has histograms with negative counts, which validation would refuse.
                let mut histogram = wire.histogram;
                histogram.zero_count = wire.zero_count_float;
                if let Some(count) = wire.count_int {
                    (histogram.count, histogram.zero_count) = (count as f64, wire.zero_count_int as f64);
                    histogram.positive_buckets = absolute_counts(&wire.positive_deltas);
                    histogram.negative_buckets = absolute_counts(&wire.negative_deltas);
                }
                histogram.compact(0);
                entry["h"] = json!({
                    "schema": histogram.schema, "count": text(histogram.count), "sum": text(histogram.sum),
                    "zero_threshold": text(histogram.zero_threshold), "zero_count": text(histogram.zero_count),
                    "hint": if histogram.counter_reset_hint == CounterResetHint::Gauge { "gauge" } else { "unknown" },
                    "custom_values": histogram.uses_custom_buckets().then(|| histogram.custom_values.iter().copied().map(text).collect::<Vec<_>>()),
                    "positive": histogram.positive().map(|bucket| (bucket.index, text(bucket.count))).collect::<Vec<_>>(),
                    "negative": histogram.negative().map(|bucket| (bucket.index, text(bucket.count))).collect::<Vec<_>>(),
                });
            }
        }
        self.entries.push(entry);
        Ok(())
    }

    fn describe(&mut self, family: &str, description: Description<'_>) {
        self.entries.push(match description {
            Description::Kind(kind) => json!({"family": family, "type": kind.name()}),
            Description::Help(help) => json!({"family": family, "help": help}),
            Description::Unit(unit) => json!({"family": family, "unit": unit}),
        });
    }
}

/// Removes absent fields, created timestamps, and whether a histogram has float counts: all are stored with them.
fn normalized(value: &Value) -> Value {
    let Some(fields) = value.as_object() else {
        // A timestamp beyond the range of an integer wraps in Go and saturates here.
        let scalar = if *value == json!(i64::MIN) { json!(i64::MAX) } else { value.clone() };
        return value.as_array().map_or(scalar, |items| items.iter().map(normalized).collect());
    };
    let kept = fields.iter().filter(|(name, value)| !value.is_null() && !matches!(name.as_str(), "st" | "float"));
    kept.map(|(name, value)| (name.clone(), if name == "labels" { value.clone() } else { normalized(value) })).collect()
}

fn check(name: &str, body: Body, settings: &SampleRules, recorded: &Value) {
    let expected = recorded["entries"].as_array().filter(|entries| entries.iter().all(|entry| entry.get("duplicate_label").is_none()));
    let mut recorder = Recorder::default();
    // The second time, the series are known.
    for _ in 0..2 {
        let result = crate::scrape::read(&body, settings, 0, &[], &mut recorder);
        let found = std::mem::take(&mut recorder.entries);
        let Some(expected) = expected.filter(|_| recorded.get("error").is_none()) else {
            assert!(result.is_err(), "{name}");
            continue;
        };
        assert_eq!((result, found.len()), (Ok(()), expected.len()), "{name}");
        found.iter().zip(expected).for_each(|(found, expected)| assert_eq!(normalized(found), normalized(expected), "{name}"));
    }
}

fn cases(file: &str) -> Vec<Value> {
    let folder = std::path::PathBuf::from(std::env::var_os("FLOTILLA_CONFORMANCE").expect("FLOTILLA_CONFORMANCE is set"));
    std::fs::read_to_string(folder.join("exposition").join(file)).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn text_is_read_as_by_prometheus() {
    let cases = [cases("text.jsonl"), cases("openmetrics-suite.jsonl")].concat();
    assert_eq!(cases.len(), 302);
    for case in cases {
        let protocol = if case["content_type"] == "text/plain" { Protocol::Text0 } else { Protocol::OpenMetrics1 };
        let settings = SampleRules { convert_classic_histograms: case["convert_classic_to_nhcb"] == true, ..SampleRules::default() };
        let body = Body { bytes: case["input"].as_str().unwrap().to_owned().into(), protocol };
        check(&case["name"].to_string(), body, &settings, &case);
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn protobuf_is_read_as_by_prometheus() {
    let cases = cases("protobuf.jsonl");
    assert_eq!(cases.len(), 20);
    for case in cases {
        for mode in ["classic_only", "native", "native_and_classic"] {
            let (native_histograms, always_classic_histograms) = (mode != "classic_only", mode == "native_and_classic");
            let settings = SampleRules { native_histograms, always_classic_histograms, ..SampleRules::default() };
            let body = Body { bytes: hex::decode(case["hex"].as_str().unwrap()).unwrap().into(), protocol: Protocol::Protobuf };
            check(&format!("{} {mode}", case["name"]), body, &settings, &case[mode]);
        }
    }
}
