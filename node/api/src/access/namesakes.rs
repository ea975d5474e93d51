//! Resource and trust policies know users and roles by name, so they also apply to a later one of the same name.

use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::prometheus::ruler::unavailable;
use auth::directory::Command;
use auth::policy::{PolicyDocument, PolicyKind};
use cluster::meta_client::newest;

/// The policies that allow something to the name of a user or role.
pub(super) struct Matching {
    /// `workspace/ID` for a resource policy, and `role/NAME` for a trust policy.
    pub(super) policies: Vec<String>,
    pub(super) warning: String,
}

/// Returns the policies for the name that a command creates or deletes, if there are any. Parses every resource policy.
pub(super) async fn matching(node: &ApiHandle, command: &Command) -> Result<Option<Matching>, ApiError> {
    let home = node.gate().home().clone();
    let (arn, summary) = match command {
        Command::CreateUser { name, .. } => (home.user(name), format!("existing policies give access to user {name}")),
        Command::CreateRole { name, .. } => (home.role(name), format!("existing policies give access to role {name}")),
        Command::DeleteUser { name } => (home.user(name), format!("remaining policies would give access to a new user {name}")),
        Command::DeleteRole { name } => (home.role(name), format!("remaining policies would give access to a new role {name}")),
        _ => return Ok(None),
    };
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let find = move || {
        let allows = |document: &PolicyDocument| document.policy().allows_by_name(&home, &arn);
        let workspaces = meta.workspaces.values().filter_map(|record| {
            let document = PolicyDocument::parse(PolicyKind::Resource, &record.service.policy.as_ref()?.document).ok()?;
            allows(&document).then(|| format!("workspace/{}", record.id))
        });
        let roles = meta.directory.roles.iter().filter(|(name, role)| home.role(name) != arn && allows(&role.trust));
        workspaces.chain(roles.map(|(name, _)| format!("role/{name}"))).collect::<Vec<_>>()
    };
    // A revocation must not wait for the workers of queries.
    let policies = base::task::blocking(find).await.map_err(unavailable)?;
    Ok((!policies.is_empty()).then(|| Matching { warning: format!("{summary}: {}", policies.join(", ")), policies }))
}
