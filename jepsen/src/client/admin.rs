//! What the cluster says about itself and what it is asked to do, through `/cluster` of any node that answers.

use crate::client::Client;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const CREATE_MAX: Duration = Duration::from_secs(30);
const LIMITS_WITHIN: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(200);

/// A workspace was refused, or no node answered in time.
#[derive(Debug, thiserror::Error)]
#[error("workspace {alias}: {answer}")]
pub struct NotCreated {
    alias: String,
    answer: String,
}

/// One store that the cluster knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    /// Its id.
    pub id: u64,
    /// The name of its node; several stores may have one name for a while.
    pub name: String,
    /// `up`, `silent`, `draining` or `drained`.
    pub state: String,
    /// Replicas that it holds.
    pub replicas: u64,
}

/// One shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shard {
    /// Its id; 0 is the meta group.
    pub id: u64,
    /// Counts the changes of its replicas.
    pub version: u64,
    /// Whether such a change is under way.
    pub is_changing: bool,
    /// Stores with a replica of any role.
    pub stores: Vec<u64>,
    /// Stores with a voting replica.
    pub voters: Vec<u64>,
    /// The leader's store, as far as the node that answered knows.
    pub leader: Option<u64>,
}

/// The answer to a request for a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asked {
    /// Taken.
    Done,
    /// Refused for good, with its status and text.
    Refused(u16, String),
    /// No node took it or refused it.
    Unanswered,
}

/// Everything known of all shards' replication, from one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Groups, the meta group among them.
    pub groups: u64,
    /// Groups with as many intact voters as they should have.
    pub groups_at_target: u64,
    /// Changes of membership under way.
    pub changes: u64,
    /// Groups of which this node has a replica and knows no leader.
    pub leaderless: Vec<u64>,
    /// Stores that do not answer.
    pub silent: Vec<u64>,
    /// The number of replicas that a group should have, if the node reports it.
    pub target: Option<u64>,
    /// Whether the node reports anything that needs attention.
    pub has_warnings: bool,
}

impl Status {
    /// Whether every group has as many replicas as it should, and none is changing.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.groups_at_target == self.groups && self.changes == 0
    }

    /// Whether groups get fewer than three replicas, and nothing in the status calls attention to it.
    #[must_use]
    pub fn hides_reduced_redundancy(&self) -> bool {
        self.target.is_some_and(|replicas| replicas < 3) && self.is_settled() && !self.has_warnings
    }

    /// Whether every group has all of its replicas, and none of them on a silent store, which nodes up to feature level 7 count
    /// towards the target. A silent store without replicas may stay on the list for ever.
    #[must_use]
    pub fn is_whole(&self, stores: &[Store]) -> bool {
        let is_replaced = |id: &u64| stores.iter().any(|store| store.id == *id && store.replicas == 0);
        self.is_settled() && self.silent.iter().all(is_replaced)
    }
}

impl Client {
    /// What one node says about the cluster.
    ///
    /// # Errors
    /// The transport's or the node's error.
    pub async fn status(&self, node: usize) -> Result<Status, String> {
        let data = self.data(node, "/cluster/status").await?;
        let number = |name: &str| data[name].as_u64().ok_or_else(|| format!("/cluster/status has no {name}: {data}"));
        let ids = |name: &str| data[name].as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
        Ok(Status {
            groups: number("groups")?,
            groups_at_target: number("groupsAtTarget")?,
            changes: number("changes")?,
            leaderless: ids("groupsWithoutLeaderHere"),
            silent: ids("silentNodes"),
            target: data["replicationTarget"].as_u64(),
            has_warnings: data["warnings"].as_array().is_some_and(|warnings| !warnings.is_empty()),
        })
    }

    /// All stores, as the first node that answers sees them.
    pub async fn stores(&self) -> Option<Vec<Store>> {
        let data = self.first("/cluster/nodes").await?;
        let store = |v: &Value| {
            let text = |name: &str| v[name].as_str().map(str::to_string);
            Some(Store { id: v["id"].as_u64()?, name: text("name")?, state: text("state")?, replicas: v["replicas"].as_u64()? })
        };
        data.as_array()?.iter().map(store).collect()
    }

    /// All shards, as the first node that answers sees them; leaders as any node knows them.
    pub async fn shards(&self) -> Option<Vec<Shard>> {
        let mut shards: BTreeMap<u64, Shard> = BTreeMap::new();
        for node in 0..self.nodes() {
            let Ok(data) = self.data(node, "/cluster/shards").await else { continue };
            for v in data.as_array()? {
                let voters = v["replicas"].as_array()?.iter().filter(|r| r["role"] == "voter" && r["is_lost"] != true);
                let id = v["id"].as_u64()?;
                let shard = Shard {
                    id,
                    version: v["version"].as_u64().unwrap_or(0),
                    is_changing: !v["change"].is_null(),
                    stores: v["replicas"].as_array()?.iter().filter_map(|r| r["store"].as_u64()).collect(),
                    voters: voters.filter_map(|r| r["store"].as_u64()).collect(),
                    leader: v["leader"].as_u64(),
                };
                let known = shards.entry(id).or_insert(shard);
                known.leader = known.leader.or(v["leader"].as_u64());
            }
            if shards.values().all(|s| s.leader.is_some()) {
                break;
            }
        }
        (!shards.is_empty()).then(|| shards.into_values().collect())
    }

    /// Asks nodes in turn until one takes or refuses a change.
    pub async fn ask(&self, method: reqwest::Method, path: &str, body: Option<Value>) -> Asked {
        for node in 0..self.nodes() {
            match self.call(node, method.clone(), path, body.as_ref()).await {
                Ok((200..=299, _)) => return Asked::Done,
                Ok((code @ 400..=499, answer)) => return Asked::Refused(code, answer.to_string()),
                _ => {}
            }
        }
        Asked::Unanswered
    }

    /// Creates a workspace, at `node` first, and returns its ID.
    ///
    /// # Errors
    /// It is refused, or no node answers in time.
    pub async fn create_workspace(&self, mut node: usize, alias: &str) -> Result<String, NotCreated> {
        let body = json!({"alias": alias, "clientToken": alias});
        let deadline = Instant::now() + CREATE_MAX;
        let failed = |answer| Err(NotCreated { alias: alias.to_string(), answer });
        loop {
            match self.call(node % self.nodes(), reqwest::Method::POST, "/workspaces", Some(&body)).await {
                Ok((200..=299, answer)) => return Ok(answer["workspaceId"].as_str().unwrap_or_default().to_string()),
                Ok((code @ 400..=499, answer)) => return failed(format!("{code} {answer}")),
                other if Instant::now() >= deadline => return failed(format!("{other:?}")),
                _ => tokio::time::sleep(RETRY).await,
            }
            node += 1;
        }
    }

    /// Limits a workspace through any node; the cluster can once its nodes have told each other that they all can.
    ///
    /// # Errors
    /// If it did not within half a minute.
    pub async fn set_limits(&self, id: &str, limits: &Value) -> Result<(), String> {
        let deadline = Instant::now() + LIMITS_WITHIN;
        for node in (0..self.nodes()).cycle() {
            match self.call(node, reqwest::Method::PUT, &format!("/workspaces/{id}/limits"), Some(limits)).await {
                Ok((200, _)) => break,
                other if Instant::now() >= deadline => return Err(format!("no limits for {id}: {other:?}")),
                _ => tokio::time::sleep(RETRY).await,
            }
        }
        Ok(())
    }

    /// The data of the first node that answers a GET.
    pub(crate) async fn first(&self, path: &str) -> Option<Value> {
        for node in 0..self.nodes() {
            if let Ok(data) = self.data(node, path).await {
                return Some(data);
            }
        }
        None
    }

    pub(super) async fn data(&self, node: usize, path: &str) -> Result<Value, String> {
        match self.call(node, reqwest::Method::GET, path, None).await? {
            (200, mut answer) => Ok(answer["data"].take()),
            (code, answer) => Err(format!("{code} {answer}")),
        }
    }
}

/// The value of a gauge with the label `group`, by group, in a text exposition.
#[must_use]
pub fn by_group(text: &str, name: &str) -> BTreeMap<u64, u64> {
    text.lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix("{group=\"")?.split_once("\"} "))
        .filter_map(|(group, value)| Some((group.parse().ok()?, value.trim().parse::<f64>().ok()? as u64)))
        .collect()
}

/// Whether every replica has applied what was committed anywhere when `committed` was taken.
#[must_use]
pub fn has_caught_up(committed: &BTreeMap<u64, u64>, applied: &[BTreeMap<u64, u64>]) -> bool {
    applied.iter().all(|node| node.iter().all(|(group, index)| committed.get(group).is_none_or(|wanted| index >= wanted)))
}

/// The highest value of each group over all nodes.
#[must_use]
pub fn highest(nodes: &[BTreeMap<u64, u64>]) -> BTreeMap<u64, u64> {
    let mut all: BTreeMap<u64, u64> = BTreeMap::new();
    for (group, index) in nodes.iter().flatten() {
        let highest = all.entry(*group).or_default();
        *highest = (*highest).max(*index);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauges_are_read_by_group_and_compared() {
        let text = "# TYPE g gauge\ng{group=\"3\"} 7\ng{group=\"10\"} 1e3\ng_more{group=\"4\"} 1\n";
        let first = by_group(text, "g");
        assert_eq!(first, BTreeMap::from([(3, 7), (10, 1000)]));
        let second = BTreeMap::from([(3, 9)]);
        let committed = highest(&[first.clone(), second.clone()]);
        assert_eq!(committed, BTreeMap::from([(3, 9), (10, 1000)]));
        assert!(!has_caught_up(&committed, &[first, second.clone()]));
        assert!(has_caught_up(&committed, &[second]));
    }

    #[test]
    fn i29_a_lowered_target_without_a_warning_is_found() {
        let (leaderless, silent) = (Vec::new(), Vec::new());
        let lowered = Status { groups: 4, groups_at_target: 4, changes: 0, leaderless, silent, target: Some(2), has_warnings: false };
        assert!(lowered.hides_reduced_redundancy());
        assert!(!Status { has_warnings: true, ..lowered.clone() }.hides_reduced_redundancy());
        assert!(!Status { groups_at_target: 0, ..lowered.clone() }.hides_reduced_redundancy());
        assert!(!Status { target: Some(3), ..lowered }.hides_reduced_redundancy());
    }

    #[test]
    fn a_cluster_is_not_whole_while_a_silent_store_holds_replicas() {
        let status = Status {
            groups: 4,
            groups_at_target: 4,
            changes: 0,
            leaderless: Vec::new(),
            silent: vec![3],
            target: None,
            has_warnings: false,
        };
        let wiped = |replicas| [Store { id: 3, name: "node-3".to_string(), state: "silent".to_string(), replicas }];
        assert!(!status.is_whole(&wiped(1)));
        assert!(!status.is_whole(&[]), "nobody told what it holds");
        assert!(status.is_whole(&wiped(0)));
        assert!(!Status { changes: 1, ..status.clone() }.is_whole(&wiped(0)));
        assert!(!Status { groups_at_target: 3, ..status }.is_whole(&wiped(0)));
    }
}
