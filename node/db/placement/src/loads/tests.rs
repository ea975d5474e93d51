use super::*;
use meta::state::ReplicaRecord;
use meta::testing;
use meta::testing::founded;
use proptest::prelude::*;

const WINDOW: Duration = Duration::from_secs(7200);

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn load(shard: u64, samples: u64, series: u64) -> ShardLoad {
    ShardLoad { shard, samples, series, bytes: 7, term: 1, ..ShardLoad::default() }
}

/// A workspace of shards 1 to `shards`.
fn workspace(shards: u64) -> WorkspaceRecord {
    let mut state = founded(&[""]);
    testing::workspace(&mut state, "w", u32::try_from(shards).unwrap());
    state.workspaces["w"].clone()
}

/// Loads of shards 1..=n that each take so many samples a second, seen over so long.
fn loads(shards: u64, rate: u64, over: u64) -> Loads {
    let mut loads = Loads::default();
    for at in (0..=over).step_by(10) {
        (1..=shards).for_each(|shard| loads.note(&load(shard, 5_000 + at * rate, 10), seconds(at), WINDOW));
    }
    loads
}

#[test]
fn a_busy_leader_is_not_moved_to_get_away_from_a_nearly_idle_one() {
    let mut state = founded(&["", "", ""]);
    testing::workspace(&mut state, "w", 2);
    state.shards.values_mut().for_each(|record| record.replicas.sort_by_key(|replica| replica.store));
    let mut loads = Loads::default();
    for (shard, rate) in [(1, 64.0), (2, 8192.0)] {
        loads.shards.insert(shard, Known { rate, ..Known::default() });
    }
    assert_eq!(loads.leader_moves(&state, |_| true, seconds(600)), [(1, 2)]);
}

#[test]
fn c8_shards_follow_the_samples_only_after_long_enough() {
    let thresholds = Thresholds { samples: 100.0, series: 1000.0, over: seconds(7200), shards_min: 3, stores: 3, added_max: 1000 };
    let wanted = |n: u64, rate: u64, over: u64| loads(n, rate, over).wanted_shards(&workspace(n), thresholds, seconds(over));
    assert_eq!(wanted(4, 110, 7200), Some(6));
    assert_eq!(wanted(4, 170, 7200), Some(7));
    assert_eq!([200, 1000, 9999].map(|rate| wanted(4, rate, 7200)), [8, 50, 256].map(Some));
    assert_eq!(wanted(4, 9999, 7190), None, "one look is no trend");
    assert_eq!((wanted(8, 100, 7200), wanted(8, 20, 7200)), (None, None));
    assert_eq!((wanted(8, 19, 7200), wanted(5, 0, 7200), wanted(3, 0, 7200)), (Some(4), Some(3), None));
    assert_eq!(loads(4, 9999, 7200).wanted_shards(&workspace(4), Thresholds { added_max: 20, ..thresholds }, seconds(7200)), Some(14));
    let mut counted = loads(4, 500, 7200);
    counted.begin_again(&workspace(4));
    assert_eq!(counted.wanted_shards(&workspace(4), thresholds, seconds(7300)), None);
    let idle = Thresholds { samples: 0.0, series: 5.0, ..thresholds };
    assert_eq!(loads(4, 500, 7200).wanted_shards(&workspace(4), idle, seconds(7200)), Some(8), "ten series where five are enough");
    assert_eq!(loads(3, 500, 7200).wanted_shards(&workspace(4), thresholds, seconds(7200)), None, "not of all is known");
}

#[test]
fn c8_resharding_follows_the_load_within_two_hours_at_any_age() {
    const MONTH: u64 = 30 * 86_400;
    let thresholds = Thresholds { samples: 100.0, series: 0.0, over: WINDOW, shards_min: 1, stores: 3, added_max: 1000 };
    let record = workspace(2);
    for (before, after, shards) in [(30, 200, 3), (30, 104, 3), (90, 0, 1), (90, 16, 1)] {
        let mut loads = loads(2, before, MONTH);
        assert_eq!(loads.wanted_shards(&record, thresholds, seconds(MONTH)), None);
        let change = (10..=7200).step_by(10).find_map(|passed| {
            let now = seconds(MONTH + passed);
            (1..=2).for_each(|shard| loads.note(&load(shard, 5_000 + MONTH * before + passed * after, 10), now, WINDOW));
            loads.wanted_shards(&record, thresholds, now).map(|shards| (shards, passed))
        });
        assert!(change.is_some_and(|(wanted, passed)| wanted == shards && passed > 1800), "from {before} to {after}: {change:?}");
    }
}

#[test]
fn c8_workspace_keeps_its_shards_if_both_thresholds_are_disabled() {
    let thresholds = Thresholds { samples: 0.0, series: 0.0, over: WINDOW, shards_min: 3, stores: 3, added_max: 1000 };
    for rate in [0, 9999] {
        assert_eq!(loads(8, rate, 7200).wanted_shards(&workspace(8), thresholds, seconds(7200)), None);
    }
}

#[test]
fn c8_series_that_have_moved_away_are_no_reason_to_grow() {
    let thresholds = Thresholds { samples: 0.0, series: 100.0, over: WINDOW, shards_min: 1, stores: 3, added_max: 1000 };
    let mut loads = Loads::default();
    for at in [0, 7200] {
        loads.note(&ShardLoad { active_series: Some(80), ..load(1, 0, 160) }, seconds(at), WINDOW);
    }
    assert_eq!(loads.wanted_shards(&workspace(1), thresholds, seconds(7200)), None);
}

#[test]
fn c8_workspace_that_began_small_grows_after_a_minute_of_load() {
    let thresholds = Thresholds { samples: 100.0, series: 1000.0, over: seconds(7200), shards_min: 3, stores: 3, added_max: 1000 };
    let wanted = |shards: u64, rate: u64, over: u64| loads(shards, rate, over).wanted_shards(&workspace(shards), thresholds, seconds(over));
    assert_eq!([wanted(1, 500, 60), wanted(1, 500, 50), wanted(3, 500, 60)], [Some(3), None, None]);
    assert_eq!(wanted(1, 99, 86_400), None, "below the thresholds it keeps its single shard");
    let mut idle_before = loads(1, 0, 86_400);
    idle_before.note(&load(1, 5_000 + 60 * 500, 10), seconds(86_460), WINDOW);
    assert_eq!(idle_before.wanted_shards(&workspace(1), thresholds, seconds(86_460)), Some(3));
    let single_node = Thresholds { shards_min: shards_min(&founded(&[""]), 1), ..thresholds };
    assert_eq!(loads(1, 500, 60).wanted_shards(&workspace(1), single_node, seconds(60)), None);
}

#[test]
fn c8_replicas_cost_what_their_shards_take_once_that_was_looked_at_for_long_enough() {
    let mut state = founded(&[""]);
    testing::workspace(&mut state, "w", 3);
    let mut loads = loads(2, 1000, 20);
    assert_eq!(loads.costs(&state, seconds(20)), None);
    let costs = loads.costs(&state, seconds(30)).unwrap();
    let work = |shard: u64| (costs[&shard].work * 100.0).round() / 100.0;
    assert_eq!((work(1), work(2), work(3)), (3.05, 3.05, 1.0), "a shard that nobody has counted has nothing to do");
    assert_eq!((costs[&1].bytes, costs[&3].bytes), (7, 0));
    // What was a while ago counts less and less.
    loads.note(&load(1, 25_000, 10), seconds(90), WINDOW);
    let work = |loads: &Loads, now| loads.costs(&state, seconds(now)).unwrap()[&1].work;
    assert!((1.3..1.6).contains(&work(&loads, 90)));
    loads.note(&load(1, 25_000, 10), seconds(3600), WINDOW);
    assert!(work(&loads, 3600) < 1.1);
}

#[test]
fn c8_refused_series_count_only_if_more_shards_could_admit_them() {
    let mut loads = Loads::default();
    for at in [0, 60] {
        loads.note(&ShardLoad { refused_series: u64::MAX, ..load(1, 0, 50) }, seconds(at), WINDOW);
    }
    let wanted = |stores, max_series| {
        let mut record = workspace(1);
        record.quotas.max_series = max_series;
        loads.wanted_shards(
            &record,
            Thresholds { samples: 0.0, series: 100.0, over: WINDOW, shards_min: 3, stores, added_max: 1000 },
            seconds(60),
        )
    };
    assert_eq!([wanted(1, None), wanted(3, None), wanted(6, None), wanted(6, Some(800))], [None, None, Some(30), Some(10)]);
}

proptest! {
    #[test]
    fn c8_a_migration_gets_its_shards_in_one_step(
        millions in 7u64..100,
        held_per_shard in 500_000u64..20_000_000,
        shards in 1u64..4,
        idle_s in 0u64..9000,
        ramp_s in 1u64..800,
    ) {
        let thresholds = Thresholds { samples: 0.0, series: 1e6, over: WINDOW, shards_min: 3, stores: 30, added_max: 1000 };
        let record = workspace(shards);
        let mut loads = Loads::default();
        let first = (0..idle_s + ramp_s + 90).step_by(10).find_map(|at| {
            let sent = millions * 1_000_000 * at.saturating_sub(idle_s).min(ramp_s) / ramp_s / shards;
            for shard in 1..=shards {
                let report = ShardLoad { refused_series: sent.saturating_sub(held_per_shard), ..load(shard, 0, sent.min(held_per_shard)) };
                loads.note(&report, seconds(at), WINDOW);
            }
            loads.wanted_shards(&record, thresholds, seconds(at))
        });
        prop_assert!(first.is_some_and(|count| (millions..=millions * 5 / 4 + 1).contains(&u64::from(count))), "{first:?}");
    }

    #[test]
    fn leaders_move_only_to_voters_and_the_most_loaded_store_never_gets_more(
        rates in prop::collection::vec(0u64..50_000, 1..12),
        places in prop::collection::vec((0usize..3, any::<bool>()), 12),
    ) {
        let mut state = founded(&["", "", "", ""]);
        let mut loads = Loads::default();
        for (shard, (rate, (first, is_lost))) in (1u64..).zip(rates.iter().zip(&places)) {
            let mut stores = [1u64, 2, 3];
            stores.rotate_left(*first);
            let replica = |(i, store): (usize, &u64)| ReplicaRecord {
                replica: shard * 10 + i as u64,
                store: *store,
                role: ReplicaRole::Voter,
                is_lost: *is_lost && i == 2,
            };
            let replicas = stores.iter().enumerate().map(replica).collect();
            state.shards.insert(shard, ShardRecord { shard, workspace: "w".into(), replicas, conf_ver: 1 });
            (0..60).for_each(|n| loads.note(&load(shard, n * 10 * rate, 1), seconds(n * 10), WINDOW));
        }
        let led = |state: &MetaState, loads: &Loads| {
            let mut led = BTreeMap::from([(1, 0.0), (2, 0.0), (3, 0.0)]);
            state.shards.values().for_each(|s| *led.entry(s.replicas[0].store).or_default() += loads.rate(s.shard));
            led.into_values().fold(0.0, f64::max)
        };
        let before = led(&state, &loads);
        let moves = loads.leader_moves(&state, |store| store != 4, seconds(600));
        prop_assert!(moves.len() <= MOVES_MAX);
        for (shard, store) in &moves {
            let record = state.shards.get_mut(shard).unwrap();
            let at = record.replicas.iter().position(|r| r.store == *store && !r.is_lost).unwrap();
            record.replicas.swap(0, at);
        }
        prop_assert!(led(&state, &loads) <= before);
        let again = loads.leader_moves(&state, |store| store != 4, seconds(601));
        prop_assert!(again.iter().all(|(shard, _)| !moves.iter().any(|(moved, _)| moved == shard)), "each cools down first");
    }
}
