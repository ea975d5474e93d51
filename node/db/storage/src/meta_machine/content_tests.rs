//! Tests of the contents of definitions in the meta group's state machine.

use super::tests::store;
use super::*;
use meta::command::{decode, encode};
use meta::content::ContentId;
use meta::service::ServiceCommand;
use meta::{LEVEL_SMALL_STATE, testing};
use model::ReplicaId;

fn apply(machine: &MetaMachine, command: &MetaCommand) {
    let index = machine.0.applied.lock().point.map_or(1, |point| point.index + 1);
    let point = LogPoint { term: 1, leader: ReplicaId(1), index };
    machine.apply(vec![AppliedEntry { point, membership: None, payload: encode(command) }]).unwrap();
}

fn put(name: &str, data: &str, is_new: bool) -> MetaCommand {
    let command = ServiceCommand::PutDefinition { namespace: Some(name.to_owned()), data: data.to_owned(), is_new, tags: [].into() };
    MetaCommand::Serve { id: "w".to_owned(), command, token: None, now_ms: 1 }
}

fn checkpoint_bytes(store: &ShardStore) -> Vec<u8> {
    let mut bytes = Vec::new();
    document::read(store, |reader| reader.read_to_end(&mut bytes).map_err(StateMachineError::new)).unwrap().unwrap();
    bytes
}

/// Opens a checkpoint as the last release writes it, with the namespace `old` of the workspace `w`.
fn open_released(store: &ShardStore, data: &str) -> Arc<MetaMachine> {
    let mut state = MetaState { level: LEVEL_SMALL_STATE - 1, ..testing::founded(&[""]) };
    state.stores.values_mut().for_each(|store| store.report.level = LEVEL_SMALL_STATE);
    testing::workspace(&mut state, "w", 1);
    state.apply(put("old", data, true));
    let durable = Durable { point: LogPoint { term: 1, leader: ReplicaId(1), index: 1 }, membership: Bytes::new() };
    document::write(store, || Some((durable, encode(&(&state, &AuditLog::default())))), |bytes, writer| writer.write_all(&bytes)).unwrap();
    MetaMachine::open(store.clone(), MetaView::default()).unwrap()
}

fn has(machine: &MetaMachine, text: &str) -> bool {
    machine.0.contents.read(&ContentId::of(text)).is_some_and(|read| *read == *text)
}

fn checkpoint_has(store: &ShardStore, text: &str) -> bool {
    String::from_utf8_lossy(&checkpoint_bytes(store)).contains(text)
}

#[test]
fn c2_contents_leave_the_state_at_level_9_and_survive_checkpoints_and_snapshots() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (store, other) = (store(dirs[0].path()), store(dirs[1].path()));
    let (old, with_zeros) = ("old rules ".repeat(30_000), "\0".repeat(300_000));
    let machine = open_released(&store, &old);
    apply(&machine, &put("zeros", &with_zeros, true));
    machine.checkpoint().unwrap();
    let (state, _): (MetaState, AuditLog) = decode(&checkpoint_bytes(&store)).unwrap();
    assert_eq!(state.workspaces["w"].service.rules["old"].data.inline(), Some(old.as_str()), "the last release reads it");

    apply(&machine, &MetaCommand::RaiseLevel { level: LEVEL_SMALL_STATE });
    assert!(encode(&*machine.0.view.get()).len() < 4096 && has(&machine, &old));
    for (name, data) in [("empty", ""), ("new", "new rules")] {
        apply(&machine, &put(name, data, true));
        machine.checkpoint().unwrap();
    }
    let receiver = MetaMachine::open(other, MetaView::default()).unwrap();
    let mut source = machine.snapshot().unwrap().unwrap();
    let mut sink = receiver.stage(source.meta()).unwrap();
    while let Some(block) = source.next_block().unwrap() {
        sink.write(block).unwrap();
    }
    sink.finish().unwrap().install().unwrap();
    let reopened = MetaMachine::open(store, MetaView::default()).unwrap();
    for replica in [&machine, &receiver, &reopened] {
        assert_eq!(replica.0.view.get(), machine.0.view.get());
        assert!([&old, &with_zeros, "", "new rules"].into_iter().all(|text| has(replica, text)));
    }
}

#[tokio::test]
async fn replaced_and_deleted_contents_leave_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let machine = open_released(&store, "first secret");
    apply(&machine, &MetaCommand::RaiseLevel { level: LEVEL_SMALL_STATE });
    machine.checkpoint().unwrap();
    apply(&machine, &put("old", "second secret", false));
    machine.checkpoint().unwrap();
    assert!(!checkpoint_has(&store, "first secret") && checkpoint_has(&store, "second secret"));
    assert!(machine.0.view.contents().local(&ContentId::of("first secret")).await.is_some(), "a running request still finds it");
    apply(&machine, &MetaCommand::DeleteWorkspace { id: "w".to_owned(), token: None });
    machine.checkpoint().unwrap();
    assert!(!checkpoint_has(&store, "secret"));
}

#[test]
fn a_large_checkpoint_waits_until_the_log_has_paid_for_it_or_a_workspace_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let machine = open_released(&store(dir.path()), &"x".repeat(20 * ENTRY_COST_BYTES));
    apply(&machine, &MetaCommand::RaiseLevel { level: LEVEL_SMALL_STATE });
    apply(&machine, &testing::created("other", 1, None));
    machine.checkpoint().unwrap();
    let is_due_after_report = |now_ms: &i64| {
        apply(&machine, &MetaCommand::ReportTime { store_id: 1, now_ms: *now_ms, synced: None });
        machine.wants_checkpoint(1)
    };
    assert!((1..30).find(is_due_after_report).is_some_and(|reports| reports >= 20));
    machine.checkpoint().unwrap();
    apply(&machine, &MetaCommand::DeleteWorkspace { id: "other".to_owned(), token: None });
    assert!(machine.wants_checkpoint(1));
}

#[test]
fn a_content_that_cannot_be_read_is_missing_until_it_is_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let machine = open_released(&store, "rules");
    apply(&machine, &MetaCommand::RaiseLevel { level: LEVEL_SMALL_STATE });
    let point = machine.checkpoint().unwrap().unwrap();
    let mut writer = store.begin_checkpoint().unwrap();
    (0..3).for_each(|_| writer.page(b"wrong").unwrap());
    writer.commit(point, b"").unwrap();
    assert!(!has(&machine, "rules"));
    assert_eq!(machine.0.contents.missing(), [ContentId::of("rules")]);
    machine.0.contents.repair(ContentId::of("rules"), "rules".into());
    assert!(machine.wants_checkpoint(64));
    machine.checkpoint().unwrap();
    assert!(has(&MetaMachine::open(store, MetaView::default()).unwrap(), "rules"));
}
