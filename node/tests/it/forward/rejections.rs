//! Prometheus and VictoriaMetrics when they reject a whole request because of its contents.

use super::*;
use crate::support::peers::{Prometheus, program};
use crate::support::{MINUTE_MS, Server, free_ports, sum_of};
use std::process::Command;

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn prometheus_refuses_only_the_samples_that_are_too_late() {
    let prometheus = Prometheus::start("storage: {tsdb: {out_of_order_time_window: 10m}}");
    let (_node, sender) = Sender::single().await;
    let receiver = Caller::unpooled(&prometheus.url);
    sender.set(&[destination("window", &prometheus.url, json!({}))]).await;
    sender.write_all(floats("first", 1, &[now_ms()])).await;
    sender.status("window", |status| status["sent"] == 1).await;

    let now = now_ms();
    let late = floats("late", 1, &[now - 91 * MINUTE_MS, now - 90 * MINUTE_MS, now - MINUTE_MS]);
    sender.write_all([late, floats("punctual", 1000, &[now - 2001, now - 2000])].concat()).await;
    let status = sender.status("window", |status| status["oldestUnsentMs"].is_null()).await;
    assert_eq!((&status["sent"], &status["refused"]), (&json!(2002), &json!(2)), "{status}");
    let loss = &status["losses"][0];
    assert!(loss["lastMs"] == now - 90 * MINUTE_MS && loss["message"].as_str().unwrap().contains("late_0"), "{status}");
    let mut expected = contents(&sender, now).await;
    expected.retain(|(_, time, _)| *time >= now - MINUTE_MS);
    assert_eq!(contents(&receiver, now).await, expected);
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn histograms_wait_for_a_prometheus_that_takes_them_and_floats_do_not() {
    let (_node, sender) = Sender::single().await;
    let times = past(10, 1000);
    sender.write_all([floats("f", 100, &times), histograms(&times)[..1].to_vec()].concat()).await;
    let messages = ["prometheus.WriteRequest", V2];
    let destinations = |receivers: &[Prometheus; 2]| {
        [0, 1].map(|at| destination(messages[at], &receivers[at].url, json!({"protobuf_message": messages[at]})))
    };
    let plain = messages.map(|_| Prometheus::without_features(""));
    sender.set_from(times[0] - 1, &destinations(&plain)).await;
    for (name, prometheus) in messages.iter().zip(&plain) {
        let status = sender.status(name, |status| status["sent"] == 1000 && status["held"].is_object()).await;
        let held = &status["held"];
        assert_eq!(json!([held["series"], held["firstMs"], status["refused"], status["losses"]]), json!([1, times[0], 0, []]), "{status}");
        assert!(["native histograms are disabled", "counter"].iter().all(|text| status["errors"].to_string().contains(text)), "{status}");
        assert_eq!(contents(&Caller::unpooled(&prometheus.url), now_ms()).await.len(), 1000);
    }

    let capable = messages.map(|_| Prometheus::start(""));
    sender.set(&destinations(&capable)).await;
    for (name, prometheus) in messages.iter().zip(&capable) {
        let status = sender.status(name, |status| status["oldestUnsentMs"].is_null()).await;
        assert!(status["sent"] == 1010 && status["held"].is_null(), "{status}");
        assert_eq!(contents(&Caller::unpooled(&prometheus.url), now_ms()).await.len(), 10);
    }
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn victoriametrics_gets_each_sample_once_if_it_answers_400_to_large_requests() {
    let (dir, address) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_ports(1)));
    let flags = ["-storageDataPath=data", "-loggerLevel=ERROR", "-maxInsertRequestSize=2KB", &format!("-httpListenAddr={address}")];
    let _server = Server::spawn(Command::new(program("victoria-metrics")).args(flags).current_dir(&dir).env_clear());
    let victoria = Caller::unpooled(&format!("http://{address}"));
    victoria.succeed(Method::GET, "/health", "").await;
    let (_node, sender) = Sender::single().await;
    let times = past(10, 1000);
    let mut huge = floats("huge", 1, &times);
    huge[0].labels.extend((0..3).map(|at| Label { name: format!("l{at}"), value: "x".repeat(800) }));
    sender.write_all([floats("f", 100, &times), huge].concat()).await;

    sender.set_from(times[0] - 1, &[destination("victoria", victoria.url(), json!({}))]).await;
    let status = sender.status("victoria", |status| status["oldestUnsentMs"].is_null()).await;
    assert_eq!((&status["sent"], &status["refused"]), (&json!(1000), &json!(10)), "{status}");
    assert!(status["losses"][0]["message"].as_str().unwrap().contains("huge_0"), "{status}");
    assert_eq!(sum_of(&victoria.metrics(0).await, "vm_rows_inserted_total", &["promremotewrite"]), 1000.0);
}
