//! Who has chosen the addresses that a workspace connects to. Nothing here is written before feature level 13.

use crate::service::ServiceRecord;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A document that names addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outbound {
    /// The Alertmanager definition.
    Alertmanager,
    /// The rule settings.
    RuleSettings,
    /// The destinations that were set through the API.
    Forwarding,
}

impl Outbound {
    const ALL: [Self; 3] = [Self::Alertmanager, Self::RuleSettings, Self::Forwarding];

    fn exists(self, service: &ServiceRecord) -> bool {
        match self {
            Self::Alertmanager => service.alert_manager.is_some(),
            Self::RuleSettings => service.rule_settings.is_some(),
            Self::Forwarding => service.forwarding.configuration.is_some(),
        }
    }
}

/// What the author of a document was when it was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// It could change the cluster.
    Operator,
    /// It could not, or is not known.
    Tenant,
}

/// What decides how far the connections of a workspace go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EgressRecord {
    /// The authors of its documents. One from an earlier release or its backup has none until [`Command::Adopt`].
    pub authors: BTreeMap<Outbound, Standing>,
    /// The servers inside the network that such documents named. They stay allowed until an operator ends that.
    pub kept: BTreeSet<String>,
}

/// A change of an [`EgressRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Gives a document an author and keeps its servers, unless it has an author.
    Adopt {
        /// The document.
        document: Outbound,
        /// The author.
        standing: Standing,
        /// The servers.
        servers: BTreeSet<String>,
    },
    /// Stops keeping servers.
    End {
        /// The servers.
        servers: BTreeSet<String>,
    },
}

impl EgressRecord {
    /// Whether nothing is recorded.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.authors.is_empty() && self.kept.is_empty()
    }

    pub(crate) fn apply(&mut self, command: Command) {
        match command {
            Command::Adopt { document, standing, mut servers } if !self.authors.contains_key(&document) => {
                self.authors.insert(document, standing);
                self.kept.append(&mut servers);
            }
            Command::Adopt { .. } => {}
            Command::End { servers } => self.kept.retain(|server| !servers.contains(server)),
        }
    }

    /// Takes the author of a document that a restore leaves in place, so that it does not pass for the one in the backup.
    pub(crate) fn keep_author(&mut self, existing: &ServiceRecord, document: Outbound) {
        if document.exists(existing) {
            self.authors.remove(&document);
            self.authors.extend(existing.egress.authors.get_key_value(&document));
            self.kept.extend(existing.egress.kept.iter().cloned());
        }
    }
}

impl ServiceRecord {
    /// Returns the documents that await [`Command::Adopt`].
    pub fn authorless(&self) -> impl Iterator<Item = Outbound> {
        Outbound::ALL.into_iter().filter(|document| document.exists(self) && !self.egress.authors.contains_key(document))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{BackupCommand, Restore, Task};
    use crate::command::{decode, encode};
    use crate::service::ServiceCommand;
    use crate::testing::{founded, workspace};
    use crate::{MetaCommand, MetaState, forwarding};

    fn serve(state: &mut MetaState, command: ServiceCommand) -> String {
        state.apply(decode(&encode(&MetaCommand::Serve { id: "default".into(), command, token: None, now_ms: 1 })).unwrap());
        serde_json::to_string(&state.workspaces["default"].service.egress).unwrap()
    }

    fn cluster() -> MetaState {
        let mut state = founded(&[""]);
        workspace(&mut state, "default", 1);
        state
    }

    #[test]
    fn servers_are_kept_once_and_an_adoption_never_replaces_an_author() {
        let (mut state, document) = (cluster(), Outbound::RuleSettings);
        let put = || ServiceCommand::PutRuleSettings { text: Some("x".into()) };
        let adopt = |server: &str| ServiceCommand::Egress {
            command: Command::Adopt { document, standing: Standing::Tenant, servers: [server.to_owned()].into() },
        };
        serve(&mut state, put());
        assert_eq!(Vec::from_iter(state.workspaces["default"].service.authorless()), [document]);
        assert_eq!(serve(&mut state, adopt("a:1")), r#"{"authors":{"rule_settings":"tenant"},"kept":["a:1"]}"#);
        serve(&mut state, ServiceCommand::Signed { command: Box::new(put()), document, standing: Standing::Operator });
        assert_eq!(serve(&mut state, adopt("b:1")), r#"{"authors":{"rule_settings":"operator"},"kept":["a:1"]}"#);
        let end = ServiceCommand::Egress { command: Command::End { servers: ["a:1".to_owned()].into() } };
        assert_eq!(serve(&mut state, end), r#"{"authors":{"rule_settings":"operator"},"kept":[]}"#);
    }

    #[test]
    fn a_document_that_outlasts_a_restore_keeps_its_own_author() {
        let (mut state, document) = (cluster(), Outbound::Forwarding);
        let mut record = Box::new(state.workspaces["default"].clone());
        record.service.egress.authors = Outbound::ALL.map(|document| (document, Standing::Operator)).into();
        let (origin, configuration) = (forwarding::Origin::Api, Some("x".into()));
        let put = forwarding::Command::Put { origin, names: Vec::new(), configuration, author: None, from_ms: None, is_paused: false };
        let command = Box::new(ServiceCommand::Forward { command: Box::new(put) });
        serve(&mut state, ServiceCommand::Signed { command, document, standing: Standing::Tenant });
        for command in [BackupCommand::Start { task: Task::Restore(Restore::default()) }, BackupCommand::PutWorkspace { record, shards: 1 }]
        {
            state.apply(MetaCommand::Backup { job: "j".into(), command, now_ms: 5 });
        }
        let authors = &state.workspaces["default"].service.egress.authors;
        assert_eq!((authors[&document], authors[&Outbound::Alertmanager]), (Standing::Tenant, Standing::Operator));
    }
}
