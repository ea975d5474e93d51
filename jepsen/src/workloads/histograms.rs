//! The workload of native histograms and exemplars (I3): rounds of them are written and must read back equal from then on.
//!
//! Each round has series of its own, every one with an exemplar, which is why none of them can come too late for its series.

mod shape;

use crate::check::workload::{Workload, window};
use crate::check::{Breach, Findings, SeriesPoints};
use crate::client::exemplar_text;
use crate::util::dice::{Dice, splitmix64};
use crate::util::history::Outcome;
use crate::workloads::audit::{patient, patient_query};
use crate::workloads::load::{Change, Errand, Shared, Shown, pause};
use parking_lot::Mutex;
use prost::Message;
use proto::prometheus::{Exemplar, Label};
use shape::{Shape, WireHistogram};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

const METRIC: &str = "jepsen_histogram";
const SERIES: u64 = 4;
const STEPS: i64 = 4;
const STEP_MS: i64 = 250;
/// Rounds of a run at most: far fewer exemplars than a shard keeps.
const ROUNDS_MAX: u64 = 600;
const PAUSE_MS: (u64, u64) = (200, 900);
/// How old the newest sample of a round is when it is written.
const AGE_MS: i64 = 1000;
/// Rounds that one query at the end reads.
const ROUNDS_PER_READ: usize = 50;

/// A series in a remote write request.
#[derive(Clone, PartialEq, Message)]
struct WireSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "3")]
    exemplars: Vec<Exemplar>,
    #[prost(message, repeated, tag = "4")]
    histograms: Vec<WireHistogram>,
}

#[derive(Clone, PartialEq, Message)]
struct WireRequest {
    #[prost(message, repeated, tag = "1")]
    series: Vec<WireSeries>,
}

/// One round.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Round {
    id: u64,
    first_ms: i64,
    is_acked: bool,
}

/// All rounds of a run.
#[derive(Debug, Default)]
pub struct Histograms(Mutex<BTreeMap<u64, Round>>);

impl Histograms {
    /// Native histograms that were acknowledged.
    #[must_use]
    pub fn acked(&self) -> u64 {
        self.0.lock().values().filter(|round| round.is_acked).count() as u64 * SERIES * STEPS as u64
    }
}

/// Whether the text of a point shows what was written.
type IsRight = Box<dyn Fn(&str) -> bool>;

/// What an answer shows of a round: histograms, or exemplars.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Histograms,
    Exemplars,
}

impl Round {
    fn dice(&self, workload: &Workload, series: u64) -> Dice {
        Dice::new(workload.seed ^ splitmix64(self.id), series)
    }

    fn times_ms(&self) -> impl Iterator<Item = i64> {
        let first_ms = self.first_ms;
        (0..STEPS).map(move |step| first_ms + step * STEP_MS)
    }

    fn last_ms(&self) -> i64 {
        self.first_ms + (STEPS - 1) * STEP_MS
    }

    fn shapes(&self, workload: &Workload, series: u64) -> Vec<Shape> {
        let mut dice = self.dice(workload, series);
        (0..STEPS).map(|_| Shape::draw(&mut dice)).collect()
    }

    fn labels(&self, workload: &Workload, series: u64) -> BTreeMap<String, String> {
        let (round, series) = (self.id.to_string(), series.to_string());
        [("__name__", METRIC.to_string()), ("round", round), ("run", workload.run()), ("series", series)]
            .map(|(name, value)| (name.to_string(), value))
            .into()
    }

    fn exemplar(&self, workload: &Workload, series: u64) -> (BTreeMap<String, String>, f64) {
        let bits = self.dice(workload, series + SERIES).bits();
        (BTreeMap::from([("trace_id".to_string(), format!("{bits:016x}"))]), (bits >> 12 | 1) as f64 / 64.0)
    }

    fn body(&self, workload: &Workload) -> Vec<u8> {
        let labels = |of: BTreeMap<String, String>| of.into_iter().map(|(name, value)| Label { name, value }).collect();
        let one = |series| {
            let (trace, value) = self.exemplar(workload, series);
            WireSeries {
                labels: labels(self.labels(workload, series)),
                exemplars: vec![Exemplar { labels: labels(trace), value, timestamp: self.last_ms() }],
                histograms: self.shapes(workload, series).iter().zip(self.times_ms()).map(|(shape, at_ms)| shape.wire(at_ms)).collect(),
            }
        };
        let raw = WireRequest { series: (0..SERIES).map(one).collect() }.encode_to_vec();
        snap::raw::Encoder::new().compress_vec(&raw).unwrap_or_default()
    }

    /// Compares what an answer shows of this round; one that is not `complete` may lack something. How many of its series are the round's.
    fn check(&self, workload: &Workload, rows: &[SeriesPoints], kind: Kind, complete: bool, source: &str, findings: &Findings) -> usize {
        let mut known = 0;
        for series in 0..SERIES {
            let place = 1 << 58 | u64::from(kind == Kind::Exemplars) << 57 | self.id << 8 | series;
            let labels = self.labels(workload, series);
            let own = rows.iter().filter(|row| row.labels.iter().cloned().collect::<BTreeMap<_, _>>() == labels);
            let mut shown: BTreeMap<i64, &str> = BTreeMap::new();
            for (at_ms, text) in own.inspect(|_| known += 1).flat_map(|row| &row.points) {
                if shown.insert(*at_ms, text).is_some() {
                    findings.note(Breach::Duplicated, place, *at_ms, || format!("{source}: {kind:?} of {labels:?} twice at {at_ms}"));
                }
            }
            for (at_ms, is_right) in self.expected(workload, series, kind) {
                match shown.remove(&at_ms) {
                    Some(text) if !is_right(text) => findings.note(Breach::Wrong, place, at_ms, || {
                        format!("{source}: {kind:?} of {labels:?} at {at_ms}: {text} is not what was written")
                    }),
                    None if self.is_acked && complete => {
                        findings
                            .note(Breach::Missing, place, at_ms, || format!("{source}: {kind:?} of {labels:?} lack the one at {at_ms}"));
                    }
                    _ => {}
                }
            }
            for (at_ms, text) in shown {
                findings.note(Breach::Phantom, place, at_ms, || format!("{source}: {kind:?} of {labels:?} have {text} at {at_ms}"));
            }
        }
        known
    }

    /// The times at which something is to be shown of a series, and whether a text shows it.
    fn expected(&self, workload: &Workload, series: u64, kind: Kind) -> Vec<(i64, IsRight)> {
        if kind == Kind::Exemplars {
            let (trace, value) = self.exemplar(workload, series);
            let is_right = move |text: &str| {
                let shown = text.rsplit_once(' ').and_then(|(_, value)| value.parse::<f64>().ok());
                shown == Some(value) && text.starts_with(&exemplar_text(&trace, ""))
            };
            return vec![(self.last_ms(), Box::new(is_right))];
        }
        let boxed = |shape: Shape| -> IsRight { Box::new(move |text: &str| shape.is_shown(text)) };
        self.times_ms().zip(self.shapes(workload, series).into_iter().map(boxed)).collect()
    }
}

/// A selector of these rounds, and their first and last timestamp. Empty for no round.
fn selector(workload: &Workload, rounds: &[Round]) -> (String, i64, i64) {
    let ids: Vec<String> = rounds.iter().map(|round| round.id.to_string()).collect();
    let first_ms = rounds.iter().map(|round| round.first_ms).min().unwrap_or(0);
    let last_ms = rounds.iter().map(Round::last_ms).max().unwrap_or(0);
    (format!("{METRIC}{{run=\"{}\",round=~\"{}\"}}", workload.run(), ids.join("|")), first_ms, last_ms)
}

/// Compares the answer to a query for these rounds: nothing else may be in it.
fn compare(workload: &Workload, rounds: &[Round], rows: &[SeriesPoints], kind: Kind, complete: bool, source: &str, findings: &Findings) {
    let known: usize = rounds.iter().map(|round| round.check(workload, rows, kind, complete, source, findings)).sum();
    if known < rows.len() {
        findings.note(Breach::Phantom, 1 << 58, 0, || format!("{source}: {kind:?}: {known} of {} series were asked for", rows.len()));
    }
}

/// Starts the client. It begins no new round once `stop` is true.
pub fn start(tasks: &mut JoinSet<()>, shared: &Arc<Shared>, stop: &watch::Receiver<bool>) {
    tasks.spawn(run(Arc::clone(shared), stop.clone()));
}

async fn run(shared: Arc<Shared>, mut stop: watch::Receiver<bool>) {
    let mut dice = Dice::new(shared.workload.seed, 6000);
    for id in 0..ROUNDS_MAX {
        if !pause(&mut dice, PAUSE_MS, &mut stop).await {
            return;
        }
        let mut round = Round { id, first_ms: shared.now_ms() - AGE_MS - STEPS * STEP_MS, is_acked: false };
        shared.histograms.0.lock().insert(id, round.clone());
        let errand = Errand { shared: &shared, workspace: None, client: 40_000, thing: ("round", id), is_contested: false };
        let (body, nodes) = (round.body(&shared.workload), shared.client.nodes());
        let (answer, _) = errand.insist("histograms", dice.index(nodes), Change::Write(&body)).await;
        round.is_acked = answer.outcome == Outcome::Ok;
        shared.histograms.0.lock().insert(id, round.clone());
        read(&errand, &round, dice.index(nodes)).await;
    }
}

async fn read(errand: &Errand<'_>, round: &Round, node: usize) {
    let (shared, rounds) = (errand.shared, std::slice::from_ref(round));
    let (selector, first_ms, last_ms) = selector(&shared.workload, rounds);
    let (expr, time) = window(&selector, first_ms, last_ms);
    let histograms = errand.read("query histograms", node, shared.client.query(node, &expr, &time)).await;
    let exemplars = errand.read("query histograms", node, shared.client.exemplars(node, &selector, first_ms, last_ms)).await;
    for (kind, shown) in [(Kind::Histograms, histograms), (Kind::Exemplars, exemplars)] {
        if let Some(Shown { rows, is_complete, source }) = shown {
            compare(&shared.workload, rounds, &rows, kind, is_complete, &source, &shared.findings);
        }
    }
}

/// Reads every round on every node and compares; returns how many histograms and exemplars were read.
pub async fn read_all(shared: &Shared, stage: &str) -> u64 {
    let rounds: Vec<Round> = shared.histograms.0.lock().values().cloned().collect();
    let mut points = 0;
    for node in 0..shared.client.nodes() {
        let source = format!("node-{} {stage}", node + 1);
        for some in rounds.chunks(ROUNDS_PER_READ) {
            let (selector, first_ms, last_ms) = selector(&shared.workload, some);
            let (expr, time) = window(&selector, first_ms, last_ms);
            let histograms = patient_query(shared, node, &expr, &time, &source).await;
            let ask = async || shared.client.exemplars(node, &selector, first_ms, last_ms).await;
            let exemplars = patient(shared, node, &selector, &source, ask).await;
            for (kind, rows) in [(Kind::Histograms, histograms), (Kind::Exemplars, exemplars)] {
                let Some(rows) = rows else { continue };
                points += rows.iter().map(|row| row.points.len() as u64).sum::<u64>();
                compare(&shared.workload, some, &rows, kind, true, &source, &shared.findings);
            }
        }
    }
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload() -> Workload {
        Workload { seed: 5, t0_ms: 1_000_000, step_ms: 100, lanes: vec![50] }
    }

    /// What a cluster answers that kept the exemplars of a round.
    fn honest(round: &Round) -> Vec<SeriesPoints> {
        let row = |series| {
            let (trace, value) = round.exemplar(&workload(), series);
            let labels = round.labels(&workload(), series).into_iter().collect();
            SeriesPoints { labels, points: vec![(round.last_ms(), exemplar_text(&trace, &value.to_string()))] }
        };
        (0..SERIES).map(row).collect()
    }

    /// `(missing, wrong, phantom, duplicated)`.
    fn counts(round: &Round, rows: &[SeriesPoints]) -> [u64; 4] {
        let findings = Findings::default();
        compare(&workload(), std::slice::from_ref(round), rows, Kind::Exemplars, true, "test", &findings);
        [Breach::Missing, Breach::Wrong, Breach::Phantom, Breach::Duplicated].map(|breach| findings.count(breach))
    }

    #[test]
    fn i3_lost_changed_repeated_and_invented_exemplars_are_found() {
        let round = Round { id: 3, first_ms: 2_000_000, is_acked: true };
        assert_eq!(counts(&round, &honest(&round)), [0; 4]);
        assert_eq!(counts(&round, &honest(&round)[1..]), [1, 0, 0, 0]);
        assert_eq!(counts(&Round { is_acked: false, ..round.clone() }, &[]), [0; 4]);
        let others = honest(&Round { id: 4, ..round.clone() });
        assert_eq!(counts(&round, &[honest(&round), others].concat()), [0, 0, 1, 0], "series that were not asked for");
        let mut rows = honest(&round);
        rows[0].points[0].1.push_str("e1");
        let again = rows[1].points[0].clone();
        rows[1].points.push(again);
        rows[2].points.push((round.first_ms, "trace_id=x 1".to_string()));
        assert_eq!(counts(&round, &rows), [0, 1, 1, 1]);
    }

    #[test]
    fn a_request_holds_what_is_expected_back() {
        let round = Round { id: 1, first_ms: 2_000_000, is_acked: true };
        let raw = snap::raw::Decoder::new().decompress_vec(&round.body(&workload())).unwrap();
        let request = WireRequest::decode(raw.as_slice()).unwrap();
        assert_eq!(request.series.len() as u64, SERIES);
        assert!(request.series.iter().all(|series| series.histograms.len() as i64 == STEPS && series.exemplars.len() == 1));
        let labels: Vec<&str> = request.series[0].labels.iter().map(|label| label.name.as_str()).collect();
        assert!(labels.is_sorted());
    }
}
