//! Alerts follow their rules through edits, and their receivers notice nothing.

use super::Ruler;
use alerting::alertmanager::history::Kind;
use alerting::alertmanager::view::EventFilter;
use alerting::rules::AlertState;
use rules::alertmanager::{Query, Response, client};
use service_tests::{WORKSPACE, eventually};
use std::time::Duration;
use tokio::time::sleep;

const MOVING: &str = "{alert: Moving, expr: vector(1), for: 1ms}";

/// Replaces a namespace with groups, each given as its name and its rules.
async fn put(ruler: &Ruler, namespace: &str, groups: &[[&str; 2]]) {
    let groups: Vec<_> = groups.iter().map(|[name, rules]| format!("{{name: {name}, interval: 1s, rules: [{rules}]}}")).collect();
    ruler.put(namespace, &format!("groups: [{}]", groups.join(", "))).await;
}

async fn count_events(ruler: &Ruler, kind: Kind) -> usize {
    let query = Query::History(EventFilter { kinds: vec![kind], limit: 100, ..EventFilter::default() });
    let Response::Json(history) = client::read(&ruler.node.services.rules, WORKSPACE, query).await.unwrap() else { panic!() };
    history["events"].as_array().unwrap().len()
}

fn statuses(ruler: &Ruler) -> Vec<String> {
    ruler.notifications.lock().iter().map(|body| body["status"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_moves_sends_nothing() {
    let ruler = Ruler::start().await;
    put(&ruler, "a", &[["first", MOVING]]).await;
    let active_ms = ruler.firing("a", "Moving").await.alerts[0].lifecycle.active_at_ms;
    eventually("a notification", async || statuses(&ruler).pop()).await;
    let starts_ms = ruler.routed().await[0].alert.starts_at_ms;
    let arrived = async |namespace| assert_eq!(ruler.firing(namespace, "Moving").await.alerts[0].lifecycle.active_at_ms, active_ms);

    ruler.delete("a").await;
    put(&ruler, "b", &[["recreated", MOVING]]).await;
    arrived("b").await;
    let other = "{record: other, expr: '1'}";
    put(&ruler, "b", &[["renamed", MOVING], ["other", other]]).await;
    arrived("b").await;
    put(&ruler, "b", &[["renamed", ""], ["other", &format!("{other}, {MOVING}")]]).await;
    arrived("b").await;
    put(&ruler, "c", &[["copy", MOVING]]).await;
    ruler.delete("b").await;
    arrived("c").await;
    assert_eq!(ruler.routed().await[0].alert.starts_at_ms, starts_ms);

    ruler.delete("c").await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(statuses(&ruler), ["firing", "resolved"]);
    assert_eq!(count_events(&ruler, Kind::Resolved).await, 1);
}

#[tokio::test(start_paused = true)]
async fn namesakes_keep_their_alerts() {
    let ruler = Ruler::start().await;
    let rule = |i: &str, wait: &str| format!(r#"{{alert: Twin, expr: 'label_replace(vector(1), "i", "{i}", "", "")', for: {wait}}}"#);
    let [db, web, new] = [rule("db", "1ms"), rule("web", "1ms"), rule("new", "1h")];
    // Returns the instances that fire after each rule has been evaluated a few times.
    let settled = async |namespace: &str| {
        sleep(Duration::from_secs(4)).await;
        let alerts = ruler.rules(namespace, "Twin").await.into_iter().flat_map(|rule| rule.alerts);
        alerts
            .filter(|alert| alert.state() == AlertState::Firing)
            .map(|alert| alert.labels.get("i").unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    for (rules, expected) in
        [(format!("{db}, {web}"), ["db", "web"]), (format!("{web}, {db}"), ["web", "db"]), (format!("{new}, {db}, {web}"), ["db", "web"])]
    {
        put(&ruler, "twins", &[["g", &rules]]).await;
        assert_eq!(settled("twins").await, expected);
    }
    put(&ruler, "split", &[["g", &db]]).await;
    put(&ruler, "twins", &[["g", &web]]).await;
    assert_eq!([settled("twins").await, settled("split").await], [["web"], ["db"]]);
    assert_eq!((count_events(&ruler, Kind::Firing).await, count_events(&ruler, Kind::Resolved).await), (2, 0));
    let sent = ruler.notifications.lock();
    assert!(!sent.is_empty() && sent.iter().flat_map(|body| body["alerts"].as_array().unwrap()).all(|alert| alert["status"] == "firing"));
}
