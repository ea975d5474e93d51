//! Seeded property tests of both decoders. Protobuf is written by prost, from declarations that share nothing with the decoder.

use super::*;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use prost::Message;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Message)]
struct Text {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Text>,
}

#[derive(Clone, PartialEq, Message)]
struct HistogramPoint {
    #[prost(fixed64, tag = "3")]
    time: u64,
    #[prost(fixed64, tag = "4")]
    count: u64,
    #[prost(double, optional, tag = "5")]
    sum: Option<f64>,
    #[prost(fixed64, repeated, tag = "6")]
    counts: Vec<u64>,
    #[prost(double, repeated, tag = "7")]
    bounds: Vec<f64>,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
}

/// Attributes, time in milliseconds, sum and bucket counts. The bounds are 0, 1, 2 and so on.
type Point = (BTreeMap<String, String>, u64, Option<f64>, Vec<u64>);

fn points() -> impl Strategy<Value = Vec<Point>> {
    let attributes = btree_map("[ab][._-][ab]", "[a-z\"\\\\é\n]{1,40}", 0..4);
    vec((attributes, 1..1u64 << 42, prop::option::of(prop::num::f64::NORMAL), vec(0..1u64 << 50, 1..5)), 1..5)
}

fn field(number: u8, message: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    prost::encode_length_delimiter(message.len(), &mut out).unwrap();
    [&out, message].concat()
}

/// Puts each message's own fields after its children, as protobuf allows.
fn by_prost(points: &[Point]) -> Vec<u8> {
    let encode = |(attributes, ms, sum, counts): &Point| {
        let pair = |(key, value): (&String, &String)| KeyValue { key: key.clone(), value: Some(Text { text: Some(value.clone()) }) };
        let (attributes, bounds) = (attributes.iter().map(pair).collect(), (0..counts.len() - 1).map(|i| i as f64).collect());
        let point =
            HistogramPoint { time: ms * 1_000_000, count: counts.iter().sum(), sum: *sum, counts: counts.clone(), bounds, attributes };
        field(1, &point.encode_to_vec())
    };
    let histogram: Vec<u8> = points.iter().flat_map(encode).chain([0x10, 2]).collect();
    field(1, &field(2, &field(2, &[field(9, &histogram), field(15, b"unknown"), field(1, b"h")].concat())))
}

fn by_json(points: &[Point], quotes_numbers: bool) -> Json {
    let number = |number: u64| if quotes_numbers { json!(number.to_string()) } else { json!(number) };
    let encode = |(pairs, ms, sum, counts): &Point| {
        let pairs: Vec<_> = pairs.iter().rev().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        json!({
            "attributes": attributes(&pairs), "timeUnixNano": number(ms * 1_000_000), "sum": sum, "count": number(counts.iter().sum()),
            "bucket_counts": counts.iter().copied().map(number).collect::<Json>(), "explicitBounds": Vec::from_iter(0..counts.len() - 1),
        })
    };
    request(&[], &[metric("h", "histogram", points.iter().map(encode).collect())])
}

fn expected(point: &Point) -> Vec<String> {
    let (attributes, ms, sum, counts) = point;
    let mut joined: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    attributes.iter().for_each(|(key, value)| joined.entry(key.replace(['.', '-'], "_")).or_default().push(value));
    let labels: Vec<_> = joined.iter().map(|(name, values)| format!("{name}={}", values.join(";"))).collect();
    let line = |suffix: &str, le: Option<String>, value: f64| {
        let labels: Vec<_> = labels.iter().cloned().chain(le.map(|le| format!("le={le}"))).collect();
        format!("h_{suffix}{{{}}} {value} @{ms}", labels.join(","))
    };
    let up_to = |last: usize| counts[..=last].iter().sum::<u64>() as f64;
    let le = |i: usize| if i + 1 == counts.len() { "+Inf".to_owned() } else { i.to_string() };
    let totals = sum.map(|sum| line("sum", None, sum)).into_iter().chain([line("count", None, up_to(counts.len() - 1))]);
    totals.chain((0..counts.len()).map(|i| line("bucket", Some(le(i)), up_to(i)))).collect()
}

/// A request with every shape of point and every type of value.
fn everything() -> Json {
    let values =
        json!([{"intValue": 1}, {"doubleValue": 0.5}, {"bytesValue": "aGk="}, {"kvlistValue": {"values": attributes(&[("k", "v")])}}]);
    let side = json!({"offset": -3, "bucketCounts": [1, 0, 0, 0, 2]});
    let exemplar = json!({"asDouble": 1, "traceId": "ab".repeat(16), "filteredAttributes": attributes(&[("u", "v")])});
    let point = json!([{
        "attributes": [{"key": "a", "value": {"arrayValue": {"values": values}}}], "asInt": 4, "count": 6, "sum": 2, "scale": 9,
        "positive": side, "negative": side, "bucketCounts": [2, 4], "explicitBounds": [1], "exemplars": [exemplar],
        "quantileValues": [{"quantile": 1, "value": 2}],
    }]);
    let metrics = ["gauge", "sum", "histogram", "exponentialHistogram", "summary"].map(|shape| metric(shape, shape, point.clone()));
    request(&[("service.name", "s"), ("a.b", "c")], &metrics)
}

fn damage(bytes: &mut Vec<u8>, edits: &[(Index, u8)], is_cut: bool) {
    for (at, byte) in edits {
        *at.get_mut(bytes) = *byte;
    }
    if is_cut {
        bytes.truncate(edits[0].0.index(bytes.len()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(4318), ..ProptestConfig::default() })]

    #[test]
    fn both_encodings_give_the_series_of_a_model(points in points(), quotes_numbers: bool) {
        let (setup, expected) = (Setup::new("{}"), points.iter().flat_map(expected).collect::<Vec<_>>());
        prop_assert_eq!(&samples(&setup.run(&by_prost(&points)).unwrap()), &expected);
        prop_assert_eq!(&samples(&setup.json(&by_json(&points, quotes_numbers))), &expected);
    }

    /// `run` reads the rows as a shard does, and the cache holds the series of the intact request.
    #[test]
    fn damaged_protobuf_is_rejected_or_gives_valid_rows(edits in vec(any::<(Index, u8)>(), 1..4), is_native: bool, is_cut in prop::bool::weighted(0.1)) {
        let setup = Setup::new(&format!("{{promote_scope_metadata: true, convert_histograms_to_nhcb: {is_native}}}"));
        let mut message = protobuf(&everything());
        prop_assert!(setup.run(&message).unwrap().rejected.is_empty());
        damage(&mut message, &edits, is_cut);
        if let Ok(split) = setup.run(&message) {
            prop_assert!(samples(&split).len() >= split.samples as usize);
        }
    }

    #[test]
    fn damaged_json_is_rejected_or_gives_well_formed_protobuf(edits in vec((any::<Index>(), 0x20..0x7fu8), 1..3), is_cut in prop::bool::weighted(0.1)) {
        let mut body = everything().to_string().into_bytes();
        damage(&mut body, &edits, is_cut);
        if let Ok(message) = json::to_protobuf(&body, 1 << 20) {
            prop_assert_eq!(Setup::new("{}").run(&message).err(), None);
        }
    }
}
