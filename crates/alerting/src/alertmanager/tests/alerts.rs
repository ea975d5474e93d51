use super::{MINUTE, SECOND, START, alert, labels, parse};
use crate::alertmanager::alert::{Alert, AlertError, Expiry, Fingerprint, NEVER, PostedAlert, notification_order};
use crate::alertmanager::coalesce::{Coalescer, prolongation};
use crate::alertmanager::history::{Kind, Subject};
use crate::alertmanager::inhibit::Inhibitor;
use crate::alertmanager::limits::{ALERT_BYTES_MAX, ALERTS_BYTES_MAX, HISTORY_BYTES_MAX};
use crate::alertmanager::log::Mark;
use crate::alertmanager::matchers::all_match;
use crate::alertmanager::state::{Command, Note, State};
use proptest::prelude::*;
use std::collections::BTreeMap;

fn only(state: &State) -> &Alert {
    assert_eq!(state.alerts().len(), 1);
    &state.alerts().values().next().unwrap().alert
}

#[test]
fn fingerprints_and_order_are_alertmanagers() {
    assert_eq!(Fingerprint::of(&labels("alertname=HighLat,cluster=eu,instance=b:1,severity=critical")).to_string(), "37c18a53e8830de1");
    let sorted = ["job=a,instance=1,z=1", "job=a,instance=2", "job=a", "job=b", "instance=1", "b=1", "a=1", "a=2", "a=1,b=1"].map(labels);
    assert!(sorted.is_sorted_by(|a, b| notification_order(a, b).is_lt()));
}

#[test]
fn posted_alerts_get_defaults_and_are_validated() {
    let posted = |text: &str| PostedAlert { labels: labels(text), ..PostedAlert::default() };
    let completed = posted("a=1,b=").complete(START, MINUTE).unwrap();
    assert_eq!((completed.labels, completed.starts_at_ms, completed.ends_at_ms), (labels("a=1"), START, START + MINUTE));
    assert_eq!(PostedAlert { ends_at_ms: Some(5), ..posted("a=1") }.complete(START, MINUTE).unwrap().starts_at_ms, 5);
    assert_eq!(posted("a=").complete(START, MINUTE), Err(AlertError::NoLabels));
    let reversed = PostedAlert { starts_at_ms: Some(6), ends_at_ms: Some(5), ..posted("a=1") };
    assert_eq!(reversed.complete(START, MINUTE), Err(AlertError::EndsBeforeStart));
    assert!(matches!(posted(&format!("a={}", "x".repeat(ALERT_BYTES_MAX))).complete(START, MINUTE), Err(AlertError::TooLarge { .. })));
}

#[test]
fn overlapping_alerts_merge_and_posts_cannot_end_an_alert_of_a_rule() {
    let (mut state, now) = (State::default(), START + MINUTE);
    state.put_alerts(START, [alert("a=1", START, Some(START + 60 * MINUTE))]);
    state.put_alerts(now, [alert("a=1", now, None)]);
    assert_eq!((only(&state).starts_at_ms, only(&state).ends_at_ms), (START, START + 60 * MINUTE));
    state.put_alerts(now, [alert("a=1", now, Some(now))]);
    assert_eq!((only(&state).starts_at_ms, only(&state).ends_at_ms), (START, now));

    let of_rule = Alert { expiry: Expiry::Rule, ..alert("a=1", now, Some(NEVER)) };
    state.put_alerts(now, [of_rule.clone(), alert("a=1", now, Some(now))]);
    assert_eq!(*only(&state), of_rule);
    let kinds: Vec<Kind> = state.history().events().iter().map(|event| event.kind).collect();
    assert_eq!(kinds, [Kind::Firing, Kind::Resolved, Kind::Firing]);
}

#[test]
fn posts_cannot_displace_rules_and_the_history_is_bounded() {
    let annotations = labels(&format!("text={}", "x".repeat(60 << 10)));
    let large = |number: usize| Alert { annotations: annotations.clone(), ..alert(&format!("a={number:05}"), START, None) };
    let (mut state, fitting) = (State::default(), ALERTS_BYTES_MAX / large(0).bytes());
    assert_eq!(state.put_alerts(START, (0..fitting + 20).map(large)), 20);
    assert_eq!(state.put_alerts(START, [Alert { ends_at_ms: START, ..large(0) }, Alert { expiry: Expiry::Rule, ..large(99_999) }]), 0);
    for _ in 0..1000 {
        state.note(START, Note { kind: Kind::Pending, subject: Subject::Alert(annotations.clone()), detail: String::new() });
    }
    let bytes: usize = state.history().events().iter().map(|event| event.bytes()).sum();
    assert!((HISTORY_BYTES_MAX - ALERT_BYTES_MAX..=HISTORY_BYTES_MAX).contains(&bytes), "{bytes}");
}

#[test]
fn repeated_posts_are_coalesced_and_never_end_early() {
    let (mut state, mut coalescer, mut commits) = (State::default(), Coalescer::default(), 0);
    // Two Prometheus replicas post every minute for an hour.
    let mut last_end_ms = 0;
    for now in (START..START + 70 * MINUTE).step_by(5 * SECOND as usize) {
        if now < START + 60 * MINUTE && now % (30 * SECOND) == 0 {
            last_end_ms = now + 4 * MINUTE;
            let kept = coalescer.filter(&state, now, vec![alert("a=1", START, Some(last_end_ms))]);
            commits += kept.len();
            state.put_alerts(now, kept);
        }
        state.apply(now, Command::ExtendAlerts(coalescer.due(&state, now)));
        assert_eq!(only(&state).is_resolved(now), now >= last_end_ms, "{now}");
    }
    assert!(commits <= 40 && coalescer.is_empty(), "{commits} of 120 posts were committed");

    let now = START + 80 * MINUTE;
    state.put_alerts(now, [alert("a=1", now, Some(now + 4 * MINUTE))]);
    let annotated = Alert { annotations: labels("b=1"), ..alert("a=1", now, Some(now + 5 * MINUTE)) };
    assert_eq!(coalescer.filter(&state, now, vec![annotated]).len(), 1);
    state.apply(now + 10 * MINUTE, prolongation(&state, now + 10 * MINUTE, 5 * MINUTE).unwrap());
    assert_eq!(only(&state).ends_at_ms, now + 15 * MINUTE, "clients could not post while there was no leader");
}

#[test]
fn a_trimmed_history_keeps_its_newest_events_and_the_command_has_golden_bytes() {
    let mut state = State::default();
    state.put_alerts(START, (0..10).map(|number| alert(&format!("a={number}"), START, None)));
    let event_bytes = state.history().memory_bytes() / 10;
    let command = Command::TrimHistory(state.history().first_within(3 * event_bytes + 1));
    assert_eq!(serde_json::to_string(&command).unwrap(), r#"{"trim_history":8}"#);
    for _ in 0..2 {
        state.apply(START, command.clone());
        assert_eq!(state.history().events().iter().map(|event| event.sequence).collect::<Vec<_>>(), [8, 9, 10]);
        assert_eq!(state.history().memory_bytes(), 3 * event_bytes);
    }
}

proptest! {
    /// Steps: 0 posts, 1 fires or resolves by a rule, 2 closes, 3 collects.
    #[test]
    fn the_memory_of_a_state_is_that_of_its_checkpoint(steps in prop::collection::vec((0..4u8, 0..3u8, 0..3i64, 0..50usize), 0..40)) {
        let mut state = State::default();
        for (now, (step, name, duration, length)) in (START..).zip(steps) {
            let annotations = labels(&format!("text=x{}", "x".repeat(length)));
            let posted = Alert { annotations, ..alert(&format!("a={name}"), now, Some(now + duration)) };
            let alerts = vec![Fingerprint::of(&posted.labels)];
            let mark = Mark { time_ms: now, revision: state.alerts_revision() };
            state.apply(now, match step {
                0 => Command::PutAlerts(vec![posted]),
                1 => Command::PutAlerts(vec![Alert { expiry: Expiry::Rule, ..posted }]),
                2 => Command::CloseAlerts(alerts),
                _ => Command::Collect { alerts, mark, groups: Vec::new() },
            });
            let mut decoded: State = serde_json::from_str(&serde_json::to_string(&state).unwrap()).unwrap();
            decoded.share_texts(Default::default());
            prop_assert_eq!(decoded.memory(now), state.memory(now));
            prop_assert_eq!(&decoded, &state);
        }
    }

    #[test]
    fn the_inhibition_index_equals_a_search_of_all_alerts(specs in prop::collection::vec((0..2u8, 0..2u8, 0..3usize, 0..3i64), 0..10)) {
        let text = "route: {receiver: r}\nreceivers: [{name: r}]\n\
                    inhibit_rules: [{source_matchers: [s=1], target_matchers: [t=1], equal: [e]}]";
        let rules = parse(text).unwrap().inhibit_rules;
        let make = |(number, (s, t, e, end)): (usize, &(u8, u8, usize, i64))| {
            let alert = alert(&format!("n={number},s={s},t={t},e={}", ["", "x", "y"][*e]), START, Some(START + end));
            (Fingerprint::of(&alert.labels), alert)
        };
        let alerts: BTreeMap<Fingerprint, Alert> = specs.iter().enumerate().map(make).collect();
        let index = Inhibitor::new(&rules, alerts.iter().map(|(fingerprint, alert)| (*fingerprint, alert)), Default::default());
        let is = |alert: &Alert| (all_match(&rules[0].source, &alert.labels), all_match(&rules[0].target, &alert.labels));
        for target in alerts.values() {
            let inhibits = |source: &Alert| {
                is(source).0 && is(target).1 && !(is(source).1 && is(target).0)
                    && !source.is_resolved(START + 1) && source.labels.get("e") == target.labels.get("e")
            };
            let found = index.inhibitor_of(&rules, &target.labels, START + 1);
            prop_assert_eq!(found.is_some(), alerts.values().any(inhibits));
            prop_assert!(found.is_none_or(|(_, source)| inhibits(&alerts[&source])));
        }
    }
}
