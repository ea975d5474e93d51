//! Evaluations whose alerts do not all fit.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// The annotation has as many bytes as the value of the sample says.
const RULE: &str = r#"{name: g, rules: [{alert: A, expr: x, annotations: {text: '{{ printf (printf "%%%.0fs" $value) "" }}'}}]}"#;

fn evaluate(state: &RuleState, result: &[Sample], time_ms: i64, limit: u64, load_max: AlertLoad) -> Outcome {
    let query = |_: &str| Err(String::new());
    let evaluation = Evaluation { time_ms, limit, external_labels: &Labels::empty(), external_url: "", query: &query };
    state.evaluate_some(&group(RULE).rules[0], result, &evaluation, &Scope { treatment_of: &|_| Treatment::Evaluate, load_max })
}

fn apply(state: &mut RuleState, outcome: &Outcome) {
    for change in &outcome.changes {
        state.apply(change.clone());
    }
}

fn samples(ids: impl IntoIterator<Item = u8>) -> Vec<Sample> {
    ids.into_iter().map(|id| sample(&[("id", &id.to_string())], 1.0)).collect()
}

fn firing(state: &RuleState) -> BTreeSet<u8> {
    state.active().map(|alert| alert.labels.get("id").unwrap().parse().unwrap()).collect()
}

fn alerts_max(alerts: usize) -> AlertLoad {
    AlertLoad { alerts, ..AlertLoad::UNLIMITED }
}

#[test]
fn the_limit_of_a_group_counts_omitted_alerts_and_duplicates_among_them_fail_the_rule() {
    let mut state = RuleState::default();
    let within = evaluate(&state, &samples(0..5), 0, 5, alerts_max(2));
    assert_eq!((&within.error, within.omissions), (&None, Omissions { alerts: 3, annotations: 0, lacks_memory: false }));
    apply(&mut state, &within);
    assert_eq!(evaluate(&state, &samples([0, 1, 7, 7]), 1, 0, alerts_max(2)).error, Some(EvalError::DuplicateAlerts));
    let beyond = evaluate(&state, &samples(0..6), 1, 5, alerts_max(2));
    assert_eq!((&beyond.error, beyond.omissions), (&Some(EvalError::TooManyAlerts { limit: 5, alerts: 6 }), Omissions::default()));
    apply(&mut state, &beyond);
    assert!(state.is_empty());
}

#[test]
fn resolved_alerts_make_room_for_omitted_ones_within_two_slots() {
    let mut state = RuleState::default();
    let mut step = |time_ms, ids: &[u8]| {
        let outcome = evaluate(&state, &samples(ids.to_vec()), time_ms, 0, alerts_max(2));
        apply(&mut state, &outcome);
        Vec::from_iter(firing(&state))
    };
    assert_eq!([step(0, &[0, 1]), step(1, &[2]), step(2, &[2]), step(3, &[2])], [vec![0, 1], vec![], vec![], vec![2]]);
}

proptest! {
    #[test]
    fn lack_of_room_resolves_nothing_and_omits_only_what_does_not_fit(
        slots in prop::collection::vec((prop::collection::btree_map(0..12u8, 1..900u32, 0..12), 0..16_000usize), 1..12),
    ) {
        let mut state = RuleState::default();
        for (time_ms, (lengths, memory_bytes)) in (0..).zip(slots) {
            let result: Vec<Sample> = lengths.iter().map(|(id, length)| sample(&[("id", &id.to_string())], f64::from(*length))).collect();
            let matching: BTreeSet<u8> = lengths.into_keys().collect();
            let before = state.clone();
            let unlimited = evaluate(&state, &result, time_ms, 0, AlertLoad::UNLIMITED);
            let outcome = evaluate(&state, &result, time_ms, 0, AlertLoad { memory_bytes, ..AlertLoad::UNLIMITED });
            apply(&mut state, &outcome);

            let now_firing = firing(&state);
            prop_assert!(now_firing.is_subset(&matching) && (&firing(&before) & &matching).is_subset(&now_firing));
            prop_assert_eq!(now_firing.len() + outcome.omissions.alerts as usize, matching.len());
            prop_assert_eq!(outcome.samples.len(), 2 * now_firing.len());
            prop_assert_eq!(state.load(), state.alerts().map(Alert::load).sum::<AlertLoad>());
            prop_assert_eq!(state.load() - before.load(), before.growth(&outcome.changes));
            prop_assert!(state.load().memory_bytes <= memory_bytes.max(before.load().memory_bytes));
            prop_assert_eq!(outcome.omissions.lacks_memory, !outcome.omissions.is_empty());
            let added = unlimited.changes.iter().map(|change| before.load_around(change)).map(|[old, new]| (new - old).memory_bytes);
            if before.load().memory_bytes + added.sum::<usize>() <= memory_bytes {
                prop_assert_eq!(outcome.changes, unlimited.changes);
            }
        }
    }
}
