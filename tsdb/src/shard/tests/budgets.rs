//! Limits of active series (`invariants.md` C9).

use super::*;
use crate::cardinality::Cardinality;
use crate::entry::{Budget, Budgets, LabelSetBudget};
use crate::verdict::SeriesLimit;
use model::MatchOp;

fn budgets(version: u64, share: u64) -> Budgets {
    Budgets { version, active_ms: 2 * HOUR, series: Some(Budget { limit: 3 * share, share }), ..Budgets::default() }
}

fn rows(of: std::ops::Range<u32>, t: i64) -> Vec<(Labels, i64, f64)> {
    of.map(|n| (series(n), t, 1.0)).collect()
}

#[test]
fn c6_the_duplicates_of_a_scrape_do_not_count_as_refused() {
    let mut replica = Replica::new();
    replica.apply(entry::set_budgets(&budgets(1, 5)));
    replica.write(T0, 1, &rows(0..1, T0));
    for (batch_id, origin, refused) in [(2, Origin::Scrape, 0), (3, Origin::RemoteWrite, 1)] {
        let entry = replica.entry_by(origin, T0, batch_id, &encode_rows(&[(series(0), T0, 2.0)]));
        assert_eq!(ApplyResponse::decode(&replica.apply(entry)).unwrap().parts[0].rejected, [0, 0, 0, 1]);
        assert_eq!(replica.shard.usage().refused, [0, 0, 0, refused, 0, 0, 0]);
    }
}

#[test]
fn c6_the_late_stale_marker_of_a_scrape_leaves_no_hole_in_a_series_that_goes_on() {
    let (v3, v4) = (RulesVersion::V3, RulesVersion::V4);
    for (version, origin, stored) in [(v3, Origin::Scrape, 2), (v4, Origin::RemoteWrite, 2), (v4, Origin::Scrape, 1)] {
        let mut replica = Replica::new();
        replica.apply(entry::enable_version(version));
        replica.write(T0, 1, &[(series(0), T0 - 1000, 1.0), (series(1), T0 - 3000, 1.0)]);
        let markers = [0, 1].map(|n| (series(n), T0 - 2000, model::sample::stale_nan()));
        let entry = replica.entry_by(origin, T0, 2, &encode_rows(&markers));
        let verdict = ApplyResponse::decode(&replica.apply(entry)).unwrap().parts.remove(0);
        assert_eq!((verdict.accepted, verdict.unchanged), (stored, 2 - stored), "{version:?}, {origin:?}");
    }
}

#[test]
fn c9_new_series_end_at_the_share_and_those_that_exist_are_never_refused() {
    let mut replica = Replica::new();
    assert_eq!(replica.write(T0, 1, &rows(0..3, T0 - 1000)).accepted, 3);
    replica.apply(entry::set_budgets(&budgets(1, 5)));
    assert_eq!(replica.shard.usage().active, 0, "series count from their next sample on");
    let verdict = replica.write(T0, 2, &rows(0..9, T0 + 1000));
    let excess = verdict.excess.clone().unwrap();
    assert_eq!((verdict.accepted, excess.samples, &*excess.ordinals, verdict.first_error), (5, [4, 0, 0], &[5, 6, 7, 8][..], None));
    assert_eq!((excess.kind, excess.limit, excess.share), (SeriesLimit::Workspace, 15, 5));
    replica.apply(entry::set_budgets(&budgets(2, 1)));
    replica.apply(entry::set_budgets(&budgets(2, 100)));
    let verdict = replica.write(T0, 3, &rows(0..9, T0 + 2000));
    assert_eq!((verdict.accepted, verdict.excess.unwrap().total()), (5, 4), "less than there are takes nothing from them");
    let usage = replica.shard.usage();
    assert_eq!((usage.samples, usage.stored, usage.active), (13, 13, 5));
    assert_eq!(usage.refused, [0, 0, 0, 0, 8, 0, 0]);

    // Two hours later the idle ones are out, and others may come; who comes back is not refused.
    let later = T0 + 3 * HOUR;
    replica.write(later, 4, &rows(0..1, later));
    replica.apply(entry::set_budgets(&budgets(3, 2)));
    replica.apply(entry::evict_idle(later));
    let shard = &replica.shard;
    assert_eq!((shard.usage().active, shard.active_series(), shard.series_in_head()), (1, 1, 5), "whoever left the head");
    assert_eq!(replica.write(later, 5, &rows(20..23, later)).accepted, 1);
    assert_eq!(replica.write(later, 6, &rows(0..5, later + 1000)).accepted, 5);
    assert_eq!(replica.shard.usage().active, 6);
}

#[test]
fn c9_no_series_is_missed_where_budgets_come_before_the_map() {
    let mut replica = Replica::blank();
    replica.apply(entry::set_budgets(&budgets(1, 100)));
    replica.apply(one_generation());
    let verdict = replica.write(T0, 1, &[rows(0..3, T0 - HOUR), rows(3..4, T0 - 5 * HOUR / 2)].concat());
    assert_eq!((verdict.accepted, replica.shard.usage().active), (4, 4), "each counts at first");
    replica.apply(entry::evict_idle(T0));
    assert_eq!(replica.shard.usage().active, 3, "then those with a sample of the last two hours");
}

#[test]
fn c9_metrics_and_label_sets_have_limits_of_their_own() {
    let mut replica = Replica::new();
    let budget = |share| Some(Budget { limit: 10, share });
    let set = |name: &str, value: &str, budget| LabelSetBudget { matchers: vec![Matcher::equal(name, value)], budget };
    let named = [set("instance", "host-0", None), set("__name__", "up", budget(2))];
    let rest = LabelSetBudget { matchers: Vec::new(), budget: budget(4) };
    let label_sets = named.into_iter().chain([rest]).collect();
    let of_metrics = Budgets { version: 1, active_ms: HOUR, metric: budget(3), label_sets, ..Budgets::default() };
    replica.apply(entry::set_budgets(&of_metrics));
    // Three metrics in turn: two series of each, as many as the sets of labels let in.
    let verdict = replica.write(T0, 1, &rows(0..12, T0));
    let excess = verdict.excess.unwrap();
    assert_eq!((verdict.accepted, excess.samples), (6, [0, 0, 6]));
    assert_eq!(replica.shard.usage().label_sets, [1, 2, 4]);
    let used = replica.shard.budget_use().unwrap();
    assert_eq!((used.series, used.metrics.len()), (6, 0));
    assert_eq!(BudgetUse::decode(&used.encode()).unwrap(), used);
    let rest_unlimited = Budgets { version: 2, label_sets: Vec::new(), ..of_metrics };
    replica.apply(entry::set_budgets(&rest_unlimited));
    let verdict = replica.write(T0, 2, &rows(0..12, T0));
    assert_eq!((verdict.accepted, verdict.unchanged, verdict.excess.unwrap().samples), (3, 6, [0, 3, 0]));
    let used = replica.shard.budget_use().unwrap();
    assert_eq!(used.metrics.into_values().collect::<Vec<_>>(), [3, 3, 3], "all are near their limit");
}

#[test]
fn c8_series_that_a_generation_moves_leave_the_count_when_it_begins() {
    let mut replica = Replica::new();
    replica.apply(entry::set_budgets(&budgets(1, 1000)));
    replica.write(T0, 1, &rows(0..300, T0));
    // So soon that samples alone are no reason to count again.
    let from_ms = T0 + HOUR / 3;
    replica.apply(entry::fence(T0, &Generation { generation: 2, rev: 2, from_ms, shards: vec![SHARD, ShardId(8)] }));
    let leaving = replica.shard.leaving(HOUR);
    let moved = leaving[&ShardId(8)];
    assert!(leaving.len() == 2 && leaving[&SHARD] == 300 - moved && (50..250).contains(&moved), "{leaving:?}");
    replica.apply(entry::evict_idle(from_ms - 1));
    assert_eq!(replica.shard.usage().active, 300, "until then they are here");
    assert!(!replica.shard.wants_evict_idle(from_ms - 1) && replica.shard.wants_evict_idle(from_ms), "also where nobody writes any more");
    replica.write(from_ms, 2, &rows(0..300, from_ms));
    assert_eq!(replica.shard.usage().active, 300 - moved);
    assert!(!replica.shard.wants_evict_idle(from_ms));
    replica.apply(entry::tick(from_ms + HOUR + 1));
    assert!(replica.shard.leaving(HOUR).is_empty());
    let third = Generation { generation: 3, rev: 3, from_ms: from_ms + 2 * HOUR, shards: vec![SHARD, ShardId(8), ShardId(9)] };
    replica.apply(entry::fence(from_ms + HOUR + 1, &third));
    assert_eq!(replica.shard.leaving(HOUR).values().sum::<u64>(), 300 - moved, "what has left does not leave again");
}

#[test]
fn what_is_stored_goes_with_its_day_and_what_was_there_before_counts_for_the_first() {
    const DAY: i64 = 24 * HOUR;
    let mut replica = Replica::new();
    replica.write(T0, 1, &rows(0..2, T0));
    replica.apply(entry::set_budgets(&budgets(1, 100)));
    replica.write(T0 + DAY, 2, &rows(0..7, T0 + DAY));
    let usage = replica.shard.usage();
    assert_eq!((usage.samples, usage.stored), (9, 9));
    replica.apply(entry::set_limits(&Limits { version: 1, retention_ms: DAY, ..Limits::default() }));
    replica.apply(entry::drop_day(T0 + 2 * DAY, T0 + DAY));
    let usage = replica.restart().shard.usage();
    assert_eq!((usage.samples, usage.stored), (9, 7));
}

#[test]
fn what_was_stored_before_the_first_budgets_goes_with_its_newest_day_though_nothing_comes_any_more() {
    const DAY: i64 = 24 * HOUR;
    let mut replica = Replica::new();
    replica.write(T0, 1, &rows(0..2, T0));
    let now = T0 + 5 * DAY;
    replica.apply(entry::tick(now));
    replica.apply(entry::set_budgets(&budgets(1, 100)));
    assert_eq!(replica.shard.usage().stored, 2);
    replica.apply(entry::set_limits(&Limits { version: 1, retention_ms: DAY, ..Limits::default() }));
    replica.apply(entry::drop_day(now, T0 + DAY));
    assert_eq!(replica.shard.usage().stored, 0, "no part is left for which a later day would be dropped");
}

#[test]
fn c1_replicas_count_the_same_young_series_whichever_left_their_heads() {
    let mut replica = Replica::new();
    replica.write(T0, 1, &rows(0..1, T0));
    // The clock of a sender is ahead: the first series ended two hours before its newest sample, and not two hours before now.
    let now = T0 + 2 * HOUR;
    replica.write(now, 2, &rows(1..2, now + 300_000));
    replica.apply(entry::evict_idle(now));
    replica.shard.checkpoint().unwrap();
    replica.apply(entry::evict_idle(now));
    let full = replica.full_replay();
    assert_eq!((replica.shard.series_in_head(), full.shard.series_in_head()), (1, 2), "one has written a checkpoint");
    let counted = |replica: &Replica| {
        let told = replica.shard.cardinality_of(&[Vec::new()], now - 2 * HOUR, None, 10, 1, None);
        Cardinality::merge([told.as_slice()], 10).unwrap().series
    };
    assert_eq!((counted(&replica), counted(&full)), (1, 1));
    let range = TimeRange { after_ms: now - 2 * HOUR - 1, to_ms: i64::MAX };
    let sets = [vec![Matcher::equal("instance", "host-0")], vec![Matcher::equal("instance", "host-1")]];
    let listed = |replica: &Replica| replica.shard.read_view().series_sample(&sets, range, 10).unwrap();
    assert_eq!((listed(&replica), listed(&full)), ((vec![series(1)], 1), (vec![series(1)], 1)));
}

#[test]
fn c1_replicas_tell_the_same_young_series_whatever_was_deleted_of_them() {
    let mut replica = Replica::new();
    replica.write(T0, 1, &[rows(0..3, T0 - 1000), rows(1..2, T0)].concat());
    // All of the first, and the newest sample of the second.
    replica.apply(life::delete(T0 - 1000, T0, vec![Matcher::equal("instance", "host-0")]));
    replica.apply(life::delete(T0, T0, vec![Matcher::equal("instance", "host-1")]));
    replica.shard.checkpoint().unwrap();
    let listed = |replica: &Replica| replica.shard.read_view().series_sample(&[Vec::new()], TimeRange::ALL, 10).unwrap();
    let expected = (vec![series(0), series(1), series(2)], 3);
    assert_eq!((listed(&replica), listed(&replica.full_replay())), (expected.clone(), expected), "those that count as active");
}

#[test]
fn what_is_stored_goes_with_its_day_though_all_of_it_was_deleted() {
    const DAY: i64 = 24 * HOUR;
    let mut replica = Replica::new();
    replica.apply(entry::set_limits(&Limits { version: 1, retention_ms: DAY, ..Limits::default() }));
    replica.apply(entry::set_budgets(&budgets(1, 100)));
    replica.write(T0, 1, &rows(0..2, T0));
    replica.apply(life::delete(T0, T0, vec![Matcher::new("instance", MatchOp::Regex, ".+").unwrap()]));
    replica.shard.clean_tombstones(&AtomicBool::new(false)).unwrap();
    assert!(replica.shard.store().view().parts().is_empty());
    let mut replica = replica.restart();
    assert_eq!((replica.shard.usage().stored, replica.shard.wants_drop_day(T0 + DAY / 2)), (2, None));
    let now = T0 + 3 * DAY;
    let before = replica.shard.wants_drop_day(now).unwrap();
    replica.apply(entry::drop_day(now, before));
    assert_eq!((replica.shard.usage().stored, replica.shard.wants_drop_day(now)), (0, None));
}
