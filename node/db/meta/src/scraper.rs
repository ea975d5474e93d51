//! The scrapers of the AMP API. Each is part of the record of the workspace that it writes to, and is deleted with it.

use crate::MetaState;
use crate::grants::Author;
use crate::service::Definition;
use crate::state::WorkspaceRecord;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One scraper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scraper {
    /// A name for people.
    pub alias: Option<String>,
    /// Where it scrapes. It never changes.
    pub source: ScraperSource,
    /// Its configuration, sealed with a data key of the workspace, and its times and tags.
    pub definition: Definition,
    /// Whether it waits for an update before it scrapes, as after a restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// Who created or last updated it. From feature level 10 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
}

/// The `source` of a scraper, as its client gave it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScraperSource {
    /// The ARN of the EKS cluster, or `None` for a VPC.
    pub cluster_arn: Option<String>,
    /// At least one subnet ID.
    pub subnet_ids: Vec<String>,
    /// Security group IDs, which have no effect.
    pub security_group_ids: Vec<String>,
}

impl ScraperSource {
    /// Returns the name of the operator's source that this selects: the name of the cluster, or else the first subnet ID.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.cluster_arn {
            Some(arn) => arn.split_once(":cluster/").map_or("", |(_, name)| name),
            None => self.subnet_ids.first().map_or("", String::as_str),
        }
    }
}

/// A configuration, and the workspace for which it is sealed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SealedConfiguration {
    /// The ID of the workspace.
    pub workspace: String,
    /// Its placement key, which tells it from a later workspace with the same ID and other data keys.
    pub placement_key: u64,
    /// The sealed text.
    pub data: String,
    /// The proposer's limit of scrapers in one workspace.
    pub scrapers_max: usize,
    /// Who stores it. From feature level 10 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
}

/// A change of a scraper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum ScraperCommand {
    /// Creates it.
    Create {
        /// A name for people.
        alias: Option<String>,
        /// Where it scrapes.
        source: ScraperSource,
        /// Its configuration and destination.
        configuration: SealedConfiguration,
        /// Its tags.
        tags: BTreeMap<String, String>,
    },
    /// Replaces its alias, configuration and destination, and ends a pause.
    Update {
        /// The version of its definition that the proposer read. The command is refused if it has changed.
        version: u64,
        /// A name for people.
        alias: Option<String>,
        /// Its configuration and destination.
        configuration: SealedConfiguration,
    },
    /// Adds and removes tags.
    Tag {
        /// The tags to add or replace.
        add: BTreeMap<String, String>,
        /// The keys of the tags to remove.
        remove: Vec<String>,
    },
    /// Pauses it until its next update.
    Pause,
    /// Deletes it.
    Delete,
}

impl MetaState {
    /// Returns a scraper with its workspace. O(workspaces).
    #[must_use]
    pub fn scraper(&self, id: &str) -> Option<(&WorkspaceRecord, &Scraper)> {
        self.workspaces.values().find_map(|workspace| Some((workspace, workspace.service.scrapers.get(id)?)))
    }
}
