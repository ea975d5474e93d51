//! Rotations of the key file. Whenever the status says that no node needs a key, all nodes must start and answer without it.

use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, create_workspace, status, value, wait_level, write};
use model::time::format_time;
use serde_json::{Value, json};
use sim::scenario::{self, Cluster, Node, Series};
use std::path::Path;

const RULES: &str = "/config/v1/rules/kept";
const SILENCES: &str = "/alertmanager/api/v2/silences";

/// Replaces the key file, whose keys repeat these bytes. A node reads it at its next start.
fn write_keys(path: &Path, bytes: &[u8]) {
    std::fs::write(path, bytes.iter().map(|byte| format!("{byte:02x}").repeat(32) + "\n").collect::<String>()).unwrap();
}

/// Waits until a key other than the current one has this state, and no node needs a third.
async fn wait_state(node: Node<'_>, state: &str) -> Value {
    let has_state = async || {
        let status = status(node).await;
        let others = status["encryptionKeys"].as_array()?.get(1..)?;
        let is_reached =
            others.iter().any(|key| key["state"] == state) && others.iter().all(|key| key["state"] == state || key["state"] == "unused");
        is_reached.then_some(status)
    };
    node.cluster.eventually(&format!("a key is {state}"), TIMEOUT, has_state).await
}

/// A workspace with a sample, which needs its data key.
struct Tenant {
    id: String,
    written_ms: i64,
}

async fn add_tenant(node: Node<'_>) -> Tenant {
    let id = create_workspace(node).await;
    let written_ms = node.cluster.now_ms();
    let is_written = async || (write(node, &id, &[Series::new("kept", &[], &[(written_ms, 7.0)])]).await.status == 204).then_some(());
    node.cluster.eventually("the workspace takes a sample", TIMEOUT, is_written).await;
    Tenant { id, written_ms }
}

/// Stores a rule file and a silence, which the cluster key encrypts in the meta group and in a control group.
async fn add_documents(node: Node<'_>) {
    call(node, "POST", RULES, "{name: g, interval: 1h, rules: [{record: quokka, expr: vector(1)}]}").await.assert_status(202);
    let now_ms = node.cluster.now_ms();
    let matcher = json!({"name": "alertname", "value": "A", "isRegex": false});
    let silence = json!({
        "matchers": [matcher], "startsAt": format_time(now_ms), "endsAt": format_time(now_ms + 3_600_000), "createdBy": "test", "comment": "narwhal",
    });
    call(node, "POST", SILENCES, &silence.to_string()).await.assert_status(200);
}

async fn assert_whole(cluster: &Cluster, tenants: &[Tenant]) {
    for node in cluster.nodes() {
        node.ready().await;
        for tenant in tenants {
            let is_served = async || (node.query(&tenant.id, "kept", tenant.written_ms).await.status == 200).then_some(());
            cluster.eventually("the workspace answers", TIMEOUT, is_served).await;
            assert_eq!(value(node, &tenant.id, "kept", tenant.written_ms).await, 7.0);
        }
        assert!(call(node, "GET", RULES, "").await.text.contains("quokka"));
        assert!(call(node, "GET", SILENCES, "").await.text.contains("narwhal"));
    }
    let first = cluster.nodes()[0];
    // The power losses are reported for an hour.
    let is_sound = |status: &Value| {
        status["warnings"] == json!([]) && status["problems"].as_array().is_some_and(|all| all.iter().all(|one| one["duty"] == "uptime"))
    };
    cluster.eventually("the cluster has no other problem", TIMEOUT, async || Some(status(first).await).filter(is_sound)).await;
}

#[test]
fn c11_the_old_key_is_not_needed_after_rotations_with_generated_power_losses() {
    scenario::run(async |cluster| {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        write_keys(&file, &[1]);
        let nodes: [Node<'_>; 3] = cluster.start(&[NO_USAGE_TRACKING, &format!("--storage.encryption-key-file={}", file.display())]).await;
        wait_level(&nodes).await;
        let mut tenants = vec![add_tenant(nodes[0]).await];
        add_documents(nodes[0]).await;
        let mut random = cluster.random("power losses");

        for new in [2, 3] {
            write_keys(&file, &[new - 1, new]);
            // A graceful stop writes checkpoints with the old key.
            for node in &nodes[..2] {
                node.stop().await;
                node.restart().await;
            }
            // The first node learns the keys of the second with its next ping.
            let note = format!("in the key file of node {}.", nodes[2].name());
            let is_noted = async || wait_state(nodes[0], "pending").await["notes"].to_string().contains(&note).then_some(());
            cluster.eventually("the status names the last node", TIMEOUT, is_noted).await;
            nodes[2].restart().await;
            tenants.push(add_tenant(nodes[2]).await);
            for _ in 0..2 {
                cluster.sleep(random.millis(0, 12_000)).await;
                random.pick(&nodes).unwrap().restart().await;
            }
            let done = wait_state(nodes[0], "unused").await;
            assert!(done["notes"].to_string().contains("It can then be destroyed"), "{done}");

            write_keys(&file, &[new]);
            nodes.iter().for_each(|node| node.kill());
            nodes.iter().for_each(|node| node.start());
            assert_whole(cluster, &tenants).await;
        }
        nodes[1].wipe();
        nodes[1].start();
        assert_whole(cluster, &tenants).await;
    });
}
