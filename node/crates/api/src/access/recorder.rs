//! Brings what this node has to tell the audit log to the meta group: in batches, each once, with a bound on what waits.
//!
//! A change waits for its record: whoever was told that something changed finds it in the log, also after this node was lost. Reads and denials
//! do not wait, and there may be a flood of them: beyond an allowance they are folded into records that tell how many there were.

use crate::{ApiHandle, metrics};
use auth::audit::{Record, Who};
use cluster::meta_client::{MetaError, propose};
use meta::MetaCommand;
use meta::audit::Batch;
use meta::command::AuditCommand;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Records that wait at most.
const WAITING_MAX: usize = 2048;
/// Records of one batch at most.
const BATCH_MAX: usize = 256;
/// Reads and denials that are recorded one by one at once.
const BURST: f64 = 100.0;
/// Of those, how many a second in the long run.
const PER_SECOND: f64 = 5.0;
/// Kinds of requests that are told apart when they are folded.
const KINDS_MAX: usize = 64;
/// How long requests are folded before they are told.
const FOLDED_FOR: Duration = Duration::from_secs(10);
/// How long a change waits for its record at most.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time between attempts while the meta group cannot be reached.
const PAUSE: Duration = Duration::from_secs(1);

/// What a node has yet to tell.
#[derive(Debug)]
pub struct Recorder {
    state: Mutex<State>,
    wake: Notify,
    told: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Record>,
    /// Records that ever waited.
    taken: u64,
    /// The batch that is being told, until the meta group has it: how many records of `waiting` it had, and its records.
    under_way: Option<(u64, Vec<Record>)>,
    batches: u64,
    folded: BTreeMap<String, Record>,
    folded_since: Option<Duration>,
    allowance: Allowance,
}

#[derive(Debug)]
struct Allowance {
    left: f64,
    at: Duration,
}

impl Default for Allowance {
    fn default() -> Self {
        Self { left: BURST, at: Duration::ZERO }
    }
}

impl Allowance {
    fn take(&mut self, now: Duration) -> bool {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        (self.left, self.at) = ((self.left + passed * PER_SECOND).min(BURST), now);
        let is_there = self.left >= 1.0;
        if is_there {
            self.left -= 1.0;
        }
        is_there
    }
}

impl Default for Recorder {
    fn default() -> Self {
        Self { state: Mutex::default(), wake: Notify::new(), told: watch::Sender::new(0) }
    }
}

impl Recorder {
    /// Takes a record at a monotonic time. Gives what [`Recorder::is_told`] waits for if it is of a change.
    pub fn take(&self, record: Record, now: Duration) -> Option<u64> {
        let mut state = self.state.lock();
        let is_change = record.decision.is_allowed && !record.action.is_read();
        let has_room = state.waiting.len() < if is_change { WAITING_MAX } else { WAITING_MAX / 2 };
        let ticket = if has_room && (is_change || state.allowance.take(now)) {
            state.waiting.push_back(record);
            state.taken += 1;
            Some(state.taken).filter(|_| is_change)
        } else {
            state.fold(record, now);
            None
        };
        drop(state);
        self.wake.notify_one();
        ticket
    }

    /// Waits until the meta group has a record; not for ever.
    pub async fn is_told(&self, ticket: u64) {
        let mut told = self.told.subscribe();
        if tokio::time::timeout(PATIENCE, told.wait_for(|told| *told >= ticket)).await.is_err() {
            tracing::warn!("a change is not yet in the audit log");
        }
    }

    /// The next batch, the same one until it [is done](Recorder::done): its number and its records.
    fn next(&self, now: Duration) -> Option<(u64, Vec<Record>)> {
        let mut state = self.state.lock();
        if state.under_way.is_none() {
            let count = state.waiting.len().min(BATCH_MAX);
            let mut records: Vec<Record> = state.waiting.drain(..count).collect();
            if state.folded_since.is_some_and(|since| now.saturating_sub(since) >= FOLDED_FOR) {
                state.folded_since = None;
                records.extend(std::mem::take(&mut state.folded).into_values());
            }
            if records.is_empty() {
                return None;
            }
            state.batches += 1;
            state.under_way = Some((count as u64, records));
        }
        let number = state.batches;
        state.under_way.as_ref().map(|(_, records)| (number, records.clone()))
    }

    fn done(&self) {
        let count = self.state.lock().under_way.take().map_or(0, |(count, _)| count);
        self.told.send_modify(|told| *told += count);
    }
}

impl State {
    /// Adds a request to those like it.
    fn fold(&mut self, record: Record, now: Duration) {
        metrics::count_folded_audit_records(1);
        self.folded_since.get_or_insert(now);
        let Record { who, source_ip, action, decision, .. } = &record;
        let mut kind = format!("{who:?} {source_ip:?} {action:?} {}", decision.error.as_deref().unwrap_or_default());
        let is_full = self.folded.len() >= KINDS_MAX && !self.folded.contains_key(&kind);
        if is_full {
            kind.clear();
        }
        match self.folded.get_mut(&kind) {
            Some(known) => known.folded += 1 + record.folded,
            // What all the others are stands for no one in particular.
            None if is_full => {
                let who = Who { principal: None, access_key_id: None };
                self.folded.insert(kind, Record { who, source_ip: None, resource: None, ..record });
            }
            None => drop(self.folded.insert(kind, record)),
        }
    }
}

/// Tells the meta group until dropped.
pub async fn run(node: Arc<ApiHandle>) {
    loop {
        if !tell(&node).await {
            tokio::select! {
                () = node.audit().wake.notified() => {}
                () = tokio::time::sleep(FOLDED_FOR) => {}
            }
        }
    }
}

/// Tells what is left, once, before the node stops.
pub async fn flush(node: &ApiHandle) {
    while let Ok(true) = tokio::time::timeout(PATIENCE, tell(node)).await {}
}

/// Tells one batch; false if there is none.
async fn tell(node: &ApiHandle) -> bool {
    let Some((number, records)) = node.audit().next(node.clock().monotonic()) else { return false };
    let now_ms = node.meta().safe_ms(node.time().estimate().unwrap_or_else(|_| node.clock().now_ms()));
    let batch = Batch { store: node.store_id().0, start: node.started(), number, now_ms, records };
    let command = MetaCommand::Audit { command: AuditCommand::Append { batch } };
    loop {
        match propose(node, command.clone()).await {
            Ok(_) => break,
            Err(MetaError::Unavailable { reason }) => {
                tracing::debug!(reason, "audit records wait for the meta group");
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                tracing::error!(%error, "cannot append audit records");
                break;
            }
        }
    }
    node.audit().done();
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use auth::Action;
    use auth::audit::{Judgement, RequestId, Usage};

    const ZERO: Duration = Duration::ZERO;

    fn record(action: Action, source: u32, is_allowed: bool) -> Record {
        Record {
            time: 1,
            request_id: RequestId([1; 16]),
            who: Who { principal: None, access_key_id: None },
            source_ip: Some(std::net::IpAddr::from(source.to_be_bytes())),
            action,
            resource: None,
            decision: Judgement { is_allowed, error: None, policy: None, sid: None },
            status: 403,
            usage: Usage::default(),
            folded: 0,
        }
    }

    fn told(recorder: &Recorder, now: Duration) -> Vec<Record> {
        let mut told = Vec::new();
        while let Some((_, records)) = recorder.next(now) {
            told.extend(records);
            recorder.done();
        }
        told
    }

    #[test]
    fn of_a_flood_a_few_are_told_one_by_one_and_all_are_counted() {
        let recorder = Recorder::default();
        for n in 0..100_000 {
            assert_eq!(recorder.take(record(Action::QueryMetrics, n % 3, false), ZERO), None);
        }
        let change = recorder.take(record(Action::CreateWorkspace, 0, true), ZERO);
        assert!(change.is_some(), "a change is never folded");
        let mut records = told(&recorder, ZERO);
        assert_eq!(records.len(), 101);
        records.extend(told(&recorder, FOLDED_FOR));
        assert_eq!(records.len(), 104);
        assert_eq!(records.iter().map(|record| 1 + record.folded).sum::<u64>(), 100_001);
        for n in 0..1000 {
            recorder.take(record(Action::QueryMetrics, n, false), FOLDED_FOR);
        }
        let records = told(&recorder, FOLDED_FOR * 2);
        // Five a second for ten seconds, each kind, and all others.
        assert!(records.len() <= 50 + KINDS_MAX + 1, "{} records of many sources", records.len());
        assert_eq!(records.iter().map(|record| 1 + record.folded).sum::<u64>(), 1000);
        let others = records.iter().find(|record| record.source_ip.is_none()).unwrap();
        assert!(others.folded > 500, "{others:?}");
    }

    #[test]
    fn a_batch_stays_the_same_until_the_meta_group_has_it() {
        let recorder = Recorder::default();
        let first = recorder.take(record(Action::CreateWorkspace, 1, true), ZERO).unwrap();
        let batch = recorder.next(ZERO).unwrap();
        let second = recorder.take(record(Action::DeleteWorkspace, 1, true), ZERO).unwrap();
        assert_eq!(recorder.next(ZERO), Some(batch), "its number tells it from the next");
        assert!(*recorder.told.borrow() < first);
        recorder.done();
        assert!(*recorder.told.borrow() == first && first < second);
        let (number, records) = recorder.next(ZERO).unwrap();
        assert_eq!((number, records.len()), (2, 1));
        recorder.done();
        assert_eq!((*recorder.told.borrow(), recorder.next(ZERO)), (second, None));
    }

    #[test]
    fn what_waits_is_bounded_and_leaves_room_for_changes() {
        let recorder = Recorder::default();
        for n in 0..20_480 {
            recorder.take(record(Action::ListWorkspaces, n, true), Duration::from_secs(u64::from(n)));
        }
        assert!(recorder.take(record(Action::CreateWorkspace, 0, true), ZERO).is_some());
        for _ in 0..10 * WAITING_MAX {
            recorder.take(record(Action::CreateWorkspace, 0, true), ZERO);
        }
        let state = recorder.state.lock();
        assert_eq!((state.waiting.len(), state.folded.len()), (WAITING_MAX, KINDS_MAX + 1));
    }
}
