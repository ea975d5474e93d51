//! Imports samples of any age within retention.
//!
//! An import alternates two steps, which overlap: a worker thread decodes and encodes the next few megabytes, while the previous ones
//! travel to their shards. So its memory does not depend on the size of its input.

mod backlog;
mod encode;
mod error;
mod extras;
mod lines;
mod send;
mod source;
#[cfg(test)]
mod tests;

pub(crate) use backlog::{Backlog, BacklogSelection, ImportedBacklog};
pub use db_client::import_summary::Summary;
pub use db_client::write::Series;
pub use error::ImportError;
pub use extras::{Extras, write_extras};
pub use lines::{LINE_BYTES_MAX, LineOptions};
pub use source::Source;

use crate::room::{Claim, FairPool, Traffic};
use crate::route::Kind;
use crate::{IngestHandle, metrics};
use base::scope::Scope;
use base::task;
use bytes::Bytes;
use cluster::view::Workspace;
use encode::{Encoded, Encoder, Plan, Routed};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use lines::Lines;
use model::limits::REQUEST_BODY_TIMEOUT;
use source::{Feed, Frames, Reencoded};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Bytes of a body of frames.
pub const BODY_BYTES_MAX: usize = 16 << 20;
/// Bytes of a stream that are read before they are encoded.
pub const STREAM_BUFFER_BYTES: usize = 4 << 20;
/// How long an import may go without progress if its client repeats it after an error.
pub const STALL_MAX: Duration = Duration::from_secs(15);
/// How long a stream may go without progress. Its client cannot repeat it cheaply.
pub const STREAM_STALL_MAX: Duration = Duration::from_secs(600);
/// Memory of an import besides its input: the batches being encoded and those being sent.
const WORKING_BYTES: usize = 8 << 20;
/// Time after which the lines of a slow stream are encoded although the buffer is not full.
const STREAM_FLUSH_AFTER: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Imports `source` into a workspace. Existing samples are never changed, so repeating an import is safe, also after dropping the future.
///
/// # Errors
/// See [`ImportError`]. Some of the samples may be stored.
pub fn import<'a>(
    node: &'a IngestHandle,
    workspace: &'a Arc<Workspace>,
    scope: &'a Scope,
    source: Source,
) -> BoxFuture<'a, Result<Summary, ImportError>> {
    Box::pin(async move {
        let bytes = if let Source::Frames(body) = &source { body.len() } else { 0 };
        Importer::begin(node, workspace, scope, bytes, STALL_MAX).await?.run(source).await
    })
}

/// The memory of one import.
#[derive(Debug)]
struct ImportMemory {
    of_imports: Claim,
    _of_writes: Claim,
}

impl ImportMemory {
    /// Waits for `bytes` of the allowance for imports, and of the write pool. A larger import than the allowance takes all of it.
    async fn take(node: &IngestHandle, workspace: &str, bytes: usize) -> Self {
        let bytes = bytes.min(node.import_room().size_bytes());
        let of_imports = wait_for(node.import_room(), workspace, bytes).await;
        Self { of_imports, _of_writes: wait_for(node.write_room(), workspace, bytes).await }
    }
}

async fn wait_for(pool: &FairPool, workspace: &str, bytes: usize) -> Claim {
    loop {
        let claim = pool.claim(workspace, Traffic::Imports);
        if claim.grow_to(bytes).await.is_ok() {
            return claim;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// One import, with its memory reserved.
#[derive(Debug)]
pub struct Importer<'a> {
    node: &'a IngestHandle,
    workspace: &'a str,
    scope: &'a Scope,
    stall_max: Duration,
    kind: Kind,
    /// Whether the samples are a [`Backlog`].
    is_backlog: bool,
    /// The name of the HA replica of the series whose labels name none.
    ha_replica: Option<Arc<str>>,
    /// Batches that are encoded and not sent yet.
    pending: Vec<Routed>,
    /// What the shards reported.
    applied: Summary,
    /// What reached no shard.
    filtered: Summary,
    memory: ImportMemory,
}

impl<'a> Importer<'a> {
    /// Waits for memory for an input of `input_bytes`. Call this before reading the input. The import fails once it has made no progress
    /// for `stall_max`.
    ///
    /// # Errors
    /// [`ImportError::NoRoom`].
    pub async fn begin(
        node: &'a IngestHandle,
        workspace: &'a Workspace,
        scope: &'a Scope,
        input_bytes: usize,
        stall_max: Duration,
    ) -> Result<Self, ImportError> {
        let memory = timeout(stall_max, ImportMemory::take(node, &workspace.record.id, input_bytes + WORKING_BYTES)).await;
        Ok(Self {
            node,
            workspace: &workspace.record.id,
            scope,
            stall_max,
            kind: Kind::Import,
            is_backlog: false,
            ha_replica: None,
            pending: Vec::new(),
            applied: Summary::default(),
            filtered: Summary::default(),
            memory: memory.map_err(|_| ImportError::NoRoom)?,
        })
    }

    /// The claim that covers the input. An upload that is received through it is cancelled if it stalls while other imports wait.
    #[must_use]
    pub fn claim(&self) -> &Claim {
        &self.memory.of_imports
    }

    /// Names the HA replica of the series whose labels name none. An empty name means that they are of no replica.
    #[must_use]
    pub fn with_ha_replica(self, name: &str) -> Self {
        Self { ha_replica: (!name.is_empty()).then(|| name.into()), ..self }
    }

    /// Imports a source that is in memory.
    ///
    /// # Errors
    /// As [`import`].
    pub async fn run(mut self, source: Source) -> Result<Summary, ImportError> {
        if matches!(source, Source::Restored(_)) {
            self.kind = Kind::Restore;
        }
        let feed: Box<dyn Feed> = match source {
            Source::Frames(body) => Box::new(Frames::new(body)),
            Source::Series(series) => Box::new(source::Listed::new(series, false)),
            Source::Restored(series) => Box::new(source::Restored(series.into_iter())),
            Source::Internal(series) => Box::new(source::Listed::new(series, true)),
        };
        self.add(feed).await?;
        self.finish().await
    }

    /// Imports a stream of JSON lines, reading it only as fast as the shards take the samples.
    ///
    /// # Errors
    /// As [`import`]. The lines before a damaged one are stored.
    pub async fn run_lines<E>(
        mut self,
        body: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin),
        options: LineOptions,
    ) -> Result<Summary, ImportError> {
        let mut lines = Box::new(Lines::new(options));
        while !lines.is_closed() {
            let mut deadline = Instant::now() + REQUEST_BODY_TIMEOUT;
            while lines.buffered_bytes() < STREAM_BUFFER_BYTES && !lines.is_closed() {
                let is_empty = lines.buffered_bytes() == 0;
                match timeout_at(deadline, body.next()).await {
                    Ok(Some(piece)) => lines.push(piece.map_err(|_| ImportError::CutOff)?),
                    Ok(None) => lines.close(),
                    Err(_) if is_empty => return Err(ImportError::Idle { after: REQUEST_BODY_TIMEOUT }),
                    Err(_) => break,
                }
                if is_empty && lines.buffered_bytes() > 0 {
                    deadline = Instant::now() + STREAM_FLUSH_AFTER;
                }
            }
            lines = self.add(lines).await?;
        }
        self.finish().await
    }

    /// Encodes all that `feed` has, and sends all but the last step of it.
    async fn add<F: Feed + ?Sized>(&mut self, mut feed: Box<F>) -> Result<Box<F>, ImportError> {
        loop {
            let pending = std::mem::take(&mut self.pending);
            let (step, delivered) = futures::join!(self.encode(feed), self.deliver(pending));
            let (applied, filtered) = delivered?;
            let (returned, encoded, has_more) = step?;
            feed = returned;
            self.applied.add(applied);
            self.filtered.add(filtered);
            self.filtered.add(encoded.summary);
            self.pending = encoded.batches;
            match has_more {
                Ok(true) => {}
                Ok(false) => return Ok(feed),
                Err(error @ ImportError::Forbidden { .. }) => return Err(error),
                Err(damage) => return self.flush().await.and(Err(damage)),
            }
        }
    }

    async fn flush(&mut self) -> Result<(), ImportError> {
        let pending = std::mem::take(&mut self.pending);
        let (applied, filtered) = self.deliver(pending).await?;
        self.applied.add(applied);
        self.filtered.add(filtered);
        Ok(())
    }

    async fn finish(mut self) -> Result<Summary, ImportError> {
        self.flush().await?;
        let Self { node, workspace, mut applied, filtered, .. } = self;
        // Shards count what they refuse themselves.
        for (reason, samples) in filtered.discarded() {
            node.limits().ledger().discard(workspace, reason, samples);
        }
        applied.add(filtered);
        for (reason, samples) in applied.discarded() {
            metrics::count_discarded(workspace, reason, samples);
        }
        if applied.deduplicated > 0 {
            metrics::count_deduplicated(workspace, applied.deduplicated);
        }
        Ok(applied)
    }

    /// Encodes one step on a worker thread. The last result tells whether the feed has more.
    async fn encode<F: Feed + ?Sized>(&self, mut feed: Box<F>) -> Result<(Box<F>, Encoded, Result<bool, ImportError>), ImportError> {
        let plan = self.plan().await?;
        let step = task::blocking(move || {
            let mut encoder = Encoder::new(&plan)?;
            let has_more = feed.feed(&mut encoder);
            Ok((feed, encoder.finish(), has_more))
        });
        step.await.map_err(ImportError::unavailable)?
    }

    /// The current settings of the workspace, and the time. A long import follows their changes from step to step.
    async fn plan(&self) -> Result<Plan, ImportError> {
        let deadline = Instant::now() + self.stall_max;
        let now_ms = loop {
            match self.node.cluster().time().now() {
                Ok(now_ms) => break now_ms,
                Err(error) if Instant::now() >= deadline => return Err(ImportError::unavailable(error)),
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        };
        let workspace = self.node.cluster().meta().workspace(self.workspace).ok_or(ImportError::NoWorkspace)?;
        Ok(Plan {
            workspace,
            scope: self.scope.clone(),
            is_backlog: self.is_backlog,
            ha_replica: self.ha_replica.clone(),
            now_ms,
            confirmed_ms: self.node.cluster().meta().confirmed_ms().min(Some(now_ms)),
        })
    }

    /// Sends batches until each has a final result, and encodes again those that the shard map or the retention rules have outdated
    /// (`invariants.md` C8). Returns what the shards reported, and what newer rules refused.
    async fn deliver(&self, mut batches: Vec<Routed>) -> Result<(Summary, Summary), ImportError> {
        let (mut applied, mut filtered, mut deadline) = (Summary::default(), Summary::default(), None);
        loop {
            let outdated = send::all(self.node, batches, self.stall_max, self.kind, &mut applied).await?;
            let Some(first) = outdated.first() else { return Ok((applied, filtered)) };
            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + self.stall_max) {
                return Err(ImportError::unavailable("the shard map is being updated"));
            }
            // While a generation is pending there is no newer map. Then the shards are asked again.
            self.node.cluster().meta().newer_map(&first.workspace.record, Instant::now() + 5 * RETRY_PAUSE).await;
            let (_, encoded, has_more) = self.encode(Box::new(Reencoded(outdated))).await?;
            has_more?;
            filtered.add(encoded.summary);
            batches = encoded.batches;
        }
    }
}
