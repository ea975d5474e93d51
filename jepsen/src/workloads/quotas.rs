//! The workload of a limited workspace (I19, I20): a client at every node offers it several times the samples that it may be sent.
//!
//! Never may more than twice the rate come in, whichever nodes are cut off from each other. And whichever nodes die, the cluster must always tell
//! how many samples it took: no fewer than were acknowledged before it was asked, no more than were sent, and exactly those in the end.

use crate::check::workload::{SeriesKey, Workload};
use crate::check::{Breach, Findings};
use crate::client::{Client, WriteAnswer};
use crate::util::dice::Dice;
use crate::util::history::{Op, Outcome};
use crate::workloads::load::{Shared, pause};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Samples a second that the workspace may be sent.
const RATE: u64 = 400;
/// Samples that may come at once.
const BURST: u64 = 200;
/// Samples of a request, each of a series of its own.
const SAMPLES: u64 = 100;
/// From one request of a client to the next: three of them offer four times the rate.
const EVERY: Duration = Duration::from_millis(200);
/// Over so long it is judged what came in, microseconds.
const WINDOW_US: u64 = 10_000_000;
/// In that time twice the rate may come in, and a burst whenever others begin to give leave.
const WINDOW_MOST: u64 = 2 * RATE * WINDOW_US / 1_000_000 + 10 * BURST;
const COUNT_MS: (u64, u64) = (1000, 4000);
const COUNT_MAX: Duration = Duration::from_secs(15);
/// How long the last requests, and the count of all, may take once the cluster is back.
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(300);

/// What is known of the limited workspace.
#[derive(Debug, Default)]
pub struct Limited(Mutex<Told>);

#[derive(Debug, Default)]
struct Told {
    /// The workspace's id, and the way to it; none before it is limited.
    workspace: Option<(String, Client)>,
    /// When each request was sent that was let in, and when it was acknowledged, microseconds since the run began.
    let_in: Vec<(u64, u64)>,
    /// Answers that said that the limit was reached.
    refused: u64,
    /// Requests that were sent at least once.
    sent: u64,
    /// The last request of a client, if it was not acknowledged: its lane and step.
    open: Vec<(u32, u64)>,
    /// The most samples that the cluster told so far.
    counted: u64,
}

/// What became of the workload.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct LimitedFigures {
    /// Samples that were let in and compared with what the cluster counts; 0 if it does not tell.
    pub samples: u64,
    /// Requests that the limit kept out.
    pub refused: u64,
    /// The most samples of any ten seconds.
    pub busiest: u64,
}

impl Told {
    /// Takes an answer; whether the request was let in.
    fn take(&mut self, sent_us: u64, now_us: u64, answer: &WriteAnswer) -> bool {
        let is_in = answer.outcome == Outcome::Ok;
        if is_in {
            self.let_in.push((sent_us, now_us));
        }
        self.refused += u64::from(answer.code == 429);
        is_in
    }

    fn acked(&self) -> u64 {
        self.let_in.len() as u64 * SAMPLES
    }

    /// The most samples of any window, of requests that lie in it as a whole: so many came in for sure.
    fn busiest(&self) -> u64 {
        let within = |from: u64| self.let_in.iter().filter(|(sent, acked)| *sent >= from && *acked <= from + WINDOW_US).count() as u64;
        self.let_in.iter().map(|(sent, _)| within(*sent) * SAMPLES).max().unwrap_or(0)
    }

    /// Judges a count that had to be at least `least` when it was asked for.
    fn judge(&mut self, least: u64, counted: u64, findings: &Findings) {
        let most = self.sent * SAMPLES;
        if !(least..=most).contains(&counted) {
            findings.note(Breach::Usage, 1, 0, || {
                format!("the cluster counts {counted} samples of the limited workspace: {least} were acknowledged or counted before, {most} sent")
            });
        }
        self.counted = self.counted.max(counted);
    }
}

/// Each client writes a lane of its own.
fn data(shared: &Shared) -> Workload {
    let Workload { seed, t0_ms, .. } = shared.workload;
    Workload { seed, t0_ms, step_ms: EVERY.as_millis() as i64, lanes: vec![SAMPLES as u32; shared.client.nodes()] }
}

/// Starts the clients. They begin nothing new once `stop` is true.
pub fn start(tasks: &mut JoinSet<()>, shared: &Arc<Shared>, stop: &watch::Receiver<bool>) {
    tasks.spawn(run(Arc::clone(shared), stop.clone()));
}

async fn run(shared: Arc<Shared>, stop: watch::Receiver<bool>) {
    let client = loop {
        match prepare(&shared).await {
            Some(client) => break client,
            // Not dropped half way: every change must be known.
            None if *stop.borrow() => return,
            None => tokio::time::sleep(RETRY).await,
        }
    };
    let mut clients = JoinSet::new();
    for lane in 0..shared.client.nodes() as u32 {
        clients.spawn(offer(Arc::clone(&shared), client.clone(), lane, stop.clone()));
    }
    clients.spawn(count(Arc::clone(&shared), stop));
    clients.join_all().await;
}

/// Makes the workspace and limits it; none if that did not come about.
async fn prepare(shared: &Shared) -> Option<Client> {
    let id = shared.client.create_workspace(0, &format!("jepsen-limited-{}", shared.workload.run())).await.ok()?;
    shared.client.set_limits(&id, &json!({"ingestion_rate": RATE, "ingestion_burst_size": BURST})).await.ok()?;
    let client = shared.client.of_workspace(&id);
    shared.limited.0.lock().workspace = Some((id, client.clone()));
    Some(client)
}

/// Sends a request whenever one is due, and the same again until it is let in.
async fn offer(shared: Arc<Shared>, client: Client, lane: u32, mut stop: watch::Receiver<bool>) {
    let (data, mut due, mut next, mut open) = (data(&shared), Instant::now() + EVERY * lane / 4, 0u64, None);
    while !*stop.borrow() {
        tokio::select! {
            () = tokio::time::sleep_until(due) => {}
            _ = stop.changed() => break,
        }
        due = (due + EVERY).max(Instant::now());
        let step = open.unwrap_or_else(|| {
            shared.limited.0.lock().sent += 1;
            // As old as the clock: what waited long is not too old for its series.
            next.max(shared.history.now_us() / 1000 / EVERY.as_millis() as u64)
        });
        next = step + 1;
        open = (!send(&shared, &client, &data, lane, step).await).then_some(step);
    }
    shared.limited.0.lock().open.extend(open.map(|step| (lane, step)));
}

/// Sends a request once; whether it was let in.
async fn send(shared: &Shared, client: &Client, data: &Workload, lane: u32, step: u64) -> bool {
    let rows: Vec<_> = (0..SAMPLES as u32).map(|series| (SeriesKey { lane, series }, step..step + 1)).collect();
    let body = data.encode(&rows, |_, step| (step as f64).to_bits());
    let (node, sent_us) = (lane as usize, shared.history.now_us());
    let answer = client.write(node, &body).await;
    let now_us = shared.history.now_us();
    let is_in = shared.limited.0.lock().take(sent_us, now_us, &answer);
    // A node that was cut off may not know the workspace yet.
    if answer.is_refusal() && answer.code != 404 {
        shared.findings.note(Breach::Refused, 1 << 57 | u64::from(lane), 0, || {
            format!("node-{}: limited workspace, step {step}: {} {}", node + 1, answer.code, answer.text)
        });
    }
    // What the limit keeps out is no news.
    if answer.code != 429 {
        let (t, v, WriteAnswer { outcome, code, .. }) = ([sent_us, now_us], json!({"lane": lane, "k": step}), answer);
        shared.history.record(&Op { t, p: 60_000 + i64::from(lane), n: node + 1, f: "limited", v, outcome, code });
    }
    is_in
}

/// Asks now and then how many samples the workspace took.
async fn count(shared: Arc<Shared>, mut stop: watch::Receiver<bool>) {
    let mut dice = Dice::new(shared.workload.seed, 8000);
    while pause(&mut dice, COUNT_MS, &mut stop).await {
        ask(&shared, dice.index(shared.client.nodes())).await;
    }
}

/// Asks one node how many samples the workspace took, and judges the answer; none if it is an error.
async fn ask(shared: &Shared, node: usize) -> Option<u64> {
    let (path, least) = {
        let told = shared.limited.0.lock();
        (format!("/workspaces/{}/usage", told.workspace.as_ref()?.0), told.acked().max(told.counted))
    };
    let (code, text) = shared.client.text(node, &path, COUNT_MAX).await.ok()?;
    let counted = counted(&text).filter(|_| code == 200)?;
    shared.limited.0.lock().judge(least, counted, &shared.findings);
    Some(counted)
}

fn counted(text: &str) -> Option<u64> {
    serde_json::from_str::<Value>(text).ok()?["data"]["ingested_samples"].as_u64()
}

/// Has the last requests let in, and compares what the cluster then counts; what came of it all.
pub async fn check(shared: &Shared) -> LimitedFigures {
    let (workspace, open) = {
        let mut told = shared.limited.0.lock();
        (told.workspace.clone(), std::mem::take(&mut told.open))
    };
    let Some((_, client)) = workspace else { return LimitedFigures::default() };
    let (deadline, data, mut node) = (Instant::now() + PATIENCE, data(shared), 0);
    for (lane, step) in open {
        while !send(shared, &client, &data, lane, step).await && Instant::now() < deadline {
            tokio::time::sleep(RETRY).await;
        }
    }
    let counted = loop {
        match ask(shared, node % shared.client.nodes()).await {
            None if Instant::now() < deadline => tokio::time::sleep(RETRY).await,
            counted => break counted,
        }
        node += 1;
    };
    let told = shared.limited.0.lock();
    conclude(&told, counted, &shared.findings)
}

/// Judges the end: what was sent is acknowledged by then, and no more may be counted.
fn conclude(told: &Told, counted: Option<u64>, findings: &Findings) -> LimitedFigures {
    let (acked, sent, busiest) = (told.acked(), told.sent * SAMPLES, told.busiest());
    // Nodes of an earlier version never tell.
    let tells = counted.is_some() || told.counted > 0;
    if tells && !counted.is_some_and(|counted| (acked..=sent).contains(&counted)) {
        findings.note(Breach::Usage, 2, 0, || {
            format!("{acked} samples of the limited workspace were acknowledged, {sent} sent, and the cluster counts {counted:?}")
        });
    }
    if busiest > WINDOW_MOST {
        findings.note(Breach::Limit, 0, 0, || {
            format!("{busiest} samples came in within ten seconds, {RATE} a second may: no more than {WINDOW_MOST}")
        });
    }
    LimitedFigures { samples: if tells { acked } else { 0 }, refused: told.refused, busiest }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests that are let in every `ms` milliseconds for half a minute, each within a fifth of a second.
    fn told(ms: u64) -> Told {
        let let_in: Vec<(u64, u64)> = (0..30_000 / ms).map(|n| (n * ms * 1000, n * ms * 1000 + 200_000)).collect();
        Told { sent: let_in.len() as u64, let_in, ..Told::default() }
    }

    fn found(told: &Told, counted: u64) -> [u64; 2] {
        let findings = Findings::default();
        conclude(told, Some(counted), &findings);
        [Breach::Limit, Breach::Usage].map(|breach| findings.count(breach))
    }

    #[test]
    fn i19_more_than_twice_the_rate_is_found_and_less_is_not() {
        for (ms, is_found) in [(250, 0), (125, 0), (80, 1), (50, 1)] {
            let told = told(ms);
            assert_eq!(found(&told, told.acked()), [is_found, 0], "{} samples a second", SAMPLES * 1000 / ms);
        }
        let mut slow = told(50);
        slow.let_in.iter_mut().for_each(|(sent, acked)| *acked = *sent + 2 * WINDOW_US);
        assert_eq!(found(&slow, slow.acked()), [0, 0], "nobody knows when they came in");
    }

    #[test]
    fn i20_samples_that_are_counted_twice_or_not_at_all_or_forgotten_are_found() {
        let mut told = told(250);
        let all = told.acked();
        assert_eq!((found(&told, all - 1), found(&told, all + 1)), ([0, 1], [0, 1]));
        told.sent += 1;
        let findings = Findings::default();
        for counted in [all, all + SAMPLES, all + SAMPLES] {
            let least = told.acked().max(told.counted);
            told.judge(least, counted, &findings);
        }
        assert!(findings.is_clean(), "one that was not acknowledged may count or not");
        told.judge(told.counted, all, &findings);
        assert_eq!(findings.count(Breach::Usage), 1, "what was counted once stays so");
        assert_eq!(counted(r#"{"status":"success","data":{"ingested_samples":7,"stored_samples":7}}"#), Some(7));
    }

    #[test]
    fn an_answer_is_a_request_that_came_in_or_one_that_the_limit_kept_out() {
        let mut told = Told::default();
        let answer = |code, outcome| WriteAnswer { outcome, code, text: String::new(), retry_after: None };
        assert!(told.take(1, 2, &answer(204, Outcome::Ok)) && !told.take(3, 4, &answer(429, Outcome::Fail)));
        assert!(!told.take(5, 6, &answer(503, Outcome::Info)));
        assert_eq!((told.acked(), told.refused), (SAMPLES, 1));
    }
}
