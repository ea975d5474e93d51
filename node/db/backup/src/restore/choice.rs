//! Chooses a backup for a request that names none.

use crate::Manifest;
use crate::archive::Listed;
use crate::error::{BackupError, Result};
use model::Timestamp;
use model::time::format_time;
use std::collections::{BTreeMap, BTreeSet};

/// The cluster that restores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination<'a> {
    pub(super) cluster: &'a str,
    pub(super) created_ms: Timestamp,
}

/// Whether the backup has the workspace, or else is of a whole cluster.
pub(super) fn fits(manifest: &Manifest, workspace: Option<&str>) -> bool {
    workspace.map_or(manifest.identities.is_some(), |id| manifest.workspaces.iter().any(|entry| entry.id == id))
}

/// Returns the newest fitting backup of the only cluster that can be meant. `listed` is sorted oldest first.
pub(super) fn newest(listed: &[Listed], workspace: Option<&str>, destination: Destination<'_>) -> Result<String> {
    // A damaged manifest is not skipped: restoring an older backup is the operator's decision.
    let fitting = listed.iter().filter(|one| one.manifest.as_ref().map_or(true, |manifest| fits(manifest, workspace)));
    let mut others: BTreeMap<&str, &Listed> = fitting.map(|one| (one.cluster.as_str(), one)).collect();
    let own = others.remove(destination.cluster);
    // A cluster that was created after all those backups is their successor, and its own backups hold nothing that it is looking for.
    let precedes = |one: &&Listed| one.manifest.as_ref().map_or(true, |manifest| manifest.started_ms < destination.created_ms);
    let candidates: Vec<&Listed> = match own {
        Some(own) if workspace.is_some() || others.is_empty() => vec![own],
        Some(own) if !others.values().all(precedes) => others.into_values().chain([own]).collect(),
        _ => others.into_values().collect(),
    };
    let what = workspace.map_or_else(|| "backup of a whole cluster".to_owned(), |id| format!("backup of workspace {id}"));
    match candidates[..] {
        [] => {
            let mut entries = listed.iter().filter_map(|one| one.manifest.as_ref().ok()).flat_map(|manifest| &manifest.workspaces);
            let hint = entries
                .rfind(|entry| workspace.is_some() && entry.alias.as_deref() == workspace)
                .map(|entry| format!("; that is an alias, use the ID {}", entry.id));
            Err(BackupError::NotFound { what: what + &hint.unwrap_or_default() })
        }
        [only] => Ok(only.id.clone()),
        _ => {
            let list = candidates.iter().map(|one| describe(one, destination.cluster)).collect::<Vec<_>>().join("; ");
            Err(BackupError::refused(format_args!(
                "the newest {what} is ambiguous, because several clusters use the store; name one of these backups: {list}"
            )))
        }
    }
}

/// Fails if `cluster` has backups of `workspace` from both before and after one of its `deletions`: the newest is then of a successor.
pub(super) fn ensure_one_holder(listed: &[Listed], cluster: &str, workspace: &str, deletions: &BTreeSet<Timestamp>) -> Result<()> {
    let own = listed.iter().filter(|one| one.cluster == cluster).filter_map(|one| one.manifest.as_ref().ok());
    let own: Vec<&Manifest> = own.filter(|manifest| fits(manifest, Some(workspace))).collect();
    let Some(newest) = own.last() else { return Ok(()) };
    let last_before = |at_ms: &Timestamp| {
        let last = own.iter().rfind(|one| one.finished_ms <= *at_ms)?;
        Some(format!("{} (the last before the deletion at {})", last.id, format_time(*at_ms)))
    };
    let earlier: Vec<String> = deletions.range(..newest.finished_ms).filter_map(last_before).collect();
    if earlier.is_empty() {
        return Ok(());
    }
    Err(BackupError::refused(format_args!(
        "workspace {workspace} was deleted and created again; name one of these backups: {}; {} (the newest)",
        earlier.join("; "),
        newest.id
    )))
}

fn describe(Listed { cluster, id, manifest, .. }: &Listed, own_cluster: &str) -> String {
    let owner = if cluster == own_cluster { "this cluster".to_owned() } else { format!("cluster {cluster}") };
    match manifest {
        Ok(manifest) => format!("{id} ({owner}, {} workspaces, {} samples)", manifest.workspaces.len(), manifest.samples),
        Err(_) => format!("{id} ({owner}, unreadable)"),
    }
}

/// Says where a workspace that a backup of `cluster` has left out can be found. Only that cluster's backups count, because every cluster
/// has its own `default` and `system`.
pub(super) fn alternative(listed: &[Listed], cluster: &str, workspace: &str) -> String {
    let has_it = |one: &&Listed| one.cluster == cluster && one.manifest.as_ref().is_ok_and(|manifest| fits(manifest, Some(workspace)));
    match listed.iter().rfind(has_it) {
        Some(Listed { id, .. }) => {
            format!("the newest backup that has it is {id}: `flotilla ctl backup restore {id} --workspace {workspace}`")
        }
        None => "no backup of that cluster has it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NEW: Destination<'_> = Destination { cluster: "new", created_ms: 100 };

    /// A backup of a whole cluster, whose ID is the cluster's name and the time.
    fn backup(cluster: &str, started_ms: i64, workspaces: &[&str]) -> Listed {
        let id = format!("{cluster}{started_ms}");
        let workspaces: Vec<_> = workspaces.iter().map(|id| json!({"id": id, "settings": "", "listings": []})).collect();
        let manifest = json!({
            "id": id, "cluster": cluster, "started_ms": started_ms, "finished_ms": started_ms, "is_scheduled": true,
            "bytes": 1, "samples": 7, "identities": "i", "workspaces": workspaces,
        });
        Listed { cluster: cluster.to_owned(), id, manifest: Ok(serde_json::from_value(manifest).unwrap()) }
    }

    #[test]
    fn a_successor_ignores_its_own_backups() {
        let listed = [backup("old", 1, &[]), backup("old", 2, &[]), backup("new", 101, &[])];
        assert_eq!(newest(&listed, None, NEW).unwrap(), "old2");
        assert_eq!(newest(&listed[2..], None, NEW).unwrap(), "new101");
        assert!(matches!(newest(&[], None, NEW), Err(BackupError::NotFound { .. })));
    }

    #[test]
    fn the_backups_of_a_deleted_workspace_and_of_its_successor_are_ambiguous() {
        let listed =
            [backup("a", 1, &["s"]), backup("new", 2, &["s"]), backup("new", 4, &["s"]), backup("new", 6, &[]), backup("new", 8, &["s"])];
        let check = |at_ms| ensure_one_holder(&listed, "new", "s", &[at_ms].into());
        assert_eq!([1, 2, 7, 8, 9].map(|at_ms| check(at_ms).is_ok()), [true, false, false, true, true]);
        let error = check(7).unwrap_err().to_string();
        assert!(error.contains(": new4 (the last before") && error.ends_with("; new8 (the newest)"), "{error}");
    }

    #[test]
    fn backups_of_several_clusters_are_ambiguous() {
        let error = newest(&[backup("a", 1, &[]), backup("a", 2, &[]), backup("b", 3, &[])], None, NEW).unwrap_err().to_string();
        assert!(error.ends_with("a2 (cluster a, 0 workspaces, 7 samples); b3 (cluster b, 0 workspaces, 7 samples)"), "{error}");
        let error = newest(&[backup("new", 101, &[]), backup("later", 102, &[])], None, NEW).unwrap_err().to_string();
        assert!(error.contains("new101 (this cluster") && error.contains("later102"), "{error}");
    }

    #[test]
    fn a_workspace_is_taken_from_the_own_cluster_or_from_the_only_other_that_has_it() {
        let listed = [backup("a", 1, &["v", "w", "x"]), backup("new", 101, &["v"]), backup("b", 102, &["v", "w"]), backup("a", 103, &[])];
        assert_eq!(newest(&listed, Some("v"), NEW).unwrap(), "new101");
        assert!(newest(&listed, Some("w"), NEW).unwrap_err().to_string().contains("ambiguous"));
        assert_eq!(newest(&listed, Some("x"), NEW).unwrap(), "a1");
        assert!(alternative(&listed, "a", "v").contains("restore a1 --workspace v"));
        assert_eq!(alternative(&listed, "b", "x"), "no backup of that cluster has it");
    }
}
