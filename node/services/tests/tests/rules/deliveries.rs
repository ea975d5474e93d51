//! The attempts to deliver a notification.

use super::ALERTMANAGER;
use alerting::alertmanager::alert::PostedAlert;
use alerting::alertmanager::definition::wrap;
use alerting::alertmanager::view::EventFilter;
use futures::FutureExt;
use notify::SendError;
use rules::alertmanager::{Query, Response, client};
use service_tests::{TestNode, WORKSPACE, eventually};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

async fn history(node: &TestNode) -> serde_json::Value {
    let query = Query::History(EventFilter { limit: 100, ..EventFilter::default() });
    let Response::Json(history) = client::read(&node.services.rules, WORKSPACE, query).await.unwrap() else { panic!("not a history") };
    history
}

/// Returns the results of all attempts, oldest first.
async fn attempts(node: &TestNode) -> Vec<String> {
    let history = history(node).await;
    let events = history["events"].as_array().unwrap().iter().rev();
    events.filter(|event| event["attempt"].is_number()).map(|event| event["kind"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_notification_is_retried_although_rendering_took_longer_than_the_retry_period() {
    let node = TestNode::start(&[]).await;
    let service = &node.services.rules;
    let is_first = AtomicBool::new(true);
    service.notifier().intercept(move |_, _| {
        let fails = is_first.swap(false, Ordering::Relaxed);
        async move { if fails { Err(SendError::Timeout(Duration::ZERO)) } else { Ok(Default::default()) } }.boxed()
    });
    service.notifier().intercept_probes(|| async { true }.boxed());
    node.define(None, &wrap(ALERTMANAGER, &[])).await;

    // Templates take no time on a paused clock, so the test holds their slots as slow ones would.
    let mut slots = Vec::new();
    while let Ok(slot) = timeout(Duration::from_millis(1), service.notification_slot(WORKSPACE)).await {
        slots.push(slot.unwrap());
    }
    let alert = PostedAlert { labels: [("alertname".to_owned(), "A".to_owned())].into(), ..PostedAlert::default() };
    eventually("the alert is stored", async || client::post_alerts(service, WORKSPACE, vec![alert.clone()]).await.ok()).await;
    sleep(Duration::from_secs(40)).await;
    assert!(attempts(&node).await.is_empty());
    drop(slots);

    let results = eventually("two attempts", async || Some(attempts(&node).await).filter(|results| results.len() >= 2)).await;
    assert_eq!(results, ["retrying", "delivered"]);
}

#[tokio::test(start_paused = true)]
async fn a_page_goes_out_without_a_failed_template_or_an_invalid_attribute_and_the_history_names_both() {
    let node = TestNode::start(&[]).await;
    let service = &node.services.rules;
    service.notifier().intercept(|_, _| async { Ok(Default::default()) }.boxed());
    let config = "route: {receiver: r, group_wait: 0s}
receivers:
- name: r
  sns_configs:
  - topic_arn: arn:aws:sns:us-east-1:000000000000:t
    api_url: http://127.0.0.1:1/
    sigv4: {region: us-east-1, access_key: a, secret_key: b}
    subject: '{{ novel .Status }}'
    attributes: {'a b': c}";
    node.define(None, &wrap(config, &[])).await;
    let alert = PostedAlert { labels: [("alertname".to_owned(), "A".to_owned())].into(), ..PostedAlert::default() };
    eventually("the alert is stored", async || client::post_alerts(service, WORKSPACE, vec![alert.clone()]).await.ok()).await;
    let mut results = eventually("two events", async || Some(attempts(&node).await).filter(|results| results.len() == 2)).await;
    results.sort();
    assert_eq!(results, ["delivered", "modified"]);
    let history = history(&node).await.to_string();
    assert!(history.contains("novel") && history.contains(r#"the attribute \"a b\" was removed"#), "{history}");
}
