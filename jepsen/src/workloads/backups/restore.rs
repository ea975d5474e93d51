//! Restores a backup beside its workspace, stops the restore on purpose, and compares what the copy returns.

use super::jobs::{COPY, Started, StepError, succeeded};
use super::operator::{Backup, Operator};
use crate::check::history::{DAYS, Reading};
use crate::check::{Breach, SeriesPoints};
use crate::client::QueryAnswer;
use crate::client::backups::{Job, JobState};
use crate::util::tool::children;
use model::time::format_time;
use reqwest::Method;
use std::io;
use std::path::{Path, PathBuf};

/// How a restore is kept from completing. In all cases, the segments of the oldest day are missing from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    /// It fails, and is resumed once the segments are back.
    Resume,
    /// It fails, and is cancelled.
    CancelFailed,
    /// It is cancelled as soon as its workspace exists.
    CancelRunning,
}

impl Operator {
    pub(super) async fn restore(&self, backup: &Backup, interruption: Option<Interruption>) -> Result<(), StepError> {
        let result = match interruption {
            None => self.restore_whole(backup).await,
            Some(interruption) => self.restore_interrupted(backup, interruption).await,
        };
        let cleaned = self.jobs.clean_up().await;
        result.and(cleaned)
    }

    async fn start_restore(&self, backup: &Backup) -> Result<Started, StepError> {
        let path = format!("/cluster/backups/{}/restore?workspace={}&as={COPY}", backup.id, self.workspace);
        self.jobs.start(&Method::POST, &path).await.inspect_err(|error| self.note_if_gone(backup, error))
    }

    async fn restore_whole(&self, backup: &Backup) -> Result<(), StepError> {
        let job = self.jobs.end(&self.start_restore(backup).await?).await?;
        self.note_if_damaged(backup, &job);
        self.compare_copy(backup, &succeeded(job)?).await
    }

    async fn restore_interrupted(&self, backup: &Backup, interruption: Interruption) -> Result<(), StepError> {
        let oldest_ms = self.shared.source.model.lock().day_ms(DAYS);
        let hidden = hide(&self.store, &self.workspace, oldest_ms)?;
        let stopped = self.stop_restore(backup, interruption).await;
        hidden.iter().try_for_each(|(original, moved)| std::fs::rename(moved, original))?;
        let mut job = stopped?;
        if job.state != JobState::Succeeded {
            self.read_gap(backup, &job).await?;
            if interruption != Interruption::Resume {
                return Ok(());
            }
            self.jobs.send(&Method::POST, "/cluster/backup-jobs/resume").await?;
            // A node that lags still shows the first failure.
            job = self.jobs.until(&job.id, |resumed| resumed.state != JobState::Running && resumed.updated != job.updated).await?;
        }
        self.compare_copy(backup, &succeeded(job)?).await
    }

    async fn stop_restore(&self, backup: &Backup, interruption: Interruption) -> Result<Job, StepError> {
        let started = self.start_restore(backup).await?;
        let job = match interruption {
            Interruption::CancelRunning => {
                self.jobs.until(&started.id, |job| job.state != JobState::Running || !job.workspaces.is_empty()).await?
            }
            Interruption::Resume | Interruption::CancelFailed => self.jobs.end(&started).await?,
        };
        if interruption == Interruption::Resume || job.state == JobState::Succeeded {
            return Ok(job);
        }
        self.jobs.cancel().await?;
        self.jobs.until(&started.id, |job| matches!(job.state, JobState::Cancelled | JobState::Succeeded)).await
    }

    /// Compares the workspace of a restore that reported success.
    async fn compare_copy(&self, backup: &Backup, job: &Job) -> Result<(), StepError> {
        let source = format!("the restore of backup {}", backup.id);
        let Some(copy) = job.workspaces.first() else {
            self.note(Breach::Backup, &format!("{source} succeeded without a workspace"));
            return Ok(());
        };
        let (client, (expr, time)) = (&self.shared.client.of_workspace(copy), &self.shared.source.query(&self.shared));
        let complete = |node| async move {
            let QueryAnswer::Rows { rows, flagged: false } = client.query(node, expr, time).await else { return None };
            Some(rows)
        };
        let rows = self.jobs.poll(&format!("complete result of {source}"), complete).await?;
        let points = self.check(backup, &rows, true, Breach::Backup, &source);
        if let Some(samples) = backup.samples.filter(|samples| *samples != points) {
            self.note(Breach::Backup, &format!("{source} has {points} samples, but the backup has {samples}"));
        }
        self.shared.backups.lock().restores += 1;
        Ok(())
    }

    /// Reads the workspace of a restore that did not complete. Every result must be an error, have a warning, or lack nothing.
    async fn read_gap(&self, backup: &Backup, job: &Job) -> Result<(), StepError> {
        let Some(copy) = job.workspaces.first() else { return Ok(()) };
        let (client, (expr, time)) = (&self.shared.client.of_workspace(copy), &self.shared.source.query(&self.shared));
        let breach = if job.state == JobState::Cancelled { Breach::CancelledGap } else { Breach::FailedGap };
        let check = &|node: usize, answer| {
            let QueryAnswer::Rows { rows, flagged } = answer else { return None };
            let source = format!("node-{}: the {:?} restore of backup {}", node + 1, job.state, backup.id);
            Some(self.check(backup, &rows, !flagged, breach, &source))
        };
        // An error alone could have any cause, so only a partial response shows that the gap was reported.
        let partial = |node| async move { check(node, client.query_partly(node, expr, time).await) };
        self.jobs.poll("partial response from an incomplete restore", partial).await?;
        for node in 0..client.nodes() {
            check(node, client.query(node, expr, time).await);
        }
        let mut figures = self.shared.backups.lock();
        figures.failed += u64::from(job.state == JobState::Failed);
        figures.cancelled += u64::from(job.state == JobState::Cancelled);
        Ok(())
    }

    fn check(&self, backup: &Backup, rows: &[SeriesPoints], is_complete: bool, breach: Breach, source: &str) -> u64 {
        let reading = Reading { rows, is_complete, during: backup.during, breach, source };
        self.shared.source.model.lock().check(&reading, &self.shared.findings)
    }
}

/// Moves the first segment of each of a day's objects out of the store. Returns their original and their new paths.
fn hide(store: &Path, workspace: &str, day_ms: i64) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let (time, folder) = (format_time(day_ms), store.with_extension("hidden"));
    let date = time.split('T').next().unwrap_or_default();
    let is_segment = |name: &str| name.starts_with(date) && name.ends_with(".0");
    std::fs::create_dir_all(&folder)?;
    let shards = children(store).flat_map(|cluster| children(&cluster.join("days").join(workspace)));
    let mut hidden = Vec::new();
    for original in shards.flat_map(|shard| children(&shard)) {
        let Some(name) = original.file_name().and_then(|name| name.to_str()).filter(|name| is_segment(name)) else { continue };
        let moved = folder.join(name);
        match std::fs::rename(&original, &moved) {
            Ok(()) => hidden.push((original, moved)),
            // A removal that is still running has swept it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(hidden)
}
