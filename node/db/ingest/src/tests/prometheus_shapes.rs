//! Requests as Prometheus's queue manager builds them: every sample, histogram and exemplar in a `TimeSeries` of its own.

use super::full::{NOW_MS, families, rows_of, split, split_2};
use super::wire::*;
use crate::admit::AdmitLimits;
use crate::decode::Version;
use crate::split::{SplitRules, Splitter};
use model::{Generation, GenerationList, ShardId};
use prost::Message;
use proto::prometheus::{Exemplar, Label};
use tsdb::metadata::MetricKind;
use tsdb::rows::Rows;

const SYMBOLS: [&str; 6] = ["", "__name__", "m", "trace_id", "x", "Help."];

fn label(name: &str, value: &str) -> Label {
    Label { name: name.into(), value: value.into() }
}

fn sample(timestamp: i64) -> Vec<Sample> {
    vec![Sample { value: 1.0, timestamp, start_timestamp: 0 }]
}

fn exemplar_2(labels_refs: &[u32], timestamp: i64) -> Vec<Exemplar2> {
    vec![Exemplar2 { labels_refs: labels_refs.to_vec(), value: 2.0, timestamp }]
}

/// Prometheus encodes the metadata field even if it knows none.
fn series_2() -> Series2 {
    Series2 { labels_refs: vec![1, 2], metadata: Some(Metadata2::default()), ..Series2::default() }
}

#[test]
fn several_time_series_of_one_label_set_become_rows_in_request_order() {
    let series_1 = || Series1 { labels: vec![label("__name__", "m")], ..Series1::default() };
    let histograms = vec![whole_histogram(NOW_MS + 1, 4)];
    let exemplars = vec![Exemplar { labels: vec![label("trace_id", "x")], value: 2.0, timestamp: NOW_MS }];
    let timeseries = vec![
        Series1 { samples: sample(NOW_MS), ..series_1() },
        Series1 { exemplars, ..series_1() },
        Series1 { histograms: histograms.clone(), ..series_1() },
        Series1 { samples: sample(NOW_MS + 2), ..series_1() },
    ];
    let one = split(Version::V1, &Request1 { timeseries, metadata: vec![] }.encode_to_vec()).unwrap();
    let timeseries = vec![
        Series2 { samples: sample(NOW_MS), ..series_2() },
        Series2 { exemplars: exemplar_2(&[3, 4], NOW_MS), ..series_2() },
        Series2 { histograms, ..series_2() },
        Series2 { samples: sample(NOW_MS + 2), ..series_2() },
    ];
    for request in [one, split_2(&SYMBOLS, timeseries)] {
        assert_eq!((request.rejected.body().as_str(), request.samples, request.exemplars_dropped), ("", 3, 0));
        let rows = rows_of(&request);
        let held: Vec<&str> = rows.iter().map(|row| row.strip_prefix("{__name__=\"m\"} ").unwrap()).collect();
        assert!(matches!(held[..], ["1@0", "#2{trace_id=\"x\"}@0", histogram, "1@2"] if histogram.starts_with("{count:17")), "{held:?}");
    }
}

#[test]
fn a_series_with_only_metadata_and_a_request_with_only_symbols_are_accepted() {
    let described = Series2 { metadata: Some(Metadata2 { r#type: 1, help_ref: 5, unit_ref: 0 }), ..series_2() };
    let request = split_2(&SYMBOLS, vec![described]);
    assert_eq!((request.rejected.body(), rows_of(&request)), (String::new(), vec![]));
    assert_eq!(families(&request), [("m".to_owned(), MetricKind::Counter, "Help.".to_owned(), String::new())]);
    // What remains of a retried request after `sample_age_limit` has removed all of its series.
    let request = split_2(&SYMBOLS, vec![]);
    assert!(request.rejected.is_empty() && request.parts.is_empty());
}

#[test]
fn every_exemplar_that_reaches_no_shard_is_counted() {
    let long = "y".repeat(3000);
    let symbols = [&SYMBOLS[..], &[long.as_str()]].concat();
    let alone = |refs: &[u32], timestamp| Series2 { exemplars: exemplar_2(refs, timestamp), ..series_2() };
    let valid = || alone(&[3, 4], NOW_MS);
    for (series, is_refused, why) in [
        (alone(&[3], NOW_MS), false, "a name without a value"),
        (alone(&[3, 99], NOW_MS), false, "an unknown symbol"),
        (alone(&[3, 4, 3, 2], NOW_MS), false, "a duplicate name"),
        (alone(&[0, 4], NOW_MS), false, "an empty name"),
        (alone(&[3, 6], NOW_MS), false, "too long"),
        (alone(&[3, 4], 0), false, "older than the retention"),
        (Series2 { labels_refs: vec![3, 4], ..valid() }, true, "a series without a metric name"),
        (Series2 { labels_refs: vec![1, 99], ..valid() }, true, "a series with an unknown symbol"),
    ] {
        let request = split_2(&symbols, vec![series, valid()]);
        assert_eq!((request.exemplars_dropped, !request.rejected.is_empty(), rows_of(&request).len()), (1, is_refused, 1), "{why}");
    }
}

#[test]
fn c8_an_exemplar_goes_to_the_shard_of_a_sample_with_its_timestamp() {
    let generation = |n: u64, from_ms, shards: &[u64]| Generation {
        generation: n,
        rev: n,
        from_ms,
        shards: shards.iter().copied().map(ShardId).collect(),
    };
    let generations = GenerationList::new(vec![generation(1, i64::MIN, &[7, 8]), generation(2, NOW_MS, &[7, 8, 9])]).unwrap();
    let admit = AdmitLimits::new(1);
    let values: Vec<String> = (0..30).map(|n| n.to_string()).collect();
    let symbols: Vec<String> = SYMBOLS.iter().map(|symbol| (*symbol).to_owned()).chain(values).collect();
    let placements = |fill: &dyn Fn(i64) -> Series2| {
        let of_value = |value| [NOW_MS - 1, NOW_MS].map(|timestamp| Series2 { labels_refs: vec![1, 2, 4, value], ..fill(timestamp) });
        let body = Request2 { symbols: symbols.clone(), timeseries: (6..36).flat_map(of_value).collect() }.encode_to_vec();
        let request = Splitter::default().split_decoded(Version::V2, &body, &SplitRules::new(&admit, &generations, 1)).unwrap();
        let ordinals = |rows| Rows::new(rows).map(|row| row.unwrap().ordinal).collect::<Vec<_>>();
        request.parts.iter().map(|part| (part.generation, part.shard, ordinals(&part.rows))).collect::<Vec<_>>()
    };
    let of_samples = placements(&|timestamp| Series2 { samples: sample(timestamp), ..series_2() });
    assert_eq!(of_samples.len(), 3);
    assert_eq!(placements(&|timestamp| Series2 { exemplars: exemplar_2(&[3, 4], timestamp), ..series_2() }), of_samples);
}
