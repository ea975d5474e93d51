//! Prometheus, vmagent and the cluster's own scrapes through the loss of a majority.

use crate::support::peers::{Prometheus, program};
use crate::support::scrape::{Peer, flag, write};
use crate::support::{Caller, Machines, Node, Server, ctl, eventually, eventually_async, free_ports, now_ms, seconds, wait_level};
use serde_json::json;
use std::process::Command;

const JOBS: [&str; 3] = ["prometheus", "vmagent", "own"];
const NEWEST: &str = "timestamp(answer)";
/// The scrapes of all jobs for which the outage lasts.
const SCRAPES: usize = 100;

fn rules() -> String {
    let alerts = JOBS.map(|job| format!("{{alert: Absent, expr: 'absent_over_time(answer{{job=\"{job}\"}}[25s])'}}")).join(", ");
    format!("groups: [{{name: g, interval: 3s, rules: [{{record: newest, expr: '{NEWEST}'}}, {alerts}]}}]")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn the_last_node_is_readable_and_rules_then_wait_for_all_backlogs() {
    let dir = tempfile::tempdir().unwrap();
    let target = Peer::start();
    let machines = Machines::new("node", 3);
    let config = flag(&write(&dir, "own.yml", &target.jobs(&["own"])));
    let mut nodes = machines.start(&[&config]);
    let caller = Caller::unpooled(&nodes[0].url);
    wait_level(&caller);
    // They write to a node that dies, so their backlogs arrive only after their backoff.
    let url = format!("{}/api/v1/write", nodes[1].url);
    let _prometheus = Prometheus::start(&format!("remote_write: [url: '{url}']\n{}", target.jobs(&["prometheus"])));
    write(&dir, "vmagent.yml", &target.jobs(&["vmagent"]));
    let _vmagent = Server::spawn(
        Command::new(program("vmagent"))
            .args(["-promscrape.config=vmagent.yml", "-loggerLevel=ERROR", &format!("-remoteWrite.url={url}")])
            .arg(format!("-httpListenAddr=127.0.0.1:{}", free_ports(1)))
            .current_dir(&dir)
            .env_clear(),
    );
    let wait_for_jobs = async |query: &str| {
        let has_all = || async { (caller.result(0, query, now_ms()).await.as_array()?.len() == JOBS.len()).then_some(()) };
        eventually_async(query, has_all).await;
    };
    wait_for_jobs("count_over_time(answer[1m]) > 3").await;
    caller.succeed(reqwest::Method::PUT, "/config/v1/rules/main", rules()).await;
    wait_for_jobs("newest").await;

    nodes.truncate(1);
    let down_ms = now_ms();
    target.heads.lock().unwrap().clear();
    let (status, body) = caller.get(0, "/api/v1/query", &[("query", "answer"), ("partial_response", "true")]).await;
    assert!(status == 200 && body["data"]["result"][2].is_object() && body["warnings"][0].is_string(), "{body}");
    let has_lasted = || async { (target.heads.lock().unwrap().matches("GET ").count() > SCRAPES).then_some(()) };
    eventually_async("the senders have a backlog", has_lasted).await;
    let up_ms = now_ms();
    nodes.extend([1, 2].map(|number| machines.spawn(number, &[&config])));
    eventually("all nodes are ready", || nodes.iter_mut().all(Node::is_ready).then_some(()));

    wait_for_jobs(&format!("timestamp(newest) > {}", seconds(up_ms))).await;
    assert_eq!(caller.result(0, "ALERTS[10m]", now_ms()).await, json!([]));
    let recorded = caller.result(0, &format!("newest[{}ms]", up_ms - down_ms), up_ms).await;
    assert_eq!(recorded.as_array().unwrap().len(), JOBS.len(), "{recorded}");
    for (index, series) in recorded.as_array().unwrap().iter().enumerate() {
        for point in series["values"].as_array().unwrap() {
            let expected = caller.result(0, NEWEST, (point[0].as_f64().unwrap() * 1000.0).round() as i64).await;
            assert_eq!(*point, expected[index]["value"], "{series}");
        }
    }
}

#[tokio::test]
async fn rules_do_not_wait_for_own_targets_that_have_left_or_changed_during_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (target, machines) = (Peer::start(), Machines::new("node", 1));
    let config = flag(&write(&dir, "own.yml", &target.jobs(&["stays", "leaves"])));
    let mut node = machines.start(&[&config]).remove(0);
    let caller = Caller::unpooled(&node.url);
    let first_value = async |query: &str| {
        let value = || async { caller.result(0, query, now_ms()).await[0]["value"][1].as_str()?.parse::<f64>().ok() };
        eventually_async(query, value).await
    };
    let rules = "groups: [{name: g, interval: 1s, rules: [{record: all, expr: count(answer)}]}]";
    caller.succeed(reqwest::Method::PUT, "/config/v1/rules/main", rules).await;
    first_value("count_over_time((all == 2)[1m:1s]) > 3").await;
    eventually("the targets are stored", || machines.data(0).join("scrape-targets.json").exists().then_some(()));

    node.kill();
    let down_ms = now_ms();
    eventually("it is an outage", || (now_ms() > down_ms + 8000).then_some(()));
    let relabeled =
        target.jobs(&["stays"]).replace("static_configs", "metric_relabel_configs: [{target_label: new, replacement: a}], static_configs");
    write(&dir, "own.yml", &relabeled);
    let _node = machines.start(&[&config]);
    // The scrapes are the clock, and a wait would last for 90 of them.
    let scrapes =
        first_value(&format!("count_over_time(answer{{new='a'}}[5m]) and on () timestamp(all) > {}", seconds(down_ms + 8000))).await;
    assert!(scrapes < 60.0, "{scrapes}");
}

#[tokio::test]
async fn up_does_not_wait_for_a_spool_that_the_ingestion_rate_cannot_take() {
    let dir = tempfile::tempdir().unwrap();
    let (target, machines) = (Peer::start(), Machines::new("node", 1));
    let config = flag(&write(&dir, "own.yml", &target.jobs(&["a", "b", "c"])));
    let mut node = machines.start(&[&config]).remove(0);
    ctl(&node.url, &["limits", "default", "--set", "ingestion_rate=1", "--set", "ingestion_burst_size=12"]).unwrap();
    let scrapes = || target.heads.lock().unwrap().matches("GET ").count() / 3;
    eventually("scrapes wait", || (scrapes() > 10).then_some(()));
    node.stop();
    let _node = machines.start(&[&config]);
    let (caller, started_ms, before) = (Caller::unpooled(&node.url), now_ms(), scrapes());
    let query = format!("timestamp(up) > {}", seconds(started_ms));
    eventually_async(&query, || async { (caller.result(0, &query, now_ms()).await.as_array()?.len() == 3).then_some(()) }).await;
    assert!(scrapes() - before < 60, "the wait for the spool would last for 120 scrapes");
}
