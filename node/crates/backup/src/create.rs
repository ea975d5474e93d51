//! The meta leader's part of a backup: it waits for the shards, and writes the settings, the identities and, last, the manifest.

use crate::archive::key_purpose;
use crate::error::{BackupError, Fault, Result};
use crate::format::documents::{Identities, Listing, Manifest, Settings, WorkspaceEntry};
use crate::format::envelope::Keys;
use crate::format::names;
use crate::jobs::{Attempt, ROUND};
use crate::silences;
use crate::store::Store;
use cluster::meta_client::propose;
use meta::audit::{Entry, Filter, PAGE_MAX};
use meta::backup::{Job, Progress, Task};
use meta::command::AuditCommand;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A backup fails once no shard has made progress for this long.
const STALL_MAX: Duration = Duration::from_secs(15 * 60);
/// Workspaces that are created later than this after the start are left out, so that a backup ends. It covers the skew between clocks.
const LATE_WORKSPACE_MS: i64 = 60_000;

fn workspaces<'a>(meta: &'a MetaState, job: &Job) -> Vec<&'a WorkspaceRecord> {
    match &job.task {
        Task::Create { workspace: Some(id), .. } => meta.workspaces.get(id).into_iter().collect(),
        Task::Create { .. } => meta.workspaces.values().filter(|one| one.created_ms <= job.started_ms + LATE_WORKSPACE_MS).collect(),
        _ => Vec::new(),
    }
}

/// The shards that `job` has yet to upload, including those of generations that were decided after its start.
#[must_use]
pub fn pending_shards<'a>(meta: &'a MetaState, job: &Job) -> Vec<(u64, &'a WorkspaceRecord)> {
    let uploaded: BTreeSet<u64> = job.shards.iter().map(|uploaded| uploaded.shard).collect();
    let of_workspace = |workspace: &'a WorkspaceRecord| workspace.all_shards().into_iter().map(move |shard| (shard, workspace));
    workspaces(meta, job).into_iter().flat_map(of_workspace).filter(|(shard, _)| !uploaded.contains(shard)).collect()
}

pub(crate) async fn run(attempt: &Attempt, only: Option<&str>, is_scheduled: bool) -> Result<()> {
    let (node, store) = (&attempt.node, attempt.own_folder()?);
    let (meta, job) = wait_for_shards(attempt).await?;
    if let Some(id) = only.filter(|id| !meta.workspaces.contains_key(*id)) {
        return Err(BackupError::NotFound { what: format!("workspace {id}") });
    }
    let key = node.keys().seal.encrypts().then(storage::keys::random_key);
    let mut manifest = Manifest {
        id: job.id.clone(),
        cluster: meta.cluster_id.clone().unwrap_or_default(),
        started_ms: job.started_ms,
        finished_ms: job.started_ms,
        is_scheduled,
        bytes: 0,
        samples: 0,
        wrapped_key: key.as_ref().map(|key| hex::encode(node.keys().seal_secret(&key_purpose(&job.id), key.expose()))),
        identities: None,
        workspaces: Vec::new(),
        left_out: Vec::new(),
    };
    let (keys, mut uploaded) = (Keys::new(key.into_iter().collect()), job.progress.bytes);
    for record in workspaces(&meta, &job) {
        let listings: Vec<String> = job.shards.iter().filter(|one| one.workspace == record.id).map(|one| one.listing.clone()).collect();
        for name in &listings {
            let listing = read_back(&store, name).await?;
            manifest.bytes += listing.bytes();
            manifest.samples += listing.days.iter().map(|day| day.samples).sum::<u64>();
        }
        let settings = names::of_backup(&job.id, &format!("settings-{}", record.id));
        let document = Settings { record: record.clone(), silences: silences::read(node, record).await? };
        let bytes = store.put_document(&keys, &settings, document).await?;
        (manifest.bytes, uploaded) = (manifest.bytes + bytes, uploaded + bytes);
        manifest.workspaces.push(WorkspaceEntry { id: record.id.clone(), alias: record.alias.clone(), settings, listings });
    }
    if only.is_none() {
        let name = manifest.identities.insert(names::of_backup(&job.id, "identities"));
        let bytes =
            store.put_document(&keys, name, Identities { directory: meta.directory.clone(), audit: audit_log(attempt).await? }).await?;
        (manifest.bytes, uploaded) = (manifest.bytes + bytes, uploaded + bytes);
    }
    manifest.finished_ms = node.time().now().map_err(BackupError::unavailable)?;
    attempt.advance(&Progress { bytes: uploaded, total_bytes: manifest.bytes, ..Progress::default() }).await?;
    store.put_document(&Keys::default(), &names::manifest(&job.id), manifest).await.map(drop)
}

/// Returns a state in which all shards of the job are uploaded.
async fn wait_for_shards(attempt: &Attempt) -> Result<(Arc<MetaState>, Job)> {
    let (mut changes, mut updated) = (attempt.node.meta().watch(), (attempt.job.updated_ms, Instant::now()));
    loop {
        let meta = changes.newest();
        let job = meta.backup.running().filter(|job| job.id == attempt.job.id).ok_or(BackupError::Ended)?.clone();
        let Some(shard) = pending_shards(&meta, &job).first().map(|(shard, _)| *shard) else { return Ok((meta, job)) };
        if job.updated_ms != updated.0 {
            updated = (job.updated_ms, Instant::now());
        } else if updated.1.elapsed() >= STALL_MAX {
            let cause = job.error.unwrap_or_else(|| format!("shard {shard} has no leader"));
            return Err(BackupError::refused(format_args!("no progress for {} minutes: {cause}", STALL_MAX.as_secs() / 60)));
        }
        let _ = tokio::time::timeout(ROUND, changes.changed()).await;
    }
}

/// Reads a listing that another node may have written.
async fn read_back(store: &Store, name: &str) -> Result<Listing> {
    match store.document(&Keys::default(), name).await {
        Err(BackupError::Damaged { fault: Fault::Missing, .. }) => {
            Err(BackupError::refused(format_args!("object {name} was uploaded but is missing: all nodes must share one backup store")))
        }
        read => read,
    }
}

async fn audit_log(attempt: &Attempt) -> Result<Vec<Entry>> {
    let mut all: Vec<Entry> = Vec::new();
    loop {
        let filter = Filter { after: Some(all.last().map_or(0, |entry| entry.number)), limit: PAGE_MAX, ..Filter::default() };
        let response = Box::pin(propose(&attempt.node, MetaCommand::Audit { command: AuditCommand::Read { filter } })).await;
        let MetaResponse::AuditRecords { entries } = response.map_err(BackupError::unavailable)? else {
            return Err(BackupError::unavailable("the meta group returned no audit records"));
        };
        let is_last = entries.len() < PAGE_MAX;
        all.extend(entries);
        if is_last {
            return Ok(all);
        }
    }
}
