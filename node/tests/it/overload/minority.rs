//! A node that sends the alerts of a thousand workspaces on its own.

use super::watchdog::{Watchdog, small_cluster};
use crate::support::{Caller, eventually_async, http, now_ms};
use axum::extract::Path;
use axum::routing::post;
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use reqwest::Method;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

const WORKSPACES: usize = 1000;

/// Returns a rule that has a new alert in each of `minutes`. At other times it writes nothing, so that two cores can run the cluster.
fn rules(minutes: &[i64]) -> String {
    let due: Vec<String> = minutes.iter().map(|minute| format!("floor(vector(time() / 60)) == {minute}")).collect();
    format!(r#"groups: [{{name: g, interval: 1m, rules: [{{alert: Tick, expr: 'count_values("minute", {})'}}]}}]"#, due.join(" or "))
}

/// For each minute and workspace, whether each of its pages came from a minority.
type Pages = BTreeMap<i64, BTreeMap<usize, Vec<bool>>>;

/// Creates a workspace with a receiver, and returns the path of its rules.
async fn add_workspace(caller: &Caller, webhook: String) -> String {
    let workspace = caller.create_workspace().await;
    let config = format!(
        "route: {{receiver: hook, group_by: ['...'], group_wait: 0s}}
receivers: [{{name: hook, webhook_configs: [{{url: '{webhook}', send_resolved: false}}]}}]"
    );
    let config = alerting::alertmanager::definition::wrap(&config, &[]);
    caller.succeed(Method::POST, &format!("/workspaces/{workspace}/mimir/api/v1/alerts"), config).await;
    format!("/workspaces/{workspace}/config/v1/rules/ticks")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_the_last_node_pages_for_a_thousand_workspaces_within_its_memory() {
    let pages = Arc::<Mutex<Pages>>::default();
    let received = Arc::clone(&pages);
    let webhook = async move |Path(workspace): Path<usize>, body: String| {
        let notification: Value = serde_json::from_str(&body).unwrap();
        let minute = notification["commonLabels"]["minute"].as_str().unwrap().parse().unwrap();
        let is_from_minority = notification["commonAnnotations"]["sent_by_minority"].is_string();
        received.lock().entry(minute).or_default().entry(workspace).or_default().push(is_from_minority);
    };
    let url = http::serve(axum::Router::new().route("/{workspace}", post(webhook))).await;
    let await_pages = async |minute: i64| {
        tokio::time::sleep(model::time::duration((minute + 1) * 60_000 - now_ms())).await;
        let is_complete = || pages.lock().get(&minute).is_some_and(|paged| paged.len() == WORKSPACES);
        eventually_async("every workspace is paged", || async { is_complete().then_some(()) }).await;
    };
    let dir = tempfile::tempdir().unwrap();
    let up = small_cluster(3, &dir, &["--cluster.initial-shards=1"]);
    let watchdog = Watchdog::start(up.node_pid(1));
    let caller = Caller::new(&up);
    let added = stream::iter(0..WORKSPACES).map(|number| add_workspace(&caller, format!("{url}/{number}")));
    let paths: Vec<String> = added.buffer_unordered(8).collect().await;
    let first = now_ms() / 60_000 + 3;
    let rules = rules(&[first, first + 1, first + 4]);
    stream::iter(&paths).for_each_concurrent(8, |path| caller.succeed(Method::PUT, path, &rules).map(drop)).await;
    assert!(now_ms() / 60_000 < first, "the machine is too slow");
    watchdog.assert_within_limit("before the outage");

    let others = [2, 3].map(|number| up.node_pid(number));
    for pid in others {
        kill_process(pid, Signal::STOP).unwrap();
    }
    await_pages(first).await;
    await_pages(first + 1).await;
    watchdog.assert_within_limit("the outage");

    // The supervisor starts them again.
    for pid in others {
        kill_process(pid, Signal::KILL).unwrap();
    }
    await_pages(first + 4).await;
    watchdog.assert_within_limit("the return");
    let pages = pages.lock();
    let counts = |minute: i64| [true, false].map(|is_wanted| pages[&minute].values().flatten().filter(|is| **is == is_wanted).count());
    let [outage, next, after] = [first, first + 1, first + 4].map(counts);
    assert_eq!([outage, next], [[WORKSPACES, 0]; 2], "pages from the minority, and from the cluster");
    assert_eq!(after.iter().sum::<usize>(), WORKSPACES);
}
