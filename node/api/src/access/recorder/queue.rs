//! The records that wait for the meta group. Each caller has a share of the queue, and an allowance of reads and denials beyond which they
//! are folded into records that count them.

use crate::metrics;
use auth::audit::{Class, Details, Record, Who};
use auth::{Action, Arn};
use meta::audit::PUT_RECORDS_MAX;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Waiting records from which changes are refused. Other records are folded from half of this on.
const WAITING_MAX: usize = 8192;
/// The same for the records of one caller.
const CALLER_WAITING_MAX: usize = 2048;
/// Reads and denials of one caller that are recorded one by one at once.
const BURST: f64 = 100.0;
/// Of those, how many a second in the long run.
const PER_SECOND: f64 = 5.0;
/// Kinds of requests of one caller that are told apart when they are folded.
const KINDS_MAX: usize = 64;
/// How long requests are folded before they are sent.
pub(super) const FOLDED_FOR: Duration = Duration::from_secs(10);

/// A user or a role, or `None` for all anonymous requests. The directory's limits bound their number.
type Caller = Option<Arn>;

/// The position of a record among all that were queued, from 1.
pub(super) type Ticket = u64;

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<(Caller, Record)>,
    queued: Ticket,
    /// The batch that is being sent, until the meta group has it.
    sending: Option<Sending>,
    folded: BTreeMap<Caller, BTreeMap<String, Record>>,
    folded_since: Option<Duration>,
    allowances: BTreeMap<Caller, Allowance>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Sending {
    pub(super) records: Vec<Record>,
    /// The ticket of the last record.
    last: Ticket,
    since: Duration,
}

#[derive(Debug)]
struct Allowance {
    left: f64,
    at: Duration,
}

impl Allowance {
    fn left_at(&self, now: Duration) -> f64 {
        (self.left + now.saturating_sub(self.at).as_secs_f64() * PER_SECOND).min(BURST)
    }

    fn take(&mut self, now: Duration) -> bool {
        (self.left, self.at) = (self.left_at(now), now);
        let is_there = self.left >= 1.0;
        if is_there {
            self.left -= 1.0;
        }
        is_there
    }
}

impl Queue {
    /// Whether the queue has room for another record like this one. Changes of the cluster have a reserve, because a recovery must be
    /// possible however long the meta group has had no leader.
    pub(super) fn has_room(&self, record: &Record) -> bool {
        let halves = match record.class() {
            Class::Change if record.action == Action::ChangeCluster => 4,
            Class::Change => 2,
            Class::Session | Class::Read | Class::Denial => 1,
        };
        let caller = record.caller();
        self.waiting.len() < WAITING_MAX * halves / 2
            && self.waiting.iter().filter(|(other, _)| *other == caller).count() < CALLER_WAITING_MAX * halves / 2
    }

    /// Queues a record, whatever the bounds. For a change, [`Queue::has_room`] is asked before it begins.
    pub(super) fn push(&mut self, record: Record) -> Ticket {
        self.waiting.push_back((record.caller(), record));
        self.queued += 1;
        self.queued
    }

    /// Queues a session, a read or a denial at a monotonic time, or folds it.
    pub(super) fn offer(&mut self, record: Record, now: Duration) -> Option<Ticket> {
        let is_allowed = record.class() == Class::Session
            || self.allowances.entry(record.caller()).or_insert(Allowance { left: BURST, at: now }).take(now);
        if is_allowed && self.has_room(&record) {
            return Some(self.push(record));
        }
        self.fold(record, now);
        None
    }

    /// Adds a request to those like it.
    fn fold(&mut self, mut record: Record, now: Duration) {
        metrics::count_folded_audit_records(1);
        self.folded_since.get_or_insert(now);
        let caller = record.caller();
        let kinds = self.folded.entry(caller.clone()).or_default();
        let Record { who, source_ip, action, decision, details, .. } = &record;
        let mut kind = format!("{who:?} {:?} {source_ip:?} {action:?} {:?}", details.subject, decision.error);
        // All further kinds of a class share one record, which names only their caller.
        if kinds.len() >= KINDS_MAX && !kinds.contains_key(&kind) {
            kind = format!("{:?}", record.class());
            let who = Who { principal: caller, access_key_id: None };
            record = Record { who, source_ip: None, resource: None, details: Details::default(), ..record };
        }
        kinds.entry(kind).and_modify(|known| known.folded += 1).or_insert(record);
    }

    /// The next batch. It stays the same until it is [done](Queue::done).
    pub(super) fn next(&mut self, now: Duration) -> Option<Sending> {
        if self.sending.is_none() {
            self.allowances.retain(|_, allowance| allowance.left_at(now) < BURST);
            if self.waiting.len() < PUT_RECORDS_MAX && self.folded_since.take_if(|since| now.saturating_sub(*since) >= FOLDED_FOR).is_some()
            {
                for record in std::mem::take(&mut self.folded).into_values().flat_map(BTreeMap::into_values) {
                    self.push(record);
                }
            }
            let count = self.waiting.len().min(PUT_RECORDS_MAX);
            if count == 0 {
                return None;
            }
            let records = self.waiting.drain(..count).map(|(_, record)| record).collect();
            self.sending = Some(Sending { records, last: self.queued - self.waiting.len() as u64, since: now });
        }
        self.sending.clone()
    }

    /// Ends the batch, and returns the ticket of its last record.
    pub(super) fn done(&mut self) -> Option<Ticket> {
        self.sending.take().map(|sending| sending.last)
    }

    /// How long the current batch has waited for the meta group.
    pub(super) fn delay(&self, now: Duration) -> Duration {
        self.sending.as_ref().map_or(Duration::ZERO, |sending| now.saturating_sub(sending.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use auth::Home;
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
            details: Details::default(),
        }
    }

    fn of_role(role: &str, action: Action, is_allowed: bool) -> Record {
        Record {
            who: Who { principal: Some(Home::default().assumed_role(role, "s")), access_key_id: None },
            ..record(action, 0, is_allowed)
        }
    }

    fn sent(queue: &mut Queue, now: Duration) -> Vec<Record> {
        let mut sent = Vec::new();
        while let Some(batch) = queue.next(now) {
            sent.extend(batch.records);
            queue.done();
        }
        sent
    }

    #[test]
    fn a_flood_is_counted_in_few_records_and_folds_no_other_caller() {
        let mut queue = Queue::default();
        for n in 0..100_000 {
            assert_eq!(queue.offer(record(Action::QueryMetrics, n % 3, false), ZERO).is_some(), n < 100);
        }
        assert!(queue.offer(of_role("other", Action::QueryMetrics, false), ZERO).is_some());
        let mut records = sent(&mut queue, ZERO);
        assert_eq!(records.len(), 101);
        records.extend(sent(&mut queue, FOLDED_FOR));
        assert_eq!(records.len(), 104);
        assert_eq!(records.iter().map(|record| 1 + record.folded).sum::<u64>(), 100_001);
        for n in 0..1000 {
            queue.offer(record(Action::QueryMetrics, n, false), FOLDED_FOR);
        }
        let records = sent(&mut queue, FOLDED_FOR * 2);
        // Five a second for ten seconds, each kind, and all others.
        assert!(records.len() <= 50 + KINDS_MAX + 1, "{} records of many sources", records.len());
        assert_eq!(records.iter().map(|record| 1 + record.folded).sum::<u64>(), 1000);
        let others = records.iter().find(|record| record.source_ip.is_none()).unwrap();
        assert!(others.folded > 500, "{others:?}");
    }

    #[test]
    fn a_batch_stays_the_same_until_the_meta_group_has_it() {
        let mut queue = Queue::default();
        let first = queue.push(record(Action::CreateWorkspace, 1, true));
        let batch = queue.next(ZERO).unwrap();
        let second = queue.push(record(Action::DeleteWorkspace, 1, true));
        assert_eq!((queue.next(FOLDED_FOR), queue.delay(FOLDED_FOR)), (Some(batch), FOLDED_FOR));
        assert_eq!(queue.done(), Some(first));
        let batch = queue.next(ZERO).unwrap();
        assert_eq!(batch.records.len(), 1);
        assert_eq!((queue.done(), queue.next(ZERO)), (Some(second), None));
    }

    #[test]
    fn the_queue_is_bounded_and_leaves_room_for_changes_other_callers_and_a_recovery() {
        let mut queue = Queue::default();
        for _ in 0..CALLER_WAITING_MAX {
            queue.offer(of_role("0", Action::AssumeRole, true), ZERO);
        }
        assert_eq!(queue.waiting.len(), CALLER_WAITING_MAX / 2);
        for callers in 1..=4 {
            let import = of_role(&(callers - 1).to_string(), Action::ImportSamples, true);
            while queue.waiting.len() < callers * CALLER_WAITING_MAX - 1 {
                queue.push(import.clone());
            }
            assert!(queue.has_room(&import));
            queue.push(import.clone());
            assert!(!queue.has_room(&import));
        }
        assert!(!queue.has_room(&of_role("new", Action::ImportSamples, true)));
        assert!(queue.has_room(&of_role("0", Action::ChangeCluster, true)));
    }
}
