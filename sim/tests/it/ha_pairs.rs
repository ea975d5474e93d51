//! HA replicas and the time of their shards.

mod late_backlogs;
mod operator;

use crate::support::{NO_USAGE_TRACKING, TIMEOUT, create_workspace, list, placement, value, wait_level, write};
use futures::future::join_all;
use sim::scenario::{self, Node, Series};
use std::ops::Range;
use std::time::Duration;

const SCRAPE: Duration = Duration::from_secs(15);
const SCRAPE_MS: i64 = 15_000;
const ONE_SHARD: &str = "--cluster.initial-shards=1";

/// Writes the samples of a counter of milliseconds, and returns the status.
async fn send(node: Node<'_>, replica: &str, times_ms: impl IntoIterator<Item = i64>) -> u16 {
    let samples: Vec<_> = times_ms.into_iter().map(|time_ms| (time_ms, time_ms as f64)).collect();
    write(node, "default", &[Series::new("work_total", &[("cluster", "eu"), ("__replica__", replica)], &samples)]).await.status
}

/// The times of the scrapes from `first_ms` until now.
fn scrapes_since(node: Node<'_>, first_ms: i64) -> impl Iterator<Item = i64> {
    (first_ms..=node.cluster.now_ms()).step_by(SCRAPE_MS as usize)
}

/// Returns the timestamps of all series that a range selector finds.
async fn stored_times(node: Node<'_>, query: &str) -> Vec<i64> {
    let body = node.query("default", query, node.cluster.now_ms()).await.assert_status(200).json();
    let points = body["data"]["result"].as_array().unwrap().iter().flat_map(|series| series["values"].as_array().unwrap());
    points.map(|point| (point[0].as_f64().unwrap() * 1000.0).round() as i64).collect()
}

/// Checks that the counter has no reset, and no gap of more than one scrape interval from `first_ms` until now.
async fn assert_complete(node: Node<'_>, first_ms: i64) {
    let now_ms = node.cluster.now_ms();
    let times_ms = stored_times(node, "work_total[1h]").await;
    let times_ms: Vec<i64> = [first_ms].into_iter().chain(times_ms).chain([now_ms]).collect();
    assert!(times_ms.windows(2).all(|pair| pair[1] - pair[0] <= SCRAPE_MS + 1000), "{times_ms:?}");
    assert_eq!(value(node, "default", "resets(work_total[1h])", now_ms).await, 0.0);
}

/// Lets both replicas write twice, and then stops all nodes for two minutes. Returns the time of the first scrape.
async fn outage(nodes: &[Node<'_>]) -> i64 {
    let cluster = nodes[0].cluster;
    wait_level(nodes).await;
    let first_ms = cluster.now_ms();
    for time_ms in [first_ms, first_ms + SCRAPE_MS] {
        cluster.sleep(Duration::from_millis((time_ms - cluster.now_ms()).max(0).unsigned_abs())).await;
        assert_eq!([send(nodes[0], "a", [time_ms]).await, send(nodes[0], "b", [time_ms + 1]).await], [204, 202]);
    }
    nodes.iter().for_each(|node| node.kill());
    cluster.sleep(8 * SCRAPE).await;
    join_all(nodes.iter().map(|node| node.restart())).await;
    first_ms
}

#[test]
fn c10_a_restarted_standby_that_returns_first_from_an_outage_leaves_no_gap() {
    scenario::run(async |cluster| {
        let nodes @ [node, ..] = cluster.start::<3>(&[NO_USAGE_TRACKING, ONE_SHARD]).await;
        let first_ms = outage(&nodes).await;
        assert_eq!(send(node, "b", [cluster.now_ms()]).await, 202);
        cluster.sleep(Duration::from_secs(5)).await;
        assert_eq!(send(node, "a", scrapes_since(node, first_ms + 2 * SCRAPE_MS)).await, 204);
        assert_complete(node, first_ms).await;
    });
}

#[test]
fn c10_the_backlog_of_the_standby_is_stored_soon_if_the_elected_replica_dies_in_an_outage() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING, ONE_SHARD]).await;
        let first_ms = outage(&[node]).await;
        let ready_ms = cluster.now_ms();
        assert_eq!(send(node, "b", scrapes_since(node, first_ms + 2 * SCRAPE_MS + 1)).await, 204);
        assert!(cluster.now_ms() - ready_ms <= 18_000, "{} ms", cluster.now_ms() - ready_ms);
        assert!(node.metric(r#"flotilla_ha_postponed_writes_total{workspace="default"}"#).await > Some(0.0));
        assert_eq!(send(node, "b", scrapes_since(node, first_ms + 2 * SCRAPE_MS + 1)).await, 204);
        assert_complete(node, first_ms).await;
    });
}

#[test]
fn c10_a_current_standby_replaces_a_replica_that_is_371_s_behind_and_leaves_no_gap() {
    const LAG_MS: i64 = 371_000;
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING, ONE_SHARD]).await;
        wait_level(&[node]).await;
        let first_ms = cluster.now_ms() - LAG_MS;
        let mut statuses = Vec::new();
        for round in 0..5 {
            assert_eq!(send(node, "a", [first_ms + round * SCRAPE_MS]).await, 204);
            statuses.push(send(node, "b", [cluster.now_ms()]).await);
            cluster.sleep(SCRAPE).await;
        }
        assert_eq!(statuses[2..], [204; 3], "{statuses:?}");
        assert_eq!(send(node, "a", scrapes_since(node, first_ms + 5 * SCRAPE_MS)).await, 204);
        assert_eq!(send(node, "a", [cluster.now_ms()]).await, 202);
        assert_complete(node, first_ms).await;
    });
}

/// Nodes confirm the time once a minute, so the workspaces begin at different distances from a confirmation.
#[test]
fn c10_a_standby_does_not_take_over_from_a_healthy_replica_in_a_new_workspace() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING]).await;
        let mut workspaces = Vec::new();
        for round in 0..40 {
            if round % 7 == 0 && round <= 21 {
                workspaces.push(create_workspace(node).await);
            }
            let senders = [("elected", 204), ("standby", 202)];
            for (replica, status) in &senders[usize::from(round % 7 != 0)..] {
                let series = [Series::new("up", &[("cluster", "eu"), ("__replica__", replica)], &[(cluster.now_ms(), 1.0)])];
                for workspace in &workspaces {
                    write(node, workspace, &series).await.assert_status(*status);
                }
            }
            cluster.sleep(Duration::from_secs(2)).await;
        }
    });
}

/// Longer than a standby may be ahead, so that no scrape falls into the gap of a failover.
const NAMED_SCRAPE_MS: i64 = 90_000;

/// A pair whose replicas the label `pod` names. Both return at once with a backlog, and then go on for some minutes.
#[derive(Debug)]
struct NamedPair {
    cluster: String,
    first_ms: i64,
    scrapes: i64,
    targets: usize,
    /// The targets in one request.
    queue_targets: usize,
    /// The scrapes that each replica lacks, because it has restarted or died.
    lacking: [Range<i64>; 2],
}

impl NamedPair {
    fn generate(node: Node<'_>, number: usize) -> Self {
        let cluster = number.to_string();
        let mut random = node.cluster.random(&cluster);
        let most = *random.pick(&[0, 20, 100, 250]).unwrap();
        let backlog = random.within(0..=most);
        let (scrapes, mut lacking) = (backlog.cast_signed() + 4, [0..0, 0..0]);
        if backlog >= 12 && random.chance(70) {
            let from = if random.chance(20) { 0 } else { random.within(0..=backlog - 12) };
            let to = if random.chance(50) { scrapes } else { random.within(from + 4..=backlog).cast_signed() };
            lacking[usize::from(random.chance(50))] = from.cast_signed()..to;
        }
        Self {
            cluster,
            first_ms: node.cluster.now_ms() - backlog.cast_signed() * NAMED_SCRAPE_MS,
            scrapes,
            targets: *random.pick(&[1, 1, 2, 3, 12]).unwrap(),
            queue_targets: *random.pick(&[2, 12]).unwrap(),
            lacking,
        }
    }

    fn time_ms(&self, scrape: i64) -> i64 {
        self.first_ms + scrape * NAMED_SCRAPE_MS
    }

    /// Sends in time order, and repeats a request until it is accepted.
    async fn send(&self, node: Node<'_>, replica: usize) {
        let (pod, lacking) = (format!("prometheus-{replica}"), &self.lacking[replica]);
        let mut random = node.cluster.random(&format!("{} {pod}", self.cluster));
        for Range { mut start, end } in [0..lacking.start, lacking.end..self.scrapes] {
            while start < end {
                let pause_ms = if random.chance(50) { 0 } else { random.within(0..=1500) };
                let due_ms = (self.time_ms(start) - node.cluster.now_ms()).max(0).unsigned_abs();
                node.cluster.sleep(Duration::from_millis(due_ms + pause_ms)).await;
                let times_ms = (start..end).take(random.within(1..=40) as usize).map(|scrape| self.time_ms(scrape));
                let samples: Vec<_> = times_ms.filter(|t| *t <= node.cluster.now_ms()).map(|t| (t, 1.0)).collect();
                let one = |target: usize| {
                    let labels = [("cluster", &*self.cluster), ("__replica__", &pod), ("pod", &pod), ("instance", &target.to_string())];
                    Series::new("up", &labels, &samples)
                };
                let all: Vec<_> = (0..self.targets).map(one).collect();
                join_all(all.chunks(self.queue_targets).map(async |series| {
                    let is_accepted = async || {
                        let status = node.write("default", series).await.status;
                        assert!([202, 204, 503].contains(&status), "{status} for {self:?}");
                        (status != 503).then_some(())
                    };
                    node.cluster.eventually("a request is accepted", Duration::from_secs(200), is_accepted).await;
                }))
                .await;
                start += samples.len() as i64;
            }
        }
    }

    /// Returns the scrapes that a target has not exactly once, with their counts.
    async fn wrong_scrapes(&self, node: Node<'_>, target: usize) -> Vec<(i64, usize)> {
        let query = format!("up{{cluster='{}',instance='{target}'}}[12h]", self.cluster);
        let times_ms = stored_times(node, &query).await;
        let count = |scrape| (scrape, times_ms.iter().filter(|t| **t == self.time_ms(scrape)).count());
        (0..self.scrapes).map(count).filter(|(_, count)| *count != 1).collect()
    }
}

async fn assert_named_pairs_count_once(nodes: &[Node<'_>]) {
    wait_level(nodes).await;
    let senders = [nodes[0], nodes[nodes.len() - 1]];
    let pairs: Vec<_> = (0..16).map(|number| NamedPair::generate(nodes[0], number)).collect();
    join_all(pairs.iter().flat_map(|pair| [0, 1].map(|replica| pair.send(senders[replica], replica)))).await;
    for pair in &pairs {
        for target in 0..pair.targets {
            assert_eq!(pair.wrong_scrapes(nodes[0], target).await, [], "target {target} of {pair:?}");
        }
    }
}

#[test]
fn c10_each_scrape_of_generated_named_pairs_is_stored_once_on_three_nodes() {
    scenario::run(async |cluster| {
        let shards = format!("--cluster.initial-shards={}", cluster.random("shards").within(1..=8));
        assert_named_pairs_count_once(&cluster.start::<3>(&[NO_USAGE_TRACKING, &shards]).await).await;
    });
}

#[test]
fn c10_each_scrape_of_generated_named_pairs_is_stored_once_in_20_shards() {
    scenario::run(async |cluster| {
        assert_named_pairs_count_once(&cluster.start::<1>(&[NO_USAGE_TRACKING, "--cluster.initial-shards=20"]).await).await;
    });
}

/// Repeats a request for as long as a failover can take.
async fn deliver(node: Node<'_>, series: &[Series]) {
    let is_accepted = async || [202, 204].contains(&node.write("default", series).await.status).then_some(());
    node.cluster.eventually("a request is accepted", Duration::from_secs(200), is_accepted).await;
}

fn scrapes(first_ms: i64, count: i64) -> Vec<(i64, f64)> {
    (0..count).map(|scrape| (first_ms + scrape * SCRAPE_MS, 1.0)).collect()
}

async fn count_scrapes(node: Node<'_>, cluster: &str) -> f64 {
    value(node, "default", &format!("sum(count_over_time(up{{cluster='{cluster}'}}[12h]))"), node.cluster.now_ms()).await
}

/// The election is vacant, at first because the cluster is new, and then after an outage of the link. One replica dies in its backlog.
#[test]
fn c10_no_backlog_is_lost_if_both_replicas_begin_in_the_same_instant() {
    scenario::run(async |cluster| {
        let nodes @ [node, ..] = cluster.start::<3>(&[NO_USAGE_TRACKING, ONE_SHARD]).await;
        wait_level(&nodes).await;
        let first_ms = cluster.now_ms() - 400 * SCRAPE_MS;
        for round in 0..2 {
            join_all((0..8).map(async |number| {
                let name = number.to_string();
                let send = async |replica, count| {
                    let samples = scrapes(first_ms + round * 160 * SCRAPE_MS, count);
                    deliver(node, &[Series::new("up", &[("cluster", &name), ("__replica__", replica)], &samples)]).await;
                };
                join_all([send(["a", "b"][number % 2], 40), send(["b", "a"][number % 2], 160)]).await;
                assert_eq!(count_scrapes(node, &name).await, 160.0 * (round + 1) as f64, "cluster {name} in round {round}");
            }))
            .await;
            cluster.sleep(8 * SCRAPE).await;
        }
    });
}

/// Returns two nodes without which the meta group works, and some shards of `default` do. Its first shard does unless `has_first`.
async fn nodes_of_some_shards<'a>(nodes: &[Node<'a>], has_first: bool) -> Option<[Node<'a>; 2]> {
    let (groups, shards) = (placement(nodes[0]).await?, list(nodes[0], "/cluster/shards").await);
    let pairs = nodes.iter().enumerate().flat_map(|(at, one)| nodes[..at].iter().map(|other| [*one, *other]));
    pairs.into_iter().find(|pair| {
        let is_lost = |stores: &Vec<u64>| 2 * pair.iter().filter(|node| stores.contains(&node.id())).count() >= stores.len();
        let of_default = groups.iter().zip(&shards).filter(|(_, shard)| shard["workspace"] == "default");
        let lost: Vec<bool> = of_default.map(|(stores, _)| is_lost(stores)).collect();
        !is_lost(&groups[0]) && lost.first() == Some(&has_first) && lost.contains(&true) && lost.contains(&false)
    })
}

/// The replica `a` has sent a backlog and died. Then `b` sends the same times, while some shards are unavailable.
fn assert_only_backlogs_wait_for_other_shards(has_first: bool) {
    scenario::run(async |cluster| {
        let nodes = cluster.start::<5>(&[NO_USAGE_TRACKING, "--cluster.initial-shards=8"]).await;
        wait_level(&nodes).await;
        let lost = cluster.eventually("the shards are spread", TIMEOUT, async || nodes_of_some_shards(&nodes, has_first).await).await;
        let node = *nodes.iter().find(|node| lost.iter().all(|lost| lost.id() != node.id())).unwrap();
        let start_ms = cluster.now_ms();
        // Every other backlog is imported.
        let backlog = |number: i64, pod| {
            let samples = scrapes(start_ms - [1, 5][number as usize % 2] * 3_600_000, 20);
            [Series::new("up", &[("cluster", &number.to_string()), ("__replica__", pod), ("pod", pod)], &samples)]
        };
        join_all((0..32).map(async |number| deliver(node, &backlog(number, "a")).await)).await;
        lost.iter().for_each(|node| node.kill());
        cluster.sleep(8 * SCRAPE).await;
        join_all((0..32).map(async |number| node.write("default", &backlog(number, "b")).await)).await;

        let statuses = join_all((0..16).map(async |number| {
            let name = format!("current-{number}");
            let labels = [("cluster", &*name), ("pod", "a"), ("__replica__", "a")];
            let send = async |labels| node.write("default", &[Series::new("up", labels, &scrapes(cluster.now_ms(), 1))]).await.status;
            [send(&labels[..2]).await, send(&labels[..]).await]
        }))
        .await;
        assert!(statuses.contains(&[204; 2]) && statuses.iter().all(|[plain, of_pair]| plain == of_pair), "{statuses:?}");

        join_all(lost.iter().map(|node| node.restart())).await;
        join_all((0..32).map(async |number| deliver(node, &backlog(number, "b")).await)).await;
        for number in 0..32 {
            assert_eq!(count_scrapes(node, &number.to_string()).await, 20.0, "cluster {number}");
        }
    });
}

#[test]
fn c10_only_the_backlog_of_a_named_pair_waits_for_the_first_shard() {
    assert_only_backlogs_wait_for_other_shards(true);
}

#[test]
fn c10_only_the_backlog_of_a_named_pair_waits_for_a_further_shard() {
    assert_only_backlogs_wait_for_other_shards(false);
}
