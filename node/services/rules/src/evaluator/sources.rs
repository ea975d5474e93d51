//! The workspaces that the queries of a rule group read.

use super::queries::Failure;
use crate::RulesHandle;
use alerting::rules::RuleGroup;
use db_client::Workspace;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the `source_tenants` of a group of `workspace`.
///
/// The text of a group proves no permission: an old release stored files without reading them, and an ID can pass to another workspace.
pub(super) fn of(node: &RulesHandle, workspace: &Workspace, namespace: &str, group: &RuleGroup) -> Result<Vec<Arc<Workspace>>, Failure> {
    let ids: BTreeSet<&String> = group.mimir.source_tenants.iter().collect();
    let source = |id: &String| {
        node.metadata.view().workspace(id).filter(|_| workspace.record.service.group_may_read(namespace, &group.name, id)).ok_or_else(
            || {
                Failure::rule(format_args!(
                    "the source tenant {id:?} was deleted, or is not allowed; store the group again with read access to it"
                ))
            },
        )
    };
    ids.into_iter().map(source).collect()
}
