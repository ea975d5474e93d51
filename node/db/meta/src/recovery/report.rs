//! The plan or the result of a recovery, as the operator sees it.

use super::{Loss, Outcome, Plan, WorkspaceLoss, affected_workspaces, describe_outdated};
use crate::MetaState;
use model::ShardId;
use model::time::format_time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// What a recovery would do, or has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The lost nodes.
    pub lost_nodes: Vec<Node>,
    /// The number of groups that kept their majority.
    pub intact_groups: usize,
    /// The other groups.
    pub groups: Vec<Group>,
    /// The workspaces that these groups affect.
    pub workspaces: Vec<WorkspaceLoss>,
    /// False for a dry run.
    pub is_accepted: bool,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its store ID.
    pub id: u64,
    /// Its name.
    pub name: String,
}

/// A group without a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Its shard; 0 is the meta group.
    pub shard: u64,
    /// What it loses.
    pub loss: Loss,
    /// The node with its best surviving copy.
    pub node: Option<Node>,
    /// The term of the last entry of that copy.
    pub term: Option<u64>,
    /// The index of that entry.
    pub entry: Option<u64>,
    /// Why that copy cannot be read yet.
    pub cause: Option<String>,
    /// The time at which that copy ends, if it is outdated.
    #[serde(default, rename = "outdatedSince")]
    pub outdated_since: Option<String>,
}

/// Returns a store with the name of its node.
pub fn label(meta: &MetaState, id: u64) -> Node {
    let name = meta.stores.get(&id).map(|store| &store.report.name).or_else(|| meta.lost_stores.get(&id));
    Node { id, name: name.cloned().unwrap_or_default() }
}

/// Returns the time from which the copy that continues `shard` may lack samples, if it is outdated.
pub fn outdated_since(meta: &MetaState, shard: u64, outcome: &Outcome, now_ms: i64) -> Option<i64> {
    let Outcome::Restart { time_ms, .. } = outcome else { return None };
    super::outdated_since(meta, meta.shards.get(&shard)?, (*time_ms)?, now_ms)
}

impl Report {
    /// Describes `plan` for the loss of the stores `lost`.
    pub fn new(meta: &MetaState, lost: &BTreeSet<u64>, plan: &Plan, is_accepted: bool, now_ms: i64) -> Self {
        let group = |(shard, outcome): (&u64, &Outcome)| {
            let (store, last, cause) = match outcome {
                Outcome::Restart { restart, last, .. } => (Some(restart.store), Some(*last), None),
                Outcome::Empty => (None, None, None),
                Outcome::Postponed { store, cause } => (Some(*store), None, Some(cause.clone())),
            };
            let (term, entry) = last.unzip();
            let outdated_since = outdated_since(meta, *shard, outcome, now_ms).map(format_time);
            Group { shard: *shard, loss: outcome.loss(), node: store.map(|store| label(meta, store)), term, entry, cause, outdated_since }
        };
        Self {
            lost_nodes: lost.iter().map(|store| label(meta, *store)).collect(),
            intact_groups: meta.records().filter(|record| !plan.contains_key(&record.shard)).count(),
            groups: plan.iter().map(group).collect(),
            workspaces: affected_workspaces(meta, &plan.iter().map(|(shard, outcome)| (*shard, outcome.loss())).collect()),
            is_accepted,
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (ID {})", self.name, self.id)
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.shard == ShardId::META.0 { "meta group".to_owned() } else { format!("shard {}", self.shard) };
        match (&self.node, self.term.zip(self.entry)) {
            (Some(node), Some((term, entry))) => write!(f, "{name}: continues from {node} at term {term} entry {entry}"),
            (Some(node), None) => write!(f, "{name}: its copy on {node} is not open ({})", self.cause.as_deref().unwrap_or_default()),
            (None, _) => write!(f, "{name}: no copy survives, so it starts empty"),
        }
    }
}

/// Joins items with `separator`.
pub fn join(items: &[impl fmt::Display], separator: &str) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "lost nodes: {}", if self.lost_nodes.is_empty() { "none".to_owned() } else { join(&self.lost_nodes, ", ") })?;
        writeln!(f, "groups that keep their majority and all their data: {}", self.intact_groups)?;
        self.groups.iter().try_for_each(|group| writeln!(f, "{group}"))?;
        if self.groups.iter().any(|group| group.shard == ShardId::META.0) {
            writeln!(f, "WARNING: the newest changes to workspaces, rules and access may be lost")?;
        }
        self.workspaces.iter().try_for_each(|workspace| writeln!(f, "WARNING: {workspace}"))?;
        let mut outdated = self.groups.iter().filter_map(|group| Some(describe_outdated(group.shard, group.outdated_since.as_ref()?)));
        outdated.try_for_each(|line| writeln!(f, "{line}"))?;
        f.write_str(match self.is_accepted {
            true => {
                "recovered: the cluster is restoring its redundancy; the lost nodes can rejoin only with empty disks, \
                     and with a surviving node in --initial-nodes"
            }
            false => "nothing was changed: with --accept-loss, the lost nodes are removed permanently and this plan is carried out",
        })
    }
}
