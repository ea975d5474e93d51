//! Revocations take effect on nodes that are cut off, and an outage of the meta group locks nobody out.

use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT};
use model::{ShardId, StoreId};
use serde_json::{Value, json};
use sim::scenario::{self, Node};
use std::time::Duration;

const FLAGS: [&str; 7] = [
    "--auth=true",
    "--rpc.trusted-network=true",
    "--root-access-key=root-key",
    "--root-secret-key=root-secret",
    "--auth.max-staleness=10s",
    THREE_SHARDS,
    NO_USAGE_TRACKING,
];
const ROOT: &str = "Basic cm9vdC1rZXk6cm9vdC1zZWNyZXQ=";
const LIMIT: Duration = Duration::from_secs(10);

async fn access(node: Node<'_>, command: &str, fields: Value) -> Value {
    let (path, body) = (format!("/access/{command}"), fields.to_string());
    let send = async || Some(node.send_as(ROOT, "POST", &path, &body).await).filter(|response| !matches!(response.status, 0 | 503));
    node.cluster.eventually(command, TIMEOUT, send).await.assert_status(200).json()
}

/// Creates a user who may query, and returns its `Authorization` header.
async fn user(node: Node<'_>, name: &str) -> &'static str {
    access(node, "create-user", json!({"name": name})).await;
    access(node, "attach-policy", json!({"holder": {"kind": "user", "name": name}, "policy": "AmazonPrometheusQueryAccess"})).await;
    format!("Bearer {}", access(node, "create-token", json!({"user": name})).await["data"]["token"].as_str().unwrap()).leak()
}

/// Returns the status of a query that needs no shard.
async fn query(node: Node<'_>, who: &'static str) -> u16 {
    node.send_as(who, "GET", "/api/v1/query?query=1", "").await.status
}

#[test]
fn an_expired_token_is_removed_once_its_senders_no_longer_get_503_and_frees_its_place() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[&FLAGS[..], &["--self-metrics.interval=0"]].concat()).await;
        let lasting = user(node, "ci").await;
        access(node, "create-token", json!({"user": "ci", "expires_s": 86_400})).await;
        let short = json!({"user": "ci", "expires_s": 60});
        for _ in 2..50 {
            access(node, "create-token", short.clone()).await;
        }
        node.send_as(ROOT, "POST", "/access/create-token", &short.to_string()).await.assert_status(400);
        let tokens = async || node.send_as(ROOT, "GET", "/access", "").await.json()["data"]["tokens"].as_object().unwrap().len();
        cluster.sleep(Duration::from_secs(15 * 60 + 50)).await;
        assert_eq!(tokens().await, 50);
        cluster.eventually("the expired tokens are gone", Duration::from_secs(300), async || (tokens().await == 2).then_some(())).await;
        access(node, "create-token", short).await;
        assert_eq!(query(node, lasting).await, 200);
    });
}

#[test]
fn a_node_that_is_cut_off_serves_only_root_after_the_limit() {
    scenario::run(async |cluster| {
        let [one, _, three] = cluster.start(&FLAGS).await;
        let (deleted, kept) = (user(one, "deleted").await, user(one, "kept").await);
        assert_eq!(query(three, deleted).await, 200);
        three.isolate();
        assert_eq!(query(three, kept).await, 200);
        access(one, "delete-user", json!({"name": "deleted"})).await;
        cluster.sleep(LIMIT).await;
        assert_eq!([query(three, deleted).await, query(one, kept).await], [503, 200]);
        three.send_as(ROOT, "GET", "/cluster/status", "").await.assert_status(200);
        three.get("/metrics").await.assert_status(200);

        three.stop().await;
        three.start();
        let has_started = async || (three.send_as(ROOT, "GET", "/access", "").await.status == 200).then_some(());
        cluster.eventually("the node serves root", TIMEOUT, has_started).await;
        let refusal = three.send_as(deleted, "GET", "/access", "").await.assert_status(503);
        assert!(refusal.text.contains("cut off"), "a restart must not renew the limit: {}", refusal.text);

        cluster.heal();
        let decision = async || Some(query(three, deleted).await).filter(|status| *status != 503);
        assert_eq!(cluster.eventually("the node decides", TIMEOUT, decision).await, 403);
        assert_eq!(query(three, kept).await, 200);
    });
}

#[test]
fn known_credentials_may_only_read_during_the_grace_period_which_a_restart_does_not_renew() {
    scenario::run(async |cluster| {
        let [one, two, last] = cluster.start(&[&FLAGS[..], &["--auth.read-grace=30s"]].concat()).await;
        let known = user(last, "known").await;
        let has_time = async || last.inspect(|node| node.cluster().meta().get().clock)?;
        cluster.eventually("the meta group has recorded the time", TIMEOUT, has_time).await;
        assert_eq!(query(last, known).await, 200);
        one.kill();
        two.kill();
        cluster.sleep(LIMIT).await;
        assert_eq!([query(last, known).await, query(last, "Basic YTpi").await], [200, 403]);
        let changes = ["/api/v1/write", "/session", "/alertmanager/api/v2/silences", "/api/v1/admin/tsdb/delete_series"];
        for refusal in futures::future::join_all(changes.map(|path| last.send_as(known, "POST", path, ""))).await {
            assert!(refusal.status == 503 && refusal.text.contains("cut off"), "{}", refusal.text);
        }

        last.stop().await;
        last.start();
        cluster.eventually("it can be read", TIMEOUT, async || (last.get("/-/ready?for=reads").await.status == 200).then_some(())).await;
        assert_eq!(query(last, known).await, 200);
        cluster.sleep(3 * LIMIT).await;
        assert_eq!([query(last, known).await, last.get("/-/ready?for=reads").await.status], [503, 503]);
    });
}

#[test]
fn a_majority_of_nodes_serves_users_without_the_meta_group() {
    scenario::run(async |cluster| {
        let nodes: [Node<'_>; 7] = cluster.start(&FLAGS).await;
        let kept = user(nodes[0], "kept").await;
        let members = async || {
            let meta = nodes[0].inspect(|node| node.cluster().meta().get())?;
            let members: Vec<StoreId> = meta.record(ShardId::META)?.voting_stores().collect();
            (members.len() == 5 && meta.voting_stores().len() == 7).then_some(members)
        };
        let members = cluster.eventually("five of seven voting nodes form the meta group", TIMEOUT, members).await;
        for node in nodes {
            cluster.eventually("the node knows the user", TIMEOUT, async || (query(node, kept).await == 200).then_some(())).await;
        }
        let (lost, left): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| members[..3].contains(&StoreId(node.id())));
        lost.into_iter().for_each(Node::kill);
        cluster.sleep(2 * LIMIT).await;
        for node in left {
            assert_eq!(query(node, kept).await, 200);
        }
    });
}
