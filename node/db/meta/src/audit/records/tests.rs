use super::*;
use crate::audit::{AuditLog, Batch, Put, RESTORED_STORE};
use crate::clock::ClockState;
use crate::command::{AuditCommand, decode, encode};
use crate::{MetaState, testing};
use auth::Home;
use auth::audit::{RequestId, STATUS_UNKNOWN};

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

/// A change of a rule file by one of ten users.
fn upload(id: u64) -> Record {
    let (home, random) = (Home::default(), xxhash_rust::xxh3::xxh3_128(&id.to_le_bytes()));
    let mut record = record(id, home.user(&format!("deployer-{}", id % 10)), Action::PutRuleGroupsNamespace);
    let (workspace, name) = (format!("ws-{}", RequestId(random.to_le_bytes())), format!("team-{}", id % 100));
    record.time += i64::try_from(id).unwrap() * 60_001;
    record.who.access_key_id = auth::id::Id::parse("AKIAIOSFODNN7EXAMPLE");
    record.source_ip = Some([10, 0, 3, id as u8].into());
    record.resource = Some(format!("arn:aws:aps:us-east-1:000000000000:rulegroupsnamespace/{workspace}/{name}").parse().unwrap());
    record.decision.policy = Some("deploy-rules".to_owned());
    record.usage.bytes = random as u64 % 100_000;
    record.details.command = Some("PUT /workspaces/{workspaceId}/rulegroupsnamespaces/{name}".to_owned());
    record.details.add_target("namespace", &name);
    record
}

#[test]
fn c16_a_full_log_takes_at_most_64_mib() {
    let mut log = AuditLog::default();
    log.put(put((0..1000).map(upload).collect()), &state());
    let records = 1000 * CHANGE_BYTES_MAX / log.change_bytes() + 3 * RECORDS_MAX as u64;
    assert!(log.memory_bytes() * records / 1000 <= 64 << 20, "{records} records of {} bytes", log.memory_bytes() / 1000);
    log.put(Put { safe_ms: T0 + 999 * DAY, ..put(Vec::new()) }, &state());
    assert_eq!(log.memory_bytes(), 0);
}

proptest::proptest! {
    #[test]
    fn a_read_finds_what_a_plain_list_has(
        denied in proptest::collection::vec(proptest::bool::ANY, 1..30),
        wanted in proptest::collection::vec(proptest::option::of(0..30_u64), 5),
    ) {
        let entry_of = |number: u64, is_denied: bool| {
            let mut record = upload(number);
            record.decision.is_allowed = !is_denied;
            record.action = [Action::PutRuleGroupsNamespace, Action::ListWorkspaces][number as usize % 2];
            Entry { number, store: 1, record }
        };
        let entries: Vec<Entry> = (1..).zip(&denied).map(|(number, is_denied)| entry_of(number, *is_denied)).collect();
        let mut log = AuditLog::default();
        log.put(put(entries.iter().map(|entry| entry.record.clone()).collect()), &state());
        let like = |field: usize| wanted[field].map(|number| entry_of(number, number % 3 == 0).record);
        let filter = Filter {
            start_ms: like(0).map(|record| record.time),
            end_ms: like(1).map(|record| record.time),
            principal: like(2).and_then(|record| Some(record.who.principal?.to_string())),
            action: like(3).map(|record| record.action.as_str().to_uppercase()),
            is_allowed: like(4).map(|record| record.decision.is_allowed),
            limit: PAGE_MAX,
            ..Filter::default()
        };
        let expected: Vec<Entry> = entries.into_iter().filter(|entry| filter.takes(entry)).collect();
        proptest::prop_assert_eq!(decode::<AuditLog>(&encode(&log)).unwrap().read(&filter), expected);
    }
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
