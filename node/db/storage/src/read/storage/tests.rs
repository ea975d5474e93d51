//! Queries over a shard with parts on disk, with pages left undecoded and with everything decoded.

use super::*;
use model::sample::stale_nan;
use model::seal::Seal;
use model::{Generation, Labels, LogPoint, Matcher, ReplicaId, Sample, ShardId, WorkspaceId, hash};
use promql::ast::ValueType;
use promql::functions::FUNCTIONS;
use promql::{Options, Plan, QueryParams, Workers, parse_with};
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;
use tsdb::entry::{self, Delete, Limits, Origin};
use tsdb::rows::{RowsBuilder, push_label};
use tsdb::store::faults::FaultPlan;
use tsdb::{Db, DbOptions, EntryBuilder, PartInput, Shard, ShardConfig, ShardIdentity};

const SHARD: ShardId = ShardId(3);
const KEY: u64 = 5;
const T0: i64 = 1_700_000_000_000;
const HOUR: i64 = 3_600_000;
const INTERVAL: i64 = 15_000;

/// A shard that takes what comes.
pub(in crate::read) struct Replica {
    _folder: tempfile::TempDir,
    pub(in crate::read) shard: Arc<Shard>,
    index: u64,
    pub(in crate::read) now_ms: i64,
}

impl Replica {
    pub(in crate::read) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let options =
            DbOptions { path: folder.path().to_path_buf(), memory_bytes: 16 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
        let identity = ShardIdentity { shard: SHARD, replica: ReplicaId(1), workspace: WorkspaceId::new("w") };
        let store = Db::open(options).unwrap().create_shard(identity).unwrap();
        let mut replica = Self { _folder: folder, shard: Shard::open(store, ShardConfig::default()).unwrap(), index: 0, now_ms: T0 };
        replica.apply(&entry::open(KEY, &[Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: vec![SHARD] }]));
        let limits = Limits { version: 1, out_of_order_window_ms: 5 * HOUR, late_window_ms: 5 * HOUR, ..Limits::default() };
        replica.apply(&entry::set_limits(&limits));
        replica
    }

    fn apply(&mut self, payload: &[u8]) {
        self.shard.apply(LogPoint { term: 1, leader: ReplicaId(1), index: self.index }, payload).unwrap();
        self.index += 1;
    }

    /// Writes samples of the series with these numbers.
    pub(in crate::read) fn write(&mut self, series: &[(usize, Vec<Sample>)]) {
        let mut rows = RowsBuilder::default();
        for (ordinal, (n, samples)) in series.iter().enumerate() {
            let labels = Labels::from_pairs([("__name__", "m_total"), ("i", n.to_string().as_str())]);
            let mut region = Vec::new();
            labels.iter().for_each(|(name, value)| push_label(&mut region, name.as_bytes(), value.as_bytes()));
            rows.series(ordinal as u32, hash::fp128(&labels, KEY), hash::placement_hash(&labels, KEY), &region);
            samples.iter().for_each(|sample| rows.sample(*sample));
        }
        let rows = rows.finish();
        let mut entry = EntryBuilder::new(self.now_ms, 1);
        let input = PartInput { batch_id: u128::from(self.index), generation: 1, origin: Origin::RemoteWrite, rows: &rows };
        entry.add_part(&self.shard, input).unwrap();
        self.apply(&entry.finish());
    }

    /// So many samples more of three series, which go on in three of these ways.
    fn run(&mut self, count: u16, kind: u8) {
        let from_ms = self.now_ms;
        self.now_ms += i64::from(count) * INTERVAL;
        let series = (0..3_u8).map(|n| {
            let value = |i: u16| match (kind + n) % 7 {
                // Goes on where it was.
                0 => ((from_ms - T0) / INTERVAL + i64::from(i)) as f64 * 0.5,
                1 => f64::from(i % 130),
                2 => 7.25,
                3 => f64::from(i).sqrt(),
                4 => (f64::from(i) * 0.7).sin(),
                5 if i % 170 == 99 => stale_nan(),
                5 => f64::from(i),
                _ => [0.0, -0.0, 0.1_f64.sqrt()][usize::from(i) % 3],
            };
            // The last one misses a scrape now and then.
            let scraped = (1..=count).filter(|i| n < 2 || i % 60 != 17);
            let samples = scraped.map(|i| Sample { timestamp_ms: from_ms + i64::from(i) * INTERVAL, value: value(i) });
            (usize::from(n), samples.collect())
        });
        self.write(&series.collect::<Vec<_>>());
    }
}

/// The same series, counting how many samples come.
struct Counted<'a> {
    source: &'a ShardSeries<'a>,
    may_thin: bool,
    samples: Cell<usize>,
}

impl Counted<'_> {
    fn new<'a>(source: &'a ShardSeries<'a>, may_thin: bool) -> Counted<'a> {
        Counted { source, may_thin, samples: Cell::new(0) }
    }
}

impl SeriesSource for Counted<'_> {
    fn select(&self, select: &Select, thin: Option<Thin<'_>>) -> Result<SeriesSet, SourceError> {
        let found = self.source.select(select, thin.filter(|_| self.may_thin))?;
        self.samples.set(self.samples.get() + found.series.iter().map(|series| series.timestamps.len()).sum::<usize>());
        Ok(found)
    }

    fn has_mixed_types(&self, select: &Select) -> Result<bool, SourceError> {
        self.source.has_mixed_types(select)
    }

    fn visit(&self, select: &Select, thin: Option<Thin<'_>>, visit: Visitor<'_>) -> Result<(), EvalError> {
        self.source.visit(select, thin.filter(|_| self.may_thin), &mut |series| {
            self.samples.set(self.samples.get() + series.timestamps.len());
            visit(series)
        })
    }
}

/// Asserts that a query is answered alike, what is counted included; gives the number of samples it looked at and of those that came.
fn compare(replica: &Replica, text: &str, params: QueryParams) -> (u64, usize) {
    let (budget, cancelled) = (Budget::default(), AtomicBool::new(false));
    let suspicion = Suspicion::new(SHARD);
    let series = ShardSeries::new(replica.shard.read_view(), &suspicion, &budget, &cancelled);
    let counted = Counted::new(&series, true);
    let plan = Plan::new(&parse_with(text, Options::ALL).unwrap(), params).unwrap();
    let [thinned, whole] = [&counted, &Counted::new(&series, false)].map(|source| {
        let mut output = plan.evaluate(text, source, &Budget::default()).unwrap();
        // What is read once for several selectors takes less room.
        output.stats.bytes_peak = 0;
        output
    });
    // In digits that tell floats apart, and the sign of a zero.
    assert_eq!(format!("{thinned:?}"), format!("{whole:?}"), "{text} {params:?}");
    let divided = Budget::default().with_workers(Workers::new(2).with_task_cost(1));
    let mut in_parts = plan.evaluate(text, &series, &divided).unwrap();
    // What is held at one time depends on how the threads interleave.
    (in_parts.stats.bytes_peak, in_parts.stats.samples_peak) = (0, whole.stats.samples_peak);
    // Only parts learn that a count needs no values, and then they may read less.
    assert!(in_parts.stats.samples_read <= whole.stats.samples_read);
    in_parts.stats.samples_read = whole.stats.samples_read;
    assert_eq!(format!("{in_parts:?}"), format!("{whole:?}"), "{text} {params:?} in parts");
    (whole.stats.samples_queryable, counted.samples.get())
}

#[derive(Clone, Debug)]
enum Event {
    Run(u16, u8),
    /// (series, milliseconds before now, value)
    Late(usize, i64, u8),
    /// First and last deleted sample of a series, in milliseconds before now.
    Delete(i64, i64),
    Checkpoint,
    Rewrite,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => (100_u16..1_100, 0_u8..7).prop_map(|(count, kind)| Event::Run(count, kind)),
        2 => (0_usize..3, 0..5 * HOUR, 0_u8..3).prop_map(|(n, ago, value)| Event::Late(n, ago, value)),
        1 => (0..20 * HOUR, 0..HOUR).prop_map(|(ago, length)| Event::Delete(ago + length, ago)),
        5 => Just(Event::Checkpoint),
        3 => Just(Event::Rewrite),
    ]
}

fn play(replica: &mut Replica, event: Event) {
    let now_ms = replica.now_ms;
    match event {
        Event::Run(count, kind) => replica.run(count, kind),
        Event::Late(n, ago, value) => replica.write(&[(n, vec![Sample { timestamp_ms: now_ms - ago, value: f64::from(value) }])]),
        Event::Delete(from, to) => {
            let matcher_sets = vec![vec![Matcher::equal("i", "1")]];
            let delete = Delete { known_revision: 1, first_ms: now_ms - from, last_ms: now_ms - to, matcher_sets };
            replica.apply(&entry::delete(&delete).unwrap());
        }
        Event::Checkpoint => drop(replica.shard.checkpoint().unwrap()),
        Event::Rewrite => drop(replica.shard.rewrite_due(true, &AtomicBool::new(false)).unwrap()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 300, ..ProptestConfig::default() })]

    #[test]
    fn answers_do_not_depend_on_what_is_decoded(
        events in vec(event(), 3..14),
        queries in vec((0..20 * HOUR, 1..30 * HOUR, 0..20 * HOUR, 0_i64..4, prop_oneof![Just(0), 0..HOUR]), 3),
    ) {
        let mut replica = Replica::new();
        events.into_iter().for_each(|event| play(&mut replica, event));
        for (ago_ms, range_ms, step_ms, steps, offset_ms) in queries {
            let end_ms = replica.now_ms - ago_ms;
            let params = match steps {
                0 => QueryParams::instant(end_ms),
                _ => QueryParams::range(end_ms - steps * step_ms, end_ms, step_ms + 1),
            };
            for function in FUNCTIONS.iter().filter(|function| function.args == [ValueType::Matrix]) {
                compare(&replica, &format!("{}(m_total[{range_ms}ms] offset {offset_ms}ms)", function.name), params);
            }
            compare(&replica, &format!("m_total / max_over_time(m_total[{range_ms}ms]) + increase(m_total[1h])"), params);
            for aggregation in ["count by (__name__) (m_total)", "sum by (i) (rate(m_total[1h]))", "quantile(0.3, m_total)"] {
                compare(&replica, aggregation, params);
            }
        }
    }
}

#[test]
fn a_count_just_before_the_newest_sample_is_the_same_in_parts() {
    let mut replica = Replica::new();
    replica.run(300, 0);
    compare(&replica, "count by (__name__) (m_total)", QueryParams::instant(replica.now_ms - 1));
}

#[test]
fn a_long_window_decodes_the_pages_at_its_edges() {
    let mut replica = Replica::new();
    for _ in 0..12 {
        replica.run(960, 0);
        replica.shard.checkpoint().unwrap();
        while replica.shard.rewrite_due(true, &AtomicBool::new(false)).unwrap().is_some() {}
    }
    let instant = QueryParams::instant(replica.now_ms);
    for function in ["increase", "max_over_time", "count_over_time"] {
        let (looked_at, came) = compare(&replica, &format!("sum({function}(m_total{{i=\"0\"}}[47h]))"), instant);
        assert_eq!(looked_at, 47 * 240, "{function}");
        assert!(came < 3 * 960, "{function} decoded {came} samples");
    }
    // What is read once for two selectors, too.
    let text = "increase(m_total{i=\"0\"}[20h]) / increase(m_total{i=\"0\"}[20h] offset 18h)";
    let (looked_at, came) = compare(&replica, text, instant);
    assert_eq!(looked_at, 2 * 20 * 240);
    assert!(came < 5 * 960, "{came} samples were decoded for two windows");
    let day = QueryParams::range(replica.now_ms - 24 * HOUR, replica.now_ms, 12 * HOUR);
    let (looked_at, came) = compare(&replica, "rate(m_total{i=\"0\"}[12h])", day);
    assert_eq!(looked_at, 3 * 12 * 240);
    assert!(came < 5 * 960, "{came} samples were decoded for three steps");
}
