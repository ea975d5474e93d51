//! What the cold tier reports of its objects. A bad one affects only itself.

use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, data, status, value, wait_level, write_and_count};
use meta::retention::DAY_MS;
use serde_json::Value;
use sim::scenario::{self, Cluster, Node, ObjectFault, Series};

/// Starts a single node with three cold days. Returns the time of the one sample of `old` in each.
pub(crate) async fn cooled(cluster: &Cluster) -> (Node<'_>, [i64; 3]) {
    let [node] = cluster.start_with_cold_store(&[NO_USAGE_TRACKING, "--cluster.initial-shards=1"]).await;
    wait_level(&[node]).await;
    let times = [5, 4, 3].map(|days| cluster.now_ms() - days * DAY_MS + DAY_MS / 2);
    let series = [Series::new("old", &[], &times.map(|time_ms| (time_ms, 1.0)))];
    cluster.eventually("the days are imported", TIMEOUT, async || (node.import(&series).await.status == 200).then_some(())).await;
    wait_cold_days(node, 3).await;
    // Imported samples are read from the head until a checkpoint, which this forces.
    call(node, "POST", "/api/v1/admin/tsdb/clean_tombstones", "").await.assert_status(204);
    (node, times)
}

pub(crate) async fn wait_cold_days(node: Node<'_>, count: u64) {
    let has_count = async || (data(node, "/cluster/cold").await["workspaces"][0]["coldDays"] == count).then_some(());
    node.cluster.eventually(&format!("{count} days are cold"), TIMEOUT, has_count).await;
}

/// Returns the name of the segment of each day in the store, oldest first.
pub(crate) fn segments(cluster: &Cluster) -> Vec<String> {
    cluster.objects().into_iter().filter(|name| name.ends_with(".0")).collect()
}

/// Returns the report of a new verification.
pub(crate) async fn verify(node: Node<'_>) -> Value {
    let path = format!("/cluster/cold/verify?startedMs={}", node.cluster.now_ms());
    let ask = async || Some(call(node, "POST", &path, "").await.json()["data"].take()).filter(|report| report["isDone"] == true);
    node.cluster.eventually("the verification ends", TIMEOUT, ask).await
}

/// Returns the days that a verification finds damaged. It must read all objects.
async fn damaged_days(node: Node<'_>) -> Vec<Value> {
    let report = verify(node).await;
    assert_eq!(report["verifiedObjects"], 3, "{report}");
    report["damaged"].as_array().unwrap().iter().map(|damaged| damaged["day"].clone()).collect()
}

#[test]
fn i32_an_archived_or_a_hanging_object_fails_only_the_reads_of_its_day_and_is_reported() {
    scenario::run(async |cluster| {
        let (node, [bad_ms, second_ms, third_ms]) = cooled(cluster).await;
        let date = &model::time::format_time(bad_ms)[..10];
        let wait_problem = async |is_expected: bool| {
            let has_problem = async || status(node).await["problems"].to_string().contains("cold_days_unreadable");
            cluster.eventually("the status follows", TIMEOUT, async || (has_problem().await == is_expected).then_some(())).await;
        };
        // Each round reads another day, which is not cached yet.
        for (round, fault, good_ms) in [(1, ObjectFault::Archived, second_ms), (2, ObjectFault::Hanging, third_ms)] {
            cluster.set_faulty_object(Some((&segments(cluster)[0], fault)));
            let meanwhile = async {
                let began_ms = cluster.now_ms();
                assert_eq!(value(node, "default", "old", good_ms).await, 1.0);
                write_and_count(node, node, round).await;
                assert!(cluster.now_ms() - began_ms < 1000, "{fault:?} delays other requests");
            };
            let (failed, ()) = futures::join!(node.query("default", "old", bad_ms), meanwhile);
            assert!(failed.status == 503 && failed.text.contains(date), "{failed:?}");
            assert_eq!(damaged_days(node).await, [date]);
            wait_problem(true).await;
            cluster.set_faulty_object(None);
            assert_eq!(damaged_days(node).await, [""; 0]);
            wait_problem(false).await;
        }
        assert_eq!(value(node, "default", "old", bad_ms).await, 1.0);
    });
}

#[test]
fn c14_only_a_pending_or_final_delete_makes_an_object_count_as_holding_deleted_samples() {
    scenario::run(async |cluster| {
        let (node, _) = cooled(cluster).await;
        let count = async || data(node, "/cluster/cold").await["workspaces"][0]["objectsWithDeletes"].take();
        for (name, method) in [("old", "POST"), ("absent", "POST"), ("absent", "DELETE"), ("old", "DELETE")] {
            call(node, "POST", &format!("/api/v1/admin/tsdb/delete_series?match[]={name}"), "").await.assert_status(204);
            assert!(name == "absent" || count().await == 3);
            let path = data(node, "/workspaces/default/undo").await["removals"][0]["path"].take();
            call(node, method, &format!("/workspaces/default/{}", path.as_str().unwrap()), "").await.assert_status(200);
            cluster
                .eventually(&format!("none counts after {method} of {name}"), TIMEOUT, async || (count().await == 0).then_some(()))
                .await;
        }
    });
}
