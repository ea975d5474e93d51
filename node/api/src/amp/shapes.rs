//! What answers are made of: names of resources, times, states.

use crate::ApiHandle;
use api_types::amp::{Namespace, Status, Workspace};
use meta::service::Definition;
use meta::state::WorkspaceRecord;
use serde_json::{Value, json};

/// What a resource is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceType {
    /// A workspace.
    Workspace,
    /// A rule groups namespace.
    RuleGroupsNamespace,
    /// The definition of a workspace's alert manager.
    AlertManagerDefinition,
    /// The destination of a workspace's logs.
    LoggingConfiguration,
    /// The destination of a workspace's expensive queries.
    QueryLoggingConfiguration,
    /// A workspace's resource policy.
    ResourcePolicy,
    /// A scraper.
    Scraper,
}

impl ResourceType {
    /// As `resourceType` of an error.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Workspace => "workspace",
            Self::RuleGroupsNamespace => "rulegroupsnamespace",
            Self::AlertManagerDefinition => "alertmanagerdefinition",
            Self::LoggingConfiguration => "loggingconfiguration",
            Self::QueryLoggingConfiguration => "queryloggingconfiguration",
            Self::ResourcePolicy => "policy",
            Self::Scraper => "scraper",
        }
    }

    /// As the beginning of a sentence.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Workspace => "Workspace",
            Self::RuleGroupsNamespace => "Rule groups namespace",
            Self::AlertManagerDefinition => "Alert manager definition",
            Self::LoggingConfiguration => "Logging configuration",
            Self::QueryLoggingConfiguration => "Query logging configuration",
            Self::ResourcePolicy => "Resource policy",
            Self::Scraper => "Scraper",
        }
    }

    /// AWS's name of the quota of such resources; a word of ours where it has none.
    #[must_use]
    pub const fn quota_code(self) -> &'static str {
        match self {
            Self::RuleGroupsNamespace => "L-C62641E3",
            Self::AlertManagerDefinition => "L-3316EF76",
            _ => "flotilla-capacity",
        }
    }
}

/// The name of a workspace in all of AWS's tools.
pub(super) fn workspace_arn(node: &ApiHandle, id: &str) -> String {
    node.gate().home().workspace(id).to_string()
}

/// The same of a namespace.
pub(super) fn namespace_arn(node: &ApiHandle, id: &str, name: &str) -> String {
    node.gate().home().rule_groups_namespace(id, name).to_string()
}

/// Seconds, as AWS's JSON has times.
pub(super) fn time(ms: i64) -> Value {
    json!(seconds(ms))
}

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

/// The state of whatever has been decided: it is in force.
pub(super) fn active() -> Value {
    json!(Status::active())
}

/// A workspace as the answer to its creation has it.
pub(super) fn created_workspace(node: &ApiHandle, workspace: &WorkspaceRecord) -> Workspace {
    Workspace {
        workspace_id: workspace.id.clone(),
        arn: workspace_arn(node, &workspace.id),
        alias: None,
        status: Status::active(),
        created_at: None,
        kms_key_arn: workspace.service.kms_key_arn.clone(),
        tags: workspace.tags.clone(),
    }
}

/// A workspace as lists have it.
pub(super) fn workspace_summary(node: &ApiHandle, workspace: &WorkspaceRecord) -> Value {
    json!(Workspace {
        alias: workspace.alias.clone(),
        created_at: Some(seconds(workspace.created_ms)),
        ..created_workspace(node, workspace)
    })
}

/// A namespace as lists have it.
pub(super) fn namespace_summary(node: &ApiHandle, workspace: &str, name: &str, definition: &Definition) -> Value {
    json!(Namespace {
        name: name.to_owned(),
        arn: namespace_arn(node, workspace, name),
        status: Status::active(),
        created_at: seconds(definition.created_ms),
        modified_at: seconds(definition.modified_ms),
        tags: definition.tags.clone(),
    })
}
