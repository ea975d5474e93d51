//! Sends each part of a write to the leader of its shard, and retries until it has a result or the deadline passes.

mod batch;
mod ids;
mod outcome;
mod remote;

pub(crate) use batch::WriteBatcher;
pub use batch::after_pause;
pub(crate) use ids::SeriesIds;
pub use outcome::{PartOutcome, RouteError};
pub use remote::{serve, serve_each};

use super::split::ShardWrite;
use crate::room::Traffic;
use crate::{IngestHandle, metrics};
use base::span::{self, StageSite};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use model::backoff::Backoff;
use model::planted::{self, Bug};
use model::{ShardId, StoreId};
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::shard::LocalShard;
use storage::shard::election::Hearing;
use storage::shard::runner::{Outcome, QueuedWrite, WriteReceipt};
use storage::shard::twin::Twin;
use tokio::time::Instant;
use tsdb::verdict::PartVerdict;

/// How long the parts of a request are retried before it fails with 503.
pub const BUDGET: Duration = Duration::from_secs(10);
/// How long a leader waits for the first shard to hear an HA replica. That one waits up to 3 s for the others.
const ANNOUNCEMENT_BUDGET: Duration = Duration::from_secs(4);
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(500));
/// How long a part holds the leader's memory at most. A shard that takes longer refuses further parts itself, and must not delay others.
const CHARGE_TIME_MAX: Duration = Duration::from_secs(2);

/// What the rows of a part are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Write,
    /// A write whose samples may be out of order within the late window.
    LateWrite,
    /// Results of rules, and the metrics of the cluster itself.
    Rule,
    Scrape,
    /// As [`Self::LateWrite`], for a spooled scrape.
    LateScrape,
    Import,
    /// An import from a backup.
    Restore,
    /// An import of the samples of a write that are older than the late window.
    Backlog,
}

impl Kind {
    fn is_import(self) -> bool {
        matches!(self, Self::Import | Self::Restore | Self::Backlog)
    }

    fn is_backlog(self) -> bool {
        matches!(self, Self::LateWrite | Self::LateScrape | Self::Backlog)
    }

    fn is_scrape(self) -> bool {
        matches!(self, Self::Scrape | Self::LateScrape)
    }
}

/// A part that has no result yet.
struct Open {
    index: usize,
    shard: ShardId,
    batch_id: u128,
    generation: u64,
    rows: Bytes,
    kind: Kind,
    twin: Option<Arc<Twin>>,
    /// The pause of the sender, if the part may wait for a batch.
    pause: Option<Duration>,
    /// Why the last attempt failed.
    error: RouteError,
}

/// Writes the parts of one request, until `deadline`; `outcomes[i]` belongs to `parts[i]`. A scraped sample for a slot that another node
/// has written counts as stored.
///
/// Cancelling the future leaves parts that may or may not be applied; a retry of the same bytes is safe.
pub(crate) async fn write(node: &IngestHandle, workspace: &str, kind: Kind, parts: &[ShardWrite], deadline: Instant) -> Vec<PartOutcome> {
    let request_id: u128 = rand::rng().random();
    let mut outcomes = send(node, workspace, request_id, kind, parts, deadline).await;
    if !kind.is_scrape() {
        return outcomes;
    }
    for outcome in &outcomes {
        if let PartOutcome::Final(verdict) = outcome {
            metrics::count_refused_scraped(workspace, verdict);
        }
    }
    outcomes.iter_mut().for_each(PartOutcome::accept_duplicates);
    outcomes
}

/// As [`write()`], for one part whose rows are a batch of imported samples. `batch_id` identifies it across calls.
pub(crate) async fn import(
    node: &IngestHandle,
    workspace: &str,
    batch_id: u128,
    kind: Kind,
    part: &ShardWrite,
    deadline: Instant,
) -> PartOutcome {
    send(node, workspace, batch_id, kind, std::slice::from_ref(part), deadline).await.remove(0)
}

async fn send(
    node: &IngestHandle,
    workspace: &str,
    request_id: u128,
    kind: Kind,
    parts: &[ShardWrite],
    deadline: Instant,
) -> Vec<PartOutcome> {
    let mut outcomes: Vec<Option<PartOutcome>> = vec![None; parts.len()];
    let open_part = |(index, part): (usize, &ShardWrite)| Open {
        index,
        shard: part.shard,
        batch_id: request_id.wrapping_add(index as u128),
        generation: part.generation,
        rows: part.rows.clone(),
        kind,
        twin: part.twin.clone(),
        pause: batch::pause_for(&part.rows),
        error: RouteError::NotSent,
    };
    let mut open: Vec<Open> = parts.iter().enumerate().map(open_part).collect();
    let mut backoff = BACKOFF.first();
    for attempt in 0.. {
        let left = deadline.saturating_duration_since(Instant::now());
        let mut still_open = Vec::new();
        for (mut part, outcome) in round(node, workspace, open, attempt, left).await {
            if let Outcome::NotLeader(leader) = outcome {
                node.storage().leaders().note(part.shard, leader);
            }
            part.error = match classify(part.shard, outcome) {
                Ok(outcome) => {
                    outcomes[part.index] = Some(outcome);
                    continue;
                }
                Err(error) => error,
            };
            // A hibernating follower does not notice that its leader is gone.
            if let Some(local) = node.storage().shards().get(part.shard) {
                local.group.stir();
            }
            still_open.push(part);
        }
        open = still_open;
        let pause = backoff.mul_f64(rand::rng().random_range(0.5..1.0));
        if open.is_empty() || Instant::now() + pause >= deadline || open.iter().any(|part| node.cluster().is_out_of_room(part.shard)) {
            break;
        }
        span::timed("retry_wait", tokio::time::sleep(pause)).await;
        if note_deleted_shards(&node.cluster().meta().get(), &mut open) {
            break;
        }
        backoff = BACKOFF.after(backoff);
    }
    finish(outcomes, open)
}

/// Returns when a request that begins now fails. Slow syncs at most double the [`BUDGET`].
pub(crate) fn deadline(node: &IngestHandle) -> Instant {
    Instant::now() + BUDGET + node.cluster().groups().sync_allowance()
}

/// Returns the result of a part, or why it must be sent again.
fn classify(shard: ShardId, outcome: Outcome) -> Result<PartOutcome, RouteError> {
    match outcome {
        Outcome::NeedsLabels => Ok(PartOutcome::NeedsLabels),
        Outcome::Applied(verdict) if verdict.is_final() || !verdict.unresolved && planted::is(Bug::StaleMapAsDone) => {
            Ok(PartOutcome::Final(verdict))
        }
        Outcome::Applied(verdict) if !verdict.unresolved => Ok(PartOutcome::StaleMap(verdict)),
        Outcome::Applied(PartVerdict { cold_day: Some(day), .. }) => Err(RouteError::ColdDay { shard, day }),
        Outcome::Applied(_) => Err(RouteError::UnknownSeries(shard)),
        Outcome::NotLeader(_) => Err(RouteError::NoLeader(shard)),
        Outcome::Unavailable(reason) => Err(RouteError::Unavailable(reason)),
        Outcome::Overloaded => Err(RouteError::QueueFull(shard)),
        Outcome::Unknown => Err(RouteError::NoResponse(shard)),
    }
}

/// Sets the error of the parts whose shard no longer exists, and returns whether there are any.
fn note_deleted_shards(meta: &meta::MetaState, open: &mut [Open]) -> bool {
    let mut is_any = false;
    for part in open.iter_mut().filter(|part| meta.record(part.shard).is_none()) {
        part.error = RouteError::Deleted(part.shard);
        is_any = true;
    }
    is_any
}

/// Returns the outcomes of all parts. Those that are still `open` are unfinished.
fn finish(mut outcomes: Vec<Option<PartOutcome>>, open: Vec<Open>) -> Vec<PartOutcome> {
    let done = outcomes.iter().flatten().find(|o| matches!(o, PartOutcome::Final(_))).cloned();
    if let Some(done) = done.filter(|_| planted::is(Bug::AckSomeParts)) {
        return outcomes.into_iter().map(|o| o.unwrap_or_else(|| done.clone())).collect();
    }
    for part in open {
        metrics::count_unfinished_part(part.error.label());
        outcomes[part.index] = Some(PartOutcome::Unfinished(part.error));
    }
    outcomes.into_iter().map(|o| o.unwrap_or(PartOutcome::Unfinished(RouteError::NotSent))).collect()
}

/// One attempt at every open part: local parts by call, others by one request to each leader's node.
async fn round(node: &IngestHandle, workspace: &str, open: Vec<Open>, attempt: usize, left: Duration) -> Vec<(Open, Outcome)> {
    let meta = node.cluster().meta().get();
    let mut local = Vec::new();
    let mut remote: BTreeMap<StoreId, Vec<Open>> = BTreeMap::new();
    let mut done = Vec::new();
    for part in open {
        match node.storage().leaders().leader(node.storage(), &meta, part.shard, attempt) {
            Some(store) if store == node.cluster().store_id() => local.push(part),
            Some(store) => remote.entry(store).or_default().push(part),
            None => done.push((part, Outcome::NotLeader(None))),
        }
    }
    let local = join_all(local.into_iter().map(|part| async move {
        let Open { batch_id, generation, ref rows, ref twin, .. } = part;
        let (is_restore, is_scrape) = (part.kind == Kind::Restore, part.kind.is_scrape());
        let (is_rule_output, is_backlog) = (part.kind == Kind::Rule, part.kind.is_backlog());
        let (rows, twin) = (rows.clone(), twin.clone());
        let of_shard = QueuedWrite { batch_id, generation, rows, twin, is_restore, is_scrape, is_rule_output, is_backlog };
        let receipt = write_local(node, part.shard, of_shard, part.kind, part.pause, left).await;
        record_stages(StageSite { node: node.cluster().store_id(), shard: part.shard }, receipt.queue_time, receipt.commit_time);
        (part, receipt.outcome)
    }));
    let remote = join_all(remote.into_iter().map(|(store, parts)| remote::write(node, &meta, workspace, store, parts, left)));
    let (local, remote) = futures::join!(local, remote);
    done.extend(local);
    done.extend(remote.into_iter().flatten());
    done
}

/// Adds the leader's times to the span of the request. A part that was not queued has none.
fn record_stages(site: StageSite, queue_time: Duration, commit_time: Duration) {
    if !(queue_time + commit_time).is_zero() {
        span::record(site, &[("leader_queue", queue_time), ("commit", commit_time)]);
    }
}

/// Writes a part, or an imported batch, through this node's own replica.
fn write_local(
    node: &IngestHandle,
    shard: ShardId,
    part: QueuedWrite,
    kind: Kind,
    pause: Option<Duration>,
    left: Duration,
) -> BoxFuture<'_, WriteReceipt> {
    Box::pin(async move {
        let Some(local) = node.storage().shards().get(shard) else {
            return Outcome::Unavailable(format!("shard {shard} has no replica on this node")).into();
        };
        local.group.stir();
        let outcome = async {
            if kind.is_import() {
                return storage::shard::import::submit(node.storage(), &local, part).await.into();
            }
            let announce = |hearing| announce(node, local.workspace.as_str(), hearing, part.twin.clone());
            if let Err(error) = storage::shard::election::inherit(node.storage(), &local, &part, announce).await {
                return Outcome::Unavailable(error.to_string()).into();
            }
            if let Some(receipt) = stand_for_election(node, &local, &part).await {
                return receipt;
            }
            queue_fairly(node, &local, part, kind, pause).await
        };
        let outcome = tokio::time::timeout(left, node.cluster().while_heard(node.cluster().store_id(), outcome)).await;
        outcome.ok().flatten().unwrap_or(Outcome::Unknown.into())
    })
}

/// Decides a vacant HA election before old samples are judged by it. Returns a receipt if that has failed.
async fn stand_for_election(node: &IngestHandle, local: &LocalShard, part: &QueuedWrite) -> Option<WriteReceipt> {
    let twin =
        part.twin.as_ref().filter(|twin| local.shard.must_stand_first(node.cluster().time().latest(), twin.borrowed(), &part.rows))?;
    let (batch_id, twin) = (rand::rng().random(), Some(Arc::clone(twin)));
    let receipt = local.queue.write_urgent(QueuedWrite { batch_id, rows: Bytes::new(), twin, is_backlog: false, ..*part }, None).await;
    (!matches!(receipt.outcome, Outcome::Applied(_))).then_some(receipt)
}

/// Lets an HA replica stand for election in the first shard, and returns whether that shard has heard it.
fn announce<'a>(node: &'a IngestHandle, workspace: &'a str, hearing: Hearing, twin: Option<Arc<Twin>>) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let part = ShardWrite::announcing(hearing.shard, hearing.generation, twin);
        let kind = if hearing.is_backlog { Kind::LateWrite } else { Kind::Write };
        let outcomes = write(node, workspace, kind, &[part], Instant::now() + ANNOUNCEMENT_BUDGET).await;
        matches!(outcomes[..], [PartOutcome::Final(_)])
    })
}

/// Waits for the workspace's turn in the leader's memory, and then puts a part into the queue of its shard.
async fn queue_fairly(
    node: &IngestHandle,
    local: &Arc<LocalShard>,
    part: QueuedWrite,
    kind: Kind,
    pause: Option<Duration>,
) -> WriteReceipt {
    let traffic = match kind {
        Kind::Rule => Traffic::Rules,
        Kind::Scrape | Kind::LateScrape => Traffic::Scrapes,
        Kind::Write | Kind::LateWrite | Kind::Import | Kind::Restore | Kind::Backlog => Traffic::of_write(Some(part.rows.len())),
    };
    let claim = node.proposal_room().claim(local.workspace.as_str(), traffic);
    if claim.admit(part.rows.len()).await.is_err() {
        return Outcome::Overloaded.into();
    }
    let mut queued = std::pin::pin!(async {
        match limits::continuing::look_up(node.limits(), local, &part).await {
            Ok(lookup) if kind == Kind::Rule || kind.is_scrape() => local.queue.write_urgent(part, lookup).await,
            Ok(lookup) => local.queue.write_with(part, lookup, pause.and_then(|pause| node.batcher().wait(node.cluster(), pause))).await,
            Err(error) => Outcome::Unavailable(error.to_string()).into(),
        }
    });
    if let Ok(receipt) = tokio::time::timeout(CHARGE_TIME_MAX, &mut queued).await {
        return receipt;
    }
    drop(claim);
    queued.await
}
