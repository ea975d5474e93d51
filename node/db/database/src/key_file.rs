//! Rotates the key file. Every node runs the same loop:
//!
//! 1. It reports its keys. The meta group switches when all nodes have the same new key last.
//! 2. It encrypts with the cluster's current key.
//! 3. One node wraps again what the meta state holds under another key. A restore can add such data at any time.
//! 4. When the state has none left, it writes its checkpoints again, and reports that it needs only the current key.

use base::task;
use cluster::ClusterHandle;
use cluster::meta_client::{MetaError, newest, propose};
use control_groups::ControlReplicas;
use futures::future::BoxFuture;
use meta::keys::KeyCommand;
use meta::{MetaCommand, MetaState};
use model::ShardId;
use placement::PlacementHandle;
use placement::keys::change::{self, KeyChangeError};
use raft::{StateMachineError, WaitError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::keys::KeysError;
use tokio::time::Instant;
use tsdb::error::StoreError;

const ROUND: Duration = Duration::from_secs(1);
/// The time after a change of keys in which a request that has used the key before may still reach the meta group.
const SETTLE: Duration = Duration::from_secs(10);
/// The pause after a round that has failed.
const RETRY: Duration = Duration::from_secs(5);

/// Why a round has ended early.
#[derive(Debug, thiserror::Error)]
enum RotationError {
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error(transparent)]
    Keys(#[from] KeysError),
    #[error(transparent)]
    Rewrap(#[from] KeyChangeError),
    #[error(transparent)]
    Checkpoint(#[from] StateMachineError),
    #[error("log of the meta group: {0}")]
    Log(#[from] WaitError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}

struct Rotation {
    placement: Arc<PlacementHandle>,
    control_replicas: Arc<dyn ControlReplicas>,
    /// Whether the meta state is known to be newer than this node's start. An older one may name a former key as the current one.
    is_confirmed: bool,
    /// The revision of the meta state that `needed` describes.
    scanned_revision: Option<u64>,
    /// The keys that the meta state needs.
    needed: BTreeSet<String>,
    changed: Instant,
}

/// Runs until dropped, and ends at once without a key file.
pub(crate) fn run(placement: Arc<PlacementHandle>, control_replicas: Arc<dyn ControlReplicas>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let key_count = placement.storage().keys().ids().len();
        if key_count == 0 {
            return;
        }
        tracing::info!(keys = placement.storage().keys().ids().join(","), "the key file is loaded");
        let mut changes = placement.cluster().meta().watch();
        let mut rotation = Rotation {
            placement,
            control_replicas,
            is_confirmed: false,
            scanned_revision: None,
            needed: BTreeSet::new(),
            changed: Instant::now(),
        };
        loop {
            let meta = changes.newest();
            match if key_count > 1 { rotation.advance().await } else { rotation.report(&meta).await } {
                Ok(()) if key_count > 1 => tokio::time::sleep(ROUND).await,
                Ok(()) if changes.changed().await => {}
                Ok(()) => return,
                Err(RotationError::Meta(_)) => tokio::time::sleep(ROUND).await,
                Err(error) => {
                    tracing::warn!(%error, "the rotation of the key file is delayed");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    })
}

impl Rotation {
    fn cluster(&self) -> &Arc<ClusterHandle> {
        self.placement.cluster()
    }

    /// Repeats the report when a switch is due, which the removal of a store can cause.
    async fn report(&self, meta: &MetaState) -> Result<(), RotationError> {
        let store_id = self.cluster().store_id().0;
        let report = self.placement.storage().keys().report();
        let is_due = meta.key_files.stores.get(&store_id) != Some(&report) || meta.next_key().is_some();
        if is_due && meta.stores.contains_key(&store_id) {
            propose(self.cluster(), MetaCommand::Keys { command: KeyCommand::Report { store_id, report } }).await?;
        }
        Ok(())
    }

    async fn advance(&mut self) -> Result<(), RotationError> {
        let meta = if self.is_confirmed { self.cluster().meta().get() } else { newest(self.cluster()).await? };
        self.is_confirmed = true;
        let current = self.follow(&meta).await?;
        self.report(&meta).await?;
        let keys = self.placement.storage().keys();
        if keys.active_id() != current {
            return Ok(());
        }
        if self.needed.iter().any(|id| *id != current) {
            if self.rewraps(&meta) {
                change::rewrap_with_current_key(&self.placement, &meta).await?;
            }
        } else if keys.report().needs.len() > 1 && self.changed.elapsed() >= SETTLE && self.rewrite_checkpoints(&meta).await? {
            let storage = Arc::clone(self.placement.storage());
            task::blocking(move || storage.keys().release_previous(storage.cluster().store_id())).await??;
            tracing::info!(key = current, "this node needs only the current key of the key file");
        }
        Ok(())
    }

    /// Takes over the cluster's current key, and returns its ID.
    async fn follow(&mut self, meta: &Arc<MetaState>) -> Result<String, RotationError> {
        let storage = Arc::clone(self.placement.storage());
        if self.scanned_revision != Some(meta.revision) {
            let scanning = Arc::clone(&storage);
            let scanned = Arc::clone(meta);
            self.needed = task::blocking(move || scanning.keys().needed_by(&scanned)).await?;
            self.scanned_revision = Some(meta.revision);
        }
        let current = storage.keys().cluster_key_id(meta);
        let mut needed = self.needed.clone();
        // A snapshot of another node may have brought a checkpoint with any key.
        if storage.keys().seal.take_fallback_use() {
            needed.extend(storage.keys().ids());
        }
        let followed = current.clone();
        if task::blocking(move || storage.keys().follow(storage.cluster().store_id(), &followed, &needed)).await?? {
            self.changed = Instant::now();
        }
        Ok(current)
    }

    /// Whether this is the first reachable node that has all needed keys.
    fn rewraps(&self, meta: &MetaState) -> bool {
        let has_keys =
            |store: &u64| meta.key_files.stores.get(store).is_some_and(|report| self.needed.iter().all(|id| report.keys.contains(id)));
        let first =
            meta.stores.keys().copied().find(|store| has_keys(store) && self.cluster().health().is_reachable(model::StoreId(*store)));
        first == Some(self.cluster().store_id().0)
    }

    /// Writes the checkpoints that the cluster key encrypts, and erases their earlier pages. Returns whether only the current key is needed
    /// from now on.
    async fn rewrite_checkpoints(&self, meta: &MetaState) -> Result<bool, RotationError> {
        let storage = self.placement.storage();
        let stored = storage.db().shards().into_iter().filter(|stored| stored.workspace.as_str().is_empty());
        let mut shards: BTreeSet<ShardId> = stored.map(|stored| stored.shard).collect();
        for shard in &shards {
            let is_written = match *shard {
                ShardId::META => self.rewrite_meta_checkpoint(meta).await?,
                shard => self.control_replicas.rewrite_checkpoint(self.cluster(), shard).await,
            };
            if !is_written {
                return Ok(false);
            }
        }
        // This also erases the pages of replicas that have left this node.
        shards.insert(ShardId::META);
        for shard in shards {
            let db = storage.db().clone();
            if !task::blocking(move || db.forget_pages(shard)).await?? {
                return Ok(false);
            }
        }
        Ok(!storage.keys().seal.take_fallback_use())
    }

    /// Returns `false` if the replica is not open, or has not yet applied `meta`.
    async fn rewrite_meta_checkpoint(&self, meta: &MetaState) -> Result<bool, RotationError> {
        let machine = self.placement.storage().meta_machine().filter(|machine| machine.revision() >= meta.revision);
        let Some(machine) = machine else { return Ok(false) };
        let Some(group) = self.cluster().groups().group(ShardId::META) else { return Ok(false) };
        if let Some(point) = task::blocking(move || machine.checkpoint()).await?? {
            group.checkpointed(point).await?;
        }
        Ok(true)
    }
}
