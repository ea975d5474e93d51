//! Real nodes with shifted clocks: a sender drops what is refused, so a node that is not sure of the time refuses nothing for its age.

use crate::{REAL, flotilla};
use jepsen::check::workload::{seconds, write_request};
use jepsen::client::{Client, QueryAnswer};
use jepsen::cluster::clock::{self, YEAR_MS};
use jepsen::cluster::{Cluster, Setup};
use jepsen::run;
use model::clock::{Clock, SystemClock};
use std::sync::PoisonError;
use std::time::{Duration, Instant};

const HOUR_MS: i64 = 3_600_000;
/// Time in which anything that has to happen on a loaded machine happens.
const PATIENCE: Duration = Duration::from_secs(120);
/// Short: the moments in which a node could go wrong are few.
const PAUSE: Duration = Duration::from_millis(20);
/// Longer than the reading of a silent node's clock counts.
const CLOCK_FORGOTTEN: Duration = Duration::from_secs(6);

/// Runs `test` on three nodes that are ready.
fn on_three_nodes(test: impl AsyncFnOnce(&Cluster, &Client)) {
    let _alone = REAL.lock().unwrap_or_else(PoisonError::into_inner);
    let out = tempfile::tempdir().unwrap();
    let setup = Setup { nodes: 3, binary: flotilla(), out: out.path().into(), clocks: true, ..Setup::default() };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let cluster = run::local(setup).await.unwrap();
        test(&cluster, &Client::new(&cluster.addresses()).unwrap()).await;
    });
}

/// Sends a sample of the time `t_ms` once; whether it was acknowledged.
async fn offer(client: &Client, node: usize, t_ms: i64) -> bool {
    let body = write_request([(vec![("__name__", "present".to_string())], vec![(t_ms, 1f64.to_bits())])].into_iter());
    let answer = client.write(node, &body).await;
    assert!(!answer.is_refusal(), "node-{}: {answer:?}", node + 1);
    answer.code == 204
}

/// Sends it until it is acknowledged; the first complete answer after that must show it.
async fn deliver(client: &Client, node: usize, t_ms: i64) {
    let deadline = Instant::now() + PATIENCE;
    let pause = async |what: &str| {
        assert!(Instant::now() < deadline, "node-{} does not {what}", node + 1);
        tokio::time::sleep(PAUSE).await;
    };
    while !offer(client, node, t_ms).await {
        pause("take the sample").await;
    }
    loop {
        if let QueryAnswer::Rows { rows, flagged: false } = client.query(node, "present[1ms]", &seconds(t_ms)).await {
            let points: Vec<_> = rows.into_iter().flat_map(|row| row.points).collect();
            return assert_eq!(points, [(t_ms, "1".to_string())], "node-{}", node + 1);
        }
        pause("answer").await;
    }
}

#[test]
#[ignore = "slow"]
fn c5_samples_of_the_present_are_not_refused_after_a_long_outage() {
    on_three_nodes(async |cluster, client| {
        for outage in 1..=3 {
            cluster.kill_together(&[0, 1, 2]).await;
            for (node, spec) in cluster.specs().iter().enumerate() {
                clock::set(&spec.clock, outage * HOUR_MS).unwrap();
                cluster.start(node).await.unwrap();
            }
            let t_ms = SystemClock::default().now_ms() + outage * HOUR_MS;
            tokio::join!(deliver(client, 0, t_ms), deliver(client, 1, t_ms + 1), deliver(client, 2, t_ms + 2));
        }
    });
}

#[test]
#[ignore = "slow"]
fn c5_a_clock_that_is_a_year_ahead_expires_nothing_while_the_third_is_not_known() {
    on_three_nodes(async |cluster, client| {
        let (t_ms, ahead) = (SystemClock::default().now_ms(), &cluster.specs()[1].clock);
        cluster.kill(2).await;
        clock::set(ahead, YEAR_MS).unwrap();
        tokio::time::sleep(CLOCK_FORGOTTEN).await;
        tokio::join!(offer(client, 0, t_ms), offer(client, 1, t_ms));
        clock::set(ahead, 0).unwrap();
        deliver(client, 1, t_ms).await;
    });
}
