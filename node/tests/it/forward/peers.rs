//! Prometheus and VictoriaMetrics as receivers, and Prometheus as the reference sender.

use super::answers::Mock;
use super::*;
use crate::support::peers::{Prometheus, program};
use crate::support::scrape::{Peer, flag, write};
use crate::support::{MINUTE_MS, Server, Up, eventually, free_ports, series, sum_of};
use std::process::Command;
use std::sync::Arc;
use tokio::sync::Semaphore;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn three_shards_deliver_six_hours_to_a_strict_prometheus_through_kills() {
    let dir = tempfile::tempdir().unwrap();
    let receivers = ["prometheus.WriteRequest", V2].map(|message| (message, Prometheus::start(""), Arc::new(Semaphore::new(0))));
    let mut up = Up::ready(3, &dir, &SENDER);
    let (sender, times) = (Sender::at(Caller::unpooled(&up.urls()[0])).await, past(360, MINUTE_MS));
    sender.write_all([floats("f", 27, &times), histograms(&times)].concat()).await;

    let mut destinations = Vec::new();
    for (message, prometheus, answers) in &receivers {
        let shared = (prometheus.url.clone(), Arc::clone(answers));
        // Each answer needs a permit, so a node dies without knowing that Prometheus has stored its last requests.
        let link = serve(move |headers, body| {
            let (url, answers) = shared.clone();
            async move {
                let response = relay(&url, headers, body).await;
                answers.acquire().await.unwrap().forget();
                response
            }
        });
        let settings = json!({"protobuf_message": message, "send_native_histograms": true, "queue_config": {"max_samples_per_send": 37}});
        destinations.push(destination(message, &link.await, settings));
    }
    sender.set_from(times[0] - 1, &destinations).await;
    for nodes in [1..=1, 2..=3, 1..=3] {
        receivers.iter().for_each(|(_, _, answers)| answers.add_permits(70));
        eventually("the backlog shrinks", || receivers.iter().all(|(_, _, answers)| answers.available_permits() == 0).then_some(()));
        up.kill(nodes);
    }
    for (_, prometheus, answers) in &receivers {
        let stored = contents(&Caller::unpooled(&prometheus.url), now_ms()).await.len();
        assert!((1..30 * 360).contains(&stored), "the kills must interrupt the backlog: {stored}");
        answers.add_permits(1 << 20);
    }
    for (name, prometheus, _) in &receivers {
        assert_eq!(await_copy(&sender, &Caller::unpooled(&prometheus.url), now_ms()).await.len(), 30 * 360);
        let status = sender.status(name, |status| status["oldestUnsentMs"].is_null()).await;
        assert_eq!(json!([status["sent"], status["refused"], status["losses"]]), json!([30 * 360, 0, []]), "{status}");
    }
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn protocol_2_holds_at_victoriametrics_and_protocol_1_then_delivers_each_sample_once() {
    let (dir, address) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_ports(1)));
    let flags = ["-storageDataPath=data", "-loggerLevel=ERROR", &format!("-httpListenAddr={address}")];
    let _server = Server::spawn(Command::new(program("victoria-metrics")).args(flags).current_dir(&dir).env_clear());
    let victoria = Caller::unpooled(&format!("http://{address}"));
    victoria.succeed(Method::GET, "/health", "").await;
    let ((_node, sender), times) = (Sender::single().await, past(120, MINUTE_MS));
    let samples: Vec<_> = times.iter().map(|time| (*time, 1.5)).collect();
    sender.store(0, (0..20).map(|id| series(&[("__name__", "m"), ("id", &id.to_string())], &samples)).collect()).await;

    // It answers 204 to protocol 2.0, and stores nothing.
    sender.set_from(times[0] - 1, &[destination("victoria", victoria.url(), json!({"protobuf_message": V2}))]).await;
    let status = sender.status("victoria", |status| status["errors"][0].is_string()).await;
    assert!(status["errors"].to_string().contains("2.0") && status["sent"] == 0, "{status}");

    sender.set(&[destination("victoria", victoria.url(), json!({}))]).await;
    sender.status("victoria", |status| status["sent"] == 2400).await;
    assert_eq!(sum_of(&victoria.metrics(0).await, "vm_rows_inserted_total", &["promremotewrite"]), 2400.0);
    let exported = || async {
        victoria.succeed(Method::POST, "/internal/force_flush", "").await;
        let text = victoria.succeed(Method::GET, "/api/v1/export?match[]=m", "").await.text();
        let stored: Vec<_> = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["timestamps"].take()).collect();
        (stored == vec![json!(times); 20]).then_some(())
    };
    eventually_async("VictoriaMetrics has each sample once", exported).await;
}

const CONFIG: &str = "
global: {external_labels: {cluster: edge, job: overridden, replica: a, Zone: z}}
remote_write:
- url: URL
  queue_config: {batch_send_deadline: 100ms}
  write_relabel_configs:
  - {source_labels: [__name__], regex: 'scrape_samples_.*', action: drop}
  - {source_labels: [cluster, job], separator: /, target_label: origin}
  - {source_labels: [__name__], regex: answer, target_label: __name__, replacement: renamed}
  - {source_labels: [__name__], modulus: 100, target_label: __tmp_hash, action: hashmod}
  - {regex: replica, action: labeldrop}
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn one_prometheus_yml_gives_the_same_labels_from_prometheus_and_flotilla() {
    let (dir, target, mocks) = (tempfile::tempdir().unwrap(), Peer::start(), [Mock::healthy().await, Mock::healthy().await]);
    let [theirs, ours] = mocks.each_ref().map(|mock| CONFIG.replace("URL", &mock.url) + &target.jobs(&["app"]));
    let _prometheus = Prometheus::start(&theirs);
    let _node = Single::start(&[&flag(&write(&dir, "prometheus.yml", &ours))]);
    let [expected, labels] = mocks.map(|mock| mock.await_samples(12).into_iter().map(|(labels, _)| labels).collect::<BTreeSet<_>>());
    assert_eq!(labels, expected);
    assert!(labels.len() == 4 && labels.iter().all(|labels| labels.contains("edge/app")), "{labels:?}");
}
