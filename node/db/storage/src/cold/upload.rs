//! Writes the object of a day, has it read back, and commits it. The day is either local, or cold with an object that is to be replaced.

use super::blocks::{Blocks, PendingDeletes, series_of};
use super::leader::{Leader, compute, unreadable};
use super::work::Read;
use super::{ColdError, compare, health, keys, store};
use model::planted::{self, Bug};
use objects::format::day::{DayDirectory, directory_hash};
use objects::format::envelope::Keys;
use objects::format::{document, names};
use objects::{DayEncoder, DayWriter, Segments, Store};
use roaring::RoaringBitmap;
use std::sync::Arc;
use tsdb::cold::{ColdDay, ColdObject, Upload};
use tsdb::entry;
use tsdb::shard::DayVersion;
use tsdb::store::Day;

/// Makes a new object the copy of a day. After a failure the upload may still be pending, and is abandoned by the next job.
pub(super) async fn run(leader: &Leader, day: Day, version: DayVersion) -> Result<(), ColdError> {
    let Leader { node, local, .. } = leader;
    health::check_writable(node)?;
    let (store, keys) = (store(node).await?, keys(node, local)?);
    // Without a replica to read it back, the upload would only become garbage.
    compare::readers(node, local)?;
    let (began_ms, stem) = (node.cluster().time().latest(), names::new_stem(&names::day_version(&leader.folder()?, day, version)));
    leader.propose(entry::cold_begin(leader.entry_time()?, &Upload { day, version, stem: stem.clone() })).await?;
    if local.shard.cold().upload.as_ref().is_none_or(|upload| upload.stem != stem) {
        return Err(refusal(leader));
    }
    let transfer = Transfer { leader, store, keys, stem };
    let directory = match leader.cold_day(day) {
        Some(cold) => Box::pin(transfer.copy(&cold)).await?,
        None => Box::pin(transfer.encode(day)).await?,
    };
    let (object, series) = Box::pin(transfer.finish(day, directory)).await?;
    if !planted::is(Bug::ColdUploadUnchecked) {
        Box::pin(compare::confirm(node, local, &object)).await?;
    }
    leader.propose(entry::day_cold(leader.entry_time()?, version, &object, &series)).await?;
    if leader.cold_day(day).is_none_or(|cold| cold.object.stem != object.stem) {
        return Err(ColdError::Changed);
    }
    local.cold.lock().note_read(&object.stem, Read { at_ms: began_ms, damage: None, pause_ms: 0 });
    tracing::info!(shard = %local.id, stem = object.stem, bytes = object.bytes, samples = object.samples, "day moved to the cold store");
    Ok(())
}

fn refusal(leader: &Leader) -> ColdError {
    match leader.local.shard.cold().garbage.len() {
        count if count >= tsdb::cold::GARBAGE_MAX => ColdError::unavailable(format_args!("{count} unused objects wait for removal")),
        _ => ColdError::Changed,
    }
}

/// The writing of one object.
struct Transfer<'a> {
    leader: &'a Leader,
    store: Store,
    keys: Keys,
    stem: String,
}

impl Transfer<'_> {
    /// Writes the segments of a local day.
    async fn encode(&self, day: Day) -> Result<DayDirectory, ColdError> {
        let local = &self.leader.local;
        let mut encoder = Box::new(DayEncoder::for_cold(Arc::clone(&local.shard), day, self.keys.clone(), self.stem.clone()));
        while !encoder.is_done() {
            encoder = compute(move || encoder.step().map(|()| encoder)).await?.map_err(|error| unreadable(local, &error))?;
            self.put(encoder.take_segments()).await?;
        }
        Ok(encoder.into_directory())
    }

    /// Writes the segments of a cold day again, without the samples of final deletes.
    async fn copy(&self, cold: &Arc<ColdDay>) -> Result<DayDirectory, ColdError> {
        let (mut blocks, _) =
            Blocks::without_deleted(&self.leader.node, &self.leader.local, &self.store, cold, PendingDeletes::Keep).await?;
        let mut writer = Box::new(DayWriter::for_cold(self.keys.clone(), self.stem.clone()));
        while let Some(block) = blocks.next().await? {
            let add = move || {
                block.iter().for_each(|(sid, labels, samples)| writer.add(*sid, labels, samples));
                writer
            };
            writer = compute(add).await?;
            self.put(writer.take_segments()).await?;
        }
        let (segments, directory) = compute(move || writer.finish()).await?;
        self.put(segments).await?;
        Ok(directory)
    }

    /// Writes the directory. Returns the reference and the series of the object.
    async fn finish(&self, day: Day, directory: DayDirectory) -> Result<(ColdObject, RoaringBitmap), ColdError> {
        let (keys, stem) = (self.keys.clone(), self.stem.clone());
        let seal = move || {
            let name = names::directory(&stem);
            let stored = document::encode(&keys, &name, &directory);
            let sums = directory.entry(day.0, stem, stored.len() as u64);
            let (hash, key) = (directory_hash(&stored), keys.newest());
            (
                ColdObject { day, stem: sums.stem, hash, bytes: sums.bytes, samples: sums.samples, key },
                series_of(&directory),
                (name, stored),
            )
        };
        let (object, series, stored) = compute(seal).await?;
        self.put(vec![stored]).await?;
        Ok((object, series))
    }

    async fn put(&self, objects: Segments) -> Result<(), ColdError> {
        for (name, bytes) in objects {
            let bytes = match self.store.put(&name, bytes).await {
                Err(_) if planted::is(Bug::ColdUploadUnchecked) && name != names::directory(&self.stem) => 0,
                written => written?,
            };
            store::pace(&self.leader.node, bytes).await;
        }
        Ok(())
    }
}
