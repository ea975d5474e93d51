//! A flood of heavy panels, alone and with other pressures.

use super::canary::{Canary, EGRESS};
use super::watchdog::{Watchdog, small_cluster};
use crate::support::{Caller, PATIENCE, eventually_async, now_ms, remote_write, seconds, series, write_request};
use futures::future::join_all;
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const PRESSURE: Duration = Duration::from_secs(60);
const PANEL_SERIES: usize = 500;

pub(super) async fn store_panel_series(caller: &Caller) {
    let samples: Vec<_> = (1..=200).rev().map(|age| (now_ms() - age * 15_000, 1.0)).collect();
    caller.store(0, (0..PANEL_SERIES).map(|number| series(&[("__name__", "panel"), ("n", &number.to_string())], &samples)).collect()).await;
}

/// Sends requests from many clients until it is dropped. They pause after a failure, as real ones do.
async fn flood(clients: usize, request: impl Fn(usize) -> reqwest::RequestBuilder) {
    let sent = Cell::new(0);
    let client = |_| async {
        loop {
            sent.set(sent.get() + 1);
            let answer = async { request(sent.get()).timeout(PATIENCE).send().await?.error_for_status()?.bytes().await };
            if answer.await.is_err() {
                sleep(Duration::from_secs(1)).await;
            }
        }
    };
    join_all((0..clients).map(client)).await;
}

/// No two panels are the same, so the result cache does not help.
pub(super) async fn panels(caller: &Caller) {
    flood(250, |number| {
        let query = format!("sum(quantile_over_time(0.{number}, panel[30m]))");
        let range = [("query", query), ("start", seconds(now_ms() - 1_800_000)), ("end", seconds(now_ms())), ("step", "2".to_owned())];
        caller.request(number % caller.urls.len(), Method::GET, "/api/v1/query_range").query(&range)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn heavy_panels_delay_no_page() {
    let dir = tempfile::tempdir().unwrap();
    let up = small_cluster(1, &dir, &[EGRESS]);
    let watchdog = Watchdog::start(up.node_pid(1));
    let caller = Caller::new(&up);
    store_panel_series(&caller).await;
    let canaries = Canary::pair(&caller).await;
    // One of these seconds is the interval of the rule.
    Canary::beside(&canaries, Duration::from_secs(6), async {
        timeout(PRESSURE, panels(&caller)).await.unwrap_err();
    })
    .await;
    watchdog.assert_within_limit("panels");
    let problems = caller.data("/cluster/status").await["problems"].take();
    assert!(problems[0]["kind"] == "queries_refused" && problems[0]["workspaces"][0] == "default", "{problems}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_three_nodes_survive_all_pressures_and_a_restart_and_recover() {
    let dir = tempfile::tempdir().unwrap();
    let up = small_cluster(3, &dir, &[EGRESS]);
    let pids = up.node_pids();
    let mut watchdogs: Vec<_> = pids.iter().copied().map(Watchdog::start).collect();
    let caller = Caller::new(&up);
    store_panel_series(&caller).await;
    // Three nodes share saturated cores here.
    let canaries = Canary::pair_with(&caller, "15s").await;
    let rules = "groups: [{name: g, interval: 10s, rules: [{alert: Request, expr: requests, annotations: {id: '{{ $labels.id }}'}}]}]";
    caller.succeed(Method::PUT, "/config/v1/rules/requests", rules).await;
    let write = |number: usize, all| remote_write(caller.request(number % 3, Method::POST, "/api/v1/write"), &write_request(all));
    let explosion = flood(2, |number| {
        let one =
            |index| series(&[("__name__", "requests"), ("id", &format!("{number}-{index:0100}")), ("job", "web")], &[(now_ms(), 1.0)]);
        write(number, (0..2000).map(one).collect())
    });
    let backlog = flood(100, |number| {
        let samples: Vec<_> = (0..100).map(|index| (now_ms() - 100 + index, 1.0)).collect();
        let one = |index| series(&[("__name__", "backlog"), ("job", "agent"), ("n", &format!("{}-{index}", number % 100))], &samples);
        write(number, (0..50).map(one).collect())
    });
    let lists = flood(6, |number| caller.request(number % 3, Method::GET, ["/api/v1/alerts", "/alertmanager/api/v2/alerts"][number % 2]));
    let restart = async {
        sleep(PRESSURE).await;
        kill_process(pids[2], Signal::KILL).unwrap();
        // With the CPU saturated, it may catch up only after the pressure.
        let restarted = eventually_async("the node runs again", || async { up.started_pid(3).filter(|pid| *pid != pids[2]) }).await;
        watchdogs.push(Watchdog::start(restarted));
        sleep(PRESSURE).await;
    };
    let scenario = async {
        tokio::select! {
            _ = async { tokio::join!(panels(&caller), explosion, backlog, lists) } => {}
            () = restart => {}
        }
        // What an operator does about the explosion.
        caller.succeed(Method::DELETE, "/config/v1/rules/requests", "").await;
        let is_ready = async |node| caller.get(node, "/api/v1/query", &[("query", "count(panel)")]).await.0 == StatusCode::OK;
        eventually_async("all nodes answer", || async { join_all([0, 1, 2].map(is_ready)).await.iter().all(|is| *is).then_some(()) }).await;
        // The status reports refusals for 150 s.
        let is_healthy = async {
            while caller.data("/cluster/status").await["verdict"] != "healthy" {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let is_normal = timeout(Duration::from_secs(180), is_healthy).await.is_ok();
        assert!(is_normal, "{}", caller.data("/cluster/status").await["problems"]);
    };
    Canary::beside(&canaries, Duration::from_secs(30 + 15), scenario).await;
    watchdogs.iter().for_each(|watchdog| watchdog.assert_within_limit("all pressures"));
    assert_eq!(up.node_pids()[..2], pids[..2], "a node has restarted");
}
