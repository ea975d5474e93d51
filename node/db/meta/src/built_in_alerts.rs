//! Tells the built-in alert rules of the workspace `system` from the rules of users.

use crate::content::BUILT_IN_NAMESPACE as NAMESPACE;
use crate::service::ServiceCommand;
use crate::state::WorkspaceRecord;
use model::WorkspaceId;

/// The tag of the workspace that holds the digest of the file that was installed last.
pub const TAG: &str = "flotilla:alerts";

/// Returns whether a workspace has rules other than the unchanged built-in ones.
#[must_use]
pub fn has_user_rules(workspace: &WorkspaceRecord) -> bool {
    let is_builtin = |name: &str| workspace.id == WorkspaceId::SYSTEM && name == NAMESPACE && is_unchanged(workspace);
    workspace.service.rules.keys().any(|name| !is_builtin(name))
}

/// Returns whether a restore pauses the rules of a namespace. The built-in alerts, edited or not, watch the new cluster from its start.
#[must_use]
pub fn is_pausable(workspace: &str, namespace: &str) -> bool {
    workspace != WorkspaceId::SYSTEM || namespace != NAMESPACE
}

/// Returns the command that removes the built-in alerts from `system`, unless they have been edited.
#[must_use]
pub fn removal(workspace: &WorkspaceRecord) -> Option<ServiceCommand> {
    let stored = workspace.service.rules.get(NAMESPACE).filter(|_| workspace.id == WorkspaceId::SYSTEM && is_unchanged(workspace))?;
    Some(ServiceCommand::SwapNamespace { name: NAMESPACE.to_owned(), expected: Some(stored.into()), data: None })
}

/// Returns whether the stored namespace is the one that was installed.
#[must_use]
pub fn is_unchanged(system: &WorkspaceRecord) -> bool {
    let data = system.service.rules.get(NAMESPACE).and_then(|stored| stored.data.inline());
    data.is_some_and(|data| system.tags.get(TAG) == Some(&digest(data)))
}

/// Returns the value of [`TAG`] for a rule file in base64.
#[must_use]
pub fn digest(data: &str) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(data.as_bytes()))
}
