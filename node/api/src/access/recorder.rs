//! Brings this node's audit records to the meta group.
//!
//! A change runs only once its record is durable, with an unknown status, and the record is completed afterwards. If the meta group does
//! not commit the record in time, the node's own journal keeps it, so silences, deletes, imports and a recovery do not depend on that
//! group. Reads and denials wait for nothing.

mod queue;

use super::journal;
use crate::{ApiHandle, metrics};
use auth::Action;
use auth::audit::{Class, Details, Judgement, Record, RequestId, Usage, Who};
use cluster::meta_client::{MetaError, newest, propose};
use futures::future::BoxFuture;
use meta::audit::Put;
use meta::command::AuditCommand;
use meta::{MetaCommand, MetaResponse};
use model::Timestamp;
use parking_lot::Mutex;
use queue::{FOLDED_FOR, Queue, Ticket};
use rand::RngExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};

/// How long a change waits for the meta group before its record goes to the journal.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a response waits for the meta group to have the outcome.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between attempts while the meta group cannot be reached.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a node lets records expire although it has none to send.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
/// Changes that run on after their clients have gone.
const ABANDONED_MAX: usize = 1024;

/// The records that the meta group does not have yet.
#[derive(Debug)]
pub struct Recorder {
    queue: Mutex<Queue>,
    /// Files of the journal, each to be removed once its ticket is committed.
    files: Mutex<Vec<(Ticket, PathBuf)>>,
    wake: Notify,
    committed: watch::Sender<Ticket>,
    pub(super) abandoned: Semaphore,
}

/// Why a change cannot run.
#[derive(Debug, thiserror::Error)]
pub(super) enum BeginError {
    #[error("the change cannot be audited: too many audit records wait for the meta group")]
    Full,
    #[error("the change cannot be audited: the meta group does not answer, and the audit journal cannot be written: {0}")]
    Journal(std::io::Error),
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            queue: Mutex::default(),
            files: Mutex::default(),
            wake: Notify::new(),
            committed: watch::Sender::new(0),
            abandoned: Semaphore::new(ABANDONED_MAX),
        }
    }
}

impl Recorder {
    fn push(&self, record: Record) -> Ticket {
        let ticket = self.queue.lock().push(record);
        self.wake.notify_one();
        ticket
    }

    /// Waits until the meta group has a record. The time that it has already left a batch unanswered counts against `timeout`.
    async fn is_committed(&self, ticket: Ticket, timeout: Duration, now: Duration) -> bool {
        let timeout = timeout.saturating_sub(self.queue.lock().delay(now));
        let mut committed = self.committed.subscribe();
        tokio::time::timeout(timeout, committed.wait_for(|committed| *committed >= ticket)).await.is_ok()
    }

    async fn remove_committed_files(&self) {
        let committed = *self.committed.borrow();
        let paths = self.files.lock().extract_if(.., |(ticket, _)| *ticket <= committed).map(|(_, path)| path).collect();
        journal::remove(paths).await;
    }
}

/// Cluster time, or this node's own while it has none.
pub(crate) fn now_ms(node: &ApiHandle) -> Timestamp {
    node.cluster().time().estimate().unwrap_or_else(|_| node.cluster().clock().now_ms())
}

/// Makes the record of a change durable before the change runs.
pub(super) async fn begin(node: &ApiHandle, record: &Record) -> Result<Begun, BeginError> {
    let recorder = node.audit();
    if !recorder.queue.lock().has_room(record) {
        return Err(BeginError::Full);
    }
    if recorder.is_committed(recorder.push(record.clone()), BEGIN_TIMEOUT, node.cluster().clock().monotonic()).await {
        return Ok(Begun::Yes);
    }
    journal::write(node, record).await.map_err(BeginError::Journal)?;
    Ok(Begun::InJournal)
}

/// Records the outcome of a request. That of a change or a session is committed or in the journal when this returns, unless both fail.
pub(super) async fn finish(node: &ApiHandle, record: Record, begun: Begun) {
    let (recorder, now) = (node.audit(), node.cluster().clock().monotonic());
    let ticket = if begun == Begun::No {
        let ticket = recorder.queue.lock().offer(record.clone(), now);
        recorder.wake.notify_one();
        ticket.filter(|_| record.class() == Class::Session)
    } else {
        Some(recorder.push(record.clone()))
    };
    let Some(ticket) = ticket else { return };
    if !recorder.is_committed(ticket, FINISH_TIMEOUT, now).await {
        if let Err(error) = journal::write(node, &record).await {
            tracing::warn!(%error, "cannot write the audit journal: the outcome of a request is only in memory");
        }
    } else if begun != Begun::InJournal {
        return;
    }
    recorder.files.lock().push((ticket, journal::path(node, record.request_id)));
    recorder.remove_committed_files().await;
}

/// Whether a request has a record with an unknown status, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Begun {
    No,
    Yes,
    InJournal,
}

/// Records that this node continues alone after `flotilla ctl recover --data`, a change that no request asks for.
pub fn record_offline_recovery(node: &ApiHandle) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let record = Record {
            time: now_ms(node),
            request_id: RequestId(rand::rng().random()),
            who: Who { principal: None, access_key_id: None },
            source_ip: None,
            action: Action::ChangeCluster,
            resource: None,
            decision: Judgement { is_allowed: true, error: None, policy: None, sid: None },
            status: 200,
            usage: Usage::default(),
            folded: 0,
            details: Details { command: Some("flotilla ctl recover --data".to_owned()), ..Details::default() },
        };
        finish(node, record, Begun::Yes).await;
    })
}

/// Sends records to the meta group until dropped, starting with those that earlier processes left in the journal.
pub fn run(node: Arc<ApiHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let recorder = node.audit();
        match journal::left_over(&node).await {
            Ok(records) => {
                for (record, path) in records {
                    let ticket = recorder.push(record);
                    recorder.files.lock().push((ticket, path));
                }
            }
            Err(error) => tracing::error!(%error, "cannot read the audit journal"),
        }
        let mut expired_at = None;
        loop {
            let now = node.cluster().clock().monotonic();
            if send_batch(&node).await {
                expired_at = Some(now);
                continue;
            }
            // A batch without records also reports this node's retention setting.
            let is_due = expired_at.is_none_or(|at| now.saturating_sub(at) >= EXPIRY_INTERVAL);
            let expire = async {
                if is_due && send(&node, Vec::new()).await.is_ok() {
                    expired_at = Some(now);
                }
                tokio::time::sleep(if expired_at.is_some() { FOLDED_FOR } else { PAUSE }).await;
            };
            tokio::select! {
                biased;
                () = recorder.wake.notified() => {}
                () = expire => {}
            }
        }
    })
}

/// Sends what is left, once, before the node stops.
pub fn flush(node: &ApiHandle) -> BoxFuture<'_, ()> {
    Box::pin(async move { while let Ok(true) = tokio::time::timeout(FINISH_TIMEOUT, send_batch(node)).await {} })
}

/// Sends one batch until the meta group has it. Returns false if there is none.
async fn send_batch(node: &ApiHandle) -> bool {
    let recorder = node.audit();
    let Some(batch) = recorder.queue.lock().next(node.cluster().clock().monotonic()) else { return false };
    while let Err(error) = send(node, batch.records.clone()).await {
        let MetaError::Unavailable { reason } = &error else {
            tracing::error!(%error, "cannot append audit records");
            break;
        };
        tracing::debug!(reason, "audit records wait for the meta group");
        tokio::time::sleep(PAUSE).await;
    }
    if let Some(last) = recorder.queue.lock().done() {
        recorder.committed.send_replace(last);
    }
    recorder.remove_committed_files().await;
    true
}

async fn send(node: &ApiHandle, records: Vec<Record>) -> Result<(), MetaError> {
    // The safe time lets records expire, and a node that has just started may not know it yet.
    if !node.cluster().meta().get().is_at_floor() {
        newest(node.cluster()).await?;
    }
    let (store, safe_ms) = (node.cluster().store_id().0, node.cluster().meta().safe_ms(now_ms(node)));
    let command = AuditCommand::Put { put: Put { store, safe_ms, retention_ms: node.cluster().config().audit.retention_ms(), records } };
    if let MetaResponse::AuditStored { dropped_changes } = propose(node.cluster(), MetaCommand::Audit { command }).await? {
        metrics::count_dropped_audit_changes(dropped_changes);
    }
    Ok(())
}
