//! Asks the shards of a query for their shares, each at its own replica here or at another node, and tries again elsewhere.

use crate::QueryHandle;
use crate::local_queue::LocalQueue;
use base::span::{self, StageSite};
use cluster::peers::{header, request};
use futures::TryFutureExt;
use futures::future::{BoxFuture, Either};
use model::{ShardId, StoreId};
use promql::budget::Reservation;
use promql::{Budget, DecodeError, EvalError, Frame, Pass, Residence, Residents, SENT_BYTES_MAX};
use proto::node::{ExecuteFrame, ExecuteReport, ExecuteRequest, GenerationShards, HashPass};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use storage::read::downloads::Downloaded;
use storage::read::execute::{ExecuteSpec, Execution, Report, Streamed};
use storage::read::fragment_service::ReadError;
use storage::read::memory::Claim;
use storage::read::route::Route;
use storage::read::scatter::{client_of, error_of, wait_for, wait_to_retry};
use storage::read::stale::{ShardRead, StaleReads, local_replica};
use storage::shard::LocalShard;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// The share of one shard.
#[derive(Debug)]
pub struct ShardAnswer {
    /// All frames.
    pub frames: Vec<Frame>,
    /// The room that they take.
    pub held: Vec<Reservation>,
    /// What the work took.
    pub stats: ShardStats,
}

/// What one shard did for a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStats {
    /// Which.
    pub shard: ShardId,
    /// The store whose replica answered.
    pub store: StoreId,
    /// Its role, time in the queue and time of evaluation.
    pub report: Report,
    /// Series read.
    pub series: u64,
    /// Samples read.
    pub samples: u64,
    /// Bytes that came over the network; 0 from this node itself.
    pub bytes: u64,
    /// Replicas that were asked.
    pub attempts: usize,
}

/// One query's view of what it asks.
#[derive(Clone, Debug)]
pub struct Question {
    /// Whose shards.
    pub workspace: String,
    /// What they compute.
    pub spec: ExecuteSpec,
    /// The fragment as bytes, once another node was asked.
    pub encoded: OnceCell<bytes::Bytes>,
    /// When a shard is given up.
    pub deadline: Instant,
    /// Room for what comes from other nodes.
    pub budget: Budget,
    /// The query's memory on this node, which local fragments charge too.
    pub memory: Claim,
    /// Set once the asker has gone.
    pub cancelled: Arc<AtomicBool>,
    /// The threads for the shards on this node.
    pub threads: LocalQueue,
    /// Present if the query accepts stale reads.
    pub stale_reads: Option<Arc<StaleReads>>,
}

impl Question {
    /// Asks one shard until a replica answers or the deadline passes, the first being attempt number `first`. Returns `None` if a
    /// stale read finds no replica.
    ///
    /// # Errors
    /// No replica answered in time, the shard map has changed, or a replica gave an answer that no other will better.
    pub async fn ask(&self, node: &QueryHandle, shard: ShardId, first: usize) -> Result<Option<ShardAnswer>, ReadError> {
        let current = Box::pin(self.ask_current(node, shard, first));
        let answer = self.read_of(node, shard).run(current, |store| Box::pin(self.ask_stale(node, shard, store))).await;
        answer.inspect_err(|error| self.memory.note_error(error))
    }

    pub(crate) fn read_of<'a>(&'a self, node: &'a QueryHandle, shard: ShardId) -> ShardRead<'a> {
        let stale_reads = self.stale_reads.as_deref();
        ShardRead { node: node.storage(), workspace: &self.workspace, shard, known_revision: self.spec.known_revision, stale_reads }
    }

    async fn ask_stale(&self, node: &QueryHandle, shard: ShardId, store: StoreId) -> Result<ShardAnswer, ReadError> {
        let mut stale = self.clone();
        stale.spec.skips_barrier = true;
        let Some(local) = local_replica(node.storage(), shard, store) else {
            return stale.receive(node, shard, stale.open(node, shard, store, self.deadline).await?, self.deadline).await;
        };
        let execution = Execution::ready(node.storage(), local, stale.spec, &self.memory, self.deadline, stale.cancelled).await?;
        self.compute(node, execution, Unfinished::new(shard, store), self.deadline, |answer| answer).await
    }

    async fn ask_current(&self, node: &QueryHandle, shard: ShardId, first: usize) -> Result<ShardAnswer, ReadError> {
        let mut route = self.route(node, shard);
        for attempt in first.. {
            let deadline = self.memory.replica_deadline(self.deadline);
            let outcome = match node.storage().answering(shard) {
                // Every other attempt asks elsewhere: the own replica may be the one that is cut off.
                Some(local) if attempt % 2 == 0 => self.ask_here(node, local, |answer| answer).await,
                _ => Box::pin(self.ask_remote(node, shard, &mut route, deadline)).await.inspect_err(|error| self.memory.note_error(error)),
            };
            match outcome {
                Ok(mut answer) => {
                    answer.stats.attempts = attempt + 1;
                    return Ok(answer);
                }
                Err(error) => wait_to_retry(node.storage(), &self.workspace, error, attempt, self.deadline).await?,
            }
        }
        Err(ReadError::Cancelled)
    }

    /// Asks this node's replica once, and gives what `then` makes of its answer on the thread that computed it. If the replica is slow to
    /// pass the read barrier, another one may answer in its place.
    ///
    /// # Errors
    /// The replica gave no answer in time, the shard map has changed, or the answer is one that no other replica will better.
    pub async fn ask_here<T: Send + 'static>(
        &self,
        node: &QueryHandle,
        local: Arc<LocalShard>,
        then: impl FnOnce(ShardAnswer) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let (shard, store, deadline) = (local.id, node.cluster().store_id(), self.memory.replica_deadline(self.deadline));
        let unavailable = |reason: &str| ReadError::Unavailable { shard, reason: reason.to_owned() };
        let here =
            Box::pin(Execution::ready(node.storage(), local, self.spec.clone(), &self.memory, deadline, Arc::clone(&self.cancelled)));
        let elsewhere = |other| self.open(node, shard, other, deadline).map_ok(Either::Right);
        let execution = match self.route(node, shard).respond(store, here.map_ok(Either::Left), elsewhere).await? {
            Either::Left(execution) => execution,
            Either::Right(response) => {
                let answer =
                    Box::pin(self.receive(node, shard, response, deadline)).await.inspect_err(|error| self.memory.note_error(error))?;
                return node.workers_for(&self.memory).run(move || then(answer)).await.map_err(|error| unavailable(&error.to_string()));
            }
        };
        self.compute(node, execution, Unfinished::new(shard, store), deadline, then).await
    }

    async fn compute<T: Send + 'static>(
        &self,
        node: &QueryHandle,
        execution: Execution,
        answer: Unfinished,
        deadline: Instant,
        then: impl FnOnce(ShardAnswer) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let shard = answer.shard;
        let unavailable = |reason: &str| ReadError::Unavailable { shard, reason: reason.to_owned() };
        let site = StageSite { node: answer.store, shard };
        let _stage = span::stage_at("local_read", site);
        let then = move |answer: ShardAnswer| (answer.stats.report, Instant::now(), then(answer));
        let budget = self.budget.clone();
        // It has the query's place; the budget ends it by the deadline.
        let work = self.threads.run(move || answer_of(execution, answer, &budget).map(then));
        match tokio::time::timeout_at(deadline, node.cluster().while_disk_reads(Box::pin(work))).await.map(Option::flatten) {
            Ok(Some(answer)) => {
                let (report, answered, value) = answer.inspect_err(|error| self.memory.note_error(error))?;
                span::record(site, &[("shard_queue", report.queued), ("shard_evaluate", report.evaluated), ("merge", answered.elapsed())]);
                Ok(value)
            }
            Ok(None) => Err(unavailable("the evaluation was aborted")),
            Err(_) => Err(unavailable("the evaluation did not end in time")),
        }
    }

    fn route<'a>(&self, node: &'a QueryHandle, shard: ShardId) -> Route<'a> {
        let start_ms = self.spec.fragment.time_range().map_or(i64::MIN, |(after_ms, _)| after_ms);
        Route::new(node.storage(), shard, start_ms, Some(&self.memory))
    }

    async fn ask_remote(
        &self,
        node: &QueryHandle,
        shard: ShardId,
        route: &mut Route<'_>,
        deadline: Instant,
    ) -> Result<ShardAnswer, ReadError> {
        let store = route.next_store().ok_or_else(|| ReadError::Unavailable { shard, reason: "its replicas are not known".to_owned() })?;
        let ask = |store| self.open(node, shard, store, deadline);
        self.receive(node, shard, route.respond(store, ask(store), ask).await?, deadline).await
    }

    /// Sends the request to `store`, and waits for the first frame of its answer.
    fn open<'a>(
        &'a self,
        node: &'a QueryHandle,
        shard: ShardId,
        store: StoreId,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Response, ReadError>> {
        Box::pin(async move {
            let _stage = span::stage_at("remote_read", StageSite { node: store, shard });
            let mut client = client_of(node.storage(), shard, store)?;
            let fragment = self.encoded.get_or_try_init(|| self.encode(node, shard)).await?.clone();
            // The other node holds the request even while it waits for memory, so this node pays for it.
            let held = self.budget.reserve(0, fragment.len() as u64).map_err(ReadError::OverBudget)?;
            let left = deadline.saturating_duration_since(Instant::now());
            let message = self.message(node, shard, fragment, left);
            let response = async {
                let mut rest = client.execute(request(message, left)).await?.into_inner();
                loop {
                    let first = rest.message().await?;
                    if first.as_ref().is_none_or(|frame| !frame.restart) {
                        return Ok(Response { store, first, rest: Box::new(rest), held });
                    }
                }
            };
            wait_for(node.storage(), shard, store, deadline, response.map_err(|status: tonic::Status| error_of(shard, &status))).await
        })
    }

    async fn receive(&self, node: &QueryHandle, shard: ShardId, response: Response, deadline: Instant) -> Result<ShardAnswer, ReadError> {
        let unavailable = |reason: String| ReadError::Unavailable { shard, reason };
        let Response { store, mut first, mut rest, held: _held } = response;
        let frames = async {
            let mut answer = Unfinished::new(shard, store);
            loop {
                let next = if first.is_some() { first.take() } else { rest.message().await.map_err(|status| error_of(shard, &status))? };
                let ExecuteFrame { payload, report, restart } =
                    next.ok_or_else(|| unavailable(format!("store {store} ended its response early")))?;
                if restart {
                    answer = Unfinished::new(shard, store);
                    continue;
                }
                answer.bytes += payload.len() as u64;
                let (fragment, budget) = (Arc::clone(&self.spec.fragment), self.budget.clone());
                let frame = node.workers_for(&self.memory).run(move || Frame::decode(&payload, &fragment, &budget)).await;
                let frame = frame.map_err(|e| unavailable(e.to_string()))?;
                let frame = frame.map_err(|error| match error {
                    DecodeError::Budget(error) => ReadError::OverBudget(error),
                    DecodeError::Frame(_) => ReadError::BadAnswer { shard, reason: error.to_string() },
                })?;
                answer.push(frame, &self.budget)?;
                if let Some(report) = report {
                    let report = report_of(&report);
                    let stages = [("read_barrier", report.barrier), ("shard_queue", report.queued), ("shard_evaluate", report.evaluated)];
                    span::record(StageSite { node: store, shard }, &stages);
                    self.memory.downloads().charge(report.downloaded, Downloaded::limit(&node.cluster().config().cold))?;
                    return Ok(answer.finish(report));
                }
            }
        };
        wait_for(node.storage(), shard, store, deadline, frames).await
    }

    async fn encode(&self, node: &QueryHandle, shard: ShardId) -> Result<bytes::Bytes, ReadError> {
        let fragment = Arc::clone(&self.spec.fragment);
        if !fragment.has_sides() {
            return Ok(fragment.encode().into());
        }
        let encoded = node.workers_for(&self.memory).run(move || fragment.encode()).await;
        let encoded = encoded.map_err(|error| ReadError::Unavailable { shard, reason: error.to_string() })?;
        // A message has no room for more.
        if encoded.len() as u64 > 2 * SENT_BYTES_MAX {
            return Err(ReadError::OverBudget(EvalError::TooManyBytes { limit_bytes: 2 * SENT_BYTES_MAX }));
        }
        Ok(encoded.into())
    }

    fn message(&self, node: &QueryHandle, shard: ShardId, fragment: bytes::Bytes, left: Duration) -> ExecuteRequest {
        let residence = self.spec.residence.as_deref();
        let to_wire = |Residents { from_ms, shards }: &Residents| GenerationShards {
            from_ms: *from_ms,
            shards: shards.iter().map(|shard| shard.0).collect(),
        };
        ExecuteRequest {
            header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, left)),
            workspace: self.workspace.clone(),
            shard: shard.0,
            known_revision: self.spec.known_revision,
            fragment,
            pass: self.spec.pass.map(|Pass { first_hash, last_hash, bytes_max }| HashPass { first_hash, last_hash, bytes_max }),
            placement_key: residence.map_or(0, |residence| residence.key),
            generations: residence.map(|residence| residence.generations.iter().map(to_wire).collect()).unwrap_or_default(),
            samples_max: self.spec.samples_max,
            bytes_max: self.spec.bytes_max,
            skips_barrier: self.spec.skips_barrier,
            ticket: Some(self.memory.ticket().into()),
        }
    }
}

/// The whole answer of this node's replica.
fn answer_of(execution: Execution, mut answer: Unfinished, budget: &Budget) -> Result<ShardAnswer, ReadError> {
    let (mut report, mut failed) = (None, None);
    execution.run(&mut |outcome| {
        let taken = outcome.and_then(|sent| {
            report = sent.report;
            answer.push(sent.frame, budget)
        });
        taken.map_err(|error| {
            failed = Some(error);
            EvalError::Cancelled
        })
    });
    match (failed, report) {
        (Some(error), _) => Err(error),
        (None, Some(report)) => Ok(answer.finish(report)),
        (None, None) => Err(ReadError::Unavailable { shard: answer.shard, reason: "the response is incomplete".to_owned() }),
    }
}

/// The response of another node that has begun to send its answer.
struct Response {
    store: StoreId,
    /// `None` if the response has ended without a frame.
    first: Option<ExecuteFrame>,
    rest: Box<tonic::Streaming<ExecuteFrame>>,
    /// The memory of the request.
    held: Reservation,
}

/// An answer that is still coming.
struct Unfinished {
    shard: ShardId,
    store: StoreId,
    frames: Vec<Frame>,
    held: Vec<Reservation>,
    bytes: u64,
}

impl Unfinished {
    fn new(shard: ShardId, store: StoreId) -> Self {
        Self { shard, store, frames: Vec::new(), held: Vec::new(), bytes: 0 }
    }

    fn push(&mut self, frame: Frame, budget: &Budget) -> Result<(), ReadError> {
        self.held.push(budget.reserve(0, frame.heap_bytes()).map_err(ReadError::OverBudget)?);
        self.frames.push(frame);
        Ok(())
    }

    fn finish(self, report: Report) -> ShardAnswer {
        let Self { shard, store, frames, held, bytes } = self;
        let read = frames.last().and_then(Frame::stats).unwrap_or_default();
        let stats = ShardStats { shard, store, report, series: read.series_read, samples: read.samples_read, bytes, attempts: 1 };
        ShardAnswer { frames, held, stats }
    }
}

/// Reads a request of another node.
///
/// # Errors
/// `UNIMPLEMENTED` for a fragment that this node does not know, `INVALID_ARGUMENT` for one that is none.
#[allow(clippy::result_large_err)]
pub fn spec_of(request: &ExecuteRequest) -> Result<ExecuteSpec, tonic::Status> {
    let fragment = promql::Fragment::decode(&request.fragment).map_err(|error| match error {
        promql::FragmentError::Unknown { .. } => tonic::Status::unimplemented(error.to_string()),
        promql::FragmentError::Malformed { .. } => tonic::Status::invalid_argument(error.to_string()),
    })?;
    let of_wire = |GenerationShards { from_ms, shards }: &GenerationShards| Residents {
        from_ms: *from_ms,
        shards: shards.iter().copied().map(ShardId).collect(),
    };
    let generations: Vec<Residents> = request.generations.iter().map(of_wire).collect();
    if generations.iter().any(|generation| generation.shards.is_empty()) {
        return Err(tonic::Status::invalid_argument("generation without shards"));
    }
    if !generations.is_sorted_by(|a, b| a.from_ms < b.from_ms) {
        return Err(tonic::Status::invalid_argument("generations are not in the order of time"));
    }
    let residence = (generations.len() > 1).then(|| Arc::new(Residence { key: request.placement_key, generations }));
    Ok(ExecuteSpec {
        fragment: Arc::new(fragment),
        residence,
        pass: request.pass.map(|HashPass { first_hash, last_hash, bytes_max }| Pass { first_hash, last_hash, bytes_max }),
        known_revision: request.known_revision,
        barriers: None,
        skips_barrier: request.skips_barrier,
        samples_max: request.samples_max,
        bytes_max: request.bytes_max,
    })
}

/// A frame as it travels.
#[must_use]
pub fn to_wire(streamed: &Streamed) -> ExecuteFrame {
    let Streamed::Frame(sent) = streamed else { return ExecuteFrame { restart: true, ..ExecuteFrame::default() } };
    let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let report = sent.report.map(|report| ExecuteReport {
        barrier_us: micros(report.barrier),
        queued_us: micros(report.queued),
        evaluated_us: micros(report.evaluated),
        is_leader: report.is_leader,
        applied: report.applied,
        downloaded: report.downloaded.to_wire(),
    });
    ExecuteFrame { payload: sent.frame.encode().into(), report, restart: false }
}

fn report_of(wire: &ExecuteReport) -> Report {
    let ExecuteReport { barrier_us, queued_us, evaluated_us, is_leader, applied, downloaded } = *wire;
    let downloaded = downloaded.unwrap_or_default().into();
    Report {
        barrier: Duration::from_micros(barrier_us),
        queued: Duration::from_micros(queued_us),
        evaluated: Duration::from_micros(evaluated_us),
        is_leader,
        applied,
        downloaded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use promql::{Distributed, Plan, QueryParams};
    use storage::read::execute::Sent;

    fn asked(fragment: Vec<u8>, generations: &[&[u64]]) -> Result<ExecuteSpec, tonic::Status> {
        let generation = |(from_ms, shards): (i64, &&[u64])| GenerationShards { from_ms, shards: shards.to_vec() };
        let generations = (-1..).zip(generations).map(generation).collect();
        let request =
            ExecuteRequest { fragment: fragment.into(), generations, placement_key: 7, bytes_max: u64::MAX, ..ExecuteRequest::default() };
        spec_of(&request)
    }

    fn fragment() -> Vec<u8> {
        let expr = promql::parse("sum(rate(m[5m]))").unwrap();
        Distributed::new(Plan::new(&expr, QueryParams::instant(0)).unwrap()).fragment().encode()
    }

    #[test]
    fn a_fragment_of_another_version_is_unimplemented_so_that_the_asker_reads_samples() {
        let version_77 = vec![0x08, 77];
        let status = asked(version_77, &[]).unwrap_err();
        assert_eq!(status.code(), tonic::Code::Unimplemented);
        assert_eq!(error_of(ShardId(3), &status), ReadError::Unsupported { shard: ShardId(3) });
        assert_eq!(asked(vec![0xff], &[]).unwrap_err().code(), tonic::Code::InvalidArgument);
    }

    #[test]
    fn c8_a_request_names_generations_only_if_they_are_several() {
        let spec = asked(fragment(), &[]).unwrap();
        assert_eq!((spec.residence, spec.bytes_max), (None, u64::MAX));
        let residence = asked(fragment(), &[&[1], &[1, 2]]).unwrap().residence.unwrap();
        assert_eq!((residence.key, residence.generations.len()), (7, 2));
        assert_eq!(asked(fragment(), &[&[1], &[]]).unwrap_err().code(), tonic::Code::InvalidArgument);
    }

    #[test]
    fn a_report_survives_the_wire_to_the_microsecond() {
        let (queued, evaluated) = (Duration::from_micros(3), Duration::from_micros(70_000));
        let report = Report {
            barrier: 2 * queued,
            queued,
            evaluated,
            is_leader: true,
            applied: 9,
            downloaded: Downloaded { requests: 2, bytes: 5 },
        };
        let expr = promql::parse("m").unwrap();
        let distributed = Distributed::new(Plan::new(&expr, QueryParams::instant(0)).unwrap());
        let mut last = None;
        let source = promql::MemorySource::default();
        let keep = &mut |frame| {
            last = Some(frame);
            Ok(())
        };
        distributed.fragment().execute(&source, &Budget::default(), keep).unwrap();
        let wire = to_wire(&Streamed::Frame(Sent { frame: last.unwrap(), report: Some(report) }));
        assert_eq!(wire.report.as_ref().map(report_of), Some(report));
        assert!(Frame::decode(&wire.payload, distributed.fragment(), &Budget::default()).unwrap().is_last());
    }
}
