//! Decides which scheduled backups stay.
//!
//! Besides the newest ones, a backup stays while it holds data that the later ones lack. Only one backup is held for a workspace that is
//! left out, and one that is held for deleted data is held for a limited time, so their number is bounded.

use crate::Manifest;
use base::config::BackupConfig;
use meta::MetaState;
use meta::backup::{JobState, LOWERED_RETENTION_HOLD_MS, Task};
use model::Timestamp;
use model::time::format_time;
use std::collections::BTreeMap;
use std::fmt;

/// Why a backup stays although it is not among the newest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Newer backups are damaged.
    Undamaged,
    /// A failed restore needs it in order to resume.
    Restore,
    /// All later backups left out this workspace or its silences, or have gaps in it.
    LeftOut {
        /// The workspace's ID.
        workspace: String,
    },
    /// It is the last backup from before this workspace was deleted, or the next one has less than half of its samples.
    Deleted {
        /// The workspace's ID.
        workspace: String,
        /// When the hold ends.
        until_ms: Timestamp,
    },
    /// It is the last backup from before the retention of this workspace was lowered.
    Retention {
        /// The workspace's ID.
        workspace: String,
        /// When the hold ends.
        until_ms: Timestamp,
    },
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Undamaged => write!(f, "newer backups are damaged"),
            Self::Restore => write!(f, "a failed restore needs it"),
            Self::LeftOut { workspace } => write!(f, "later backups do not have all of workspace {workspace}"),
            Self::Deleted { workspace, until_ms } => {
                write!(f, "it has deleted data of workspace {workspace}, until {}", format_time(*until_ms))
            }
            Self::Retention { workspace, until_ms } => {
                write!(f, "it is the last from before the retention of workspace {workspace} was lowered, until {}", format_time(*until_ms))
            }
        }
    }
}

/// What happens to the scheduled backups that are not among the newest.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The IDs of those to remove, oldest first.
    pub expired: Vec<String>,
    /// Those that stay, by ID. A backup that a lowered retention or a deletion holds is listed even while it is among the newest.
    pub held: BTreeMap<String, Hold>,
}

/// The rules of an expiry.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The number of undamaged backups to keep, at least 1.
    pub(crate) keep: usize,
    keep_deleted_ms: i64,
    now_ms: Timestamp,
    /// The backup of a restore that can be resumed.
    restoring: Option<String>,
    /// The workspaces whose retention was lowered, with the times.
    lowered: Vec<(String, Timestamp)>,
    /// The same for deleted workspaces.
    deleted: Vec<(String, Timestamp)>,
}

/// A backup with a readable manifest, and whether it is known to be damaged.
pub type Candidate<'a> = (&'a Manifest, bool);

/// Pairs each workspace with each of its times.
fn each_time<'a>(workspaces: impl Iterator<Item = (&'a String, &'a Vec<Timestamp>)>) -> Vec<(String, Timestamp)> {
    workspaces.flat_map(|(id, times)| times.iter().map(|at_ms| (id.clone(), *at_ms))).collect()
}

impl Policy {
    /// The configured rules at the time `now_ms`.
    #[must_use]
    pub fn new(config: &BackupConfig, meta: &MetaState, now_ms: Timestamp) -> Self {
        let restoring = meta.backup.jobs.iter().find_map(|job| match (&job.task, job.state) {
            (Task::Restore(restore), JobState::Failed) => Some(restore.backup.clone()),
            _ => None,
        });
        let existing = meta.backup.lowered_retentions.iter().filter(|(id, _)| meta.stored_workspaces().any(|record| record.id == **id));
        let lowered = each_time(existing);
        let deleted = each_time(meta.backup.deleted_workspaces.iter());
        let keep_deleted_ms = i64::try_from(config.keep_deleted.as_millis()).unwrap_or(i64::MAX);
        Self { keep: config.keep, keep_deleted_ms, now_ms, restoring, lowered, deleted }
    }

    /// Applies the rules to the backups of one cluster.
    pub fn plan<'a>(&self, backups: impl IntoIterator<Item = Candidate<'a>>) -> Plan {
        let mut backups: Vec<Candidate<'_>> = backups.into_iter().filter(|(manifest, _)| manifest.is_scheduled).collect();
        // A backup that a wrong clock dated in the future must not displace those that were made after it.
        backups.sort_by_key(|(manifest, _)| (manifest.started_ms <= self.now_ms, manifest.started_ms));
        let all: Vec<&Manifest> = backups.iter().map(|(manifest, _)| *manifest).collect();
        let undamaged: Vec<&Manifest> = backups.iter().filter(|(_, is_damaged)| !is_damaged).map(|(manifest, _)| *manifest).collect();
        // A damaged backup can still be the only one that has a workspace.
        let mut holds = self.holds(&all);
        holds.extend(self.holds(&undamaged));
        holds.extend(undamaged.iter().rev().take(self.keep).map(|manifest| (manifest.id.clone(), Hold::Undamaged)));
        holds.extend(self.restoring.clone().map(|id| (id, Hold::Restore)));
        let mut plan = Plan { held: self.retention_holds(&all).chain(self.retention_holds(&undamaged)).collect(), expired: Vec::new() };
        holds.extend(plan.held.clone());
        for manifest in &all[..all.len().saturating_sub(self.keep)] {
            match holds.remove_entry(&manifest.id) {
                Some((id, hold)) => drop(plan.held.insert(id, hold)),
                None => plan.expired.push(manifest.id.clone()),
            }
        }
        plan
    }

    /// Finds the last backup of each workspace that was complete before it was deleted or its retention was lowered. Raising that
    /// again brings back no local day, so the hold does not end then.
    fn retention_holds(&self, backups: &[&Manifest]) -> impl Iterator<Item = (String, Hold)> {
        let changes = self.lowered.iter().map(|change| (change, false)).chain(self.deleted.iter().map(|change| (change, true)));
        changes.filter_map(move |((workspace, at_ms), is_deleted)| {
            let until_ms = Some(at_ms.saturating_add(LOWERED_RETENTION_HOLD_MS)).filter(|until_ms| self.now_ms < *until_ms)?;
            let last =
                backups.iter().rfind(|one| one.finished_ms <= *at_ms && one.workspaces.iter().any(|entry| entry.id == *workspace))?;
            let workspace = workspace.clone();
            Some((
                last.id.clone(),
                if is_deleted { Hold::Deleted { workspace, until_ms } } else { Hold::Retention { workspace, until_ms } },
            ))
        })
    }

    /// Finds the backups that have data which their successors lack. `backups` is ordered from oldest to newest.
    fn holds(&self, backups: &[&Manifest]) -> BTreeMap<String, Hold> {
        let mut holds = BTreeMap::new();
        // For each workspace, the last backup so far that has all of it, and its samples there.
        let mut last: BTreeMap<&str, (&str, Option<u64>)> = BTreeMap::new();
        for manifest in backups {
            let mut present: BTreeMap<&str, _> =
                manifest.workspaces.iter().map(|entry| (entry.id.as_str(), (manifest.id.as_str(), entry.samples))).collect();
            for left_out in manifest.left_out.iter().chain(&manifest.without_silences) {
                present.remove(left_out.workspace.as_str());
                present.extend(last.remove_entry(left_out.workspace.as_str()));
            }
            let until_ms = manifest.started_ms.saturating_add(self.keep_deleted_ms);
            for (workspace, (backup, before)) in last {
                let has_lost = present.get(workspace).is_none_or(|(_, now)| before.zip(*now).is_some_and(|(before, now)| now < before / 2));
                if has_lost && (manifest.started_ms..until_ms).contains(&self.now_ms) {
                    holds.insert(backup.to_owned(), Hold::Deleted { workspace: workspace.to_owned(), until_ms });
                }
            }
            last = present;
        }
        holds.extend(
            last.into_iter().map(|(workspace, (backup, _))| (backup.to_owned(), Hold::LeftOut { workspace: workspace.to_owned() })),
        );
        for entry in backups.last().iter().flat_map(|newest| &newest.workspaces).filter(|entry| !entry.gaps.is_empty()) {
            let is_complete = |manifest: &&&Manifest| manifest.workspaces.iter().any(|one| one.id == entry.id && one.gaps.is_empty());
            holds.extend(backups.iter().rfind(is_complete).map(|one| (one.id.clone(), Hold::LeftOut { workspace: entry.id.clone() })));
        }
        holds
    }
}

#[cfg(test)]
mod tests;
