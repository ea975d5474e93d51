//! The workload of the cold tier (I32).
//!
//! One client imports into old days of a workspace, deletes from them and reads them. It also has objects replaced, and turns the tier off
//! and on. Independently of the nemesis, the store has outages. The old days of the other workloads cool too.

use crate::check::Breach;
use crate::check::history::DAYS;
use crate::util::dice::Dice;
use crate::util::history::{Op, Outcome};
use crate::workloads::history::Writer;
use crate::workloads::load::{Shared, pause};
use reqwest::Method;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::{Value, json};
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

/// The client's number in the history.
pub(super) const CLIENT: u64 = 80_000;
/// The ages of the days that receive samples. All ended more than `--cold.after` ago.
const AGES: RangeInclusive<i64> = 2..=DAYS;
/// Batches of each day that are imported before the faults, to be deleted during them.
const DELETABLE_BATCHES: usize = 8;
const OUTAGE_MS: (u64, u64) = (500, 4000);
const BETWEEN_OUTAGES_MS: (u64, u64) = (4000, 14_000);
/// How long the tier may take for a step without faults. Days stay local for 30 s after an import has thawed them.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);
const VERIFY: &str = "/cluster/cold/verify";

/// What the workload has done and checked.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct ColdFigures {
    /// Outages of the store.
    pub outages: u64,
    /// Calls of `clean_tombstones`, which has the objects with deleted samples replaced.
    pub cleanups: u64,
    /// Objects that the last verification has read.
    pub verified: u64,
    /// Points that were compared after the days had returned, with the store unavailable.
    pub points_returned: u64,
}

fn folder(out: &Path) -> PathBuf {
    out.join("cold")
}

/// A regular file, which takes the place of the folder during an outage. Nodes would create a folder that is merely absent.
fn substitute(out: &Path) -> PathBuf {
    out.join("cold.outage")
}

/// The flags of every node of a run whose files are in `out`.
#[must_use]
pub fn flags(out: &Path) -> Vec<String> {
    let times = ["--cold.after=1d", "--cold.settle=2s", "--cold.delete-after=4s", "--storage.undo-window=4s"].map(str::to_string);
    times.into_iter().chain([format!("--cold.url=file://{}", folder(out).display())]).collect()
}

/// Creates the store.
///
/// # Errors
/// A file cannot be created.
pub fn prepare(out: &Path) -> io::Result<()> {
    std::fs::create_dir_all(folder(out))?;
    std::fs::write(substitute(out), "")
}

/// Runs `work` while every request to the store fails.
async fn during_outage<T>(out: &Path, work: impl Future<Output = T>) -> io::Result<T> {
    let exchange = || renameat_with(CWD, folder(out), CWD, substitute(out), RenameFlags::EXCHANGE);
    exchange()?;
    let result = work.await;
    exchange()?;
    Ok(result)
}

/// The workload.
#[derive(Debug)]
pub struct Cold {
    shared: Arc<Shared>,
    /// The ID of its workspace.
    id: String,
    out: PathBuf,
    figures: ColdFigures,
}

impl Cold {
    /// Fills the empty workspace `id`, and waits until its days are cold. The returned future runs the workload until `stop` is true.
    pub async fn start(
        shared: &Arc<Shared>,
        id: String,
        out: PathBuf,
        stop: Receiver<bool>,
    ) -> impl Future<Output = io::Result<Self>> + use<> {
        shared.cold.open(&shared.client, &id);
        let mut writer = Writer::new(shared, &shared.cold, 9200);
        for round in 0..=DELETABLE_BATCHES {
            for age in AGES {
                writer.add(age).await;
            }
            // No day ever becomes empty.
            if round == 0 {
                writer.keep_all();
            }
        }
        let cold = Self { shared: Arc::clone(shared), id, out, figures: ColdFigures::default() };
        cold.await_cold("before the faults").await;
        async move {
            let (cleanups, outages) = tokio::join!(cold.change(writer, stop.clone()), cold.interrupt(stop));
            Ok(Self { figures: ColdFigures { outages: outages?, cleanups, ..cold.figures }, ..cold })
        }
    }

    /// Returns the number of cleanups. The oldest day gets no imports, so it is cold most of the time.
    async fn change(&self, mut writer: Writer, mut stop: Receiver<bool>) -> u64 {
        let mut cleanups = 0;
        while let Some(percent) = writer.next(&mut stop).await {
            match percent {
                0..8 => writer.add(2).await,
                8..11 => writer.add(3).await,
                11..30 => writer.delete().await,
                30..42 => {
                    self.shared.client.ask(Method::POST, &self.path("api/v1/admin/tsdb/clean_tombstones"), None).await;
                    cleanups += 1;
                }
                42..45 => self.set_cooling(false).await,
                45..57 => self.set_cooling(true).await,
                _ => writer.read().await,
            }
        }
        cleanups
    }

    /// Returns the number of outages.
    async fn interrupt(&self, mut stop: Receiver<bool>) -> io::Result<u64> {
        let (history, mut dice, mut outages) = (&self.shared.history, Dice::new(self.shared.workload.seed, 9201), 0);
        while pause(&mut dice, BETWEEN_OUTAGES_MS, &mut stop).await {
            let began_us = history.now_us();
            during_outage(&self.out, tokio::time::sleep(Duration::from_millis(dice.between(OUTAGE_MS.0, OUTAGE_MS.1)))).await?;
            let t = [began_us, history.now_us()];
            history.record(&Op { t, p: CLIENT as i64 + 1, n: 0, f: "cold outage", v: json!({}), outcome: Outcome::Ok, code: 0 });
            outages += 1;
        }
        Ok(outages)
    }

    /// Turns the tier on, and waits until all days are cold and no unused object is left. A timeout is a finding.
    pub async fn await_cold(&self, stage: &str) {
        let fields = json!({"coldDays": AGES.count(), "localDays": 0, "thawingDays": 0, "uploadingDays": 0, "garbageObjects": 0});
        self.await_status(true, &fields, stage).await;
    }

    /// Verifies the objects, turns the tier off, and reads everything without the store. The cluster must have no faults.
    ///
    /// # Errors
    /// The harness cannot hide the store.
    pub async fn finish(self) -> io::Result<ColdFigures> {
        let stage = "after the tier was turned off";
        let mut figures = ColdFigures { verified: self.verify().await, ..self.figures };
        if figures.verified > 0 && self.await_status(false, &json!({"coldDays": 0, "localDays": AGES.count()}), stage).await {
            figures.points_returned = during_outage(&self.out, self.shared.cold.read_all(&self.shared, stage)).await?;
        }
        Ok(figures)
    }

    fn path(&self, rest: &str) -> String {
        format!("/workspaces/{}/{rest}", self.id)
    }

    async fn set_cooling(&self, is_on: bool) {
        self.shared.client.ask(Method::PATCH, &self.path("configuration"), Some(json!({"coldAfterDays": u32::from(is_on)}))).await;
    }

    /// Waits until all shards answer and the status of the workspace has these fields.
    async fn await_status(&self, is_on: bool, fields: &Value, stage: &str) -> bool {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let all = self.shared.client.first("/cluster/cold").await.unwrap_or_default();
            let status = all["workspaces"].as_array().into_iter().flatten().find(|one| one["id"] == *self.id).unwrap_or(&Value::Null);
            // An earlier request without an answer can still change the setting.
            if status["afterSeconds"].is_null() == is_on {
                self.set_cooling(is_on).await;
            } else if has_fields(status, fields) {
                return true;
            }
            if Instant::now() >= deadline {
                self.note(format!("{stage}: after {TIMEOUT:?} the status of the cold tier is {status}, not {fields}"));
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Has every object read, as `ctl cold verify` does. Returns their number.
    async fn verify(&self) -> u64 {
        let (deadline, mut report) = (Instant::now() + TIMEOUT, Value::Null);
        for node in (0..self.shared.client.nodes()).cycle() {
            let path = report["startedMs"].as_i64().map_or(VERIFY.to_string(), |started_ms| format!("{VERIFY}?startedMs={started_ms}"));
            if let Ok((200, mut answer)) = self.shared.client.call(node, Method::POST, &path, None).await {
                report = answer["data"].take();
            }
            if report["isDone"] == true || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        verified_objects(&report).unwrap_or_else(|| {
            self.note(format!("the verification of the cold store did not pass: {report}"));
            0
        })
    }

    fn note(&self, text: String) {
        self.shared.findings.note(Breach::Cold, u64::MAX, self.shared.history.now_us() as i64, || text);
    }
}

fn has_fields(status: &Value, fields: &Value) -> bool {
    status["unansweredShards"] == json!([]) && fields.as_object().into_iter().flatten().all(|(name, value)| status[name] == *value)
}

/// The objects of a verification that has read all of them, at least one, and found no damage.
fn verified_objects(report: &Value) -> Option<u64> {
    let has_passed = has_fields(report, &json!({"isDone": true, "damaged": [], "verifiedObjects": report["objects"]}));
    report["objects"].as_u64().filter(|objects| has_passed && *objects > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i32_a_verification_passes_only_if_it_read_every_object_without_damage() {
        let report = json!({"isDone": true, "objects": 3, "verifiedObjects": 3, "damaged": [], "unansweredShards": []});
        assert_eq!(verified_objects(&report), Some(3));
        for (name, value) in
            [("isDone", json!(false)), ("verifiedObjects", json!(2)), ("damaged", json!([{}])), ("unansweredShards", json!([4]))]
        {
            let mut failed = report.clone();
            failed[name] = value;
            assert_eq!(verified_objects(&failed), None, "{name}");
        }
    }

    #[tokio::test]
    async fn an_outage_refuses_reads_and_writes_and_loses_nothing() {
        let out = tempfile::tempdir().unwrap();
        prepare(out.path()).unwrap();
        let object = folder(out.path()).join("object");
        std::fs::write(&object, "contents").unwrap();
        let attempts = async { (std::fs::read(&object).unwrap_err().kind(), std::fs::create_dir_all(&object).is_ok()) };
        assert_eq!(during_outage(out.path(), attempts).await.unwrap(), (io::ErrorKind::NotADirectory, false));
        assert_eq!(std::fs::read_to_string(&object).unwrap(), "contents");
    }
}
