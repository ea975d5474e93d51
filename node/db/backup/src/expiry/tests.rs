use super::*;
use crate::WorkspaceEntry;
use meta::backup::LeftOut;
use meta::gap::{Gap, GapCause};

/// Plans for backups that start at the times 0, 1, 2 and so on, which are also their IDs. The time is that of the last.
///
/// A backup is a list of words: `a` is a workspace with 100 samples, `a=5` one with 5, `-a` one that is left out, `~a` one without its
/// silences, `?a` one with a gap. `damaged`, `manual` and `future` describe the backup.
fn plan(keep: usize, backups: &[&str]) -> Plan {
    let manifests: Vec<Manifest> = backups.iter().enumerate().map(|(number, words)| manifest(number, words)).collect();
    let policy =
        Policy { keep, keep_deleted_ms: 3, now_ms: backups.len() as i64 - 1, restoring: None, lowered: Vec::new(), deleted: Vec::new() };
    policy.plan(manifests.iter().zip(backups.iter().map(|words| words.contains("damaged"))))
}

fn manifest(number: usize, words: &str) -> Manifest {
    let mut manifest = Manifest { id: number.to_string(), started_ms: number as i64, is_scheduled: true, ..Manifest::default() };
    let entry = |id: &str, samples| WorkspaceEntry { id: id.into(), samples: Some(samples), ..WorkspaceEntry::default() };
    let left_out = |id: &str| LeftOut { workspace: id.into(), reason: String::new() };
    for word in words.split(' ') {
        match (word, word.split_at(1), word.split_once('=')) {
            ("damaged", ..) => {}
            ("manual", ..) => manifest.is_scheduled = false,
            ("future", ..) => manifest.started_ms += 1000,
            (_, ("-", id), _) => manifest.left_out.push(left_out(id)),
            (_, ("~", id), _) => {
                manifest.workspaces.push(entry(id, 100));
                manifest.without_silences.push(left_out(id));
            }
            (_, ("?", id), _) => {
                manifest.workspaces.push(WorkspaceEntry { gaps: vec![Gap::new((0, 1), GapCause::CancelledRestore)], ..entry(id, 100) })
            }
            (_, _, Some((id, samples))) => manifest.workspaces.push(entry(id, samples.parse().unwrap())),
            (id, ..) => manifest.workspaces.push(entry(id, 100)),
        }
    }
    manifest
}

#[test]
fn the_last_backup_without_gaps_stays_until_they_end() {
    let held = BTreeMap::from([("1".to_owned(), Hold::LeftOut { workspace: "a".into() })]);
    assert_eq!(plan(1, &["a", "a", "?a", "?a"]), Plan { expired: vec!["0".into(), "2".into()], held });
    assert_eq!(plan(1, &["a", "?a", "a"]).expired, ["0", "1"]);
}

#[test]
fn the_oldest_scheduled_backups_expire() {
    assert_eq!(plan(2, &["a", "a manual", "a", "a", "a"]), Plan { expired: vec!["0".into(), "2".into()], held: BTreeMap::new() });
    assert_eq!(plan(2, &["a"]), Plan::default());
    assert_eq!(plan(1, &["a", "a future", "a"]).expired, ["1", "0"]);
}

#[test]
fn only_the_last_backup_of_a_left_out_workspace_is_held() {
    for later in ["a -b", "a ~b"] {
        let plan = plan(2, &["a b", "a b", later, later, later, later, later, later]);
        assert_eq!(plan.expired, ["0", "2", "3", "4", "5"]);
        assert_eq!(plan.held, [("1".into(), Hold::LeftOut { workspace: "b".into() })].into());
    }
    assert_eq!(plan(1, &["a b", "a -b", "a b"]).expired, ["0", "1"]);
}

#[test]
fn damaged_backups_displace_no_undamaged_one_and_are_bounded() {
    let found = plan(2, &["a", "a", "a", "a damaged", "a damaged", "a damaged"]);
    assert_eq!(found.expired, ["0", "3"]);
    assert_eq!(found.held, [("1".into(), Hold::Undamaged), ("2".into(), Hold::Undamaged)].into());
    assert_eq!(plan(1, &["a b", "a b damaged", "a -b", "a -b"]).expired, ["2"]);
}

#[test]
fn the_backup_before_a_deletion_is_held_for_a_limited_time() {
    for later in ["a", "a b=49"] {
        let held = plan(1, &["a b", "a b", later, later, later]).held;
        assert_eq!(held, [("1".into(), Hold::Deleted { workspace: "b".into(), until_ms: 5 })].into());
        assert_eq!(plan(1, &["a b", "a b", later, later, later, later]).held, BTreeMap::new());
    }
    assert_eq!(plan(1, &["a b", "a b=50"]).expired, ["0"]);
    // The time counts from the deletion, and not from the first backup that left the workspace out.
    assert!(plan(1, &["a b", "a -b", "a -b", "a -b", "a -b", "a"]).held.contains_key("0"));
}

#[test]
fn the_last_backup_that_was_complete_before_a_retention_was_lowered_is_held_for_a_week() {
    let words = ["a", "a", "a damaged", "-a", "a", "a", "a"];
    let finished = |(number, words): (usize, &&str)| Manifest { finished_ms: number as i64 + 1, ..manifest(number, words) };
    let manifests: Vec<Manifest> = words.iter().enumerate().map(finished).collect();
    let expired = |now_ms| {
        let policy = Policy { keep: 1, keep_deleted_ms: 0, now_ms, restoring: None, lowered: vec![("a".into(), 4)], deleted: Vec::new() };
        policy.plan(manifests.iter().zip(words.map(|words| words.contains("damaged")))).expired
    };
    assert_eq!(expired(3 + LOWERED_RETENTION_HOLD_MS), ["0", "3", "4", "5"]);
    assert_eq!(expired(4 + LOWERED_RETENTION_HOLD_MS).len(), 6);
}

#[test]
fn the_last_backup_of_a_deleted_workspace_is_held_for_a_week_although_a_successor_has_its_id() {
    let finished = |number| Manifest { finished_ms: number as i64 + 1, ..manifest(number, "a") };
    let manifests: Vec<Manifest> = (0..4).map(finished).collect();
    let expired = |now_ms| {
        let policy = Policy { keep: 1, keep_deleted_ms: 0, now_ms, restoring: None, lowered: Vec::new(), deleted: vec![("a".into(), 2)] };
        policy.plan(manifests.iter().map(|one| (one, false))).expired
    };
    assert_eq!(expired(1 + LOWERED_RETENTION_HOLD_MS), ["0", "2"]);
    assert_eq!(expired(2 + LOWERED_RETENTION_HOLD_MS), ["0", "1", "2"]);
}

#[test]
fn a_failed_restore_holds_its_backup() {
    let manifests = [manifest(0, "a"), manifest(1, "a")];
    let policy = Policy { keep: 1, keep_deleted_ms: 0, now_ms: 1, restoring: Some("0".into()), lowered: Vec::new(), deleted: Vec::new() };
    assert_eq!(policy.plan(manifests.iter().map(|one| (one, false))).held, [("0".into(), Hold::Restore)].into());
}
