//! A rule reads every scrape that was answered before its slot, as it does in Prometheus.

use super::{TARGETS, Targets, slots};
use crate::support::call;
use sim::scenario::{self, Node};
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL_MS: i64 = 1_000;
/// The slowest target answers after 30 ms, and the clocks of the nodes differ a little.
const ANSWERED_MS: i64 = 35;
const GROUPS: i64 = 6;

/// Defines groups that record the time of the newest scrape of each target. Their slots drift through the interval of the scrapes.
async fn record_newest_scrapes(node: Node<'_>) {
    let group = |n: i64| {
        let rule = format!("{{record: newest_{n}, expr: 'round(timestamp(up) * 1000)'}}");
        format!("- {{name: g{n}, interval: {}ms, rules: [{rule}]}}\n", INTERVAL_MS + 7 + 6 * n)
    };
    let groups: String = (0..GROUPS).map(group).collect();
    call(node, "PUT", "/config/v1/rules/main", &format!("groups:\n{groups}")).await.assert_status(202);
}

#[test]
fn i31_a_rule_reads_every_scrape_that_was_answered_before_its_slot() {
    scenario::run(async |cluster| {
        let (_targets, [node, _, _]) = Targets::start(cluster, INTERVAL_MS, &[]).await;
        record_newest_scrapes(node).await;
        cluster.sleep(Duration::from_secs(20)).await;

        let until_ms = cluster.now_ms() - INTERVAL_MS;
        let scrapes = slots(node, "up", until_ms).await;
        let mut checked_by_age_ms = BTreeMap::<i64, usize>::new();
        for group in 0..GROUPS {
            let recorded = slots(node, &format!("newest_{group}"), until_ms).await;
            assert_eq!(recorded.len(), TARGETS);
            for (target, evaluations) in recorded {
                for (slot_ms, read_ms) in evaluations {
                    let (answered_ms, _) = scrapes[&target].range(..=slot_ms - ANSWERED_MS).next_back().unwrap();
                    assert!(
                        read_ms.cast_signed() >= *answered_ms,
                        "the slot {slot_ms} read {read_ms} of target {target}, not {answered_ms}"
                    );
                    *checked_by_age_ms.entry(slot_ms - answered_ms).or_default() += 1;
                }
            }
        }
        assert!(checked_by_age_ms.range(..50).next().is_some(), "no slot came while a scrape waited: {checked_by_age_ms:?}");
    });
}
