use super::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const STEP_MS: i64 = 60_000;

fn workspaces(count: usize) -> Vec<WorkspaceRecord> {
    let mut state = meta::testing::founded(&["a"]);
    meta::testing::workspace(&mut state, "w", 1);
    (0..count).map(|n| WorkspaceRecord { id: format!("w{n}"), ..state.workspaces["w"].clone() }).collect()
}

fn scrape(metric: &str, series: usize, timestamp_ms: Timestamp) -> Vec<RuleSample> {
    let labels = |n: usize| Labels::from_pairs([(METRIC_NAME, metric), ("n", &n.to_string())]);
    (0..series).map(|n| RuleSample { labels: labels(n), timestamp_ms, value: Value::Float(timestamp_ms as f64) }).collect()
}

fn read(metric: &str, start_ms: Timestamp, end_ms: Timestamp) -> RecentRead {
    RecentRead { matchers: vec![Matcher::equal(METRIC_NAME, metric)], start_ms, end_ms }
}

#[test]
fn a_read_is_complete_or_fails_and_a_small_workspace_loses_nothing() {
    let (all, mut failures) = (workspaces(3), BTreeMap::<bool, usize>::new());
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let (memory, bytes_max) = (NodeMemory::with_limits(1 << 30), random.random_range(30_000..200_000));
        let buffer = RecentSamples::new(&memory, bytes_max);
        let mut sizes = vec![(0, "up", 2)];
        sizes.extend(
            [1, 2]
                .into_iter()
                .flat_map(|at| ["up", "a", "b"].map(|name| (at, name)))
                .map(|(at, name)| (at, name, random.random_range(1..50))),
        );
        for step in 1..=100 {
            let now_ms = step * STEP_MS;
            sizes.iter().for_each(|(at, name, series)| buffer.add(&all[*at], scrape(name, *series, now_ms), now_ms));
            assert!(memory.held(Class::RecentSamples) <= bytes_max, "seed {seed}");
            let (at, name, series) = sizes[random.random_range(0..sizes.len())];
            let last = random.random_range(1..=step);
            let first = random.random_range(1..=last);
            match buffer.select(&all[at], &read(name, first * STEP_MS - 1, last * STEP_MS), usize::MAX) {
                Ok(found) => {
                    let expected: Vec<i64> = (first..=last).map(|step| step * STEP_MS).collect();
                    assert!(found.len() == series && found.iter().all(|one| one.timestamps.ends_with(&expected)), "seed {seed}");
                }
                Err(left_out) => {
                    assert_ne!(at, 0, "seed {seed}: {left_out}");
                    *failures.entry(left_out == LeftOut::Range).or_default() += 1;
                }
            }
        }
    }
    assert_eq!(failures.len(), 2, "{failures:?}");
}

#[test]
fn a_thousand_workspaces_stay_within_the_limit_and_are_dropped_when_idle() {
    let (memory, all) = (NodeMemory::with_limits(1 << 30), workspaces(1000));
    let buffer = RecentSamples::new(&memory, 4 << 20);
    for now_ms in [STEP_MS, 2 * STEP_MS] {
        for workspace in &all {
            buffer.add(workspace, [scrape("up", 1, now_ms), scrape("large", 30, now_ms)].concat(), now_ms);
            assert!(memory.held(Class::RecentSamples) <= 4 << 20);
        }
    }
    assert!(all.iter().all(|workspace| buffer.select(workspace, &read("up", 0, 2 * STEP_MS), usize::MAX).unwrap()[0].len() == 2));
    assert!(buffer.left_out(5).values().all(|names| names == &["large"]) && buffer.left_out(5).len() > 500);

    let now = Instant::now();
    buffer.expire(now);
    buffer.select(&all[0], &read("up", 0, 0), usize::MAX).unwrap();
    buffer.expire(now + IDLE_MAX);
    assert!((1..20_000).contains(&memory.held(Class::RecentSamples)), "only the one that was read is left");
    buffer.expire(now + 2 * IDLE_MAX);
    assert_eq!(memory.held(Class::RecentSamples), 0);
}

#[test]
fn a_new_workspace_with_the_same_id_gets_nothing() {
    let (buffer, old) = (RecentSamples::new(&NodeMemory::with_limits(1 << 30), 1 << 20), workspaces(1).remove(0));
    buffer.add(&old, scrape("up", 1, 1), 1);
    let new = WorkspaceRecord { created_ms: old.created_ms + 1, ..old };
    assert!(buffer.select(&new, &read("up", 0, 1), usize::MAX).unwrap().is_empty());
}
