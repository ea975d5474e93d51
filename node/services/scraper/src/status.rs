//! The state of the pools and targets of a workspace, gathered from all nodes.

mod gather;

pub use gather::gather;

use crate::definitions::Problem;
use crate::list::Version;
use scrape_config::LabelSet;
use scrape_config::job::Job;
use scrape_config::result::FamilyMetadata;
use scrape_config::target::Target;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What to gather.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Filter {
    /// Only this pool.
    pub pool: Option<String>,
    /// Whether active targets are wanted. Only then are their owners asked.
    pub active: bool,
    /// Whether dropped targets are wanted.
    pub dropped: bool,
    /// The metadata that is wanted with the active targets: that of one metric, or of all if the name is empty.
    pub metadata: Option<String>,
}

/// The scrape pools of a workspace.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The pools, sorted by name.
    pub pools: Vec<PoolStatus>,
    /// The problems of files, objects, discovery and targets.
    pub problems: Vec<Problem>,
    /// The names of the nodes that did not answer.
    pub missing_nodes: Vec<String>,
}

/// One scrape pool.
#[derive(Clone, Debug)]
pub struct PoolStatus {
    /// The name.
    pub name: String,
    /// The job, without its discovery settings. It holds credentials.
    pub job: Arc<Job>,
    /// The active targets.
    pub active: Vec<TargetStatus>,
    /// The discovered labels of the first dropped targets.
    pub dropped: Vec<LabelSet>,
    /// The number of all dropped targets.
    pub dropped_count: u64,
}

/// One active target.
#[derive(Clone, Debug)]
pub struct TargetStatus {
    /// The target.
    pub target: Target,
    /// The name of the node that scrapes it, if there is one.
    pub node: Option<String>,
    /// The host with which it stays, if it has one.
    pub host: Option<String>,
    /// The latest scrape, if there was one and its node has answered.
    pub last: Option<LastScrape>,
    /// The metadata that the filter asks for.
    pub metadata: Vec<FamilyMetadata>,
}

/// The outcome of a scrape.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LastScrape {
    /// When it started.
    pub time_ms: i64,
    /// How long it took.
    pub duration_seconds: f64,
    /// Why `up` is 0.
    pub error: Option<String>,
    /// Why the workspace refused or has not yet taken samples of this target, although the scrape succeeded.
    pub write_error: Option<String>,
}

impl Filter {
    pub(crate) fn has_pool(&self, name: &str) -> bool {
        self.pool.as_ref().is_none_or(|pool| pool == name)
    }
}

/// What the leader adds to its list.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The leader's node, and the version of its list.
    pub(crate) store: u64,
    pub(crate) version: Option<Version>,
    /// Whether that node knows that the workspace has something to scrape.
    pub(crate) is_configured: bool,
    pub(crate) problems: Vec<Problem>,
    /// By pool.
    pub(crate) dropped: BTreeMap<String, Dropped>,
}

/// The dropped targets of a pool.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Dropped {
    pub(crate) labels: Vec<LabelSet>,
    pub(crate) count: u64,
}

/// What its owner knows of a target.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) last: LastScrape,
    pub(crate) metadata: Vec<FamilyMetadata>,
}

/// One page of the outcomes of a node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    /// Each with the ID of the target in its pool.
    pub(crate) targets: Vec<(u64, Outcome)>,
    /// The hash at which the next page begins.
    pub(crate) next: Option<u64>,
}
