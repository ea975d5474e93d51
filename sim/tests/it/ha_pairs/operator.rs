//! Shards of the Prometheus Operator that share one `cluster`, and whose replicas start and fail in any order.

use super::{Duration, NO_USAGE_TRACKING, Node, Range, SCRAPE_MS, Series, deliver, join_all, scenario, wait_level};

const ROUNDS: i64 = 56;
/// The scrapes that a change of the replica can cost, at the longest default failover timeout.
const FAILOVER_ROUNDS: i64 = 8;
/// The further scrapes until a series that the new replica lacks is found unmatched.
const UNMATCHED_ROUNDS: i64 = 4;
/// `plain` names no replica, `own` names its sender, and `first` names the first replica of its shard, whichever sends it.
const TARGETS: [&str; 3] = ["plain", "own", "first"];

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

    fn pod(&self, ordinal: u64) -> String {
        if self.shard == 0 { format!("prometheus-k8s-{ordinal}") } else { format!("prometheus-k8s-shard-{}-{ordinal}", self.shard) }
    }
}

#[derive(Debug)]
struct Installation {
    cluster: String,
    first_ms: i64,
    shards: u64,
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
        Self { cluster, first_ms: node.cluster.now_ms(), shards, second_label, replicas }
    }

    async fn send(&self, node: Node<'_>, replica: &Replica) {
        let (own, first) = (replica.pod(replica.ordinal), replica.pod(0));
        for round in (0..ROUNDS).filter(|round| replica.is_up(*round)) {
            let time_ms = self.first_ms + round * SCRAPE_MS;
            node.cluster.sleep(Duration::from_millis((time_ms + replica.delay_ms - node.cluster.now_ms()).max(0).unsigned_abs())).await;
            let one = |(target, pod): (&str, &str)| {
                let instance = format!("{target}:{}", replica.shard);
                let mut labels = vec![("cluster", &*self.cluster), ("__replica__", &*own), ("instance", &*instance), ("pod", pod)];
                labels.extend(self.second_label.map(|label| (label, &*own)));
                Series::new("up", &labels, &[(time_ms, 1.0)])
            };
            deliver(node, &TARGETS.into_iter().zip(["db", &*own, &*first]).map(one).collect::<Vec<_>>()).await;
        }
    }

    /// Whether a scrape may be missing. A series without a replica's name shares its election with the other shards.
    fn may_lack(&self, shard: u64, target: &str, round: i64) -> bool {
        let is_shared = target == "plain" && self.second_label != Some("replica");
        let rounds = FAILOVER_ROUNDS + if is_shared { UNMATCHED_ROUNDS } else { 0 };
        let is_recent = |event: i64| (event..event + rounds).contains(&round);
        let has_changed = |one: &Replica| {
            let has_failed = !one.down.is_empty() && is_recent(one.down.start);
            if is_shared { has_failed || is_recent(one.start) || is_recent(one.down.end) } else { has_failed && one.shard == shard }
        };
        !self.replicas.iter().any(|one| one.shard == shard && one.is_up(round)) || self.replicas.iter().any(has_changed)
    }

    /// Returns the rounds in which a target counts twice or lacks a scrape, with their counts.
    async fn wrong_rounds(&self, node: Node<'_>, shard: u64, target: &str) -> Vec<(i64, usize)> {
        let query = format!("up{{cluster='{}',instance='{target}:{shard}'}}[1h]", self.cluster);
        let body = node.query("default", &query, node.cluster.now_ms()).await.assert_status(200).json();
        let points = body["data"]["result"].as_array().unwrap().iter().flat_map(|series| series["values"].as_array().unwrap());
        let rounds: Vec<i64> =
            points.map(|point| ((point[0].as_f64().unwrap() * 1000.0).round() as i64 - self.first_ms) / SCRAPE_MS).collect();
        let counts = (0..ROUNDS).map(|round| (round, rounds.iter().filter(|stored| **stored == round).count()));
        counts.filter(|(round, count)| *count > 1 || (*count == 0 && !self.may_lack(shard, target, *round))).collect()
    }
}

fn assert_every_target_counts_once(storage_shards: u32) {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING, &format!("--cluster.initial-shards={storage_shards}")]).await;
        wait_level(&[node]).await;
        let all: Vec<_> = (0..18).map(|number| Installation::generate(node, number)).collect();
        join_all(all.iter().flat_map(|one| one.replicas.iter().map(move |replica| one.send(node, replica)))).await;
        let mut wrong = Vec::new();
        for one in &all {
            for (shard, target) in (0..one.shards).flat_map(|shard| TARGETS.map(|target| (shard, target))) {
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
