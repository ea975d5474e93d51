//! Finds the backups in a store, and reads the objects of one.

use crate::error::{BackupError, Result};
use crate::format::documents::{Manifest, Settings, WorkspaceEntry};
use crate::format::names;
use crate::store::{self, Store};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use meta::state::WorkspaceRecord;
use model::seal::DataKey;
use objects::format::envelope::Keys;
use std::collections::BTreeSet;
use storage::StorageHandle;

/// Stands for the backups of a cluster whose folder cannot be listed.
pub const UNLISTED: &str = "-";
const ADD_KEY: &str = "put that on the first line of the --storage.encryption-key-file of all nodes, and restart them";
const MANIFESTS_AT_ONCE: usize = 16;

/// A manifest in the store.
#[derive(Debug)]
pub struct Listed {
    /// The ID of the cluster that made the backup.
    pub cluster: String,
    /// The backup's ID.
    pub id: String,
    /// The manifest, or why it cannot be read.
    pub manifest: Result<Manifest>,
}

/// The IDs that one cluster's backups may have. Only reading a manifest shows whether its backup exists.
///
/// A listing can omit objects, so this lists both the manifests and the folders of backups.
pub(crate) async fn ids(of_cluster: &Store) -> Result<BTreeSet<String>> {
    let (mut objects, mut ids) = (of_cluster.list(names::MANIFESTS), BTreeSet::new());
    while let Some((name, _)) = objects.next().await? {
        ids.extend(name.split_once('/').map(|(_, id)| id.to_owned()));
    }
    ids.extend(of_cluster.within(names::BACKUPS).folders().await?);
    ids.retain(|id| names::is_job_id(id));
    Ok(ids)
}

pub(crate) async fn manifest(of_cluster: &Store, id: &str) -> Result<Manifest> {
    Ok(of_cluster.document(&Keys::default(), &names::manifest(id)).await?)
}

/// Reads manifests, and leaves out those that do not exist.
pub(crate) async fn manifests(of_cluster: &Store, ids: BTreeSet<String>) -> Vec<(String, Result<Manifest>)> {
    let read = |id: String| async move { (id.clone(), manifest(of_cluster, &id).await) }.boxed();
    let reads: Vec<_> = ids.into_iter().map(read).collect();
    let mut found: Vec<_> = futures::stream::iter(reads).buffered(MANIFESTS_AT_ONCE).collect().await;
    found.retain(|(_, manifest)| !manifest.as_ref().is_err_and(BackupError::is_missing));
    found
}

/// The backups of all clusters, oldest first. A cluster whose folder cannot be listed has one entry, with the ID [`UNLISTED`].
///
/// # Errors
/// The store cannot be read.
pub fn list(store: &Store) -> BoxFuture<'_, Result<Vec<Listed>>> {
    Box::pin(async move {
        let mut listed = Vec::new();
        for cluster in store.folders().await? {
            let of_cluster = store.within(&cluster);
            let found = match ids(&of_cluster).await {
                Ok(ids) => manifests(&of_cluster, ids).await,
                Err(error) if names::is_cluster_id(&cluster) => vec![(UNLISTED.to_owned(), Err(error))],
                // Such as `lost+found`.
                Err(_) => continue,
            };
            listed.extend(found.into_iter().map(|(id, manifest)| Listed { cluster: cluster.clone(), id, manifest }));
        }
        // An ID begins with the second of the backup's start. Within a second, an unreadable backup counts as the newest, so that it is not skipped.
        let key = |one: &Listed| {
            (one.id.split('-').next().map(str::to_owned), one.manifest.as_ref().map_or(i64::MAX, |manifest| manifest.started_ms))
        };
        listed.sort_by_cached_key(key);
        Ok(listed)
    })
}

/// The ID of the cluster that made backup `id`.
///
/// # Errors
/// The store cannot be read, or has no such backup.
pub async fn cluster_of(store: &Store, id: &str) -> Result<String> {
    let mut error = BackupError::NotFound { what: format!("backup {id}") };
    for cluster in store.folders().await? {
        match exists(store, &cluster, id).await {
            Ok(true) => return Ok(cluster),
            Err(unreadable) if names::is_cluster_id(&cluster) => error = unreadable,
            _ => {}
        }
    }
    Err(error)
}

/// Whether the folder of `cluster` has the manifest of backup `id`, which may be damaged.
///
/// # Errors
/// The store cannot read it.
pub async fn exists(store: &Store, cluster: &str, id: &str) -> Result<bool> {
    if !names::is_job_id(id) {
        return Ok(false);
    }
    match store.within(cluster).get(&names::manifest(id)).await {
        Err(error) if error.is_damage() => Ok(!error.is_missing()),
        read => Ok(read.map(|_| true)?),
    }
}

/// What a backup's key is wrapped for.
pub(crate) fn key_purpose(id: &str) -> String {
    format!("backup {id}")
}

/// The data keys of a workspace. An external key provider is asked if the workspace has one.
pub(crate) async fn workspace_keys(node: &StorageHandle, record: &WorkspaceRecord) -> Result<Keys> {
    if record.wrapped_key.is_none() {
        return Ok(Keys::default());
    }
    let keys = Box::pin(node.keys().open_keys(record)).await;
    keys.map(Keys::new).map_err(|error| BackupError::Key { owner: format!("workspace {}", record.id), cause: error.to_string() })
}

/// The data keys that a workspace has in this cluster, or had in the backup `id`.
///
/// # Errors
/// There is no such workspace or backup, or a key cannot be unwrapped.
pub fn data_keys<'a>(node: &'a StorageHandle, workspace: &'a str, id: Option<&'a str>) -> BoxFuture<'a, Result<Keys>> {
    Box::pin(async move {
        let not_found = |place: &str| BackupError::NotFound { what: format!("workspace {workspace} in {place}") };
        let Some(id) = id else {
            let meta = Box::pin(cluster::meta_client::newest(node.cluster())).await.map_err(BackupError::unavailable)?;
            return workspace_keys(node, meta.workspaces.get(workspace).ok_or_else(|| not_found("this cluster"))?).await;
        };
        let archive = Archive::open(node, &store::open(node.cluster()).await?, id).await?;
        let entry =
            archive.manifest.workspaces.iter().find(|entry| entry.id == workspace).ok_or_else(|| not_found(&format!("backup {id}")))?;
        workspace_keys(node, &archive.settings(entry).await?.record).await
    })
}

/// An open backup.
#[derive(Debug)]
pub(crate) struct Archive {
    /// The folder of the backup's cluster.
    pub(crate) store: Store,
    pub(crate) manifest: Manifest,
    /// Opens settings and identities.
    pub(crate) keys: Keys,
}

impl Archive {
    pub(crate) async fn open(node: &StorageHandle, store: &Store, id: &str) -> Result<Self> {
        let store = store.within(&cluster_of(store, id).await?);
        let manifest = manifest(&store, id).await?;
        let own_keys = node.keys().ids();
        if let Some(missing) = manifest.key_ids.iter().find(|id| !own_keys.contains(id)) {
            let cause = format!("it needs the key {missing}; {ADD_KEY}");
            return Err(BackupError::Key { owner: format!("backup {id}"), cause });
        }
        let unwrap = |wrapped: &String| {
            let key = hex::decode(wrapped).ok().and_then(|wrapped| node.keys().open_secret(&key_purpose(id), &wrapped));
            key.and_then(|key| key.try_into().ok()).map(DataKey::new).ok_or_else(|| BackupError::Key {
                owner: format!("backup {id}"),
                cause: format!("it needs the key of the cluster that made it; {ADD_KEY}"),
            })
        };
        let keys = Keys::new(manifest.wrapped_key.iter().map(unwrap).collect::<Result<_>>()?);
        Ok(Self { store, manifest, keys })
    }

    pub(crate) async fn settings(&self, entry: &WorkspaceEntry) -> Result<Settings> {
        Ok(self.store.document(&self.keys, &entry.settings).await?)
    }
}
