//! Adds scrapes to the spool, reads them back, and removes them.

use super::backlog::Waiting;
use super::segment_file::{self, SegmentHeader, SpooledScrape};
use super::segments::{Medium, Segment};
use super::{Write, backfill, turn};
use crate::{ScraperHandle, metrics};
use base::task::blocking;
use db_client::Workspace;
use model::seal::Seal;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

const FOLDER: &str = "scrape-spool";
const DISK_BYTES_MAX: u64 = 4 << 30;
/// A file is charged in whole blocks, which also bounds the number of files.
const BLOCK_BYTES: u64 = 4096;
/// What a scrape in memory is assumed to take besides its batch.
const SCRAPE_OVERHEAD_BYTES: usize = 1024;
/// A segment ends with the scrape that reaches this number of samples.
pub(super) const SEGMENT_SAMPLES: u64 = 50_000;
/// How long a key provider may take.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);

fn folder(node: &ScraperHandle) -> PathBuf {
    node.local.config().node.data.join(FOLDER)
}

fn path(node: &ScraperHandle, number: u64) -> PathBuf {
    folder(node).join(format!("{number:012}"))
}

async fn seal_of(node: &ScraperHandle, workspace: &Workspace) -> Option<Seal> {
    tokio::time::timeout(KEY_TIMEOUT, node.keys.seal(&workspace.record)).await.ok()?
}

/// The limit of all files. They leave twice the reserve free, so that the node can still take the writes of the recovery.
fn disk_bytes_max(node: &ScraperHandle) -> u64 {
    let usable = node.local.free_disk_bytes().saturating_add(node.queue.spool.lock().bytes_in(Medium::Disk));
    usable.saturating_sub(node.local.config().storage.min_free_bytes.saturating_mul(2)).min(DISK_BYTES_MAX)
}

/// Takes over the files of earlier processes. It must complete before the first scrape.
pub(crate) async fn resume(node: &Arc<ScraperHandle>) {
    let own = Arc::clone(node);
    match blocking(move || list_files(&own)).await.unwrap_or_else(|aborted| Err(io::Error::other(aborted))) {
        Ok(segments) => segments.into_iter().for_each(|segment| push(node, segment)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "cannot list the files of spooled scrapes"),
    }
    node.queue.has_resumed.store(true, Ordering::Relaxed);
}

fn list_files(node: &ScraperHandle) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for file in fs::read_dir(folder(node))? {
        let file = file?;
        let Ok(number) = file.file_name().to_string_lossy().parse::<u64>() else { continue };
        match segment_file::read_header(&file.path()) {
            Ok(header) => {
                let bytes = file.metadata()?.len().next_multiple_of(BLOCK_BYTES);
                segments.push(Segment { number, header, bytes, in_memory: None });
            }
            Err(error) => {
                tracing::warn!(path = %file.path().display(), %error, "a file of spooled scrapes is unreadable, and is removed");
                segment_file::remove(&file.path());
            }
        }
    }
    segments.sort_by_key(|segment| segment.number);
    Ok(segments)
}

fn push(node: &Arc<ScraperHandle>, segment: Segment) {
    let SegmentHeader { workspace, since_ms, .. } = segment.header.clone();
    let mut spool = node.queue.spool.lock();
    if spool.push(segment) {
        node.lists.set_spooled_since(&workspace, Some(since_ms));
        node.local.tasks().spawn("scrape backfill", backfill::run(Arc::clone(node), workspace.clone()));
    }
    metrics::scrapes::set_spool_bytes(&workspace, spool.disk_bytes_of(&workspace));
}

/// Moves batches of a workspace to the end of the spool, and drops the oldest segments beyond its limits.
pub(super) async fn append(node: &Arc<ScraperHandle>, id: &str, mut batches: Vec<Waiting<Write>>) {
    let Some(workspace) = node.metadata.view().workspace(id) else { return };
    let created_ms = workspace.record.created_ms;
    batches.retain(|waiting| waiting.value.created_ms == created_ms);
    batches.sort_by_key(|waiting| waiting.value.slot_ms);
    let seal = seal_of(node, &workspace).await;
    let disk_bytes_max = disk_bytes_max(node);
    let silence_ms = i64::try_from(turn::silence(node).unwrap_or_default().as_millis()).unwrap_or(0);
    let mut batches = batches.into_iter().peekable();
    while let Some(oldest_ms) = batches.peek().map(|waiting| waiting.value.slot_ms) {
        let mut part = Vec::new();
        let mut samples = 0;
        while let Some(waiting) = batches.next_if(|_| samples < SEGMENT_SAMPLES) {
            samples += waiting.value.batch.samples();
            waiting.value.status.set(Some("the samples wait on the node until the cluster takes writes".to_owned()));
            part.push(waiting);
        }
        let since_ms = node.queue.spool.lock().of(id).next().map(|first| first.header.since_ms);
        let since_ms = since_ms.unwrap_or_else(|| oldest_ms.min(node.metadata.time().latest() - silence_ms));
        let header = SegmentHeader { workspace: id.to_owned(), created_ms, since_ms, oldest_ms, samples };
        let own = Arc::clone(node);
        let seal = seal.clone();
        match blocking(move || store(&own, header, &part, seal.as_ref(), disk_bytes_max)).await {
            Ok(segment) => push(node, segment),
            Err(_) => metrics::scrapes::count_dropped(id, samples),
        }
    }
    for (medium, bytes_max) in [(Medium::Disk, disk_bytes_max), (Medium::Memory, node.local.shares().scrape_queue / 2)] {
        let excess = || node.queue.spool.lock().excess(medium, bytes_max);
        while let Some(segment) = excess() {
            remove(node, &segment, segment.header.samples).await;
        }
    }
}

/// Encodes batches, and writes them to a file if that is possible. Blocks.
fn store(node: &ScraperHandle, header: SegmentHeader, batches: &[Waiting<Write>], seal: Option<&Seal>, disk_bytes_max: u64) -> Segment {
    let encode = |waiting: &Waiting<Write>| SpooledScrape {
        target: waiting.target,
        slot_ms: waiting.value.slot_ms,
        samples: waiting.value.batch.samples(),
        report: waiting.value.batch.report_series(),
        batch: waiting.value.batch.encode().into(),
    };
    let scrapes: Vec<SpooledScrape> = batches.iter().map(encode).collect();
    let number = node.queue.spool.lock().next_number();
    let write_file = || -> io::Result<u64> {
        let file = segment_file::encode(&header, &scrapes, seal.ok_or_else(|| io::Error::other("the key is not available"))?)?;
        let bytes = (file.len() as u64).next_multiple_of(BLOCK_BYTES);
        if bytes > disk_bytes_max {
            return Err(io::ErrorKind::StorageFull.into());
        }
        segment_file::create(&path(node, number), &file).map(|()| bytes)
    };
    match write_file() {
        Ok(bytes) => Segment { number, header, bytes, in_memory: None },
        Err(error) => {
            if node.queue.spool.lock().bytes_in(Medium::Memory) == 0 {
                tracing::warn!(workspace = header.workspace, %error, "cannot spool scrapes to disk; they wait in memory");
            }
            let bytes = scrapes.iter().map(|scrape| (scrape.batch.len() + SCRAPE_OVERHEAD_BYTES) as u64).sum();
            Segment { number, header, bytes, in_memory: Some(scrapes) }
        }
    }
}

/// Returns the intact scrapes of a segment, or `None` while the key of its workspace is unavailable.
pub(super) async fn read(node: &ScraperHandle, workspace: &Workspace, segment: &Segment) -> Option<Vec<SpooledScrape>> {
    if let Some(scrapes) = &segment.in_memory {
        return Some(scrapes.clone());
    }
    let seal = seal_of(node, workspace).await?;
    let path = path(node, segment.number);
    let id = segment.header.workspace.clone();
    let read_file = move || {
        let file = fs::read(&path).inspect_err(|error| tracing::warn!(path = %path.display(), %error, "cannot read spooled scrapes"));
        segment_file::decode(&file.unwrap_or_default(), &id, &seal)
    };
    Some(blocking(read_file).await.unwrap_or_default())
}

/// Removes a segment and counts its `lost_samples`, unless it is gone already.
pub(super) async fn remove(node: &ScraperHandle, segment: &Segment, lost_samples: u64) {
    let workspace = &segment.header.workspace;
    if !node.queue.spool.lock().remove(segment) {
        return;
    }
    metrics::scrapes::count_dropped(workspace, lost_samples);
    metrics::scrapes::set_spool_bytes(workspace, node.queue.spool.lock().disk_bytes_of(workspace));
    if segment.medium() == Medium::Disk {
        let path = path(node, segment.number);
        let _ = blocking(move || segment_file::remove(&path)).await;
    }
}
