//! Opens the cold store, checks that it is the cluster's, and paces the transfers.
//!
//! ```text
//! ID/store                  the store ID, written before the meta group records it, and again if it is lost
//! ID/owner                  the newest token
//! ID/shards                 the workspace of each shard, for an import after the loss of the cluster
//! ID/conflict               present once two clusters have used the folder
//! ID/SHARD/STEM.directory   a day object, with its segments STEM.0, STEM.1, ...
//! ```

use super::{ColdError, health};
use crate::{StorageHandle, metrics};
use base::task;
use futures::future::BoxFuture;
use objects::Store;
use objects::format::day::directory_hash;
use objects::format::names;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a successful check of the store ID is relied on.
const CHECK_LIFETIME: Duration = Duration::from_secs(60);
/// How long one operation is retried. Queries wait for it, and background work starts again anyway.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
/// Objects that are looked for in a store that lacks the ID.
const WITNESSES_MAX: usize = 3;

/// The open store and its last check.
#[derive(Debug, Default)]
pub(super) struct Connection {
    opened: Mutex<Option<Store>>,
    /// The hash of the files that were read to open it.
    files_hash: Mutex<Option<[u8; 32]>>,
    checked: Mutex<Option<Check>>,
    /// When the transfers so far would end at the configured rate.
    paced_until: Mutex<Option<Instant>>,
}

impl super::ColdTier {
    /// Makes this node use `store` in place of the one that `--cold.url` names. For simulations.
    pub fn intercept(&self, store: Store) {
        *self.connection.opened.lock() = Some(store);
    }
}

/// The outcome of a check of the store ID.
#[derive(Clone, Debug)]
pub(super) struct Check {
    pub(super) store_id: String,
    pub(super) at: Instant,
    pub(super) outcome: Result<(), ColdError>,
}

/// Returns the root of the cold store, after checking that it holds the cluster's store ID. A successful check is remembered for a minute.
///
/// # Errors
/// The node has no store, or the store is another one or does not answer.
pub fn store(node: &StorageHandle) -> BoxFuture<'_, Result<Store, ColdError>> {
    Box::pin(async move {
        match last_check(node) {
            Some(Check { at, outcome: Ok(()), .. }) if at.elapsed() < CHECK_LIFETIME => open(node).await,
            _ => check(node).await,
        }
    })
}

/// As [`store`], with a new check.
pub(super) async fn check(node: &StorageHandle) -> Result<Store, ColdError> {
    Box::pin(reopen_after_rotation(node)).await;
    let opened = open(node).await;
    let store_id = match (store_id(node), &opened) {
        (Ok(store_id), _) => store_id,
        (Err(error), Ok(_)) => return Err(error),
        (Err(_), Err(_)) => return opened,
    };
    let (at, object) = (Instant::now(), id_object(&store_id));
    let checked = async {
        let store = opened?;
        match read_text(&store, &object).await? {
            Some(found) if found.trim() == store_id => Ok(store),
            _ if Box::pin(restore_id(node, &store, &store_id)).await? => Ok(store),
            _ => Err(ColdError::WrongStore { object: object.clone() }),
        }
    };
    let checked: Result<Store, ColdError> = checked.await;
    let outcome = checked.as_ref().map(drop).map_err(Clone::clone);
    *node.cold().connection.checked.lock() = Some(Check { store_id, at, outcome });
    checked
}

/// Returns whether a store without the ID is the cluster's all the same, as after a lifecycle rule has removed that object. It then writes
/// the ID again, if it may.
///
/// Only the object of a cold day proves this. The token does not: a write to a folder that was just unmounted creates it there.
async fn restore_id(node: &StorageHandle, store: &Store, store_id: &str) -> Result<bool, ColdError> {
    let newest: Vec<_> =
        node.shards().all().iter().filter_map(|local| local.shard.cold().days.values().next_back().cloned()).take(WITNESSES_MAX).collect();
    for cold in newest {
        match store.get(&names::directory(&cold.object.stem)).await {
            Ok(stored) if directory_hash(&stored) != cold.object.hash => continue,
            Err(error) if !error.is_damage() => return Err(error.into()),
            Err(error) if !error.is_archived() => continue,
            _ => {}
        }
        if health::check_writable(node).is_ok() {
            match store.put(&id_object(store_id), store_id.into()).await {
                Ok(_) => tracing::warn!(folder = store_id, "the cold store had lost the object with its ID; check its lifecycle rules"),
                Err(error) => tracing::warn!(%error, "cannot write the lost ID of the cold store again"),
            }
        }
        return Ok(true);
    }
    Ok(false)
}

/// Opens the store again if a key or CA file has changed, because these are read only then. An unusable file changes nothing.
pub(super) async fn reopen_after_rotation(node: &StorageHandle) {
    let (config, connection) = (&node.cluster().config().cold.store, &node.cold().connection);
    let paths: Vec<_> = config.gcs_key_file.iter().chain(&config.ca_file).cloned().collect();
    if paths.is_empty() {
        return;
    }
    let read = move || paths.iter().map(|path| base::config::read_text(path).ok()).collect::<Option<String>>();
    let Ok(Some(contents)) = task::blocking(read).await else { return };
    let hash = Some(directory_hash(contents.as_bytes()));
    if *connection.files_hash.lock() != hash {
        match connect(node).await {
            Ok(_) => *connection.files_hash.lock() = hash,
            Err(error) => tracing::warn!(%error, "cannot use the changed files of the cold store"),
        }
    }
}

/// The last check of the current store ID.
pub(super) fn last_check(node: &StorageHandle) -> Option<Check> {
    let store_id = store_id(node).ok()?;
    node.cold().connection.checked.lock().clone().filter(|check| check.store_id == store_id)
}

/// Opens the configured store, whichever it is.
pub(super) async fn open(node: &StorageHandle) -> Result<Store, ColdError> {
    if let Some(store) = node.cold().connection.opened.lock().clone() {
        return Ok(store);
    }
    connect(node).await
}

async fn connect(node: &StorageHandle) -> Result<Store, ColdError> {
    let config = &node.cluster().config().cold.store;
    let store = Box::pin(Store::open(config.clone(), config.timeout.min(RETRY_PERIOD), metrics::count_cold_uploaded)).await?;
    let store = store.ok_or_else(|| ColdError::NotConfigured { node: node.cluster().config().node.name.clone() })?;
    *node.cold().connection.opened.lock() = Some(store.clone());
    Ok(store)
}

/// Reads a short object. `None` if it does not exist or is archived, so that it is written again.
pub(super) async fn read_text(store: &Store, name: &str) -> Result<Option<String>, ColdError> {
    match store.get(name).await {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.is_missing() || error.is_archived() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Writes the workspace of each shard, which the names of the objects do not have. Does nothing unless this node may write.
pub(super) async fn write_shards(node: &StorageHandle) -> Result<(), ColdError> {
    if health::check_writable(node).is_err() {
        return Ok(());
    }
    let meta = node.cluster().meta().get();
    let shards: BTreeMap<u64, &str> =
        meta.workspaces.values().flat_map(|one| one.all_shards().into_iter().map(move |shard| (shard, one.id.as_str()))).collect();
    let (name, json) = (format!("{}/{}", store_id(node)?, names::SHARDS), serde_json::to_vec(&shards).map_err(ColdError::unavailable)?);
    store(node).await?.put(&name, json).await?;
    Ok(())
}

pub(super) fn store_id(node: &StorageHandle) -> Result<String, ColdError> {
    node.cluster().meta().get().cold.as_ref().map(|cold| cold.store_id.clone()).ok_or(ColdError::NotAdopted)
}

pub(super) fn id_object(store_id: &str) -> String {
    format!("{store_id}/store")
}

pub(super) fn shard_folder(store_id: &str, shard: u64) -> String {
    format!("{store_id}/{shard}")
}

/// Waits until `bytes` more fit into `--cold.rate`, which all background transfers of the node share.
pub(super) async fn pace(node: &StorageHandle, bytes: u64) {
    let rate = node.cluster().config().cold.rate;
    if rate == 0 || bytes == 0 {
        return;
    }
    let until = {
        let (mut paced, now) = (node.cold().connection.paced_until.lock(), Instant::now());
        let until = paced.map_or(now, |until| until.max(now)) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        *paced.insert(until)
    };
    tokio::time::sleep_until(until).await;
}
