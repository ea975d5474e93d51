//! The workspaces that the queries of a rule group read.

use super::queries::Failure;
use crate::RulesHandle;
use alerting::rules::RuleGroup;
use cluster::view::Workspace;
use query::federation::Federation;
use std::collections::BTreeSet;

/// Returns the `source_tenants` of a group of `workspace`, if it has any.
///
/// The text of a group proves no permission: an old release stored files without reading them, and an ID can pass to another workspace.
pub(super) fn of(node: &RulesHandle, workspace: &Workspace, namespace: &str, group: &RuleGroup) -> Result<Option<Federation>, Failure> {
    let ids: BTreeSet<&String> = group.mimir.source_tenants.iter().collect();
    let source = |id: &String| {
        node.meta().workspace(id).filter(|_| workspace.record.service.group_may_read((namespace, &group.name), id)).ok_or_else(|| {
            Failure::rule(format_args!(
                "the source tenant {id:?} was deleted, or is not allowed; store the group again with read access to it"
            ))
        })
    };
    let sources = ids.into_iter().map(source).collect::<Result<Vec<_>, _>>()?;
    Ok((!sources.is_empty()).then(|| Federation::of_sources(sources)))
}
