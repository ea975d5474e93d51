//! Recovery from the permanent loss of stores (`invariants.md` C12): what survivors report, what is decided, and what workspaces lose.

mod plan;
pub mod report;

pub use plan::{Outcome, Plan, plan};

use crate::content::ContentId;
use crate::state::{MetaState, ShardRecord, WorkspaceRecord};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A copy whose last entry is older than this is outdated. Whether its group took writes after that entry cannot be known.
const OUTDATED_AFTER_MS: i64 = 5 * 60_000;

/// What a surviving store reports of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The store.
    pub store: u64,
    /// The revision of the newest meta state that it has applied or fetched.
    pub seen_revision: u64,
    /// The revision that its replica of the meta group has applied; 0 without one.
    pub applied_revision: u64,
    /// The stores that it refuses as lost.
    pub fenced: BTreeSet<u64>,
    /// The stores that have answered it recently.
    pub reachable: BTreeSet<u64>,
    /// Its running replicas.
    pub logs: Vec<ReplicaLog>,
    /// Its replicas that are lost or damaged.
    pub broken: BTreeSet<u64>,
    /// Its other replicas that have stored data and do not run, each with the cause.
    pub stopped: BTreeMap<u64, String>,
    /// What is usable of its broken replicas.
    #[serde(default)]
    pub remains: BTreeMap<u64, Remains>,
    /// Its broken replicas that it has not been able to read yet, each with the cause.
    #[serde(default)]
    pub unread: BTreeMap<u64, String>,
    /// The time of the last entry of its replicas of shards, running or broken.
    #[serde(default)]
    pub times_ms: BTreeMap<u64, i64>,
    /// The feature level of its binary; 0 before feature level 10.
    #[serde(default)]
    pub level: u32,
}

/// The usable data of a replica that is lost or damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remains {
    /// The highest term that it has seen.
    pub term: u64,
    /// The term and index of its last entry.
    pub last: (u64, u64),
    /// Whether it lacks only the end of its log. Otherwise it was abandoned for a fault in its data, and any other copy is better.
    pub is_cut: bool,
}

/// The replica with which `ctl recover --data` continues a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeptReplica {
    /// The shard.
    pub shard: u64,
    /// The replica. It is kept even if it is marked as lost.
    pub replica: u64,
    /// The time from which samples may be missing, if it is outdated.
    pub gap_from_ms: Option<i64>,
}

/// Returns the time from which a copy of `record` may lack samples, if its last entry has the time `time_ms` and it is outdated at `now_ms`.
#[must_use]
pub fn outdated_since(state: &MetaState, record: &ShardRecord, time_ms: i64, now_ms: i64) -> Option<i64> {
    let since_ms = time_ms.max(state.workspaces.get(&record.workspace)?.created_ms);
    (now_ms.saturating_sub(since_ms) > OUTDATED_AFTER_MS).then_some(since_ms)
}

/// Returns the line of a report about a copy that is outdated since `time`.
#[must_use]
pub fn describe_outdated(shard: u64, time: &str) -> String {
    format!("WARNING: the copy of shard {shard} ends at {time}: all later samples may be missing, and its workspace gets a gap")
}

/// The log of a running replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLog {
    /// Its group.
    pub shard: u64,
    /// The replica.
    pub replica: u64,
    /// The term of its vote.
    pub term: u64,
    /// The term and index of its last entry.
    pub last: Option<(u64, u64)>,
    /// The voters of its newest membership. A joint membership has two sets.
    pub voters: Vec<BTreeSet<u64>>,
    /// Whether it considers itself the leader.
    pub is_leader: bool,
}

/// The replica that continues a group as its only member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restart {
    /// The replica.
    pub replica: u64,
    /// Its store.
    pub store: u64,
    /// A term above that of every survivor. The restart is done once the replica's log has reached it.
    pub term: u64,
}

/// The decision for one group without a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupRecovery {
    /// The group.
    pub shard: u64,
    /// The replicas that it had at the decision. The decision is ignored if they have changed.
    pub replicas: Vec<u64>,
    /// The survivor. Without one, the group starts empty.
    pub restart: Option<Restart>,
    /// Whether more than the last writes may be missing.
    pub is_incomplete: bool,
    /// The time from which samples may be missing, if the survivor is outdated. Raises the cluster to feature level 10,
    /// which the binaries of all other stores must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap_from_ms: Option<i64>,
}

/// The contents of [`MetaCommand::Recover`](crate::MetaCommand::Recover).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Decision {
    /// The stores that are permanently lost.
    pub lost: BTreeSet<u64>,
    /// The groups without a majority. The meta group is listed only in the entry with which its survivor stands alone.
    pub groups: Vec<GroupRecovery>,
    /// A committed state, as JSON, that a survivor had fetched and that the surviving log of the meta group may lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_state: Option<String>,
    /// The contents of definitions in `newer_state` that no survivor has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_contents: BTreeSet<ContentId>,
    /// The time of the proposer.
    pub now_ms: i64,
}

/// What a recovery costs one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    /// No copy survives.
    All,
    /// The only surviving copy was still being transferred.
    Part,
    /// A voter survives, which may lack the last acknowledged writes.
    LastWrites,
    /// A surviving copy cannot be read yet, so the group stays unavailable.
    Unknown,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::All => "loses all",
            Self::Part => "may lose any part of the",
            Self::LastWrites => "may lose the newest",
            Self::Unknown => "cannot yet recover the",
        })
    }
}

/// What a recovery costs one workspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkspaceLoss {
    /// The workspace.
    pub id: String,
    /// Its alias.
    pub alias: Option<String>,
    /// The number of its shards, in all generations.
    pub shard_count: usize,
    /// Its affected shards, by what they lose.
    pub shards: BTreeMap<Loss, Vec<u64>>,
    /// What its control group loses, if anything.
    pub alert_state: Option<Loss>,
}

impl fmt::Display for WorkspaceLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let samples = self.shards.iter().map(|(loss, shards)| {
            let ids: Vec<String> = shards.iter().map(u64::to_string).collect();
            format!("{loss} samples in {} of its {} shards ({})", shards.len(), self.shard_count, ids.join(", "))
        });
        let parts: Vec<String> = samples.chain(self.alert_state.map(|loss| format!("{loss} alert states and silences"))).collect();
        let alias = self.alias.as_ref().map_or_else(String::new, |alias| format!(" ({alias})"));
        write!(f, "workspace {}{alias} {}", self.id, parts.join("; "))
    }
}

/// Returns the workspaces that the `losses` of groups affect.
#[must_use]
pub fn affected_workspaces(state: &MetaState, losses: &BTreeMap<u64, Loss>) -> Vec<WorkspaceLoss> {
    let of = |workspace: &WorkspaceRecord| {
        let (all, mut shards) = (workspace.all_shards(), BTreeMap::<Loss, Vec<u64>>::new());
        for (shard, loss) in all.iter().filter_map(|shard| losses.get_key_value(shard)) {
            shards.entry(*loss).or_default().push(*shard);
        }
        let alert_state = workspace.control_group.and_then(|group| losses.get(&group).copied());
        let (id, alias) = (workspace.id.clone(), workspace.alias.clone());
        (!shards.is_empty() || alert_state.is_some()).then_some(WorkspaceLoss { id, alias, shard_count: all.len(), shards, alert_state })
    };
    state.workspaces.values().filter_map(of).collect()
}
