//! The conformance data: names and buckets from Prometheus's translator, and requests of the Python SDK and the specification.

use super::*;
use crate::otlp::names::{NameType, metadata_unit, metric_name, push_label_name};

fn file(name: &str) -> Vec<u8> {
    #[allow(clippy::disallowed_methods, reason = "tests find their data through the environment")]
    let folder = std::env::var("FLOTILLA_CONFORMANCE").expect("FLOTILLA_CONFORMANCE names the folder of conformance data");
    std::fs::read(format!("{folder}/otlp/{name}")).unwrap()
}

fn cases(name: &str, count: usize) -> Vec<Json> {
    let cases: Vec<Json> = serde_json::Deserializer::from_slice(&file(name)).into_iter().map(Result::unwrap).collect();
    assert_eq!(cases.len(), count);
    cases
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn metric_names_and_units_are_those_of_prometheus() {
    for case in cases("metric-names.jsonl", 159) {
        let [name, unit, kind] = ["name", "unit", "type"].map(|field| case[field].as_str().unwrap());
        let kind = match kind {
            "gauge" => NameType::Gauge,
            "monotonic_sum" => NameType::MonotonicSum,
            _ => NameType::Other,
        };
        for (strategy, want) in case["want"].as_object().unwrap() {
            let got = metric_name(name, unit, kind, serde_json::from_value(json!(strategy)).unwrap());
            assert_eq!(got.as_deref(), want.as_str(), "{strategy}: {case}");
        }
        assert_eq!(metadata_unit(unit), case["metadata_unit"], "{case}");
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn label_names_are_those_of_prometheus() {
    let (no_prefix, no_runs) = ("label_name_underscore_sanitization: false", "label_name_preserve_multiple_underscores: false");
    for (variant, settings) in [
        ("default", "{}"),
        ("no_underscore_sanitization", no_prefix),
        ("no_preserve_multiple", no_runs),
        ("neither", &format!("{no_prefix}\n{no_runs}")),
        ("utf8", "translation_strategy: NoUTF8EscapingWithSuffixes"),
    ] {
        let settings = Setup::new(settings).settings;
        for case in cases("label-names.jsonl", 23) {
            let mut name = String::new();
            let is_valid = push_label_name(&mut name, case["label"].as_str().unwrap(), &settings);
            assert_eq!(is_valid.then_some(name.as_str()), case["want"][variant].as_str(), "{variant}: {case}");
        }
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn exponential_buckets_follow_the_formula_on_both_sides() {
    for case in cases("exponential-buckets.jsonl", 120) {
        let number = |value: &Json| value.as_u64().unwrap_or_else(|| value.as_str().unwrap().parse().unwrap());
        let count = 2 * case["counts"].as_array().unwrap().iter().map(number).sum::<u64>();
        let side = json!({"offset": case["offset"], "bucketCounts": case["counts"]});
        let point = json!({"scale": case["scale"], "count": count, "positive": side, "negative": side});
        let want: Vec<_> = case["want"].as_array().unwrap().iter().map(|pair| (pair[0].as_i64().unwrap(), number(&pair[1]))).collect();
        let expected = format!("e{{}} (schema {} count {count} sum 0 zero 0<=1e-128 +{want:?} -{want:?} le[]) @5", case["schema"]);
        assert_eq!(samples(&Setup::new("{}").json(&request(&[], &[metric("e", "exponentialHistogram", json!([point]))]))), [expected]);
    }
}

/// Translates a recorded request, and checks that its JSON form gives the same.
fn both_encodings(name: &str, settings: &str) -> SplitRequest {
    let setup = Setup::new(settings);
    let split = setup.run(&file(&format!("{name}.pb"))).unwrap();
    let from_json = setup.run(&json::to_protobuf(&file(&format!("{name}.json")), 1 << 20).unwrap()).unwrap();
    assert_eq!((render(&from_json, true), &from_json.rejected), (render(&split, true), &split.rejected));
    split
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn the_cumulative_request_of_the_python_sdk_is_translated() {
    let split = both_encodings("python-cumulative", "{}");
    let shorten = |line: &String| line.replace("instance=i-1,job=shop/cart", "ID").replace("1798286863", "");
    let expected = [
        r#"orders_placed_total{a_b=x;y,f=0.5,ID,l=["p","q"],n=7,ok=true} 3 @124 since 123"#,
        "  # {span_id=94e2e3765703a3e1,trace_id=2915c7f8ca696ce315b331a6c1371b63} 3 @122",
        "queue_size_bytes{ID} -2 @124",
        "cpu_utilization_ratio{ID} 0.25 @124",
        "http_server_request_duration_seconds_sum{ID} 21.05 @124 since 124",
        "http_server_request_duration_seconds_count{ID} 4 @124 since 124",
        "http_server_request_duration_seconds_bucket{ID,le=0.1} 1 @124 since 124",
        "http_server_request_duration_seconds_bucket{ID,le=1} 3 @124 since 124",
        "http_server_request_duration_seconds_bucket{ID,le=10} 3 @124 since 124",
        "http_server_request_duration_seconds_bucket{ID,le=+Inf} 4 @124 since 124",
        "rpc_duration_seconds{ID} (schema 8 count 5 sum 4.05 zero 1<=1e-128 +[(0, 1), (4, 1), (8, 2)] -[] le[]) @124 since 124",
        "target_info{deployment_environment_name=prod,ID} 1 @124",
    ];
    assert_eq!(samples(&split).iter().map(shorten).collect::<Vec<_>>(), expected);
    let families = [
        "# orders_placed_total counter [] Orders",
        "# queue_size_bytes gauge [bytes] ",
        "# cpu_utilization_ratio gauge [] ",
        "# http_server_request_duration_seconds histogram [seconds] ",
        "# rpc_duration_seconds histogram [seconds] ",
        "# target_info gauge [] Target metadata",
    ];
    assert_eq!(metadata(&split), families);
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn delta_points_of_the_sdk_are_stored_by_default_and_as_sent() {
    let split = both_encodings("python-delta", "{}");
    assert!(split.rejected.is_empty() && split.discarded.is_empty(), "{}", split.rejected.body());
    for metric in ["orders_placed", "cpu_utilization_ratio"] {
        assert!(samples(&split).iter().any(|line| line.starts_with(metric)), "{metric}");
    }
    assert!(both_encodings("python-delta", "delta: store").rejected.is_empty());

    let split = Setup::new("delta: store").run(&json::to_protobuf(&file("spec-example.json"), 1 << 20).unwrap()).unwrap();
    let lines: Vec<_> = samples(&split).iter().map(|line| line.replace("1544712660300", "T").replace("job=my.service,", "")).collect();
    assert_eq!(lines[0], "my_counter_total{my_counter_attr=some value} 5 @T since T");
    assert!(lines[6].ends_with("(schema 0 count 3 sum 10 zero 1<=1e-128 +[(3, 2)] -[] le[] gauge) @T since T"), "{lines:?}");
    assert_eq!(metadata(&split)[..2], ["# my_counter_total unknown [] I am a Counter", "# my_gauge_ratio gauge [] I am a Gauge"]);
}
