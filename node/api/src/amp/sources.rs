//! Admits the fields that Mimir adds to rule groups. Every route that stores a group calls [`admit`].

use super::ControlError;
use crate::ApiHandle;
use crate::access::{Granted, Refusal};
use alerting::rules::RuleGroup;
use axum::response::{IntoResponse, Response};
use cluster::meta_client::newest;
use meta::grants::{Author, ChangedAuthors, GroupAuthor};
use meta::service::ServiceCommand;
use model::limits::WORKSPACES_PER_QUERY_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// Why rule groups or a scraper may not be stored.
#[derive(Debug)]
pub(crate) enum Rejection {
    /// The caller lacks a permission that the body needs.
    Denied(Refusal),
    /// Nobody can store this now.
    Failed(ControlError),
}

impl From<ControlError> for Rejection {
    fn from(error: ControlError) -> Self {
        Self::Failed(error)
    }
}

impl Rejection {
    /// Returns the response to a denial, or the error, which each API words in its own way.
    pub(crate) fn into_result(self) -> Result<Response, ControlError> {
        match self {
            Self::Denied(refusal) => Ok(refusal.into_response()),
            Self::Failed(error) => Err(error),
        }
    }
}

/// Checks that the caller may read all series of `sources`.
pub(crate) fn authorize<'a>(node: &ApiHandle, granted: &Granted, sources: impl IntoIterator<Item = &'a String>) -> Result<(), Refusal> {
    let denial = granted.ask(node, |decider, _| sources.into_iter().find_map(|id| decider.source_denial(id))).flatten();
    denial.map_or(Ok(()), |denial| Err(Refusal::Denied(format!("source_tenants: {denial}"))))
}

/// The workspaces that rule groups read, by the name of the group.
pub(crate) type Sources = BTreeMap<String, BTreeSet<String>>;

/// Returns the sources of the groups that have any.
pub(crate) fn of(groups: &[RuleGroup]) -> Sources {
    let readers = groups.iter().filter(|group| !group.mimir.source_tenants.is_empty());
    readers.map(|group| (group.name.clone(), group.mimir.source_tenants.iter().cloned().collect())).collect()
}

/// Who changes namespaces, and the groups that were admitted for the change.
#[derive(Debug, Default)]
pub(crate) struct Editor {
    author: Option<Author>,
    admitted: Sources,
}

impl Editor {
    /// Describes a caller whose `groups` have passed [`admit`].
    pub(crate) fn new(granted: &Granted, groups: &[RuleGroup]) -> Self {
        Self { author: granted.author(), admitted: of(groups) }
    }

    /// Adds the grants to a command. `sources` has the sources of each namespace after the command. The admitted groups are in the
    /// namespace `target`. All others keep their grants.
    pub(crate) fn sign(&self, command: ServiceCommand, target: &str, sources: Vec<(String, Sources)>) -> ServiceCommand {
        let mut authors = ChangedAuthors::new();
        for (namespace, groups) in sources {
            for (group, sources) in groups {
                let is_admitted = namespace == target && self.admitted.contains_key(&group);
                let granted = is_admitted.then(|| GroupAuthor { author: self.author.clone(), sources });
                authors.entry(namespace.clone()).or_default().insert(group, granted);
            }
        }
        if authors.is_empty() {
            return command;
        }
        ServiceCommand::Authored { command: Box::new(command), authors }
    }
}

/// Checks groups that are about to be stored. [`Editor::sign`] then lets them read their sources.
pub(crate) async fn admit(node: &ApiHandle, granted: &Granted, groups: &[RuleGroup]) -> Result<(), Rejection> {
    let invalid = |why: String| Rejection::Failed(ControlError::field("data", &format!("source_tenants: {why}")));
    if groups.iter().any(|group| group.mimir.source_tenants.len() > WORKSPACES_PER_QUERY_MAX) {
        return Err(invalid(format!("a group can read at most {WORKSPACES_PER_QUERY_MAX} workspaces")));
    }
    let sources: BTreeSet<String> = of(groups).into_values().flatten().collect();
    if sources.is_empty() {
        return Ok(());
    }
    // A missing source ends the check, so that it takes no more decisions than there are workspaces. The denial comes first: it must not
    // show whether the source exists.
    let meta = newest(node.cluster()).await.map_err(|error| Rejection::Failed(error.into()))?;
    let missing = |source: &str| invalid(format!("there is no workspace {source:?}"));
    for source in &sources {
        authorize(node, granted, [source]).map_err(Rejection::Denied)?;
        if !meta.workspaces.contains_key(source) {
            return Err(missing(source));
        }
    }
    Ok(())
}
