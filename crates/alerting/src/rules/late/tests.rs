use super::{ANNOUNCE_STEP_MS, BRIEF_MS, FiringPeriod, SETTLE_MS, SHOWN_MS_MAX, SlotTiming};
use crate::rules::{AlertLoad, AlertState, Evaluation, Rule, RuleState, Sample, SampleValue, Scope, Treatment, parse_file};
use model::Labels;
use proptest::prelude::*;

const INTERVAL_MS: i64 = 10_000;

fn unlimited(treatment_of: &dyn Fn(&Labels) -> Treatment) -> Scope<'_> {
    Scope { treatment_of, load_max: AlertLoad::UNLIMITED }
}

fn rule(for_slots: i64) -> Rule {
    let text = format!("groups: [{{name: g, rules: [{{alert: A, expr: x, for: {}s}}]}}]", for_slots * INTERVAL_MS / 1000);
    parse_file(text.as_bytes(), &|_| Ok(())).unwrap().groups.remove(0).rules.remove(0)
}

/// Evaluates one slot for each element of `condition`, at the time that `time_of` gives for it. Returns the state after each.
fn play(state: &mut RuleState, rule: &Rule, condition: &[bool], time_of: impl Fn(i64) -> i64) -> Vec<AlertState> {
    let step = |(slot_ms, is_true): (i64, &bool)| {
        let result = Vec::from_iter(is_true.then(|| Sample { labels: Labels::empty(), value: SampleValue::Float(1.0) }));
        let evaluation =
            Evaluation { time_ms: slot_ms, limit: 0, external_labels: &Labels::empty(), external_url: "", query: &|_| Ok(Vec::new()) };
        let treatment_of = |labels: &Labels| if state.is_due(labels, slot_ms) { Treatment::Evaluate } else { Treatment::Leave };
        let mut changes = state.evaluate_some(rule, &result, &evaluation, &unlimited(&treatment_of)).changes;
        let now_ms = time_of(slot_ms);
        state.account_for_timing(&mut changes, SlotTiming { slot_ms, began_ms: now_ms, now_ms, may_repeat: true });
        changes.into_iter().for_each(|change| _ = state.apply(change));
        state.state()
    };
    (0..).map(|index| index * INTERVAL_MS).zip(condition).map(step).collect()
}

fn period(state: &RuleState) -> Option<FiringPeriod> {
    state.alerts().next()?.lifecycle.firing_period()
}

#[test]
fn the_limit_counts_the_alerts_of_one_slot() {
    let rule = rule(0);
    let sample = |job| Sample { labels: Labels::from_pairs([("job", job)]), value: SampleValue::Float(1.0) };
    let evaluation = Evaluation { time_ms: 0, limit: 1, external_labels: &Labels::empty(), external_url: "", query: &|_| Ok(Vec::new()) };
    let mut state = RuleState::default();
    state.evaluate(&rule, &[sample("ahead")], &evaluation).changes.into_iter().for_each(|change| _ = state.apply(change));
    let only_behind = |labels: &Labels| if labels.get("job") == Some("behind") { Treatment::Evaluate } else { Treatment::Leave };
    let outcome = state.evaluate_some(&rule, &[sample("behind")], &evaluation, &unlimited(&only_behind));
    assert!(outcome.error.is_none() && outcome.changes.len() == 1, "{outcome:?}");
    let outcome = state.evaluate_some(&rule, &[sample("behind"), sample("ahead")], &evaluation, &unlimited(&only_behind));
    assert!(outcome.error.is_some() && outcome.changes.is_empty(), "{outcome:?}");
}

proptest! {
    #[test]
    fn a_replay_shows_its_longest_incident_for_a_bounded_time(condition in prop::collection::vec(any::<bool>(), 1..120), for_slots in 0..3_i64) {
        let rule = rule(for_slots);
        let now_ms = condition.len() as i64 * INTERVAL_MS + 1234;
        let mut punctual = RuleState::default();
        let expected = play(&mut punctual, &rule, &condition, |slot_ms| slot_ms);
        prop_assert!(punctual.alerts().all(|alert| alert.lifecycle.late.is_none()));
        let mut state = RuleState::default();
        prop_assert_eq!(&play(&mut state, &rule, &condition, |_| now_ms), &expected);

        let incidents = expected.split(|state| *state != AlertState::Firing);
        let longest_ms = incidents.map(|slots| slots.len() as i64 * INTERVAL_MS).max().unwrap_or(0);
        prop_assert_eq!(period(&state).is_some(), longest_ms > 0);
        let Some(FiringPeriod { starts_at_ms, ends_at_ms }) = period(&state) else { return Ok(()) };
        prop_assert_eq!(ends_at_ms.is_none(), state.state() == AlertState::Firing);
        let announced_ms = state.alerts().next().unwrap().lifecycle.late.unwrap().announced_ms;
        prop_assert!((SETTLE_MS..SETTLE_MS + ANNOUNCE_STEP_MS).contains(&(announced_ms - now_ms)));
        if let Some(ends_at_ms) = ends_at_ms {
            prop_assert_eq!(ends_at_ms - announced_ms, longest_ms.min(SHOWN_MS_MAX));
            prop_assert_eq!(starts_at_ms == announced_ms, longest_ms < BRIEF_MS);
        }
    }

    #[test]
    fn slots_that_are_evaluated_again_change_nothing(condition in prop::collection::vec(any::<bool>(), 1..80), for_slots in 0..3_i64) {
        let rule = rule(for_slots);
        let mut state = RuleState::default();
        play(&mut state, &rule, &condition, |slot_ms| slot_ms);
        let before = state.clone();
        let states = play(&mut state, &rule, &condition, |_| 10_000_000);
        prop_assert!(states.iter().all(|state| *state == before.state()));
        prop_assert_eq!(state, before);
    }
}
