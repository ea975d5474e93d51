//! The series that only one replica of a pair sends, while that replica is cut off and loses the election.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const PAIR: [&str; 2] = ["a", "b"];
const OPERATOR_PAIR: [&str; 2] = ["k8s-shard-1-0", "k8s-shard-1-1"];
/// The replicas have the names of the `instance` of series [`NAMED`] and the one after it.
const NAMED_PAIR: [&str; 2] = ["host-3", "host-4"];
const INTERVAL_S: i64 = 10;
/// The failover timeout and one scrape.
const RECOGNIZED_S: i64 = 40;
/// Both replicas send this series.
const BOTH: u32 = 0;
/// Only the first replica sends this series.
const STEADY: u32 = 1;
/// Only the first replica sends this series, and only for a time.
const BRIEF: u32 = 2;
/// Each replica sends one of two series from this one on.
const NAMED: u32 = 3;

/// Times are seconds after `T0`.
#[derive(Clone, Debug)]
struct Outage {
    replicas: [&'static str; 2],
    /// When each replica cannot send.
    cut_off_s: [Range<i64>; 2],
    /// Whether the first replica is down meanwhile, and so has no backlog.
    is_down: bool,
    brief_s: Range<i64>,
    /// How much later the second replica scrapes.
    offset_s: i64,
    rows_per_request: usize,
}

impl Outage {
    fn of_first(cut_off_s: Range<i64>) -> Self {
        Self { replicas: PAIR, cut_off_s: [cut_off_s, 0..0], is_down: false, brief_s: 0..0, offset_s: 1, rows_per_request: 60 }
    }

    /// Returns the rows that a replica scrapes in a second.
    fn scraped(&self, replica: usize, second: i64) -> Vec<(u32, Sample)> {
        let is_first = replica == 0;
        let is_down = is_first && self.is_down && self.cut_off_s[0].contains(&second);
        if is_down || second % INTERVAL_S != [0, self.offset_s][replica] {
            return Vec::new();
        }
        let numbers = [
            Some(BOTH),
            is_first.then_some(STEADY),
            (is_first && self.brief_s.contains(&second)).then_some(BRIEF),
            (self.replicas == NAMED_PAIR).then_some(NAMED + u32::from(!is_first)),
        ];
        let t = T0 + second * 1000;
        numbers.into_iter().flatten().map(|number| (number, counter(t, t))).collect()
    }

    /// Checks that no one-sided sample is lost, and that nothing counts twice.
    fn check(&self) {
        let mut workspace = HaWorkspace::new(RulesVersion::V7, &[]);
        workspace.apply_to_all(&entry::set_ha_keep_unmatched(true));
        let seconds = 0..self.cut_off_s[0].end + 80;
        let mut queues = [Vec::new(), Vec::new()];
        for second in seconds.clone() {
            let now_ms = T0 + second * 1000;
            if workspace.shards[0].wants_tick(now_ms) {
                workspace.apply_to_all(&entry::tick(now_ms));
            }
            for (replica, queue) in queues.iter_mut().enumerate() {
                queue.extend(self.scraped(replica, second));
                if !self.cut_off_s[replica].contains(&second) {
                    for rows in std::mem::take(queue).chunks(self.rows_per_request) {
                        workspace.write_rows(self.replicas[replica], now_ms, rows);
                    }
                }
            }
        }
        let stored_s = |number| -> Vec<i64> { workspace.samples(number).iter().map(|sample| (sample.timestamp_ms - T0) / 1000).collect() };
        for number in [STEADY, BRIEF] {
            let sent_s: Vec<i64> = seconds.clone().filter(|second| self.scraped(0, *second).iter().any(|row| row.0 == number)).collect();
            // After a restart, a series cannot be told from one with a long interval, and must be recognized as unmatched.
            let restart_s = self.cut_off_s[0].end;
            let is_due = |second: &i64| !self.is_down || !(restart_s..restart_s + RECOGNIZED_S).contains(second);
            let [due_stored_s, due_s] = [stored_s(number), sent_s].map(|all| all.into_iter().filter(is_due).collect::<Vec<_>>());
            assert_eq!(due_stored_s, due_s, "series {number} of {self:?}");
        }
        let senders: Vec<bool> = stored_s(BOTH).iter().map(|second| second % INTERVAL_S == 0).collect();
        assert!(senders.windows(2).filter(|pair| pair[0] != pair[1]).count() <= 1, "{:?} of {self:?}", stored_s(BOTH));
        let named_s = [NAMED, NAMED + 1].map(stored_s);
        assert!(named_s[1].first().is_none_or(|first| named_s[0].last() < Some(first)), "{named_s:?} of {self:?}");
    }
}

#[test]
fn c10_a_deposed_replica_continues_the_series_that_its_successor_lacks() {
    let outage = Outage::of_first(60..170);
    let outages = [
        Outage::of_first(50..140),
        Outage::of_first(60..115),
        Outage { rows_per_request: 4, ..outage.clone() },
        Outage { replicas: OPERATOR_PAIR, ..outage.clone() },
        Outage { replicas: NAMED_PAIR, ..outage },
        Outage { cut_off_s: [60..165, 60..150], ..Outage::of_first(0..0) },
        Outage { is_down: true, ..Outage::of_first(60..120) },
        Outage { brief_s: 110..160, ..Outage::of_first(80..190) },
    ];
    outages.iter().for_each(Outage::check);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 20, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn c10_a_failover_loses_no_sample_that_only_the_deposed_replica_has(
        replicas in prop::sample::select(vec![PAIR, OPERATOR_PAIR, NAMED_PAIR]),
        from_s in 30..60i64,
        length_s in prop_oneof![15..60i64, 60..200i64],
        is_down: bool,
        brief_after_s in 0..120i64,
        brief_length_s in 0..100i64,
        offset_s in 1..INTERVAL_S,
        rows_per_request in prop_oneof![1..8usize, 8..100usize],
    ) {
        let until_s = from_s + length_s;
        // A series is known to be one-sided once the successor has passed its first sample, or has had time to send it.
        let brief_from_s = from_s + brief_after_s;
        let brief_s = if brief_from_s + 40 <= until_s { brief_from_s..brief_from_s + brief_length_s } else { 0..0 };
        let is_down = is_down && length_s >= 60 && brief_s.is_empty();
        Outage { replicas, is_down, brief_s, offset_s, rows_per_request, ..Outage::of_first(from_s..until_s) }.check();
    }
}
