//! Pipelined appends of one group to one replica.
//!
//! The leader's queue of requests has no bound of its own: how fast this pulls is the back pressure. A slow follower parks only its own
//! replication task.

use super::mux::{Answers, Requests, Taken, Window};
use super::{Lane, convert};
use crate::error::TransportError;
use crate::progress::SYNC_WAIT_MAX;
use crate::types::{Payload, TypeConfig};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::AppendEntriesRequest;
use proto::raft::frame::Body;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Bytes of unanswered appends that one group may have towards one replica.
const GROUP_UNACKED_BYTES_MAX: usize = 8 << 20;
/// Unanswered appends that one group may have towards one replica; the receiver keeps as much room.
pub(super) const UNACKED_MAX: usize = 64;
/// How long a request may take to reach the follower, and how long the answer to a heartbeat may take.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type AppendResult = Result<openraft::raft::AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// A request on its way, with the room it takes.
struct Sent {
    bytes: usize,
    _peer: Taken,
}

/// Both directions of one exchange.
struct Pipeline<S> {
    /// None once it has ended, or a request could not be sent.
    input: Option<S>,
    requests: Requests,
    answers: Answers,
    window: Arc<Window>,
    /// The request that waits for room, and its size.
    waiting: Option<(AppendEntriesRequest<TypeConfig>, usize)>,
    unanswered: VecDeque<Sent>,
    /// When the oldest unanswered request times out.
    deadline: Instant,
    answer_timeout: Duration,
    /// Why a request could not be sent. Reported after the answers to the earlier ones.
    failure: Option<TransportError>,
}

fn request_bytes(request: &AppendEntriesRequest<TypeConfig>) -> usize {
    let payload = |entry: &crate::types::Entry| match &entry.payload {
        Payload::Normal(blob) => blob.0.len() + 64,
        Payload::Blank | Payload::Membership(_) => 64,
    };
    64 + request.entries.iter().map(payload).sum::<usize>()
}

pub(super) fn unreachable(error: &TransportError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error))
}

/// Sends `input` over the exchange and yields the answers in order; ends at the first error. Sends only while it is polled.
pub(super) fn run<S>(requests: Requests, answers: Answers, window: Arc<Window>, lane: Lane, input: S) -> BoxStream<'static, AppendResult>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let (unanswered, deadline) = (VecDeque::new(), Instant::now());
    // The follower syncs entries before it answers. The keep-alive of the connection detects a dead one.
    let answer_timeout = if lane == Lane::Log { SYNC_WAIT_MAX } else { DELIVERY_TIMEOUT };
    let pipeline =
        Pipeline { input: Some(input), requests, answers, window, waiting: None, unanswered, deadline, answer_timeout, failure: None };
    stream::unfold(Some(pipeline), |pipeline| async move {
        let mut pipeline = pipeline?;
        let result = pipeline.next_result().await?;
        let goes_on = matches!(result, Ok(Ok(_)));
        Some((result, goes_on.then_some(pipeline)))
    })
    .boxed()
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Pipeline<S> {
    /// Sends requests until there is a result for openraft. Returns `None` when the input has ended and all requests are answered.
    async fn next_result(&mut self) -> Option<AppendResult> {
        loop {
            let bytes = self.waiting.as_ref().map(|(_, bytes)| *bytes);
            let may_send = bytes.is_some_and(|bytes| self.has_room(bytes));
            let may_take = bytes.is_none() && self.input.is_some();
            tokio::select! {
                biased;
                peer = self.window.take(bytes.unwrap_or(0)), if may_send => self.send(peer).await,
                answer = self.answers.next(self.deadline), if !self.unanswered.is_empty() => {
                    self.deadline = Instant::now() + self.answer_timeout;
                    self.unanswered.pop_front();
                    return Some(result_of(answer));
                }
                request = async { self.input.as_mut()?.next().await }, if may_take => self.take(request),
                else => return self.failure.take().map(|error| Err(unreachable(&error))),
            }
        }
    }

    /// Whether the group's limits allow another request. A single large request passes when nothing else is in flight.
    fn has_room(&self, bytes: usize) -> bool {
        let used: usize = self.unanswered.iter().map(|sent| sent.bytes).sum();
        used == 0 || (self.unanswered.len() < UNACKED_MAX && used + bytes <= GROUP_UNACKED_BYTES_MAX)
    }

    fn take(&mut self, request: Option<AppendEntriesRequest<TypeConfig>>) {
        let Some(request) = request else {
            self.input = None;
            return;
        };
        let bytes = request_bytes(&request);
        self.waiting = Some((request, bytes));
    }

    async fn send(&mut self, peer: Taken) {
        let Some((request, bytes)) = self.waiting.take() else { return };
        if let Err(error) = self.requests.send(Body::Append(convert::append_to_proto(&request)), Instant::now() + DELIVERY_TIMEOUT).await {
            (self.input, self.failure) = (None, Some(error));
            return;
        }
        if self.unanswered.is_empty() {
            self.deadline = Instant::now() + self.answer_timeout;
        }
        self.unanswered.push_back(Sent { bytes, _peer: peer });
    }
}

fn result_of(answer: Result<Body, TransportError>) -> AppendResult {
    match answer {
        Ok(Body::AppendAnswer(answer)) => {
            convert::append_answer_from_proto(&answer).map_err(|error| RPCError::Unreachable(Unreachable::from_string(error)))
        }
        Ok(_) => Err(RPCError::Unreachable(Unreachable::from_string("unexpected response type"))),
        Err(error) => Err(unreachable(&error)),
    }
}
