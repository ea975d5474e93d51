//! The list of backups, with what is known about each and what forgetting it would cost.

use crate::ApiHandle;
use crate::admin::restore_api;
use backup::archive::Listed;
use backup::expiry::Policy;
use backup::{Manifest, jobs};
use meta::backup::{BackupState, JobState, Task, Verification};
use model::time::format_time;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) fn shown(node: &ApiHandle, listed: &[Listed]) -> Value {
    let (meta, own) = (node.meta().get(), node.cluster_id());
    let state = &meta.backup;
    let readable = || listed.iter().filter_map(|one| Some((one, one.manifest.as_ref().ok()?, damage(state, one).is_some())));
    let candidates = readable().filter(|(one, ..)| one.cluster == own).map(|(_, manifest, is_damaged)| (manifest, is_damaged));
    let plan = Policy::new(&node.config().backup, state, jobs::now_ms(node)).plan(candidates);
    // The undamaged backups that have each workspace of each cluster, oldest first.
    let mut holders: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for (one, manifest, _) in readable().filter(|(.., is_damaged)| !is_damaged) {
        manifest.workspaces.iter().for_each(|entry| holders.entry((&one.cluster, &entry.id)).or_default().push(&one.id));
    }
    let row = |one: &Listed| {
        let mut row = match &one.manifest {
            Err(error) => json!({"error": error.to_string()}),
            Ok(manifest) => {
                let ids = manifest.workspaces.iter().map(|entry| entry.id.as_str());
                let is_only = |id: &&str| holders.get(&(one.cluster.as_str(), *id)).is_none_or(|all| all[..] == [one.id.as_str()]);
                let mut row = contents(manifest);
                row["onlyCopyOf"] = ids.filter(is_only).collect();
                row
            }
        };
        (row["id"], row["cluster"], row["isOwn"]) = (json!(one.id), json!(one.cluster), json!(one.cluster == own));
        row["damage"] = json!(damage(state, one));
        row["verification"] =
            json!(verification(state, &one.id).map(|last| json!({"started": format_time(last.started_ms), "error": last.error})));
        row["keptBecause"] = json!(plan.held.get(&one.id).map(ToString::to_string));
        row
    };
    listed.iter().map(row).collect()
}

fn contents(manifest: &Manifest) -> Value {
    let workspaces = manifest.workspaces.iter().map(|one| json!({"id": one.id, "alias": one.alias, "samples": one.samples}));
    json!({
        "started": format_time(manifest.started_ms),
        "finished": format_time(manifest.finished_ms),
        "isScheduled": manifest.is_scheduled,
        "isWholeCluster": manifest.identities.is_some(),
        "isEncrypted": manifest.wrapped_key.is_some(),
        "bytes": manifest.bytes,
        "samples": manifest.samples,
        "workspaces": workspaces.collect::<Vec<_>>(),
        "gaps": manifest.workspaces.iter().flat_map(|one| restore_api::shown(&one.id, one.gaps.iter().copied())).collect::<Vec<_>>(),
        "leftOut": manifest.left_out,
        "withoutSilences": manifest.without_silences,
    })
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
