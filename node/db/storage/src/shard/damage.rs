//! Damage that no repair of a day mends: replicas that cannot go on, files with pages of checkpoints, and files that RocksDB cannot drop. With one of
//! those the whole chunk database goes, at the next start, if other nodes hold everything that is in it.

use super::repair;
use crate::{StorageHandle, databases, metrics, reconcile};
use base::task;
use raft::Halt;
use std::sync::Arc;
use tsdb::db::DamagedFile;
use tsdb::error::StoreError;

/// Looks after all of it, again and again.
#[derive(Debug, Default)]
pub struct Damage {
    /// What the next start was told last, if it was told anything since this one.
    told: Option<Option<String>>,
}

impl Damage {
    /// Does what can be done now.
    pub async fn tend(&mut self, node: &Arc<StorageHandle>) {
        give_up_halted(node).await;
        let files = node.db().damaged_files().unwrap_or_default();
        if files.iter().any(DamagedFile::can_be_dropped) {
            drop_files(node).await;
        }
        self.tell_next_start(node, files.iter().find(|file| !file.can_be_dropped())).await;
    }

    /// Has the next start set the database aside if a file of it can go only so and other nodes that answer now are a quorum of every group here.
    async fn tell_next_start(&mut self, node: &Arc<StorageHandle>, stuck: Option<&DamagedFile>) {
        let is_elsewhere = stuck.is_some() && is_all_elsewhere(node);
        let why = stuck.filter(|_| is_elsewhere).map(|file| format!("{} of family {} cannot be read", file.name, file.family.name()));
        if self.told.as_ref() == Some(&why) {
            return;
        }
        let (folder, mark) = (databases::chunks(&node.cluster().config().node.data), why.clone());
        match task::blocking(move || databases::set_aside_next(&folder, mark.as_deref())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return tracing::error!(%error, "cannot record a damaged file for the next start"),
            Err(error) => return tracing::error!(%error, "cannot record a damaged file for the next start"),
        }
        metrics::set_chunkdb_awaits_restart(why.is_some());
        if let Some(why) = &why {
            tracing::error!(file = why, "restart this node: it will quarantine its chunk database and restore it from the other nodes");
        } else if let Some(file) = stuck {
            tracing::error!(file = file.name, "keeping a damaged file: the reachable nodes do not hold all of this node's data");
        }
        self.told = Some(why);
    }
}

/// Gives up replicas that have stopped at damage, so that others take their place, where the others are a quorum.
async fn give_up_halted(node: &Arc<StorageHandle>) {
    for halted in node.cluster().groups().halted().into_iter().filter(|halted| halted.halt == Halt::Damage) {
        let is_spared = |record| reconcile::is_quorum(record, |other| other.replica != halted.replica.0);
        if node.cluster().meta().get().record(halted.shard).is_some_and(is_spared) {
            let lost = node.cluster().groups().give_up(halted.shard, halted.replica);
            tracing::error!("{lost}");
            if let Err(error) = reconcile::close(node, halted.shard, halted.replica).await {
                tracing::warn!(shard = %halted.shard, %error, "cannot close replica");
            }
        }
    }
}

/// Gets rid of files that can go: those of checkpoints once their replicas are gone, and those of parts that were known before this start, of which
/// nothing may be quarantined yet.
async fn drop_files(node: &Arc<StorageHandle>) {
    let db = node.db().clone();
    if let Ok(Err(error)) = task::blocking(move || db.drop_damaged_pages()).await {
        tracing::warn!(%error, "cannot drop damaged checkpoint files");
    }
    // Where a day is quarantined its repair drops them.
    if node.shards().all().iter().all(|local| local.shard.damaged_days().is_empty()) {
        let _alone = node.acquire_rewrite_permit().await;
        if let Err(error) = repair::drop_files(node).await {
            tracing::error!(%error, "cannot drop damaged files");
        }
    }
}

fn is_all_elsewhere(node: &StorageHandle) -> bool {
    let (meta, here) = (node.cluster().meta().get(), node.cluster().store_id());
    let mut records = meta.records().filter(|record| record.replicas.iter().any(|replica| replica.store == here.0));
    records.all(|record| {
        reconcile::is_quorum(record, |other| other.store != here.0 && node.cluster().health().is_reachable(model::StoreId(other.store)))
    })
}

/// Finds the file that a compaction has failed on: RocksDB does not tell it. Reads everything, as fast as it can: a node that can write no checkpoint has
/// nothing better to do.
pub async fn search(node: Arc<StorageHandle>) {
    let of = Arc::clone(&node);
    match node.cluster().blocking_until_shutdown(move |stop| of.db().search_damage(stop)).await {
        Ok(Ok(()) | Err(StoreError::Cancelled)) => {}
        Ok(Err(error)) => tracing::error!(%error, "search for damaged files failed"),
        Err(error) => tracing::error!(%error, "search for damaged files aborted"),
    }
}
