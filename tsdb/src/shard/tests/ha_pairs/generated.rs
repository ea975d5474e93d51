//! Three replicas that lag, restart and fail over across reshardings.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;

const REPLICAS: [&str; 3] = ["a", "b", "c"];
/// The scrapes of each replica with faults, and the healthy ones that follow.
const FAULTY_SCRAPES: usize = 48;
const CALM_SCRAPES: usize = 48;
/// All replicas send these with every scrape.
const COMMON: Range<u32> = 0..8;
/// All replicas send these with every eighth scrape.
const RARE: Range<u32> = 8..10;
/// Replica `a` does not send these.
const SHARED: Range<u32> = 10..12;
/// Each replica sends one of these.
const OWN: Range<u32> = 12..15;

#[derive(Clone, Copy, Debug)]
enum Condition {
    Healthy,
    Down,
    /// Its samples arrive this many seconds late.
    Lagging(i64),
}

#[derive(Clone, Debug)]
struct Sender {
    offset_ms: i64,
    /// Each lasts four scrapes.
    conditions: Vec<Condition>,
    /// How long each scrape takes.
    durations_ms: Vec<i64>,
}

struct Request {
    arrival_ms: i64,
    replica: usize,
    numbers: Vec<u32>,
    sample: Sample,
}

fn sender() -> impl Strategy<Value = Sender> {
    let condition = prop_oneof![3 => Just(Condition::Healthy), 2 => Just(Condition::Down), 3 => (20i64..150).prop_map(Condition::Lagging)];
    let duration_ms = prop_oneof![Just(0), 0..SCRAPE];
    (0..SCRAPE / 3, vec(condition, FAULTY_SCRAPES / 4), vec(duration_ms, FAULTY_SCRAPES))
        .prop_map(|(third, conditions, durations_ms)| Sender { offset_ms: 3 * third, conditions, durations_ms })
}

/// Every value is the time at which it was read. The timestamp modulo 3 names the replica.
fn requests_of(replica: usize, sender: &Sender) -> Vec<Request> {
    let mut requests = Vec::new();
    let mut arrival_ms = 0;
    for n in 0..FAULTY_SCRAPES + CALM_SCRAPES {
        let timestamp_ms = T0 + n as i64 * SCRAPE + sender.offset_ms + replica as i64;
        let read_ms = timestamp_ms + sender.durations_ms.get(n).copied().unwrap_or(0);
        let lag_ms = match sender.conditions.get(n / 4) {
            Some(Condition::Down) => continue,
            Some(Condition::Lagging(seconds)) => seconds * 1000,
            Some(Condition::Healthy) | None => 0,
        };
        arrival_ms = (arrival_ms + 1).max(read_ms + lag_ms);
        let numbers = COMMON.chain([OWN.start + replica as u32]).collect();
        requests.push(Request { arrival_ms, replica, numbers, sample: counter(timestamp_ms, read_ms) });
        let numbers = RARE.filter(|_| n % 8 == 0).chain(SHARED.filter(|_| replica > 0)).collect();
        requests.push(Request { arrival_ms, replica, numbers, sample: counter(timestamp_ms, timestamp_ms) });
    }
    requests
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 100, ..ProptestConfig::default() })]

    #[test]
    fn c10_no_counter_falls_and_no_series_is_missing_without_a_report(
        senders in vec(sender(), 3),
        keeps_unmatched: bool,
        grown_ms in 60_000..300_000i64,
        changed_ms in 420_000..660_000i64,
        shards in vec(1u64..=4, 2),
        checkpoint_at in 0usize..400,
    ) {
        let reshards = [Reshard { from_ms: T0 + grown_ms, shards: shards[0] }, Reshard { from_ms: T0 + changed_ms, shards: shards[1] }];
        let mut workspace = HaWorkspace::new(RulesVersion::NEWEST, &reshards);
        workspace.apply_to_all(&entry::set_ha_keep_unmatched(keeps_unmatched));
        let mut requests: Vec<Request> = senders.iter().enumerate().flat_map(|(replica, sender)| requests_of(replica, sender)).collect();
        requests.sort_by_key(|request| request.arrival_ms);
        for (at, Request { arrival_ms, replica, numbers, sample }) in requests.into_iter().enumerate() {
            workspace.write(REPLICAS[replica], arrival_ms, numbers, sample);
            workspace.follow_first_shard(REPLICAS[replica], arrival_ms);
            if at == checkpoint_at {
                workspace.restore_from_checkpoints();
            }
        }

        let since_ms = T0 + (FAULTY_SCRAPES + CALM_SCRAPES - 8) as i64 * SCRAPE;
        let mut missing = BTreeSet::new();
        let mut common_senders = BTreeSet::new();
        for number in 0..OWN.end {
            let samples = workspace.samples(number);
            prop_assert_eq!(first_fall(&samples), None, "series {}", number);
            let recent: Vec<i64> = samples.iter().map(|sample| sample.timestamp_ms).filter(|t| *t >= since_ms).collect();
            if recent.is_empty() {
                missing.insert(series(number).to_string());
            } else {
                prop_assert_eq!(recent.len(), if RARE.contains(&number) { 1 } else { 8 }, "series {}", number);
            }
            common_senders.extend(recent.iter().filter(|_| COMMON.contains(&number)).map(|t| t % 3));
        }
        prop_assert_eq!(common_senders.len(), 1, "all shards follow one replica");
        prop_assert_eq!(missing.is_empty(), keeps_unmatched);
        prop_assert_eq!(workspace.unmatched_count(), missing.len() as u64);
        prop_assert_eq!(workspace.examples().into_iter().map(|example| example.series).collect::<BTreeSet<_>>(), missing);
    }

    /// While the faults last, each request reaches only some series, so the shards elect and fail over at different times.
    #[test]
    fn c10_shards_that_have_elected_different_replicas_soon_agree_and_leave_no_gap(
        reached in vec([any::<u32>(), any::<u32>()], 1..20),
        checkpoint_at in 0..24i64,
    ) {
        let mut workspace = HaWorkspace::new(RulesVersion::NEWEST, &[Reshard { from_ms: T0 - 4 * HOUR, shards: 4 }]);
        let (calm_from, all) = (reached.len() as i64, 0..32u32);
        for (n, masks) in (0..).zip(reached.into_iter().chain([[u32::MAX; 2]; 12])) {
            for (replica, mask) in masks.into_iter().enumerate() {
                let now_ms = T0 + n * SCRAPE + 3001 * replica as i64;
                let numbers = all.clone().filter(|number| mask == u32::MAX || (mask >> number & 1 == 1 && mask % 8 == number % 8));
                workspace.write(REPLICAS[replica], now_ms, numbers, counter(now_ms, now_ms));
                workspace.follow_first_shard(REPLICAS[replica], now_ms);
            }
            if n == checkpoint_at {
                workspace.restore_from_checkpoints();
            }
        }
        let mut senders = BTreeSet::new();
        for samples in all.map(|number| workspace.samples(number)) {
            let calm: Vec<i64> = samples.iter().map(|sample| sample.timestamp_ms - T0).filter(|t| *t >= calm_from * SCRAPE).collect();
            prop_assert!(calm.len() >= 11 && first_fall(&samples).is_none(), "{calm:?}");
            senders.extend(calm.iter().filter(|t| **t >= (calm_from + 2) * SCRAPE).map(|t| t % SCRAPE));
        }
        prop_assert_eq!(senders.len(), 1);
    }
}
