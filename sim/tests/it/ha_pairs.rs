//! HA replicas and the time of their shards.

use crate::support::{NO_USAGE_TRACKING, create_workspace, write};
use sim::scenario::{self, Series};
use std::time::Duration;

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
