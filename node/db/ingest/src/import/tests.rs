use super::*;
use exchange::chunk::Encoder as ChunkEncoder;
use exchange::frame::write_series;
use flate2::write::GzEncoder;
use meta::retention::{DAY_MS, RetentionRecord, RetentionRule, StoredMatcher};
use meta::state::{GenerationRecord, WorkspaceRecord};
use model::histogram::{CounterResetHint, Span};
use model::{FloatHistogram, Labels, Matcher, Sample};
use relabel::LazyRelabel;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write;
use tsdb::chunk::{PageCoder, Samples};
use tsdb::import::Batch;
use tsdb::record::{Record, Value};

const NOW_MS: i64 = 20_000 * DAY_MS + 12 * 3_600_000;

fn plan(change: impl FnOnce(&mut WorkspaceRecord)) -> Plan {
    let limits = json!({"version": 0, "out_of_order_window_ms": 0, "late_window_ms": 0, "retention_ms": 30 * DAY_MS, "exemplars_max": 0});
    let generations = json!([{"generation": 1, "rev": 1, "from_ms": i64::MIN, "shards": [1]}]);
    let record =
        json!({"id": "w", "created_ms": 0, "placement_key": 7, "generations": generations, "decided_rev": 1, "limits": limits, "tags": {}});
    let mut record: WorkspaceRecord = serde_json::from_value(record).unwrap();
    change(&mut record);
    let relabel = Arc::new(LazyRelabel::new(record.service.ingest.write_relabel_configs.clone()));
    let workspace = Arc::new(Workspace { generations: record.generation_list(), record, relabel });
    Plan { workspace, scope: Scope::default(), is_backlog: false, ha_replica: None, now_ms: NOW_MS, confirmed_ms: Some(NOW_MS) }
}

#[derive(Debug, Default)]
struct Output {
    batches: Vec<Routed>,
    summary: Summary,
    steps: usize,
    error: Option<ImportError>,
}

impl Output {
    fn take(&mut self, plan: &Plan, feed: &mut impl Feed) {
        loop {
            let mut encoder = Encoder::new(plan).unwrap();
            let has_more = feed.feed(&mut encoder);
            let encoded = encoder.finish();
            self.batches.extend(encoded.batches);
            self.summary.add(encoded.summary);
            self.steps += 1;
            if has_more != Ok(true) {
                self.error = self.error.take().or(has_more.err());
                return;
            }
        }
    }

    fn of(plan: &Plan, mut feed: impl Feed) -> Self {
        let mut output = Self::default();
        output.take(plan, &mut feed);
        output
    }

    /// The samples by shard and series.
    fn samples(&self) -> BTreeMap<(u64, String), Samples> {
        let mut found: BTreeMap<_, Samples> = BTreeMap::new();
        for routed in &self.batches {
            for series in Batch::read(&routed.batch).unwrap().series {
                let samples = found.entry((routed.shard.0, tsdb::rows::labels_of(series.labels).unwrap().to_string())).or_default();
                series.pages.iter().for_each(|page| page.decode(&mut PageCoder::default(), samples).unwrap());
            }
        }
        found
    }

    fn times(&self) -> Vec<(u64, String, Vec<i64>)> {
        self.samples().into_iter().map(|((shard, labels), samples)| (shard, labels, samples.ts)).collect()
    }
}

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn frames_of(series: &[(Pairs<'_>, &[i64])]) -> Vec<u8> {
    let mut body = Vec::new();
    for (labels, times) in series {
        let mut chunks = ChunkEncoder::default();
        times.iter().for_each(|t| chunks.push_float(*t, 1.0));
        write_series(&mut body, 0, labels.iter().copied(), &chunks.finish());
    }
    body
}

fn lines_of(plan: &Plan, options: LineOptions, bytes: &[u8], piece_bytes: usize) -> Output {
    let (mut lines, mut output) = (Lines::new(options), Output::default());
    for piece in bytes.chunks(piece_bytes) {
        lines.push(Bytes::copy_from_slice(piece));
        output.take(plan, &mut lines);
        if output.error.is_some() {
            return output;
        }
    }
    lines.close();
    output.take(plan, &mut lines);
    output
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

const M: &[(&str, &str)] = &[("__name__", "m")];
const M_TEXT: &str = "{__name__=\"m\"}";

#[test]
fn c8_samples_are_placed_by_generation_also_when_batches_are_encoded_again() {
    let times = [NOW_MS - 2 * DAY_MS, NOW_MS - 1001, NOW_MS - 1000, NOW_MS];
    let old = Output::of(&plan(|_| {}), Frames::new(frames_of(&[(M, &times)]).into()));
    assert_eq!((old.batches.len(), old.times()), (2, vec![(1, M_TEXT.to_owned(), times.to_vec())]));
    let newer = plan(|record| record.generations.push(GenerationRecord { generation: 2, rev: 2, from_ms: NOW_MS - 1000, shards: vec![2] }));
    let new = Output::of(&newer, Reencoded(old.batches));
    assert_eq!(new.times(), [(1, M_TEXT.to_owned(), times[..2].to_vec()), (2, M_TEXT.to_owned(), times[2..].to_vec())]);
}

#[test]
fn a_generated_retention_rule_refuses_samples_only_after_its_delay() {
    for (since_ms, kept) in [(NOW_MS - DAY_MS + 1, 2), (NOW_MS - DAY_MS, 1)] {
        let cost_plan = [("m".to_owned(), meta::cost_plan::PlannedMetric { since_ms, ..Default::default() })].into();
        let matchers = vec![StoredMatcher::from(&Matcher::equal("__name__", "m"))];
        let rule = RetentionRule { selector: "m".to_owned(), matchers, days: 1, cost_plan };
        let plan =
            plan(|record| record.service.retention_rules = vec![RetentionRecord { rule, set_ms: since_ms, deleted_before_ms: None }]);
        let output = Output::of(&plan, Frames::new(frames_of(&[(M, &[NOW_MS - 3 * DAY_MS, NOW_MS])]).into()));
        assert_eq!(output.times()[0].2.len(), kept);
    }
}

#[test]
fn every_sample_is_encoded_or_counted_with_its_reason() {
    let rule = |days| {
        let matchers = vec![StoredMatcher::from(&Matcher::equal("job", "short"))];
        RetentionRecord {
            rule: RetentionRule { selector: "{job=\"short\"}".to_owned(), matchers, days, cost_plan: [].into() },
            set_ms: 0,
            deleted_before_ms: None,
        }
    };
    let plan = plan(|record| {
        record.service.retention_rules = vec![rule(9), rule(2)];
        let rules = json!([{"action": "drop", "source_labels": ["job"], "regex": "noise"}, {"action": "labeldrop", "regex": "pod"}]);
        record.service.ingest.write_relabel_configs = serde_json::from_value(rules).unwrap();
    });
    let times = [i64::MIN, NOW_MS - 31 * DAY_MS, NOW_MS - 3 * DAY_MS, NOW_MS, NOW_MS + DAY_MS];
    let body = frames_of(&[
        (&[("pod", "x"), ("__name__", "m"), ("empty", ""), ("cluster", "c"), ("__replica__", "r")], &times[1..]),
        (&[("__name__", "m"), ("job", "short")], &times[2..4]),
        (&[("__name__", "m"), ("job", "noise")], &times[1..]),
        (&[("job", "a")], &times[3..]),
        (&[("__name__", "m"), ("a", "1"), ("a", "2")], &times[3..4]),
        (M, &times[..1]),
    ]);
    let output = Output::of(&plan, Frames::new(body.into()));
    let kept = |labels: &str, times: &[i64]| (1, format!("{{__name__=\"m\", {labels}}}"), times.to_vec());
    assert_eq!(output.times(), [kept("cluster=\"c\"", &times[2..4]), kept("job=\"short\"", &times[3..4])]);
    let Summary { dropped, refused, examples, .. } = &output.summary;
    let reasons = ["duplicate_label_names", "greater_than_max_sample_age", "missing_metric_name", "retention_rule", "too_far_in_future"];
    assert_eq!((*dropped, refused), (4, &reasons.into_iter().zip([1, 2, 2, 1, 1]).collect()));
    assert!(examples["retention_rule"].ends_with("older than the 2d of the retention rule {job=\"short\"}"), "{examples:?}");
    assert_eq!(output.summary.refused_within_retention().map(|(samples, _)| samples), Some(4));
}

#[test]
fn series_of_ha_replicas_are_marked() {
    let of = |cluster, replica| [("__name__", "m"), ("__replica__", replica), ("cluster", cluster)];
    let times: &[i64] = &[NOW_MS];
    let body = frames_of(&[(&of("c", "a"), times), (&of("c", "b"), times), (&of("d", "a"), times), (M, times)]);
    let marks = |plan: &Plan| -> Vec<_> {
        let output = Output::of(plan, Reencoded(Output::of(plan, Frames::new(body.clone().into())).batches));
        Batch::read(&output.batches[0].batch).unwrap().series.iter().map(|series| series.ha_replica).collect()
    };
    let mut current = plan(|_| {});
    let [Some(a), Some(b), Some(other), None] = marks(&current)[..] else { panic!("{:?}", marks(&current)) };
    assert!(a.cluster == b.cluster && a.replica != b.replica && a.cluster != other.cluster);
    current.ha_replica = Some("a".into());
    assert_eq!(marks(&current), [a, b, other, tsdb::import::HaReplica { cluster: None, ..a }].map(Some));
    assert_eq!(marks(&plan(|record| record.service.ingest.ha_deduplication = false)), [None; 4]);
}

#[test]
fn unordered_samples_are_sorted_and_histograms_validated() {
    let histogram = |timestamp_ms, length| {
        let (positive_spans, counter_reset_hint) = (vec![Span { offset: 0, length }], CounterResetHint::NotReset);
        let histogram =
            FloatHistogram { counter_reset_hint, count: 1.0, positive_spans, positive_buckets: vec![1.0], ..Default::default() };
        Record { timestamp_ms, start_ms: 0, value: Value::Histogram(Arc::new(histogram)) }
    };
    let floats = [(3, 1.0), (1, 2.0), (3, 1.0), (1, 5.0)].map(|(t, value)| Sample { timestamp_ms: NOW_MS + t, value }).to_vec();
    let records = vec![histogram(NOW_MS + 2, 1), histogram(NOW_MS + 4, 2), histogram(NOW_MS + 2, 1)];
    let series = Series { labels: Labels::from_pairs(M.iter().copied()), floats, records };
    let output = Output::of(&plan(|_| {}), source::Listed::new(vec![series], false));
    let samples = output.samples().into_values().next().unwrap();
    assert_eq!((samples.ts, samples.values), (vec![NOW_MS + 1, NOW_MS + 3], vec![2.0, 1.0]));
    assert!(
        matches!(&samples.records[..], [Record { value: Value::Histogram(h), .. }] if h.counter_reset_hint == CounterResetHint::Unknown)
    );
    assert_eq!((output.summary.present, output.summary.conflicting, output.summary.refused["histogram_invalid"]), (2, 1, 1));
}

#[test]
fn a_body_continues_where_a_step_ended_and_damage_is_named_by_its_position() {
    // Long labels on many days fill a step quickly.
    let (value, names) = ("x".repeat(2000), ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"]);
    let times: Vec<i64> = (0..25).rev().map(|day| NOW_MS - day * DAY_MS).collect();
    let mut body = Vec::new();
    for metric in names {
        let labels: Vec<_> = names.iter().map(|name| (*name, value.as_str())).chain([("__name__", metric)]).collect();
        body.extend(frames_of(&[(&labels, &times)]));
    }
    let offset = body.len();
    body.extend(frames_of(&[(M, &times)]));
    *body.last_mut().unwrap() ^= 1;
    let output = Output::of(&plan(|_| {}), Frames::new(body.into()));
    assert_eq!(output.steps, 2);
    assert_eq!(output.times().into_iter().map(|(.., times)| times).collect::<Vec<_>>(), vec![times; 10]);
    assert_eq!(output.error.unwrap().to_string(), format!("frame at byte {offset}: checksum mismatch"));
}

#[test]
fn lines_are_the_same_however_they_are_compressed_and_cut() {
    let line = |n: i64| format!("{{\"metric\":{{\"__name__\":\"m\",\"env\":\"x\"}},\"values\":[{n}],\"timestamps\":[{}]}}", NOW_MS + n);
    let text = format!("\u{feff}{}\r\n\n{}\n{}", line(1), line(2), line(3));
    let members = [gzip(&text.as_bytes()[..50]), gzip(&text.as_bytes()[50..])].concat();
    let expected = [(1, "{__name__=\"m\", env=\"prod\"}".to_owned(), vec![NOW_MS + 1, NOW_MS + 2, NOW_MS + 3])];
    let options = |is_gzip| LineOptions { is_gzip, extra_labels: vec![("env".to_owned(), "prod".to_owned())] };
    let plan = plan(|_| {});
    for (is_gzip, bytes) in [(false, text.clone().into_bytes()), (true, gzip(text.as_bytes())), (true, members)] {
        for piece_bytes in [1, 7, 1000] {
            let output = lines_of(&plan, options(is_gzip), &bytes, piece_bytes);
            assert_eq!((output.times(), &output.error), (expected.to_vec(), &None), "{is_gzip} {piece_bytes}");
        }
    }
    let compressed = gzip(text.as_bytes());
    for damaged in [&compressed[..compressed.len() - 9], &compressed[..compressed.len() - 1], text.as_bytes()] {
        assert!(matches!(lines_of(&plan, options(true), damaged, 1000).error, Some(ImportError::Gzip { .. })));
    }
    let output = lines_of(&plan, options(false), format!("{text}\n{{\"metric\":1}}\n").as_bytes(), 1000);
    assert_eq!((output.times(), output.error.unwrap().to_string()), (expected.to_vec(), "line 5: expected '{' at column 11".to_owned()));
}

#[test]
fn a_compressed_line_without_end_is_refused_at_the_limit() {
    let bomb = gzip(&vec![b' '; 1 << 20]).repeat(1000);
    let output = lines_of(&plan(|_| {}), LineOptions { is_gzip: true, ..LineOptions::default() }, &bomb, usize::MAX);
    assert_eq!(output.error.unwrap().to_string(), format!("line 1 is longer than {LINE_BYTES_MAX} bytes"));
}
