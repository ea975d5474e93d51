//! Uploads the shards that this node leads, one at a time.

mod extras;

use crate::BackupHandle;
use crate::archive::workspace_keys;
use crate::create::pending_shards;
use crate::error::{BackupError, Result};
use crate::format::documents::Listing;
use crate::format::names;
use crate::jobs::{self, Attempt, ROUND};
use crate::store::{Store, compute, pace};
use futures::FutureExt;
use meta::backup::{BackupCommand, Job, UploadedShard};
use meta::state::WorkspaceRecord;
use model::ShardId;
use objects::format::day::{DayDirectory, DayEntry};
use objects::format::envelope::Keys;
use objects::{DayEncoder, DayWriter, Segments};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::cold::ColdError;
use storage::cold::export::DayReader;
use storage::read::fragment_service::{KnownMap, ready};
use storage::shard::LocalShard;
use tokio::time::Instant;
use tsdb::ReadError;
use tsdb::cold::ColdDay;
use tsdb::store::Day;

const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a key provider is asked before its workspace is left out.
const KEY_ATTEMPTS: usize = 3;
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Runs until dropped.
pub(crate) async fn run(node: &Arc<BackupHandle>) {
    loop {
        let (meta, job) = jobs::running(node.cluster()).await;
        for (shard, workspace) in pending_shards(&meta, &job) {
            let is_left_out = node.cluster().meta().get().backup.running().is_some_and(|job| job.omissions.has_workspace(&workspace.id));
            let Some(local) = node.storage().shards().serving(ShardId(shard)).filter(|_| !is_left_out) else { continue };
            if let Err(error) =
                jobs::while_leading(node.cluster(), &job, local.id, upload_shard(node, &job, workspace, local).boxed()).await
            {
                jobs::report(node.cluster(), &job, error).await;
            }
        }
        tokio::time::sleep(ROUND / 4).await;
    }
}

/// The upload of one shard.
struct Upload {
    attempt: Attempt,
    store: Store,
    keys: Keys,
    local: Arc<LocalShard>,
    unreported_bytes: u64,
    reported_at: Instant,
}

async fn upload_shard(node: &Arc<BackupHandle>, job: &Job, workspace: &WorkspaceRecord, local: Arc<LocalShard>) -> Result<()> {
    local.group.stir();
    ready(node.storage(), &local, KnownMap::ANY, Instant::now() + BARRIER_TIMEOUT).await.map_err(BackupError::unavailable)?;
    let (shard, stored) = (local.id.0, Arc::clone(&local.shard));
    let versions = compute(move || Ok(stored.day_versions())).await?;
    let versions = versions.ok_or_else(|| BackupError::unavailable(format_args!("shard {shard} is not open yet")))?;
    let attempt = Attempt::begin(node, job).await?;
    let (store, keys) = match keys_with_retries(node, job, workspace).await {
        Ok(keys) => (attempt.own_folder()?, keys),
        Err(error) => return attempt.leave_out(&workspace.id, error).await,
    };
    let mut upload = Upload { attempt, store, keys, local, unreported_bytes: 0, reported_at: Instant::now() };
    let folder = names::days_of(&workspace.id, shard);
    let present = upload.sizes(&folder).await?;
    let mut listing = Listing { days: Vec::new(), extras: upload.extras().await? };
    let cold = upload.local.shard.cold();
    // Newest first, so that the days that still change are read soon after the barrier.
    for (day, version) in versions.into_iter().rev().filter(|(day, _)| !cold.is_expired(*day)) {
        let version = names::day_version(&folder, day, version);
        listing.days.push(match upload.find(&present, day, &version).await {
            Some(entry) => entry,
            None => match upload.day(day, names::new_stem(&version)).await {
                // No retry helps, and the other workspaces still need their backup.
                Err(error @ BackupError::ColdDamage { .. }) => return upload.attempt.leave_out(&workspace.id, error).await,
                uploaded => uploaded?,
            },
        });
        upload.count(0).await?;
    }
    let name = names::listing(&job.id, shard);
    let bytes = upload.unreported_bytes + upload.store.put_document(&Keys::default(), &name, listing).await?;
    let shard = Some(UploadedShard { shard, workspace: workspace.id.clone(), listing: name });
    upload.attempt.change(BackupCommand::Uploaded { bytes, shard }).await
}

/// An outage of the key provider is waited out until `--backup.timeout` after the start of the job, once for all workspaces.
async fn keys_with_retries(node: &BackupHandle, job: &Job, workspace: &WorkspaceRecord) -> Result<Keys> {
    let timeout = node.cluster().config().backup.store.timeout;
    let has_time = || u128::from(jobs::now_ms(node.cluster()).abs_diff(job.started_ms)) < timeout.as_millis();
    while workspace.wrapped_key.is_some() && has_time() {
        match node.storage().keys().open_keys(workspace).boxed().await {
            Ok(keys) => return Ok(Keys::new(keys)),
            Err(error) if error.is_retriable() => tokio::time::sleep(ROUND).await,
            Err(_) => break,
        }
    }
    for _ in 1..KEY_ATTEMPTS {
        match workspace_keys(node.storage(), workspace).await {
            Err(_) => tokio::time::sleep(ROUND / 2).await,
            keys => return keys,
        }
    }
    workspace_keys(node.storage(), workspace).await
}

impl Upload {
    async fn sizes(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let (mut objects, mut sizes) = (self.store.list(folder), BTreeMap::new());
        while let Some((name, bytes)) = objects.next().await? {
            sizes.insert(name, bytes);
        }
        Ok(sizes)
    }

    /// Finds a day object of this version whose segments are all present and that is not marked as damaged.
    async fn find(&self, present: &BTreeMap<String, u64>, day: Day, version: &str) -> Option<DayEntry> {
        for (name, bytes) in present.range(version.to_owned()..) {
            let stem = names::stem_of(name);
            if !name.starts_with(version) {
                break;
            }
            if *name != names::directory(stem) || self.attempt.node.cluster().meta().get().backup.catalog.damaged_days.contains(stem) {
                continue;
            }
            // The listing may have omitted the marker. A day that cannot be read is uploaded again, which fails if the store is down.
            let marker = names::damage_marker(stem);
            let (marker, directory) = futures::join!(self.store.get(&marker), self.store.document::<DayDirectory>(&self.keys, name));
            let (true, Ok(directory)) = (marker.is_err_and(|error| error.is_missing()), directory) else { continue };
            let sizes = directory.segments.iter().map(|blocks| blocks.iter().map(|block| block.bytes).sum::<u64>());
            if sizes.enumerate().all(|(number, size)| present.get(&names::segment(stem, number)) == Some(&size)) {
                return Some(directory.entry(day.0, stem.to_owned(), *bytes));
            }
        }
        None
    }

    /// Uploads the segments of a local day.
    async fn encode(&mut self, day: Day, stem: &str) -> Result<DayDirectory> {
        let mut encoder = Box::new(DayEncoder::new(Arc::clone(&self.local.shard), day, self.keys.clone(), stem.to_owned()));
        while !encoder.is_done() {
            let (local, began) = (Arc::clone(&self.local), Instant::now());
            encoder = compute(move || encoder.step().map(|()| encoder).map_err(|error| unreadable(&local, &error))).await?;
            // Encoding takes at most half of a core.
            tokio::time::sleep(began.elapsed()).await;
            self.put(encoder.take_segments()).await?;
        }
        Ok(encoder.into_directory())
    }

    /// Uploads the segments of a cold day, which it reads from the cold store.
    async fn copy(&mut self, cold: &Arc<ColdDay>, stem: &str) -> Result<DayDirectory> {
        let (node, local) = (Arc::clone(&self.attempt.node), Arc::clone(&self.local));
        let unreadable = |error| cold_error(&local, cold, &error);
        let mut reader = DayReader::open(node.storage(), &local, cold).await.map_err(unreadable)?;
        let mut writer = Box::new(DayWriter::new(self.keys.clone(), stem.to_owned()));
        while let Some(block) = reader.next_block().await.map_err(unreadable)? {
            let began = Instant::now();
            let add = move || {
                block.iter().for_each(|(sid, labels, samples)| writer.add(*sid, labels, samples));
                Ok(writer)
            };
            writer = compute(add).await?;
            tokio::time::sleep(began.elapsed()).await;
            self.put(writer.take_segments()).await?;
        }
        let (segments, directory) = compute(move || Ok(writer.finish())).await?;
        self.put(segments).await?;
        Ok(directory)
    }

    async fn put(&mut self, segments: Segments) -> Result<()> {
        let mut bytes = 0;
        for (name, segment) in segments {
            bytes += self.store.put(&name, segment).await?;
        }
        self.count(bytes).await
    }

    /// Uploads the segments of a day, and then its directory. If the day cools meanwhile, this fails and the next attempt copies it.
    async fn day(&mut self, day: Day, stem: String) -> Result<DayEntry> {
        let directory = match self.local.shard.cold().days.get(&day).cloned() {
            Some(cold) => self.copy(&cold, &stem).boxed().await?,
            None => self.encode(day, &stem).await?,
        };
        let mut entry = directory.entry(day.0, stem, 0);
        let bytes = self.store.put_document(&self.keys, &names::directory(&entry.stem), directory).await?;
        entry.bytes += bytes;
        self.count(bytes).await?;
        Ok(entry)
    }

    async fn extras(&mut self) -> Result<Vec<(String, u64)>> {
        let (local, keys, job) = (Arc::clone(&self.local), self.keys.clone(), self.attempt.job.id.clone());
        let objects = compute(move || extras::encode(&local.shard, &keys, &job).map_err(|error| unreadable(&local, &error))).await?;
        let mut written = Vec::new();
        for (name, sealed) in objects {
            let bytes = self.store.put(&name, sealed).await?;
            self.count(bytes).await?;
            written.push((name, bytes));
        }
        Ok(written)
    }

    /// Keeps to the rate, and tells the meta group from time to time that the upload goes on.
    async fn count(&mut self, bytes: u64) -> Result<()> {
        self.unreported_bytes += bytes;
        pace(self.attempt.node.cluster().config(), bytes).await;
        if self.reported_at.elapsed() < REPORT_EVERY {
            return Ok(());
        }
        self.reported_at = Instant::now();
        match self.attempt.change(BackupCommand::Uploaded { bytes: std::mem::take(&mut self.unreported_bytes), shard: None }).await {
            // An election in the meta group is no reason to upload a day again.
            Err(BackupError::Unavailable { .. }) => Ok(()),
            reported => reported,
        }
    }
}

/// Damage is reported to the replica, which repairs it while the job waits.
fn unreadable(local: &LocalShard, error: &ReadError) -> BackupError {
    local.suspicion.note(error);
    BackupError::unavailable(format_args!("cannot read shard {}: {error}", local.id))
}

/// The error for a cold day that cannot be read. It is no error of the backup's own store.
fn cold_error(local: &LocalShard, cold: &ColdDay, error: &ColdError) -> BackupError {
    let reason = format!("cannot read the cold object {} of shard {}: {error}", cold.object.stem, local.id);
    let is_damaged = error.is_damage() || (matches!(error, ColdError::Object(_)) && local.cold.is_damaged(&cold.object.stem));
    if is_damaged { BackupError::ColdDamage { reason } } else { BackupError::Unavailable { reason } }
}
