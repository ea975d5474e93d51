//! The workspaces that the queries of a rule group read.

use super::queries::Failure;
use crate::RulesHandle;
use alerting::rules::RuleGroup;
use db_client::Workspace;
use db_client::authors::GrantUse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the `source_tenants` of a group of `workspace`.
///
/// The text of a group proves no permission: an old release stored files without reading them, and an ID can pass to another workspace.
pub(super) fn of(node: &RulesHandle, workspace: &Workspace, namespace: &str, group: &RuleGroup) -> Result<Vec<Arc<Workspace>>, Failure> {
    let ids: BTreeSet<&String> = group.mimir.source_tenants.iter().collect();
    let service = &workspace.record.service;
    let source = |id: &String| {
        let refusal =
            |why: &str| Failure::rule(format_args!("the source tenant {id:?} {why}; store the group again with read access to it"));
        let source = node.metadata.view().workspace(id).filter(|_| service.group_may_read(namespace, &group.name, id));
        let source = source.ok_or_else(|| refusal("was deleted, or is not allowed"))?;
        if *id != workspace.record.id && node.grants.is_suspended(service.group_author(namespace, &group.name), GrantUse::Read(id)) {
            return Err(refusal("is suspended, because the author of the group may no longer read it"));
        }
        Ok(source)
    };
    ids.into_iter().map(source).collect()
}
