//! Divides what a node may spend on the fast jobs of tenants among their workspaces.

/// Jobs with a shorter interval are fast. No job is slowed beyond it.
pub(crate) const FAST_BELOW_MS: i64 = 5000;
/// The intervals to which jobs are slowed. They are few, so that a small change of the load moves no slots.
const FLOORS_MS: [i64; 6] = [0, 200, 250, 500, 1000, 2000];
/// This much of a body takes about as much CPU time as a request.
const BYTES_PER_REQUEST: f64 = 16_384.0;

/// A fast target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) interval_ms: i64,
    pub(super) body_bytes: usize,
}

/// The requests per second, including those that the bodies count as, if no interval is below `floor_ms`.
fn rate(targets: &[Demand], floor_ms: i64) -> f64 {
    targets
        .iter()
        .map(|target| (1.0 + target.body_bytes as f64 / BYTES_PER_REQUEST) * 1000.0 / target.interval_ms.max(floor_ms) as f64)
        .sum()
}

/// Returns the shortest interval that each workspace may use, or 0 if it is not slowed.
///
/// Each gets an equal part of `rate_max`, and what the more modest ones leave of theirs.
pub(super) fn floors_ms(workspaces: &[Vec<Demand>], rate_max: f64) -> Vec<i64> {
    let mut by_rate: Vec<(f64, usize)> = workspaces.iter().map(|targets| rate(targets, 0)).zip(0..).collect();
    by_rate.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (mut floors, mut left) = (vec![0; workspaces.len()], rate_max);
    for (served, (wanted, at)) in by_rate.into_iter().enumerate() {
        let share = left / (workspaces.len() - served) as f64;
        floors[at] = FLOORS_MS.into_iter().find(|floor_ms| rate(&workspaces[at], *floor_ms) <= share).unwrap_or(FAST_BELOW_MS);
        left -= wanted.min(share);
    }
    floors
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn c16_fast_jobs_stay_within_the_limit_and_a_workspace_within_an_equal_part_is_not_slowed(
            workspaces in vec(vec((100..FAST_BELOW_MS, 0..200_000usize), 0..40), 1..6),
            rate_max in 1.0..2000.0,
        ) {
            let demand = |(interval_ms, body_bytes)| Demand { interval_ms, body_bytes };
            let workspaces: Vec<Vec<_>> = workspaces.into_iter().map(|targets| targets.into_iter().map(demand).collect()).collect();
            let floors = floors_ms(&workspaces, rate_max);
            let all = || workspaces.iter().zip(floors.iter().copied());
            let granted: f64 = all().filter(|(_, floor_ms)| *floor_ms < FAST_BELOW_MS).map(|(targets, floor_ms)| rate(targets, floor_ms)).sum();
            prop_assert!(granted <= rate_max * 1.000_001);
            let has_room = all().map(|(targets, _)| rate(targets, 0)).sum::<f64>() < rate_max;
            for (targets, floor_ms) in all().filter(|(targets, _)| has_room || rate(targets, 0) < rate_max / workspaces.len() as f64) {
                prop_assert_eq!(floor_ms, 0, "{:?}", targets);
            }
        }
    }

    #[test]
    fn large_bodies_count_and_the_fastest_jobs_are_slowed_first() {
        let job = |interval_ms, body_bytes| vec![Demand { interval_ms, body_bytes }; 10];
        let floor = |jobs: &[Vec<Demand>]| floors_ms(&[jobs.concat()], 100.0)[0];
        assert_eq!([floor(&[job(100, 0)]), floor(&[job(100, 0), job(1000, 0)]), floor(&[job(100, 1 << 20)])], [0, 200, FAST_BELOW_MS]);
    }
}
