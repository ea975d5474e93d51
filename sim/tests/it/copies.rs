//! A node that is started from an image of another's disks cannot harm its original.

use crate::cold::{cooled, segments, wait_cold_days};
use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, data, listed, numbered, status, value, wait_level, write_and_count};
use sim::scenario::{self, Node};
use std::time::Duration;

/// Far longer than the removal of an unused object takes.
const WATCHED: Duration = Duration::from_secs(20);

async fn assert_complete(node: Node<'_>) {
    assert_eq!(value(node, "default", "count_over_time(old[9d])", node.cluster.now_ms()).await, 3.0);
}

/// Turns the cold tier off in a copy, which must keep the objects and name `command` in its status.
async fn assert_removes_nothing(copy: Node<'_>, command: &str) {
    copy.ready().await;
    call(copy, "PATCH", "/workspaces/default/configuration", r#"{"coldAfterDays":0}"#).await.assert_status(202);
    wait_cold_days(copy, 0).await;
    copy.cluster.sleep(WATCHED).await;
    assert_eq!(segments(copy.cluster).len(), 3);
    let warnings = status(copy).await["warnings"].to_string();
    assert!(warnings.contains(command), "{warnings}");
}

async fn assert_removes_after(copy: Node<'_>, confirmation: &str) {
    call(copy, "POST", confirmation, "").await.assert_status(200);
    copy.cluster.eventually("the objects are removed", WATCHED, async || segments(copy.cluster).is_empty().then_some(())).await;
    assert_complete(copy).await;
}

#[test]
fn c12_a_running_member_wins_over_a_copy_that_could_not_find_it_at_its_start() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&[NO_USAGE_TRACKING]).await;
        wait_level(&nodes).await;
        write_and_count(one, three, 1).await;
        let image = three.image();
        three.restart().await;
        let copy = cluster.add_copy(&image);
        copy.isolate();
        cluster.eventually("the copy runs", TIMEOUT, async || copy.inspect(|_| ())).await;
        assert_eq!(copy.id(), three.id());
        cluster.heal();

        copy.write("default", &numbered("stray", 1, cluster.now_ms(), 1.0)).await.assert_status(503);
        cluster.sleep(Duration::from_secs(10)).await;
        copy.get("/-/ready").await.assert_status(503);
        assert_eq!(listed(one, three).await.unwrap()["name"], three.name());
        // The original still counts for a majority.
        two.kill();
        write_and_count(three, one, 2).await;
    });
}

#[test]
fn a_copy_of_a_stopped_cluster_at_another_address_removes_no_cold_object_until_it_is_confirmed() {
    scenario::run(async |cluster| {
        let (original, _) = cooled(cluster).await;
        let copy = cluster.add_copy(&original.image());
        copy.isolate();
        assert_removes_nothing(copy, "confirm-original").await;
        assert_eq!(data(copy, "/cluster/cold").await["mayBeCopy"], true);
        assert!(call(copy, "POST", "/cluster/cold/resume", "").await.assert_status(400).text.contains("may be a copy"));

        // The original finds no token of the copy, and takes none of its own for one after its crash.
        original.restart().await;
        cluster.sleep(Duration::from_secs(5)).await;
        assert!(data(original, "/cluster/cold").await["removalPaused"].is_null());
        assert_complete(original).await;
        original.kill();

        call(copy, "POST", "/cluster/original/confirm", "").await.assert_status(200);
        let is_paused = async || (data(copy, "/cluster/cold").await["removalPaused"] == "conflict").then_some(());
        cluster.eventually("the copy finds the token of its original", TIMEOUT, is_paused).await;
        assert_removes_after(copy, "/cluster/cold/resume").await;
    });
}

#[test]
fn a_copy_with_the_same_address_removes_no_cold_object_if_its_original_has_run_since() {
    scenario::run(async |cluster| {
        let (node, _) = cooled(cluster).await;
        let image = node.image();
        node.restart().await;
        cluster.sleep(Duration::from_secs(5)).await;
        node.install(&image);
        node.start();
        assert_removes_nothing(node, "cold resume").await;
        assert_removes_after(node, "/cluster/cold/resume").await;
    });
}
