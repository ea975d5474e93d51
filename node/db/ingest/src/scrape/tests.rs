//! Bodies go through a target into parts, which are rendered as lines of text.

mod bounds;
mod codec;
mod conformance;
mod histograms;
mod memory;
mod properties;

use super::*;
use crate::route::PartOutcome;
use crate::split::{SplitRequest, SplitRules};
use bytes::Bytes;
use model::hash::{fp128, placement_hash};
use model::sample::is_stale;
use model::{Generation, GenerationList, ShardId};
use relabel::RelabelRule;
use tsdb::record::{Item, Value};
use tsdb::rows::{Rows, labels_of};
use tsdb::verdict::{FirstError, PartVerdict, Refusal};

const HASH_KEY: u64 = 7;

fn rules(yaml: &str) -> Vec<RelabelRule> {
    yaml::from_slice(yaml.as_bytes()).unwrap()
}

fn job(samples: SampleRules) -> Arc<JobRules> {
    Arc::new(JobRules::new(&Job { samples, ..Job::default() }).unwrap())
}

/// A target with the label `job="j"`, whose slots are 1, 2, 3 and so on.
struct Target {
    series: TargetSeries,
    ingest_rules: Relabel,
    slot_ms: i64,
}

impl Target {
    fn new(settings: SampleRules) -> Self {
        let labels = [("job", "j"), ("__address__", "a:1")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self { series: TargetSeries::new(job(settings), &labels.into()), ingest_rules: Relabel::default(), slot_ms: 0 }
    }

    fn record(&mut self, body: Option<(&[u8], Protocol)>, place: Place) -> Option<Recorded> {
        let body = body.map(|(bytes, protocol)| Body { bytes: Bytes::copy_from_slice(bytes), protocol });
        let (duration, timeout) = (Duration::from_millis(500), Duration::from_secs(10));
        let attempt = Attempt { slot_ms: self.slot_ms + 1, duration, timeout, is_too_large: body.is_none(), body };
        let workspace = WorkspaceRules { admit: AdmitLimits::new(0), relabel: &self.ingest_rules, hash_key: HASH_KEY };
        self.series.scan(&workspace, &attempt, place).inspect(|_| self.slot_ms += 1)
    }

    fn scrape(&mut self, body: impl AsRef<[u8]>, protocol: Protocol) -> Recorded {
        self.record(Some((body.as_ref(), protocol)), Place::Worker).unwrap()
    }

    /// Scrapes valid text, and returns the lines without the report series.
    fn text(&mut self, body: &str) -> Vec<String> {
        let (batch, error) = self.scrape(body, if body.ends_with("# EOF\n") { Protocol::OpenMetrics1 } else { Protocol::Text0 });
        assert_eq!(error, None);
        samples(&batch)
    }

    fn error(&mut self, body: &str) -> BodyError {
        self.scrape(body, Protocol::Text0).1.expect("the body is dropped")
    }
}

fn split(batch: &Batch, shards: u64, has_all_labels: bool) -> SplitRequest {
    let generation = Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: (1..=shards).map(ShardId).collect() };
    let (admit, generations) = (AdmitLimits::new(0), GenerationList::new(vec![generation]).unwrap());
    batch.split(&SplitRules::new(&admit, &generations, HASH_KEY), has_all_labels).unwrap()
}

/// One line for each row, in the order of the parts.
fn render(request: &SplitRequest) -> Vec<String> {
    let mut lines = Vec::new();
    for row in request.parts.iter().flat_map(|part| Rows::new(&part.rows)).map(Result::unwrap) {
        let labels = labels_of(row.labels).unwrap();
        assert_eq!((row.fp128, row.placement), (fp128(&labels, HASH_KEY), placement_hash(&labels, HASH_KEY)), "{labels}");
        let others: Vec<_> = labels.iter().filter(|(name, _)| *name != "__name__").map(|(name, value)| format!("{name}={value}")).collect();
        let mut line = format!("{}{{{}}}", labels.metric_name(), others.join(","));
        for sample in row.samples() {
            let value = if is_stale(sample.value) { "stale".to_owned() } else { sample.value.to_string() };
            line += &format!(" {value} @{}", sample.timestamp_ms);
        }
        let visit = |item: Item<'_>, _| match item {
            Item::Sample(record) => match record.value {
                Value::Histogram(histogram) => line += &format!(" schema {} {histogram} @{}", histogram.schema, record.timestamp_ms),
                Value::Float(_) => panic!("a float with a start"),
            },
            Item::Exemplar(it) => line += &format!(" # {} {} @{}", labels_of(it.labels).unwrap(), it.value, it.timestamp_ms),
        };
        row.records(visit).unwrap();
        lines.push(line);
    }
    lines
}

fn is_report(line: &str) -> bool {
    line.starts_with("up{") || line.starts_with("scrape_")
}

fn samples(batch: &Batch) -> Vec<String> {
    render(&split(batch, 1, true)).into_iter().filter(|line| !is_report(line)).collect()
}

/// The values of `up`, the duration, the samples before and after relabeling, the added series, and the extra series.
fn reports(batch: &Batch) -> String {
    let lines = render(&split(batch, 1, true));
    lines.iter().filter(|line| is_report(line)).map(|line| line.split(' ').nth(1).unwrap()).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_series_gets_one_stale_marker_when_it_ends() {
    let mut target = Target::new(SampleRules::default());
    assert_eq!(target.text("a 1\nb{c=\"d\"} 2\n"), ["a{job=j} 1 @1", "b{c=d,job=j} 2 @1"]);
    assert_eq!(target.text("b{ c=\"d\", } 3\n"), ["b{c=d,job=j} 3 @2", "a{job=j} stale @2"], "another spelling is the same series");
    assert_eq!(target.text("b{ c=\"d\", } 4\n"), ["b{c=d,job=j} 4 @3"]);
    let end = target.series.end(4);
    assert_eq!((samples(&end), reports(&end)), (vec!["b{c=d,job=j} stale @4".to_owned()], ["stale"; 5].join(" ")));
}

#[test]
fn a_label_value_may_have_a_line_break_and_a_nul_ends_the_body() {
    let mut target = Target::new(SampleRules::default());
    for slot in 1..=2 {
        assert_eq!(target.text("a{b=\"c\nd\"} 1\n\0e"), [format!("a{{b=c\nd,job=j}} 1 @{slot}")]);
    }
    assert_eq!(target.error("a{b=\"c\nd\"} 1\ne f\n").without_body(), "line 3: expected a value at column 3");
}

#[test]
fn a_failed_scrape_ends_all_series_and_writes_the_report() {
    let mut target = Target::new(SampleRules { extra_scrape_metrics: true, samples_max: 9, ..SampleRules::default() });
    let (first, _) = target.record(None, Place::Reactor).unwrap();
    assert_eq!((samples(&first).len(), reports(&first).as_str()), (0, "0 0.5 0 0 0 10 9 -1"));
    assert_eq!(reports(&target.scrape("a 1\nb 1\n", Protocol::Text0).0), "1 0.5 2 2 2 10 9 8");
    let (batch, error) = target.scrape("a 2\nb secret\n", Protocol::Text0);
    assert_eq!(samples(&batch), ["a{job=j} stale @3", "b{job=j} stale @3"]);
    assert_eq!(reports(&batch), "0 0.5 1 1 0 10 9 13");
    assert_eq!(error.as_ref().unwrap().to_string(), "line 2: expected a value at column 3, found \"secret\"");
    assert_eq!(error.unwrap().without_body(), "line 2: expected a value at column 3");
    assert!(samples(&target.record(None, Place::Reactor).unwrap().0).is_empty());
    assert_eq!(reports(&target.scrape("a 1\nb 1\n", Protocol::Text0).0), "1 0.5 2 2 0 10 9 8", "the series are not new");
    let (empty, error) = target.scrape("", Protocol::OpenMetrics1);
    assert_eq!((samples(&empty).len(), reports(&empty).as_str(), error), (2, "1 0.5 0 0 0 10 9 0", None));
}

#[test]
fn clashing_labels_are_renamed_unless_they_are_honored() {
    let body = "a{job=\"x\",exported_job=\"y\"} 1\nb{job=\"\"} 1\n";
    let renamed = Target::new(SampleRules::default()).text(body);
    assert_eq!(renamed, ["a{exported_exported_job=x,exported_job=y,job=j} 1 @1", "b{job=j} 1 @1"]);
    let honored = Target::new(SampleRules { honor_labels: true, ..SampleRules::default() }).text(body);
    assert_eq!(honored, ["a{exported_job=y,job=x} 1 @1", "b{} 1 @1"]);
}

#[test]
fn series_with_timestamps_get_markers_only_if_they_are_tracked() {
    for (honor_timestamps, track_timestamps_staleness, time, markers) in [(true, false, 9, 0), (true, true, 9, 1), (false, false, 1, 1)] {
        let mut target = Target::new(SampleRules { honor_timestamps, track_timestamps_staleness, ..SampleRules::default() });
        assert_eq!(target.text("a 1 9\n"), [format!("a{{job=j}} 1 @{time}")]);
        assert_eq!(target.text("# none\n").len(), markers);
    }
}

#[test]
fn the_first_sample_of_a_series_and_timestamp_stands() {
    let mut target = Target::new(SampleRules { relabel: rules("[{action: labeldrop, regex: x}]"), ..SampleRules::default() });
    for slot in 1..=2 {
        let (batch, _) = target.scrape("a 1\na 2\nb{x=\"1\"} 3\nb{x=\"2\"} 4\nc 5 8\nc 6 9\nc 7 9\nup 7\n", Protocol::Text0);
        let expected = [&format!("a{{job=j}} 1 @{slot}"), &format!("b{{job=j}} 3 @{slot}"), "c{job=j} 5 @8", "c{job=j} 6 @9"];
        assert_eq!(samples(&batch), expected);
        assert!(reports(&batch).starts_with("0.5 8 8 ") && reports(&batch).ends_with(" 7"), "{}", reports(&batch));
    }
    assert_eq!(target.text("b{x=\"2\"} 4\n"), ["b{job=j} 4 @3", "a{job=j} stale @3"]);
}

#[test]
fn markers_hit_the_series_as_stored_after_both_kinds_of_relabeling() {
    let relabel = rules("[{source_labels: [__name__], regex: b|up, action: drop}, {source_labels: [x], target_label: y}]");
    let external_labels = [("site", "s"), ("x", "outer")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let mut target = Target::new(SampleRules { relabel, external_labels, ..SampleRules::default() });
    let ingest = "[{source_labels: [__name__], regex: c, action: drop}, {source_labels: [y, site], regex: (.+;.+), target_label: z}]";
    target.ingest_rules = Relabel::new(&rules(ingest)).unwrap();
    let body = "a{x=\"1\"} 1\nb 2\nc 3\n";
    let (batch, _) = target.scrape(body, Protocol::Text0);
    assert_eq!(samples(&batch), ["a{job=j,site=s,x=1,y=1,z=1;s} 1 @1"]);
    assert_eq!((reports(&batch).as_str(), split(&batch, 1, false).discarded), ("1 0.5 3 2 2", vec![("relabel", 1)]));
    target.ingest_rules = Relabel::default();
    let expected = ["a{job=j,site=s,x=1,y=1} 1 @2", "c{job=j,site=s,x=outer} 3 @2", "a{job=j,site=s,x=1,y=1,z=1;s} stale @2"];
    assert_eq!(target.text(body), expected);
    target.series.set_rules(job(SampleRules::default()));
    let lines = render(&split(&target.scrape("a 1\n", Protocol::Text0).0, 1, true));
    assert_eq!(lines.iter().filter(|line| line.contains("site=s") && line.contains("stale")).count(), 7, "{lines:?}");
}

#[test]
fn an_exceeded_limit_drops_the_scrape() {
    let default = SampleRules::default;
    let body = "first 1\n{\"se.cond\",long_label=\"a long value\"} 1\nthird 1\n";
    for (settings, message) in [
        (SampleRules { samples_max: 2, ..default() }, "sample limit exceeded"),
        (SampleRules { labels_max: 2, ..default() }, "line 2: label_limit of 2 exceeded"),
        (SampleRules { label_name_bytes_max: 9, ..default() }, "line 2: label_name_length_limit of 9 exceeded"),
        (SampleRules { label_value_bytes_max: 11, ..default() }, "line 2: label_value_length_limit of 11 exceeded"),
        (SampleRules { legacy_names: true, ..default() }, "line 2: invalid metric name or label names"),
        (SampleRules { relabel: rules("[{action: labelkeep, regex: job}]"), ..default() }, "line 1: missing metric name (__name__ label)"),
    ] {
        let (batch, error) = Target::new(settings).scrape(body, Protocol::Text1);
        assert_eq!((error.unwrap().without_body().as_str(), samples(&batch).len()), (message, 0));
    }
    let exact = SampleRules { samples_max: 3, labels_max: 3, label_name_bytes_max: 10, label_value_bytes_max: 12, ..default() };
    assert_eq!(Target::new(exact).text(body).len(), 3);
    assert_eq!(reports(&Target::new(SampleRules { samples_max: 1, ..default() }).scrape(body, Protocol::Text1).0), "0 0.5 3 3 0");
}

#[test]
fn what_the_workspace_refuses_is_reported_with_each_scrape() {
    let mut target = Target::new(SampleRules::default());
    for _ in 0..2 {
        let (batch, error) = target.scrape("a{__tenant__=\"x\"} 1\nb 1\n", Protocol::Text0);
        let request = split(&batch, 2, false);
        assert_eq!((error, request.samples, request.discarded), (None, 6, vec![("label_invalid", 1)]));
        assert!(request.rejected.body().ends_with("reserved label __tenant__"));
    }
    assert_eq!(target.text("b 1\n"), ["b{job=j} 1 @3"]);
}

#[test]
fn known_series_go_without_labels_and_a_batch_fits_any_shard_map() {
    let mut target = Target::new(SampleRules::default());
    let body: String = (0..3000).map(|n| format!("metric{{number=\"{n}\"}} {n}\n")).collect();
    assert!(target.record(Some((body.as_bytes(), Protocol::Text0)), Place::Reactor).is_none(), "many new series need a worker");
    target.text(&body);
    let catalog = Arc::clone(&target.series.catalog);
    let (batch, _) = target.record(Some((body.as_bytes(), Protocol::Text0)), Place::Reactor).unwrap();
    assert!(Arc::ptr_eq(&catalog, &target.series.catalog));
    assert!(catalog.labels.compressed_bytes() < 16 * 3000, "{}", catalog.labels.compressed_bytes());
    target.text("other 1\n");
    let bare = split(&batch, 3, false);
    assert_eq!((bare.parts.len(), bare.samples), (3, 3005));
    assert!(bare.parts.iter().flat_map(|part| Rows::new(&part.rows)).all(|row| row.unwrap().labels.is_empty()));
    let sorted = |shards| render(&split(&batch, shards, true)).into_iter().collect::<std::collections::BTreeSet<_>>();
    assert_eq!((sorted(5).len(), sorted(5)), (3005, sorted(1)));
}

#[test]
fn metadata_is_sent_when_it_changes_and_after_an_interval() {
    let mut target = Target::new(SampleRules::default());
    let mut sent = |help: &str, pause_ms| {
        target.slot_ms += pause_ms;
        let body = format!("# TYPE a_bytes counter\n# UNIT a_bytes bytes\n# HELP a_bytes {help}\na_bytes_total 1\n# EOF\n");
        split(&target.scrape(body, Protocol::OpenMetrics1).0, 1, false).metadata
    };
    assert_eq!([sent("x", 0), sent("x", 0), sent("y", 0), sent("y", 0), sent("y", METADATA_INTERVAL_MS)], [1, 0, 1, 0, 1]);
    target.record(None, Place::Worker);
    let [metric, metric_type, help, unit] = ["a_bytes", "counter", "y", "bytes"].map(str::to_owned);
    assert_eq!(*target.series.metadata(), [FamilyMetadata { metric, metric_type, help, unit }]);
    let mut sibling =
        Target { series: TargetSeries::new(Arc::clone(&target.series.rules), &LabelSet::new()), ..Target::new(SampleRules::default()) };
    sibling.text("# TYPE a_bytes counter\n# UNIT a_bytes bytes\n# HELP a_bytes y\na_bytes_total 2\n# EOF\n");
    assert!(Arc::ptr_eq(&sibling.series.metadata(), &target.series.metadata()));
}

#[test]
fn the_metadata_of_the_previous_body_changes_no_result() {
    let (a, b) = ("# HELP a One.\n# TYPE a histogram\na_bucket{le=\"1\"} 1\n", "# TYPE b gauge\nb{le=\"1\"} 1.5\n");
    let texts = [
        format!("{a}{b}"),
        format!("{a}# a comment\n{b}"),
        format!("{a} {b}"),
        format!("{b}{a}"),
        format!("{a}{b}").replace("gauge", "histogram"),
        format!("{a}{b}").replace("gauge", "info"),
        format!("{a}{b}# EOF\n"),
        format!("{a}# EOF\n# TYPE b gauge\n"),
        format!("{a}# EOF\n"),
        "b 1\n".to_owned(),
    ];
    let bodies = || texts.iter().flat_map(|text| [Protocol::Text0, Protocol::OpenMetrics1].map(|protocol| (text, protocol)));
    let result = |target: &mut Target, (text, protocol)| {
        target.slot_ms = 10;
        let (batch, error) = target.scrape(text, protocol);
        // Stale markers and the metadata after a failure do depend on the previous body.
        let mut lines = samples(&batch);
        lines.retain(|line| !line.contains("stale"));
        (lines, error.is_none().then(|| target.series.metadata()), error)
    };
    for (previous, next) in bodies().flat_map(|previous| bodies().map(move |next| (previous, next))) {
        let mut target = Target::new(SampleRules::default());
        target.scrape(previous.0, previous.1);
        assert_eq!(result(&mut target, next), result(&mut Target::new(SampleRules::default()), next), "{previous:?} {next:?}");
    }
}

#[test]
fn an_exemplar_without_a_timestamp_gets_that_of_its_sample() {
    let mut target = Target::new(SampleRules::default());
    for slot in 1..=2 {
        let found = target.text("a_total 1 # {id=\"x\"} 2\nb_total 1 # {id=\"y\"} 3 0.004\n# EOF\n");
        assert_eq!(found[0], format!("a_total{{job=j}} 1 @{slot} # {{id=\"x\"}} 2 @{slot}"));
        assert_eq!(found[1], format!("b_total{{job=j}} 1 @{slot} # {{id=\"y\"}} 3 @4"));
    }
}

#[test]
fn c6_duplicates_of_a_slot_are_no_error_but_other_refusals_are() {
    let accepted = |rejected| {
        let first_error = Some(FirstError { ordinal: 0, kind: Refusal::Duplicate, labels: "{}".to_owned(), timestamp_ms: 1 });
        let mut outcome = PartOutcome::Final(PartVerdict { rejected, first_error, ..PartVerdict::default() });
        outcome.accept_duplicates();
        let PartOutcome::Final(verdict) = outcome else { panic!("{outcome:?}") };
        (verdict.unchanged, verdict.rejected_total(), verdict.first_error.map(|error| error.kind))
    };
    assert_eq!([accepted([0, 0, 0, 5]), accepted([0, 2, 0, 5])], [(5, 0, None), (5, 2, Some(Refusal::TooOld))]);
}
