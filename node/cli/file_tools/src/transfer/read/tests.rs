use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Span};
use model::{FloatHistogram, Labels, MatchOp};
use serde_json::json;

use super::*;
use crate::transfer::mock::{generator, printed};
use exchange::chunk::Samples;

#[test]
fn the_parts_of_a_piece_have_each_metric_once_whatever_is_listed_and_their_selectors_stay_short() {
    let mut below = generator(1);
    let words = ["node_", "kube_", "a", "ab", ".", "-", "|", "\n", "ü", "😀", "\\", "]", "_total"];
    let names: BTreeSet<String> = (0..3000).map(|_| (0..=below(6)).map(|_| words[below(words.len())]).collect()).collect();
    let listed: BTreeSet<String> = names.iter().filter(|_| below(10) > 0).cloned().collect();
    let all = Piece::new(vec![Matcher::new(METRIC_NAME, MatchOp::Regex, "(?s:.+)").unwrap()], 0..=0);
    let MetricPieces { known, rest } = all.by_metric(&listed).unwrap();
    assert!(known.iter().filter_map(Piece::metric).eq(listed.iter().map(String::as_str)));
    assert!(rest.len() > 3 && rest.iter().all(|piece| piece.selector().len() < 12_000));
    let sent: Vec<_> = rest.iter().map(|piece| Piece::new(promql::parse_selector(&piece.selector()).unwrap(), 0..=0)).collect();
    for name in &names {
        assert_eq!(sent.iter().filter(|piece| piece.allows(METRIC_NAME, name)).count(), usize::from(!listed.contains(name)), "{name:?}");
    }
}

fn histogram(schema: i32, offset: i32, counts: &[f64]) -> FloatHistogram {
    let positive_spans = vec![Span { offset, length: counts.len() as u32 }];
    FloatHistogram { schema, positive_spans, positive_buckets: counts.to_vec(), count: counts.iter().sum(), ..FloatHistogram::default() }
}

/// Returns what is left of one series' histograms after the query API.
fn through_query(all: Vec<FloatHistogram>) -> Vec<FloatHistogram> {
    let (count, labels) = (all.len(), Labels::from_pairs([(METRIC_NAME, "h")]));
    let data = json!({"result": [printed(&labels, &Samples { floats: Vec::new(), histograms: (0..).zip(all).collect() })]});
    let (mut rebuilt, mut lost) = (Vec::new(), 0);
    for found in Answer::of_query(serde_json::from_value(data).unwrap(), &(0..=i64::MAX)).found {
        match found {
            Found::Series(series) => rebuilt.extend(series.samples().unwrap().histograms.into_iter().map(|(_, one)| one)),
            Found::LostHistograms { samples, .. } => lost += samples as usize,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(rebuilt.len() + lost, count);
    rebuilt
}

#[test]
fn exponential_histograms_keep_their_schema_their_buckets_and_their_resets() {
    let text = |histogram: &FloatHistogram| {
        let mut out = Vec::new();
        histogram.write_json(&mut out);
        String::from_utf8(out).unwrap()
    };
    for seed in 0..300 {
        let mut below = generator(seed);
        let (schema, offset) = (below(13) as i32 - 4, below(12) as i32 - 6);
        let mut generate = |zero_count: usize| {
            let mut counts = || [0; 3].map(|_| below(3) as f64 / 2.0);
            let (positive, negative) = (histogram(schema, offset, &counts()), histogram(schema, -offset, &counts()));
            let (zero_count, count) = (zero_count as f64, zero_count as f64 + positive.count + negative.count);
            let (negative_spans, negative_buckets) = (negative.positive_spans, negative.positive_buckets);
            FloatHistogram { negative_spans, negative_buckets, zero_threshold: 1e-128, zero_count, count, sum: 0.1, ..positive }
        };
        let all = Vec::from([0, 1, 1, 0, 0, 2].map(&mut generate));
        let rebuilt = through_query(all.clone());
        assert_eq!(rebuilt.iter().map(text).collect::<Vec<_>>(), all.iter().map(text).collect::<Vec<_>>(), "{seed}");
        assert!(rebuilt.iter().all(|one| one.schema == schema || one.count == one.zero_count), "{seed}");
        for (own, original) in rebuilt.windows(2).zip(all.windows(2)) {
            assert_eq!(own[1].detect_reset(&own[0]), original[1].detect_reset(&original[0]), "{seed}");
        }
    }
}

#[test]
fn histograms_that_may_have_custom_buckets_are_not_rebuilt() {
    let custom =
        |counts: &[f64]| FloatHistogram { custom_values: [0.25, 0.5, 1.0, 2.5].into(), ..histogram(CUSTOM_BUCKETS_SCHEMA, 0, counts) };
    for counts in [[0.0; 5], [0.0, 1.0, 2.0, 0.0, 0.0], [1.0, 0.0, 0.0, 0.0, 0.0], [0.0, 0.0, 0.0, 1.0, 1.0]] {
        assert!(through_query(vec![custom(&counts)]).is_empty(), "{counts:?}");
    }
    assert_eq!(through_query(vec![histogram(3, 0, &[0.0]), histogram(3, 0, &[1.0])]).len(), 2);
    assert_eq!(through_query(vec![custom(&[0.0, 1.0]), custom(&[1.0, 1.0]), histogram(3, 0, &[1.0])]).len(), 1);
}

#[test]
fn remote_read_keeps_all_of_a_histogram() {
    let gauge = FloatHistogram { counter_reset_hint: model::histogram::CounterResetHint::Gauge, ..histogram(-2, 3, &[0.5, 0.0, 2.0]) };
    let custom = FloatHistogram { custom_values: [0.25, 7.0].into(), ..histogram(CUSTOM_BUCKETS_SCHEMA, 1, &[5.0, 2.0]) };
    for original in [gauge, custom, FloatHistogram { zero_count: 2.0, count: 6.0, zero_threshold: 0.5, ..histogram(3, 1, &[3.0, 1.0]) }] {
        assert_eq!(format!("{:?}", answer::from_wire(proto::histogram::to_wire(0, &original))), format!("{original:?}"));
    }
}

#[test]
fn limits_are_told_from_load_and_from_other_errors() {
    let is_limit = |status: u16, message: &str| {
        RequestError::Status { status: status.try_into().unwrap(), message: message.to_owned(), retry_after: None }.is_limit()
    };
    assert!(is_limit(400, "the query hit the max number of chunks limit while fetching chunks from store-gateways for {job=\"queue\"}"));
    assert!(is_limit(400, "exceeded sample limit (5)") && is_limit(503, "query timed out in expression evaluation"));
    assert!(is_limit(413, "response larger than the max message size") && is_limit(504, "") && is_limit(422, "query needs more memory"));
    assert!(!is_limit(429, "limit") && !is_limit(503, "resource limit reached") && !is_limit(503, "query timed out in query queue"));
    assert!(!is_limit(400, "parse error") && !is_limit(403, "limit") && !is_limit(422, "max concurrent data bytes limit exceeded"));
}
