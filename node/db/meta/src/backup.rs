//! Backup, verification, removal and restore as jobs of the meta group. One job runs at a time, so removal never races with a backup.
//!
//! Nothing here is written before the cluster's level is 8.

mod catalog;
mod origin;

pub use catalog::{CATALOG_MAX, Catalog, CatalogChange, Failures, Omissions, StoredBackup, Verification};
pub use origin::Origin;

use crate::gap::Gap;
use crate::service::Definition;
use crate::state::WorkspaceRecord;
use auth::Directory;
use auth::directory::SealedSecret;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Jobs that the state keeps.
pub const JOBS_MAX: usize = 16;
/// Damaged objects that a job names.
pub const DAMAGED_MAX: usize = 100;
/// How long the last scheduled backup from before a retention was lowered, or a workspace was deleted, is kept.
pub const LOWERED_RETENTION_HOLD_MS: i64 = 7 * crate::retention::DAY_MS;
/// The backups that one workspace can hold in this way. The earliest stay, because they have the most history.
const LOWERED_RETENTIONS_MAX: usize = 8;

/// The recent jobs, and what monitoring and the schedule need of older ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BackupState {
    /// Oldest first. Only the last can be running.
    pub jobs: Vec<Job>,
    /// The start time and the size in bytes of the last complete backup of the whole cluster.
    pub last_good: Option<(i64, u64)>,
    /// Backups that have failed.
    pub failures: u64,
    /// The start time of the last scheduled backup, and whether it succeeded.
    pub last_scheduled: Option<(i64, bool)>,
    /// Whether a scheduled backup has succeeded since old ones were last removed.
    pub needs_expiry: bool,
    /// The backups in the store.
    #[serde(skip_serializing_if = "Catalog::is_empty")]
    pub catalog: Catalog,
    /// Not written before feature level 9.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_sessions: Option<RestoredSessions>,
    /// By workspace, the recent times at which its retention was lowered, oldest first. Not written before feature level 10.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lowered_retentions: BTreeMap<String, Vec<i64>>,
    /// The same for the deletions of workspaces that were neither undone nor purged by a user. Not written before feature level 13.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub deleted_workspaces: BTreeMap<String, Vec<i64>>,
    /// A backup in this cluster's folder that a copy of it, or its original, has made. Nothing is removed until an operator confirms the
    /// cluster. Not written before feature level 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign: Option<String>,
    /// The job ID up to which all backups count as this cluster's own; from the same level on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_until: Option<String>,
}

/// The session keys of the cluster that was restored. They are removed once none of its sessions can be in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoredSessions {
    /// The time of the restore.
    pub at_ms: i64,
    /// The keys by their numbers in that cluster. A rotation of this cluster's session key removes them.
    pub keys: BTreeMap<u32, SealedSecret>,
}

fn add_hold(times: &mut Vec<i64>, scheduled_ms: i64, now_ms: i64) {
    if times.len() < LOWERED_RETENTIONS_MAX && times.last().is_none_or(|last_ms| *last_ms < scheduled_ms) {
        times.push(now_ms);
    }
}

impl BackupState {
    /// Whether no job has ever run.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Records that the retention of a workspace was lowered, unless no scheduled backup has started since it last was.
    pub(crate) fn note_lowered_retention(&mut self, workspace: &str, now_ms: i64) {
        if let Some((scheduled_ms, _)) = self.last_scheduled {
            add_hold(self.lowered_retentions.entry(workspace.to_owned()).or_default(), scheduled_ms, now_ms);
        }
    }

    /// Does the same for the deletion of a workspace.
    pub(crate) fn note_deleted_workspace(&mut self, workspace: &str, now_ms: i64) {
        if let Some((scheduled_ms, _)) = self.last_scheduled {
            add_hold(self.deleted_workspaces.entry(workspace.to_owned()).or_default(), scheduled_ms, now_ms);
        }
    }

    /// Ends the hold of a deletion.
    pub(crate) fn forget_deleted_workspace(&mut self, hidden: &crate::hidden::HiddenWorkspace) {
        self.deleted_workspaces.retain(|id, times| {
            times.retain(|at_ms| *id != hidden.record.id || *at_ms != hidden.at_ms);
            !times.is_empty()
        });
    }

    /// Removes the times that no longer hold a backup.
    pub(crate) fn forget_holds(&mut self, now_ms: i64) {
        for holds in [&mut self.lowered_retentions, &mut self.deleted_workspaces] {
            holds.retain(|_, times| {
                times.retain(|at_ms| now_ms.saturating_sub(*at_ms) < LOWERED_RETENTION_HOLD_MS);
                !times.is_empty()
            });
        }
    }

    /// The job that is running.
    #[must_use]
    pub fn running(&self) -> Option<&Job> {
        self.jobs.last().filter(|job| job.state == JobState::Running)
    }

    /// Whether a restore that is running or can be resumed has objects of the workspace left to read.
    #[must_use]
    pub fn is_restoring(&self, workspace: &str) -> bool {
        let has_work = |progress: &Progress| !progress.is_at_end() || progress.left_out.iter().any(|one| one.workspace == workspace);
        let mut unfinished = self.jobs.iter().filter(|job| matches!(job.state, JobState::Running | JobState::Failed));
        unfinished.any(|job| job.workspaces.contains(workspace) && has_work(&job.progress))
    }
}

/// What a job does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Task {
    /// Creates the backup that has the job's ID.
    Create {
        /// The only workspace, or `None` for the whole cluster.
        workspace: Option<String>,
        /// Whether the schedule started it.
        is_scheduled: bool,
    },
    /// Reads all objects of a backup.
    Verify {
        /// The backup's ID.
        backup: String,
    },
    /// Removes backups, and then the objects that no backup refers to.
    Forget {
        /// The backup's ID, or `None` for the scheduled backups beyond the number to keep.
        backup: Option<String>,
    },
    /// Restores a backup.
    Restore(Restore),
}

/// The parameters of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    /// The backup's ID.
    pub backup: String,
    /// The only workspace, or `None` for everything.
    pub workspace: Option<String>,
    /// The new ID and alias of that workspace.
    pub rename: Option<(String, String)>,
    /// The first and the last timestamp to restore.
    pub range: (i64, i64),
    /// The smallest number of shards of a new workspace.
    pub shards: u32,
    /// Whether to go on past damaged objects.
    pub skips_damaged: bool,
    /// Whether access keys, tokens and roles come back disabled; from feature level 10 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disables_credentials: bool,
    /// The retention of restored workspaces that had a shorter one; from feature level 9 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_ms: Option<i64>,
    /// Whether a workspace may come back without samples because all are past retention; from the same level on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_expired: bool,
}

/// Whether and how a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// It has not ended.
    Running,
    /// It is complete.
    Succeeded,
    /// It stopped at an error. A restore can be resumed.
    Failed,
    /// An operator ended it.
    Cancelled,
}

/// A job with its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    /// Chosen by the proposer.
    pub id: String,
    /// What it does.
    pub task: Task,
    /// Whether it has ended.
    pub state: JobState,
    /// Cluster time of its start.
    pub started_ms: i64,
    /// Cluster time of its last progress, or of its end.
    pub updated_ms: i64,
    /// Why it failed. While it runs: the problem that it is waiting out.
    pub error: Option<String>,
    /// How far it is.
    pub progress: Progress,
    /// The shards that a running backup has uploaded.
    pub shards: Vec<UploadedShard>,
    /// What a backup leaves out. Empty before the cluster's level is 9.
    #[serde(default, skip_serializing_if = "Omissions::is_empty")]
    pub omissions: Omissions,
    /// The workspaces that a restore has created or taken over.
    pub workspaces: BTreeSet<String>,
}

/// How far a job is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Progress {
    /// Bytes uploaded, read or removed.
    pub bytes: u64,
    /// Bytes to read in all. For a finished backup, its size.
    pub total_bytes: u64,
    /// Samples that a restore left out because they are past retention.
    pub expired_samples: u64,
    /// Samples that a restore left out because a wrong clock dated them in the future; from feature level 9 on.
    #[serde(default, skip_serializing_if = "crate::state::is_zero")]
    pub future_samples: u64,
    /// One message for each of the first [`DAMAGED_MAX`] damaged or missing objects.
    pub damaged: Vec<String>,
    /// The gaps of the first [`DAMAGED_MAX`] workspaces that have any, in a backup that was created or verified; from feature level 9 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub gaps: BTreeMap<String, Vec<Gap>>,
    /// The workspaces that the job has left out; from level 9 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOut>,
    /// Where a restore continues. `None` until its workspaces and identities are in place.
    pub cursor: Option<Cursor>,
}

impl Progress {
    /// Whether a restore has passed its last object. It may have left out workspaces.
    #[must_use]
    pub const fn is_at_end(&self) -> bool {
        self.cursor.is_some() && self.bytes >= self.total_bytes
    }
}

/// A position in the order in which a restore reads objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cursor {
    /// Lower for newer days.
    pub rank: u32,
    /// The object's name.
    pub object: String,
    /// The number of its segments that are restored.
    pub segments: u32,
}

/// A shard whose objects are all in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UploadedShard {
    /// The shard.
    pub shard: u64,
    /// Its workspace.
    pub workspace: String,
    /// The name of the object that lists its objects.
    pub listing: String,
}

/// A workspace that a job had to leave out. Manifests embed it, so readers ignore unknown fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// Its ID.
    pub workspace: String,
    /// The error that it met.
    pub reason: String,
}

/// A change of the jobs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum BackupCommand {
    /// Starts the job, unless another is running.
    Start {
        /// What it does.
        task: Task,
    },
    /// Reports an upload of a running backup.
    Uploaded {
        /// Bytes since the node's last report. A repeated command counts them twice, which only affects what is displayed.
        bytes: u64,
        /// The shard, if it is complete.
        shard: Option<UploadedShard>,
    },
    /// Continues a running backup without a workspace.
    LeaveOut {
        /// The workspace and the reason.
        left_out: LeftOut,
    },
    /// Changes the catalog.
    Catalog {
        /// The change.
        change: CatalogChange,
    },
    /// Records a backup that another cluster has made in this one's folder.
    Foreign {
        /// The backup's ID.
        backup: String,
    },
    /// Takes all backups up to the command's job ID, which names no job, for this cluster's own. Needs the same level.
    Adopt,
    /// Replaces the progress.
    Advance {
        /// The new progress.
        progress: Progress,
        /// A restored workspace, with the first and last timestamp that it still lacks.
        missing: Option<(String, Option<(i64, i64)>)>,
    },
    /// Records a problem that may pass.
    Note {
        /// The message.
        problem: String,
    },
    /// Ends the job.
    Finish {
        /// Why it failed.
        error: Option<String>,
    },
    /// Ends a running job, or gives up a failed restore.
    Cancel,
    /// Continues a failed restore.
    Resume {
        /// Whether to go on past damaged objects.
        skips_damaged: bool,
    },
    /// Creates a workspace with the settings of `record`. The built-in workspaces exist already, and take over the settings.
    PutWorkspace {
        /// The settings, without definitions.
        record: Box<WorkspaceRecord>,
        /// The number of shards, if there is room for them.
        shards: u32,
    },
    /// Begins to give an existing workspace more shards for the time before its samples (`invariants.md` C8); from feature level 13 on.
    /// It changes nothing while a generation is pending, or if the workspace has enough.
    SpreadHistory {
        /// The workspace.
        workspace: String,
        /// The number of shards, if there is room for them.
        shards: u32,
        /// The first millisecond that stays where it is.
        end_ms: i64,
        /// When it is given up.
        decide_by_ms: i64,
    },
    /// Adds a definition to a restored workspace, unless it has one of that name.
    PutDefinition {
        /// The workspace.
        workspace: String,
        /// The rule groups namespace, or `None` for the Alertmanager definition.
        namespace: Option<String>,
        /// The definition.
        definition: Definition,
    },
    /// Adds a paused scraper to a restored workspace, unless its ID exists.
    PutScraper {
        /// The workspace.
        workspace: String,
        /// The ID of the scraper.
        id: String,
        /// The scraper, sealed for that workspace.
        scraper: Box<crate::scraper::Scraper>,
    },
    /// Records samples that a restore cannot bring back; from feature level 9 on.
    AddGap {
        /// The workspace.
        workspace: String,
        /// The range and the cause.
        gap: Gap,
    },
    /// Adds identities.
    PutIdentities {
        /// A part of the backup's directory.
        directory: Box<Directory>,
    },
}
