//! The routes of backups and their jobs.

use super::{BackupEndpoint, Endpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn route(methods: MethodFilter, path: &'static str, action: Action, endpoint: BackupEndpoint) -> Route {
    Route {
        methods,
        path,
        action: Some(action),
        workspace: WorkspaceSource::None,
        endpoint: Endpoint::Backup(endpoint),
        before_ready: false,
    }
}

pub(super) static ROUTES: [Route; 10] = [
    route(MethodFilter::GET, "/cluster/backups", Action::ListBackups, BackupEndpoint::List),
    route(MethodFilter::POST, "/cluster/backups", Action::CreateBackup, BackupEndpoint::Create),
    route(MethodFilter::DELETE, "/cluster/backups/{id}", Action::DeleteBackup, BackupEndpoint::Forget),
    route(MethodFilter::POST, "/cluster/backups/{id}/verify", Action::CreateBackup, BackupEndpoint::Verify),
    route(MethodFilter::POST, "/cluster/backups/{id}/restore", Action::RestoreBackup, BackupEndpoint::Restore),
    route(MethodFilter::GET, "/cluster/backup-jobs", Action::ListBackups, BackupEndpoint::Jobs),
    route(MethodFilter::POST, "/cluster/backup-jobs/cancel", Action::DeleteBackup, BackupEndpoint::Cancel),
    route(MethodFilter::POST, "/cluster/backup-jobs/resume", Action::RestoreBackup, BackupEndpoint::Resume),
    route(MethodFilter::POST, "/cluster/workspaces/{id}/rules/resume", Action::RestoreBackup, BackupEndpoint::ResumeRules),
    route(MethodFilter::POST, "/cluster/workspaces/{id}/gaps/accept", Action::RestoreBackup, BackupEndpoint::AcceptGaps),
];
