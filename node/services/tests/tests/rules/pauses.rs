//! A process that stands still, and leads again without an election.

use super::Ruler;
use alerting::alertmanager::alert::PostedAlert;
use rules::alertmanager::client::post_alerts;
use service_tests::{WORKSPACE, eventually};
use std::time::Duration;
use tokio::time::{advance, sleep};

#[tokio::test(start_paused = true)]
async fn a_posted_alert_that_ends_during_a_pause_is_resolved_only_if_its_client_stays_away() {
    let ruler = Ruler::start().await;
    let alert = PostedAlert {
        labels: [("alertname".to_owned(), "Posted".to_owned())].into(),
        annotations: Default::default(),
        generator_url: String::new(),
        starts_at_ms: None,
        ends_at_ms: Some(ruler.node.now_ms() + 16_000),
    };
    post_alerts(&ruler.node.services.rules, WORKSPACE, vec![alert]).await.unwrap();
    let statuses = || ruler.notifications.lock().iter().map(|body| body["status"].clone()).collect::<Vec<_>>();
    eventually("it fires", async || statuses().pop()).await;
    advance(Duration::from_secs(20)).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(statuses(), ["firing"]);
    sleep(Duration::from_secs(250)).await;
    assert_eq!(statuses(), ["firing", "resolved"]);
}
