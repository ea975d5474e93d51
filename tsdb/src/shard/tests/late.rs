//! Late and repeated samples get the result that the stored samples determine, wherever those are.

use super::*;
use crate::verdict::Refusal;
use proptest::collection::vec;
use proptest::prelude::*;

const SERIES: u32 = 6;
const TIMES: i64 = 40;
const STEP_MS: i64 = 60_000;

/// Moves all samples from the head into a part.
fn flush(shard: &Shard) {
    let mut head = shard.head.write();
    for slot in 0..head.slot_count() {
        head.change(slot, |line| {
            line.seal_open();
            line.seal_out_of_order();
        });
    }
    drop(head);
    shard.checkpoint().unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn c6_late_samples_get_the_results_of_a_model_across_checkpoints(
        requests in vec((vec((0..SERIES, 0..TIMES, -1i64..1, 0u8..2), 1..120), 0..3), 2..10),
    ) {
        let mut replica = Replica::new();
        let mut model = BTreeMap::new();
        // Some times are the first or last millisecond of a slice.
        let first_ms = (T0 / STEP_MS - TIMES) * STEP_MS;
        for (batch_id, (samples, checkpoint)) in (1..).zip(requests) {
            let mut expected = [0; 3];
            let mut rows = Vec::new();
            for (number, step, shift_ms, value) in samples {
                let t = first_ms + step * STEP_MS + shift_ms;
                expected[model.get(&(number, t)).map_or(0, |stored| 1 + usize::from(*stored != value))] += 1;
                model.entry((number, t)).or_insert(value);
                rows.push((series(number), t, f64::from(value)));
            }
            let shard = Arc::clone(&replica.shard);
            let verdict = std::thread::scope(|scope| {
                match checkpoint {
                    0 => flush(&shard),
                    1 => drop(scope.spawn(|| flush(&shard))),
                    _ => {}
                }
                replica.write(T0, batch_id, &rows)
            });
            prop_assert_eq!([verdict.accepted, verdict.unchanged, verdict.rejected[Refusal::Duplicate as usize]], expected);
        }
        prop_assert_eq!(replica.contents(&[]).values().map(Vec::len).sum::<usize>(), model.len());
    }
}

#[test]
fn the_late_samples_of_a_part_are_read_together_and_those_of_the_next_part_are_cached() {
    let mut replica = Replica::new();
    let first_ms = T0 / STEP_MS * STEP_MS - STEP_MS;
    let rows = |step| (0..500).map(|number| (series(number), first_ms + step, 1.0)).collect::<Vec<_>>();
    for step in 0..3 {
        replica.write(T0, 1 + step as u128, &rows(step));
    }
    flush(&replica.shard);
    for step in 0..2 {
        assert_eq!(replica.write(T0, 4 + step as u128, &rows(step)).unchanged, 500);
        assert_eq!(replica.shard.slices.lock().loads, 2, "one for the first sample, and one for all others");
    }
}

#[test]
fn c16_cached_slices_stay_within_their_budget_and_are_freed() {
    let mut replica = Replica::new();
    let rows = |t| (0..15_000).map(|number| (series(number), t, 1.0)).collect::<Vec<_>>();
    replica.write(T0, 1, &rows(T0 - 1));
    replica.write(T0, 2, &rows(T0));
    flush(&replica.shard);
    let empty = replica.db.slice_bytes();
    assert_eq!(replica.write(T0, 3, &rows(T0 - 1)).unchanged, 15_000);
    let full = replica.db.slice_bytes();
    assert_eq!(replica.write(T0, 4, &rows(T0 - 1)).unchanged, 15_000);
    replica.apply(entry::evict_idle(T0));
    assert_eq!([empty, full.next_multiple_of(1024), replica.db.slice_bytes()], [0, 1 << 20, 0]);
}

#[test]
fn c2_a_checkpoint_waits_for_about_thirty_samples_per_series() {
    for count in [100, 500, 2000] {
        let mut replica = Replica::blank();
        let config = ShardConfig { replay_max: std::time::Duration::ZERO, ..config() };
        replica.shard = Shard::open(replica.shard.store(), config).unwrap();
        replica.apply(one_generation());
        let due = (1u32..100).find(|round| {
            let rows: Vec<_> = (0..count).map(|number| (series(number), T0 + i64::from(*round), 1.0)).collect();
            replica.write(T0, u128::from(*round), &rows);
            replica.shard.wants_checkpoint(false).is_some()
        });
        assert!(due.is_some_and(|round| (23..=30).contains(&round)), "{count}: {due:?}");
    }
}
