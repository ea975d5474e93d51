//! Queries over long windows of one metric of 1,000 series, a sample every 15 s for thirty days: processor time with the pages between
//! the edges of the windows left as they are, and with all of them decoded.
//!
//! `cargo bench -p node --bench windows -- [DAYS]`
#![allow(missing_docs, clippy::print_stdout)]

#[allow(dead_code)]
#[path = "../../tsdb/benches/support/cpu_time.rs"]
mod cpu_time;
#[path = "../../tsdb/benches/support/shard.rs"]
mod shard;

use model::{Labels, ShardId};
use promql::{Budget, EvalError, Options, Plan, QueryParams, Select, SeriesSet, SeriesSource, SourceError, Thin, Visitor, parse_with};
use shard::{Fed, T0};
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use storage::read::storage::ShardSeries;
use storage::shard::scrubber::Suspicion;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const SERIES: usize = 1_000;
const DAYS: i64 = 30;
const SCRAPES_PER_HOUR: i64 = 240;
const HOUR_MS: i64 = 3_600_000;
/// Rounds of which the fastest counts.
const ROUNDS: usize = 5;

/// A counter that grows by another amount at each scrape.
fn value(n: usize, scrape: i64) -> f64 {
    let rate = 1 + n as i64 * 7 % 400;
    (scrape * rate + (scrape * 7_919 + n as i64 * 31) % rate) as f64
}

/// The series, written by the hour, with the upkeep that a node would do meanwhile.
fn fed(days: i64) -> Fed {
    let labels = (0..SERIES).map(|n| {
        let (instance, code) = (format!("10.0.{}.17:9100", n / 4), ["200", "404", "500", "503"][n % 4]);
        let common = [("__name__", "http_requests_total"), ("cluster", "production-eu-west-1"), ("job", "api")];
        Labels::from_pairs(common.into_iter().chain([("code", code), ("instance", &*instance)]))
    });
    let mut fed = Fed::of(labels);
    for hour in 1..=days * 24 {
        let rows = fed.rows_of(SCRAPES_PER_HOUR, value);
        let entry = fed.resolve(&rows);
        fed.apply(&entry);
        if hour % 2 == 0 {
            fed.shard.checkpoint().expect("written");
        }
        if hour % 8 == 0 {
            while fed.shard.rewrite_due(true, &AtomicBool::new(false)).expect("rewritten").is_some() {}
        }
    }
    fed
}

/// A source that leaves nothing out.
struct Whole<'a>(&'a ShardSeries<'a>);

impl SeriesSource for Whole<'_> {
    fn select(&self, select: &Select, _: Option<Thin<'_>>) -> Result<SeriesSet, SourceError> {
        self.0.select(select, None)
    }

    fn visit(&self, select: &Select, _: Option<Thin<'_>>, visit: Visitor<'_>) -> Result<(), EvalError> {
        self.0.visit(select, None, visit)
    }
}

fn main() {
    // Cargo adds an option of its own.
    let days = std::env::args().skip(1).find_map(|argument| argument.parse().ok()).unwrap_or(DAYS);
    let fed = fed(days);
    let end_ms = T0 + days * 24 * HOUR_MS;
    let instant = QueryParams::instant(end_ms);
    let daily = QueryParams::range(end_ms - (days - 1) * 24 * HOUR_MS, end_ms, 24 * HOUR_MS);
    let dashboard = QueryParams::range(end_ms - HOUR_MS, end_ms, 15_000);
    let month = format!("[{days}d]");
    println!("{:44} {:>12} {:>12} {:>8}", "query", "decoded", "left as is", "ratio");
    for (text, params) in [
        (format!("sum(increase(http_requests_total{month}))"), instant),
        (format!("max_over_time(http_requests_total{month})"), instant),
        (format!("count_over_time(http_requests_total{month})"), instant),
        ("sum(rate(http_requests_total[1d]))".to_owned(), daily),
        ("sum(rate(http_requests_total[1d]))".to_owned(), instant),
        ("sum(rate(http_requests_total[5m]))".to_owned(), dashboard),
    ] {
        let plan = Plan::new(&parse_with(&text, Options::ALL).expect("a query"), params).expect("a plan");
        let (budget, cancelled) = (Budget::default(), AtomicBool::new(false));
        let suspicion = Suspicion::new(ShardId(1));
        let series = ShardSeries::new(fed.shard.read_view(), &suspicion, &budget, &cancelled);
        let measure = |source: &dyn SeriesSource| {
            let rounds = (0..ROUNDS).map(|_| {
                let before = cpu_time::now();
                let output = plan.evaluate(&text, source, &Budget::default()).expect("an answer");
                (cpu_time::now() - before, format!("{output:?}"))
            });
            rounds.min_by_key(|(took, _)| *took).expect("a round")
        };
        let ((whole, expected), (thinned, answer)) = (measure(&Whole(&series)), measure(&series));
        assert!(answer == expected, "{text} is answered differently");
        let ms = |took: Duration| format!("{:.1} ms", took.as_secs_f64() * 1e3);
        println!("{text:44} {:>12} {:>12} {:>8.1}", ms(whole), ms(thinned), whole.as_secs_f64() / thinned.as_secs_f64());
    }
}
