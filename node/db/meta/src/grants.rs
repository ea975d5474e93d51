//! Scrapers, and rules that read other workspaces, run without a principal. Their authors are kept so that a grant can be suspended
//! when its author loses the permission, and each rule group has its own grant. Nothing here is written before feature level 10.

use crate::service::ServiceRecord;
use crate::{MetaResponse, MetaState};
use auth::principal::Identity;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// What one author of rules counts towards the limit of a workspace's definitions.
const AUTHOR_BYTES: usize = 256;

/// Who stored something, with the circumstances of the request that policies can test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Author {
    /// The user, the session of a role, or root.
    pub identity: Identity,
    /// The address of the request.
    pub source_ip: Option<IpAddr>,
    /// Whether the request used TLS.
    pub is_tls: bool,
}

/// Who last stored a rule group, and the workspaces that it may read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupAuthor {
    /// Who stored it. `None` without access control.
    pub author: Option<Author>,
    /// Its `source_tenants`, without those that were deleted or have ended the grant since.
    pub sources: BTreeSet<String>,
}

/// The authors of the groups that read other workspaces, by namespace and then by group.
pub type RuleAuthors = BTreeMap<String, BTreeMap<String, GroupAuthor>>;

/// The groups with sources in the namespaces that a command changes. A group with `None` is unchanged, and keeps what it has.
pub type ChangedAuthors = BTreeMap<String, BTreeMap<String, Option<GroupAuthor>>>;

/// What has a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Grantee {
    /// A rule group.
    Group {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
    /// A scraper.
    Scraper {
        /// Its ID.
        id: String,
    },
    /// The destinations that were set through the API.
    Forwarding,
}

/// Replaces the author of a grant, unless somebody else has stored it meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TakeOver {
    /// What has the grant.
    pub grantee: Grantee,
    /// The author who has lost the permission.
    pub from: Author,
    /// The new author.
    pub to: Author,
}

impl ServiceRecord {
    /// Returns who has stored a rule group that reads other workspaces, if that is known.
    #[must_use]
    pub fn group_author(&self, namespace: &str, group: &str) -> Option<&Author> {
        self.rule_authors.get(namespace)?.get(group)?.author.as_ref()
    }

    pub(crate) fn take_over(&mut self, TakeOver { grantee, from, to }: TakeOver) {
        let author = match grantee {
            Grantee::Group { namespace, name } => {
                self.rule_authors.get_mut(&namespace).and_then(|groups| groups.get_mut(&name)).map(|group| &mut group.author)
            }
            Grantee::Scraper { id } => self.scrapers.get_mut(&id).map(|scraper| &mut scraper.author),
            Grantee::Forwarding => Some(&mut self.forwarding.author),
        };
        if let Some(author) = author.and_then(Option::as_mut).filter(|author| **author == from) {
            *author = to;
        }
    }

    /// Whether one of its rule groups may read the workspace `source`.
    #[must_use]
    pub fn group_may_read(&self, namespace: &str, group: &str, source: &str) -> bool {
        let granted = self.rule_authors.get(namespace).and_then(|groups| groups.get(group));
        self.rule_sources.contains(source) || granted.is_some_and(|granted| granted.sources.contains(source))
    }

    /// Returns the workspaces that any of its rule groups may read.
    #[must_use]
    pub fn readable_sources(&self) -> BTreeSet<&str> {
        let granted = self.rule_authors.values().flat_map(BTreeMap::values).flat_map(|group| &group.sources);
        self.rule_sources.iter().chain(granted).map(String::as_str).collect()
    }

    /// Ends the grants of its rule groups for all sources but the kept ones.
    pub fn retain_sources(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.rule_sources.retain(|source| is_kept(source));
        self.rule_authors.retain(|_, groups| {
            groups.retain(|_, group| {
                group.sources.retain(|source| is_kept(source));
                !group.sources.is_empty()
            });
            !groups.is_empty()
        });
    }

    /// Returns the authors that the namespaces have after a change.
    pub(crate) fn authors_after(&self, changed: ChangedAuthors) -> RuleAuthors {
        let mut authors = RuleAuthors::new();
        for (namespace, groups) in changed {
            for (name, group) in groups {
                if let Some(group) = group.or_else(|| self.rule_authors.get(&namespace)?.get(&name).cloned()) {
                    authors.entry(namespace.clone()).or_default().insert(name, group);
                }
            }
        }
        authors
    }

    pub(crate) fn author_bytes(&self) -> usize {
        let of_group = |(name, group): (&String, &GroupAuthor)| name.len() + group.sources.iter().map(String::len).sum::<usize>();
        let of_groups = |groups: &BTreeMap<String, GroupAuthor>| groups.len() * AUTHOR_BYTES + groups.iter().map(of_group).sum::<usize>();
        self.rule_authors.iter().map(|(namespace, groups)| namespace.len() + of_groups(groups)).sum()
    }
}

impl MetaState {
    pub(crate) fn end_rule_source(&mut self, source: &str, reader: &str) -> MetaResponse {
        if let Some(record) = self.workspaces.get_mut(reader).filter(|record| record.service.readable_sources().contains(source)) {
            record.service.retain_sources(|other| other != source);
            self.revision += 1;
        }
        MetaResponse::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::command::{decode, encode};
    use crate::service::ServiceCommand;
    use crate::testing::{founded, workspace};

    fn serve(state: &mut MetaState, command: ServiceCommand, token: &str) -> bool {
        let command = MetaCommand::Serve { id: "reader".into(), command, token: Some(token.into()), now_ms: 1 };
        matches!(state.apply(decode(&encode(&command)).unwrap()), MetaResponse::Workspace { .. })
    }

    fn put(is_new: bool) -> ServiceCommand {
        ServiceCommand::PutDefinition { namespace: Some("n".into()), data: "x".into(), is_new, tags: [].into() }
    }

    fn authored(command: ServiceCommand, address: [u8; 4]) -> ServiceCommand {
        let author = Author { identity: Identity::Root, source_ip: Some(address.into()), is_tls: true };
        let group = GroupAuthor { author: Some(author), sources: ["source".into(), "deleted".into()].into() };
        ServiceCommand::Authored { command: Box::new(command), authors: [("n".into(), [("g".into(), Some(group))].into())].into() }
    }

    #[test]
    fn storing_one_group_does_not_renew_the_ended_grant_of_another() {
        let end = MetaCommand::EndRuleSource { source: "source".into(), reader: "reader".into() };
        for (ending, may_read) in
            [(None, true), (Some(end), false), (Some(MetaCommand::DeleteWorkspace { id: "source".into(), token: None }), false)]
        {
            let mut state = founded(&[""]);
            ["reader", "source"].into_iter().for_each(|id| workspace(&mut state, id, 1));
            assert!(serve(&mut state, authored(put(true), [10, 0, 0, 1]), "create"));
            ending.into_iter().for_each(|ending| drop(state.apply(ending)));
            if !state.workspaces.contains_key("source") {
                workspace(&mut state, "source", 1);
            }
            let groups = [("g".into(), None), ("h".into(), Some(GroupAuthor { author: None, sources: ["source".into()].into() }))].into();
            assert!(serve(
                &mut state,
                ServiceCommand::Authored { command: Box::new(put(false)), authors: [("n".into(), groups)].into() },
                "add"
            ));
            assert_eq!(["g", "h"].map(|group| state.workspaces["reader"].service.group_may_read("n", group, "source")), [may_read, true]);
        }
    }

    #[test]
    fn authors_last_as_long_as_the_version_of_their_namespace() {
        let mut state = founded(&[""]);
        ["reader", "source"].into_iter().for_each(|id| workspace(&mut state, id, 1));
        let authors = |state: &MetaState| serde_json::to_string(&state.workspaces["reader"].service.rule_authors).unwrap();
        assert!(serve(&mut state, authored(put(true), [10, 0, 0, 1]), "create"));
        assert!(serve(&mut state, authored(put(true), [10, 0, 0, 2]), "create"), "a retry can come from another address");
        let golden = r#"{"n":{"g":{"author":{"identity":{"kind":"root"},"source_ip":"10.0.0.1","is_tls":true},"sources":["source"]}}}"#;
        assert_eq!(authors(&state), golden);
        for (last, token) in [(put(false), "put"), (ServiceCommand::DeleteDefinition { namespace: Some("n".into()) }, "delete")] {
            assert!(serve(&mut state, authored(put(false), [10, 0, 0, 1]), &format!("before {token}")) && serve(&mut state, last, token));
            assert_eq!(authors(&state), "{}");
        }
    }

    #[test]
    fn a_grant_of_an_earlier_level_can_be_ended() {
        let mut state = founded(&[""]);
        ["reader", "source"].into_iter().for_each(|id| workspace(&mut state, id, 1));
        state.apply(MetaCommand::AllowRuleSources { id: "reader".into(), sources: ["source".into()].into() });
        let golden = b"\x02{\"kind\":\"end_rule_source\",\"source\":\"source\",\"reader\":\"reader\"}";
        state.apply(decode(golden).unwrap());
        assert!(state.workspaces["reader"].service.rule_sources.is_empty());
    }
}
