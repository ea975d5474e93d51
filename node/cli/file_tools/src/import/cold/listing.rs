//! Finds the day objects of a cold store by their names, because the references to them were lost with the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use objects::Store;
use objects::format::names;
use tsdb::shard::DayVersion;

use crate::transfer::TransferError;

/// Day objects that one source may have.
const OBJECTS_MAX: usize = 2_000_000;

/// A day object, which may be incomplete or no longer in use.
#[derive(Clone, Debug, Hash)]
pub(super) struct Object {
    /// Relative to the source.
    pub(super) stem: String,
    /// The stem that the cluster gave it, to which its checksums are bound.
    pub(super) original_stem: String,
    pub(super) day: i64,
    /// The log index and the time of its version.
    pub(super) version: (u64, i64),
    pub(super) bytes: u64,
    pub(super) has_directory: bool,
}

/// The contents of one cluster's folder.
#[derive(Debug)]
pub(super) struct Listing {
    /// The objects of each shard, by day.
    pub(super) shards: BTreeMap<u64, Vec<Object>>,
    /// The workspace of each shard. It is empty for the folder of one shard, and if the cluster did not write it.
    pub(super) workspaces: BTreeMap<u64, String>,
}

/// Whether a directory is a cold store, the folder of a cluster in it, or the folder of a shard.
pub(super) fn is_cold(directory: &Path, depth: usize) -> bool {
    std::fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        let may_be_folder = depth > 0 && (names::is_hex(&name, 32) || name.parse::<u64>().is_ok());
        names::own_stem_of(&name).and_then(names::version_of).is_some() || (may_be_folder && is_cold(&entry.path(), depth - 1))
    })
}

/// Splits a path before its last component.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

impl Listing {
    /// Lists `store`, which is at `url`. That has no slash at its end.
    pub(super) async fn read(store: &Store, url: &str) -> Result<Self, TransferError> {
        let (mut files, mut found) = (store.list(""), BTreeMap::<String, Object>::new());
        while let Some((name, bytes)) = files.next().await? {
            let Some(stem) = names::own_stem_of(&name).filter(|stem| name != names::damage_marker(stem) && stem.split('/').count() <= 3)
            else {
                continue;
            };
            let Some((day, DayVersion { index, time_ms })) = names::version_of(stem) else { continue };
            let (original_stem, day, version) = (format!("{url}/{stem}"), i64::from(day.0), (index, time_ms));
            let object = found.entry(stem.to_owned()).or_insert(Object {
                stem: stem.to_owned(),
                original_stem,
                day,
                version,
                bytes: 0,
                has_directory: false,
            });
            object.bytes += bytes;
            object.has_directory |= name == names::directory(stem);
            if found.len() > OBJECTS_MAX {
                return Err(TransferError::TooManyObjects { url: url.to_owned(), limit: OBJECTS_MAX });
            }
        }
        let shard_of = |object: &Object| split(split(&object.original_stem).0).1.parse::<u64>().ok();
        found.retain(|_, object| shard_of(object).is_some());
        let folders: BTreeSet<String> = found.values().map(|object| split(split(&object.original_stem).0).0.to_owned()).collect();
        if folders.len() > 1 {
            return Err(TransferError::SeveralClusters { url: url.to_owned(), folders: folders.into_iter().collect() });
        }
        let folder = folders.first().ok_or_else(|| TransferError::NoColdDays { url: url.to_owned() })?;
        let (mut store_id, mut workspaces) = (split(folder).1.to_owned(), BTreeMap::new());
        // The folder of a shard lies below that of the cluster, so its other objects are out of reach.
        if let Some(relative) = folder.strip_prefix(url) {
            let name = |file: &str| format!("{relative}/{file}").trim_start_matches('/').to_owned();
            // A copy of the folder can have another name.
            if !names::is_hex(&store_id, 32) {
                String::from_utf8_lossy(&store.get(&name("store")).await?).trim().clone_into(&mut store_id);
            }
            workspaces = match store.get(&name(names::SHARDS)).await {
                Err(error) if !error.is_damage() => return Err(error.into()),
                read => read.ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default(),
            };
        }
        let mut shards = BTreeMap::<u64, Vec<Object>>::new();
        for object in found.into_values() {
            let Some(shard) = shard_of(&object) else { continue };
            let original_stem = format!("{store_id}/{shard}/{}", split(&object.stem).1);
            shards.entry(shard).or_default().push(Object { original_stem, ..object });
        }
        Ok(Self { shards, workspaces })
    }
}

/// Divides the objects of one shard and day. Returns the copies of each version to import, and the incomplete objects that nothing replaces.
///
/// A recovery can set back the log index, and a wrong clock the time. So a version replaces another only if it is earlier in neither.
pub(super) fn newest(objects: &[Object]) -> (Vec<Vec<Object>>, Vec<&Object>) {
    let complete = || objects.iter().filter(|object| object.has_directory);
    let covers = |new: &Object, old: &Object| new.version.0 >= old.version.0 && new.version.1 >= old.version.1;
    let mut versions = BTreeMap::<(u64, i64), Vec<Object>>::new();
    for object in complete().filter(|old| !complete().any(|new| new.version != old.version && covers(new, old))) {
        versions.entry(object.version).or_default().push(object.clone());
    }
    (versions.into_values().collect(), objects.iter().filter(|old| !complete().any(|new| covers(new, old))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_object_that_is_newer_in_index_and_time_replaces_another() {
        let object = |(stem, version, has_directory): (&str, (u64, i64), bool)| Object {
            stem: stem.to_owned(),
            original_stem: String::new(),
            day: 0,
            version,
            bytes: 0,
            has_directory,
        };
        let objects = [
            ("replaced", (1, 1), true),
            ("abandoned", (5, 5), false),
            ("current", (5, 5), true),
            ("rewritten", (5, 5), true),
            ("recovered", (3, 7), true),
            ("unfinished", (9, 9), false),
        ]
        .map(object);
        let (versions, incomplete) = newest(&objects);
        let stems: Vec<Vec<&str>> = versions.iter().map(|copies| copies.iter().map(|one| one.stem.as_str()).collect()).collect();
        assert_eq!(stems, [vec!["recovered"], vec!["current", "rewritten"]]);
        assert_eq!(incomplete.iter().map(|one| one.stem.as_str()).collect::<Vec<_>>(), ["unfinished"]);
    }
}
