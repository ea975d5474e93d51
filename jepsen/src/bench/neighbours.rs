//! Does one workspace that is flooded slow another?
//!
//! A quiet workspace is written to and queried at a steady rate, alone and beside a loud one that is offered ten times what its limits allow, in
//! samples and in queries. The two take turns, so that a machine that is slower for a while is so for both. Requests of the quiet one are due
//! at times that are drawn before, and how long one took counts from then: what had to wait behind a slow one was slow too.

use super::disk_probe::DiskProbe;
use crate::check::Findings;
use crate::check::workload::Workload;
use crate::client::{Client, QueryAnswer};
use crate::cluster::Setup;
use crate::report::tally;
use crate::run::{self, RunError};
use crate::util::dice::Dice;
use model::clock::{Clock, SystemClock};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How many times its limits the loud workspace is offered.
const FLOOD: u64 = 10;
/// Of that, at least so much must have come, or the measurement says nothing.
const FLOOD_LEAST: f64 = 0.8;
/// How many times its limit must and may come through (I19): a tenth less or more, and as much again as is under way where the measurement
/// begins and ends.
const LET_IN: std::ops::RangeInclusive<f64> = 0.8..=1.2;
/// The quiet one's 99th percentile may grow by this factor.
const GROWTH_MAX: f64 = 1.3;
const QUIET_LANES: u32 = 10;
const QUIET_SERIES: u32 = 100;
/// From one request of a lane to the next, and from one sample of its series to the next.
const QUIET_EVERY: Duration = Duration::from_millis(250);
const LOUD_LANES: u32 = 20;
/// How far back its queries look.
const LOUD_WINDOW: Duration = Duration::from_secs(60);
/// Queries of the loud workspace that run at once on a node.
const LOUD_QUERIES: u64 = 1;
/// How often the loud one begins and ends.
const TURNS: u32 = 5;
/// What the quiet one takes to become steady.
const RAMP: Duration = Duration::from_secs(4);
/// What it takes until the loud one has gone, or has used up what it may bring at once.
const TURN: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(30);

/// What to do.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Nodes, binary, where everything goes, and further flags.
    pub setup: Setup,
    /// How long the quiet workspace is measured alone, and again beside the loud one.
    pub time: Duration,
    /// Samples a second that the loud workspace may be sent.
    pub limit: u64,
}

/// What one workspace saw of a phase.
#[derive(Debug, Default, Clone)]
struct Seen {
    elapsed: Duration,
    offered: u64,
    acked: u64,
    /// Microseconds that answered requests took, also refused ones.
    writes: Vec<u64>,
    queries: Vec<u64>,
    /// How many writes and queries were answered with each status; 0 without an answer.
    answers: BTreeMap<(&'static str, u16), u64>,
}

impl Seen {
    fn refused(&self) -> u64 {
        self.answers.iter().filter(|((_, code), _)| !(200..300).contains(code)).map(|(_, n)| n).sum()
    }

    fn add(&mut self, other: Self) {
        self.elapsed += other.elapsed;
        self.offered += other.offered;
        self.acked += other.acked;
        self.writes.extend(other.writes);
        self.queries.extend(other.queries);
        other.answers.into_iter().for_each(|(answer, n)| *self.answers.entry(answer).or_default() += n);
    }

    fn a_second(&self, samples: u64) -> f64 {
        samples as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }
}

/// One workspace and who uses it.
struct Side {
    client: Client,
    workload: Workload,
    /// Steps that were acknowledged, of each lane.
    written: Vec<AtomicU64>,
    seen: Mutex<Seen>,
    is_resting: AtomicBool,
    is_over: AtomicBool,
}

/// Measures both phases; the report, and whether the quiet workspace was left in peace.
///
/// # Errors
/// If the cluster does not come up, or has no limits of workspaces.
pub async fn neighbours(plan: &Plan) -> Result<(String, bool), RunError> {
    let cluster = run::local(plan.setup.clone()).await?;
    let (addresses, disk) = (cluster.addresses(), DiskProbe::start(&plan.setup.out)?);
    let client = Client::new(&addresses)?;
    let (quiet, loud) = (client.create_workspace(0, "quiet").await?, client.create_workspace(0, "loud").await?);
    let limits = json!({"ingestion_rate": plan.limit, "ingestion_burst_size": plan.limit, "max_query_concurrency": LOUD_QUERIES});
    client.set_limits(&loud, &limits).await.map_err(RunError::NotStarted)?;
    let of = |id: &str| addresses.iter().map(|address| format!("{address}/workspaces/{id}")).collect::<Vec<_>>();
    let quiet = Side::new(&of(&quiet), plan.setup.seed, QUIET_EVERY, vec![QUIET_SERIES; QUIET_LANES as usize])?;
    let share = u32::try_from(plan.limit / u64::from(LOUD_LANES)).unwrap_or(u32::MAX).max(1);
    let loud = Side::new(&of(&loud), plan.setup.seed + 1, Duration::from_secs(1), vec![share; LOUD_LANES as usize])?;

    let mut users = JoinSet::new();
    for lane in 0..QUIET_LANES {
        users.spawn(Arc::clone(&quiet).write(lane, QUIET_EVERY, false));
        users.spawn(Arc::clone(&quiet).ask(lane, Some(QUIET_EVERY)));
    }
    loud.is_resting.store(true, Relaxed);
    for lane in 0..LOUD_LANES {
        users.spawn(Arc::clone(&loud).write(lane, Duration::from_secs(1) / FLOOD as u32, true));
    }
    for lane in 0..(LOUD_QUERIES * FLOOD) as u32 {
        users.spawn(Arc::clone(&loud).ask(lane, None));
    }
    tokio::time::sleep(RAMP).await;
    let (mut alone, mut beside, mut flood) = (Seen::default(), Seen::default(), Seen::default());
    // A disk that stalls shows in one turn, a flood that disturbs in all.
    let mut text = String::new();
    for turn in 1..=TURNS {
        disk.take_slowest_ms();
        let before = quiet.measure(plan.time / TURNS).await;
        let disk_before = disk.take_slowest_ms();
        loud.is_resting.store(false, Relaxed);
        let (of_quiet, of_loud) = tokio::join!(quiet.measure(plan.time / TURNS), loud.measure(plan.time / TURNS));
        loud.is_resting.store(true, Relaxed);
        let p99 = |seen: &Seen| format!("{:.2} / {:.2} ms", percentile(&seen.writes, 99), percentile(&seen.queries, 99));
        let syncs = format!("slowest sync outside the nodes {disk_before:.1} and {:.1} ms", disk.take_slowest_ms());
        let _infallible =
            writeln!(text, "turn {turn}: p99 of writes / queries {} alone, {} beside the flood; {syncs}", p99(&before), p99(&of_quiet));
        alone.add(before);
        beside.add(of_quiet);
        flood.add(of_loud);
    }
    quiet.is_over.store(true, Relaxed);
    loud.is_over.store(true, Relaxed);
    users.join_all().await;
    let findings = Findings::default();
    cluster.reap(&findings).await;
    cluster.stop_all().await;
    let (figures, passed) = report(plan.limit, &alone, &beside, &flood);
    text += &figures;
    for line in findings.evidence() {
        let _infallible = write!(text, "\n{line}");
    }
    Ok((text, passed && findings.is_clean()))
}

/// When the requests of one sender are due: one in each period, at any time of it. Senders do not know each other, so their requests meet, and
/// wait for each other's syncs, also where nobody floods.
pub(super) struct Beat {
    dice: Dice,
    period: Instant,
    every: Duration,
}

impl Beat {
    pub(super) fn new(seed: u64, sender: u64, every: Duration) -> Self {
        Self { dice: Dice::new(seed, sender), period: Instant::now(), every }
    }

    pub(super) fn next(&mut self) -> Instant {
        let due = self.period + Duration::from_nanos(self.dice.below(self.every.as_nanos() as u64));
        self.period += self.every;
        due
    }

    /// Whether the next period is over already.
    fn is_late(&self) -> bool {
        self.period + self.every < Instant::now()
    }
}

impl Side {
    fn new(addresses: &[String], seed: u64, step: Duration, lanes: Vec<u32>) -> Result<Arc<Self>, RunError> {
        let (t0_ms, step_ms) = (SystemClock::default().now_ms(), step.as_millis() as i64);
        Ok(Arc::new(Self {
            client: Client::with_connections(addresses, 2 * lanes.len())?,
            written: lanes.iter().map(|_| AtomicU64::new(0)).collect(),
            workload: Workload { seed, t0_ms, step_ms, lanes },
            seen: Mutex::default(),
            is_resting: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
        }))
    }

    /// What is seen within `time`, once the turn has begun.
    async fn measure(&self, time: Duration) -> Seen {
        tokio::time::sleep(TURN).await;
        *self.seen.lock() = Seen::default();
        let began = Instant::now();
        tokio::time::sleep(time).await;
        Seen { elapsed: began.elapsed(), ..std::mem::take(&mut *self.seen.lock()) }
    }

    /// Waits until its turn has come; tells whether that took any time.
    async fn rest(&self) -> bool {
        let mut has_rested = false;
        while self.is_resting.load(Relaxed) && !self.is_over.load(Relaxed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
            has_rested = true;
        }
        has_rested
    }

    /// Sends the next step of a lane whenever one is due, and the same again if it was refused. A flood does not catch up: what was due while a
    /// request was under way counts as offered.
    async fn write(self: Arc<Self>, lane: u32, every: Duration, is_flood: bool) {
        let samples = u64::from(self.workload.lanes[lane as usize]);
        let mut beat = Beat::new(self.workload.seed, u64::from(lane), every);
        let (mut step, mut kept) = (0, None);
        while !self.is_over.load(Relaxed) {
            if self.rest().await {
                beat.period = Instant::now();
            }
            let due = beat.next();
            tokio::time::sleep_until(due).await;
            let body: Vec<u8> = kept.take().unwrap_or_else(|| self.workload.request(lane, step..step + 1));
            let answer = self.client.write_within(lane as usize % self.client.nodes(), body.clone(), PATIENCE).await;
            let is_acked = (200..300).contains(&answer.code);
            let mut seen = self.seen.lock();
            seen.offered += samples;
            seen.writes.push(due.elapsed().as_micros() as u64);
            *seen.answers.entry(("write", answer.code)).or_default() += 1;
            if is_acked {
                seen.acked += samples;
                step += 1;
                self.written[lane as usize].store(step, Relaxed);
            } else {
                kept = Some(body);
            }
            while is_flood && beat.is_late() {
                seen.offered += samples;
                beat.next();
            }
        }
    }

    /// Asks for the rates of a lane whenever a query is due, or at once after the last.
    async fn ask(self: Arc<Self>, reader: u32, every: Option<Duration>) {
        let lanes = self.written.len();
        let lane = reader as usize % lanes;
        // The quiet one's must find as much to read in the first phase as in the second.
        let window = every.map_or(LOUD_WINDOW, |_| RAMP).as_secs();
        let expr = format!("sum by (series) (rate(jepsen_sample{{run=\"{}\",lane=\"{lane}\"}}[{window}s]))", self.workload.run());
        let mut beat = every.map(|every| Beat::new(self.workload.seed, (lanes + reader as usize) as u64, every));
        while !self.is_over.load(Relaxed) {
            self.rest().await;
            let due = beat.as_mut().map_or_else(Instant::now, Beat::next);
            tokio::time::sleep_until(due).await;
            let written = self.written[lane].load(Relaxed).max(1);
            let time = self.workload.query_time(&(written - 1..written));
            let code = match self.client.query(lane % self.client.nodes(), &expr, &time).await {
                QueryAnswer::Rows { .. } => 200,
                QueryAnswer::Error { code, .. } => code,
            };
            let mut seen = self.seen.lock();
            seen.queries.push(due.elapsed().as_micros() as u64);
            *seen.answers.entry(("query", code)).or_default() += 1;
        }
    }
}

/// The `percent`-th percentile in milliseconds; 0 of nothing.
pub(super) fn percentile(us: &[u64], percent: usize) -> f64 {
    tally::percentile(us, percent).map_or(0.0, |us| us as f64 / 1000.0)
}

/// The figures in words, and whether the quiet workspace was left in peace by a real flood.
fn report(limit: u64, alone: &Seen, beside: &Seen, flood: &Seen) -> (String, bool) {
    let mut text = String::new();
    for (name, seen) in [("alone", alone), ("beside the flood", beside), ("the flood", flood)] {
        let took = |us: &[u64]| format!("p50 {:.2} ms, p99 {:.2} ms (of {})", percentile(us, 50), percentile(us, 99), us.len());
        let answers: Vec<String> = seen.answers.iter().map(|((kind, code), n)| format!("{kind} {code}: {n}")).collect();
        let (offered, acked) = (seen.a_second(seen.offered), seen.a_second(seen.acked));
        let _infallible = writeln!(
            text,
            "{name}: {offered:.0} samples/s offered, {acked:.0} acknowledged; writes {}; queries {}; {}",
            took(&seen.writes),
            took(&seen.queries),
            answers.join(", ")
        );
    }
    let growth = |of: fn(&Seen) -> &[u64]| {
        // What is still under way when a phase ends shows only in how many were answered.
        let is_answered = !of(alone).is_empty() && of(beside).len() * 4 >= of(alone).len() * 3;
        if is_answered { percentile(of(beside), 99) / percentile(of(alone), 99).max(f64::MIN_POSITIVE) } else { f64::INFINITY }
    };
    let (writes, queries) = (growth(|seen| &seen.writes), growth(|seen| &seen.queries));
    let offered = flood.a_second(flood.offered) / limit as f64;
    let failed = alone.refused() + beside.refused();
    let is_flooded = offered >= FLOOD as f64 * FLOOD_LEAST && flood.refused() > 0;
    let let_in = flood.a_second(flood.acked) / limit as f64;
    let passed = writes <= GROWTH_MAX && queries <= GROWTH_MAX && failed == 0 && is_flooded && LET_IN.contains(&let_in);
    let verdict = if passed { "OK" } else { "FAILED" };
    let _infallible =
        write!(text, "{verdict} writes={writes:.2} queries={queries:.2} failed={failed} offered={offered:.1} let_in={let_in:.2}");
    (text, passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(ms: u64, offered: u64, refused: u64) -> Seen {
        let took: Vec<u64> = (1..=200).map(|n| ms * 1000 * n / 200).collect();
        let answers = BTreeMap::from([(("write", 204), 1), (("write", 429), refused)]);
        Seen { elapsed: Duration::from_secs(1), offered, acked: 100, writes: took.clone(), queries: took, answers }
    }

    #[test]
    fn a_neighbour_that_is_slowed_or_refused_fails_and_so_does_a_flood_that_is_none() {
        let (alone, flood) = (seen(100, 100, 0), seen(100, 1000, 5));
        let (text, passed) = report(100, &alone, &seen(130, 100, 0), &flood);
        assert!(passed && text.ends_with("OK writes=1.30 queries=1.30 failed=0 offered=10.0 let_in=1.00"), "{text}");
        assert!(!report(100, &alone, &seen(132, 100, 0), &flood).1);
        assert!(!report(100, &alone, &seen(100, 100, 1), &flood).1);
        let starved = Seen { writes: vec![1; 149], ..seen(100, 100, 0) };
        assert!(!report(100, &alone, &starved, &flood).1, "a quarter was not answered within the phase");
        assert!(!report(100, &alone, &alone, &seen(100, 700, 5)).1);
        assert!(!report(100, &alone, &alone, &seen(100, 1000, 0)).1, "nothing was refused: there are no limits");
        for acked in [125, 75, 0] {
            let flood = Seen { acked, ..flood.clone() };
            assert!(!report(100, &alone, &alone, &flood).1, "the limit lets {acked} of 100 in");
        }
    }

    #[test]
    fn percentiles_are_those_of_the_rank() {
        let us: Vec<u64> = (1..=200).rev().map(|n| n * 1000).collect();
        assert_eq!([50, 99, 100].map(|percent| percentile(&us, percent)), [100.0, 198.0, 200.0]);
        assert_eq!(percentile(&[], 99).to_bits(), 0);
    }
}
