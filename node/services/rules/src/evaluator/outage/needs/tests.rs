use super::super::BacklogTimes;
use super::super::survey::SurveyBuilder;
use super::{Arc, Cursor, InputWindow, Need, Outage, RESCRAPE_MS_MAX, RuleNeeds, Survey, TargetScope};
use db_client::sample_times::SampleTime;
use model::Labels;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

const OUTAGE: Outage = Outage { start_ms: 1_000_000, end_ms: 1_300_000 };
const SLOT_INTERVAL_MS: i64 = 1000;

fn scope(instance: &str) -> TargetScope {
    TargetScope::of(&Labels::from_pairs([("job", "j"), ("instance", instance)]))
}

/// Returns for how long after the outage the alerts of a scope are not resolved.
fn hold_ms(survey: &Arc<Survey>, scope: TargetScope, has_fallen_back: bool) -> i64 {
    let window = InputWindow { start_ms: -300_000, end_ms: 0, is_range: false };
    let need = Need { selector: "up".into(), survey: Arc::clone(survey), window, producer: None };
    let rule = RuleNeeds { is_alert: true, has_scopes: true, has_fallen_back, needs: vec![need], ..RuleNeeds::default() };
    let slot = |after_ms: i64| Cursor { slot_ms: OUTAGE.end_ms + after_ms, interval_ms: SLOT_INTERVAL_MS, query_offset_ms: 0 };
    let resolves = |after_ms: &i64| rule.keeps_fired_by_ms(scope, &[OUTAGE], slot(*after_ms)).is_none();
    (1..).map(|slots| slots * SLOT_INTERVAL_MS).find(resolves).unwrap()
}

#[test]
fn after_a_fallback_only_the_alerts_of_a_scraped_target_stay_open_until_its_next_scrape_or_the_bound() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let (step_ms, before) = (random.random_range(5..=290) * 1000, random.random_range(1..=3));
        let (delay_ms, read_ms) = (random.random_range(1..=400) * 1000, OUTAGE.end_ms + random.random_range(0..=400_000));
        let mut builder = SurveyBuilder::new(vec![OUTAGE], read_ms, 0);
        builder.scraped = BTreeSet::from(["late", "prompt", "ended"].map(|name| scope(name).key())).into();
        builder.settled = BTreeSet::from([scope("ended").key()]).into();
        for (name, after_ms) in [("late", delay_ms), ("pushed", delay_ms), ("prompt", 0), ("ended", read_ms)] {
            let times = (0..before).rev().map(|age| OUTAGE.start_ms - age * step_ms).chain([OUTAGE.end_ms + after_ms.max(1)]);
            let stored = times.filter(|time_ms| builder.range().contains(time_ms));
            builder.add(scope(name), &Vec::from_iter(stored.map(|time_ms| SampleTime { time_ms, is_stale: false })));
        }
        let survey = Arc::new(builder.finish(None, &BacklogTimes::default()));
        let is_stored = OUTAGE.end_ms + delay_ms <= read_ms;
        assert_eq!(survey.lacks_scrapes, !is_stored, "seed {seed}");
        let expected_ms = if is_stored { delay_ms.min(RESCRAPE_MS_MAX) } else { RESCRAPE_MS_MAX };
        for held in [scope("late"), TargetScope::ALL] {
            assert_eq!([true, false].map(|flag| hold_ms(&survey, held, flag)), [expected_ms, SLOT_INTERVAL_MS], "seed {seed}");
        }
        assert_eq!(["pushed", "prompt", "ended"].map(|name| hold_ms(&survey, scope(name), true)), [SLOT_INTERVAL_MS; 3], "seed {seed}");
    }
}

#[test]
fn without_any_sample_to_go_by_alerts_stay_open_only_while_a_scrape_may_be_missing() {
    let empty = |settled: &[u64]| {
        let mut builder = SurveyBuilder::new(vec![OUTAGE], OUTAGE.end_ms, 0);
        (builder.scraped, builder.settled) = (BTreeSet::from([1]).into(), BTreeSet::from_iter(settled.iter().copied()).into());
        builder.finish(None, &BacklogTimes::default())
    };
    let holds_ms = [Survey::unread(), empty(&[]), empty(&[1])].map(|survey| hold_ms(&survey.into(), TargetScope::ALL, true));
    assert_eq!(holds_ms, [RESCRAPE_MS_MAX, RESCRAPE_MS_MAX, SLOT_INTERVAL_MS]);
}
