//! Before a new object becomes the only copy of a day, another replica reads it from the store and compares it with its own samples.

use super::blocks::{Blocks, PendingDeletes};
use super::leader::{catch_up, compute, unreadable};
use super::rpc::{self, Request, Response};
use super::{ColdError, health, store};
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use model::{Labels, ShardId, StoreId};
use objects::Store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tsdb::TimeRange;
use tsdb::chunk::Samples;
use tsdb::cold::{ColdDeletes, ColdObject, Upload, digest_of};
use tsdb::store::Day;

/// The time for reading one day back. A node that stops answering pings is given up much earlier.
const TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The object of a shard's pending upload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Candidate {
    shard: u64,
    day: u16,
    stem: String,
    hash: [u8; 32],
    bytes: u64,
    samples: u64,
    key: u32,
}

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Comparison {
    Same,
    Different,
    /// The day has changed too much for the upload, or the upload was abandoned.
    Outdated,
}

/// The stores that may read an object of a shard back: those of its other replicas, or this one if there is no other replica.
///
/// Fails unless all reachable replicas can use the cold store, because each of them has to answer queries for the day.
pub(super) fn readers(node: &StorageHandle, local: &LocalShard) -> Result<Vec<StoreId>, ColdError> {
    let meta = node.cluster().meta().get();
    let record = meta.shards.get(&local.id.0).ok_or(ColdError::Changed)?;
    // This node's meta state can be older than the membership of the group.
    let mut others: BTreeSet<StoreId> = local.group.status().voters.values().copied().collect();
    others.extend(record.replicas.iter().map(|replica| StoreId(replica.store)));
    if others.iter().all(|store| *store == node.cluster().store_id()) {
        return Ok(vec![node.cluster().store_id()]);
    }
    others.retain(|store| *store != node.cluster().store_id() && node.cluster().health().is_reachable(*store));
    let reports = health::reports(node);
    if let Some(store) = others.iter().find(|store| reports.get(store).is_none_or(|report| !report.is_usable)) {
        return Err(ColdError::unavailable(format_args!("node {} cannot use the cold store", health::name_of(node, *store))));
    }
    if others.is_empty() {
        return Err(ColdError::unavailable("no other replica is reachable to read the object back"));
    }
    Ok(others.into_iter().collect())
}

/// Succeeds once a replica has found the object equal to its own samples.
pub(super) async fn confirm(node: &Arc<StorageHandle>, local: &LocalShard, object: &ColdObject) -> Result<(), ColdError> {
    let ColdObject { day, stem, hash, bytes, samples, key } = object.clone();
    let candidate = Candidate { shard: local.id.0, day: day.0, stem, hash, bytes, samples, key };
    let (mut readers, mut failure) = (readers(node, local)?, ColdError::Changed);
    let first = usize::from(day.0) % readers.len();
    readers.rotate_left(first);
    for store in readers {
        let name = health::name_of(node, store);
        match rpc::call(node, store, Request::Compare(candidate.clone()), TIMEOUT).await {
            Ok(Response::Compared(Comparison::Same)) => return Ok(()),
            Ok(Response::Compared(Comparison::Different)) => return Err(ColdError::Mismatch { stem: candidate.stem, node: name }),
            Ok(_) => return Err(ColdError::Changed),
            Err(error) => failure = ColdError::unavailable(format_args!("node {name} cannot read the new object back: {error}")),
        }
    }
    Err(failure)
}

/// Compares an object with this node's replica, including what pending deletes hide. For a cold day, that is the old object without the
/// deleted samples.
pub(super) async fn serve(node: &StorageHandle, candidate: Candidate) -> Result<Comparison, ColdError> {
    let Candidate { shard, day, stem, hash, bytes, samples, key } = candidate;
    let (day, no_replica) = (Day(day), || ColdError::unavailable(format_args!("shard {shard} has no running replica here")));
    let (local, object) =
        (node.shards().serving(ShardId(shard)).ok_or_else(no_replica)?, ColdObject { day, stem, hash, bytes, samples, key });
    let _slot = node.cold().comparisons.acquire().await.map_err(ColdError::unavailable)?;
    catch_up(node, &local).await?;
    let Some(upload) = upload_of(&local, &object).await else { return Ok(Comparison::Outdated) };
    let store = store(node).await?;
    let (own, deletes) = Box::pin(own(node, &local, &store, upload)).await?;
    let mut blocks = Blocks::open(node, &local, &store, &object).await?;
    let stored = Box::pin(Digest::of(&mut blocks, &deletes)).await?;
    let is_same = (stored.read, blocks.bytes_read()) == (samples, bytes) && stored.kept() == own.kept();
    // The folder may have been unmounted since the last check, so that the object is on this node's own disk.
    store::check(node).await?;
    Ok(match (upload_of(&local, &object).await.is_some(), is_same) {
        (false, _) => Comparison::Outdated,
        (true, true) => Comparison::Same,
        (true, false) => Comparison::Different,
    })
}

/// Returns the upload of the object, unless it was abandoned or has become useless.
async fn upload_of(local: &LocalShard, object: &ColdObject) -> Option<Upload> {
    let shard = Arc::clone(&local.shard);
    let upload = task::blocking(move || shard.valid_upload()).await.ok()?;
    upload.filter(|upload| upload.stem == object.stem && upload.day == object.day)
}

/// Hashes this replica's copy of the day. Also returns the deletes that may have become final during the upload, which neither side counts.
/// They are read after the copy is opened, so that they include all that it lacks.
async fn own(node: &StorageHandle, local: &LocalShard, store: &Store, upload: Upload) -> Result<(Digest, ColdDeletes), ColdError> {
    let day = upload.day;
    if let Some(cold) = local.shard.cold().days.get(&day).cloned() {
        let (mut blocks, _) = Blocks::without_deleted(node, local, store, &cold, PendingDeletes::Keep).await?;
        let deletes = local.shard.deletes_since(&upload);
        return Ok((Digest::of(&mut blocks, &deletes).await?, deletes));
    }
    let (shard, range) = (Arc::clone(&local.shard), TimeRange { after_ms: day.first_ms() - 1, to_ms: day.last_ms() });
    let read = move || {
        let view = shard.read_view().before_pending_deletes(0);
        let (mut digest, deletes) = (Digest::default(), shard.deletes_since(&upload));
        let selected = view.select(&[], range, |series| {
            digest.add_undeleted(series.sid, series.labels, series.samples(), &deletes);
            ControlFlow::Continue(())
        });
        selected.map(|()| (digest, deletes))
    };
    compute(read).await?.map_err(|error| unreadable(local, &error))
}

/// A hash of samples with the IDs and labels of their series. It depends neither on their order nor on how a series is split.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Digest {
    hash: u64,
    samples: u64,
    /// The number of samples with the deleted ones.
    read: u64,
}

impl Digest {
    async fn of(blocks: &mut Blocks<'_>, deletes: &ColdDeletes) -> Result<Self, ColdError> {
        let mut digest = Self::default();
        while let Some(block) = blocks.next().await? {
            let deletes = deletes.clone();
            let add = move || {
                block.into_iter().for_each(|(sid, labels, samples)| digest.add_undeleted(sid, &labels, samples, &deletes));
                digest
            };
            digest = compute(add).await?;
        }
        Ok(digest)
    }

    fn add_undeleted(&mut self, sid: u32, labels: &Labels, mut samples: Samples, deletes: &ColdDeletes) {
        self.read += (samples.ts.len() + samples.records.len()) as u64;
        deletes.remove_deleted(labels, &mut samples);
        self.add(sid, labels, &samples);
    }

    fn add(&mut self, sid: u32, labels: &Labels, samples: &Samples) {
        // An odd factor loses no bit of the sum.
        self.hash = self.hash.wrapping_add(digest_of(labels, samples).wrapping_mul(2 * u64::from(sid) + 1));
        self.samples += (samples.ts.len() + samples.records.len()) as u64;
    }

    const fn kept(self) -> (u64, u64) {
        (self.hash, self.samples)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Piece<'a> = (u32, &'a str, &'a [(i64, f64)]);

    fn digest(pieces: &[Piece<'_>]) -> Digest {
        let mut digest = Digest::default();
        for (sid, name, samples) in pieces {
            let (ts, values) = samples.iter().copied().unzip();
            digest.add(*sid, &Labels::from_pairs([("__name__", *name)]), &Samples { ts, values, records: Vec::new() });
        }
        digest
    }

    #[test]
    fn a_digest_covers_ids_labels_times_and_bits_but_not_the_layout() {
        let whole = digest(&[(1, "a", &[(1, 0.0), (2, 5.0)]), (2, "b", &[(1, 7.0)])]);
        assert_eq!(whole, digest(&[(1, "a", &[(2, 5.0)]), (2, "b", &[(1, 7.0)]), (1, "a", &[(1, 0.0)])]));
        assert_ne!(whole, digest(&[(2, "a", &[(1, 0.0), (2, 5.0)]), (1, "b", &[(1, 7.0)])]));
        assert_ne!(whole, digest(&[(1, "c", &[(1, 0.0), (2, 5.0)]), (2, "b", &[(1, 7.0)])]));
        assert_ne!(whole, digest(&[(1, "a", &[(1, 0.0), (3, 5.0)]), (2, "b", &[(1, 7.0)])]));
        assert_ne!(whole, digest(&[(1, "a", &[(1, -0.0), (2, 5.0)]), (2, "b", &[(1, 7.0)])]));
    }
}
