//! What a cluster may not do while it may be a copy of another, with which it would share its object stores, targets and receivers.
//!
//! A node takes [restrictions](Restriction) when it starts at another address or under other names, or when it is [cloned](create_clone).
//! It drops each one that a peer does not have. One unchanged node therefore shows that the others have only moved, and an operator's
//! decision on one node reaches all, also those that are down at the time. This needs no quorum.

mod offline;

pub use offline::{CloneError, Cloned, create_clone, remove_duplicate_mark};

use crate::ClusterHandle;
use crate::identity::{IdentityError, Membership, is_recovery_pending, read_json, replace_json};
use crate::meta_client::propose;
use base::config::Config;
use base::task;
use futures::future::BoxFuture;
use meta::{MetaCommand, MetaState};
use model::StoreId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

const FILE: &str = "place.json";
const PAUSE: Duration = Duration::from_millis(250);
/// How long the reachable nodes may take to learn of an operator's decision.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a cluster that may be a copy deletes nothing, and how that ends.
pub const UNCONFIRMED: &str = "all nodes have new addresses or names, so this cluster may be a copy, and it deletes nothing in its object \
     stores and moves no day to the cold store; if the cluster has only moved, run `flotilla ctl confirm-original`";

/// Something that a node may not do. The numbers are bits in ping replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restriction {
    /// Its address or one of its names has changed. It deletes nothing in an object store, and writes no cold day.
    Moved = 1,
    /// Its cluster name has changed. It makes no scheduled backups, which would displace those of an original.
    Renamed = 2,
    /// The folder in the cold store is that of its original. It only reads it.
    SharedColdFolder = 4,
    /// It neither scrapes nor sends notifications.
    Paused = 8,
}

impl Restriction {
    const ALL: [Self; 4] = [Self::Moved, Self::Renamed, Self::SharedColdFolder, Self::Paused];
}

fn bits<'a>(restrictions: impl IntoIterator<Item = &'a Restriction>) -> u32 {
    restrictions.into_iter().fold(0, |bits, restriction| bits | *restriction as u32)
}

/// Where a node runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Place {
    address: String,
    node_name: String,
    cluster_name: String,
}

impl Place {
    fn of(config: &Config) -> Self {
        // A free port that stands in for the default one is no move.
        let default = config.replacement.as_ref().and_then(|replacement| replacement.default_rpc_address.as_ref());
        let address = default.unwrap_or(&config.rpc.advertise_address).to_string();
        Self { address, node_name: config.node.name.clone(), cluster_name: config.cluster.name.clone() }
    }
}

/// The contents of [`FILE`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    /// Where the node started last. `None` if it may start anywhere.
    place: Option<Place>,
    restrictions: BTreeSet<Restriction>,
    /// The name with which `ctl clone create` has made it a clone.
    clone_name: Option<String>,
}

impl Stored {
    fn read(data: &Path) -> Result<Option<Self>, IdentityError> {
        read_json(data, FILE)
    }

    fn write(&self, data: &Path) -> Result<(), IdentityError> {
        replace_json(data, FILE, self).map_err(|source| IdentityError::Io { path: data.join(FILE), source })
    }

    fn moved_to(mut self, place: Place) -> Self {
        if let Some(former) = self.place.as_ref().filter(|former| **former != place) {
            self.restrictions.insert(Restriction::Moved);
            self.restrictions.extend((former.cluster_name != place.cluster_name).then_some(Restriction::Renamed));
        }
        Self { place: Some(place), ..self }
    }
}

/// The restrictions of this node.
#[derive(Debug)]
pub struct Copies {
    data: PathBuf,
    /// What the file has, or is about to have. Locked while it is written.
    stored: Mutex<Stored>,
    is_clone: bool,
    /// The current restrictions. They only decrease while the process runs.
    bits: watch::Sender<u32>,
    /// Whether the former place is yet to be read from the meta state, because an older version has not recorded it.
    is_unsettled: AtomicBool,
    /// The restrictions in the last reply of each other store.
    reported: Mutex<BTreeMap<StoreId, u32>>,
}

impl Copies {
    /// Records the place of a node that has just founded or joined a cluster. One that joins takes the restrictions of its peers, by
    /// starting with all of them. Blocks.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn begin(config: &Config, membership: &Membership) -> Result<(), IdentityError> {
        let restrictions = Restriction::ALL.into_iter().filter(|_| membership.founders.is_empty()).collect();
        Stored { place: Some(Place::of(config)), restrictions, clone_name: None }.write(&config.node.data)
    }

    /// Compares the place of this start with the last one, and records it. Blocks.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn open(config: &Config) -> Result<Self, IdentityError> {
        Self::open_at(&config.node.data, Place::of(config))
    }

    fn open_at(data: &Path, place: Place) -> Result<Self, IdentityError> {
        let found = Stored::read(data)?;
        let unknown = || Stored { restrictions: BTreeSet::from([Restriction::Moved, Restriction::Renamed]), ..Stored::default() };
        let stored = found.clone().unwrap_or_else(unknown).moved_to(place);
        if found.as_ref().is_some_and(|found| *found != stored) {
            stored.write(data)?;
        }
        Ok(Self {
            data: data.to_owned(),
            is_clone: stored.clone_name.is_some(),
            bits: watch::Sender::new(bits(&stored.restrictions)),
            stored: Mutex::new(stored),
            is_unsettled: AtomicBool::new(found.is_none()),
            reported: Mutex::default(),
        })
    }

    /// Whether this node has the restriction.
    #[must_use]
    pub fn has(&self, restriction: Restriction) -> bool {
        self.bits() & restriction as u32 != 0
    }

    /// The restrictions, for a ping reply.
    #[must_use]
    pub fn bits(&self) -> u32 {
        *self.bits.borrow()
    }

    /// Waits until this node may scrape and send notifications. It then may for as long as it runs.
    pub async fn unpaused(&self) {
        let mut changes = self.bits.subscribe();
        // The sender lives as long as `self`.
        let _is_open = changes.wait_for(|bits| bits & Restriction::Paused as u32 == 0).await.is_ok();
    }

    pub(crate) fn is_clone(&self) -> bool {
        self.is_clone
    }

    pub(crate) fn note_reply(&self, store: StoreId, bits: u32) {
        self.reported.lock().insert(store, bits);
        self.keep_only(bits);
    }

    /// Returns whether a restriction has ended.
    fn keep_only(&self, kept: u32) -> bool {
        self.bits.send_if_modified(|bits| {
            let before = *bits;
            *bits &= kept;
            *bits != before
        })
    }

    /// Writes the current restrictions. Blocks.
    fn save(&self) -> Result<(), IdentityError> {
        let mut stored = self.stored.lock();
        stored.restrictions.retain(|restriction| self.has(*restriction));
        stored.write(&self.data)
    }
}

/// Returns `None` if the node starts where it did last. Otherwise returns the addresses that it may have had.
pub(crate) fn former_addresses(config: &Config, membership: &Membership) -> Result<Option<Vec<String>>, IdentityError> {
    Ok(match Stored::read(&config.node.data)? {
        Some(stored) => stored.place.filter(|former| *former != Place::of(config)).map(|former| vec![former.address]),
        None => Some(membership.founders.keys().cloned().collect()),
    })
}

/// Whether the meta state has this node's cluster ID. Until it has, a clone or a recovered node would use the backups of its original.
#[must_use]
pub fn has_own_id(node: &ClusterHandle) -> bool {
    node.meta().get().cluster_id == Some(node.cluster_id())
}

/// Whether this node may delete from an object store.
#[must_use]
pub fn may_delete(node: &ClusterHandle) -> bool {
    !node.copies().has(Restriction::Moved) && has_own_id(node)
}

/// Why a decision has not reached the whole cluster.
#[derive(Debug, thiserror::Error)]
pub enum LiftError {
    /// This node's file.
    #[error(transparent)]
    File(#[from] IdentityError),
    /// This node is stopping.
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
    /// A reachable node has not learned of it.
    #[error("not all nodes have learned of it yet; repeat the request")]
    NotSpread,
}

async fn save(node: &Arc<ClusterHandle>) -> Result<(), LiftError> {
    let node = Arc::clone(node);
    Ok(task::blocking(move || node.copies().save()).await??)
}

/// Ends restrictions in the whole cluster, and returns whether this node had any of them. When it returns, that is durable on this node,
/// and in effect on all reachable ones.
///
/// # Errors
/// See [`LiftError`].
pub fn lift<'a>(node: &'a Arc<ClusterHandle>, restrictions: &[Restriction]) -> BoxFuture<'a, Result<bool, LiftError>> {
    let lifted = bits(restrictions);
    Box::pin(async move {
        let is_changed = node.copies().keep_only(!lifted);
        save(node).await?;
        let is_behind =
            || node.copies().reported.lock().iter().any(|(store, bits)| bits & lifted != 0 && node.health().is_reachable(*store));
        let spread = async {
            while is_behind() {
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::time::timeout(SPREAD_TIMEOUT, spread).await.map(|()| is_changed).map_err(|_| LiftError::NotSpread)
    })
}

/// At the first start after an upgrade, compares this node's place with its record in `meta`. Call it before the node registers.
pub fn settle<'a>(node: &'a Arc<ClusterHandle>, meta: &'a MetaState) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        if !node.copies().is_unsettled.load(Ordering::Relaxed) {
            return;
        }
        let (place, record) = (Place::of(node.config()), meta.stores.get(&node.store_id().0));
        let has_moved = record.is_some_and(|record| record.report.rpc_address != place.address || record.report.name != place.node_name);
        node.copies().keep_only(if has_moved { Restriction::Moved as u32 } else { 0 });
        node.copies().is_unsettled.store(false, Ordering::Relaxed);
        save_or_log(node).await;
    })
}

async fn save_or_log(node: &Arc<ClusterHandle>) {
    if let Err(error) = save(node).await {
        tracing::error!(%error, "cannot record the place of this node");
    }
}

/// Stores the end of restrictions, and gives the meta group of a clone its ID. Runs until dropped.
pub fn run(node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
    let mut changes = node.copies().bits.subscribe();
    Box::pin(async move {
        let store = async {
            while changes.changed().await.is_ok() {
                save_or_log(&node).await;
            }
        };
        tokio::join!(store, separate(&node));
    })
}

async fn separate(node: &ClusterHandle) {
    // A recovery sets the ID itself, and would take one that is set already for its own earlier attempt.
    while node.copies().is_clone() && !has_own_id(node) && !is_recovery_pending(&node.config().node.data) {
        if node.meta().get().is_at_floor()
            && let Err(error) = propose(node, MetaCommand::SeparateClone { cluster_id: node.cluster_id() }).await
        {
            tracing::debug!(%error, "cannot give the clone its ID yet");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the warnings for the cluster status.
#[must_use]
pub fn warnings(node: &ClusterHandle) -> Vec<String> {
    let (copies, config) = (node.copies(), node.config());
    let has_store = config.backup.store.location.is_some() || config.cold.store.location.is_some();
    let is_unconfirmed = has_store && copies.has(Restriction::Moved) && !copies.is_unsettled.load(Ordering::Relaxed);
    let warnings = [
        (is_unconfirmed, UNCONFIRMED),
        (
            copies.has(Restriction::Paused),
            "this cluster is a clone: it neither scrapes nor notifies until `flotilla ctl clone resume` is run",
        ),
    ];
    warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::Restriction::{Moved, Renamed};
    use super::*;

    #[test]
    fn a_new_place_restricts_a_node_across_restarts_until_a_peer_lacks_the_restriction() {
        let data = tempfile::tempdir().unwrap();
        let start = |address: &str, cluster_name: &str| {
            let place = Place { address: address.into(), node_name: "n".into(), cluster_name: cluster_name.into() };
            Copies::open_at(data.path(), place).unwrap()
        };
        assert!(start("a:1", "prod").has(Moved), "an older version has not recorded the place");
        Stored::default().write(data.path()).unwrap();
        assert_eq!([start("a:1", "prod").bits(), start("a:1", "prod").bits()], [0, 0]);
        assert_eq!([start("b:1", "prod").bits(), start("b:1", "prod").bits()], [bits(&[Moved]); 2]);
        let renamed = start("b:1", "test");
        let golden =
            r#"{"place":{"address":"b:1","node_name":"n","cluster_name":"test"},"restrictions":["moved","renamed"],"clone_name":null}"#;
        assert_eq!(std::fs::read_to_string(data.path().join(FILE)).unwrap().split_whitespace().collect::<String>(), golden);
        renamed.note_reply(StoreId(2), bits(&Restriction::ALL));
        assert_eq!(renamed.bits(), bits(&[Moved, Renamed]));
        renamed.note_reply(StoreId(3), 0);
        renamed.save().unwrap();
        assert_eq!(start("b:1", "test").bits(), 0);
    }
}
