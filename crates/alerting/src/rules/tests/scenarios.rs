//! Alerts over virtual time. The first four tests follow the cases of Prometheus's alert generator specification.

use super::*;

const MINUTE_MS: i64 = 60_000;

/// Evaluates the first rule of a group once a minute, and applies the changes also to a replica, through JSON.
struct Run {
    group: RuleGroup,
    state: RuleState,
    replica: RuleState,
    minute: i64,
    transitions: Vec<(i64, AlertState)>,
}

impl Run {
    fn new(fields: &str) -> Self {
        Self::of(&format!("{{name: g, rules: [{{alert: A, expr: x, {fields}}}]}}"))
    }

    fn of(text: &str) -> Self {
        Self { group: group(text), state: RuleState::default(), replica: RuleState::default(), minute: 0, transitions: Vec::new() }
    }

    fn step(&mut self, result: &[Sample]) -> Outcome {
        let query = |_: &str| Err("no storage".to_owned());
        let (time_ms, limit) = (self.minute * MINUTE_MS, self.group.limit);
        let evaluation = Evaluation { time_ms, limit, external_labels: &Labels::empty(), external_url: "", query: &query };
        let outcome = self.state.evaluate(&self.group.rules[0], result, &evaluation);
        for change in &outcome.changes {
            self.transitions.extend(self.state.apply(change.clone()).map(|transition| (self.minute, transition.to)));
            self.replica.apply(serde_json::from_str(&serde_json::to_string(change).unwrap()).unwrap());
            assert_eq!(self.replica.apply(change.clone()), None);
        }
        self.replica = serde_json::from_str(&serde_json::to_string(&self.replica).unwrap()).unwrap();
        assert_eq!(self.replica, self.state);
        self.minute += 1;
        outcome
    }

    /// Takes `1` for a minute in which the condition holds. Returns the initial of the alert's state, or `-` if there is no alert.
    fn play(&mut self, condition: &str) -> String {
        let state = |holds| {
            self.step(&Vec::from_iter((holds == '1').then(|| sample(&[("__name__", "x"), ("job", "j")], f64::NAN))));
            self.state.alerts().next().map_or("-", |alert| &alert.state().as_str()[..1])
        };
        condition.chars().map(state).collect()
    }

    fn alert(&self) -> &Alert {
        self.state.alerts().next().unwrap()
    }
}

#[test]
fn an_alert_is_pending_fires_resolves_and_is_forgotten_after_15_minutes() {
    let mut run = Run::new("for: 3m");
    assert_eq!(run.play("0111110"), "-pppffi");
    let expected = Lifecycle {
        active_at_ms: MINUTE_MS,
        fired_at_ms: Some(4 * MINUTE_MS),
        resolved_at_ms: Some(6 * MINUTE_MS),
        ..Lifecycle::default()
    };
    assert_eq!(run.alert().lifecycle, expected);
    assert_eq!(run.play(&"0".repeat(16)), "i".repeat(15) + "-");
    assert_eq!(run.transitions, [(1, AlertState::Pending), (4, AlertState::Firing), (6, AlertState::Inactive)]);
}

#[test]
fn a_pending_alert_ends_without_being_resolved() {
    assert_eq!(Run::new("for: 3m").play("00111011100"), "--ppp-ppp--");
}

#[test]
fn zero_for_fires_at_once_and_a_small_for_at_the_second_evaluation() {
    assert_eq!(Run::new("for: 0s").play("011011"), "-ffiff");
    let mut run = Run::new("for: 1s");
    assert_eq!(run.play("011011"), "-pfipf");
    assert_eq!(run.alert().lifecycle.active_at_ms, 4 * MINUTE_MS);
}

#[test]
fn new_alerts_have_their_own_times_and_later_rules_can_read_them() {
    let mut run = Run::new("for: 1m");
    let [first, second] = ["1", "2"].map(|id| sample(&[("id", id)], 1.0));
    run.step(std::slice::from_ref(&first));
    let outcome = run.step(&[first, second.clone()]);
    let show = |sample: &Sample| format!("{} {:?}", sample.labels, sample.value);
    let mut samples: Vec<_> = outcome.samples.iter().map(show).collect();
    samples.sort();
    let expected = [
        r#"{__name__="ALERTS", alertname="A", alertstate="firing", id="1"} Float(1.0)"#,
        r#"{__name__="ALERTS", alertname="A", alertstate="pending", id="2"} Float(1.0)"#,
        r#"{__name__="ALERTS_FOR_STATE", alertname="A", id="1"} Float(0.0)"#,
        r#"{__name__="ALERTS_FOR_STATE", alertname="A", id="2"} Float(60.0)"#,
    ];
    assert_eq!(samples, expected);
    assert_eq!(outcome.stale, [Labels::from_pairs([("__name__", "ALERTS"), ("alertname", "A"), ("alertstate", "pending"), ("id", "1")])]);
    assert_eq!(run.step(&[second]).stale.len(), 3);
}

#[test]
fn keep_firing_for_bridges_gaps_and_restarts_with_each() {
    assert_eq!(Run::new("for: 1m, keep_firing_for: 2m").play("10110010000"), "p-pffffffii");
}

#[test]
fn an_edit_of_for_applies_to_active_alerts() {
    let mut run = Run::new("for: 1m");
    assert_eq!(run.play("111"), "pff");
    run.group.rules[0].for_ms = 5 * MINUTE_MS;
    assert_eq!(run.play("111"), "ppf");
}

#[test]
fn a_rule_over_its_limit_loses_all_alerts() {
    let mut run = Run::of("{name: g, limit: 1, rules: [{alert: A, expr: x}]}");
    run.play("1");
    let outcome = run.step(&[sample(&[("job", "j")], 1.0), sample(&[], 1.0)]);
    assert_eq!(outcome.error.unwrap().to_string(), "exceeded limit of 1 with 2 alerts");
    assert!(run.state.is_empty() && outcome.samples.is_empty() && outcome.stale.len() == 2);
    assert_eq!(run.transitions, [(0, AlertState::Firing), (1, AlertState::Inactive)]);
}

#[test]
fn duplicate_alerts_fail_the_evaluation_and_keep_the_state() {
    let mut run = Run::new("labels: {job: same}");
    run.play("1");
    let outcome = run.step(&[sample(&[("job", "a")], 1.0), sample(&[("job", "b")], 1.0)]);
    assert_eq!((outcome.error, outcome.changes), (Some(EvalError::DuplicateAlerts), vec![]));
}

#[test]
fn labels_and_annotations_are_expanded_and_failures_become_their_text() {
    let mut run = Run::of(
        "{name: g, labels: {team: '{{ $labels.job }}', level: group}, rules: [{alert: A, expr: x,
          labels: {level: rule, alertname: other, job: ''}, annotations: {empty: '', failing: '{{ query \"up\" }}'}}]}",
    );
    assert_eq!(run.step(&[sample(&[("__name__", "x"), ("job", "j")], 1.0)]).template_failures, 1);
    assert_eq!(run.alert().labels.to_string(), r#"{alertname="A", level="rule", team="j"}"#);
    let failure = "<error expanding template: error executing template __alert_A: template: __alert_A:1: error calling query: no storage>";
    assert_eq!(Vec::from_iter(run.alert().annotations.iter().map(|(_, text)| text)), ["", failure]);
}

#[test]
fn changes_hold_only_what_changed_and_their_stored_form_is_fixed() {
    let mut run = Run::new("for: 3m, annotations: {a: '{{ printf \"%.0f\" $value }}'}");
    let mut step = |value| serde_json::to_string(&run.step(&[sample(&[], value)]).changes).unwrap();
    let key = xxhash_rust::xxh3::xxh3_64(b"alertname\xffA\xff");
    assert_eq!(
        step(0.0),
        r#"[{"put":{"labels":{"alertname":"A"},"annotations":{"a":"0"},"value_bits":0,"lifecycle":{"active_at_ms":0}}}]"#
    );
    assert_eq!(step(0.0), "[]");
    assert_eq!(step(5e-324), format!(r#"[{{"value":{{"key":{key},"value_bits":1}}}}]"#));
    assert_eq!(step(5e-324), format!(r#"[{{"lifecycle":{{"key":{key},"lifecycle":{{"active_at_ms":0,"fired_at_ms":180000}}}}}}]"#));
    assert!(step(1.0).ends_with(&format!(r#"{{"annotations":{{"key":{key},"annotations":{{"a":"1"}}}}}}]"#)));
}

#[test]
fn the_alerts_of_an_evaluation_share_a_budget() {
    let result: Vec<_> = (0..200).map(|id| sample(&[("id", &id.to_string())], 1.0)).collect();
    let mut run = Run::new("annotations: {a: '{{ $x := printf \"%9999s\" \"\" }}{{ range 1000 }}{{ $y := eq $x $x }}{{ end }}'}");
    assert_eq!(run.step(&result).template_failures, 200);
    assert_eq!(run.state.alerts().filter(|alert| alert.annotations["a"].contains("limit of 200000 steps")).count(), 26);
    let mut run = Run::new(&format!("annotations: {{a: {}}}", "a".repeat(700_000)));
    assert_eq!(run.step(&result).error, Some(EvalError::TooLarge { bytes_max: 128 << 20 }));
}

#[test]
fn annotations_do_not_use_up_the_limits_of_labels() {
    let result: Vec<_> = (0..1200).map(|id| sample(&[("id", &id.to_string())], 1.0)).collect();
    let run = Run::new(
        r#"labels: {owner: '{{ $labels.id }}', zone: '{{ query "zone" | first | value }}'}, annotations: {
           a: '{{ query "count(slow)" | first | value }}', b: '{{ printf "each%s" $labels.id | query | first | value }}'}"#,
    );
    let asked = std::cell::RefCell::new(Vec::new());
    let query = |text: &str| {
        asked.borrow_mut().push(text.to_owned());
        Ok(vec![sample(&[], 7.0)])
    };
    let evaluation = Evaluation { time_ms: 0, limit: 0, external_labels: &Labels::empty(), external_url: "", query: &query };
    let mut state = run.state.clone();
    for change in run.state.evaluate(&run.group.rules[0], &result, &evaluation).changes {
        state.apply(change);
    }
    let is_whole = |alert: &&Alert| alert.labels.get("owner") == alert.labels.get("id") && alert.labels.get("zone") == Some("7");
    assert_eq!(state.alerts().filter(is_whole).filter(|alert| &alert.annotations["a"] == "7").count(), 1200);
    assert_eq!(state.alerts().filter(|alert| &alert.annotations["b"] == "7").count(), 999);
    assert_eq!(asked.borrow().len(), 1001, "each query runs once");

    let costly = r#"'{{ $x := printf "%9999s" "" }}{{ range 1000 }}{{ $y := eq $x $x }}{{ end }}'"#;
    let mut run = Run::new(&format!("labels: {{owner: '{{{{ $labels.id }}}}'}}, annotations: {{a: {costly}}}"));
    assert_eq!(run.step(&result).template_failures, 1200);
    assert!(run.state.alerts().all(|alert| alert.labels.get("owner") == alert.labels.get("id")));
}
