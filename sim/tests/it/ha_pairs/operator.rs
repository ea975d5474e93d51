//! Pairs with names of any shape, and shards of the Prometheus Operator, whose replicas start and fail in any order.
//!
//! The model: a target has one sample of each scrape, except while its own pair fails over.

use super::{Duration, NO_USAGE_TRACKING, Node, Range, SCRAPE_MS, Series, deliver, join_all, scenario, stored_times, wait_level};

const ROUNDS: i64 = 56;
/// The scrapes that a change of the replica can cost, at the longest default failover timeout.
const FAILOVER_ROUNDS: i64 = 8;
/// The replicas of the first shard, or of a plain pair.
const NAMES: [[&str; 2]; 4] =
    [["prometheus-k8s-0", "prometheus-k8s-1"], ["a", "b"], ["prometheus-k8s-0", "b"], ["prometheus-old", "prom-agent-new-1"]];

/// What the label `pod` of a target is.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Pod {
    /// The name of its sender.
    Own,
    /// The first replica of the sender's pair.
    First,
    Fixed(&'static str),
}

#[derive(Clone, Copy, Debug)]
struct Target {
    pod: Pod,
    /// Whether all shards send it, as they do the result of a rule.
    is_shared: bool,
    /// It is scraped in one of this many rounds.
    period: i64,
}

const TARGETS: [Target; 9] = [
    Target { pod: Pod::Fixed("db"), is_shared: false, period: 1 },
    Target { pod: Pod::Own, is_shared: false, period: 1 },
    Target { pod: Pod::First, is_shared: false, period: 1 },
    Target { pod: Pod::Fixed("prometheus-k8s-0"), is_shared: false, period: 1 },
    Target { pod: Pod::Fixed("prometheus-k8s-shard-1-0"), is_shared: false, period: 1 },
    Target { pod: Pod::Fixed("db"), is_shared: true, period: 1 },
    Target { pod: Pod::Fixed("db"), is_shared: true, period: 12 },
    Target { pod: Pod::Fixed("prometheus-k8s-0"), is_shared: true, period: 1 },
    Target { pod: Pod::Fixed("prometheus-k8s-shard-1-0"), is_shared: true, period: 1 },
];

#[derive(Debug)]
struct Replica {
    shard: u64,
    ordinal: u64,
    /// When its scrapes are sent, within a round.
    delay_ms: i64,
    start: i64,
    down: Range<i64>,
}

impl Replica {
    fn is_up(&self, round: i64) -> bool {
        round >= self.start && !self.down.contains(&round)
    }
}

#[derive(Debug)]
struct Installation {
    cluster: String,
    first_ms: i64,
    shards: u64,
    names: [&'static str; 2],
    /// An external label that repeats the name of the replica.
    second_label: Option<&'static str>,
    replicas: Vec<Replica>,
}

impl Installation {
    fn generate(node: Node<'_>, number: usize) -> Self {
        let cluster = number.to_string();
        let mut random = node.cluster.random(&cluster);
        let (shards, mut replicas) = (random.within(1..=3), Vec::new());
        for shard in 0..shards {
            for ordinal in 0..random.within(1..=2) {
                let from = random.within(12..=28).cast_signed();
                let length = *random.pick(&[0, 1, 4, 10, ROUNDS]).unwrap();
                let (delay_ms, start) = (random.within(0..=4000).cast_signed(), random.within(0..=4).cast_signed());
                replicas.push(Replica { shard, ordinal, delay_ms, start, down: from..from + length });
            }
        }
        let second_label = [None, Some("prometheus_replica"), Some("replica")][number % 3];
        Self { cluster, first_ms: node.cluster.now_ms(), shards, names: NAMES[number % NAMES.len()], second_label, replicas }
    }

    fn name(&self, shard: u64, ordinal: u64) -> String {
        if shard == 0 { self.names[ordinal as usize].into() } else { format!("prometheus-k8s-shard-{shard}-{ordinal}") }
    }

    /// The label `instance` of a target. With a second label, each shard has its own series of a shared one.
    fn instance(&self, shard: u64, target: usize) -> String {
        if self.is_shared(target) { target.to_string() } else { format!("{target}:{shard}") }
    }

    fn is_shared(&self, target: usize) -> bool {
        TARGETS[target].is_shared && self.second_label.is_none()
    }

    async fn send(&self, node: Node<'_>, replica: &Replica) {
        let [own, first] = [replica.ordinal, 0].map(|ordinal| self.name(replica.shard, ordinal));
        for round in (0..ROUNDS).filter(|round| replica.is_up(*round)) {
            let time_ms = self.first_ms + round * SCRAPE_MS + replica.delay_ms;
            node.cluster.sleep(Duration::from_millis((time_ms - node.cluster.now_ms()).max(0).unsigned_abs())).await;
            let one = |target: usize| {
                let pod = match TARGETS[target].pod {
                    Pod::Own => &*own,
                    Pod::First => &*first,
                    Pod::Fixed(pod) => pod,
                };
                let instance = self.instance(replica.shard, target);
                let mut labels = vec![("cluster", &*self.cluster), ("__replica__", &*own), ("instance", &*instance), ("pod", pod)];
                labels.extend(self.second_label.map(|label| (label, &*own)));
                Series::new("up", &labels, &[(time_ms, 1.0)])
            };
            let due = (0..TARGETS.len()).filter(|target| round % TARGETS[*target].period == 0);
            deliver(node, &due.map(one).collect::<Vec<_>>()).await;
        }
    }

    /// Returns the rounds in which a target counts twice or lacks a scrape, with their counts.
    async fn wrong_rounds(&self, node: Node<'_>, shard: u64, target: usize) -> Vec<(i64, usize)> {
        let query = format!("up{{cluster='{}',instance='{}'}}[1h]", self.cluster, self.instance(shard, target));
        let rounds: Vec<i64> = stored_times(node, &query).await.iter().map(|t| (t - self.first_ms) / SCRAPE_MS).collect();
        let (is_shared, period) = (self.is_shared(target), TARGETS[target].period);
        let senders = || self.replicas.iter().filter(|one| is_shared || one.shard == shard);
        // Another shard waits for as long as the interval of the series may be.
        let failover_rounds = if is_shared { FAILOVER_ROUNDS + 2 * period } else { FAILOVER_ROUNDS };
        let may_lack = |round: i64| {
            let has_failed = |one: &Replica| !one.down.is_empty() && (one.down.start..one.down.start + failover_rounds).contains(&round);
            !senders().any(|one| one.is_up(round)) || senders().any(has_failed)
        };
        // A shared series passes to a further shard in the round in which that begins or returns.
        let may_pass = |round: i64| {
            let has_begun = |from: i64| (from..from + failover_rounds).contains(&round);
            let has_changed = |one: &Replica| {
                (one.start..one.start + period).contains(&round)
                    || (!one.down.is_empty() && [one.down.start, one.down.end].into_iter().any(has_begun))
            };
            is_shared && senders().any(|one| one.shard > 0 && has_changed(one))
        };
        let counts = (0..ROUNDS).filter(|round| round % period == 0).map(|round| (round, rounds.iter().filter(|r| **r == round).count()));
        let is_right = |round, count| count == 1 || (count == 0 && may_lack(round)) || (count == 2 && may_pass(round));
        let mut wrong: Vec<_> = counts.clone().filter(|(round, count)| !is_right(*round, *count)).collect();
        // It passes once for each such event, and does not alternate.
        let doubled: Vec<_> = counts.filter(|(_, count)| *count == 2).collect();
        wrong.extend(doubled.windows(2).filter(|pair| pair[1].0 == pair[0].0 + 1).map(|pair| pair[1]));
        wrong
    }
}

fn assert_every_target_counts_once(storage_shards: u32) {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING, &format!("--cluster.initial-shards={storage_shards}")]).await;
        wait_level(&[node]).await;
        let all: Vec<_> = (0..12).map(|number| Installation::generate(node, number)).collect();
        join_all(all.iter().flat_map(|one| one.replicas.iter().map(move |replica| one.send(node, replica)))).await;
        let mut wrong = Vec::new();
        for one in &all {
            for (shard, target) in (0..one.shards).flat_map(|shard| (0..TARGETS.len()).map(move |target| (shard, target))) {
                let rounds = one.wrong_rounds(node, shard, target).await;
                wrong.extend((!rounds.is_empty()).then(|| format!("{target}:{shard} has {rounds:?} in {one:?}")));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}

#[test]
fn c10_every_target_of_generated_operator_shards_counts_once_in_one_shard() {
    assert_every_target_counts_once(1);
}

#[test]
fn c10_every_target_of_generated_operator_shards_counts_once_in_four_shards() {
    assert_every_target_counts_once(4);
}

/// Each pair has one target, so most storage shards hear one pair only. One pair has a slow target too.
#[test]
fn c10_unrelated_pairs_in_one_cluster_lose_only_their_first_scrapes() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING, "--cluster.initial-shards=4"]).await;
        wait_level(&[node]).await;
        let first_ms = cluster.now_ms();
        let names: Vec<_> = (0..10).map(|number| number.to_string()).collect();
        let pairs = || names.iter().flat_map(|name| ["x", "y"].map(|pair| [name.as_str(), pair]));
        let send = async |name: &str, pair: &str, ordinal: i64| {
            let replica = format!("{pair}{ordinal}");
            for round in 0..ROUNDS {
                let time_ms = first_ms + round * SCRAPE_MS + 1000 * ordinal;
                cluster.sleep(Duration::from_millis((time_ms - cluster.now_ms()).max(0).unsigned_abs())).await;
                let labels = [("cluster", name), ("__replica__", &*replica), ("instance", pair)];
                let metrics = if pair == "x" && round % 10 == 0 { &["up", "slow"][..] } else { &["up"] };
                deliver(node, &metrics.iter().map(|metric| Series::new(metric, &labels, &[(time_ms, 1.0)])).collect::<Vec<_>>()).await;
            }
        };
        join_all(pairs().flat_map(|[name, pair]| [0, 1].map(|ordinal| send(name, pair, ordinal)))).await;
        for [name, pair] in pairs() {
            let times_ms = stored_times(node, &format!("up{{cluster='{name}',instance='{pair}'}}[1h]")).await;
            let rounds: Vec<i64> =
                times_ms.iter().map(|t| (t - first_ms) / SCRAPE_MS).filter(|round| *round >= 2 * FAILOVER_ROUNDS).collect();
            assert_eq!(rounds, (2 * FAILOVER_ROUNDS..ROUNDS).collect::<Vec<_>>(), "pair {pair} of cluster {name}");
        }
    });
}
