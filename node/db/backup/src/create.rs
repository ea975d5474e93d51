//! The meta leader's part of a backup: it waits for the shards, and writes the settings, the identities and, last, the manifest.

mod shards;

use crate::archive::{self, key_purpose};
use crate::error::{BackupError, Result};
use crate::format::documents::{Identities, Listing, Manifest, Settings, WorkspaceEntry};
use crate::format::names;
use crate::jobs::{Attempt, ROUND};
use crate::store::Store;
use crate::{copies, documents, gaps, silences};
use alerting::alertmanager::silence::Silence;
use cluster::meta_client::propose;
use meta::audit::{Entry, Filter, PAGE_MAX};
use meta::backup::{CatalogChange, Job, LeftOut, Omissions, Progress, StoredBackup, Task};
use meta::command::AuditCommand;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use objects::format::envelope::Keys;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage::keys::NodeKeys;
use tokio::time::Instant;

/// How long a backup waits for a Raft group that is unavailable, unless `--backup.timeout` is shorter.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Workspaces that are created later than this after the start are left out, so that a backup ends. It covers the skew between clocks.
const LATE_WORKSPACE_MS: i64 = 60_000;

fn unavailable_timeout(attempt: &Attempt) -> Duration {
    UNAVAILABLE_TIMEOUT.min(attempt.node.cluster().config().backup.store.timeout)
}

/// The workspaces that the backup includes.
fn workspaces<'a>(meta: &'a MetaState, job: &Job) -> Vec<&'a WorkspaceRecord> {
    let mut wanted: Vec<_> = match &job.task {
        Task::Create { workspace: Some(id), .. } => meta.workspaces.get(id).into_iter().collect(),
        Task::Create { .. } => meta.workspaces.values().filter(|one| one.created_ms <= job.started_ms + LATE_WORKSPACE_MS).collect(),
        _ => Vec::new(),
    };
    wanted.retain(|one| !job.omissions.has_workspace(&one.id));
    wanted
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
    if is_scheduled {
        copies::check_sole_writer(attempt, &store).await?;
    }
    let (meta, job) = shards::wait(attempt).await?;
    look_for_copies(attempt, &store).await;
    if let Some(id) = only.filter(|id| !meta.workspaces.contains_key(*id)) {
        return Err(BackupError::NotFound { what: format!("workspace {id}") });
    }
    let left_out: Vec<LeftOut> =
        job.omissions.workspaces.iter().filter(|one| meta.workspaces.contains_key(&one.workspace)).cloned().collect();
    let included = workspaces(&meta, &job);
    if let Some(first) = left_out.first().filter(|_| included.is_empty()) {
        return Err(BackupError::refused(&first.reason));
    }
    let key = node.storage().keys().seal.encrypts().then(storage::keys::random_key);
    let wrapped_key = key.as_ref().map(|key| node.storage().keys().seal_secret(&key_purpose(&job.id), key.expose()));
    let mut manifest = Manifest {
        id: job.id.clone(),
        cluster: meta.cluster_id.clone().unwrap_or_default(),
        started_ms: job.started_ms,
        finished_ms: job.started_ms,
        is_scheduled,
        key_ids: wrapped_key.as_ref().map(|wrapped| key_ids(node.storage().keys(), &meta, &job.id, wrapped)).unwrap_or_default(),
        wrapped_key: wrapped_key.map(hex::encode),
        left_out,
        ..Manifest::default()
    };
    let (keys, mut uploaded) = (Keys::new(key.into_iter().collect()), job.progress.bytes);
    let mut failed_groups = BTreeMap::new();
    for record in included {
        let listings: Vec<String> = job.shards.iter().filter(|one| one.workspace == record.id).map(|one| one.listing.clone()).collect();
        let mut samples = 0;
        for name in &listings {
            let listing = read_back(&store, name).await?;
            manifest.bytes += listing.bytes();
            samples += listing.days.iter().map(|day| day.samples).sum::<u64>();
        }
        let (silences, documents) = read_control_group(attempt, record, &mut failed_groups).await?.unwrap_or_else(|reason| {
            manifest.without_silences.push(LeftOut { workspace: record.id.clone(), reason });
            Default::default()
        });
        let settings = names::of_backup(&job.id, &format!("settings-{}", record.id));
        let inlined = cluster::contents::inline(node.cluster(), record).await.map_err(BackupError::unavailable)?;
        let document = Settings { record: inlined, silences, documents: documents.texts, attachments: documents.attachments };
        let bytes = store.put_document(&keys, &settings, document).await?;
        (manifest.bytes, manifest.samples, uploaded) = (manifest.bytes + bytes, manifest.samples + samples, uploaded + bytes);
        let (id, alias) = (record.id.clone(), record.alias.clone());
        manifest.workspaces.push(WorkspaceEntry { id, alias, samples: Some(samples), settings, listings, gaps: gaps::of(record) });
    }
    if only.is_none() {
        let name = manifest.identities.insert(names::of_backup(&job.id, "identities"));
        let bytes = store.put_document(&keys, name, Identities::new(&meta, audit_log(attempt).await?)).await?;
        (manifest.bytes, uploaded) = (manifest.bytes + bytes, uploaded + bytes);
    }
    manifest.finished_ms = node.cluster().time().now().map_err(BackupError::unavailable)?;
    let mut progress = Progress { bytes: uploaded, total_bytes: manifest.bytes, ..Progress::default() };
    workspaces(&meta, &job).into_iter().for_each(|record| gaps::note(&mut progress, record));
    attempt.advance(&progress).await?;
    publish(attempt, &store, manifest).await
}

/// Returns the keys of the key file that the backup `id` needs. During a rotation, there are two.
fn key_ids(keys: &NodeKeys, meta: &MetaState, id: &str, wrapped_key: &[u8]) -> BTreeSet<String> {
    let mut ids = keys.needed_by(meta);
    ids.extend(keys.secret_key_id(&key_purpose(id), wrapped_key));
    ids
}

/// A failure does not fail the backup, because every removal repeats the search.
async fn look_for_copies(attempt: &Attempt, store: &Store) {
    let search = async { copies::note_foreign(attempt, store, &archive::ids(store).await?).await };
    if let Err(error) = search.await {
        tracing::warn!(job = attempt.job.id, %error, "cannot look for the backups of other clusters");
    }
}

/// Writes the manifest and adds it to the catalog. An incomplete backup is stored too, but its job fails.
async fn publish(attempt: &Attempt, store: &Store, manifest: Manifest) -> Result<()> {
    let backup = manifest.stored(StoredBackup::default());
    let mut omissions = Omissions { workspaces: manifest.left_out.clone(), silences: manifest.without_silences.clone() };
    omissions.truncate();
    let completeness = manifest.ensure_complete();
    store.put_document(&Keys::default(), &names::manifest(&attempt.job.id), manifest).await?;
    attempt.change_catalog(CatalogChange::Add { backup, omissions }).await?;
    completeness
}

/// Returns the silences and documents of a workspace, or why the backup continues without them. `failed_groups` has that reason for each
/// control group that is not asked again.
async fn read_control_group(
    attempt: &Attempt,
    record: &WorkspaceRecord,
    failed_groups: &mut BTreeMap<Option<u64>, String>,
) -> Result<std::result::Result<(BTreeMap<String, Silence>, documents::Contents), String>> {
    let began = Instant::now();
    loop {
        if let Some(reason) = failed_groups.get(&record.control_group) {
            return Ok(Err(reason.clone()));
        }
        match futures::future::try_join(silences::read(&attempt.node, record), documents::read(&attempt.node, record)).await {
            Ok(both) => return Ok(Ok(both)),
            // The next attempt does not include a workspace that was deleted.
            Err(error) if attempt.node.cluster().meta().workspace(&record.id).is_none() => return Err(error),
            Err(error) if began.elapsed() >= unavailable_timeout(attempt) => {
                tracing::error!(job = attempt.job.id, workspace = record.id, %error, "the backup leaves out silences and documents");
                failed_groups.insert(record.control_group, format!("cannot read its silences and documents: {error}"));
            }
            Err(_) => tokio::time::sleep(ROUND).await,
        }
    }
}

/// Reads a listing that another node may have written.
async fn read_back(store: &Store, name: &str) -> Result<Listing> {
    match store.document(&Keys::default(), name).await {
        Err(error) if error.is_missing() => {
            Err(BackupError::refused(format_args!("object {name} was uploaded but is missing: all nodes must share one backup store")))
        }
        read => Ok(read?),
    }
}

async fn audit_log(attempt: &Attempt) -> Result<Vec<Entry>> {
    let mut all: Vec<Entry> = Vec::new();
    loop {
        let filter = Filter { after: Some(all.last().map_or(0, |entry| entry.number)), limit: PAGE_MAX, ..Filter::default() };
        let response = Box::pin(propose(attempt.node.cluster(), MetaCommand::Audit { command: AuditCommand::Read { filter } })).await;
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
