//! Pairs whose replicas a label names, and that send their current samples before the backlog of an outage.
//!
//! The model: each scrape that any replica has is stored once, whichever sends its backlog first.

use super::{Duration, NO_USAGE_TRACKING, Node, Range, SCRAPE, SCRAPE_MS, Series, deliver, join_all, scenario, stored_times, wait_level};

/// The scrapes after the outage.
const CURRENT: i64 = 12;
/// The scrapes before this one are over a minute old when the outage ends. The replicas take turns only for those.
const OLD: i64 = -4;

#[derive(Debug)]
struct Pair {
    cluster: String,
    /// The time of scrape 0, the first after the outage.
    return_ms: i64,
    /// Whether the elected replica has sent a scrape before the backlogs.
    is_known: bool,
    targets: usize,
    backlogs: [Range<i64>; 2],
    /// When each replica begins its backlog.
    delays_ms: [u64; 2],
}

impl Pair {
    fn generate(node: Node<'_>, number: usize) -> Self {
        let cluster = number.to_string();
        let mut random = node.cluster.random(&cluster);
        // The longest reaches beyond the late window.
        let first = -*random.pick(&[60, 200, 900]).unwrap();
        let mut backlogs = [first..OLD, first..OLD];
        if random.chance(40) {
            backlogs[usize::from(random.chance(50))].end = first / 2;
        }
        Self {
            return_ms: node.cluster.now_ms(),
            is_known: random.chance(50),
            targets: *random.pick(&[1, 3, 8]).unwrap(),
            backlogs,
            delays_ms: [[40_000, 5000], [5000, 5000], [5000, 5300], [5000, 40_000]][number % 4],
            cluster,
        }
    }

    async fn send(&self, node: Node<'_>, replica: usize, scrapes: Range<i64>) {
        let name = ["a", "b"][replica];
        let samples: Vec<_> = scrapes.map(|scrape| (self.return_ms + scrape * SCRAPE_MS, 1.0)).collect();
        let one = |target: usize| {
            let labels = [("cluster", &*self.cluster), ("__replica__", name), ("replica", name), ("instance", &target.to_string())];
            Series::new("up", &labels, &samples)
        };
        deliver(node, &(0..self.targets).map(one).collect::<Vec<_>>()).await;
    }

    async fn run(&self, node: Node<'_>) {
        let first = self.backlogs[0].start;
        if self.is_known {
            self.send(node, 0, first - 1..first).await;
        }
        let current = async {
            for scrape in 0..CURRENT {
                for replica in 0..2 {
                    self.send(node, replica, scrape..scrape + 1).await;
                }
                node.cluster.sleep(SCRAPE).await;
            }
        };
        let backlog = async |replica: usize| {
            let mut random = node.cluster.random(&format!("{} {replica}", self.cluster));
            node.cluster.sleep(Duration::from_millis(self.delays_ms[replica])).await;
            let Range { mut start, end } = self.backlogs[replica];
            while start < end {
                let until = end.min(start + random.within(1..=80).cast_signed());
                self.send(node, replica, start..until).await;
                start = until;
            }
        };
        futures::join!(current, backlog(0), backlog(1));
    }
}

fn assert_each_scrape_is_stored_once(shards: u32) {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING, &format!("--cluster.initial-shards={shards}")]).await;
        wait_level(&[node]).await;
        let pairs: Vec<_> = (0..16).map(|number| Pair::generate(node, number)).collect();
        join_all(pairs.iter().map(|pair| pair.run(node))).await;
        let mut wrong = Vec::new();
        for pair in &pairs {
            for target in 0..pair.targets {
                let times_ms = stored_times(node, &format!("up{{cluster='{}',instance='{target}'}}[12h]", pair.cluster)).await;
                let count = |scrape| times_ms.iter().filter(|t| **t == pair.return_ms + scrape * SCRAPE_MS).count();
                let scrapes = (pair.backlogs[0].start..OLD).chain(0..CURRENT);
                let [lost, doubled] = [0, 2].map(|n| scrapes.clone().filter(|scrape| count(*scrape) == n).collect::<Vec<_>>());
                if !lost.is_empty() || !doubled.is_empty() {
                    wrong.push(format!("target {target} lacks {lost:?} and doubles {doubled:?} in {pair:?}"));
                }
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}

#[test]
fn c10_backlogs_that_follow_newer_samples_count_once_in_one_shard() {
    assert_each_scrape_is_stored_once(1);
}

#[test]
fn c10_backlogs_that_follow_newer_samples_count_once_in_five_shards() {
    assert_each_scrape_is_stored_once(5);
}
