//! What applying a file would delete.

use super::{ApplyArgs, Manifest, Target, Workspace, find, roles};
use crate::args::CtlArgs;
use crate::ctl::answer::field;
use crate::ctl::session::Session;
use crate::ctl::{Caller, CtlError};

const RETENTION: &str = "retentionPeriodInDays";

/// Lists the samples and objects that would be deleted, if any. Changes nothing.
pub(in crate::ctl) async fn loss(args: &CtlArgs, apply: &ApplyArgs) -> Result<Option<String>, CtlError> {
    // The command reports a file that cannot be read.
    let Ok(manifest) = Manifest::read(&apply.file) else { return Ok(None) };
    let (session, mut lines) = (Session { caller: Caller::new(args)?, retry_for: apply.retry_for }, Vec::new());
    for (name, workspace) in &manifest.workspaces {
        let Some(stored) = find(&session, name, workspace).await? else { continue };
        let deleted = deleted(&Target { session: &session, owner: &apply.owner, stored: &stored }, workspace).await?;
        lines.extend(deleted.iter().map(|what| format!("\n  workspace {name}: {what}")));
    }
    let roles = roles::unlisted(&roles::stored(&session).await?, &apply.owner, &manifest.roles);
    lines.extend(roles.iter().map(|name| format!("\n  the role {name}")));
    Ok((!lines.is_empty()).then(|| format!("Applying {} will delete:{}", apply.file.display(), lines.concat())))
}

async fn deleted(target: &Target<'_>, workspace: &Workspace) -> Result<Vec<String>, CtlError> {
    let mut deleted = Vec::new();
    if let Some(days) = workspace.configuration.get(RETENTION).and_then(serde_json::Value::as_i64) {
        let current: i64 = field(&target.session.get(&target.path("configuration")).await?["workspaceConfiguration"], RETENTION)?;
        if current > days {
            deleted.push(format!("all samples older than {days} days, because the retention falls from {current} days"));
        }
    }
    if workspace.alertmanager.is_none() && target.owns_alertmanager() {
        deleted.push("the Alertmanager configuration".to_owned());
    }
    deleted.extend(target.unlisted_namespaces(&workspace.rules).await?.iter().map(|name| format!("the rule namespace {name}")));
    Ok(deleted)
}
