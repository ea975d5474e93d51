//! The workload of deletes (I11): samples are written, deleted in part, and of those some written anew, through all nodes.
//!
//! Each *round* has series and timestamps of its own and one client that does everything to it, one thing after another, so that what every
//! answer must hold is known. What may still arrive late ends a round's changes: a write whose first attempt got no answer is not
//! deleted, and what was deleted in more than one attempt is not written anew.

mod round;

pub use round::{Round, Stage};

use crate::util::dice::Dice;
use crate::util::history::Outcome;
use crate::workloads::audit::patient_query;
use crate::workloads::load::{Change, Errand, Shared, Shown, pause};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

const CLIENTS: u64 = 2;
/// Deletes of a run at most: a shard remembers a bounded number of them until it has rewritten what they touch.
const ROUNDS_MAX: u64 = 400;
const PAUSE_MS: (u64, u64) = (100, 600);
/// How old the newest sample of a round is when it is written.
const AGE_MS: i64 = 1000;
/// Rounds that one query at the end reads.
const ROUNDS_PER_READ: usize = 50;

/// All rounds of a run.
#[derive(Debug, Default)]
pub struct Erasures(Mutex<BTreeMap<u64, Round>>);

/// What became of the rounds.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct EraseFigures {
    /// Rounds whose samples were acknowledged.
    pub written: u64,
    /// Rounds whose delete was acknowledged.
    pub deleted: u64,
    /// Rounds of whose deleted samples some were written anew and acknowledged.
    pub again: u64,
}

impl Erasures {
    /// Counts rounds by how far they came.
    #[must_use]
    pub fn figures(&self) -> EraseFigures {
        let rounds = self.0.lock();
        let count = |test: &dyn Fn(&Round) -> bool| rounds.values().filter(|round| test(round)).count() as u64;
        EraseFigures {
            written: count(&|round| round.written == Stage::Done),
            deleted: count(&|round| round.deleted == Stage::Done),
            again: count(&|round| round.again == Stage::Done),
        }
    }

    fn keep(&self, round: &Round) {
        self.0.lock().insert(round.id, round.clone());
    }
}

/// Starts the clients. They begin no new round once `stop` is true.
pub fn start(tasks: &mut JoinSet<()>, shared: &Arc<Shared>, stop: &watch::Receiver<bool>) {
    for client in 0..CLIENTS {
        tasks.spawn(run(Arc::clone(shared), client, stop.clone()));
    }
}

async fn run(shared: Arc<Shared>, client: u64, mut stop: watch::Receiver<bool>) {
    let mut dice = Dice::new(shared.workload.seed, 5000 + client);
    for id in (client..ROUNDS_MAX).step_by(CLIENTS as usize) {
        if !pause(&mut dice, PAUSE_MS, &mut stop).await {
            return;
        }
        let round = Round::plan(&shared.workload, id, shared.now_ms() - AGE_MS, &mut dice);
        let errand = Errand { shared: &shared, workspace: None, client: 30_000 + client, thing: ("round", id), is_contested: false };
        Client { errand, dice: &mut dice, round }.play().await;
    }
}

struct Client<'a> {
    errand: Errand<'a>,
    dice: &'a mut Dice,
    round: Round,
}

impl Client<'_> {
    /// Plays a round to its end or to the first answer after which nobody knows what else will happen.
    async fn play(mut self) {
        if !self.write(false).await {
            return;
        }
        self.read().await;
        let Some(attempts) = self.delete().await else { return };
        self.read().await;
        self.read().await;
        if attempts == 1 && self.write(true).await {
            self.read().await;
        }
    }

    fn node(&mut self) -> usize {
        self.dice.index(self.errand.shared.client.nodes())
    }

    /// Sends the samples of the round, or those anew of what was deleted, once; whether they were acknowledged.
    async fn write(&mut self, again: bool) -> bool {
        self.note(again, Stage::Sent);
        let (node, body) = (self.node(), self.round.body(&self.errand.shared.workload, again));
        let answer = self.errand.ask(if again { "rewrite" } else { "erasable" }, node, Change::Write(&body)).await;
        let is_acked = answer.outcome == Outcome::Ok;
        if is_acked {
            self.note(again, Stage::Done);
        }
        is_acked
    }

    fn note(&mut self, again: bool, stage: Stage) {
        *if again { &mut self.round.again } else { &mut self.round.written } = stage;
        self.errand.shared.erasures.keep(&self.round);
    }

    /// Deletes until that is acknowledged; the number of attempts it took, none if it never was.
    async fn delete(&mut self) -> Option<u32> {
        let (shared, node) = (self.errand.shared, self.node());
        let selector = self.round.doomed_selector(&shared.workload);
        self.round.deleted = Stage::Sent;
        shared.erasures.keep(&self.round);
        let (answer, attempts) = self.errand.insist("delete", node, Change::Delete(&selector, self.round.doomed_interval_ms())).await;
        if answer.outcome != Outcome::Ok {
            return None;
        }
        self.round.deleted = Stage::Done;
        shared.erasures.keep(&self.round);
        Some(attempts)
    }

    /// Reads the round through any node and checks it.
    async fn read(&mut self) {
        let (shared, node, rounds) = (self.errand.shared, self.node(), std::slice::from_ref(&self.round));
        let (expr, time) = round::selector(&shared.workload, rounds);
        let shown = self.errand.read("query erasable", node, shared.client.query(node, &expr, &time)).await;
        if let Some(Shown { rows, is_complete, source }) = shown {
            round::compare(&shared.workload, rounds, &rows, is_complete, &source, &shared.findings);
        }
    }
}

/// Reads every round on every node and compares; returns how many points were read.
pub async fn read_all(shared: &Shared, stage: &str) -> u64 {
    let rounds: Vec<Round> = shared.erasures.0.lock().values().cloned().collect();
    let mut points = 0;
    for node in 0..shared.client.nodes() {
        let source = format!("node-{} {stage}", node + 1);
        for some in rounds.chunks(ROUNDS_PER_READ) {
            let (expr, time) = round::selector(&shared.workload, some);
            let Some(rows) = patient_query(shared, node, &expr, &time, &source).await else { continue };
            points += rows.iter().map(|row| row.points.len() as u64).sum::<u64>();
            round::compare(&shared.workload, some, &rows, true, &source, &shared.findings);
        }
    }
    points
}
