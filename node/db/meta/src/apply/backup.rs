//! Applies the commands of backup and restore jobs.

use super::scale::SpreadHistory;
use crate::backup::{BackupCommand, DAMAGED_MAX, JOBS_MAX, Job, JobState, Omissions, Progress, Task};
use crate::command::MetaResponse;
use crate::state::MetaState;
use crate::{LEVEL_BACKUP_CATALOG, LEVEL_CLONES};
use std::collections::BTreeSet;

/// The error is the reason for a conflict.
pub(super) type Applied = Result<(), String>;

impl MetaState {
    pub(super) fn change_backup(&mut self, id: String, command: BackupCommand, now_ms: i64) -> MetaResponse {
        self.assigning_control_groups(|state| state.change_job(id, command, now_ms))
    }

    fn change_job(&mut self, id: String, command: BackupCommand, now_ms: i64) -> MetaResponse {
        let applied = match command {
            BackupCommand::Start { task } => self.start_job(&id, task, now_ms),
            BackupCommand::Cancel => self.cancel_job(&id, now_ms),
            BackupCommand::Resume { skips_damaged } => self.resume_job(&id, skips_damaged, now_ms),
            BackupCommand::Adopt => {
                self.backup.adopt(&id);
                Ok(())
            }
            command => match self.backup.jobs.pop_if(|job| job.id == id && job.state == JobState::Running) {
                Some(mut job) => {
                    let applied = self.advance_job(&mut job, command, now_ms);
                    self.backup.jobs.push(job);
                    applied
                }
                None => return MetaResponse::NotFound { id },
            },
        };
        match applied {
            Ok(()) => {
                self.revision += 1;
                MetaResponse::Revision { revision: self.revision }
            }
            Err(reason) => MetaResponse::Conflict { id, reason },
        }
    }

    fn ensure_no_job(&self) -> Applied {
        self.backup.running().map_or(Ok(()), |job| Err(format!("job {} is running; wait for it or cancel it", job.id)))
    }

    fn start_job(&mut self, id: &str, task: Task, now_ms: i64) -> Applied {
        if self.backup.jobs.iter().any(|job| job.id == id) {
            return Ok(());
        }
        self.ensure_no_job()?;
        let is_resumable = |job: &Job| matches!(job.task, Task::Restore(_)) && job.state == JobState::Failed;
        match &task {
            Task::Restore(_) => {
                if let Some(lacking) = self.workspaces.values().find(|workspace| workspace.service.missing_range.is_some()) {
                    return Err(format!("the restore of workspace {} is incomplete; resume it or cancel it", lacking.id));
                }
                self.backup.jobs.retain(|job| !is_resumable(job));
            }
            Task::Create { is_scheduled: true, .. } => self.backup.last_scheduled = Some((now_ms, false)),
            Task::Forget { backup: None } => self.backup.needs_expiry = false,
            Task::Create { .. } | Task::Verify { .. } | Task::Forget { .. } => {}
        }
        if self.backup.jobs.len() >= JOBS_MAX {
            let oldest = self.backup.jobs.iter().position(|job| !is_resumable(job)).unwrap_or(0);
            let dropped = self.backup.jobs.remove(oldest);
            if self.level >= LEVEL_CLONES {
                self.backup.note_dropped(dropped);
            }
        }
        self.backup.jobs.push(Job {
            id: id.to_owned(),
            task,
            state: JobState::Running,
            started_ms: now_ms,
            updated_ms: now_ms,
            error: None,
            progress: Progress::default(),
            shards: Vec::new(),
            omissions: Omissions::default(),
            workspaces: BTreeSet::new(),
        });
        Ok(())
    }

    fn cancel_job(&mut self, id: &str, now_ms: i64) -> Applied {
        let job = self.backup.jobs.iter_mut().find(|job| job.id == id && job.state != JobState::Succeeded);
        let job = job.ok_or_else(|| format!("job {id} has ended"))?;
        (job.state, job.updated_ms) = (JobState::Cancelled, now_ms);
        job.shards.clear();
        job.omissions.truncate();
        let workspaces = job.workspaces.clone();
        self.abandon_missing(&workspaces);
        Ok(())
    }

    fn resume_job(&mut self, id: &str, skips_damaged: bool, now_ms: i64) -> Applied {
        if self.backup.running().is_some_and(|job| job.id == id) {
            return Ok(());
        }
        self.ensure_no_job()?;
        let position = self.backup.jobs.iter().position(|job| job.id == id && job.state == JobState::Failed);
        let mut job = self.backup.jobs.remove(position.ok_or_else(|| format!("job {id} has not failed"))?);
        if let Task::Restore(restore) = &mut job.task {
            restore.skips_damaged |= skips_damaged;
        }
        (job.state, job.error, job.updated_ms) = (JobState::Running, None, now_ms);
        self.backup.jobs.push(job);
        Ok(())
    }

    fn advance_job(&mut self, job: &mut Job, command: BackupCommand, now_ms: i64) -> Applied {
        match command {
            BackupCommand::Note { problem } => {
                job.error = Some(problem);
                return Ok(());
            }
            BackupCommand::Uploaded { bytes, shard } => {
                job.progress.bytes = job.progress.bytes.saturating_add(bytes);
                let shard = shard.filter(|new| job.shards.iter().all(|known| known.shard != new.shard));
                job.shards.extend(shard);
            }
            BackupCommand::LeaveOut { left_out } => job.omissions.add_workspace(left_out),
            BackupCommand::Catalog { change } => self.backup.change_catalog(job, change, now_ms),
            BackupCommand::Foreign { backup } => self.backup.foreign = self.backup.foreign.take().max(Some(backup)),
            // A leader that was replaced may still report an earlier position.
            BackupCommand::Advance { progress, .. } if progress.cursor < job.progress.cursor => {}
            BackupCommand::Advance { progress, missing } => {
                job.progress = progress;
                job.progress.damaged.truncate(DAMAGED_MAX);
                if let Some((id, range)) = missing.filter(|(id, _)| job.workspaces.contains(id))
                    && let Some(workspace) = self.workspaces.get_mut(&id)
                {
                    workspace.service.missing_range = range;
                }
            }
            BackupCommand::PutWorkspace { record, shards } => self.restore_workspace(job, *record, shards, now_ms)?,
            BackupCommand::SpreadHistory { workspace, shards, end_ms, decide_by_ms } => {
                self.spread_history(SpreadHistory { id: &workspace, shards, end_ms, decide_by_ms, now_ms })?;
            }
            BackupCommand::PutDefinition { workspace, namespace, definition } => {
                self.restore_definition(&workspace, namespace, definition)?
            }
            BackupCommand::PutScraper { workspace, id, scraper } => self.restore_scraper(&workspace, &id, *scraper)?,
            BackupCommand::AddGap { workspace, gap } => self.restore_gap(&workspace, gap),
            BackupCommand::PutIdentities { directory } => self.restore_identities(*directory, now_ms),
            BackupCommand::Finish { error } => self.finish_job(job, error),
            BackupCommand::Start { .. } | BackupCommand::Cancel | BackupCommand::Resume { .. } | BackupCommand::Adopt => {}
        }
        job.updated_ms = job.updated_ms.max(now_ms);
        job.error = job.error.take().filter(|_| job.state == JobState::Failed);
        Ok(())
    }

    fn finish_job(&mut self, job: &mut Job, error: Option<String>) {
        let is_good = error.is_none();
        (job.state, job.error) = (if is_good { JobState::Succeeded } else { JobState::Failed }, error);
        job.shards.clear();
        if is_good {
            self.clear_missing(&job.workspaces);
        }
        if self.level >= LEVEL_BACKUP_CATALOG {
            self.backup.record_result(job);
        }
        let Task::Create { workspace, is_scheduled } = &job.task else { return };
        self.backup.failures += u64::from(!is_good);
        if is_good && workspace.is_none() {
            self.backup.last_good = Some((job.started_ms, job.progress.total_bytes));
        }
        if is_good && *is_scheduled {
            (self.backup.last_scheduled, self.backup.needs_expiry) = (Some((job.started_ms, true)), true);
        }
    }

    fn clear_missing(&mut self, ids: &BTreeSet<String>) {
        self.workspaces.values_mut().filter(|workspace| ids.contains(&workspace.id)).for_each(|one| one.service.missing_range = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::backup::{Cursor, Restore};
    use crate::command::{decode, encode};
    use crate::state::WorkspaceRecord;
    use crate::testing::{founded, workspace};

    fn apply(state: &mut MetaState, job: &str, command: BackupCommand) -> bool {
        let command = decode(&encode(&MetaCommand::Backup { job: job.to_owned(), command, now_ms: 5 })).unwrap();
        matches!(state.apply(command), MetaResponse::Revision { .. })
    }

    #[test]
    fn one_job_runs_at_a_time_and_an_ended_one_changes_nothing() {
        let mut state = founded(&[""]);
        let start = || BackupCommand::Start { task: Task::Create { workspace: None, is_scheduled: true } };
        assert!(apply(&mut state, "a", start()) && apply(&mut state, "a", start()) && !apply(&mut state, "b", start()));
        assert!(apply(&mut state, "a", BackupCommand::Finish { error: Some("full".into()) }));
        assert!(!apply(&mut state, "a", BackupCommand::Finish { error: None }));
        assert_eq!((state.backup.failures, state.backup.last_good, state.backup.jobs[0].error.as_deref()), (1, None, Some("full")));
        for id in 0..2 * JOBS_MAX {
            assert!(
                apply(&mut state, &id.to_string(), start()) && apply(&mut state, &id.to_string(), BackupCommand::Finish { error: None })
            );
        }
        assert_eq!((state.backup.jobs.len(), state.backup.last_good, state.backup.needs_expiry), (JOBS_MAX, Some((5, 0)), true));
    }

    #[test]
    fn a_failed_restore_keeps_its_position_and_its_missing_days_until_it_is_cancelled() {
        let mut state = founded(&[""]);
        workspace(&mut state, "old", 1);
        let start = || BackupCommand::Start { task: Task::Restore(Restore { shards: 1, ..Restore::default() }) };
        let old = state.workspaces["old"].clone();
        let put = |id: &str| BackupCommand::PutWorkspace { record: Box::new(WorkspaceRecord { id: id.into(), ..old.clone() }), shards: 2 };
        let advance = |rank, last_ms| BackupCommand::Advance {
            progress: Progress { cursor: Some(Cursor { rank, ..Cursor::default() }), ..Progress::default() },
            missing: Some(("new".into(), Some((0, last_ms)))),
        };
        assert!(apply(&mut state, "a", start()) && !apply(&mut state, "a", put("old")));
        for command in [put("new"), put("new"), advance(2, 10), advance(1, 20), BackupCommand::Finish { error: Some("damaged".into()) }] {
            assert!(apply(&mut state, "a", command));
        }
        assert_eq!((state.workspaces["new"].service.missing_range, state.shards.len()), (Some((0, 10)), 3));
        assert!(!apply(&mut state, "b", start()) && apply(&mut state, "a", BackupCommand::Resume { skips_damaged: true }));
        assert_eq!(state.backup.running().unwrap().progress.cursor.as_ref().unwrap().rank, 2);
        assert!(apply(&mut state, "a", BackupCommand::Cancel) && apply(&mut state, "b", start()));
        assert_eq!(state.workspaces["new"].service.missing_range, None);
    }
}
