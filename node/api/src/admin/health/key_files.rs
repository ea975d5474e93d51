//! Describes a rotation of the key file: which keys the nodes and the backups need, and which can be destroyed.

use super::assess::is_former;
use super::problem::{counted, named};
use api_types::status::{EncryptionKey, KeyState};
use meta::MetaState;
use meta::key_files::KeyReport;
use meta::state::StoreRecord;
use std::collections::BTreeSet;

/// Returns the names of the nodes whose report passes a test. A node that has not reported has no keys.
fn nodes_where(meta: &MetaState, is_included: impl Fn(&KeyReport) -> bool) -> Vec<String> {
    let unreported = KeyReport::default();
    let stores = meta.stores.values().filter(|store| is_included(meta.key_files.stores.get(&store.store_id).unwrap_or(&unreported)));
    stores.map(|store| name(meta, store)).collect()
}

fn name(meta: &MetaState, store: &StoreRecord) -> String {
    let name = &store.report.name;
    if is_former(meta, store) { format!("{name} (its lost disk, until `flotilla ctl remove {}`)", store.store_id) } else { name.clone() }
}

fn is_in_a_file(meta: &MetaState, id: &String) -> bool {
    meta.key_reports().any(|report| report.keys.contains(id))
}

fn is_last_in_a_file(meta: &MetaState, id: &String) -> bool {
    meta.key_reports().any(|report| report.keys.last() == Some(id))
}

/// Returns the current key, the one before it, and all others that a key file has or a backup needs.
pub(crate) fn keys(meta: &MetaState) -> Vec<EncryptionKey> {
    let files = &meta.key_files;
    let Some(current) = &files.current else { return Vec::new() };
    let mut others: BTreeSet<&String> = meta.key_reports().flat_map(|report| &report.keys).collect();
    others.extend(meta.backup.catalog.backups.values().flat_map(|backup| &backup.key_ids));
    others.extend(files.former.iter().filter(|id| meta.backups_needing(id) > 0).chain(files.former.last()));
    others.remove(current);
    std::iter::once(current).chain(others).map(|id| describe(meta, id)).collect()
}

fn describe(meta: &MetaState, id: &String) -> EncryptionKey {
    let nodes = nodes_where(meta, |report| report.needs.contains(id));
    let backups = meta.backups_needing(id);
    let state = if meta.key_files.current.as_ref() == Some(id) {
        KeyState::Current
    } else if is_last_in_a_file(meta, id) && !meta.key_files.former.contains(id) {
        KeyState::Pending
    } else if !nodes.is_empty() || (meta.backup.running().is_some() && is_in_a_file(meta, id)) {
        // A running job may be reading a backup with this key, or about to finish one.
        KeyState::InUse
    } else if backups > 0 {
        KeyState::BackupsOnly
    } else if !meta.key_files.former.contains(id) {
        KeyState::Foreign
    } else {
        KeyState::Unused
    };
    EncryptionKey { id: id.clone(), state, nodes, backups }
}

/// Returns a sentence for each key that the operator has to keep, add or remove.
pub(super) fn notes(meta: &MetaState) -> Vec<String> {
    let keys = keys(meta);
    let is_returning = |key: &&EncryptionKey| meta.key_files.former.contains(&key.id) && is_last_in_a_file(meta, &key.id);
    let refusal =
        |key: &EncryptionKey| format!("The key {} is the last in a key file, but the cluster never returns to a former key.", key.id);
    keys.iter().filter_map(|key| note(meta, key)).chain(keys.iter().filter(is_returning).map(refusal)).collect()
}

fn note(meta: &MetaState, key: &EncryptionKey) -> Option<String> {
    let id = &key.id;
    let is_listed = is_in_a_file(meta, id);
    let removal = if is_listed { "Remove it from the key file, but keep a copy" } else { "Keep it" };
    Some(match key.state {
        KeyState::Pending => {
            let missing = nodes_where(meta, |report| report.keys.last() != Some(id));
            format!("The cluster switches to the key {id} once that is the last in the key file of {}.", named("node", &missing))
        }
        KeyState::InUse if key.nodes.is_empty() => format!("Keep the key {id} in the key file until the running backup job has ended."),
        KeyState::InUse => {
            format!("The key {id} is being replaced. Keep it in the key file: it is needed on {}.", named("node", &key.nodes))
        }
        KeyState::BackupsOnly => format!("No node needs the key {id}. {removal} for {} of this cluster.", counted(key.backups, "backup")),
        KeyState::Foreign => format!(
            "No node needs the key {id}, and this cluster has never used it. Remove it from the key file when you have restored the backups that \
             need it, and keep a copy as long as those."
        ),
        KeyState::Unused if is_listed => format!(
            "No node and no backup of this cluster needs the key {id}. Remove it from the key file. It can then be destroyed, unless another \
             cluster or its backups have it too."
        ),
        KeyState::Current | KeyState::Unused | KeyState::Unknown => return None,
    })
}
