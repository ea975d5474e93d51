//! Commands and responses of the meta group, as they stand in its log: JSON behind a version byte.

mod codec;
mod response;

pub use codec::{Checkpoint, DecodeError, decode, encode};
pub use response::MetaResponse;

use super::audit::{Batch, Filter, Put};
use super::backup::BackupCommand;
use super::disk::{DiskPressure, DiskReport};
use super::keys::KeyCommand;
use super::quotas::Quotas;
use super::recovery::Decision;
use super::removal::{ChangeOrigin, RemovalCommand};
use super::scraper::ScraperCommand;
use super::service::ServiceCommand;
use super::state::{ChangeReason, Limits, ScaleReason, StoreReport};
use super::usage::{Taken, UsageCommand};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What can be asked of the audit log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum AuditCommand {
    /// Appends records, once.
    Append {
        /// Which.
        batch: Batch,
    },
    /// Adds or completes records, and removes expired ones.
    Put {
        /// The records.
        put: Put,
    },
    /// Reads records.
    Read {
        /// Which.
        filter: Filter,
    },
}

/// What can be asked of the meta group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum MetaCommand {
    /// Gives the cluster its identity; the first one wins.
    FoundCluster {
        /// Random, minted by the proposer.
        cluster_id: String,
        /// The meta group's voters: replica and store ids.
        members: Vec<(u64, u64)>,
    },
    /// Changes nothing; its answer tells the revision that everything before it has led to.
    Confirm,
    /// Begins a change of a shard's replicas; 0 is the meta group.
    BeginChange {
        /// Which shard.
        shard: u64,
        /// The record's `conf_ver` on which this was decided.
        conf_ver: u64,
        /// Stores that get a replica.
        add: Vec<u64>,
        /// Replicas that go.
        remove: Vec<u64>,
        /// Why.
        reason: ChangeReason,
        /// Cluster time of the proposer.
        now_ms: i64,
    },
    /// Has a change undone.
    CancelChange {
        /// Of which shard.
        shard: u64,
        /// Until when no other begins unless it is asked for; from feature level 3 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rest_until_ms: Option<i64>,
    },
    /// Ends a change: the group's membership is settled and committed.
    FinishChange {
        /// Which shard.
        shard: u64,
        /// Its voters now.
        voters: BTreeSet<u64>,
        /// The record's `conf_ver` during the change, so that a delayed command cannot finish a later one. Set from feature level 9.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        conf_ver: Option<u64>,
    },
    /// Notes that a replica's store has lost what it had stored.
    MarkLost {
        /// Which shard.
        shard: u64,
        /// Which replica.
        replica: u64,
    },
    /// Makes a replica the preferred leader of its shard.
    PreferLeader {
        /// Which shard; not the meta group.
        shard: u64,
        /// Where the replica is.
        store: u64,
    },
    /// Has a store emptied, or takes that back.
    SetDraining {
        /// Which store.
        store_id: u64,
        /// Whether it is to be emptied.
        is_draining: bool,
    },
    /// Takes or renews the lease to stop a node.
    TakeStopLease {
        /// The new lease.
        lease: super::stop_lease::StopLease,
    },
    /// Ends that lease, if it is still the current one.
    ReleaseStopLease {
        /// The lease of a process that has ended.
        lease: super::stop_lease::StopLease,
    },
    /// Forgets a store that holds no replica any more.
    RemoveStore {
        /// Which.
        store_id: u64,
    },
    /// Makes a store known, or refreshes what is known of it.
    RegisterStore {
        /// The id of a founder; none asks for a new one.
        store_id: Option<u64>,
        /// What its node tells of it.
        report: StoreReport,
    },
    /// Goes on with one store after all others were lost for good, as a cluster of another id.
    AcceptLoss {
        /// Which store is left.
        survivor: u64,
        /// The new id.
        cluster_id: String,
        /// The survivor's time.
        now_ms: i64,
        /// Shards of which the survivor has no log. If present, the command also records the samples that workspaces lose, and raises the
        /// cluster to feature level 9.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        without_log: Option<Vec<u64>>,
        /// Replicas that are marked as lost or are outdated. Any raises the cluster to feature level 10.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        kept: Vec<super::recovery::KeptReplica>,
    },
    /// Gives a clone its own cluster ID, and makes it forget the backups of its original.
    SeparateClone {
        /// The new ID.
        cluster_id: String,
    },
    /// Removes lost stores and continues the groups that have no majority without them. Raises the cluster to feature level 9,
    /// which the binaries of all other stores must have.
    Recover {
        /// The stores and groups.
        decision: Decision,
    },
    /// Lets the cluster do what all of its binaries can; none that cannot is taken back from then on.
    RaiseLevel {
        /// The feature level.
        level: u32,
    },
    /// Raises the level without waiting for the stores that have an older one. Version 0.5.0 cannot read this command, so it is proposed
    /// only below [`FLOOR`](crate::FLOOR), where no older binary is admitted.
    RaiseToFloor {
        /// The floor of the proposer's binary.
        level: u32,
    },
    /// One node's reading of its clock; what a majority has reached may be stamped into entries.
    ReportTime {
        /// Who reports.
        store_id: u64,
        /// Its estimate of cluster time.
        now_ms: i64,
        /// Batches of its log that were synced, from feature level 2 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        synced: Option<u64>,
    },
    /// Records a reading of cluster time or the confirmation of a jump, from feature level 9 on.
    SetClock {
        /// The state that the proposer read. The command is refused if it has changed.
        from: Option<super::clock::ClockState>,
        /// The new state.
        to: super::clock::ClockState,
    },
    /// One node's reading of its disk; from feature level 3 on.
    ReportDisk {
        /// Who reports.
        store_id: u64,
        /// What it measured.
        disk: DiskReport,
        /// Its estimate of cluster time.
        now_ms: i64,
    },
    /// Begins or ends the relief of a disk; from feature level 13 on.
    SetDiskPressure {
        /// Whose disk.
        store_id: u64,
        /// Its new state.
        pressure: DiskPressure,
    },
    /// Who does not answer the group's leader; from feature level 6 on.
    ReportSilent {
        /// All of these stores.
        stores: BTreeSet<u64>,
        /// Cluster time of the proposer, from feature level 8 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        now_ms: Option<i64>,
    },
    /// Creates a workspace with its first generation.
    CreateWorkspace {
        /// `default`, `system`, `ws-<uuid>`, or a [chosen](crate::chosen) ID.
        id: String,
        /// Free text, for people.
        alias: Option<String>,
        /// Key of the placement hash; random, minted by the proposer.
        placement_key: u64,
        /// Data key of the workspace, wrapped by the proposer; none if the cluster does not encrypt.
        wrapped_key: Option<String>,
        /// By which key it is wrapped, from feature level 4 on; none for that of the key file.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kms_key_arn: Option<String>,
        /// Shards of the first generation.
        shards: u32,
        /// Limits to begin with.
        limits: Limits,
        /// Names and values given by the user.
        tags: BTreeMap<String, String>,
        /// A repeated token returns the first answer.
        client_token: Option<String>,
        /// Cluster time of the proposer.
        now_ms: i64,
    },
    /// Changes what the users of a workspace set beside its data.
    Serve {
        /// Which workspace.
        id: String,
        /// What to change.
        command: ServiceCommand,
        /// A repeated token changes nothing more.
        token: Option<String>,
        /// Cluster time of the proposer.
        now_ms: i64,
    },
    /// Applies a command if its precondition holds.
    Conditional {
        /// The command and its precondition.
        change: Box<super::conditional::Conditional>,
    },
    /// Applies a user's change, and keeps what is needed to undo it.
    Tracked {
        /// Who asks.
        origin: ChangeOrigin,
        /// A command that has a [workspace](Self::served_workspace).
        command: Box<MetaCommand>,
    },
    /// Lists or decides removals.
    Removal {
        /// The workspace.
        id: String,
        /// Who asks.
        origin: ChangeOrigin,
        /// The change.
        command: RemovalCommand,
    },
    /// Changes a scraper.
    Scraper {
        /// Its ID, which the proposer generates for a new one.
        id: String,
        /// The change.
        command: ScraperCommand,
        /// The client token and a hash of the request. A repeated pair changes nothing more.
        token: (String, u64),
        /// Cluster time of the proposer.
        now_ms: i64,
    },
    /// Changes who may do what.
    Access {
        /// How.
        command: auth::directory::Command,
    },
    /// Asks the audit log, which is no part of the state.
    Audit {
        /// What.
        command: AuditCommand,
    },
    /// Changes a backup or restore job.
    Backup {
        /// The job's ID.
        job: String,
        /// The change.
        command: BackupCommand,
        /// Cluster time of the proposer.
        now_ms: i64,
    },
    /// Changes the record of the cold store.
    Cold {
        /// The change.
        command: super::cold::ColdCommand,
    },
    /// Changes wrapped data keys.
    Keys {
        /// How.
        command: KeyCommand,
    },
    /// Reports whether a store records queries, from feature level 9 on.
    ReportTracking {
        /// The store.
        store_id: u64,
        /// Whether it does. A removed store is reported with `true`.
        is_tracking: bool,
        /// Cluster time.
        now_ms: i64,
    },
    /// Gives a workspace a control group unless it has one.
    AssignControlGroup {
        /// The workspace.
        id: String,
    },
    /// Lets the rules of a workspace read other workspaces, from feature level 9 on.
    AllowRuleSources {
        /// The workspace that has the rules.
        id: String,
        /// The workspaces that they may read, besides those allowed earlier.
        sources: BTreeSet<String>,
    },
    /// Stops the rules of one workspace from reading another, from feature level 10 on.
    EndRuleSource {
        /// The workspace that they read.
        source: String,
        /// The workspace that has the rules.
        reader: String,
    },
    /// Notes that a control group has removed the state of a deleted workspace, so that its ID can be used again. From feature level 9 on.
    FinishDeletion {
        /// The workspace.
        id: String,
        /// The control group.
        group: u64,
    },
    /// Deletes a workspace so that it can be brought back during the undo window, from feature level 13 on.
    HideWorkspace {
        /// Which.
        id: String,
        /// The client's token: a repeated one is answered as the first.
        token: Option<String>,
        /// Who asks.
        origin: ChangeOrigin,
        /// False if all its shards have said that they have no sample.
        has_samples: bool,
    },
    /// Changes a hidden workspace.
    Hidden {
        /// Its key in [`MetaState::hidden`](crate::MetaState::hidden).
        key: u64,
        /// The change.
        command: super::hidden::HiddenCommand,
        /// Cluster time of the proposer.
        now_ms: i64,
    },
    /// Deletes a workspace and its data at once.
    DeleteWorkspace {
        /// Which.
        id: String,
        /// The client's token and cluster time of the proposer, from feature level 4 on: a repeated one is answered as
        /// the first.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<(String, i64)>,
    },
    /// Begins a generation with another number of shards; it is pending until all current shards have stopped taking what it moves.
    BeginScale {
        /// Which workspace.
        id: String,
        /// Shards of the new generation.
        shards: u32,
        /// Current shards whose place a new shard takes.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        replace: Vec<u64>,
        /// Its first millisecond.
        from_ms: i64,
        /// When it is given up.
        decide_by_ms: i64,
        /// Least time from the newest generation to the new one, in milliseconds.
        interval_ms: i64,
        /// Why.
        reason: ScaleReason,
        /// Cluster time of the proposer.
        now_ms: i64,
    },
    /// Notes that a shard has taken the fence of a pending generation; the last one makes it hold.
    AcceptFence {
        /// Which workspace.
        id: String,
        /// The pending generation's revision.
        rev: u64,
        /// Which shard.
        shard: u64,
    },
    /// Gives a pending generation up.
    AbortScale {
        /// Which workspace.
        id: String,
        /// The pending generation's revision.
        rev: u64,
    },
    /// Forgets the generations that end at or before a time of which no sample is kept, and the shards that no other lists.
    RetireGenerations {
        /// Which workspace.
        id: String,
        /// The time.
        before_ms: i64,
        /// What shards that go took in all their life, by shard; from feature level 4 on.
        /// A list, for a map by number does not read back from a command.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        taken: Vec<(u64, Taken)>,
    },
    /// Replaces a workspace's limits; `limits.version` is counted up by apply.
    SetLimits {
        /// Which.
        id: String,
        /// The new limits.
        limits: Limits,
    },
    /// Replaces what a workspace may take, from the level on that [`Quotas::level`] tells.
    SetQuotas {
        /// Which.
        id: String,
        /// All of its limits.
        quotas: Quotas,
    },
    /// Replaces ceilings, from feature level 9 on.
    SetCeilings {
        /// The workspace; none for the ceilings of the cluster.
        id: Option<String>,
        /// All of them.
        ceilings: super::ceilings::Ceilings,
    },
    /// Replaces the blocked queries of a workspace, from feature level 9 on.
    SetBlockedQueries {
        /// The workspace.
        id: String,
        /// The whole list.
        queries: Vec<super::blocked::BlockedQuery>,
    },
    /// Asks for what workspaces took, which is no part of the state; from feature level 4 on.
    Usage {
        /// What.
        command: UsageCommand,
    },
}

impl MetaCommand {
    /// Returns the workspace of a [`Self::Serve`] command, which may be conditional.
    #[must_use]
    pub fn served_workspace(&self) -> Option<&str> {
        match self {
            Self::Serve { id, .. } => Some(id),
            Self::Conditional { change } => change.command.served_workspace(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::usage;

    #[test]
    fn commands_round_trip_and_unknown_kinds_are_refused() {
        let limits = Limits { version: 1, out_of_order_window_ms: 2, late_window_ms: 3, retention_ms: 4, exemplars_max: 5 };
        let taken = Taken { ingested: 5, discarded: BTreeMap::from([("sample-too-old".into(), 6)]), ..Taken::default() };
        let batch = usage::Batch { store: 1, start: u64::MAX, number: 2, taken: BTreeMap::from([("w".into(), taken.clone())]) };
        for command in [
            MetaCommand::FoundCluster { cluster_id: "c".into(), members: vec![(1, 1), (2, 2)] },
            MetaCommand::CreateWorkspace {
                id: "w".into(),
                alias: None,
                placement_key: u64::MAX,
                wrapped_key: Some("k".into()),
                kms_key_arn: None,
                shards: 3,
                limits,
                tags: BTreeMap::from([("a".into(), "b".into())]),
                client_token: None,
                now_ms: -1,
            },
            MetaCommand::BeginChange { shard: 0, conf_ver: 1, add: vec![2], remove: vec![1], reason: ChangeReason::Dead, now_ms: 5 },
            MetaCommand::FinishChange { shard: 7, voters: BTreeSet::from([1024, 1025]), conf_ver: None },
            MetaCommand::BeginScale {
                id: "w".into(),
                shards: 6,
                replace: vec![3],
                from_ms: 9,
                decide_by_ms: 8,
                interval_ms: 7,
                reason: ScaleReason::Load,
                now_ms: 6,
            },
            MetaCommand::AcceptFence { id: "w".into(), rev: 2, shard: 3 },
            MetaCommand::RetireGenerations { id: "w".into(), before_ms: 4, taken: vec![(3, taken.clone())] },
            MetaCommand::Usage { command: UsageCommand::Add { batch } },
            MetaCommand::SetQuotas { id: "w".into(), quotas: Quotas { ingestion_rate: Some(0.5), ..Quotas::default() } },
            MetaCommand::Confirm,
            MetaCommand::Keys { command: KeyCommand::Shredded { store_id: 1, revision: 2 } },
            MetaCommand::Audit { command: AuditCommand::Read { filter: Filter { limit: 3, after: Some(2), ..Filter::default() } } },
        ] {
            assert_eq!(decode::<MetaCommand>(&encode(&command)).unwrap(), command);
        }
        let command = MetaCommand::ReportTime { store_id: 2, now_ms: 5, synced: None };
        let bytes = encode(&command);
        assert_eq!(bytes.as_ref(), b"\x02{\"kind\":\"report_time\",\"store_id\":2,\"now_ms\":5}");
        assert_eq!(decode::<MetaCommand>(&bytes).unwrap(), command);
        let command = MetaCommand::ReportTime { store_id: 2, now_ms: 5, synced: Some(7) };
        let bytes = encode(&command);
        assert_eq!(bytes.as_ref(), b"\x02{\"kind\":\"report_time\",\"store_id\":2,\"now_ms\":5,\"synced\":7}");
        assert_eq!(decode::<MetaCommand>(&bytes).unwrap(), command);
        for (command, json) in [
            (MetaCommand::CancelChange { shard: 7, rest_until_ms: None }, r#"{"kind":"cancel_change","shard":7}"#),
            (MetaCommand::DeleteWorkspace { id: "w".into(), token: None }, r#"{"kind":"delete_workspace","id":"w"}"#),
            (
                MetaCommand::DeleteWorkspace { id: "w".into(), token: Some(("t".into(), 9)) },
                r#"{"kind":"delete_workspace","id":"w","token":["t",9]}"#,
            ),
            (MetaCommand::CancelChange { shard: 7, rest_until_ms: Some(9) }, r#"{"kind":"cancel_change","shard":7,"rest_until_ms":9}"#),
            (
                MetaCommand::ReportDisk { store_id: 2, disk: DiskReport { free_bytes: 3, reserve_bytes: 4 }, now_ms: 5 },
                r#"{"kind":"report_disk","store_id":2,"disk":{"free_bytes":3,"reserve_bytes":4},"now_ms":5}"#,
            ),
            (
                MetaCommand::SetDiskPressure { store_id: 2, pressure: DiskPressure::Crowded },
                r#"{"kind":"set_disk_pressure","store_id":2,"pressure":"crowded"}"#,
            ),
        ] {
            assert_eq!(encode(&command)[1..], *json.as_bytes());
            assert_eq!(decode::<MetaCommand>(&encode(&command)).unwrap(), command);
        }
        assert!(matches!(decode::<MetaCommand>(b"\x02{\"kind\":\"from_the_future\"}"), Err(DecodeError::Json(_))));
        assert!(matches!(decode::<MetaCommand>(b"\x01{}"), Err(DecodeError::Version(Some(1)))));
    }
}
