//! The list of backups, with what is known about each and what forgetting it would cost.

use crate::ApiHandle;
use crate::admin::restore_api;
use api_types::backup::{self as answers, BackedUpWorkspace, Backup, Contents, Summary};
use backup::archive::Listed;
use backup::expiry::Policy;
use backup::{Manifest, jobs};
use meta::backup::{BackupState, JobState, Task, Verification};
use model::time::format_time;
use std::collections::BTreeMap;

pub(super) fn shown(node: &ApiHandle, listed: &[Listed]) -> Vec<Backup> {
    let (meta, own) = (node.cluster().meta().get(), node.cluster().cluster_id());
    let state = &meta.backup;
    let readable = || listed.iter().filter_map(|one| Some((one, one.manifest.as_ref().ok()?, damage(state, one).is_some())));
    let candidates = readable().filter(|(one, ..)| one.cluster == own).map(|(_, manifest, is_damaged)| (manifest, is_damaged));
    let plan = Policy::new(&node.cluster().config().backup, &meta, jobs::now_ms(node.cluster())).plan(candidates);
    // The undamaged backups that have each workspace of each cluster, oldest first.
    let mut holders: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for (one, manifest, _) in readable().filter(|(.., is_damaged)| !is_damaged) {
        manifest.workspaces.iter().for_each(|entry| holders.entry((&one.cluster, &entry.id)).or_default().push(&one.id));
    }
    let row = |one: &Listed| {
        let contents = match &one.manifest {
            Err(error) => Contents::Unreadable { error: error.to_string() },
            Ok(manifest) => {
                let ids = manifest.workspaces.iter().map(|entry| entry.id.as_str());
                let is_only = |id: &&str| holders.get(&(one.cluster.as_str(), *id)).is_none_or(|all| all[..] == [one.id.as_str()]);
                Contents::Readable(Box::new(summary(manifest, ids.filter(is_only).map(str::to_owned).collect())))
            }
        };
        Backup {
            id: one.id.clone(),
            cluster: one.cluster.clone(),
            is_own: one.cluster == own,
            contents,
            damage: damage(state, one),
            verification: verification(state, &one.id)
                .map(|last| answers::Verification { started: format_time(last.started_ms), error: last.error }),
            kept_because: plan.held.get(&one.id).map(ToString::to_string),
        }
    };
    listed.iter().map(row).collect()
}

fn summary(manifest: &Manifest, only_copy_of: Vec<String>) -> Summary {
    let workspaces =
        manifest.workspaces.iter().map(|one| BackedUpWorkspace { id: one.id.clone(), alias: one.alias.clone(), samples: one.samples });
    Summary {
        started: format_time(manifest.started_ms),
        finished: format_time(manifest.finished_ms),
        is_scheduled: manifest.is_scheduled,
        is_whole_cluster: manifest.identities.is_some(),
        is_encrypted: manifest.wrapped_key.is_some(),
        key_ids: manifest.key_ids.iter().cloned().collect(),
        bytes: manifest.bytes,
        samples: manifest.samples,
        workspaces: workspaces.collect(),
        gaps: manifest.workspaces.iter().flat_map(|one| restore_api::shown(&one.id, one.gaps.iter().copied())).collect(),
        left_out: manifest.left_out.clone(),
        without_silences: manifest.without_silences.clone(),
        only_copy_of,
    }
}

fn damage(state: &BackupState, listed: &Listed) -> Option<String> {
    match &listed.manifest {
        Err(error) if error.is_damage() => Some(error.to_string()),
        _ => state.catalog.backups.get(&listed.id)?.damage.clone(),
    }
}

/// The catalog has only this cluster's backups. For those of others, the recent jobs are all that is known.
fn verification(state: &BackupState, id: &str) -> Option<Verification> {
    state.catalog.backups.get(id).and_then(|stored| stored.verification.clone()).or_else(|| {
        let ended = state.jobs.iter().filter(|job| matches!(job.state, JobState::Succeeded | JobState::Failed));
        let job = ended.rev().find(|job| matches!(&job.task, Task::Verify { backup } if backup == id))?;
        Some(Verification { started_ms: job.started_ms, error: job.error.clone() })
    })
}
