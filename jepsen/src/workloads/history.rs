//! A workspace that receives imports and deletes in old days, and the client that changes it. Every read is compared with the [`Model`].

use crate::check::history::{BATCH_SAMPLES, Batch, Model, Period, Reading};
use crate::check::workload::Workload;
use crate::check::{Breach, SeriesPoints};
use crate::client::Client;
use crate::util::dice::Dice;
use crate::util::history::Outcome;
use crate::workloads::audit::patient;
use crate::workloads::load::{Change, Errand, Shared, Shown, pause};
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch::Receiver;

/// Bounds the size of a result, and the number of tombstones.
const BATCHES_MAX: usize = 2000;
const PAUSE_MS: (u64, u64) = (200, 900);

/// The workspace, and what is known of it.
#[derive(Debug)]
pub struct Source {
    /// The way to the workspace, once it exists.
    client: OnceLock<Client>,
    /// The number of its client in the history.
    client_number: u64,
    /// What a difference from the model counts as.
    breach: Breach,
    pub(super) model: Mutex<Model>,
    imported: AtomicU64,
    compared: AtomicU64,
}

impl Source {
    /// Returns the state before the workspace exists.
    pub(super) fn new(workload: &Workload, client_number: u64, breach: Breach) -> Arc<Self> {
        let (model, imported, compared) = (Mutex::new(Model::new(workload)), AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(Self { client: OnceLock::new(), client_number, breach, model, imported, compared })
    }

    /// The imported samples that were acknowledged, or 0 if no read was compared.
    #[must_use]
    pub fn checked_imports(&self) -> u64 {
        if self.compared.load(Relaxed) > 0 { self.imported.load(Relaxed) } else { 0 }
    }

    /// Notes that the workspace exists as `id`.
    pub(super) fn open(&self, cluster: &Client, id: &str) {
        self.client.get_or_init(|| cluster.of_workspace(id));
    }

    pub(super) fn client(&self) -> Option<&Client> {
        self.client.get()
    }

    /// The query for everything that has been written so far, and its time.
    pub(super) fn query(&self, shared: &Shared) -> (String, String) {
        self.model.lock().query(Model::interval_ms(shared.now_ms()).1)
    }

    /// Compares the result of a query that began at `began_us` and has just ended.
    fn compare(&self, shared: &Shared, rows: &[SeriesPoints], is_complete: bool, began_us: u64, source: &str) -> u64 {
        let during = Period { began_us, ended_us: shared.history.now_us() };
        let points = self.model.lock().check(&Reading { rows, is_complete, during, breach: self.breach, source }, &shared.findings);
        self.compared.fetch_add(points, Relaxed);
        points
    }

    /// Reads the workspace on every node and compares it with the model. Returns the number of points.
    pub(super) async fn read_all(&self, shared: &Shared, stage: &str) -> u64 {
        let Some(client) = self.client() else { return 0 };
        let mut points = 0;
        for node in 0..client.nodes() {
            let (began_us, (expr, time), source) = (shared.history.now_us(), self.query(shared), format!("node-{} {stage}", node + 1));
            if let Some(rows) = patient(shared, node, &expr, &source, async || client.query(node, &expr, &time).await).await {
                points += self.compare(shared, &rows, true, began_us, &source);
            }
        }
        points
    }
}

/// Changes the workspace, one request at a time.
#[derive(Debug)]
pub(super) struct Writer {
    shared: Arc<Shared>,
    source: Arc<Source>,
    dice: Dice,
    /// Batches that were acknowledged at the first attempt. An unanswered attempt could arrive after a delete and undo it.
    deletable: Vec<i64>,
}

impl Writer {
    pub(super) fn new(shared: &Arc<Shared>, source: &Arc<Source>, stream: u64) -> Self {
        Self {
            shared: Arc::clone(shared),
            source: Arc::clone(source),
            dice: Dice::new(shared.workload.seed, stream),
            deletable: Vec::new(),
        }
    }

    /// Pauses, and returns a number below 100 that chooses the next change. `None` once `stop` is true or the model is full.
    pub(super) async fn next(&mut self, stop: &mut Receiver<bool>) -> Option<u64> {
        let goes_on = pause(&mut self.dice, PAUSE_MS, stop).await && self.source.model.lock().batches.len() < BATCHES_MAX;
        goes_on.then(|| self.dice.below(100))
    }

    /// Excludes all batches so far from deletes.
    pub(super) fn keep_all(&mut self) {
        self.deletable.clear();
    }

    fn errand(&mut self, first_ms: i64) -> (Errand<'_>, usize) {
        let (shared, thing) = (&*self.shared, ("batch", first_ms.cast_unsigned()));
        let errand = Errand { shared, workspace: self.source.client(), client: self.source.client_number, thing, is_contested: false };
        (errand, self.dice.index(shared.client.nodes()))
    }

    /// Imports a batch into the day that lies `age` days back, or writes live samples if that is 0.
    pub(super) async fn add(&mut self, age: i64) {
        let written = Period::open(self.shared.history.now_us());
        let (first_ms, body) = {
            let mut model = self.source.model.lock();
            let first_ms = if age == 0 { self.shared.now_ms() } else { model.free_slot_ms(age) };
            model.batches.insert(first_ms, Batch { written, deleted: None });
            (first_ms, if age == 0 { model.write_body(first_ms) } else { model.import_body(first_ms) })
        };
        let (errand, node) = self.errand(first_ms);
        let (f, change) = if age == 0 { ("live", Change::Write(&body)) } else { ("import", Change::Import(&body)) };
        let (answer, attempts) = errand.insist(f, node, change).await;
        if answer.outcome == Outcome::Ok {
            self.update(first_ms, |batch, now_us| batch.written.ended_us = now_us);
            self.source.imported.fetch_add(if age == 0 { 0 } else { BATCH_SAMPLES }, Relaxed);
            self.deletable.extend((attempts == 1).then_some(first_ms));
        }
    }

    pub(super) async fn delete(&mut self) {
        if self.deletable.is_empty() {
            return;
        }
        let first_ms = self.deletable.swap_remove(self.dice.index(self.deletable.len()));
        self.update(first_ms, |batch, now_us| batch.deleted = Some(Period::open(now_us)));
        let selector = self.source.model.lock().selector();
        let (errand, node) = self.errand(first_ms);
        let (answer, _) = errand.insist("delete", node, Change::Delete(&selector, Model::interval_ms(first_ms))).await;
        if answer.outcome == Outcome::Ok {
            self.update(first_ms, |batch, now_us| batch.deleted = batch.deleted.map(|sent| Period { ended_us: now_us, ..sent }));
        }
    }

    fn update(&self, first_ms: i64, change: impl FnOnce(&mut Batch, u64)) {
        self.source.model.lock().batches.entry(first_ms).and_modify(|batch| change(batch, self.shared.history.now_us()));
    }

    pub(super) async fn read(&mut self) {
        let workspace = Arc::clone(&self.source);
        let (errand, node) = self.errand(0);
        let (shared, Some(client)) = (errand.shared, errand.workspace) else { return };
        let (began_us, (expr, time)) = (shared.history.now_us(), workspace.query(shared));
        if let Some(Shown { rows, is_complete, source }) = errand.read("query history", node, client.query(node, &expr, &time)).await {
            workspace.compare(shared, &rows, is_complete, began_us, &source);
        }
    }
}
