//! A recovery uses the best data there is.

use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, wait_level, wait_placed_on, write_and_count};
use serde_json::Value;
use sim::scenario;
use std::time::Duration;

#[test]
fn c12_after_all_logs_have_lost_their_ends_the_longest_one_continues() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&[NO_USAGE_TRACKING, "--cluster.initial-shards=1"]).await;
        wait_level(&nodes).await;
        wait_placed_on(&nodes).await;
        // The best log is neither on the first node nor on the last, and none keeps the fourth sample.
        let mut logs = Vec::new();
        for (count, node) in [(1, one), (2, three), (3, two)] {
            write_and_count(one, node, count).await;
            cluster.sleep(Duration::from_millis(100)).await;
            logs.push((node, node.disk().image()));
        }
        write_and_count(one, two, 4).await;
        cluster.sleep(Duration::from_millis(100)).await;
        for (node, log) in logs {
            node.lose_log_since(log);
            node.start();
        }

        let is_final = |plan: &Value| {
            plan["groups"].as_array().is_some_and(|all| all.len() == 3 && all.iter().all(|one| one["loss"] == "last_writes"))
        };
        let ask = async || Some(one.get("/cluster/recovery").await.json()["data"].take()).filter(is_final);
        let plan = cluster.eventually("the plan has a copy of each group", TIMEOUT, ask).await;
        one.get("/-/ready").await.assert_status(503);
        let report = call(one, "POST", "/cluster/recovery?acceptLoss=true", "").await.assert_status(200).json();
        assert_eq!(report["data"]["workspaces"], plan["workspaces"]);
        for node in nodes {
            node.ready().await;
        }
        wait_placed_on(&nodes).await;
        write_and_count(one, three, 4).await;
    });
}
