//! Alertmanager while its leader changes.

use crate::support::{THREE_SHARDS, TIMEOUT, call, control_leader, wait_egress_fault, wait_level};
use alerting::receivers::Content;
use api::ApiHandle;
use futures::FutureExt;
use model::time::format_time;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sim::scenario::{self, Cluster, Node};
use std::sync::Arc;
use std::time::Duration;

const API: &str = "/alertmanager/api/v2";
const HOUR_MS: i64 = 3_600_000;
/// The URL is never dialed, because the notifiers are intercepted.
const CONFIG: &str = "route: {receiver: hook, group_by: [alertname], group_wait: 0s, group_interval: 1s}
receivers: [{name: hook, webhook_configs: [{url: 'http://webhook.invalid/'}]}]
";

/// One attempt to deliver a notification.
#[derive(Clone, Debug)]
struct Attempt {
    id: String,
    body: Value,
}

/// A webhook receiver. It does not answer the first attempt for the alert `Stalled`.
#[derive(Clone, Default)]
struct Receiver(Arc<Mutex<Vec<Attempt>>>);

impl Receiver {
    fn intercept(&self, node: &ApiHandle) {
        let receiver = self.clone();
        node.rules().notifier().intercept(move |_, message| {
            let Content::Http(http) = &message.content else { panic!("the only integration is a webhook") };
            let body: Value = serde_json::from_str(http.requests[0].body.expose()).unwrap();
            let stalls = body["groupLabels"]["alertname"] == "Stalled" && receiver.attempts("Stalled").is_empty();
            receiver.0.lock().push(Attempt { id: message.id.clone(), body });
            if stalls { std::future::pending().boxed() } else { async { Ok(Default::default()) }.boxed() }
        });
    }

    fn attempts(&self, alertname: &str) -> Vec<Attempt> {
        self.0.lock().iter().filter(|attempt| attempt.body["groupLabels"]["alertname"] == alertname).cloned().collect()
    }

    /// Waits for as many attempts as `statuses` has, and checks their statuses.
    async fn wait(&self, cluster: &Cluster, alertname: &str, statuses: &[&str]) -> Vec<Attempt> {
        let arrived = async || Some(self.attempts(alertname)).filter(|attempts| attempts.len() >= statuses.len());
        let attempts = cluster.eventually(&format!("{alertname} is sent as {statuses:?}"), TIMEOUT, arrived).await;
        assert_eq!(attempts.iter().map(|attempt| &attempt.body["status"]).collect::<Vec<_>>(), statuses);
        attempts
    }
}

async fn get(node: Node<'_>, path: &str) -> Value {
    call(node, "GET", &format!("{API}/{path}"), "").await.assert_status(200).json()
}

async fn post(node: Node<'_>, path: &str, body: Value) -> Value {
    call(node, "POST", &format!("{API}/{path}"), &body.to_string()).await.assert_status(200).json()
}

/// Sends an alert, which is resolved if `ends_in_ms` is negative.
async fn send_alert(node: Node<'_>, alertname: &str, ends_in_ms: i64) {
    let [starts, ends] = [-60_000, ends_in_ms].map(|offset_ms| format_time(node.cluster.now_ms() + offset_ms));
    post(node, "alerts", json!([{"labels": {"alertname": alertname}, "startsAt": starts, "endsAt": ends}])).await;
}

/// Creates a silence and returns its ID.
async fn silence(node: Node<'_>, alertname: &str) -> String {
    let [starts, ends] = [0, HOUR_MS].map(|offset_ms| format_time(node.cluster.now_ms() + offset_ms));
    let matcher = json!({"name": "alertname", "value": alertname, "isRegex": false});
    let silence = json!({"matchers": [matcher], "startsAt": starts, "endsAt": ends, "createdBy": "test", "comment": "maintenance"});
    post(node, "silences", silence).await["silenceID"].as_str().unwrap().to_owned()
}

/// Waits until the history has `count` deliveries for an alert.
async fn wait_recorded(node: Node<'_>, alertname: &str, count: usize) {
    let path = format!("history?filter=alertname={alertname}&kind=delivered");
    node.cluster.eventually(&path, TIMEOUT, async || get(node, &path).await["events"].get(count - 1).map(drop)).await;
}

#[test]
fn killing_nodes_loses_no_silence_and_repeats_only_the_unrecorded_notification() {
    scenario::run(async |cluster| {
        let receiver = Receiver::default();
        let intercepting = receiver.clone();
        cluster.on_start(move |node| intercepting.intercept(node));
        let nodes @ [one, two, three] = cluster.start(&[THREE_SHARDS]).await;
        call(one, "POST", "/mimir/api/v1/alerts", &alerting::alertmanager::definition::wrap(CONFIG, &[])).await.assert_status(201);
        send_alert(two, "Recorded", HOUR_MS).await;
        wait_recorded(three, "Recorded", 1).await;
        let id = silence(one, "Quiet").await;
        send_alert(two, "Quiet", HOUR_MS).await;
        send_alert(three, "Stalled", HOUR_MS).await;
        receiver.wait(cluster, "Stalled", &["firing"]).await;
        send_alert(one, "Stalled", -1000).await;

        control_leader(one).await.restart().await;
        let stalled = receiver.wait(cluster, "Stalled", &["firing", "firing", "resolved"]).await;
        assert!(stalled[0].id == stalled[1].id && stalled[1].id != stalled[2].id, "{stalled:?}");
        wait_recorded(one, "Stalled", 2).await;

        futures::future::join_all(nodes.map(Node::restart)).await;
        for node in nodes {
            assert_eq!(get(node, &format!("silence/{id}")).await["status"]["state"], "active");
            let alerts = get(node, "alerts").await;
            let mut names: Vec<_> = alerts.as_array().unwrap().iter().filter_map(|alert| alert["labels"]["alertname"].as_str()).collect();
            names.sort_unstable();
            assert_eq!(names, ["Quiet", "Recorded"]);
        }
        send_alert(two, "Recorded", -1000).await;
        receiver.wait(cluster, "Recorded", &["firing", "resolved"]).await;
        assert_eq!((receiver.attempts("Stalled").len(), receiver.attempts("Quiet").len()), (3, 0));
    });
}

#[test]
fn i33_another_node_notifies_a_receiver_that_the_leader_cannot_reach() {
    scenario::run(async |cluster| {
        // Only the second node that is asked reaches the receiver.
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&attempts);
        cluster.on_start(move |node| {
            let (attempts, store) = (Arc::clone(&recorded), node.cluster().store_id());
            node.rules().notifier().intercept(move |_, message| {
                let mut attempts = attempts.lock();
                attempts.push((store, message.id.clone()));
                let is_cut_off = attempts[0].0 == store;
                async move { if is_cut_off { Err(notify::SendError::Timeout(TIMEOUT)) } else { Ok(Default::default()) } }.boxed()
            });
        });
        let [one, two, _] = cluster.start(&[THREE_SHARDS]).await;
        call(one, "POST", "/mimir/api/v1/alerts", &alerting::alertmanager::definition::wrap(CONFIG, &[])).await.assert_status(201);
        for alertname in ["First", "Second"] {
            send_alert(two, alertname, HOUR_MS).await;
            wait_recorded(one, alertname, 1).await;
        }
        let attempts = attempts.lock().clone();
        assert!(attempts.len() == 3 && attempts[0].1 == attempts[1].1 && attempts[1].0 == attempts[2].0, "{attempts:?}");
    });
}

#[test]
fn i33_another_node_posts_to_an_external_alertmanager_that_the_leader_cannot_reach() {
    scenario::run(async |cluster| {
        let senders = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&senders);
        cluster.on_start(move |node| {
            let (senders, store) = (Arc::clone(&recorded), node.cluster().store_id());
            node.rules().notifier().intercept(move |_, message| {
                let Content::Http(http) = &message.content else { panic!("alerts are posted") };
                let alerts: Value = serde_json::from_str(http.requests[0].body.expose()).unwrap();
                let mut senders = senders.lock();
                senders.push((store, alerts[0]["labels"]["alertname"].clone()));
                if senders[0].0 == store { std::future::pending().boxed() } else { async { Ok(Default::default()) }.boxed() }
            });
        });
        let nodes @ [one, _, _] = cluster.start(&[THREE_SHARDS, "--rules.alert.resend-delay=1h"]).await;
        wait_level(&nodes).await;
        let settings = "alerting: {alertmanagers: [{timeout: 2s, static_configs: [targets: ['alertmanager.invalid:9093']]}]}";
        call(one, "PUT", "/config/v1/rule-settings", settings).await.assert_status(202);
        for (name, attempts) in [("First", 2), ("Second", 3)] {
            let group = format!("{{name: g, interval: 1s, rules: [{{alert: {name}, expr: vector(1)}}]}}");
            call(one, "POST", &format!("/config/v1/rules/{name}"), &group).await.assert_status(202);
            cluster.eventually("the alert is posted", TIMEOUT, async || (senders.lock().len() >= attempts).then_some(())).await;
        }
        let senders = senders.lock().clone();
        let (leader, other) = (senders[0].0, senders[1].0);
        assert_ne!(leader, other);
        assert_eq!(senders, [(leader, json!("First")), (other, json!("First")), (other, json!("Second"))]);
    });
}

#[test]
fn i33_a_leader_whose_packets_to_receivers_are_dropped_delays_a_page_by_seconds_and_is_named() {
    scenario::run(async |cluster| {
        let nodes @ [one, _, _] = cluster.start(&[THREE_SHARDS, "--rules.alert.resend-delay=1h"]).await;
        wait_level(&nodes).await;
        call(one, "POST", "/mimir/api/v1/alerts", &alerting::alertmanager::definition::wrap(CONFIG, &[])).await.assert_status(201);
        let leader = control_leader(one).await;
        let received = Arc::new(Mutex::new(Vec::new()));
        for node in nodes {
            let delay = if node == leader { TIMEOUT } else { Duration::ZERO };
            let received = Arc::clone(&received);
            node.inspect(|node| {
                node.rules().notifier().intercept_probes(move || tokio::time::sleep(delay).map(|()| true).boxed());
                node.rules().notifier().intercept(move |_, message| {
                    let Content::Http(http) = &message.content else { panic!("all requests use HTTP") };
                    received.lock().extend(delay.is_zero().then(|| http.requests[0].url.expose().to_owned()));
                    // The receiver is slow, which must not repeat a request.
                    tokio::time::sleep(delay + Duration::from_secs(5)).map(|()| Ok(Default::default())).boxed()
                });
            });
        }
        let arrives = async |host: &str| received.lock().iter().any(|url| url.contains(host)).then_some(());
        send_alert(one, "Page", HOUR_MS).await;
        cluster.eventually("the page arrives", Duration::from_secs(5), async || arrives("webhook").await).await;
        wait_recorded(one, "Page", 1).await;
        assert_eq!(received.lock().len(), 1);
        wait_egress_fault(nodes.into_iter().find(|node| *node != leader).unwrap(), leader, "receivers").await;

        let settings = "alerting: {alertmanagers: [{timeout: 30s, static_configs: [targets: ['external.invalid:9093']]}]}";
        call(one, "PUT", "/config/v1/rule-settings", settings).await.assert_status(202);
        call(one, "POST", "/config/v1/rules/a", "{name: g, interval: 1s, rules: [{alert: A, expr: vector(1)}]}").await.assert_status(202);
        cluster.eventually("the alert arrives", Duration::from_secs(8), async || arrives("external").await).await;
    });
}
