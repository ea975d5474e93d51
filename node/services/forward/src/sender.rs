//! The rounds of one shard for one destination, during one term of its leader. It can be dropped at any time: the next sender continues
//! at the position in the log, and cuts the same requests.

use crate::batch::{Batch, Batcher, ExemplarMarks};
use crate::budget::Suspects;
use crate::client::Client;
use crate::delivery::{Circumstances, Delivered, Delivery};
use crate::handle::LastError;
use crate::pace::{Pace, wait_for_predecessors};
use crate::status::BARRIER_TIMEOUT;
use db_client::shards::{LedShard, ShardError};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tsdb::forward::{Cause, ForwardEntry, Loss, Position, Progress, RoundId};

/// A round ends this long ago, so that most samples arrive ahead of the cursor.
const SETTLE_MS: i64 = 2000;
/// The longest time that a round covers.
pub(crate) const ROUND_MS_MAX: i64 = 600_000;
/// A new leader repeats the requests of about this long.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a pass over the held series begins.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// How often a sender checks whether its shard has applied the destination.
const SETTINGS_POLL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error("the round was ended by a seek or by another leader")]
    Closed,
}

pub(crate) struct Sender {
    pub(crate) client: Arc<Client>,
    pub(crate) local: Arc<dyn LedShard>,
    /// The ID of the destination.
    pub(crate) id: u64,
    pub(crate) seeks: u64,
    pub(crate) error: LastError,
}

/// What a sender remembers between rounds.
#[derive(Default)]
struct Memory {
    pace: Pace,
    exemplars: ExemplarMarks,
    /// The round that this sender has begun and not tried yet.
    begun: Option<RoundId>,
    next_round: Option<Instant>,
    suspects: Suspects,
    /// When the latest pass over the held series began.
    pass_began_at: Option<Instant>,
    /// Whether new samples have their turn before the next retry.
    has_just_retried: bool,
}

impl Memory {
    /// Returns whether the next round is a retry of held series. Retries take turns with the rounds that are due.
    fn begins_retry(&mut self, progress: &Progress) -> bool {
        let Some(held) = &progress.held else { return false };
        let is_due = !held.is_pass_complete || self.pass_began_at.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL);
        let has_turn = !self.has_just_retried || self.next_round.is_some_and(|next_round| Instant::now() < next_round);
        if !is_due || !has_turn {
            return false;
        }
        if held.is_pass_complete || self.pass_began_at.is_none() {
            self.pass_began_at = Some(Instant::now());
        }
        self.has_just_retried = true;
        true
    }
}

fn is_retry(progress: &Progress) -> bool {
    progress.held.as_ref().is_some_and(|held| held.is_retrying)
}

impl Sender {
    pub(crate) fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let rounds = async {
                // A new leader may not have applied the entries of its predecessor. It would begin a round that is already open, and count
                // the refusals of its repeats as losses.
                while !self.local.confirm(Instant::now() + BARRIER_TIMEOUT).await {
                    sleep(ERROR_PAUSE).await;
                }
                let mut memory = Memory::default();
                loop {
                    let error = Box::pin(self.step(&mut memory)).await.err().map(|error| error.to_string());
                    self.error.lock().clone_from(&error);
                    if error.is_some() {
                        sleep(ERROR_PAUSE).await;
                    }
                }
            };
            tokio::join!(rounds, Box::pin(self.client.send_metadata(&*self.local)));
        })
    }

    /// Sends the open round, begins one, or waits.
    async fn step(&self, memory: &mut Memory) -> Result<(), RoundError> {
        let (node, interval) = (&self.client.node, self.client.settings.queue.interval);
        let mut all = self.local.progress().await.into_iter().flatten();
        let Some(progress) = all.find(|progress| progress.round.destination == self.id && progress.seeks == self.seeks) else {
            sleep(SETTINGS_POLL).await;
            return Ok(());
        };
        if let Some(position) = progress.position {
            if !is_retry(&progress) {
                wait_for_predecessors(node, &*self.local, &progress, interval).await;
            }
            return self.send_round(&progress, position, memory).await;
        }
        if memory.begins_retry(&progress) {
            self.local.commit(&ForwardEntry::Retry { round: progress.round }).await?;
            memory.begun = Some(progress.round);
            return Ok(());
        }
        if let Some(next_round) = memory.next_round.take() {
            sleep_until(next_round).await;
            return Ok(());
        }
        memory.has_just_retried = false;
        let settled_ms = node.metadata.time().now().map_err(ShardError::unavailable)? - SETTLE_MS;
        let to_ms = match progress.next_ms.filter(|next_ms| *next_ms <= settled_ms) {
            Some(next_ms) => {
                let wanted = next_ms..=settled_ms.min(next_ms + ROUND_MS_MAX - 1);
                let Some(to_ms) = memory.pace.end_of_round(node, &*self.local, self.id, wanted).await else { return Ok(()) };
                to_ms
            }
            None if progress.late_ms.is_some() => settled_ms,
            None => {
                memory.next_round = Some(Instant::now() + interval);
                return Ok(());
            }
        };
        memory.next_round = (to_ms == settled_ms).then(|| Instant::now() + interval);
        self.local.commit(&ForwardEntry::Begin { round: progress.round, to_ms }).await?;
        memory.begun = Some(progress.round);
        Ok(())
    }

    /// Sends the rest of the round's out-of-order samples, or else the rest of the round. Commits the end of the answered prefix.
    async fn send_round(&self, progress: &Progress, mut from: Position, memory: &mut Memory) -> Result<(), RoundError> {
        let (client, round) = (&self.client, progress.round);
        let is_resumed = memory.begun.take() != Some(round);
        let mut batcher = Batcher::new(Arc::clone(client), from);
        if client.settings.sends_exemplars && from.is_in_order && !is_retry(progress) {
            batcher = batcher.with_exemplars(memory.exemplars.unsent(&*self.local, progress).await);
        }
        let circumstances =
            Circumstances { error: &self.error, suspects: &memory.suspects, may_repeat: is_resumed, is_retry: is_retry(progress) };
        let deliver = |batch: Result<_, RoundError>| {
            async move {
                let (batch, _permit): (Batch, _) = batch?;
                Ok((batch.end, Delivery::new(client, circumstances).run(batch).await))
            }
            .boxed()
        };
        let admit = |batch: Batch| {
            memory.exemplars.mark(&batch);
            client.reserve(batch.bytes).map(move |permit| Ok((batch, permit))).boxed()
        };
        let mut answers: BoxStream<'_, Result<(Position, Delivered), RoundError>> =
            self.batches(round, batcher).and_then(admit).map(deliver).buffered(client.settings.queue.requests_max).boxed();
        loop {
            let (deadline, mut to, mut outcome) = (Instant::now() + COMMIT_INTERVAL, from, None);
            let Delivered { mut totals, mut hold } = Delivered::default();
            while outcome.is_none()
                && let Ok(answer) = timeout_at(deadline, answers.next()).await
            {
                match answer {
                    Some(Ok((end, added))) => {
                        to = end;
                        totals.add(added.totals);
                        hold.add(added.hold);
                    }
                    Some(Err(error)) => outcome = Some(Err(error)),
                    None => outcome = Some(Ok(())),
                }
            }
            if to != from {
                self.expired_by_rule(progress).into_iter().for_each(|loss| totals.add_loss(loss));
                self.local.commit(&ForwardEntry::Progress { round, from, to, totals, hold }).await?;
                from = to;
            }
            if let Some(outcome) = outcome {
                memory.begun = (outcome.is_ok() && !is_resumed).then_some(round);
                return outcome;
            }
        }
    }

    /// Returns the part of the open round in which a retention rule has deleted its series.
    fn expired_by_rule(&self, progress: &Progress) -> Option<Loss> {
        let node = &self.client.node;
        let workspace = node.metadata.view().workspace(self.local.workspace())?;
        let record = workspace.record.service.retention_rules.iter().max_by_key(|record| record.deleted_before_ms)?;
        let (first_ms, last_ms) = (progress.oldest_due_ms()?, progress.cursor_ms.min(record.deleted_before_ms? - 1));
        let message = "only the series that retention rules have deleted".to_owned();
        (first_ms <= last_ms).then(|| Loss {
            cause: Cause::Retention,
            first_ms,
            last_ms,
            samples: 0,
            at_ms: node.metadata.time().latest(),
            message,
        })
    }

    /// Reads a page whenever the batches of the previous one have been taken.
    fn batches(&self, round: RoundId, batcher: Batcher) -> BoxStream<'_, Result<Batch, RoundError>> {
        let node = &self.client.node;
        let next = move |mut batcher: Batcher| {
            async move {
                let Some(from) = batcher.next_page() else { return Ok(None) };
                let page = self.local.unsent(round, from).await?.ok_or(RoundError::Closed)?;
                let (batches, batcher) = node.local.compute(move || (batcher.add(page), batcher)).await.map_err(ShardError::unavailable)?;
                Ok::<_, RoundError>(Some((stream::iter(batches).map(Ok), batcher)))
            }
            .boxed()
        };
        stream::try_unfold(batcher, next).try_flatten().boxed()
    }
}
