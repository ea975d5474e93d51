//! Asks the shards for one round of a query, and merges their answers.

use super::{QueryError, Run, compute, patience};
use crate::ask::{Question, ShardAnswer, ShardStats};
use crate::federation::Member;
use crate::local_queue::LocalQueue;
use futures::{StreamExt, stream};
use model::ShardId;
use model::limits::SHARDS_PER_WORKSPACE_MAX;
use promql::budget::Reservation;
use promql::error::EvalError;
use promql::{Distributed, Fragment, Frame, Gather, Next, Pass, Residence, Rounds, Steps};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::read::execute::ExecuteSpec;
use storage::read::fragment_service::ReadError;
use storage::read::scatter::shards_in_range;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tsdb::TimeRange;

/// Answers of shards are merged together up to this size, because each merge wakes another thread.
const UNMERGED_BYTES_MAX: u64 = 64 << 10;
/// How long a shard may stay silent before a query that takes partial results goes on without it.
const PARTIAL_PATIENCE: Duration = Duration::from_secs(10);

impl Run<'_> {
    /// Asks the shards for one round, and ends it.
    pub(super) async fn round(&mut self, mut rounds: Box<Rounds>) -> Result<Next, QueryError> {
        let (mut unmerged, mut unmerged_bytes) = (Vec::new(), 0);
        let workers = self.node.workers_for(&self.job.memory);
        if let Some((after_ms, to_ms)) = rounds.distributed().fragment().time_range() {
            let questions = self.questions(&rounds, TimeRange { after_ms, to_ms })?;
            let here = if rounds.pass().is_none() { self.steps_here(rounds.distributed(), &questions).await? } else { Here::Elsewhere };
            self.asked.extend(questions.iter().flat_map(|(_, shards)| shards));
            let first_attempt = match here {
                Here::Done(steps) => return Ok(Next::Done(steps)),
                Here::Failed => 1,
                Here::Elsewhere => 0,
            };
            let node = self.node;
            let mut asks = Vec::new();
            for (question, shards) in &questions {
                let shards = shards.iter().filter(|shard| !self.missing.contains(shard));
                asks.extend(shards.map(|shard| async move { (*shard, question.ask(node, *shard, first_attempt).await) }));
            }
            let mut answers = stream::iter(asks).buffer_unordered(if self.is_frugal { 1 } else { SHARDS_PER_WORKSPACE_MAX as usize });
            while let Some((shard, answer)) = answers.next().await {
                let Some(answer) = self.accept(shard, answer)? else { continue };
                unmerged_bytes += answer.frames.iter().map(Frame::heap_bytes).sum::<u64>();
                unmerged.push(self.noted(answer));
                // Large answers are merged while other shards still compute.
                if unmerged_bytes >= UNMERGED_BYTES_MAX || self.is_frugal {
                    let answers = std::mem::take(&mut unmerged);
                    rounds = compute(workers, move || add(answers, |frames| rounds.add(frames)).map(|()| rounds)).await??;
                    unmerged_bytes = 0;
                }
            }
            drop(answers);
            self.shards.sort_by_key(|stats| stats.shard);
        }
        Ok(compute(workers, move || add(unmerged, |frames| rounds.add(frames)).and_then(|()| rounds.advance())).await??)
    }

    /// Returns the answer of a shard, or `None` if the query continues without it.
    fn accept(&mut self, shard: ShardId, answer: Result<Option<ShardAnswer>, ReadError>) -> Result<Option<ShardAnswer>, QueryError> {
        match answer {
            Ok(Some(answer)) => return Ok(Some(answer)),
            Ok(None) => {}
            Err(ReadError::Unavailable { .. }) if self.job.partial_response => {}
            Err(ReadError::Cold { reason }) if self.job.partial_response => self.leave_out(shard, reason),
            Err(ReadError::OverBudget(error)) => return Err(error.into()),
            Err(error) => return Err(error.into()),
        }
        self.missing.insert(shard);
        Ok(None)
    }

    /// Evaluates where the only shard is, on one thread: most work there is short, and going from thread to thread takes longer.
    async fn steps_here(
        &mut self,
        distributed: &Arc<Distributed>,
        questions: &[(Question, BTreeSet<ShardId>)],
    ) -> Result<Here, QueryError> {
        let [(question, shards)] = questions else { return Ok(Here::Elsewhere) };
        let (Some(only), 1) = (shards.first(), shards.len()) else { return Ok(Here::Elsewhere) };
        let Some(local) = self.node.storage().answering(*only) else { return Ok(Here::Elsewhere) };
        let (mut gather, distributed) = (Gather::new(distributed, &self.job.budget), Arc::clone(distributed));
        let answer = question.ask_here(self.node, local, move |answer| {
            let ShardAnswer { frames, held, stats } = answer;
            let steps = add(vec![(frames, held)], |frames| gather.add(frames)).and_then(|()| gather.finish_steps(&distributed));
            (stats, steps)
        });
        let Ok(answer) = question.read_of(self.node, *only).while_majority(Box::pin(answer)).await else { return Ok(Here::Failed) };
        match answer {
            Ok((stats, steps)) => {
                self.note(stats);
                Ok(Here::Done(Box::new(steps?)))
            }
            Err(ReadError::Unavailable { .. }) => Ok(Here::Failed),
            Err(ReadError::Cold { reason }) if self.job.partial_response => {
                self.leave_out(*only, reason);
                Ok(Here::Elsewhere)
            }
            Err(ReadError::OverBudget(error)) => Err(error.into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Continues without a shard that lacks cold days. The query does not ask it again.
    fn leave_out(&mut self, shard: ShardId, reason: String) {
        self.missing.insert(shard);
        self.cold_warnings.insert(shard, reason);
    }

    /// Keeps what a shard tells about its work.
    fn note(&mut self, stats: ShardStats) {
        let applied = stats.report.applied;
        self.versions.entry(stats.shard).and_modify(|known| *known = applied.min(*known)).or_insert(applied);
        self.shards.push(stats);
    }

    fn noted(&mut self, answer: ShardAnswer) -> Frames {
        let ShardAnswer { frames, held, stats } = answer;
        self.note(stats);
        (frames, held)
    }

    /// What each workspace that can hold a selected series is asked, and which of its shards.
    fn questions(&self, rounds: &Rounds, range: TimeRange) -> Result<Vec<(Question, BTreeSet<ShardId>)>, QueryError> {
        let mut questions = Vec::with_capacity(self.members.len());
        for member in &self.members {
            if let Some(fragment) = member.fragment(rounds.distributed().fragment()) {
                let shards = shards_in_range(&member.workspace.record, range.first_ms(), range.to_ms);
                let question = self.question(member, fragment, rounds.pass(), range)?;
                if question.spec.residence.is_some() || !rounds.is_for_moved_series() {
                    questions.push((question, shards));
                }
            }
        }
        Ok(questions)
    }

    fn question(&self, member: &Member, fragment: Fragment, pass: Option<Pass>, range: TimeRange) -> Result<Question, QueryError> {
        let workspace = &member.workspace.record;
        let list = member.workspace.generations.as_ref().map_err(|_| QueryError::Aborted)?;
        let residence = Residence::between(list.as_slice(), workspace.placement_key, range.after_ms, range.to_ms);
        let now = Instant::now();
        // What is there of a partial result must still be evaluated.
        let partial_patience = now + PARTIAL_PATIENCE.min(self.job.deadline.saturating_duration_since(now) / 2);
        let deadline = if self.job.partial_response { partial_patience } else { patience(self.job.deadline) };
        // A fragment that downloads blocks its thread without using a core.
        let threads_max = if self.job.memory.downloads().is_allowed() { usize::MAX } else { base::compute::cores() };
        Ok(Question {
            workspace: workspace.id.clone(),
            encoded: OnceCell::new(),
            spec: ExecuteSpec {
                fragment: Arc::new(fragment),
                residence: residence.map(Arc::new),
                pass,
                known_revision: workspace.decided_rev,
                barriers: member.barriers.clone(),
                skips_barrier: false,
                samples_max: self.job.samples_max,
                // The budget of the node that computes it is the limit.
                bytes_max: u64::MAX,
            },
            deadline,
            budget: self.job.budget.clone(),
            memory: self.job.memory.clone(),
            cancelled: Arc::clone(&self.job.cancelled),
            stale_reads: member.stale_reads.clone(),
            threads: LocalQueue::new(self.job.memory.evaluation(), threads_max),
        })
    }
}

/// The frames of a shard, and the room they take.
type Frames = (Vec<Frame>, Vec<Reservation>);

/// What came of an evaluation at the only shard.
enum Here {
    /// The value.
    Done(Box<Steps>),
    /// The replica of this node cannot be read now.
    Failed,
    /// There are more shards, or there is no replica here.
    Elsewhere,
}

fn add(answers: Vec<Frames>, mut merge: impl FnMut(Vec<Frame>) -> Result<(), EvalError>) -> Result<(), EvalError> {
    answers.into_iter().try_for_each(|(frames, held)| {
        // The merged result reserves its own memory.
        drop(held);
        merge(frames)
    })
}
