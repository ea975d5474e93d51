//! Commands that take effect only if a part of the state has the version that their author has read.

use crate::precondition::{Precondition, Version};
use crate::service::Definition;
use crate::versions::ConfigDocument;
use crate::{MetaCommand, MetaState};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A part of the state that clients read and change as one resource. The first field is the workspace, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// The rule groups namespace with this name.
    Namespace(String, String),
    /// The rule settings.
    RuleSettings(String),
    /// The Alertmanager definition.
    Alertmanager(String),
    /// The retention, the windows and the limits of label sets.
    Configuration(String),
    /// The limits.
    Quotas(String),
    /// The ingest rules.
    IngestRules(String),
    /// The retention rules.
    RetentionRules(String),
    /// The identity policy with this name.
    Policy(String),
    /// The trust policy of the role with this name.
    Trust(String),
    /// The destinations that were set through the API. Written from [`LEVEL_CONSOLE`](crate::LEVEL_CONSOLE) on.
    Forwarding(String),
}

impl Part {
    /// Returns the workspace that it belongs to.
    #[must_use]
    pub fn workspace(&self) -> Option<&str> {
        match self {
            Self::Namespace(id, _)
            | Self::RuleSettings(id)
            | Self::Alertmanager(id)
            | Self::Configuration(id)
            | Self::Quotas(id)
            | Self::IngestRules(id)
            | Self::Forwarding(id)
            | Self::RetentionRules(id) => Some(id),
            Self::Policy(_) | Self::Trust(_) => None,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespace(_, name) => write!(f, "the namespace {name:?}"),
            Self::RuleSettings(_) => f.write_str("the set of rule settings"),
            Self::Alertmanager(_) => f.write_str("the Alertmanager definition"),
            Self::Configuration(_) => f.write_str("the configuration of the workspace"),
            Self::Quotas(_) => f.write_str("the set of limits"),
            Self::IngestRules(_) => f.write_str("the list of ingest rules"),
            Self::RetentionRules(_) => f.write_str("the list of retention rules"),
            Self::Forwarding(_) => f.write_str("the list of destinations"),
            Self::Policy(name) => write!(f, "the policy {name:?}"),
            Self::Trust(role) => write!(f, "the trust policy of the role {role:?}"),
        }
    }
}

/// What a change expects of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expectation {
    /// The part that it changes.
    pub part: Part,
    /// The condition on its version.
    pub precondition: Precondition,
    /// The principal who asks. Only its own changes count as repetitions, so that nobody else can confirm a guess of their secrets.
    pub author: Option<String>,
}

/// A command with a precondition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Conditional {
    /// What must hold.
    pub expectation: Expectation,
    /// A command that changes the expected part: `Serve`, `SetQuotas` or `Access`.
    pub command: MetaCommand,
    /// Cluster time of the proposer.
    pub now_ms: i64,
}

pub(crate) fn version_of_json(value: &impl Serialize) -> Version {
    Version::of(serde_json::to_vec(value).unwrap_or_default())
}

impl Definition {
    /// Returns the version that a [`Precondition`] is compared with. It does not depend on the content, which can have secrets.
    #[must_use]
    pub fn tag(&self) -> Version {
        version_of_json(&(self.created_ms, self.modified_ms, self.version))
    }
}

impl MetaState {
    /// Returns the version of a part, or `None` if it does not exist. The version of a part with secrets does not depend on its content.
    #[must_use]
    pub fn version_of(&self, part: &Part) -> Option<Version> {
        let workspace = part.workspace().and_then(|id| self.workspaces.get(id));
        Some(match part {
            Part::Namespace(_, name) => workspace?.service.rules.get(name)?.tag(),
            Part::RuleSettings(_) => version_of_json(&workspace?.service.rule_settings_revision),
            Part::Alertmanager(_) => workspace?.service.alert_manager.as_ref()?.tag(),
            Part::Configuration(_) => {
                let (limits, service) = (workspace?.limits, &workspace?.service);
                let periods = (limits.retention_ms, limits.out_of_order_window_ms, limits.late_window_ms);
                let settings = (periods, service.rule_query_offset_s.unwrap_or(0), &service.label_set_limits);
                service.cold_after_days.map_or_else(|| version_of_json(&settings), |days| version_of_json(&(settings, days)))
            }
            Part::Quotas(_) => version_of_json(&workspace?.quotas),
            Part::IngestRules(_) => workspace?.service.ingest.version(),
            Part::RetentionRules(_) => crate::retention::version(&workspace?.service.retention_rules),
            Part::Forwarding(_) => {
                // Each replacement leaves a version with a new ID.
                let service = &workspace?.service;
                let replaced = service.versions.list.iter().rfind(|version| version.document == ConfigDocument::Forwarding);
                version_of_json(&(service.forwarding.configuration.is_some(), replaced.map(|version| version.id)))
            }
            Part::Policy(name) => Version::of(self.directory.policies.get(name)?.text()),
            Part::Trust(role) => Version::of(self.directory.roles.get(role)?.trust.text()),
        })
    }
}
