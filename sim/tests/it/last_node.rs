//! What the remaining nodes answer after the loss of a majority.

use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, call, list, numbered, placement, status, value, wait_level, write};
use futures::future::{join, join_all};
use model::time::format_time;
use sim::scenario::{self, Cluster, Node, Response};

const SERIES: usize = 30;
const COUNT: &str = "/api/v1/query?query=count(kept)";
/// The routes that read shards, each with a part of its answer.
const SHARD_READS: [(&str, &str); 7] = [
    (COUNT, r#""30""#),
    ("/api/v1/series?match[]=kept", r#""i":"29""#),
    ("/api/v1/labels?", r#""i""#),
    ("/api/v1/label/i/values?", r#""29""#),
    ("/api/v1/metadata?", "success"),
    ("/api/v1/query_exemplars?query=kept", "success"),
    ("/federate?match[]=kept", r#"i="29""#),
];
const DASHBOARD: &str = "/workspaces/default/dashboards/overview";
const OTHER_READS: [&str; 9] = [
    "/api/v1/query?query=absent(kept)&partial_response=auto",
    "/api/v1/status/tsdb?partial_response=true",
    "/api/v1/cardinality/label_names",
    "/api/v1/rules",
    "/api/v1/alerts",
    "/alertmanager/api/v2/silences",
    "/workspaces",
    "/workspaces/default/pages",
    DASHBOARD,
];
/// A remote read of `{a="b"}` in the first millisecond, as a Snappy literal.
const REMOTE_READ: &str = "\x0c\x2c\x0a\x0a\x10\x01\x1a\x06\x12\x01a\x1a\x01b";

/// Writes a sample of each series, and waits until every node has applied it.
async fn fill(nodes: &[Node<'_>], sample: f64) {
    let now_ms = nodes[0].cluster.now_ms();
    write(nodes[0], "default", &numbered("kept", SERIES, now_ms, sample)).await.assert_status(204);
    for node in nodes {
        assert_eq!(value(*node, "default", "avg(kept)", now_ms).await, sample);
    }
}

async fn within<T>(cluster: &Cluster, limit_ms: i64, requests: impl Future<Output = T>) -> T {
    let began_ms = cluster.now_ms();
    let responses = requests.await;
    let took_ms = cluster.now_ms() - began_ms;
    assert!(took_ms <= limit_ms, "the requests took {took_ms} ms");
    responses
}

fn without(missing: &[Node<'_>]) -> String {
    format!("there is no majority without {}", missing.iter().map(|node| node.name()).collect::<Vec<_>>().join(", "))
}

#[track_caller]
fn assert_has(response: &Response, status: u16, part: &str) {
    assert!(
        response.status == status && response.text.contains(part),
        "expected {status} with {part}: {} {}",
        response.status,
        response.text
    );
}

async fn assert_stale_reads(node: Node<'_>, cause: &str) {
    for (path, part) in SHARD_READS {
        let response = node.get(&format!("{path}&partial_response=true")).await;
        assert_has(&response, 200, part);
        assert_has(&response, 200, &format!("stale read: {cause}; the result is complete up to "));
    }
    node.send("POST", "/api/v1/read?partial_response=true", REMOTE_READ).await.assert_status(200);
}

#[test]
fn the_last_node_names_the_missing_ones_and_answers_stale_reads_even_after_a_restart() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, last] = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING, "--query.max-concurrency=4"]).await;
        wait_level(&nodes).await;
        assert!(status(last).await["notes"].is_null());
        let alertmanager = "alertmanager_config: '{route: {receiver: a}, receivers: [{name: a}]}'";
        call(last, "POST", "/workspaces/default/mimir/api/v1/alerts", alertmanager).await.assert_status(201);
        call(last, "PUT", DASHBOARD, r#"{"title": "Overview", "panels": []}"#).await.assert_status(200);
        let group = "{name: g, interval: 1s, rules: [{record: counted, expr: count(kept)}]}";
        call(last, "POST", "/workspaces/default/config/v1/rules/n", group).await.assert_status(202);
        // After a restart, a replica does not know that its last entry was committed.
        fill(&nodes, 1.0).await;
        fill(&nodes, 2.0).await;
        cluster.eventually("the cluster is healthy", TIMEOUT, async || (status(last).await["verdict"] == "healthy").then_some(())).await;
        assert!(status(last).await["notes"][0].as_str().unwrap().contains("--emergency.webhook-url"));

        one.kill();
        two.kill();
        let cause = without(&[one, two]);
        let paths = SHARD_READS.iter().map(|(path, _)| *path).chain(OTHER_READS).chain([COUNT; 16]);
        let reads = join(join_all(paths.map(|path| last.get(path))), last.send("POST", "/api/v1/read", REMOTE_READ));
        let (responses, remote_read) = within(cluster, 15_000, reads).await;
        responses.iter().chain([&remote_read]).for_each(|response| assert_has(response, 503, &cause));

        within(cluster, 1000, assert_stale_reads(last, &cause)).await;
        for path in [DASHBOARD, "/workspaces/default/dashboards"] {
            assert_has(&last.get(&format!("{path}?partial_response=auto")).await, 200, "Overview");
        }
        last.get("/workspaces/default/pages?partial_response=auto").await.assert_status(200);
        assert_has(&last.get("/-/ready").await, 503, &cause);
        last.get("/-/ready?for=reads").await.assert_status(200);
        let shown = status(last).await.to_string();
        assert!(shown.contains(&cause) && !shown.contains("impaired"), "{shown}");
        assert!(!last.get("/metrics").await.text.contains("flotilla_cluster_node_impaired{"));

        last.kill();
        last.start();
        cluster.eventually("it can be read", TIMEOUT, async || (last.get("/-/ready?for=reads").await.status == 200).then_some(())).await;
        assert_stale_reads(last, &cause).await;
        assert_has(&within(cluster, 15_000, last.get(COUNT)).await, 503, &cause);
    });
}

#[test]
fn stale_reads_by_default_wait_for_a_failover_state_a_true_time_and_are_not_cached() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&[NO_USAGE_TRACKING, "--query.stale-reads=true", "--query.cache-min-time=0"]).await;
        let before = format_time(cluster.now_ms() - 100);
        fill(&nodes, 1.0).await;
        let leader_id = list(one, "/cluster/shards").await.iter().find(|shard| shard["workspace"] == "default").unwrap()["leader"].clone();
        let (leaders, others): (Vec<_>, Vec<_>) = [one, two, three].into_iter().partition(|node| leader_id == node.id());
        let cut_off = leaders[0];
        let end_s = cluster.now_ms() / 1000 + 60;
        let range = format!("/api/v1/query_range?query=max(kept)&start={}&end={end_s}&step=60", end_s - 7200);

        cut_off.isolate();
        let (stale, current) = join(within(cluster, 3000, cut_off.get(COUNT)), others[0].get(COUNT)).await;
        assert_has(&stale, 200, &without(&others));
        assert!(current.assert_status(200).json()["warnings"].is_null());

        let missed = format_time(cluster.now_ms());
        fill(&others, 7.0).await;
        let stale = cut_off.get(&range).await;
        assert_has(&stale, 200, r#""1"]]"#);
        let until = stale.json()["warnings"][0].as_str().unwrap().rsplit(' ').next().unwrap().to_owned();
        assert!(before[..19] <= until[..19] && until[..19] < missed[..19], "{before} {until} {missed}");
        cut_off.get(&format!("{COUNT}&partial_response=false")).await.assert_status(503);
        cut_off.get("/federate?match[]=kept").await.assert_status(503);

        cluster.heal();
        let is_current = async || Some(cut_off.get(&range).await).filter(|response| !response.text.contains("stale read"));
        assert_has(&cluster.eventually("reads are current", TIMEOUT, is_current).await, 200, r#""7"]]"#);
    });
}

#[test]
fn a_node_without_a_replica_reads_the_remaining_one_and_reports_when_none_is_left() {
    scenario::run(async |cluster| {
        let nodes: [Node<'_>; 4] = cluster.start(&[NO_USAGE_TRACKING, "--cluster.initial-shards=1"]).await;
        wait_level(&nodes).await;
        fill(&nodes, 1.0).await;
        cluster.eventually("no replica is changing", TIMEOUT, async || placement(nodes[0]).await).await;
        let has_replica = |node: &Node<'_>| {
            node.inspect(|api| api.storage().shards().all().iter().any(|local| local.workspace.as_str() == "default")).unwrap()
        };
        let (holders, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(has_replica);
        holders[0].kill();
        holders[1].kill();
        assert_stale_reads(others[0], &without(&holders[..2])).await;

        holders[2].kill();
        for (path, _) in SHARD_READS {
            assert_has(&others[0].get(&format!("{path}&partial_response=auto")).await, 200, "no replica is left of 1 of the shards");
        }
    });
}
