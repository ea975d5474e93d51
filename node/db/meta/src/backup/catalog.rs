//! What the meta group knows of this cluster's backups in the store.
//!
//! The catalog names backups that a listing of the store may omit, and holds results that a full store cannot take. It is empty before
//! the cluster's level is 9.

use super::{BackupState, DAMAGED_MAX, Job, JobState, LeftOut, Task};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Backups that the catalog names. Older ones are found by listing the store.
pub const CATALOG_MAX: usize = 1000;
/// Characters of a message that the catalog keeps.
const MESSAGE_CHARS_MAX: usize = 400;

/// This cluster's backups, and the results of the jobs that check and remove them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Catalog {
    /// The backups by ID.
    pub backups: BTreeMap<String, StoredBackup>,
    /// Whether the cluster had a good backup and has none now.
    pub is_last_good_lost: bool,
    /// The stems of up to [`DAMAGED_MAX`] damaged day objects whose marker the store did not accept.
    pub damaged_days: BTreeSet<String>,
    /// Failed verifications.
    pub verify: Failures,
    /// Failed removals, including those of the schedule.
    pub forget: Failures,
}

/// A backup that has a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoredBackup {
    /// Cluster time of its start.
    pub started_ms: i64,
    /// Its size.
    pub bytes: u64,
    /// Whether it was a backup of the whole cluster.
    pub is_whole_cluster: bool,
    /// The number of workspaces that it lacks, entirely or in part.
    pub left_out: usize,
    /// Whether the schedule no longer keeps it, and a later expiry will remove it.
    pub is_expired: bool,
    /// The first damage that was found in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// Its last verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// The keys of the key file that it needs; from feature level 11 on.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub key_ids: BTreeSet<String>,
}

/// The result of a verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Verification {
    /// Cluster time of its start.
    pub started_ms: i64,
    /// Why it failed.
    pub error: Option<String>,
}

/// The failures of one kind of job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Failures {
    /// How many jobs have failed.
    pub count: u64,
    /// The error of the last job, if it failed. A damaged or incomplete backup is not repeated here: that ends with its removal.
    pub last_error: Option<String>,
}

/// What a backup could not include.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Omissions {
    /// Workspaces that are not in the backup.
    pub workspaces: Vec<LeftOut>,
    /// Workspaces that are in the backup without their silences.
    pub silences: Vec<LeftOut>,
}

/// A change of the catalog by the running job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum CatalogChange {
    /// Adds the job's backup, whose manifest is written.
    Add {
        /// The backup.
        backup: StoredBackup,
        /// What its manifest names as left out.
        omissions: Omissions,
    },
    /// Replaces all backups with what the job found in the store.
    Replace {
        /// The backups by ID.
        backups: BTreeMap<String, StoredBackup>,
    },
    /// Keeps new backups from referring to a day object.
    DamagedDay {
        /// Its stem.
        stem: String,
    },
}

impl Omissions {
    /// Whether nothing was left out.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.workspaces.is_empty() && self.silences.is_empty()
    }

    /// Whether the backup does not include `workspace`.
    #[must_use]
    pub fn has_workspace(&self, workspace: &str) -> bool {
        self.workspaces.iter().any(|one| one.workspace == workspace)
    }

    /// Adds a workspace. The first reason stays.
    pub(crate) fn add_workspace(&mut self, LeftOut { workspace, reason }: LeftOut) {
        if !self.has_workspace(&workspace) {
            self.workspaces.push(LeftOut { workspace, reason: shortened(&reason) });
        }
    }

    /// Keeps the first [`DAMAGED_MAX`] of each kind. The manifest names all.
    pub fn truncate(&mut self) {
        self.workspaces.truncate(DAMAGED_MAX);
        self.silences.truncate(DAMAGED_MAX);
    }
}

impl StoredBackup {
    /// Whether it can restore the whole cluster, as far as is known.
    #[must_use]
    pub const fn is_good(&self) -> bool {
        self.is_whole_cluster && self.left_out == 0 && self.damage.is_none()
    }

    /// Records damage, unless some is known already. Returns whether it is the first.
    pub fn note_damage(&mut self, damage: &str) -> bool {
        let is_first = self.damage.is_none();
        self.damage.get_or_insert_with(|| shortened(damage));
        is_first
    }
}

impl Catalog {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The newest backup that satisfies `is_wanted`. One that a wrong clock dated after `now_ms` counts as older than the others.
    pub fn newest(&self, now_ms: i64, is_wanted: impl Fn(&StoredBackup) -> bool) -> Option<(&String, &StoredBackup)> {
        self.backups.iter().filter(|(_, one)| is_wanted(one)).max_by_key(|(_, one)| (one.started_ms <= now_ms, one.started_ms))
    }
}

impl BackupState {
    pub(crate) fn change_catalog(&mut self, job: &mut Job, change: CatalogChange, now_ms: i64) {
        let catalog = &mut self.catalog;
        match change {
            CatalogChange::Add { backup, omissions } => {
                catalog.backups.insert(job.id.clone(), backup);
                job.omissions = omissions;
            }
            CatalogChange::Replace { backups } => {
                catalog.backups = backups;
                let last_good = catalog.newest(now_ms, StoredBackup::is_good).map(|(_, one)| (one.started_ms, one.bytes));
                catalog.is_last_good_lost = last_good.is_none() && (catalog.is_last_good_lost || self.last_good.is_some());
                self.last_good = last_good;
            }
            CatalogChange::DamagedDay { stem } => catalog.damaged_days.extend((catalog.damaged_days.len() < DAMAGED_MAX).then_some(stem)),
        }
        while catalog.backups.len() > CATALOG_MAX {
            catalog.backups.pop_first();
        }
    }

    /// Records the result of a job that has just ended.
    pub(crate) fn record_result(&mut self, job: &mut Job) {
        job.omissions.truncate();
        let (catalog, has_failed, error) = (&mut self.catalog, job.state == JobState::Failed, job.error.as_deref().map(shortened));
        match &job.task {
            Task::Create { workspace, is_scheduled } => {
                catalog.is_last_good_lost &= has_failed || workspace.is_some();
                // An incomplete backup keeps to the schedule. Repeating it early would expire the history of the other workspaces.
                if *is_scheduled && catalog.backups.contains_key(&job.id) {
                    (self.last_scheduled, self.needs_expiry) = (Some((job.started_ms, true)), true);
                }
            }
            Task::Verify { backup } => {
                let mut is_explained = false;
                if let Some(stored) = catalog.backups.get_mut(backup) {
                    stored.verification = Some(Verification { started_ms: job.started_ms, error: error.clone() });
                    is_explained = stored.damage.is_some() || stored.left_out > 0;
                }
                catalog.verify =
                    Failures { count: catalog.verify.count + u64::from(has_failed), last_error: error.filter(|_| !is_explained) };
            }
            Task::Forget { .. } => {
                catalog.forget = Failures { count: catalog.forget.count + u64::from(has_failed), last_error: error };
                // The days went with the last backup that named them.
                if !has_failed && catalog.backups.values().all(|one| one.damage.is_none()) {
                    catalog.damaged_days.clear();
                }
            }
            Task::Restore(_) => {}
        }
    }
}

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests;
