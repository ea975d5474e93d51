use super::*;
use crate::disk::DiskReport;
use crate::removal::{PENDING_MAX, PENDING_SELECTORS_MAX};
use crate::retention::{DAY_MS, RetentionRule};
use crate::service::ServiceCommand;
use crate::versions::ConfigDocument;
use crate::{LEVEL, testing};
use RemovalState::{Final, Pending, Undoing};
use proptest::prelude::*;

struct Cluster {
    state: MetaState,
    now_ms: i64,
}

impl Cluster {
    fn new() -> Self {
        let mut state = MetaState { level: LEVEL, ..testing::founded(&["", "", ""]) };
        testing::workspace(&mut state, "w", 1);
        state.workspaces.get_mut("w").unwrap().limits.retention_ms = 300 * DAY_MS;
        Self { state, now_ms: 0 }
    }

    fn workspace(&self) -> &WorkspaceRecord {
        self.state.workspaces.get("w").unwrap()
    }

    fn states(&self) -> Vec<RemovalState> {
        self.workspace().service.removals.list.iter().map(|removal| removal.state).collect()
    }

    /// The retention and the one that an undo can bring back, in days.
    fn days(&self) -> [i64; 2] {
        [self.workspace().limits.retention_ms, self.workspace().kept_retention_ms()].map(|ms| ms / DAY_MS)
    }

    fn apply(&mut self, command: impl FnOnce(ChangeOrigin) -> MetaCommand) {
        self.now_ms += 1;
        let command = command(ChangeOrigin { author: Some("ada".to_owned()), now_ms: self.now_ms, window_ms: DAY_MS });
        let response = self.state.apply(MetaCommand::decode(&command.encode()).unwrap());
        assert!(matches!(response, MetaResponse::Workspace { .. }), "{response:?}");
        self.state.detach_contents();
        assert_eq!(MetaState::decode(&self.state.encode()).unwrap(), self.state);
    }

    fn serve(&mut self, command: ServiceCommand) {
        let command = Box::new(MetaCommand::Serve { id: "w".to_owned(), command, token: None, now_ms: self.now_ms });
        self.apply(|origin| MetaCommand::Tracked { origin, command });
    }

    fn decide(&mut self, command: RemovalCommand) {
        self.apply(|origin| MetaCommand::Removal { id: "w".to_owned(), origin, command });
    }

    fn retain(&mut self, days: i64) {
        self.serve(ServiceCommand::Configure {
            retention_ms: Some(days * DAY_MS),
            out_of_order_window_ms: None,
            late_window_ms: None,
            rule_query_offset_s: None,
            label_set_limits: None,
        });
    }

    fn delete(&mut self, count: usize) {
        self.decide(RemovalCommand::Delete { removed: Removed::Series { selectors: "a".to_owned(), count, start_ms: 0, end_ms: 1 } });
    }

    fn put_rule(&mut self, days: u32) {
        let matchers = vec![StoredMatcher::from(&model::Matcher::equal("a", "b"))];
        let rule = RetentionRule { selector: String::new(), matchers, days, cost_plan: BTreeMap::new() };
        self.serve(ServiceCommand::PutRetentionRules { rules: vec![rule] });
    }

    fn rule_days(&self) -> Option<u32> {
        self.workspace().service.retention_rules.first().map(|record| record.rule.days)
    }

    fn version_sizes(&self) -> Vec<usize> {
        self.workspace().service.versions.list.iter().map(|version| version.content.bytes()).collect()
    }

    fn put_namespace(&mut self, name: &str, data: &str) {
        let is_new = !self.workspace().service.rules.contains_key(name);
        self.serve(ServiceCommand::PutDefinition {
            namespace: Some(name.to_owned()),
            data: data.to_owned(),
            is_new,
            tags: BTreeMap::new(),
        });
    }
}

#[test]
fn c14_a_lowered_retention_is_kept_until_it_is_raised_or_its_window_ends() {
    let mut cluster = Cluster::new();
    cluster.retain(30);
    cluster.retain(3);
    cluster.decide(RemovalCommand::PurgeDeletes);
    assert_eq!(cluster.days(), [3, 300]);
    cluster.retain(100);
    assert_eq!((cluster.days(), cluster.states()), ([100, 300], vec![Pending, Undoing]));
    cluster.decide(RemovalCommand::Undo { removal: 1 });
    assert_eq!((cluster.days(), cluster.states()), ([300, 300], vec![Undoing, Undoing]));

    cluster.retain(3);
    assert!(!cluster.workspace().service.removals.has_due(cluster.now_ms + DAY_MS - 1, false));
    cluster.now_ms += DAY_MS;
    cluster.decide(RemovalCommand::Expire);
    cluster.decide(RemovalCommand::Undo { removal: 3 });
    assert_eq!((cluster.days(), cluster.states()[2]), ([3, 3], Final(FinalCause::Window)));
    let refillable_days = |days: i64| cluster.workspace().service.removals.refillable_retention_ms(cluster.now_ms + days * DAY_MS) / DAY_MS;
    assert_eq!([29, 30].map(refillable_days), [300, 0]);
    cluster.decide(RemovalCommand::ConfirmUndo { removal: 1 });
    cluster.now_ms += DAY_MS;
    cluster.decide(RemovalCommand::Expire);
    assert_eq!(cluster.states(), [Undoing], "it stays until all shards have followed");
}

#[test]
fn c14_the_purge_of_a_retention_leaves_no_earlier_one_that_could_bring_its_samples_back() {
    let mut cluster = Cluster::new();
    [100, 30, 3].into_iter().for_each(|days| cluster.retain(days));
    cluster.decide(RemovalCommand::Purge { removal: 2 });
    assert_eq!(cluster.days(), [3, 30]);
}

#[test]
fn c14_the_undo_of_a_retention_rule_restores_the_rule_before_it() {
    let mut cluster = Cluster::new();
    let days = |cluster: &Cluster| cluster.workspace().service.retention_rules.iter().map(|one| one.rule.days).collect::<Vec<_>>();
    [30, 30, 3].into_iter().for_each(|days| cluster.put_rule(days));
    let matchers = cluster.workspace().service.retention_rules[0].rule.matchers.clone();
    for (removal, left) in [(2, vec![30]), (1, vec![])] {
        assert_eq!(cluster.workspace().service.removals.of_rule(&matchers), Some(removal));
        cluster.decide(RemovalCommand::Undo { removal });
        assert_eq!(days(&cluster), left);
    }
    assert_eq!(cluster.states(), [Undoing, Undoing]);
}

#[test]
fn c1_at_level_12_too_many_deletes_make_the_oldest_final_and_spare_a_lowered_retention() {
    let mut cluster = Cluster::new();
    cluster.state.level = 12;
    cluster.retain(3);
    (0..3).for_each(|_| cluster.delete(PENDING_MAX / 3));
    assert_eq!(cluster.states(), [Pending; 4]);
    cluster.delete(2);
    assert_eq!(cluster.states(), [Pending, Final(FinalCause::TooMany), Pending, Pending, Pending]);
    cluster.delete(2 * PENDING_MAX);
    assert_eq!((cluster.days(), cluster.states().pop()), ([3, 300], Some(Pending)));
    (0..2 * PENDING_MAX).for_each(|_| cluster.delete(1));
    assert!(cluster.states().len() < PENDING_MAX + 70 && cluster.days() == [3, 300]);
}

#[test]
fn c14_no_number_of_retention_changes_ends_a_window_from_level_13_on() {
    for (level, is_kept) in [(12, false), (LEVEL, true)] {
        let mut cluster = Cluster::new();
        cluster.state.level = level;
        for days in (170..300).rev() {
            cluster.retain(days.into());
            cluster.put_rule(days - 100);
        }
        assert_eq!(cluster.states() == [Pending; 260], is_kept);
        assert_eq!(cluster.days()[1] == 300, is_kept);
    }
}

#[test]
fn c14_a_low_disk_makes_everything_final() {
    let mut cluster = Cluster::new();
    let report = |cluster: &mut Cluster, free_bytes| {
        cluster.state.apply(MetaCommand::ReportDisk { store_id: 2, disk: DiskReport { free_bytes, reserve_bytes: 100 }, now_ms: 0 });
        cluster.state.is_disk_low(cluster.workspace())
    };
    assert!(!report(&mut cluster, 200));
    cluster.delete(1);
    assert!(report(&mut cluster, 199));
    cluster.retain(3);
    assert_eq!((cluster.days(), cluster.states()), ([3, 3], vec![Final(FinalCause::LowDisk); 2]));
}

#[test]
fn the_longest_retention_flag_applies() {
    let mut cluster = Cluster::new();
    let mut report = |store, days: Option<i64>| {
        cluster.decide(RemovalCommand::ReportRetention { store, retention_ms: days.map(|days| days * DAY_MS) });
        cluster.days()
    };
    assert_eq!([report(1, Some(300)), report(2, Some(300)), report(2, Some(1))], [[300, 300]; 3]);
    assert_eq!([report(1, Some(7)), report(1, None), report(2, None)], [[7, 300], [1, 300], [1, 300]]);
}

#[test]
fn a_document_keeps_its_last_versions_without_displacing_those_of_another() {
    let mut cluster = Cluster::new();
    ["old", "old", "new"].into_iter().for_each(|data| cluster.put_namespace("rare", data));
    for round in 0..12 {
        (0..25).for_each(|name| cluster.put_namespace(&name.to_string(), &round.to_string()));
    }
    cluster.serve(ServiceCommand::DeleteDefinition { namespace: Some("0".to_owned()) });
    let versions = &cluster.workspace().service.versions.list;
    let [first, .., last] = &versions[..] else { panic!("{versions:?}") };
    assert_eq!((versions.len(), first.id, &first.document), (200, 1, &ConfigDocument::Rules("rare".to_owned())));
    assert!(first.content.has_text_of(&crate::content::Content::Inline("old".to_owned())) && last.content.bytes() == 2);
    assert!(cluster.state.content_ids().contains(first.content.id().unwrap()));
    cluster.now_ms += 30 * DAY_MS;
    cluster.decide(RemovalCommand::Expire);
    assert_eq!(cluster.workspace().service.versions.list, []);
}

#[test]
fn c14_two_undos_of_a_shortened_rule_leave_no_rule() {
    let mut cluster = Cluster::new();
    [10, 3].into_iter().for_each(|days| cluster.put_rule(days));
    [1, 2].into_iter().for_each(|removal| cluster.decide(RemovalCommand::Undo { removal }));
    assert_eq!((cluster.rule_days(), cluster.states()), (None, vec![Undoing, Undoing]));
}

proptest! {
    /// The rule deletes for good whenever none of its removals is pending, and so does the retention.
    #[test]
    fn c14_nothing_is_removed_that_no_pending_or_final_removal_has_announced(
        steps in prop::collection::vec((0..8u8, 1..6u32, any::<prop::sample::Index>()), 1..30),
    ) {
        let mut cluster = Cluster::new();
        let (mut final_rule_days, mut final_days) = (u32::MAX, 300);
        for (kind, days, choice) in steps {
            let (rule_before, [days_before, _]) = (cluster.rule_days(), cluster.days());
            let listed = &cluster.workspace().service.removals.list;
            let removal = if listed.is_empty() { 0 } else { choice.get(listed).id };
            match kind {
                0 | 1 => cluster.put_rule(days),
                2 => cluster.retain(i64::from(days) * 50),
                3 => cluster.serve(ServiceCommand::PutRetentionRules { rules: Vec::new() }),
                4 => cluster.decide(RemovalCommand::Purge { removal }),
                5 => {
                    cluster.now_ms += DAY_MS / 2;
                    cluster.decide(RemovalCommand::Expire);
                }
                _ => {
                    cluster.decide(RemovalCommand::Undo { removal });
                    prop_assert!(cluster.rule_days().unwrap_or(u32::MAX) >= rule_before.unwrap_or(u32::MAX) && cluster.days()[0] >= days_before);
                }
            }
            let mut pending_rule_days = u32::MAX;
            for Removal { removed, state, .. } in &cluster.workspace().service.removals.list {
                match (removed, state) {
                    (Removed::RetentionRule { days, .. }, Final(_)) => final_rule_days = final_rule_days.min(*days),
                    (Removed::RetentionRule { days, .. }, Pending) => pending_rule_days = pending_rule_days.min(*days),
                    (Removed::Retention { to_ms, .. }, Final(_)) => final_days = final_days.min(to_ms / DAY_MS),
                    _ => {}
                }
            }
            prop_assert!(cluster.rule_days().unwrap_or(u32::MAX) >= final_rule_days.min(pending_rule_days));
            prop_assert!(cluster.days()[1] >= final_days);
        }
    }
}

#[test]
fn c14_a_delete_beyond_the_limit_is_refused_and_ends_no_window() {
    let mut cluster = Cluster::new();
    (0..PENDING_SELECTORS_MAX).for_each(|_| cluster.delete(1));
    let command = RemovalCommand::Delete { removed: Removed::Series { selectors: "b".to_owned(), count: 1, start_ms: 0, end_ms: 1 } };
    let origin = ChangeOrigin { author: None, now_ms: cluster.now_ms, window_ms: DAY_MS };
    let response = cluster.state.apply(MetaCommand::Removal { id: "w".to_owned(), origin, command });
    assert!(matches!(&response, MetaResponse::Full { reason, .. } if reason.contains("--purge")), "{response:?}");
    cluster.retain(3);
    assert_eq!(cluster.states(), [Pending; PENDING_SELECTORS_MAX + 1]);
    cluster.decide(RemovalCommand::PurgeDeletes);
    cluster.delete(2 * PENDING_SELECTORS_MAX);
}

#[test]
fn the_version_from_before_a_burst_and_the_largest_outlast_any_burst() {
    let mut cluster = Cluster::new();
    let sizes = (20..=40).chain((1..40).rev()).chain((0..300).map(|step| 1 + step % 7));
    for size in sizes {
        cluster.now_ms += 60_000;
        cluster.put_namespace("synced", &"x".repeat(size));
    }
    assert_eq!((&cluster.version_sizes()[..2], cluster.version_sizes().len()), (&[20, 40][..], 12));
    for size in 50..80 {
        cluster.now_ms += DAY_MS / 24;
        cluster.put_namespace("synced", &"x".repeat(size));
    }
    assert_eq!(cluster.version_sizes(), Vec::from_iter(69..79));
}

#[test]
fn all_versions_of_a_deleted_alertmanager_go_after_the_window_and_those_of_rules_stay() {
    let mut cluster = Cluster::new();
    for (data, is_new) in [("secret", true), ("secret too", false)] {
        cluster.serve(ServiceCommand::PutDefinition { namespace: None, data: data.to_owned(), is_new, tags: BTreeMap::new() });
    }
    cluster.put_namespace("rules", "r");
    [None, Some("rules".to_owned())].into_iter().for_each(|namespace| cluster.serve(ServiceCommand::DeleteDefinition { namespace }));
    assert!(!cluster.workspace().service.versions.has_due(DAY_MS));
    cluster.now_ms += DAY_MS;
    cluster.decide(RemovalCommand::Expire);
    assert_eq!(cluster.version_sizes(), [1]);
    cluster.decide(RemovalCommand::PurgeVersion { version: 3 });
    assert!(cluster.version_sizes().is_empty() && cluster.state.content_ids().is_empty());
}
