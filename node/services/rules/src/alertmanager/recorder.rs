//! Commits the results of delivery attempts in batches.
//!
//! The results go to whichever node leads, so an attempt that outlasts a transfer of the leadership is not repeated.

use super::{Command, Request};
use crate::RulesHandle;
use crate::group::{Leader, call_alertmanager};
use alerting::alertmanager::limits::batches;
use alerting::alertmanager::state::Attempt;
use db_client::CallError;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Results that wait for the commit in progress.
const QUEUE_MAX: usize = 2048;
/// Size of the error or the receiver's data in a result.
pub(super) const RESULT_BYTES_MAX: usize = 1024;

/// A channel allocates room for 32 items at once, and each workspace has one.
type Queued = (Box<Attempt>, oneshot::Sender<()>);

/// The queue of a recorder. The recorder ends when all clones are dropped.
#[derive(Clone, Debug)]
pub(super) struct Recorder(mpsc::Sender<Queued>);

impl Recorder {
    /// Returns when the attempt is committed, or when this node no longer leads and has found no other leader.
    pub(super) async fn record(&self, attempt: Attempt) {
        let (done, committed) = oneshot::channel();
        if self.0.send((Box::new(attempt), done)).await.is_ok() {
            let _ = committed.await;
        }
    }
}

pub(super) fn spawn(node: &Arc<RulesHandle>, leader: &Arc<Leader>) -> Recorder {
    let (sender, queue) = mpsc::channel(QUEUE_MAX);
    leader.spawn(node.local.tasks(), "notification recorder", run(Arc::clone(node), Arc::clone(leader), queue));
    Recorder(sender)
}

async fn run(node: Arc<RulesHandle>, leader: Arc<Leader>, mut queue: mpsc::Receiver<Queued>) {
    let mut queued = Vec::new();
    while queue.recv_many(&mut queued, QUEUE_MAX).await > 0 {
        for batch in batches(queued.drain(..), |(attempt, _)| attempt.group.bytes() + RESULT_BYTES_MAX) {
            // Dropping a sender wakes its delivery.
            let (attempts, _waiting): (Vec<Attempt>, Vec<oneshot::Sender<()>>) =
                batch.into_iter().map(|(attempt, done)| (*attempt, done)).unzip();
            commit(&node, &leader, attempts).await;
        }
    }
}

/// Each call looks for a leader for several seconds. One call is made after the leadership has ended.
async fn commit(node: &Arc<RulesHandle>, leader: &Leader, attempts: Vec<Attempt>) {
    if leader.copy().is_some() {
        // A copy applies every command.
        let _ = leader.propose_alertmanager(Command::Record(attempts)).await;
        return;
    }
    loop {
        let is_last = leader.ended().is_cancelled();
        match call_alertmanager(node, leader.workspace(), Request::Record(attempts.clone())).await {
            Ok(_) | Err(CallError::NoWorkspace { .. }) => return,
            Err(CallError::Unavailable { .. }) if !is_last => {}
            Err(error) => {
                tracing::warn!(workspace = leader.workspace(), %error, "cannot record notifications, so they may be repeated");
                return;
            }
        }
    }
}
