//! What clients and operators do in several scenarios.

use serde_json::Value;
use sim::scenario::{Node, Response, Series};
use std::time::Duration;

/// The simulated time within which a cluster must react.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Several shards exercise splitting and merging.
pub(crate) const THREE_SHARDS: &str = "--cluster.initial-shards=3";
/// Recorded queries add a control group, and wake it.
pub(crate) const NO_USAGE_TRACKING: &str = "--query.usage-tracking=false";

/// Repeats a request while the response is 503, as clients do.
async fn until_available(node: Node<'_>, what: &str, request: impl AsyncFn() -> Response) -> Response {
    let what = format!("{} is available for {what}", node.name());
    node.cluster.eventually(&what, TIMEOUT, async || Some(request().await).filter(|response| response.status != 503)).await
}

/// Sends a request, again while the node is unavailable.
pub(crate) async fn call(node: Node<'_>, method: &'static str, path: &str, body: &str) -> Response {
    until_available(node, path, async || node.send(method, path, body).await).await
}

/// Writes series, again while the node is unavailable.
pub(crate) async fn write(node: Node<'_>, workspace: &str, series: &[Series]) -> Response {
    until_available(node, "a write", async || node.write(workspace, series).await).await
}

/// Returns the `data` of a GET request that must succeed.
pub(crate) async fn data(node: Node<'_>, path: &str) -> Value {
    node.get(path).await.assert_status(200).json()["data"].take()
}

/// Returns the `data` of a GET request as a list.
pub(crate) async fn list(node: Node<'_>, path: &str) -> Vec<Value> {
    serde_json::from_value(data(node, path).await).unwrap()
}

pub(crate) async fn status(node: Node<'_>) -> Value {
    data(node, "/cluster/status").await
}

/// Returns the value of the first series of a query that must succeed.
pub(crate) async fn value(node: Node<'_>, workspace: &str, query: &str, time_ms: i64) -> f64 {
    let body = node.query(workspace, query, time_ms).await.assert_status(200).json();
    body["data"]["result"][0]["value"][1].as_str().unwrap_or_else(|| panic!("{query}: {body}")).parse().unwrap()
}

/// Writes one more sample of `kept` through `writer`, and checks that `reader` then returns `count` of them.
pub(crate) async fn write_and_count(writer: Node<'_>, reader: Node<'_>, count: u32) {
    let now_ms = writer.cluster.now_ms();
    write(writer, "default", &[Series::new("kept", &[], &[(now_ms, 1.0)])]).await.assert_status(204);
    assert_eq!(value(reader, "default", "count_over_time(kept[1h])", now_ms).await, f64::from(count));
}

/// Returns one sample at `time_ms` for each of `count` series.
pub(crate) fn numbered(name: &str, count: usize, time_ms: i64, value: f64) -> Vec<Series> {
    (0..count).map(|i| Series::new(name, &[("i", &i.to_string())], &[(time_ms, value)])).collect()
}

/// Creates a workspace and returns its ID.
pub(crate) async fn create_workspace(node: Node<'_>) -> String {
    let created = call(node, "POST", "/workspaces", "{}").await;
    created.json()["workspaceId"].as_str().expect(&created.text).to_owned()
}

/// Waits until the cluster has the feature level of this binary.
pub(crate) async fn wait_level(nodes: &[Node<'_>]) {
    for node in nodes {
        let is_raised = async || (status(*node).await["level"] == meta::LEVEL).then_some(());
        node.cluster.eventually("the feature level is raised", TIMEOUT, is_raised).await;
    }
}

/// Waits until a series in `/metrics` has a value that `is_expected` accepts.
pub(crate) async fn wait_metric(node: Node<'_>, series: &str, is_expected: impl Fn(f64) -> bool) {
    let what = format!("{series} has the expected value on {}", node.name());
    node.cluster.eventually(&what, TIMEOUT, async || node.metric(series).await.filter(|value| is_expected(*value))).await;
}

/// Waits until `asked` reports that `subject` cannot connect to `servers`, and checks that its replicas still count.
pub(crate) async fn wait_egress_fault(asked: Node<'_>, subject: Node<'_>, servers: &str) {
    let name = subject.name();
    let series = format!(r#"flotilla_cluster_node_impaired{{cause="egress",node_id="{}",node_name="{name}"}}"#, subject.id());
    wait_metric(asked, &series, |value| value > 0.0).await;
    let status = status(asked).await;
    assert!(status["problems"].to_string().contains(&format!("Node {name} is impaired: it cannot connect to {servers}")), "{status}");
    assert!(status["verdict"] == "degraded" && status["groupsAtTarget"] != 0, "{status}");
    subject.get("/-/ready").await.assert_status(200);
}

/// Returns the sorted IDs of the nodes of each group, or `None` while a replica is changing. The meta group is first.
pub(crate) async fn placement(node: Node<'_>) -> Option<Vec<Vec<u64>>> {
    let voters = |shard: &Value| {
        let voter = |replica: &Value| replica["store"].as_u64().filter(|_| replica["role"] == "voter");
        let mut stores: Vec<u64> = shard["replicas"].as_array()?.iter().map(voter).collect::<Option<_>>()?;
        stores.sort_unstable();
        shard["change"].is_null().then_some(stores)
    };
    list(node, "/cluster/shards").await.iter().map(voters).collect()
}

/// Waits until no replica is changing and `is_expected` accepts the placement.
pub(crate) async fn wait_placement(node: Node<'_>, what: &str, is_expected: impl Fn(&[Vec<u64>]) -> bool) -> Vec<Vec<u64>> {
    node.cluster.eventually(what, TIMEOUT, async || placement(node).await.filter(|groups| is_expected(groups))).await
}

/// Waits until the first of `nodes` reports that every group is on exactly these nodes.
pub(crate) async fn wait_placed_on(nodes: &[Node<'_>]) {
    let mut ids: Vec<u64> = nodes.iter().map(|node| node.id()).collect();
    ids.sort_unstable();
    wait_placement(nodes[0], &format!("all groups are on {ids:?}"), |groups| groups.iter().all(|stores| *stores == ids)).await;
}

/// Returns the entry of `subject` in the list of nodes of `asked`.
pub(crate) async fn listed(asked: Node<'_>, subject: Node<'_>) -> Option<Value> {
    list(asked, "/cluster/nodes").await.into_iter().find(|node| node["id"] == subject.id())
}

pub(crate) async fn drain(asked: Node<'_>, subject: Node<'_>) {
    call(asked, "POST", &format!("/cluster/nodes/{}/drain", subject.name()), "").await.assert_status(200);
}

/// Removes a node that holds nothing, and waits until `asked` no longer lists it.
pub(crate) async fn remove(asked: Node<'_>, subject: Node<'_>) {
    call(asked, "DELETE", &format!("/cluster/nodes/{}", subject.name()), "").await.assert_status(200);
    asked.cluster.eventually("the node is forgotten", TIMEOUT, async || listed(asked, subject).await.is_none().then_some(())).await;
}

/// Returns the leader of the first control group.
pub(crate) async fn control_leader(node: Node<'_>) -> Node<'_> {
    let leader = async || list(node, "/cluster/shards").await.iter().find(|shard| shard["workspace"] == "(control)")?["leader"].as_u64();
    let id = node.cluster.eventually("the control group has a leader", TIMEOUT, leader).await;
    node.cluster.nodes().into_iter().find(|node| node.id() == id).unwrap()
}
