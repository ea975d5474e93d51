//! Files as users write them, and a machine without CA certificates.

use crate::support::peers::run_script;
use crate::support::{Caller, Node, Shared, Up, ctl, ctl_command, eventually, flotilla, free_ports, wait_level};
use serde_json::Value;
use std::fs;

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn yaml_is_read_with_the_results_of_promtool_and_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    wait_level(&Caller::new(&up));
    run_script(
        "yaml_files.py",
        &up,
        &[("AWS_ACCESS_KEY_ID", "AK"), ("AWS_SECRET_ACCESS_KEY", "SK"), ("AWS_EC2_METADATA_DISABLED", "true")],
    );
}

#[tokio::test]
async fn json_may_have_a_byte_order_mark_and_a_count_an_exponent() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let url = &caller.urls[0];
    let put = |body: &'static str| caller.client.put(format!("{}/limits", shared.workspace_url())).body(body).send();
    let limits: Value = put("\u{FEFF}{\"max_series\": 1e6}").await.unwrap().json().await.unwrap();
    assert_eq!(limits["data"]["max_series"], 1_000_000, "{limits}");
    assert_eq!(put("{\"max_series\": 1.5}").await.unwrap().status(), 400);
    assert_eq!(ctl(url, &["limits", &shared.id, "--set", "max_series=2e6"]).unwrap()["max_series"], 2_000_000);
    let created = caller.client.post(format!("{url}/workspaces")).body("\u{FEFF}{\"alias\": \"a\"}").send().await.unwrap();
    assert_eq!(created.status(), 202);
}

#[tokio::test]
async fn ctl_warns_of_a_second_document_in_a_rules_file() {
    let dir = tempfile::tempdir().unwrap();
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let file = dir.path().join("rules.yml");
    fs::write(&file, "- {regex: a, action: labeldrop}\n---\n- {regex: b, action: labeldrop}\n").unwrap();
    let output = ctl_command(caller.url(), &["--json", "ingest-rules", &shared.id, "--set"]).arg(file).output().unwrap();
    let rules: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(rules["write_relabel_configs"], serde_json::json!([{"regex": "a", "action": "labeldrop"}]));
    assert!(String::from_utf8_lossy(&output.stderr).starts_with("warning: line 3: only the first YAML document is read"));
}

#[test]
fn a_node_warns_at_its_start_if_the_system_has_no_ca_certificates() {
    let (dir, no_certificates) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut command = flotilla();
    command.env_remove("SSL_CERT_FILE").env("SSL_CERT_DIR", no_certificates.path());
    let mut node = Node::start_with(&mut command, "127.0.0.1", &dir.path().join("data"), free_ports(2), &["--bootstrap"]);
    eventually("the node listens or ends", || {
        (std::net::TcpStream::connect(("127.0.0.1", node.port)).is_ok() || node.has_ended()).then_some(())
    });
    let log = node.kill();
    assert!(log.contains("the system has no CA certificates"), "{log}");
}
