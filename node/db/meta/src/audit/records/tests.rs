use super::*;
use crate::audit::{AuditLog, Batch, Put, RESTORED_STORE};
use crate::clock::ClockState;
use crate::command::{AuditCommand, decode, encode};
use crate::{MetaState, testing};
use auth::Home;
use auth::audit::RequestId;

const DAY: i64 = 86_400_000;
const T0: i64 = 20_500 * DAY;

fn record(id: u64, principal: Arn, action: Action) -> Record {
    let mut record = crate::audit::tests::record(T0, action, true);
    (record.request_id, record.who.principal) = (RequestId(u128::from(id).to_be_bytes()), Some(principal));
    record
}

fn change(id: u64) -> Record {
    record(id, Home::default().root(), Action::DeleteWorkspace)
}

fn put(records: Vec<Record>) -> Put {
    Put { store: 1, safe_ms: T0, retention_ms: 90 * DAY, records }
}

fn state() -> MetaState {
    testing::founded(&["", ""])
}

fn numbers(log: &AuditLog) -> Vec<u64> {
    log.read(&Filter { limit: PAGE_MAX, ..Filter::default() }).iter().map(|entry| entry.number).collect()
}

#[test]
fn a_record_is_completed_once_and_keeps_its_number() {
    let (mut log, state) = (AuditLog::default(), state());
    let begun = Record { status: STATUS_UNKNOWN, ..change(1) };
    log.put(put(vec![begun.clone(), change(2), begun.clone()]), &state);
    let statuses = |log: &AuditLog| -> Vec<(u64, u16)> {
        log.read(&Filter { limit: 9, ..Filter::default() }).iter().map(|entry| (entry.number, entry.record.status)).collect()
    };
    assert_eq!(statuses(&log), [(1, STATUS_UNKNOWN), (2, 200)]);
    let mut denied = Record { status: 403, ..change(1) };
    denied.decision.is_allowed = false;
    log.put(put(vec![denied, begun, change(1), change(2)]), &state);
    assert_eq!(statuses(&log), [(1, 403), (2, 200)]);
    assert_eq!(log.change_bytes(), change(2).to_line().len() as u64);
    assert_eq!(decode::<AuditLog>(&encode(&log)).unwrap(), log, "the indexes are rebuilt");
}

#[test]
fn the_records_of_level_8_keep_their_numbers_and_the_encodings_are_golden() {
    let mut log = AuditLog::default();
    let batch = |number, records| Batch { store: 1, start: 5, number, now_ms: T0, records };
    log.append(batch(1, vec![change(1)]));
    let line = change(1).to_line();
    let entry = format!(r#"{{"number":1,"store":1,"record":{line}}}"#);
    let old = format!(r#"{{"appended":1,"batches":{{"1":[5,1]}},"changes":[{entry}],"reads":[],"denials":[]}}"#);
    assert_eq!(encode(&log)[1..], *old.as_bytes());
    log.put(put(Vec::new()), &state());
    let records = format!(r#"{{"retentions_ms":{{"1":7776000000}},"stored":[{{"from_ms":{T0},"entry":{entry}}}]}}"#);
    let new = format!(r#"{{"appended":1,"batches":{{"1":[5,1]}},"changes":[],"reads":[],"denials":[],"records":{records}}}"#);
    assert_eq!(encode(&log)[1..], *new.as_bytes());
    let command = AuditCommand::Put { put: put(vec![change(1)]) };
    let json = format!(r#"{{"kind":"put","put":{{"store":1,"safe_ms":{T0},"retention_ms":7776000000,"records":[{line}]}}}}"#);
    assert_eq!(encode(&command)[1..], *json.as_bytes());
    assert_eq!(decode::<AuditCommand>(&encode(&command)).unwrap(), command);
    log.append(batch(2, (2..=5).map(change).collect()));
    let page = |after| log.read(&Filter { after, limit: 2, ..Filter::default() }).iter().map(|entry| entry.number).collect::<Vec<_>>();
    assert_eq!([page(None), page(Some(0)), page(Some(2)), page(Some(u64::MAX))], [vec![4, 5], vec![1, 2], vec![3, 4], vec![]]);
}

#[test]
fn a_flood_of_sessions_reads_or_denials_displaces_only_itself() {
    let home = Home::default();
    for (action, is_allowed) in [(Action::AssumeRole, true), (Action::ListWorkspaces, true), (Action::DeleteWorkspace, false)] {
        let of = |id, principal| {
            let mut record = record(id, principal, action);
            record.decision.is_allowed = is_allowed;
            record
        };
        let mut records = vec![change(1), of(2, home.root()), of(3, home.root())];
        // Each under another session name.
        records.extend((4..10_104).map(|id| of(id, home.assumed_role("pods", &id.to_string()))));
        let mut log = AuditLog::default();
        assert_eq!(log.put(put(records), &state()), 0);
        let stored = &log.records.as_ref().unwrap().stored;
        assert_eq!(stored.len(), RECORDS_MAX + 1);
        assert_eq!(stored.keys().take(4).copied().collect::<Vec<_>>(), [1, 2, 3, 106], "{action}");
    }
}

#[test]
fn a_flood_of_changes_displaces_neither_other_callers_nor_other_actions_of_its_own() {
    let (home, mut log) = (Home::default(), AuditLog::default());
    let importer = || home.assumed_role("r", "s");
    let mut records = vec![record(1, home.root(), Action::ImportSamples), record(2, importer(), Action::DeleteSeries)];
    records.extend((3..=10_100).map(|id| record(id, importer(), Action::ImportSamples)));
    assert_eq!(log.put(put(records), &state()), 0, "more than 10,000 changes fit");
    let records = log.records.as_mut().unwrap();
    let removed = records.trim_to(Class::Change, 100_000);
    assert!((99_000..=100_000).contains(&records.change_bytes()));
    assert_eq!(records.stored.keys().take(3).copied().collect::<Vec<_>>(), [1, 2, 3 + removed]);
}

#[test]
fn the_longest_retention_of_the_members_applies() {
    let (mut log, mut state) = (AuditLog::default(), state());
    log.put(Put { store: 2, retention_ms: 365 * DAY, ..put(vec![change(1)]) }, &state);
    log.put(Put { safe_ms: T0 + 100 * DAY, ..put(vec![Record { time: T0 + 100 * DAY, ..change(2) }]) }, &state);
    assert_eq!(numbers(&log), [1, 2]);
    state.stores.remove(&2);
    log.put(Put { safe_ms: T0 + 100 * DAY, ..put(Vec::new()) }, &state);
    assert_eq!(numbers(&log), [2]);
    log.put(Put { safe_ms: T0 + 191 * DAY, ..put(Vec::new()) }, &state);
    assert_eq!(log.records, Some(Records { retentions_ms: BTreeMap::from([(1, 90 * DAY)]), ..Records::default() }));
}

#[test]
fn c5_a_wrong_clock_neither_shortens_retention_nor_keeps_other_records() {
    let (mut log, state) = (AuditLog::default(), MetaState { clock: Some(ClockState::new(T0)), ..state() });
    log.put(put(vec![Record { time: T0 + 999 * DAY, ..change(1) }, Record { time: 0, ..change(2) }]), &state);
    log.put(Put { store: RESTORED_STORE, ..put(vec![Record { time: T0 - 89 * DAY, ..change(3) }]) }, &state);
    for (days, kept) in [(0, vec![1, 2, 3]), (90, vec![1, 2]), (91, vec![1])] {
        log.put(Put { safe_ms: T0 + days * DAY, ..put(Vec::new()) }, &state);
        assert_eq!(numbers(&log), kept);
    }
}
