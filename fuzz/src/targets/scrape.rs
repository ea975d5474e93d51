//! The body of a scrape in each format. The input is a byte of options, which selects the format and the settings, and the body.

use super::split::{HASH_KEY, RELABELS, contents};
use crate::message::Message;
use crate::{NOW_MS, Target, with_options};
use ingest::admit::AdmitLimits;
use ingest::scrape::{JobRules, TargetSeries, WorkspaceRules};
use ingest::split::SplitRules;
use model::{Generation, GenerationList, ShardId};
use relabel::Relabel;
use scrape_config::job::{Job, Protocol, SampleRules};
use scrape_config::result::{Attempt, Body};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

pub(super) const TARGET: Target = Target { name: "scrape", check, seeds, words, heap_bytes_max: 64 << 20 };

const OPEN_METRICS: u8 = 1;
const PROTOBUF: u8 = 4;

/// By options.
static JOBS: LazyLock<Vec<Arc<JobRules>>> = LazyLock::new(|| (0..=u8::MAX).map(job).collect());

fn job(options: u8) -> Arc<JobRules> {
    let has = |bit: u8| options >> bit & 1 == 1;
    let relabel = r#"[{"source_labels": ["a"], "regex": "drop", "action": "drop"}, {"regex": "b", "action": "labeldrop"}]"#;
    let samples = SampleRules {
        relabel: serde_json::from_str(if options & RELABELS == 0 { "[]" } else { relabel }).unwrap(),
        native_histograms: has(3),
        always_classic_histograms: has(4),
        convert_classic_histograms: has(5),
        honor_labels: has(6),
        buckets_max: if has(7) { 4 } else { 0 },
        ..SampleRules::default()
    };
    Arc::new(JobRules::new(&Job { samples, ..Job::default() }).unwrap())
}

fn check(input: &[u8]) -> Option<()> {
    let (&options, body) = input.split_first()?;
    let text = if options & OPEN_METRICS == 0 { Protocol::Text1 } else { Protocol::OpenMetrics1 };
    let protocol = if options & PROTOBUF == 0 { text } else { Protocol::Protobuf };
    let generation = Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: vec![ShardId(1), ShardId(2)] };
    let (admit, generations) = (AdmitLimits::new(1), GenerationList::new(vec![generation]).unwrap());
    let rules = SplitRules::new(&admit, &generations, HASH_KEY);
    let scrape = |target: &mut TargetSeries, body: &[u8]| {
        let body = Some(Body { bytes: body.to_vec().into(), protocol });
        let attempt = Attempt { slot_ms: NOW_MS, duration: Duration::ZERO, timeout: Duration::ZERO, body, is_too_large: false };
        let (batch, error) = target.record_with(&WorkspaceRules { admit, relabel: Relabel::NONE, hash_key: HASH_KEY }, &attempt);
        std::hint::black_box((error.as_ref().map(|error| (error.to_string(), error.without_body())), target.metadata()));
        let mut found = contents(&batch.split(&rules, true).unwrap());
        assert_eq!(contents(&batch.split(&rules, false).unwrap()), found);
        // Metadata changes the order of the parts.
        found.sort_by_key(|(series, _)| *series);
        (found, error)
    };
    let mut target = TargetSeries::new(Arc::clone(&JOBS[usize::from(options)]), &[("job".to_owned(), "j".to_owned())].into());
    let ((cold, error), (warm, warm_error)) = (scrape(&mut target, body), scrape(&mut target, body));
    assert_eq!((cold.len(), &error), (warm.len(), &warm_error));
    assert!(cold.iter().zip(&warm).filter(|(cold, warm)| cold != warm).count() <= 1, "more than scrape_series_added differs");
    // Other series than those that are known, and stale markers.
    scrape(&mut target, &body[..body.len() / 2]);
    contents(&target.end(NOW_MS).split(&rules, true).unwrap());
    error.is_none().then_some(())
}

fn seeds() -> Vec<Vec<u8>> {
    let histogram = "# HELP h a\\nb\n# TYPE h histogram\nh_bucket{le=\"1\",a=\"\\\"\"} 1\nh_bucket{le=\"+Inf\",a=\"\\\"\"} 2\nh_sum 3\n";
    let text = format!("{histogram}# TYPE s summary\ns{{quantile=\"0.5\",job=\"k\"}} NaN\n{{\"a.b\",b=\"1\"}} 1e3 1000\n");
    let open_metrics = format!("{text}# TYPE c_bytes counter\n# UNIT c_bytes bytes\nc_bytes_total 1 # {{id=\"x\"}} 2 3.5\n# EOF\n");
    let new = Message::default;
    let label = new().bytes(1, "a").bytes(2, "b");
    let exemplar = new().bytes(1, &label).double(2, 1.0).bytes(3, new().varint(1, 5).varint(2, 7));
    let bucket = new().varint(1, 1).double(2, 1.0).bytes(3, &exemplar);
    let both = new().double(2, 5.0).bytes(3, bucket).varint(5, 6).double(6, 0.001).bytes(12, new().varint(1, 2).varint(2, 2));
    let mut protobuf = Vec::new();
    for (kind, field, data) in [
        (0, 3, new().double(1, 1.0).bytes(2, &exemplar)),
        (2, 4, new().varint(1, 2).double(2, 3.0).bytes(3, new().double(1, 0.5).double(2, 1.0))),
        (4, 7, both.clone().varint(1, 3).bytes(13, [2, 2]).bytes(16, &exemplar)),
        (5, 7, both.double(4, 3.0).double(14, 1.0).double(14, 2.0)),
    ] {
        let metric = new().bytes(1, &label).bytes(field, data);
        let family = new().bytes(1, format!("m{kind}")).bytes(2, "help").varint(3, kind).bytes(4, metric);
        tsdb::wire::put_bytes(&mut protobuf, family.as_ref());
    }
    let bodies = [(0, text.as_bytes()), (OPEN_METRICS, open_metrics.as_bytes()), (PROTOBUF, &protobuf)];
    bodies.iter().flat_map(|(format, body)| [0, 0x28, 0xfa].map(|options| with_options(format | options, body))).collect()
}

fn words() -> String {
    r#"# TYPE HELP UNIT EOF counter gauge histogram gaugehistogram summary info _bucket _count _sum _total _created le= quantile= job=
    exported_job= __name__ __tenant__ up "drop" "" "+Inf" "-Inf" "NaN" \n \\ \" { } , 1e308 -0"#
        .to_owned()
}
