//! The findings about generated histories, in which the test knows who has grown.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::ops::Range;

const T0: Timestamp = 1_700_000_000_000;
const MINUTE: i64 = 60_000;
const SHARE: u64 = 1_000_000;

/// A head in which every series is sampled, and a replica that watches it.
struct World {
    head: Vec<SampledSeries>,
    /// The series that are no longer written.
    ended: BTreeSet<u32>,
    next_sid: u32,
    now_ms: Timestamp,
    evicted_before_ms: Timestamp,
    watch: GrowthWatch,
}

impl World {
    fn new() -> Self {
        Self { head: Vec::new(), ended: BTreeSet::new(), next_sid: 0, now_ms: T0, evicted_before_ms: 0, watch: GrowthWatch::new(0) }
    }

    fn add(&mut self, labels: [&str; 4]) {
        let names = [METRIC_NAME, JOB, "instance", "id"];
        let labels = names.into_iter().zip(labels).map(|(name, value)| (name.into(), value.into())).collect();
        let now_ms = self.now_ms;
        self.head.push(SampledSeries { sid: self.next_sid, labels, bytes: 400, first_ms: now_ms, is_first_exact: true, latest_ms: now_ms });
        self.next_sid += 1;
    }

    /// Starts pods of the job `web`, each with 80 series of the metric `latency_bucket`.
    fn start_pods(&mut self, pods: Range<u32>) {
        for pod in pods {
            (0..80).for_each(|bucket| self.add(["latency_bucket", "web", &format!("pod-{pod}"), &bucket.to_string()]));
        }
    }

    fn stop_pod(&mut self, pod: u32) {
        let instance = format!("pod-{pod}");
        self.ended.extend(self.head.iter().filter(|series| *series.labels[2].1 == *instance).map(|series| series.sid));
    }

    /// Adds series with a request ID, spread over `metrics` and `jobs`, during `seconds`.
    fn explode(&mut self, count: u32, metrics: u32, jobs: &[&str], seconds: i64) {
        for n in 0..count {
            let job = jobs[n as usize % jobs.len()];
            self.add([&format!("requests_{}", n % metrics), job, "api-0", &self.next_sid.to_string()]);
            self.now_ms += seconds * 1000 / i64::from(count);
        }
    }

    fn wait(&mut self, duration_ms: i64) {
        self.now_ms += duration_ms;
        self.head.iter_mut().filter(|series| !self.ended.contains(&series.sid)).for_each(|series| series.latest_ms = self.now_ms);
    }

    fn evict(&mut self) {
        self.evicted_before_ms = self.now_ms - IDLE_MS;
        self.head.retain(|series| series.latest_ms >= self.evicted_before_ms);
    }

    fn restart(&mut self) {
        self.watch = GrowthWatch::new(self.evicted_before_ms);
    }

    fn census(&mut self, is_refusing: bool) -> Arc<Findings> {
        self.wait(0);
        self.watch.note_departures(|sid| self.head.binary_search_by_key(&sid, |series| series.sid).is_ok(), self.now_ms);
        self.watch.examine(self.head.clone(), self.now_ms, is_refusing);
        self.watch.findings()
    }
}

fn culprit(metric: Option<&str>, job: Option<&str>) -> Culprit {
    Culprit { metric: metric.map(Arc::from), job: job.map(Arc::from), label: "id".into() }
}

fn reserve(findings: &Findings) -> u64 {
    findings.reserve_bytes(SHARE * 3 / 4, SHARE / 4)
}

fn established(pods: u32) -> World {
    let mut world = World::new();
    world.start_pods(0..pods);
    world.wait(10 * MINUTE);
    world
}

#[test]
fn the_narrowest_group_that_explains_the_growth_is_blamed() {
    let cases = [
        (1, &["api"][..], vec![culprit(Some("requests_0"), Some("api"))]),
        (1, &["web"][..], vec![culprit(Some("requests_0"), Some("web"))]),
        (1, &["api", "batch", "web"][..], vec![culprit(Some("requests_0"), None)]),
        (20, &["api"][..], vec![culprit(None, Some("api"))]),
        (2, &["api", "batch"][..], vec![culprit(Some("requests_0"), Some("api")), culprit(Some("requests_1"), Some("batch"))]),
    ];
    for (metrics, jobs, expected) in cases {
        let mut world = established(12);
        world.explode(800, metrics, jobs, 60);
        let findings = world.census(false);
        assert_eq!(BTreeSet::from_iter(findings.culprits()), BTreeSet::from_iter(&expected));
        assert_eq!(reserve(&findings), SHARE / 4);
    }
}

#[test]
fn the_reserve_is_no_larger_than_the_other_series_or_twice_the_growth() {
    for (pods, requests, expected) in [(2, 1440, 0.1), (23, 160, 0.16), (1, 1900, 0.04), (1, 2900, 0.0)] {
        let mut world = established(pods);
        world.explode(requests, 1, &["api"], 60);
        let findings = world.census(false);
        assert_eq!(findings.exploding.len(), 1);
        assert!((findings.reserve_ratio - expected).abs() < 0.005, "{findings:?}");
    }
}

#[test]
fn a_job_that_scales_out_is_refused_only_at_the_fair_share() {
    let mut world = established(10);
    world.wait(HISTORY_MS);
    (0..1000).for_each(|n| world.add(["jobs_total", "batch", &format!("worker-{n}"), "0"]));
    let findings = world.census(false);
    assert_eq!((reserve(&findings), findings.exploding.len()), (0, 0));
    assert_eq!(findings.growing, [Culprit { label: "instance".into(), ..culprit(Some("jobs_total"), Some("batch")) }]);
}

#[test]
fn a_large_metric_that_grows_without_tripling_is_refused_at_the_fair_share() {
    let mut world = World::new();
    world.explode(800, 1, &["api"], 1);
    world.start_pods(0..8);
    world.wait(HISTORY_MS + MINUTE);
    world.explode(600, 1, &["api"], 60);
    let findings = world.census(false);
    assert_eq!((reserve(&findings), &findings.growing[..]), (0, &[culprit(Some("requests_0"), Some("api"))][..]));
}

#[test]
fn early_refusal_ends_after_two_hours() {
    let mut world = established(12);
    world.explode(800, 1, &["api"], 60);
    world.census(false);
    world.wait(HISTORY_MS - 2 * MINUTE);
    assert_eq!(reserve(&world.census(true)), SHARE / 4);
    world.wait(3 * MINUTE);
    let findings = world.census(true);
    assert_eq!((reserve(&findings), &findings.growing[..]), (0, &[culprit(Some("requests_0"), Some("api"))][..]));
}

#[test]
fn a_refused_explosion_is_not_released_by_a_later_one() {
    let mut world = established(12);
    world.explode(800, 1, &["api"], 60);
    world.census(false);
    world.wait(MINUTE);
    (0..200).for_each(|n| world.add(["sessions", "shop", "shop-0", &n.to_string()]));
    assert_eq!(world.census(true).exploding, [culprit(Some("requests_0"), Some("api")), culprit(Some("sessions"), Some("shop"))]);
}

#[test]
fn series_with_a_single_sample_explode_again_after_their_eviction() {
    let mut world = established(12);
    world.wait(HISTORY_MS);
    for _ in 0..3 {
        let first = world.next_sid;
        world.explode(800, 1, &["api"], 60);
        world.ended.extend(first..world.next_sid);
        assert_eq!(reserve(&world.census(false)), SHARE / 4);
        world.wait(IDLE_MS + 1);
        assert!(world.census(true).has_idle_series);
        world.evict();
        assert_eq!(world.census(true).exploding, []);
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// Replaces so many pods. The new ones start after a pause, or before the old ones stop.
    Rollout {
        pods: u32,
        pause_ms: i64,
    },
    Evict,
    Restart,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let rollout = (1u32..=8, 0..MINUTE).prop_map(|(pods, pause_ms)| Event::Rollout { pods, pause_ms });
    prop::collection::vec(prop_oneof![3 => rollout, 2 => Just(Event::Evict), 1 => Just(Event::Restart)], 1..8)
}

/// Applies `events` to a world with 8 pods, and passes the findings after each to `check`, with whether the replica lacks history.
fn run(mut world: World, events: &[Event], check: impl Fn(&Findings, bool)) {
    let mut oldest_pod = 0;
    let mut has_forgotten = false;
    check(&world.census(false), has_forgotten);
    for event in events {
        match *event {
            Event::Rollout { pods, pause_ms } => {
                (oldest_pod..oldest_pod + pods).for_each(|pod| world.stop_pod(pod));
                world.wait(pause_ms);
                world.start_pods(oldest_pod + 8..oldest_pod + 8 + pods);
                oldest_pod += pods;
            }
            Event::Evict => world.evict(),
            Event::Restart => {
                has_forgotten = world.evicted_before_ms > 0;
                world.restart();
            }
        }
        check(&world.census(true), has_forgotten);
        world.wait(census::LIVE_MS + 1);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn rollouts_of_a_larger_histogram_never_take_the_blame_from_an_explosion(requests in 300u32..600, seconds in 0i64..600, events in events()) {
        let mut world = established(8);
        world.explode(requests, 1, &["api"], seconds);
        run(world, &events, |findings, has_forgotten| {
            if has_forgotten {
                assert!(findings.exploding.iter().all(|found| found.job.as_deref() == Some("api")), "{findings:?}");
            } else {
                assert_eq!(findings.exploding, [culprit(Some("requests_0"), Some("api"))]);
                assert!(reserve(findings) > SHARE / 16, "{findings:?}");
            }
        });
    }

    #[test]
    fn the_reserve_or_the_overdraft_has_room_for_a_rollout_of_all_other_series(pods in 1u32..4, requests in 1000u32..4000) {
        let mut world = established(pods);
        world.explode(requests, 1, &["api"], 60);
        let rest_ratio = f64::from(80 * pods) / f64::from(80 * pods + requests);
        let overdraft_ratio = 0.75 / crate::shard::allowance::OVERDRAFT_FRACTION as f64;
        prop_assert!(world.census(false).reserve_ratio.max(overdraft_ratio) >= 0.99 * rest_ratio);
    }

    #[test]
    fn rollouts_alone_are_never_refused_early(events in events()) {
        let mut world = World::new();
        world.explode(500, 1, &["api"], 0);
        world.start_pods(0..8);
        world.wait(HISTORY_MS + MINUTE);
        run(world, &events, |findings, _| assert_eq!(reserve(findings), 0, "{findings:?}"));
    }

    #[test]
    fn a_migration_in_which_everything_grows_is_never_refused_early(
        weights in prop::collection::vec(1usize..30, 1..8),
        is_job_by_job in any::<bool>(),
        seconds in 0i64..600,
    ) {
        let names: Vec<String> = (0..weights.len()).map(|job| format!("job-{job}")).collect();
        let mut turns = Vec::new();
        for (name, weight) in names.iter().zip(&weights) {
            turns.extend((0..*weight).map(|turn| (if is_job_by_job { 0 } else { (2 * turn + 1) * 1000 / weight }, name.as_str())));
        }
        turns.sort_unstable();
        let jobs: Vec<&str> = turns.into_iter().map(|(_, job)| job).collect();
        let mut world = World::new();
        for round in 0..4 {
            if is_job_by_job {
                jobs.iter().skip(jobs.len() * round / 4).take(jobs.len().div_ceil(4)).for_each(|job| world.explode(10, 3, &[*job], 0));
                world.wait(seconds * 10);
            } else {
                world.explode(500, 3, &jobs, seconds);
            }
            prop_assert_eq!(reserve(&world.census(false)), 0);
        }
    }
}
