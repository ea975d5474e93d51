use super::*;
use alerting::rules::{LateNotice, Lifecycle};
use model::Labels;

pub(super) fn group_id(name: &str) -> GroupId {
    GroupId { namespace: "n".to_owned(), name: name.to_owned() }
}

pub(super) fn commit(group: &str, sequence: u64, staged: usize, edits: Vec<Edit>) -> Commit {
    let cursor = Cursor { slot_ms: sequence as i64 * 1000, interval_ms: 1000, query_offset_ms: 0 };
    Commit { group: group_id(group), sequence, revision: 7, cursor, staged, edits }
}

pub(super) fn firing(instance: usize, annotation_bytes: usize) -> Edit {
    let alert = Alert {
        labels: Labels::from_pairs([("alertname", "A"), ("instance", instance.to_string().as_str())]),
        annotations: alerting::LabelSet::from([("summary".to_owned(), "x".repeat(annotation_bytes))]),
        value_bits: 0,
        lifecycle: Lifecycle { active_at_ms: 1, fired_at_ms: Some(2), ..Lifecycle::default() },
    };
    Edit::Alert { rule: 9, change: Change::Put(alert) }
}

fn alerts(state: &State) -> usize {
    state.rules().map(|rule| rule.alerts.0.len()).sum()
}

#[test]
fn a_commit_applies_once_and_only_in_sequence() {
    let mut state = State::default();
    assert!(state.commit(commit("g", 2, 0, vec![firing(0, 0)])).is_none());
    assert!(state.group_ids().is_empty());
    assert!(state.commit(commit("g", 1, 0, vec![firing(1, 0)])).is_some());
    assert!(state.commit(commit("g", 1, 0, vec![firing(2, 0)])).is_none());
    assert_eq!((alerts(&state), state.revision), (1, 7));
    assert!(state.remove(&group_id("g")).is_some() && state.remove(&group_id("g")).is_none());
    assert_eq!((state.alerts_bytes, state.groups.len()), (0, 0));
}

#[test]
fn staged_parts_take_effect_with_their_commit_and_never_with_another() {
    let (mut state, id) = (State::default(), group_id("g"));
    state.commit(commit("g", 1, 0, Vec::new())).unwrap();
    assert!(state.stage(&id, 1, vec![firing(0, 0)]).is_none(), "a part is missing");
    for index in [0, 1, 1, 2] {
        state.stage(&id, index, vec![firing(index, 0)]).unwrap();
    }
    assert_eq!(alerts(&state), 0);

    // A new leader, which starts from a checkpoint, gets another result for the slot.
    let mut state: State = serde_json::from_slice(&serde_json::to_vec(&state).unwrap()).unwrap();
    state.stage(&id, 0, vec![firing(10, 0)]).unwrap();
    assert!(state.commit(commit("g", 2, 2, Vec::new())).is_none());
    state.commit(commit("g", 2, 1, vec![firing(11, 0)])).unwrap();
    assert_eq!(alerts(&state), 2);

    state.stage(&id, 0, vec![firing(12, 0)]).unwrap();
    state.commit(commit("g", 3, 0, Vec::new())).unwrap();
    assert_eq!((alerts(&state), state.group(&id).unwrap().staged.len()), (2, 0));
}

#[test]
fn the_alerts_of_a_workspace_are_bounded() {
    let mut state = State { alerts_bytes: ALERTS_BYTES_HARD_MAX - 2000, ..State::default() };
    let publication = state.commit(commit("g", 1, 0, vec![firing(1, 1000), firing(2, 1000)])).unwrap();
    assert_eq!((alerts(&state), publication.dropped), (1, 1));
    state.commit(commit("g", 2, 0, vec![Edit::RemoveRule { rule: 9 }])).unwrap();
    assert_eq!(state.alerts_bytes, ALERTS_BYTES_HARD_MAX - 2000);
}

#[test]
fn rules_alertmanager_and_the_history_share_their_texts_also_after_a_restart() {
    let mut state = WorkspaceState::default();
    edit(&mut state, "g", vec![Edit::Link { rule: 9, generator_url: "link".to_owned() }, firing(1, 10), firing(2, 10)]);
    let restored: WorkspaceState = serde_json::from_str(&serde_json::to_string(&state).unwrap()).unwrap();
    for state in [state, restored] {
        let of_rule: Vec<&Alert> = state.evaluator.rules().flat_map(|rule| rule.alerts.0.alerts()).collect();
        let routed: Vec<_> = state.alertmanager.alerts().values().map(|stored| &stored.alert).collect();
        assert!(Arc::ptr_eq(routed[0].generator_url.as_arc(), routed[1].generator_url.as_arc()));
        assert!(routed.iter().all(|alert| of_rule.iter().any(|own| own.annotations.is_shared_with(&alert.annotations))));
        for event in state.alertmanager.history().events() {
            let alerting::alertmanager::history::Subject::Alert(labels) = &event.subject else { panic!("{event:?}") };
            assert!(routed.iter().any(|alert| alert.labels.is_shared_with(labels)));
        }
        assert_eq!(state.evaluator.rule_loads().map(|load| load.stored_bytes).sum::<usize>(), state.evaluator.alerts_bytes);
    }
}

#[test]
fn the_stored_form_of_a_commit_is_stable() {
    let expected = concat!(
        r#"{"commit":{"group":{"namespace":"n","name":"g"},"sequence":1,"revision":7,"#,
        r#""cursor":{"slot_ms":1000,"interval_ms":1000,"query_offset_ms":0},"staged":0,"edits":[{"alert":{"rule":9,"change":{"put":{"#,
        r#""labels":{"alertname":"A","instance":"1"},"annotations":{"summary":"x"},"value_bits":0,"#,
        r#""lifecycle":{"active_at_ms":1,"fired_at_ms":2}}}}}]}}"#
    );
    assert_eq!(serde_json::to_string(&Command::Commit(commit("g", 1, 0, vec![firing(1, 1)]))).unwrap(), expected);
}

/// Applies a commit that follows from the state.
fn edit(state: &mut WorkspaceState, group: &str, edits: Vec<Edit>) {
    let sequence = state.evaluator.group(&group_id(group)).map_or(0, |group| group.sequence) + 1;
    assert_eq!(apply(state, 5, Command::Commit(commit(group, sequence, 0, edits))), Outcome::Applied { dropped: 0 });
}

fn set_external_labels(state: &mut WorkspaceState, env: &str) {
    apply(state, 5, Command::SetExternalLabels { revision: 8, labels: BTreeMap::from([("env".to_owned(), env.to_owned())]) });
}

/// The alerts that fire in Alertmanager, each as its values of `env` and `instance`.
fn routed(state: &WorkspaceState) -> Vec<String> {
    let open = state.alertmanager.alerts().values().filter(|stored| stored.is_open).map(|stored| &stored.alert.labels);
    let mut texts: Vec<_> = open.map(|labels| format!("{}/{}", &labels["env"], &labels["instance"])).collect();
    texts.sort();
    texts
}

fn changed(mut edit: Edit, change: impl FnOnce(&mut Alert)) -> Edit {
    let Edit::Alert { change: Change::Put(alert), .. } = &mut edit else { panic!("{edit:?}") };
    change(alert);
    edit
}

#[test]
fn an_alert_is_resolved_when_the_last_rule_stops_firing_it() {
    let mut state = WorkspaceState::default();
    set_external_labels(&mut state, "prod");
    let with_env = |alert: &mut Alert| alert.labels = Labels::from_pairs([("alertname", "A"), ("env", "prod"), ("instance", "1")]);
    for (group, fired) in [("a", firing(1, 0)), ("b", firing(1, 0)), ("c", changed(firing(1, 0), with_env))] {
        edit(&mut state, group, vec![fired]);
    }
    for group in ["a", "b", "c"] {
        assert_eq!(routed(&state), ["prod/1"]);
        apply(&mut state, 6, Command::Remove { group: group_id(group) });
    }
    assert!(routed(&state).is_empty());
}

#[test]
fn alerts_get_the_external_labels_that_they_lack_and_follow_a_change() {
    let mut state = WorkspaceState::default();
    set_external_labels(&mut state, "prod");
    let with_env = |alert: &mut Alert| alert.labels = Labels::from_pairs([("alertname", "A"), ("env", "own"), ("instance", "2")]);
    edit(&mut state, "g", vec![firing(1, 0), changed(firing(2, 0), with_env)]);
    assert_eq!(routed(&state), ["own/2", "prod/1"]);
    set_external_labels(&mut state, "test");
    assert_eq!((routed(&state), state.evaluator.revision), (vec!["own/2".to_owned(), "test/1".to_owned()], 8));
    edit(&mut state, "g", vec![Edit::RemoveRule { rule: 9 }]);
    assert!(routed(&state).is_empty());
}

#[test]
fn an_alert_from_before_level_9_keeps_its_labels_and_its_inhibitions() {
    use alerting::alertmanager::definition::{Definition, wrap};
    use alerting::alertmanager::mute::Muter;

    let mut state = WorkspaceState::default();
    edit(&mut state, "g", vec![firing(1, 0), firing(4, 0)]);
    let stored = serde_json::to_string(&state).unwrap();
    assert!(!stored.contains("external_labels"));
    let mut state: WorkspaceState = serde_json::from_str(&stored).unwrap();
    let before = state.alertmanager.alerts().clone();
    for _ in 0..2 {
        set_external_labels(&mut state, "prod");
        assert_eq!(*state.alertmanager.alerts(), before);
    }
    edit(&mut state, "g", vec![firing(2, 0), firing(3, 0)]);
    assert_eq!(routed(&state), ["/1", "/4", "prod/2", "prod/3"]);

    let text = "route: {receiver: r}\nreceivers: [{name: r}]\ninhibit_rules:\n\
                - {source_matchers: [instance=1], target_matchers: [instance=2], equal: [env]}\n\
                - {source_matchers: [instance=3], target_matchers: [instance=4], equal: [env]}\n";
    let (config, mut muter) = (Definition::parse(wrap(text, &[]).as_bytes()).unwrap().config, Muter::default());
    muter.refresh(&config, &state.alertmanager, 5);
    for labels in state.alertmanager.alerts().values().map(|stored| &stored.alert.labels) {
        let is_target = matches!(&labels["instance"], "2" | "4");
        assert_eq!(muter.inhibitor.inhibitor_of(&config.inhibit_rules, labels, 5).is_some(), is_target, "{labels:?}");
    }

    edit(&mut state, "g", vec![Edit::RemoveRule { rule: 9 }]);
    assert!(routed(&state).is_empty());
    edit(&mut state, "g", vec![firing(1, 0)]);
    assert_eq!(routed(&state), ["prod/1"]);
}

#[test]
fn moved_alerts_replace_younger_ones_and_change_nothing_in_alertmanager() {
    let mut state = WorkspaceState::default();
    edit(&mut state, "old", vec![firing(1, 0), firing(2, 0)]);
    let (bytes, routed_before) = (state.evaluator.alerts_bytes, state.alertmanager.alerts().clone());
    let moving = Command::Move { from: (group_id("old"), 9), to: (group_id("new"), 9) };
    assert_eq!(apply(&mut state, 5, moving.clone()), Outcome::Ignored, "the heir has no state yet");
    edit(&mut state, "new", vec![changed(firing(1, 50), |alert| alert.lifecycle.fired_at_ms = None)]);
    assert_eq!(apply(&mut state, 5, moving.clone()), Outcome::Applied { dropped: 0 });
    assert_eq!(apply(&mut state, 5, moving), Outcome::Ignored);
    assert_eq!(apply(&mut state, 5, Command::Commit(commit("new", 2, 0, Vec::new()))), Outcome::Ignored, "it has not seen the alerts");
    apply(&mut state, 5, Command::Remove { group: group_id("old") });
    assert_eq!((alerts(&state.evaluator), state.evaluator.alerts_bytes, state.alertmanager.alerts()), (2, bytes, &routed_before));
    edit(&mut state, "new", vec![Edit::RemoveRule { rule: 9 }]);
    assert_eq!((routed(&state).len(), state.evaluator.alerts_bytes), (0, 0));
}

#[test]
fn rules_swap_their_alerts_and_change_nothing_in_alertmanager() {
    let mut state = WorkspaceState::default();
    edit(&mut state, "g", vec![firing(1, 0), firing(2, 0), Edit::Rekey { keys: vec![(9, 10)] }, firing(3, 0)]);
    let (routed_before, swap) = (state.alertmanager.alerts().clone(), Edit::Rekey { keys: vec![(9, 10), (10, 9)] });
    assert_eq!(serde_json::to_string(&swap).unwrap(), r#"{"rekey":{"keys":[[9,10],[10,9]]}}"#);
    edit(&mut state, "g", vec![swap]);
    assert_eq!(state.alertmanager.alerts(), &routed_before);
    edit(&mut state, "g", vec![Edit::RemoveRule { rule: 9 }]);
    assert_eq!(routed(&state), ["/3"]);
}

#[test]
fn commands_of_level_9_have_golden_bytes() {
    let labels = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
    for (command, golden) in [
        (Command::SetExternalLabels { revision: 7, labels }, r#"{"set_external_labels":{"revision":7,"labels":{"a":"b"}}}"#),
        (
            Command::Move { from: (group_id("a"), 1), to: (group_id("b"), 2) },
            r#"{"move":{"from":[{"namespace":"n","name":"a"},1],"to":[{"namespace":"n","name":"b"},2]}}"#,
        ),
    ] {
        assert_eq!(serde_json::to_string(&command).unwrap(), golden);
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Command>(golden).unwrap()).unwrap(), golden);
    }
}

#[test]
fn outages_and_gaps_have_golden_bytes_and_leave_no_trace_in_a_checkpoint_when_they_end() {
    let outages = r#"[{"start_ms":1,"end_ms":2}]"#;
    let gaps = r#"[{"previous_ms":1,"first_ms":2,"last_ms":3,"next_ms":4}]"#;
    let mut state = WorkspaceState::default();
    let mut set = |sequence, outages: &str, gaps: &str| {
        let edit = serde_json::from_str(&format!(r#"{{"set_gaps":{{"rule":9,"gaps":{gaps}}}}}"#)).unwrap();
        apply(&mut state, 0, serde_json::from_str(&format!(r#"{{"set_outages":{outages}}}"#)).unwrap());
        apply(&mut state, 0, Command::Commit(commit("g", sequence, 0, vec![edit])));
        let restored: State = serde_json::from_str(&serde_json::to_string(&state.evaluator).unwrap()).unwrap();
        serde_json::to_string(&restored).unwrap()
    };
    let stored = set(1, outages, gaps);
    assert!(stored.contains(&format!(r#""outages":{outages}"#)) && stored.contains(&format!(r#""gaps":{{"9":{gaps}}}"#)), "{stored}");
    let stored = set(2, "[]", "[]");
    assert!(!stored.contains("outages") && !stored.contains("gaps"), "{stored}");
}

#[test]
fn waiting_rules_and_late_alerts_have_golden_bytes() {
    let lifecycle = r#"{"active_at_ms":1,"fired_at_ms":2,"changed_ms":2,"late":{"announced_ms":50,"starts_at_ms":2,"shown_until_ms":50}}"#;
    let alert = format!(r#"{{"labels":{{"alertname":"A"}},"value_bits":0,"lifecycle":{lifecycle}}}"#);
    let edits = format!(r#"[{{"alert":{{"rule":9,"change":{{"put":{alert}}}}}}},{{"set_waiting":{{"rules":{{"9":2}}}}}}]"#);
    let parsed: Vec<Edit> = serde_json::from_str(&edits).unwrap();
    assert_eq!(serde_json::to_string(&parsed).unwrap(), edits);
    let mut state = WorkspaceState::default();
    apply(&mut state, 45, Command::Commit(commit("g", 1, 0, parsed)));
    apply(&mut state, 45, serde_json::from_str(r#"{"set_backlogs":{"7":40}}"#).unwrap());
    let stored = serde_json::to_string(&state).unwrap();
    for part in [lifecycle, r#""waiting":{"9":2}"#, r#""backlogs":{"7":40}"#, r#""received_ms":50"#, r#""is_late":true"#] {
        assert!(stored.contains(part), "{part} is not in {stored}");
    }
    assert_eq!(serde_json::to_string(&serde_json::from_str::<WorkspaceState>(&stored).unwrap()).unwrap(), stored);
}

#[test]
fn a_late_incident_is_shown_unless_a_silence_has_covered_it() {
    use alerting::alertmanager::{matchers::parse_list, silence::Silence};
    for (silenced_until_ms, shown_until_ms) in [(70_000, 60_000), (50_000, 135_000)] {
        let mut state = WorkspaceState::default();
        let matchers = parse_list("instance=1").unwrap();
        let silence = Silence { matchers, starts_at_ms: 1000, ends_at_ms: silenced_until_ms, ..Silence::default() };
        let put = crate::alertmanager::Command::PutSilence { new_id: "s".to_owned(), id: None, silence, expected: None, editor: None };
        state.alertmanager.apply(1000, put);
        let Edit::Alert { rule, change: Change::Put(alert) } = firing(1, 0) else { panic!("not an alert") };
        let late = Some(LateNotice { announced_ms: 100_000, starts_at_ms: 20_000, shown_until_ms: 135_000 });
        let lifecycle = Lifecycle { fired_at_ms: Some(20_000), late, ..alert.lifecycle };
        let resolved = Change::Lifecycle { key: alert.key(), lifecycle: Lifecycle { resolved_at_ms: Some(60_000), ..lifecycle } };
        for (sequence, change) in (1..).zip([Change::Put(Alert { lifecycle, ..alert }), resolved]) {
            apply(&mut state, 96_000, Command::Commit(commit("g", sequence, 0, vec![Edit::Alert { rule, change }])));
        }
        let stored = &state.alertmanager.alerts().values().next().unwrap().alert;
        assert_eq!([stored.starts_at_ms, stored.ends_at_ms], [20_000, shown_until_ms]);
    }
}
