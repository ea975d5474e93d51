use super::*;
use model::clock::ManualClock;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const SITE: StageSite = StageSite { node: StoreId(2), shard: ShardId(7) };
const MS: Duration = Duration::from_millis(1);

fn tracer(sample_ratio: f64) -> Arc<Tracer> {
    let endpoint = Some("http://127.0.0.1:1".to_owned());
    let config = TracingConfig { slow_after: 1000 * MS, endpoint, sample_ratio, ..TracingConfig::default() };
    Arc::new(Tracer::new(config, Arc::new(ManualClock::new(1_000_000))))
}

/// Lets the current span begin earlier.
fn age(by: Duration) {
    with_current(|span| span.began -= by);
}

#[test]
fn a_traceparent_is_read_back_and_any_damage_to_it_is_refused() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..20 {
        let flags: u8 = random.random();
        let parent = TraceParent { trace_id: random.random(), span_id: random.random(), is_sampled: flags & 1 == 1 };
        let text = format!("00-{:032x}-{:016x}-{flags:02x}", parent.trace_id, parent.span_id);
        assert_eq!(TraceParent::parse(&text), Some(parent));
        assert_eq!(TraceParent::parse(&format!("01{}-more", &text[2..])), Some(parent));
        let mut damaged = vec![format!("{text}-more"), format!("ff{}", &text[2..]), format!("00-{:032}{}", 0, &text[35..])];
        for at in 0..text.len() {
            damaged.extend(["", "+", "A", "é"].map(|other| format!("{}{other}{}", &text[..at], &text[at + 1..])));
        }
        assert_eq!(damaged.iter().find(|text| TraceParent::parse(text).is_some()), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_span_is_exported_if_it_is_slow_or_else_as_its_parent_or_the_ratio_decides() {
    for ratio in [0.0, 1.0] {
        for decision in [None, Some(false), Some(true)] {
            for duration in [999 * MS, 1000 * MS] {
                let tracer = tracer(ratio);
                let parent = decision.map(|is_sampled| TraceParent { trace_id: 1, span_id: 2, is_sampled });
                tracer.trace("write", parent, async { age(duration) }, |()| true).await;
                assert_eq!(tracer.queue.take().len(), usize::from(duration == 1000 * MS || decision.unwrap_or(ratio > 0.0)));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_canceled_request_reports_its_open_and_nested_stages_within_its_own_time() {
    let tracer = tracer(1.0);
    let work = async {
        age(10 * MS);
        tracer.trace("nested", None, async { record(SITE, &[("queue", Duration::MAX), ("commit", 3 * MS)]) }, |()| true).await;
        let _stage = stage("open");
        std::future::pending::<()>().await;
    };
    assert!(tracer.trace("write", None, work, |()| true).now_or_never().is_none());
    let mut spans = tracer.queue.take();
    let root = spans.pop().unwrap();
    let ms = |time_ns: u64| (time_ns - root.start_time_unix_nano) / 1_000_000;
    let times: Vec<_> = spans.iter().map(|span| (&*span.name, ms(span.start_time_unix_nano), ms(span.end_time_unix_nano))).collect();
    assert_eq!(times, [("commit", 7, 10), ("queue", 0, 7), ("open", 10, 10)]);
    assert!(spans.iter().all(|span| span.parent_span_id == root.span_id && span.trace_id == root.trace_id));
    assert_eq!(root.status.unwrap().message, "canceled");
}

#[tokio::test(start_paused = true)]
async fn a_span_keeps_its_longest_stages_and_the_queue_only_whole_requests() {
    let tracer = tracer(1.0);
    let mut random = StdRng::seed_from_u64(2);
    let mut lengths_ns: Vec<u64> = (0..STAGES_MAX + 50).map(|_| random.random_range(0..1_000_000)).collect();
    for _ in 0..20 {
        let work = async {
            age(MS);
            set_workspace(&"€".repeat(100));
            set_detail(&"€".repeat(1000).into());
            lengths_ns.iter().for_each(|length| record(SITE, &[("read", Duration::from_nanos(*length))]));
        };
        tracer.trace("query", None, work, |()| true).await;
    }
    let spans = tracer.queue.take();
    assert_eq!(spans.len(), export::QUEUED_SPANS_MAX / (STAGES_MAX + 1) * (STAGES_MAX + 1));
    let mut kept: Vec<u64> = spans[..STAGES_MAX].iter().map(|span| span.end_time_unix_nano - span.start_time_unix_nano).collect();
    kept.sort_unstable();
    lengths_ns.sort_unstable();
    assert_eq!(kept, lengths_ns[50..]);
}

#[test]
fn the_slow_log_names_the_slowest_replica_and_limits_each_kind() {
    let began = Instant::now();
    let stage = |name, site, duration| FinishedStage { name, site, began, duration };
    let stages = [stage("split", None, MS), stage("commit", None, 2 * MS), stage("commit", Some(SITE), 5 * MS)];
    assert_eq!(slow::summary(&stages), "split 1.0ms; commit 5.0ms node 2 shard 7 (longest of 2, sum 7.0ms)");
    let log = slow::SlowLog::default();
    for kind in ["write", "query"] {
        let lines = (0..=500).filter(|step| log.admits(kind, began + slow::LINE_INTERVAL / 100 * *step)).count();
        assert_eq!(lines, slow::BURST_LINES as usize + 5);
    }
}
