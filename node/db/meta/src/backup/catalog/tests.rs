use super::*;
use crate::backup::BackupCommand;
use crate::command::{decode, encode};
use crate::testing::founded;
use crate::{LEVEL_BACKUP_CATALOG, MetaCommand, MetaResponse, MetaState};

const SCHEDULED: Task = Task::Create { workspace: None, is_scheduled: true };

fn cluster(level: u32) -> MetaState {
    MetaState { level, ..founded(&[""]) }
}

/// Runs a job from its start to its end. The time is the number of its first command.
fn run(state: &mut MetaState, id: &str, task: Task, changes: Vec<CatalogChange>, error: Option<&str>) {
    let now_ms = state.revision.cast_signed();
    let changes = changes.into_iter().map(|change| BackupCommand::Catalog { change });
    for command in
        [BackupCommand::Start { task }].into_iter().chain(changes).chain([BackupCommand::Finish { error: error.map(Into::into) }])
    {
        let command = decode(&encode(&MetaCommand::Backup { job: id.to_owned(), command, now_ms })).unwrap();
        assert!(matches!(state.apply(command), MetaResponse::Revision { .. }));
    }
}

fn good(started_ms: i64) -> StoredBackup {
    StoredBackup { started_ms, bytes: 7, is_whole_cluster: true, ..StoredBackup::default() }
}

fn replace(backups: &[(&str, StoredBackup)]) -> Vec<CatalogChange> {
    vec![CatalogChange::Replace { backups: backups.iter().map(|(id, one)| ((*id).to_owned(), one.clone())).collect() }]
}

fn left_out() -> LeftOut {
    LeftOut { workspace: "w".into(), reason: "r".into() }
}

#[test]
fn damage_and_removal_take_back_the_last_good_backup() {
    let mut state = cluster(LEVEL_BACKUP_CATALOG);
    run(&mut state, "0", Task::Forget { backup: None }, replace(&[]), None);
    assert!(!state.backup.catalog.is_last_good_lost, "there never was a backup");

    let damaged = StoredBackup { damage: Some("d".into()), ..good(2) };
    let found = replace(&[("a", good(1)), ("b", damaged), ("future", good(i64::MAX))]);
    run(&mut state, "1", Task::Verify { backup: "b".into() }, found, Some("damaged"));
    let catalog = &state.backup.catalog;
    assert_eq!((state.backup.last_good, &catalog.verify), (Some((1, 7)), &Failures { count: 1, last_error: None }));
    assert_eq!(catalog.backups["b"].verification.as_ref().unwrap().error.as_deref(), Some("damaged"));

    run(&mut state, "2", Task::Forget { backup: None }, replace(&[]), Some("denied"));
    run(&mut state, "3", SCHEDULED, Vec::new(), Some("full"));
    assert_eq!(state.backup.catalog.forget, Failures { count: 1, last_error: Some("denied".into()) });
    assert!(state.backup.catalog.is_last_good_lost && state.backup.last_good.is_none());
    run(&mut state, "4", SCHEDULED, Vec::new(), None);
    assert!(!state.backup.catalog.is_last_good_lost && state.backup.last_good.is_some());
}

#[test]
fn an_incomplete_backup_is_a_failure_that_keeps_to_the_schedule() {
    let mut state = cluster(LEVEL_BACKUP_CATALOG);
    let omissions = Omissions { workspaces: vec![left_out(); 2 * DAMAGED_MAX], silences: Vec::new() };
    run(&mut state, "a", SCHEDULED, vec![CatalogChange::Add { backup: StoredBackup { left_out: 1, ..good(1) }, omissions }], Some("e"));
    let backup = &state.backup;
    assert_eq!((backup.failures, backup.last_good, backup.needs_expiry, backup.last_scheduled.unwrap().1), (1, None, true, true));
    assert_eq!(backup.jobs[0].omissions.workspaces.len(), DAMAGED_MAX);
}

#[test]
fn the_catalog_is_bounded() {
    let mut state = cluster(LEVEL_BACKUP_CATALOG);
    let backups = (0..=CATALOG_MAX).map(|number| (format!("{number:05}"), good(1))).collect();
    let days = (0..=DAMAGED_MAX).map(|number| CatalogChange::DamagedDay { stem: number.to_string() });
    run(&mut state, "a", Task::Verify { backup: "b".into() }, days.chain([CatalogChange::Replace { backups }]).collect(), None);
    let catalog = &state.backup.catalog;
    assert_eq!(
        (catalog.backups.len(), catalog.backups.contains_key("00000"), catalog.damaged_days.len()),
        (CATALOG_MAX, false, DAMAGED_MAX)
    );
    run(&mut state, "b", Task::Forget { backup: None }, Vec::new(), None);
    assert!(state.backup.catalog.damaged_days.is_empty());
}

#[test]
fn level_8_writes_no_new_field() {
    let mut state = cluster(LEVEL_BACKUP_CATALOG - 1);
    run(&mut state, "a", Task::Verify { backup: "b".into() }, Vec::new(), Some("e"));
    run(&mut state, "b", Task::Forget { backup: None }, Vec::new(), Some("e"));
    let json = serde_json::to_string(&state.backup).unwrap();
    assert!(!json.contains("catalog") && !json.contains("omissions"), "{json}");
}

#[test]
fn commands_and_the_catalog_have_their_golden_bytes() {
    let verification = Some(Verification { started_ms: 2, error: None });
    let stored = StoredBackup { damage: Some("d".into()), verification, ..good(1) };
    let stored_json = r#"{"started_ms":1,"bytes":7,"is_whole_cluster":true,"left_out":0,"is_expired":false,"damage":"d","verification":{"started_ms":2,"error":null}}"#;
    let omissions = Omissions { workspaces: Vec::new(), silences: vec![left_out()] };
    let catalog = |change| BackupCommand::Catalog { change };
    for (command, golden) in [
        (BackupCommand::LeaveOut { left_out: left_out() }, r#"{"kind":"leave_out","left_out":{"workspace":"w","reason":"r"}}"#),
        (
            catalog(CatalogChange::Add { backup: stored.clone(), omissions }),
            r#"{"kind":"catalog","change":{"kind":"add","backup":STORED,"omissions":{"workspaces":[],"silences":[{"workspace":"w","reason":"r"}]}}}"#,
        ),
        (catalog(replace(&[("b", stored)]).remove(0)), r#"{"kind":"catalog","change":{"kind":"replace","backups":{"b":STORED}}}"#),
        (catalog(CatalogChange::DamagedDay { stem: "s".into() }), r#"{"kind":"catalog","change":{"kind":"damaged_day","stem":"s"}}"#),
    ] {
        let golden = golden.replace("STORED", stored_json);
        assert_eq!((serde_json::to_string(&command).unwrap(), serde_json::from_str(&golden).ok()), (golden, Some(command)));
    }
    let golden = r#"{"backups":{},"is_last_good_lost":false,"damaged_days":[],"verify":{"count":0,"last_error":null},"forget":{"count":0,"last_error":null}}"#;
    assert_eq!(serde_json::to_string(&Catalog::default()).unwrap(), golden);
}
