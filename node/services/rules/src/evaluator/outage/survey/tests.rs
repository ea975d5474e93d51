use super::{BacklogTimes, FILL_MS, LATENCY_MS, Outage, SILENCE_MS_MAX, STALL_MS, SampleTime, Survey, SurveyBuilder, TARGETS_MAX};
use super::{RETRY_MS, TargetScope, WAIT_MS_MAX};
use model::Labels;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const OUTAGE: Outage = Outage { start_ms: 1_000_000, end_ms: 1_300_000 };
const READ_INTERVAL_MS: usize = 1000;

fn scope(job: &str, instance: &str) -> TargetScope {
    TargetScope::of(&Labels::from_pairs([("job", job), ("instance", instance)].into_iter().filter(|(_, value)| !value.is_empty())))
}

fn samples(step_ms: i64, is_stored: impl Fn(i64) -> bool) -> Vec<SampleTime> {
    let times = (0..3_000_000).step_by(step_ms as usize).filter(|time_ms| is_stored(*time_ms));
    times.map(|time_ms| SampleTime { time_ms, is_stale: false }).collect()
}

/// Reads one series each second after `from_ms`, as a new leader would, and returns when it is no longer awaited.
fn wait_end_ms(outages: &[Outage], from_ms: i64, times: &BacklogTimes, stored_at: impl Fn(i64) -> Vec<SampleTime>) -> i64 {
    wait_of_job_end_ms("j", outages, from_ms, times, stored_at)
}

/// Flotilla scrapes the job `scraped`.
fn wait_of_job_end_ms(
    job: &str,
    outages: &[Outage],
    from_ms: i64,
    times: &BacklogTimes,
    stored_at: impl Fn(i64) -> Vec<SampleTime>,
) -> i64 {
    let mut previous: Option<Survey> = None;
    let has_ended = |read_ms: &i64| {
        let mut builder = SurveyBuilder::new(outages.to_vec(), *read_ms, 0);
        let mut stored = stored_at(*read_ms);
        stored.retain(|sample| builder.range().contains(&sample.time_ms));
        builder.scraped = std::collections::BTreeSet::from([scope("scraped", "i").key()]).into();
        builder.add(scope(job, "i"), &stored);
        let survey = builder.finish(previous.as_ref(), times);
        previous.insert(survey).awaited.is_empty()
    };
    (from_ms..).step_by(READ_INTERVAL_MS).find(has_ended).unwrap()
}

fn wait_ms(stored_at: impl Fn(i64) -> Vec<SampleTime>) -> i64 {
    wait_end_ms(&[OUTAGE], OUTAGE.end_ms, &BacklogTimes::default(), stored_at) - OUTAGE.end_ms
}

#[test]
fn only_a_series_that_was_punctual_and_is_due_is_silent() {
    let until_outage = |step_ms, lag_ms: i64| wait_ms(|_| samples(step_ms, |time_ms| time_ms < OUTAGE.start_ms - lag_ms));
    assert_eq!([5000, 15_000, 60_000, 120_000].map(|step_ms| until_outage(step_ms, 5000)), [SILENCE_MS_MAX; 4]);
    assert_eq!(until_outage(15_000, 60_000), 0, "steady lag");
    assert_eq!(until_outage(300_000, 0), 0, "a rare push");
    let mut ended = samples(15_000, |time_ms| time_ms < OUTAGE.start_ms);
    ended.last_mut().unwrap().is_stale = true;
    assert_eq!(wait_ms(|_| ended.clone()), 0);
}

#[test]
fn a_gap_is_awaited_briefly_after_the_first_new_sample_and_in_a_pushed_series_until_a_retry_is_overdue() {
    for step_ms in [5000, 15_000, 60_000] {
        for latency_ms in [0, 4000, 9000] {
            let is_lost = |time_ms| (OUTAGE.start_ms..OUTAGE.end_ms).contains(&time_ms);
            let stored = |now_ms| samples(step_ms, |time_ms| time_ms + latency_ms <= now_ms && !is_lost(time_ms));
            let waited_ms = wait_of_job_end_ms("scraped", &[OUTAGE], OUTAGE.end_ms, &BacklogTimes::default(), stored) - OUTAGE.end_ms;
            assert!(waited_ms <= step_ms + FILL_MS, "{waited_ms} ms with the interval {step_ms} and the latency {latency_ms}");
            assert_eq!(wait_ms(stored), waited_ms.max(RETRY_MS));
        }
    }
}

#[test]
fn a_backlog_whose_requests_are_retried_in_any_order_is_awaited_until_it_is_whole() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..200 {
        let step_ms = [5000, 15_000, 30_000, 60_000][random.random_range(0..4_usize)];
        let earliest_ms = random.random_range(0..45_000);
        let queued = samples(step_ms, |time_ms| (OUTAGE.start_ms..OUTAGE.end_ms).contains(&time_ms));
        let retry = |sample: &SampleTime| (sample.time_ms, OUTAGE.end_ms + random.random_range(earliest_ms..=45_000));
        let arrivals_ms: std::collections::BTreeMap<i64, i64> = queued.iter().map(retry).collect();
        let end_ms = OUTAGE.end_ms + wait_ms(|now_ms| samples(step_ms, |time_ms| *arrivals_ms.get(&time_ms).unwrap_or(&time_ms) <= now_ms));
        let whole_ms = *arrivals_ms.values().max().unwrap();
        assert!((whole_ms..whole_ms + 1000).contains(&end_ms), "ended at {end_ms} with {arrivals_ms:?}");
    }
}

#[test]
fn a_gap_at_the_start_of_a_backlog_is_awaited_like_a_silent_series() {
    let is_retried = |time_ms| (OUTAGE.start_ms..OUTAGE.start_ms + 20_000).contains(&time_ms);
    for retry_ms in [30_000, 66_000, 200_000] {
        let stored = |now_ms| samples(5000, |time_ms| time_ms <= now_ms && (!is_retried(time_ms) || now_ms >= OUTAGE.end_ms + retry_ms));
        assert_eq!(wait_ms(stored), retry_ms.min(SILENCE_MS_MAX));
    }
}

#[test]
fn scrapes_between_two_outages_are_no_backlog() {
    // The second outage counts from the last slot, which can precede those scrapes.
    let again = Outage { start_ms: OUTAGE.end_ms + 1, end_ms: OUTAGE.end_ms + 90_000 };
    let is_lost =
        |time_ms| (OUTAGE.start_ms..=OUTAGE.end_ms).contains(&time_ms) || (again.end_ms - 30_000..again.end_ms).contains(&time_ms);
    let stored = |now_ms| samples(5000, |time_ms| time_ms <= now_ms && !is_lost(time_ms));
    assert!(wait_of_job_end_ms("scraped", &[OUTAGE, again], again.end_ms, &BacklogTimes::default(), stored) <= again.end_ms + FILL_MS);
}

#[test]
fn a_series_that_begins_in_a_backlog_is_awaited_from_its_first_sample() {
    let born_ms = OUTAGE.start_ms + 50_000;
    let newest_ms = |now_ms: i64| (born_ms + (now_ms - OUTAGE.end_ms) * 2).min(now_ms);
    assert!(wait_ms(|now_ms| samples(5000, |time_ms| (born_ms..=newest_ms(now_ms)).contains(&time_ms))) > 200_000);
    assert_eq!(wait_ms(|_| samples(5000, |time_ms| time_ms == born_ms)), STALL_MS);
}

#[test]
fn a_backlog_is_awaited_while_its_lag_shrinks() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..60 {
        let step_ms = [5000, 15_000, 30_000, 60_000][random.random_range(0..4_usize)];
        let resumed_ms = OUTAGE.end_ms + random.random_range(0..SILENCE_MS_MAX - step_ms);
        let percent = random.random_range(130..600_i64);
        let newest_ms = |now_ms: i64| (OUTAGE.start_ms + (now_ms - resumed_ms).max(0) * percent / 100).min(now_ms);
        let caught_up_ms = resumed_ms + (resumed_ms - OUTAGE.start_ms) * 100 / (percent - 100);
        let end_ms = OUTAGE.end_ms + wait_ms(|now_ms| samples(step_ms, |time_ms| time_ms <= newest_ms(now_ms)));
        let limit_ms = OUTAGE.end_ms + WAIT_MS_MAX;
        let case = format!("interval {step_ms}, speed {percent} %, from {resumed_ms}: ended at {end_ms}");
        assert!(end_ms == limit_ms || end_ms - newest_ms(end_ms) <= step_ms + LATENCY_MS, "{case}");
        assert!(end_ms <= limit_ms.min(caught_up_ms + 1000), "{case}");
    }
}

#[test]
fn a_lag_that_stays_or_stalls_ends_the_wait() {
    let resumed_ms = OUTAGE.end_ms + 5000;
    for step_ms in [5000, 15_000] {
        let steady = |now_ms: i64| if now_ms < resumed_ms { OUTAGE.start_ms } else { now_ms - 100_000 };
        assert!(wait_ms(|now_ms| samples(step_ms, |time_ms| time_ms <= steady(now_ms))) <= 5000 + step_ms + STALL_MS);
        let stalled = |now_ms: i64| OUTAGE.start_ms + (now_ms - resumed_ms).clamp(0, 100_000) * 2;
        assert!(wait_ms(|now_ms| samples(step_ms, |time_ms| time_ms <= stalled(now_ms))) <= 105_000 + step_ms + STALL_MS);
    }
}

#[test]
fn neither_a_new_leader_nor_another_outage_renews_the_wait_for_a_silent_series() {
    let silent = |_| samples(15_000, |time_ms| time_ms < OUTAGE.start_ms);
    let again = Outage { start_ms: OUTAGE.end_ms + 1, end_ms: OUTAGE.end_ms + 70_000 };
    let mut times = BacklogTimes::default();
    times.note(scope("j", "other"), again.end_ms);
    assert_eq!(wait_end_ms(&[OUTAGE, again], again.end_ms, &times, silent), OUTAGE.end_ms + SILENCE_MS_MAX);
    // A backlog that an outage has interrupted may resume after it.
    let longer = Outage { end_ms: again.end_ms + 100_000, ..again };
    times.note(scope("j", "i"), OUTAGE.end_ms);
    assert_eq!(wait_end_ms(&[OUTAGE, longer], longer.end_ms, &times, silent), longer.end_ms + STALL_MS);
}

#[test]
fn a_target_holds_only_the_scopes_that_contain_it_and_their_number_is_bounded() {
    let mut builder = SurveyBuilder::new(vec![OUTAGE], OUTAGE.end_ms, 0);
    builder.add(scope("j", "silent"), &samples(100_000, |time_ms| time_ms <= OUTAGE.start_ms));
    let current = samples(100_000, |time_ms| (OUTAGE.start_ms..=OUTAGE.end_ms).contains(&time_ms));
    builder.add(scope("j", "current"), &current);
    for number in 0..3 * TARGETS_MAX {
        builder.add(scope(&number.to_string(), "current"), &current);
    }
    let survey = builder.finish(None, &BacklogTimes::default());
    assert_eq!(survey.targets, 2 * TARGETS_MAX + 1);
    let awaited = survey.scopes.iter().filter(|(_, coverage)| !coverage.awaited.is_empty()).map(|(scope, _)| *scope);
    assert_eq!(awaited.collect::<std::collections::BTreeSet<_>>(), scope("j", "silent").enclosing().into());
}
