//! The operator's rounds: back up, forget an older backup, verify another, and restore one.
//!
//! While faults go on, a job may fail or time out, and only what reports success is checked. In the last round every job must succeed.

use super::CLIENT;
use super::jobs::{Jobs, StepError, succeeded};
use super::restore::Interruption;
use crate::check::Breach;
use crate::check::history::Period;
use crate::client::admin::Asked;
use crate::client::backups::{Job, Listed};
use crate::util::dice::Dice;
use crate::util::history::{Op, Outcome};
use crate::workloads::history::Writer;
use crate::workloads::load::{Shared, pause};
use reqwest::Method;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch::Receiver;

const BACKUPS: &str = "/cluster/backups";
/// Backups that stay when an older one is forgotten.
const KEEP: usize = 2;
const PAUSE_MS: (u64, u64) = (100, 600);
/// Shard counts to ask for. A workspace starts with one or three, and the same count would be refused.
const SHARDS: [u64; 2] = [2, 4];

/// A backup that reported success.
#[derive(Debug, Clone)]
pub(super) struct Backup {
    pub(super) id: String,
    pub(super) during: Period,
    /// The number of samples that the store lists, if the backup holds no other workspace.
    pub(super) samples: Option<u64>,
    /// Whether another backup was forgotten after it was made.
    has_outlived_another: bool,
}

/// Runs backup jobs one after another.
#[derive(Debug)]
pub struct Operator {
    pub(super) shared: Arc<Shared>,
    pub(super) jobs: Jobs,
    /// The ID of the workspace that is backed up.
    pub(super) workspace: String,
    /// The folder of the backup store.
    pub(super) store: PathBuf,
    dice: Dice,
    /// Oldest first.
    kept: Vec<Backup>,
    /// A failure of the harness itself.
    broken: Option<std::io::Error>,
}

impl Operator {
    pub(super) fn new(shared: Arc<Shared>, workspace: String, store: PathBuf) -> Self {
        let dice = Dice::new(shared.workload.seed, 9100);
        Self { jobs: Jobs(Arc::clone(&shared)), shared, workspace, store, dice, kept: Vec::new(), broken: None }
    }

    pub(super) async fn run(&mut self, mut stop: Receiver<bool>) {
        let mut step = 0;
        while pause(&mut self.dice, PAUSE_MS, &mut stop).await {
            let (round, began_us) = (step / 4, self.shared.history.now_us());
            let result = match step % 4 {
                0 if round % 4 == 3 && self.shared.beside.cancels => self.cancel_backup().await,
                0 => self.back_up(round % 2 == 1, round % 3 == 1).await,
                1 => self.forget(KEEP).await,
                2 => self.verify_any().await,
                _ => self.restore_any(round).await,
            };
            match result {
                Ok(()) => {}
                Err(StepError::Store(error)) => self.broken = Some(error),
                Err(error) => {
                    let (t, v) = ([began_us, self.shared.history.now_us()], json!({"error": error.to_string()}));
                    self.shared.history.record(&Op { t, p: CLIENT as i64 + 1, n: 0, f: "backup step", v, outcome: Outcome::Info, code: 0 });
                }
            }
            step += 1;
        }
    }

    /// Runs the last round, on a cluster without faults.
    ///
    /// # Errors
    /// The harness could not move a file of the store, in this round or an earlier one.
    pub async fn finish(mut self) -> std::io::Result<()> {
        match self.last_round().await {
            Ok(()) => {}
            Err(StepError::Store(error)) => return Err(error),
            Err(error) => self.shared.findings.note(Breach::Backup, u64::MAX, 0, || format!("without faults: {error}")),
        }
        self.broken.map_or(Ok(()), Err)
    }

    async fn last_round(&mut self) -> Result<(), StepError> {
        self.jobs.clean_up().await?;
        let mut writer = Writer::new(&self.shared, &self.shared.source, 9001);
        writer.add(1).await;
        self.back_up(false, false).await?;
        writer.delete().await;
        writer.add(2).await;
        self.back_up(false, false).await?;
        self.forget(self.kept.len().saturating_sub(1)).await?;
        for backup in &self.kept {
            self.verify(backup).await?;
        }
        let Some(newest) = self.kept.last() else { return Ok(()) };
        let figures = *self.shared.backups.lock();
        if self.shared.beside.cancels && figures.cancelled == 0 {
            self.restore(newest, Some(Interruption::CancelFailed)).await?;
        }
        self.restore(newest, (figures.failed == 0).then_some(Interruption::Resume)).await
    }

    async fn back_up(&mut self, is_whole_cluster: bool, reshards: bool) -> Result<(), StepError> {
        let path = if is_whole_cluster { BACKUPS.to_string() } else { format!("{BACKUPS}?workspace={}", self.workspace) };
        let scale = format!("/cluster/workspaces/{}/scale?shards={}", self.workspace, SHARDS[self.dice.index(SHARDS.len())]);
        let reshard = async { reshards && self.shared.client.ask(Method::POST, &scale, None).await == Asked::Done };
        let (started, is_resharded) = tokio::join!(self.jobs.start(&Method::POST, &path), reshard);
        let started = started?;
        succeeded(self.jobs.end(&started).await?)?;
        let during = Period { began_us: started.began_us, ended_us: self.shared.history.now_us() };
        let listed = self.jobs.poll("list of backups", |node| self.shared.client.backups(node)).await?;
        match entry(&listed, &started.id, &self.workspace) {
            Ok(entry) => {
                let samples = Some(entry.samples).filter(|_| !is_whole_cluster);
                self.kept.push(Backup { id: started.id, during, samples, has_outlived_another: false });
                let mut figures = self.shared.backups.lock();
                figures.backups += 1;
                figures.reshards += u64::from(is_resharded);
            }
            Err(problem) => self.note(Breach::Backup, &format!("backup {} succeeded, but {problem}", started.id)),
        }
        Ok(())
    }

    /// Leaves the objects of an unfinished backup in the store, for the next backup to reuse and the next removal to sweep.
    async fn cancel_backup(&self) -> Result<(), StepError> {
        let started = self.jobs.start(&Method::POST, BACKUPS).await?;
        self.jobs.cancel().await?;
        self.jobs.end(&started).await.map(drop)
    }

    /// Forgets one backup, but not the newest, if there are more than `keep`.
    async fn forget(&mut self, keep: usize) -> Result<(), StepError> {
        if self.kept.len() <= keep {
            return Ok(());
        }
        let backup = self.kept.remove(self.dice.index(self.kept.len() - 1));
        let started = self.jobs.start(&Method::DELETE, &format!("{BACKUPS}/{}", backup.id)).await?;
        succeeded(self.jobs.end(&started).await?)?;
        self.kept.iter_mut().for_each(|other| other.has_outlived_another = true);
        self.shared.backups.lock().forgotten += 1;
        Ok(())
    }

    async fn verify_any(&mut self) -> Result<(), StepError> {
        let Some(backup) = self.kept.get(self.dice.index(self.kept.len())) else { return Ok(()) };
        self.verify(backup).await
    }

    async fn verify(&self, backup: &Backup) -> Result<(), StepError> {
        let started = self.jobs.start(&Method::POST, &format!("{BACKUPS}/{}/verify", backup.id)).await;
        let job = self.jobs.end(&started.inspect_err(|error| self.note_if_gone(backup, error))?).await?;
        self.note_if_damaged(backup, &job);
        succeeded(job)?;
        self.shared.backups.lock().verified += u64::from(backup.has_outlived_another);
        Ok(())
    }

    async fn restore_any(&mut self, round: u64) -> Result<(), StepError> {
        let cancel = if self.dice.percent(50) { Interruption::CancelRunning } else { Interruption::CancelFailed };
        let interruption = match round % 3 {
            0 => Some(cancel).filter(|_| self.shared.beside.cancels),
            1 => None,
            _ => Some(Interruption::Resume),
        };
        // The newest backup is the one that reuses the objects of others.
        let chosen = if round % 2 == 1 { self.kept.last() } else { self.kept.get(self.dice.index(self.kept.len())) };
        let Some(backup) = chosen else { return Ok(()) };
        self.restore(backup, interruption).await
    }

    /// Notes a backup that was never forgotten and that a node cannot find or open.
    pub(super) fn note_if_gone(&self, backup: &Backup, error: &StepError) {
        if matches!(error, StepError::Refused { code: 404 | 422, .. }) {
            self.note(Breach::Damaged, &format!("backup {} was kept, but {error}", backup.id));
        }
    }

    pub(super) fn note_if_damaged(&self, backup: &Backup, job: &Job) {
        if job.has_found_damage() {
            self.note(Breach::Damaged, &format!("backup {} was kept, but is damaged: {job:?}", backup.id));
        }
    }

    pub(super) fn note(&self, breach: Breach, text: &str) {
        self.shared.findings.note(breach, u64::MAX, self.shared.history.now_us() as i64, || text.to_string());
    }
}

/// Finds a successful backup in the store's list.
fn entry<'a>(listed: &'a [Listed], id: &str, workspace: &str) -> Result<&'a Listed, &'static str> {
    let entry = listed.iter().find(|entry| entry.id == id).ok_or("the store does not list it")?;
    entry.workspaces.iter().any(|held| held.id == workspace).then_some(entry).ok_or("it omits the workspace")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i26_a_successful_backup_is_listed_and_holds_the_workspace() {
        let listed = json!([
            {"id": "whole", "samples": 7, "workspaces": [{"id": "ws-1", "alias": null}]},
            {"id": "partial", "workspaces": [], "leftOut": [{"workspace": "ws-1"}]},
        ]);
        let listed: Vec<Listed> = serde_json::from_value(listed).unwrap();
        let samples = |id| entry(&listed, id, "ws-1").map(|entry| entry.samples);
        assert_eq!(samples("whole"), Ok(7));
        assert!(samples("partial").is_err() && samples("absent").is_err());
    }

    #[test]
    fn i28_a_job_that_meets_a_missing_object_is_told_from_one_that_fails_otherwise() {
        let has_found_damage = |error: &str, damaged: &[&str]| {
            let job = json!({"id": "a", "kind": "verify", "state": "failed", "updated": "", "error": error, "damaged": damaged, "workspaces": []});
            serde_json::from_value::<Job>(job).unwrap().has_found_damage()
        };
        assert!(has_found_damage("object days/a.0 is missing", &[]) && has_found_damage("1 place", &["days/a.0"]));
        assert!(!has_found_damage("cannot create workspace ws-1: no node has space", &[]));
    }
}
