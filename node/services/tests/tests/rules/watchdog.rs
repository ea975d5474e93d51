//! What a dead man's switch gets while rules stall.

use super::{ALERTMANAGER, Ruler};
use alerting::alertmanager::definition::wrap;
use db_client::duty::{Duty, MINUTE};
use service_tests::services::Services;
use service_tests::{TestNode, eventually};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_full_disk_stops_the_repeats_of_watchdog_and_resolves_nothing() {
    let prepare = |services: &mut Services| services.db.cluster.tasks().withhold("disk space");
    let ruler = Ruler::on(TestNode::start_with(None, &[], prepare).await).await;
    ruler.node.define(None, &wrap(&ALERTMANAGER.replace("group_wait: 0s", "group_wait: 0s, repeat_interval: 30s"), &[])).await;
    ruler.put("main", "groups: [{name: g, interval: 15s, rules: [{alert: Watchdog, expr: vector(1)}]}]").await;
    let sent_within = async |time| {
        ruler.notifications.lock().clear();
        sleep(time).await;
        let sent = ruler.notifications.lock();
        assert!(sent.iter().all(|body| body["status"] == "firing"), "{sent:?}");
        sent.len()
    };
    assert!(sent_within(MINUTE * 2).await >= 3);

    let disk = ruler.node.services.db.cluster.disk_state();
    disk.record(9, 10);
    assert!(sent_within(MINUTE * 9 / 2).await >= 6, "a short stall raises no false alarm");
    assert_eq!(sent_within(MINUTE * 3).await, 0);
    assert!(!ruler.node.overdue(Duty::Rules).is_empty());

    assert_eq!(sent_within(MINUTE * 15).await, 0);

    disk.record(11, 10);
    assert!((1..=2).contains(&sent_within(MINUTE).await), "the omitted repeats are not made up for");
    eventually("the rules are current", async || ruler.node.overdue(Duty::Rules).is_empty().then_some(())).await;
}
