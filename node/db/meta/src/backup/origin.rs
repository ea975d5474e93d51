//! Tells this cluster's backups from those that a copy of it makes in the same folder.
//!
//! A backup has the ID of its job, which is committed before anything is written. IDs begin with the second of the job's start.

use super::{BackupState, JOBS_MAX, Job, Task};

/// Who has written a backup in the cluster's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// This cluster, as far as is known.
    Own,
    /// Another cluster, if the backup has a manifest. Otherwise it may be left from a failed job that is no longer listed.
    ForeignIfComplete,
    /// Another cluster.
    Foreign,
}

/// The IDs of one second have no order.
fn is_after(id: &str, other: &str) -> bool {
    id.split('-').next() > other.split('-').next()
}

/// A restore can stay listed for longer than later jobs.
fn is_listed_in_order(job: &Job) -> bool {
    !matches!(job.task, Task::Restore(_))
}

impl BackupState {
    /// Who has written the backup `id`.
    #[must_use]
    pub fn origin(&self, id: &str) -> Origin {
        let oldest = self.jobs.iter().find(|job| is_listed_in_order(job)).map(|job| &job.id);
        // An older version has dropped jobs without a record.
        let own_until = self.own_until.as_ref().or(oldest.filter(|_| self.jobs.len() >= JOBS_MAX));
        let is_known = self.catalog.backups.contains_key(id) || self.jobs.iter().any(|job| job.id == id);
        if is_known || own_until.is_some_and(|until| !is_after(id, until)) {
            Origin::Own
        } else if oldest.is_some_and(|oldest| is_after(id, oldest)) {
            Origin::Foreign
        } else {
            Origin::ForeignIfComplete
        }
    }

    /// Accounts for a job that leaves the list. A backup commits its size before it writes its manifest. Jobs that fail earlier hide no
    /// foreign backup, however long the store is unreachable.
    pub(crate) fn note_dropped(&mut self, job: Job) {
        let may_have_manifest = matches!(job.task, Task::Create { .. }) && job.progress.total_bytes > 0;
        if may_have_manifest || (self.own_until.is_none() && is_listed_in_order(&job)) {
            self.own_until = self.own_until.take().max(Some(job.id));
        }
    }

    /// Takes the recorded foreign backup, and all up to the ID `until`, for this cluster's own.
    pub(crate) fn adopt(&mut self, until: &str) {
        self.own_until = self.own_until.take().max(self.foreign.take()).max(Some(until.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use super::Origin::{Foreign, ForeignIfComplete, Own};
    use super::*;
    use crate::backup::{BackupCommand, Progress};
    use crate::testing::founded;
    use crate::{LEVEL_CLONES, MetaCommand, MetaState};
    use std::ops::Range;

    /// Runs a backup in each second. None reaches the catalog, but one with a size may have written its manifest.
    fn fail_backups(state: &mut MetaState, seconds: Range<u32>, total_bytes: u64) {
        for second in seconds {
            for command in [
                BackupCommand::Start { task: Task::Create { workspace: None, is_scheduled: true } },
                BackupCommand::Advance { progress: Progress { total_bytes, ..Progress::default() }, missing: None },
                BackupCommand::Finish { error: Some("no answer".into()) },
            ] {
                state.apply(MetaCommand::Backup { job: format!("{second}-own"), command, now_ms: 1 });
            }
        }
    }

    #[test]
    fn an_upgrade_and_failed_jobs_neither_make_a_backup_foreign_nor_hide_one() {
        let mut state = MetaState { level: LEVEL_CLONES - 1, ..founded(&[""]) };
        fail_backups(&mut state, 100..130, 1);
        assert_eq!((&state.backup.own_until, state.backup.origin("100-own")), (&None, Own));
        state.level = LEVEL_CLONES;
        fail_backups(&mut state, 200..201, 0);
        assert_eq!(["100-own", "150-other", "200-own"].map(|id| state.backup.origin(id)), [Own, Foreign, Own]);
        fail_backups(&mut state, 201..250, 0);
        assert_eq!(["129-own", "150-other", "200-own"].map(|id| state.backup.origin(id)), [Own, ForeignIfComplete, ForeignIfComplete]);
        state.apply(MetaCommand::Backup { job: "300-now".into(), command: BackupCommand::Adopt, now_ms: 1 });
        assert_eq!(["150-other", "300-other", "301-other"].map(|id| state.backup.origin(id)), [Own, Own, Foreign]);
    }

    #[test]
    fn the_commands_keep_their_encoding() {
        let commands = [BackupCommand::Foreign { backup: "b".into() }, BackupCommand::Adopt];
        assert_eq!(serde_json::to_string(&commands).unwrap(), r#"[{"kind":"foreign","backup":"b"},{"kind":"adopt"}]"#);
    }
}
