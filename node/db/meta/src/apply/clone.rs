//! Separates a cluster that was started from disk images from its original.

use crate::LEVEL_CLONES;
use crate::backup::{BackupState, Task};
use crate::command::MetaResponse;
use crate::state::MetaState;

impl MetaState {
    /// The cluster ID names the folder of the backups, so the clone has none at first. A restore reads any folder, and continues.
    pub(super) fn separate_clone(&mut self, cluster_id: String) -> MetaResponse {
        if self.level < LEVEL_CLONES {
            return MetaResponse::Conflict { id: cluster_id, reason: "a clone takes its ID once every node is upgraded".to_owned() };
        }
        if self.cluster_id.as_ref() != Some(&cluster_id) {
            self.cluster_id = Some(cluster_id);
            let BackupState { mut jobs, restored_sessions, .. } = std::mem::take(&mut self.backup);
            jobs.retain(|job| matches!(job.task, Task::Restore(_)));
            self.backup = BackupState { jobs, restored_sessions, ..BackupState::default() };
            self.revision += 1;
        }
        MetaResponse::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::backup::BackupCommand;
    use crate::testing::founded;

    #[test]
    fn a_clone_takes_its_id_once_and_forgets_the_backups_of_its_original() {
        let separate = MetaCommand::SeparateClone { cluster_id: "d".into() };
        assert_eq!(separate.encode()[1..], *br#"{"kind":"separate_clone","cluster_id":"d"}"#);
        let mut state = MetaState { level: LEVEL_CLONES - 1, ..founded(&[""]) };
        let forget = BackupCommand::Start { task: Task::Forget { backup: None } };
        state.apply(MetaCommand::Backup { job: "j".into(), command: forget, now_ms: 1 });
        assert!(matches!(state.apply(separate.clone()), MetaResponse::Conflict { .. }));
        assert!(state.backup.running().is_some());
        state.level = LEVEL_CLONES;
        state.apply(separate.clone());
        assert_eq!((state.cluster_id.as_deref(), &state.backup), (Some("d"), &BackupState::default()));
        state.backup.needs_expiry = true;
        let once = state.clone();
        state.apply(separate);
        assert_eq!(state, once);
    }
}
