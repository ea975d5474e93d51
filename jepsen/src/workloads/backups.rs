//! The workload of imports, backups and restores (I25 to I28).
//!
//! One client keeps changing a workspace: it writes live samples, imports into old days, and deletes. An [`Operator`] backs it up,
//! verifies and forgets backups, and restores them beside it. Every read is compared with the [`Model`].

mod jobs;
mod operator;
mod restore;

pub use operator::Operator;

use crate::check::history::{BATCH_SAMPLES, Batch, DAYS, Model, Period, Reading};
use crate::check::workload::Workload;
use crate::check::{Breach, SeriesPoints};
use crate::client::Client;
use crate::util::dice::Dice;
use crate::util::history::Outcome;
use crate::workloads::audit::patient;
use crate::workloads::load::{Change, Errand, Shared, Shown, pause};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch::Receiver;

/// Bounds the size of a result, and the number of tombstones.
const BATCHES_MAX: usize = 2000;
const PAUSE_MS: (u64, u64) = (200, 900);
/// The client's number in the history.
const CLIENT: u64 = 70_000;

/// The workspace that is backed up, and what is known of it.
#[derive(Debug)]
pub struct Source {
    /// Its ID and its client, once it exists.
    workspace: OnceLock<(String, Client)>,
    model: Mutex<Model>,
    figures: Mutex<BackupFigures>,
}

/// What the workload has checked.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct BackupFigures {
    /// Imported samples that were acknowledged.
    pub imported: u64,
    /// Points that were read from the workspace and compared.
    pub compared: u64,
    /// Backups that reported success.
    pub backups: u64,
    /// Changes of the number of shards that were accepted as a backup began.
    pub reshards: u64,
    /// Restores that reported success and were compared.
    pub restores: u64,
    /// Failed restores whose workspace was read.
    pub failed: u64,
    /// Cancelled restores whose workspace was read.
    pub cancelled: u64,
    /// Backups that were forgotten.
    pub forgotten: u64,
    /// Verifications of a backup after another one was forgotten.
    pub verified: u64,
}

impl Source {
    /// Returns the state before the workspace exists.
    #[must_use]
    pub fn new(workload: &Workload) -> Self {
        Self { workspace: OnceLock::new(), model: Mutex::new(Model::new(workload)), figures: Mutex::default() }
    }

    /// What has been checked so far.
    #[must_use]
    pub fn figures(&self) -> BackupFigures {
        *self.figures.lock()
    }

    fn client(&self) -> Option<&Client> {
        self.workspace.get().map(|(_, client)| client)
    }
}

/// Imports every old day into the empty workspace `id`. The returned future runs the workload until `stop` is true.
///
/// `store` is the folder of the nodes' backup store.
pub async fn prepare(shared: &Arc<Shared>, id: String, store: PathBuf, stop: Receiver<bool>) -> impl Future<Output = Operator> + use<> {
    shared.source.workspace.get_or_init(|| (id.clone(), shared.client.of_workspace(&id)));
    let mut writer = Writer::new(shared, 0);
    for age in 1..=DAYS {
        writer.add(age).await;
    }
    let mut operator = Operator::new(Arc::clone(shared), id, store);
    async move {
        tokio::join!(writer.run(stop.clone()), operator.run(stop));
        operator
    }
}

/// Changes the workspace, one request at a time.
#[derive(Debug)]
struct Writer {
    shared: Arc<Shared>,
    dice: Dice,
    /// Batches that were acknowledged at the first attempt. An unanswered attempt could arrive after a delete and undo it.
    deletable: Vec<i64>,
}

impl Writer {
    fn new(shared: &Arc<Shared>, number: u64) -> Self {
        Self { shared: Arc::clone(shared), dice: Dice::new(shared.workload.seed, 9000 + number), deletable: Vec::new() }
    }

    async fn run(&mut self, mut stop: Receiver<bool>) {
        // The first batches stay, so that all backups share the objects of the oldest day.
        self.deletable.clear();
        while pause(&mut self.dice, PAUSE_MS, &mut stop).await && self.shared.source.model.lock().batches.len() < BATCHES_MAX {
            match self.dice.below(100) {
                0..25 => self.add(0).await,
                25..45 => self.add(1).await,
                45..53 => self.add(2).await,
                53..56 => self.add(3).await,
                56..80 => self.delete().await,
                _ => self.read().await,
            }
        }
    }

    fn errand(&mut self, first_ms: i64) -> (Errand<'_>, usize) {
        let (shared, thing) = (&*self.shared, ("batch", first_ms.cast_unsigned()));
        let errand = Errand { shared, workspace: shared.source.client(), client: CLIENT, thing, is_contested: false };
        (errand, self.dice.index(shared.client.nodes()))
    }

    /// Imports a batch into the day that lies `age` days back, or writes live samples if that is 0.
    async fn add(&mut self, age: i64) {
        let written = Period::open(self.shared.history.now_us());
        let (first_ms, body) = {
            let mut model = self.shared.source.model.lock();
            let first_ms = if age == 0 { self.shared.now_ms() } else { model.free_slot_ms(age) };
            model.batches.insert(first_ms, Batch { written, deleted: None });
            (first_ms, if age == 0 { model.write_body(first_ms) } else { model.import_body(first_ms) })
        };
        let (errand, node) = self.errand(first_ms);
        let (f, change) = if age == 0 { ("live", Change::Write(&body)) } else { ("import", Change::Import(&body)) };
        let (answer, attempts) = errand.insist(f, node, change).await;
        if answer.outcome == Outcome::Ok {
            self.update(first_ms, |batch, now_us| batch.written.ended_us = now_us);
            self.shared.source.figures.lock().imported += if age == 0 { 0 } else { BATCH_SAMPLES };
            self.deletable.extend((attempts == 1).then_some(first_ms));
        }
    }

    async fn delete(&mut self) {
        if self.deletable.is_empty() {
            return;
        }
        let first_ms = self.deletable.swap_remove(self.dice.index(self.deletable.len()));
        self.update(first_ms, |batch, now_us| batch.deleted = Some(Period::open(now_us)));
        let selector = self.shared.source.model.lock().selector();
        let (errand, node) = self.errand(first_ms);
        let (answer, _) = errand.insist("delete", node, Change::Delete(&selector, Model::interval_ms(first_ms))).await;
        if answer.outcome == Outcome::Ok {
            self.update(first_ms, |batch, now_us| batch.deleted = batch.deleted.map(|sent| Period { ended_us: now_us, ..sent }));
        }
    }

    fn update(&self, first_ms: i64, change: impl FnOnce(&mut Batch, u64)) {
        self.shared.source.model.lock().batches.entry(first_ms).and_modify(|batch| change(batch, self.shared.history.now_us()));
    }

    async fn read(&mut self) {
        let (errand, node) = self.errand(0);
        let (shared, Some(client)) = (errand.shared, errand.workspace) else { return };
        let (began_us, (expr, time)) = (shared.history.now_us(), query(shared));
        if let Some(Shown { rows, is_complete, source }) = errand.read("query history", node, client.query(node, &expr, &time)).await {
            compare(shared, &rows, is_complete, began_us, &source);
        }
    }
}

/// The query for everything that has been written so far, and its time.
fn query(shared: &Shared) -> (String, String) {
    shared.source.model.lock().query(Model::interval_ms(shared.now_ms()).1)
}

/// Compares the result of a query of the workspace that began at `began_us` and has just ended.
fn compare(shared: &Shared, rows: &[SeriesPoints], is_complete: bool, began_us: u64, source: &str) -> u64 {
    let during = Period { began_us, ended_us: shared.history.now_us() };
    let points = shared.source.model.lock().check(&Reading { rows, is_complete, during, breach: Breach::Import, source }, &shared.findings);
    shared.source.figures.lock().compared += points;
    points
}

/// Reads the workspace on every node and compares it with the model. Returns the number of points.
pub async fn read_all(shared: &Shared, stage: &str) -> u64 {
    let Some(client) = shared.source.client() else { return 0 };
    let mut points = 0;
    for node in 0..client.nodes() {
        let (began_us, (expr, time), source) = (shared.history.now_us(), query(shared), format!("node-{} {stage}", node + 1));
        if let Some(rows) = patient(shared, node, &expr, &source, async || client.query(node, &expr, &time).await).await {
            points += compare(shared, &rows, true, began_us, &source);
        }
    }
    points
}

/// Makes the shards of the workspace apply a log entry, and so the cluster's time, without changing a sample.
pub(crate) async fn touch(shared: &Shared) {
    if let Some(client) = shared.source.client() {
        let day_ms = shared.source.model.lock().day_ms(1);
        client.delete_series(0, "jepsen_absent", (day_ms, day_ms)).await;
    }
}
