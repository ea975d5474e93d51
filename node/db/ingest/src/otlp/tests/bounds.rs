//! Limits on size, nesting and amplification, and malformed bodies.

use super::*;

#[test]
fn a_small_request_that_stands_for_many_labels_exceeds_the_budget() {
    let (keys, value): (Vec<_>, _) = ((0..100).map(|i| format!("k{i}")).collect(), "v".repeat(200));
    let resource: Vec<_> = keys.iter().map(|key| (key.as_str(), value.as_str())).collect();
    let buckets = json!([{"explicitBounds": Vec::from_iter(0..200), "bucketCounts": vec![0; 201]}]);
    let far_apart = json!([{"asInt": 1}, {"asInt": 1, "timeUnixNano": 1u64 << 61}]);
    for message in [
        protobuf(&request(&resource, &[metric("m", "gauge", json!(vec![json!({"asInt": 1}); 200]))])),
        protobuf(&request(&resource, &[metric("m", "histogram", buckets)])),
        protobuf(&request(&[("service.name", "s"), ("a", "b")], &[metric("m", "gauge", far_apart)])),
        [0x0a, 0].repeat(30_000),
    ] {
        assert!(message.len() < 64 << 10);
        let split = Setup::new("promote_all_resource_attributes: true").split(&message, true);
        assert_eq!(split.err(), Some(OtlpError::TooManySeries { limit: 1 << 20 }));
    }
}

#[test]
fn malformed_json_is_named_with_its_field_and_position() {
    let point =
        |point: &str| format!(r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{{"sum":{{"dataPoints":[{point}]}}}}]}}]}}]}}"#);
    let deep = format!(r#"{{"attributes":[{{"value":{}"#, r#"{"arrayValue":{"values":["#.repeat(10_000));
    for (body, cause) in [
        (String::new(), "EOF while parsing"),
        ("[]".to_owned(), "expected an object with resourceMetrics"),
        ("{} {}".to_owned(), "trailing characters at line 1 column 4"),
        (r#"{"resourceMetrics":{}}"#.to_owned(), "expected a list for resourceMetrics"),
        (point(r#"{"timeUnixNano":-1}"#), "expected an unsigned 64-bit integer for timeUnixNano at line 1"),
        (point(r#"{"asInt":1.5}"#), "expected a 64-bit integer for asInt"),
        (point(r#"{"exemplars":[{"spanId":"lOLjdlcDo+E="}]}"#), "hexadecimal digits for spanId"),
        (point(&format!(r#"{{"asDouble":"{}"}}"#, "x".repeat(10_000))), "expected a number for asDouble"),
        (point(&deep), "recursion limit exceeded"),
    ] {
        let error = json::to_protobuf(body.as_bytes(), 1 << 20).unwrap_err().to_string();
        assert!(error.contains(cause) && error.len() < 400, "{cause}: {error}");
    }
    assert_eq!(json::to_protobuf(point(&["{}"; 1000].join(",")).as_bytes(), 100), Err(OtlpError::TooLarge { limit: 100 }));
    assert_eq!(json::to_protobuf("\u{feff}{\"later\":[[{}]],\"resourceMetrics\":null}\r\n".as_bytes(), 0), Ok(Vec::new()));
}

#[test]
fn malformed_protobuf_is_named_with_its_offset() {
    let error = Setup::new("{}").split(&[0x0a, 2, 0x12, 5], false).unwrap_err();
    assert_eq!(error.to_string(), "malformed OTLP request at byte 4: unexpected end of input");
}
