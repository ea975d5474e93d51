//! The state of the pools and targets of a workspace, gathered from all nodes.

use crate::CollectorHandle;
use crate::definitions::Problem;
use control_groups::CallError;
use ingest::scrape::FamilyMetadata;
use scrape::LabelSet;
use scrape::job::Job;
use scrape::target::Target;
use serde::{Deserialize, Serialize};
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
    /// The job. It holds credentials.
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

/// Gathers the status. A workspace that has nothing to scrape has an empty one.
///
/// # Errors
/// The leader of the workspace does not answer.
pub async fn gather(_node: &CollectorHandle, _workspace: &str, _filter: &Filter) -> Result<Status, CallError> {
    unimplemented!("SKELETON spread")
}
