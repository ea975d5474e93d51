//! The audit log: what was asked of the control plane and what was denied, kept by the meta group beside its state.
//!
//! From feature level 9 on, nodes send each record with a [`Put`], and the first one moves the log into the form that
//! `records` describes. Until then they send a [`Batch`], and the log keeps the newest changes, reads and denials in three queues.
//!
//! The log is read by a command too, so the response includes all earlier records, whichever node is asked.

mod packed;
mod records;

use crate::MetaState;
use auth::Action;
use auth::audit::{Class, Record};
use model::Timestamp;
use records::Records;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Records that are kept of each of sessions, reads and denials, and of changes before the first [`Put`].
const RECORDS_MAX: usize = 10_000;
/// How long a record is kept before the first [`Put`], in milliseconds.
const AGE_MAX_MS: i64 = 90 * 86_400_000;
/// Records in one [`Put`], so that the largest ones fit into a log entry.
pub const PUT_RECORDS_MAX: usize = 128;
/// The store of records that were restored from a backup.
pub const RESTORED_STORE: u64 = 0;
/// Records that one read gives at most.
pub const PAGE_MAX: usize = 1000;

/// A record in the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// Its number: each is higher than those before it, none is used twice.
    pub number: u64,
    /// The store whose node was asked.
    pub store: u64,
    /// What it tells.
    pub record: Record,
}

/// Records of one node, in the order in which it made them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    /// The node's store.
    pub store: u64,
    /// Names the start of its process.
    pub start: u64,
    /// Counts the batches of that start, from 1.
    pub number: u64,
    /// The safe time of the proposer, by which old records expire.
    pub now_ms: Timestamp,
    /// What it tells.
    pub records: Vec<Record>,
}

/// Records to store, identified by their request IDs. A record replaces one whose status is unknown, and is ignored if the log has another
/// record of its request. The command can therefore be repeated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Put {
    /// The proposer's store, or [`RESTORED_STORE`].
    pub store: u64,
    /// The safe time of the proposer, by which old records expire.
    pub safe_ms: Timestamp,
    /// The proposer's retention setting. The longest one among the cluster's stores applies.
    pub retention_ms: i64,
    /// The records, at most [`PUT_RECORDS_MAX`].
    pub records: Vec<Record>,
}

/// Which records are wanted: those that fit all that is given.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// Not older than this.
    pub start_ms: Option<Timestamp>,
    /// Not younger than this.
    pub end_ms: Option<Timestamp>,
    /// Of this principal: its ARN, the resource of that such as `user/ada`, its name, or the subject of its web identity.
    pub principal: Option<String>,
    /// Of this action.
    pub action: Option<String>,
    /// Allowed, or denied.
    pub is_allowed: Option<bool>,
    /// Of one of these kinds, if there are any. Written from [`LEVEL_CONSOLE`](crate::LEVEL_CONSOLE) on, as is `workspace`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub classes: Vec<Class>,
    /// Concerning the workspace with this ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
    /// Behind this number, the first ones; without it the newest ones.
    pub after: Option<u64>,
    /// How many, at most [`PAGE_MAX`].
    pub limit: usize,
}

impl Filter {
    fn takes(&self, entry: &Entry) -> bool {
        let record = &entry.record;
        let is_principal = |wanted: &str| {
            record
                .who
                .principal
                .as_ref()
                .is_some_and(|arn| [arn.to_string().as_str(), arn.resource.as_str(), last_name(&arn.resource)].contains(&wanted))
                || record.details.subject.as_deref() == Some(wanted)
        };
        self.after.is_none_or(|after| entry.number > after)
            && self.takes_request(record.time, record.action, record.class())
            && self.principal.as_deref().is_none_or(is_principal)
            && self.workspace.as_deref().is_none_or(|wanted| record.workspace() == Some(wanted))
    }

    fn takes_request(&self, time: Timestamp, action: Action, class: Class) -> bool {
        self.start_ms.is_none_or(|start_ms| time >= start_ms)
            && self.end_ms.is_none_or(|end_ms| time <= end_ms)
            && self.is_allowed.is_none_or(|wanted| (class != Class::Denial) == wanted)
            && (self.classes.is_empty() || self.classes.contains(&class))
            && self.action.as_deref().is_none_or(|wanted| action.as_str().eq_ignore_ascii_case(wanted))
    }
}

/// Returns the last part of an ARN or of its resource, such as `ada`.
fn last_name(principal: &str) -> &str {
    principal.rsplit([':', '/']).next().unwrap_or_default()
}

/// The newest start of each store's process and the last batch that came from it: each counts once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Heard(BTreeMap<u64, (u64, u64)>);

impl Heard {
    /// Takes note of a batch; tells whether it has not come before.
    pub fn is_new(&mut self, store: u64, start: u64, number: u64) -> bool {
        let is_new = !self.0.get(&store).is_some_and(|known| known.0 == start && known.1 >= number);
        if is_new {
            self.0.insert(store, (start, number));
        }
        is_new
    }
}

/// The log. Its order is that of the meta group's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditLog {
    /// Records that were ever appended.
    appended: u64,
    batches: Heard,
    changes: VecDeque<Entry>,
    reads: VecDeque<Entry>,
    denials: VecDeque<Entry>,
    /// All records from the first [`Put`] on. The three queues are empty then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    records: Option<Records>,
}

impl AuditLog {
    /// Appends a batch unless it is there already; forgets what is too old or too much.
    pub fn append(&mut self, batch: Batch) {
        let Batch { store, start, number, now_ms, records } = batch;
        if !self.batches.is_new(store, start, number) {
            return;
        }
        // From a node that had not yet seen the level rise.
        if let Some(stored) = &mut self.records {
            records.into_iter().for_each(|record| stored.put(store, record, Timestamp::MIN, &mut self.appended));
            stored.trim();
            return;
        }
        for record in records {
            self.appended += 1;
            let entry = Entry { number: self.appended, store, record };
            match (entry.record.decision.is_allowed, entry.record.action.is_read()) {
                (false, _) => self.denials.push_back(entry),
                (true, true) => self.reads.push_back(entry),
                (true, false) => self.changes.push_back(entry),
            }
        }
        let oldest_ms = now_ms.saturating_sub(AGE_MAX_MS);
        for kind in [&mut self.changes, &mut self.reads, &mut self.denials] {
            while kind.len() > RECORDS_MAX || kind.front().is_some_and(|entry| entry.record.time < oldest_ms) {
                kind.pop_front();
            }
        }
    }

    /// Stores records, and removes those that have expired or exceed a bound. Returns how many changes exceeded theirs.
    pub fn put(&mut self, put: Put, state: &MetaState) -> u64 {
        let Put { store, safe_ms, retention_ms, records } = put;
        let queues = [&mut self.changes, &mut self.reads, &mut self.denials];
        let stored = self.records.get_or_insert_with(|| queues.into_iter().flat_map(std::mem::take).collect());
        // A record that was made while the clocks were in the past must not expire when they return.
        let earliest_ms = state.clock.filter(|_| store != RESTORED_STORE).map_or(Timestamp::MIN, |clock| clock.safe_ms);
        for record in records {
            stored.put(store, record, earliest_ms, &mut self.appended);
        }
        let retention_ms = stored.set_retention(store, retention_ms, |store| state.stores.contains_key(&store));
        stored.expire(safe_ms.saturating_sub(retention_ms));
        stored.trim()
    }

    /// The size of the records of changes as JSON, or 0 before the first [`Put`].
    #[must_use]
    pub fn change_bytes(&self) -> u64 {
        self.records.as_ref().map_or(0, Records::change_bytes)
    }

    /// Estimates its memory from the first [`Put`] on.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.records.as_ref().map_or(0, Records::memory_bytes)
    }

    /// The records that `filter` takes, in their order. Costs at most one look at every record that is kept.
    #[must_use]
    pub fn read(&self, filter: &Filter) -> Vec<Entry> {
        if let Some(records) = &self.records {
            return records.read(filter);
        }
        let kinds = [&self.changes, &self.reads, &self.denials];
        let mut found: Vec<&Entry> = kinds.into_iter().flatten().filter(|entry| filter.takes(entry)).collect();
        found.sort_unstable_by_key(|entry| entry.number);
        let limit = filter.limit.min(PAGE_MAX);
        let from = if filter.after.is_some() { 0 } else { found.len().saturating_sub(limit) };
        found.into_iter().skip(from).take(limit).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{decode, encode};
    use auth::audit::{Details, Judgement, RequestId, Usage, Who};
    use auth::{Action, Home};

    pub(super) fn record(time: Timestamp, action: Action, is_allowed: bool) -> Record {
        Record {
            time,
            request_id: RequestId([7; 16]),
            who: Who { principal: is_allowed.then(|| Home::default().root()), access_key_id: None },
            source_ip: None,
            action,
            resource: None,
            decision: Judgement { is_allowed, error: None, policy: None, sid: None },
            status: 200,
            usage: Usage::default(),
            folded: 0,
            details: Details::default(),
        }
    }

    fn batch(start: u64, number: u64, records: Vec<Record>) -> Batch {
        Batch { store: 1, start, number, now_ms: records.last().map_or(0, |record| record.time), records }
    }

    fn numbers(log: &AuditLog, filter: &Filter) -> Vec<u64> {
        log.read(&Filter { limit: filter.limit.max(1), ..filter.clone() }).iter().map(|entry| entry.number).collect()
    }

    #[test]
    fn a_batch_that_comes_twice_counts_once() {
        let mut log = AuditLog::default();
        let one = |start, number| batch(start, number, vec![record(1, Action::CreateWorkspace, true)]);
        for (start, number, appended) in [(9, 1, 1), (9, 1, 1), (9, 2, 2), (9, 1, 2), (4, 1, 3), (4, 1, 3), (4, 2, 4)] {
            log.append(one(start, number));
            assert_eq!(log.appended, appended, "start {start}, batch {number}");
        }
        log.append(Batch { store: 2, ..one(4, 1) });
        assert_eq!(log.appended, 5);
        let bytes = encode(&log);
        assert_eq!(decode::<AuditLog>(&bytes).unwrap(), log);
    }

    #[test]
    fn a_flood_of_one_kind_pushes_out_none_of_another_and_old_records_go() {
        let mut log = AuditLog::default();
        log.append(batch(1, 1, vec![record(1, Action::CreateWorkspace, true), record(1, Action::ListWorkspaces, true)]));
        for number in 0..12 {
            log.append(batch(1, 2 + number, vec![record(2, Action::QueryMetrics, false); 1000]));
        }
        assert_eq!((log.changes.len(), log.reads.len(), log.denials.len()), (1, 1, RECORDS_MAX));
        assert_eq!(log.denials.front().map(|entry| entry.number), Some(2003), "the oldest go first");
        log.append(batch(1, 20, vec![record(2 + AGE_MAX_MS, Action::DeleteWorkspace, true)]));
        assert_eq!((log.changes.len(), log.reads.len(), log.denials.len()), (1, 0, RECORDS_MAX));
        log.append(batch(1, 21, vec![record(3 + AGE_MAX_MS, Action::DeleteWorkspace, true)]));
        assert_eq!((log.changes.len(), log.denials.len()), (2, 0));
    }

    #[test]
    fn records_are_found_by_kind_workspace_and_each_name_of_a_principal() {
        let mut records = [(Action::PutRulerConfig, true), (Action::DescribeWorkspace, true), (Action::CreateWorkspace, false)]
            .map(|(action, is_allowed)| record(1, action, is_allowed));
        records[0].resource = serde_json::from_str(r#""arn:aws:aps:us-east-1:000000000000:rulegroupsnamespace/a/b""#).unwrap();
        records[1].resource = serde_json::from_str(r#""arn:aws:aps:us-east-1:000000000000:workspace/b""#).unwrap();
        records[1].who.principal = serde_json::from_str(r#""arn:aws:iam::000000000000:user/ada""#).unwrap();
        records[2].details.add_target("workspace", "a");
        records[2].details.set_web_identity("https://issuer", "repo:shop:main");
        (0..).zip(&mut records).for_each(|(index, record)| record.request_id = RequestId([index; 16]));
        let (mut queued, mut packed) = (AuditLog::default(), AuditLog::default());
        queued.append(batch(1, 1, records.to_vec()));
        packed.put(Put { store: 1, safe_ms: 0, retention_ms: 1, records: records.to_vec() }, &crate::testing::founded(&[""]));
        let any = Filter { limit: 100, ..Filter::default() };
        let of = |name: &str| Filter { principal: Some(name.to_owned()), ..any.clone() };
        for (filter, found) in [
            (Filter { classes: vec![Class::Change, Class::Denial], ..any.clone() }, vec![1, 3]),
            (Filter { workspace: Some("a".to_owned()), ..any.clone() }, vec![1, 3]),
            (Filter { workspace: Some("b".to_owned()), ..any.clone() }, vec![2]),
            (of("root"), vec![1]),
            (of(&Home::default().root().to_string()), vec![1]),
            (of("user/ada"), vec![2]),
            (of("ada"), vec![2]),
            (of("role/ada"), vec![]),
            (of("repo:shop:main"), vec![3]),
            (of("main"), vec![]),
        ] {
            assert_eq!((numbers(&queued, &filter), numbers(&packed, &filter)), (found.clone(), found), "{filter:?}");
        }
    }

    #[test]
    fn what_is_asked_for_is_found_in_order() {
        let mut log = AuditLog::default();
        let records = (0..10).map(|n| record(n, if n % 2 == 0 { Action::CreateWorkspace } else { Action::ListWorkspaces }, n < 8));
        log.append(batch(1, 1, records.collect()));
        let any = Filter { limit: 100, ..Filter::default() };
        assert_eq!(numbers(&log, &any), (1..=10).collect::<Vec<_>>());
        assert_eq!(numbers(&log, &Filter { limit: 3, ..any.clone() }), [8, 9, 10], "the newest");
        assert_eq!(numbers(&log, &Filter { limit: 3, after: Some(2), ..any.clone() }), [3, 4, 5], "page by page");
        assert_eq!(numbers(&log, &Filter { start_ms: Some(3), end_ms: Some(5), ..any.clone() }), [4, 5, 6]);
        assert_eq!(numbers(&log, &Filter { is_allowed: Some(false), ..any.clone() }), [9, 10]);
        assert_eq!(numbers(&log, &Filter { action: Some("APS:listworkspaces".into()), ..any.clone() }), [2, 4, 6, 8, 10]);
        let root = Home::default().root().to_string();
        assert_eq!(numbers(&log, &Filter { principal: Some(root), ..any.clone() }), (1..=8).collect::<Vec<_>>());
        assert_eq!(numbers(&log, &Filter { principal: Some("arn:aws:iam::000000000000:user/x".into()), ..any }), Vec::<u64>::new());
    }
}
