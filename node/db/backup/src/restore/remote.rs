//! The work that a node does for a restore that another one leads: JSON behind a version byte, in the RPC `Restore`.

use super::segment::{Imported, Segment};
use crate::archive::{Archive, workspace_keys};
use crate::error::{BackupError, Result};
use crate::{BackupHandle, jobs, store};
use bytes::Bytes;
use cluster::ClusterHandle;
use cluster::peers::{header, request};
use futures::FutureExt;
use futures::future::BoxFuture;
use meta::backup::{Job, Task};
use meta::command::{decode, encode};
use model::StoreId;
use objects::format::envelope::Keys;
use proto::node::RulesRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a node waits for the backup store or for metadata before it hands the work back.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// What a node is asked to do.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Import a segment.
    Import(Segment),
    /// Lead the restore, because the meta leader cannot read the backup. The reply has no counts.
    Lead,
}

impl Request {
    const fn time_max(&self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Lead) { 24 * 3600 } else { 120 })
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Message {
    from: u64,
    job: String,
    /// The sender's revision of the meta state. By an older one, a restored workspace would look deleted.
    revision: u64,
    request: Request,
}

/// The backup that this node has opened for another one. Its lock lets the node import one segment at a time.
#[derive(Debug, Default)]
pub struct OpenBackup(tokio::sync::Mutex<Option<Opened>>);

#[derive(Debug)]
struct Opened {
    job: String,
    archive: Archive,
    /// By the IDs that workspaces have in the backup.
    keys: BTreeMap<String, Keys>,
}

impl OpenBackup {
    /// Drops the backup and its keys, unless their job is `running`.
    pub(crate) fn close_unless(&self, running: Option<&Job>) {
        if let Ok(mut opened) = self.0.try_lock() {
            opened.take_if(|opened| running.is_none_or(|job| job.id != opened.job));
        }
    }
}

/// The other nodes that can take part in a restore.
pub(super) fn partners(node: &ClusterHandle) -> Vec<StoreId> {
    let meta = node.meta().get();
    let stores = meta.stores.values().filter(|store| store.report.level >= meta::LEVEL_SHARED_RESTORES);
    stores.map(|store| StoreId(store.store_id)).filter(|store| *store != node.store_id() && node.health().is_reachable(*store)).collect()
}

/// Has another node work for `job`. Every failure is [`BackupError::Unavailable`].
pub(super) async fn call(node: &ClusterHandle, store: StoreId, job: &str, asked: Request) -> Result<Imported> {
    let (no_answer, timeout) = (|| BackupError::unavailable("it does not answer"), asked.time_max());
    let address = node.others().remove(&store).ok_or_else(no_answer)?;
    let mut client = node.peers().client(&address).map_err(BackupError::unavailable)?;
    let (from, revision) = (node.store_id().0, node.meta().get().revision);
    let payload = encode(&Message { from, job: job.to_owned(), revision, request: asked });
    let message = RulesRequest { header: Some(header(&node.cluster_id(), from, timeout)), workspace: String::new(), payload };
    let sent = Box::pin(tokio::time::timeout(timeout, client.restore(request(message, timeout))));
    let reply = node.while_heard(store, sent).await.and_then(std::result::Result::ok).ok_or_else(no_answer)?;
    let reply = reply.map_err(|status| BackupError::unavailable(status.message()))?.into_inner();
    decode::<std::result::Result<Imported, String>>(&reply.payload).map_err(BackupError::unavailable)?.map_err(BackupError::unavailable)
}

/// Has another node lead a restore whose backup this one cannot read. Returns whether one could, once its attempt has ended.
pub(crate) async fn hand_over(node: &ClusterHandle, job: &Job) -> bool {
    for store in partners(node) {
        match call(node, store, &job.id, Request::Lead).boxed().await {
            Ok(_) => return true,
            Err(error) => tracing::debug!(peer = store.0, %error, "a node cannot lead the restore"),
        }
    }
    false
}

/// Answers the RPC `Restore`. Errors are part of the payload.
pub fn serve<'a>(node: &'a Arc<BackupHandle>, payload: &'a [u8]) -> BoxFuture<'a, Bytes> {
    Box::pin(async move { encode(&answer(node, payload).await.map_err(|error| error.to_string())) })
}

async fn answer(node: &Arc<BackupHandle>, payload: &[u8]) -> Result<Imported> {
    let Message { from, job, revision, request } = decode(payload).map_err(BackupError::unavailable)?;
    let (cluster, deadline) = (node.cluster(), Instant::now() + request.time_max());
    let meta = cluster.meta().reached(revision, Instant::now() + WAIT_MAX).await;
    let meta = meta.ok_or_else(|| BackupError::unavailable("it has not received the newest cluster metadata"))?;
    let job = meta.backup.running().filter(|running| running.id == job).ok_or(BackupError::Ended)?;
    let work = match &request {
        Request::Import(segment) => import(node, job, segment).boxed(),
        Request::Lead => lead(node, job).boxed(),
    };
    // A node that wakes from a long pause must not bring back samples that were deleted after the restore.
    let work = jobs::while_running(cluster, job, || Instant::now() < deadline, work);
    cluster.while_heard(StoreId(from), work).await.unwrap_or(Err(BackupError::Ended))
}

async fn import(node: &BackupHandle, job: &Job, segment: &Segment) -> Result<Imported> {
    let mut slot = node.open_backup.0.lock().await;
    // After a failure, the backup is opened again.
    let mut opened = match slot.take().filter(|opened| opened.job == job.id) {
        Some(opened) => opened,
        None => Opened { job: job.id.clone(), archive: in_time(open(node, job).boxed()).await?, keys: BTreeMap::new() },
    };
    let keys = match opened.keys.get(&segment.source) {
        Some(keys) => keys.clone(),
        None => in_time(keys_of(node, &opened.archive, &segment.source).boxed()).await?,
    };
    let object = in_time(async { Ok(opened.archive.store.get(&segment.name).await?) }.boxed()).await?;
    let mut imported = segment.import(node, &keys, object).await?;
    opened.keys.insert(segment.source.clone(), keys);
    *slot = Some(opened);
    imported.damage.pop().map_or(Ok(imported), Err)
}

async fn lead(node: &Arc<BackupHandle>, job: &Job) -> Result<Imported> {
    in_time(open(node, job).boxed()).await?;
    tracing::info!(job = job.id, "this node leads the restore, because the meta leader cannot read the backup");
    match jobs::execute(node, job).boxed().await {
        Err(error) if error.is_out_of_reach() => return Err(error),
        Err(error) => jobs::report(node.cluster(), job, error).await,
        Ok(()) => {}
    }
    Ok(Imported::default())
}

async fn open(node: &BackupHandle, job: &Job) -> Result<Archive> {
    let Task::Restore(restore) = &job.task else { return Err(BackupError::Ended) };
    Archive::open(node.storage(), &store::open_for_job(node.cluster(), &job.task).await?, &restore.backup).await
}

async fn keys_of(node: &BackupHandle, archive: &Archive, id: &str) -> Result<Keys> {
    let entry = archive.manifest.workspaces.iter().find(|entry| entry.id == id);
    let settings = archive.settings(entry.ok_or_else(|| BackupError::NotFound { what: format!("workspace {id}") })?).await?;
    workspace_keys(node.storage(), &settings.record).await
}

async fn in_time<T>(read: BoxFuture<'_, Result<T>>) -> Result<T> {
    let late = |_| BackupError::unavailable(format_args!("it has no answer from the backup store after {} seconds", WAIT_MAX.as_secs()));
    tokio::time::timeout(WAIT_MAX, read).await.map_err(late)?
}
