//! Opens the cold store, checks that it is the cluster's, and paces the transfers.
//!
//! ```text
//! ID/store                  the store ID, written once, before the meta group records it
//! ID/owner                  the newest token
//! ID/conflict               present once two clusters have used the folder
//! ID/SHARD/STEM.directory   a day object, with its segments STEM.0, STEM.1, ...
//! ```

use super::ColdError;
use crate::{StorageHandle, metrics};
use futures::future::BoxFuture;
use objects::Store;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// How long a successful check of the store ID is relied on.
const CHECK_LIFETIME: Duration = Duration::from_secs(60);
/// How long one operation is retried. Queries wait for it, and background work starts again anyway.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// The open store and its last check.
#[derive(Debug, Default)]
pub(super) struct Connection {
    opened: Mutex<Option<Store>>,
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
            Some(found) if found == store_id => Ok(store),
            _ => Err(ColdError::WrongStore { object: object.clone() }),
        }
    };
    let checked: Result<Store, ColdError> = checked.await;
    let outcome = checked.as_ref().map(drop).map_err(Clone::clone);
    *node.cold().connection.checked.lock() = Some(Check { store_id, at, outcome });
    checked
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
    let config = &node.config().cold.store;
    let store = Box::pin(Store::open(config.clone(), config.timeout.min(RETRY_PERIOD), metrics::count_cold_uploaded)).await?;
    let store = store.ok_or_else(|| ColdError::NotConfigured { node: node.config().node.name.clone() })?;
    *node.cold().connection.opened.lock() = Some(store.clone());
    Ok(store)
}

/// Reads a short object. `None` if it does not exist.
pub(super) async fn read_text(store: &Store, name: &str) -> Result<Option<String>, ColdError> {
    match store.get(name).await {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.is_missing() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn store_id(node: &StorageHandle) -> Result<String, ColdError> {
    node.meta().get().cold.as_ref().map(|cold| cold.store_id.clone()).ok_or(ColdError::NotAdopted)
}

pub(super) fn id_object(store_id: &str) -> String {
    format!("{store_id}/store")
}

pub(super) fn shard_folder(store_id: &str, shard: u64) -> String {
    format!("{store_id}/{shard}")
}

/// Waits until `bytes` more fit into `--cold.rate`, which all background transfers of the node share.
pub(super) async fn pace(node: &StorageHandle, bytes: u64) {
    let rate = node.config().cold.rate;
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
