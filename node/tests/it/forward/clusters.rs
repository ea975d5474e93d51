//! Flotilla as the receiver, with SigV4.

use super::*;
use crate::support::{MINUTE_MS, Secured};

/// A cluster with access control and the default sample windows.
struct Receiver {
    _cluster: Secured,
    root: Sender,
    /// An entry of `remote_write` with which others send to it.
    destination: Value,
}

impl Receiver {
    async fn start(message: &str) -> Self {
        let cluster = Secured::start(&[LOOPBACK, "--root-may-write"]).await;
        cluster.world.user("sender", &["aps:RemoteWrite", "aps:ImportSamples"], json!("*")).await;
        let key = cluster.world.access("create-access-key", json!({"user": "sender"})).await;
        let sigv4 = json!({"region": "us-east-1", "access_key": key["accessKeyId"], "secret_key": key["secretAccessKey"]});
        let settings = json!({"sigv4": sigv4, "protobuf_message": message, "send_native_histograms": true});
        let destination = destination("other", &format!("{}/workspaces/default", cluster.world.url), settings);
        Self { root: Sender::at(Caller::root(&cluster.world.url)).await, destination, _cluster: cluster }
    }
}

#[tokio::test]
async fn a_wrong_key_holds_a_backlog_of_a_day_and_the_right_key_delivers_it() {
    let ((_node, sender), receiver, times) = (Sender::single().await, Receiver::start(V2).await, past(288, 5 * MINUTE_MS));
    sender.write_all([floats("f", 7, &times), histograms(&times)].concat()).await;
    let mut wrong = receiver.destination.clone();
    wrong["sigv4"]["secret_key"] = "mistyped".into();
    sender.set_from(times[0] - 1, &[wrong]).await;
    let status = sender.status("other", |status| status["errors"][0].is_string()).await;
    assert!(status["errors"].to_string().contains("403") && status["lagSeconds"].as_f64() >= Some(86_000.0), "{status}");
    assert_eq!(contents(&receiver.root, now_ms()).await, Contents::new());

    sender.set(std::slice::from_ref(&receiver.destination)).await;
    let status = sender.status("other", |status| status["lagSeconds"].as_f64().unwrap() < 60.0).await;
    assert_eq!((&status["sent"], &status["refused"]), (&json!(2880), &json!(0)), "{status}");
    assert_eq!(await_copy(&sender, &receiver.root, now_ms()).await.len(), 2880);
}

#[tokio::test]
async fn two_clusters_that_forward_to_each_other_send_each_sample_once() {
    let (east, west) = (Receiver::start("prometheus.WriteRequest").await, Receiver::start(V2).await);
    east.root.set(std::slice::from_ref(&west.destination)).await;
    west.root.set(std::slice::from_ref(&east.destination)).await;
    // Samples of the first round that kept circling would be counted in the second.
    for total in [13, 26] {
        let times = [now_ms()];
        east.root.write_all([floats("east", 5, &times), histograms(&times)].concat()).await;
        west.root.write_all(floats("west", 5, &times)).await;
        for side in [&east, &west] {
            let status = side.root.status("other", |status| status["sent"].as_u64() >= Some(total)).await;
            assert_eq!((&status["sent"], &status["refused"]), (&json!(total), &json!(0)), "{status}");
        }
    }
    assert_eq!(await_copy(&east.root, &west.root, now_ms()).await.len(), 26);
}

#[tokio::test]
async fn the_backlog_of_an_edge_site_passes_through_a_cluster_to_a_second_region() {
    let [central_node, second_node] = [(); 2].map(|()| Single::start(&[LOOPBACK, "--self-metrics.interval=0"]));
    let (_node, edge) = Sender::single().await;
    let central = Sender::at(Caller::unpooled(&central_node.url)).await;
    central.set(&[destination("standby", &second_node.url, json!({}))]).await;
    central.status("standby", |_| true).await;
    let times = past(100, 3 * MINUTE_MS);
    edge.write_all([floats("f", 7, &times), histograms(&times)].concat()).await;
    edge.set_from(times[0] - 1, &[destination("central", &central_node.url, json!({}))]).await;

    edge.status("central", |status| status["sent"] == 1000).await;
    let status = central.status("standby", |status| status["oldestUnsentMs"].is_null()).await;
    assert_eq!(json!([status["sent"], status["losses"]]), json!([1000, []]), "{status}");
    assert_eq!(await_copy(&edge, &Caller::unpooled(&second_node.url), now_ms()).await.len(), 1000);
}

#[tokio::test]
async fn a_workspace_refuses_its_own_samples_under_any_address_and_takes_those_of_another() {
    let (node, sender) = Sender::single().await;
    crate::support::ctl(&node.url, &["workspace", "create", "--id", "other"]).unwrap();
    let url: &'static str = node.url.clone().leak();
    let balancer = serve(move |headers, body| relay(url, headers, body)).await;
    let own =
        [("direct", node.url.clone()), ("named", format!("http://localhost:{}/workspaces/default", node.port)), ("balanced", balancer)];
    let other = ("other", format!("{}/workspaces/other", node.url));
    let entries: Vec<Value> = own.iter().chain([&other]).map(|(name, url)| destination(name, url, json!({}))).collect();
    sender
        .succeed(Method::PUT, FORWARDING, json!({"global": {"external_labels": {"site": "a"}}, "remote_write": entries}).to_string())
        .await;
    sender.write_all(floats("f", 1, &[now_ms() + 1])).await;
    for (name, _) in own {
        let status = sender.status(name, |status| status["errors"].to_string().contains("is the workspace that sends")).await;
        assert_eq!(status["sent"], 0);
    }
    sender.status("other", |status| status["sent"] == 1).await;
    assert_eq!(contents(&sender, now_ms()).await.len(), 1);
}
