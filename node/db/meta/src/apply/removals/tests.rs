use super::*;
use crate::disk::DiskReport;
use crate::removal::PENDING_SELECTORS_MAX;
use crate::retention::{DAY_MS, RetentionRule, StoredMatcher};
use crate::service::ServiceCommand;
use crate::versions::ConfigDocument;
use crate::{LEVEL, testing};
use RemovalState::{Final, Pending, Undoing};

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
fn c14_too_many_deletes_make_the_oldest_final_and_spare_a_lowered_retention() {
    let mut cluster = Cluster::new();
    cluster.retain(3);
    (0..3).for_each(|_| cluster.delete(PENDING_SELECTORS_MAX / 3));
    assert_eq!(cluster.states(), [Pending; 4]);
    cluster.delete(2);
    assert_eq!(cluster.states(), [Pending, Final(FinalCause::TooMany), Pending, Pending, Pending]);
    cluster.delete(2 * PENDING_SELECTORS_MAX);
    assert_eq!((cluster.days(), cluster.states().pop()), ([3, 300], Some(Pending)));
    (0..2 * PENDING_SELECTORS_MAX).for_each(|_| cluster.delete(1));
    assert!(cluster.states().len() < PENDING_SELECTORS_MAX + 70 && cluster.days() == [3, 300]);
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
