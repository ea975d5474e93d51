//! Senders of an HA pair, and rules for what is taken in.

use crate::support::peers::run_script;
use crate::support::{
    Caller, Shared, Up, ctl, eventually, eventually_async, free_ports, now_ms, remote_write, series, wait_level, write_request,
};
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

const SERIES: i64 = 20;
const SCRAPE_MS: i64 = 500;

/// A sender of a pair as agents are: scrapes on its own, and sends what is not answered with a success once more, until it is ended.
async fn keep_scraping(caller: Caller, replica: &'static str, newest: Arc<AtomicI64>) {
    for n in 0usize.. {
        let t = now_ms();
        let scraped = (0..SERIES).map(|i| {
            let labels = [("__name__", "scrapes_total"), ("__replica__", replica), ("cluster", "eu"), ("i", &i.to_string())];
            series(&labels, &[(t, if replica == "a" { 1.0 } else { 2.0 })])
        });
        let message = write_request(scraped.collect());
        for attempt in n.. {
            let request = caller.request(attempt % caller.urls.len(), Method::POST, "/api/v1/write");
            // A node may be down.
            match remote_write(request, &message).send().await.map(|answer| answer.status()) {
                Ok(status) if status.is_success() => break,
                Ok(status) => assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "a sender never retries another error"),
                Err(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        newest.store(t, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(SCRAPE_MS as u64)).await;
    }
}

/// What is stored of each series, by time: whose samples they are.
async fn stored(caller: &Caller, node: usize, at_ms: i64) -> Vec<Vec<(f64, String)>> {
    let found = caller.result(node, "scrapes_total[10m]", at_ms).await;
    let samples = |one: &Value| {
        assert_eq!(one["metric"].as_object().unwrap().len(), 3, "name, cluster and i: {one}");
        one["values"].as_array().unwrap().iter().map(|v| (v[0].as_f64().unwrap(), v[1].as_str().unwrap().to_owned())).collect()
    };
    found.as_array().unwrap().iter().map(samples).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c10_a_series_follows_one_sender_of_a_pair_and_the_other_after_its_end_whoever_leads() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::ready(3, &dir, &[]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    let newest = [Arc::<AtomicI64>::default(), Arc::default()];
    let a = tokio::spawn(keep_scraping(Caller::new(&up), "a", Arc::clone(&newest[0])));
    eventually("a writes", || (newest[0].load(Ordering::Relaxed) > 0).then_some(()));
    let b = tokio::spawn(keep_scraping(Caller::new(&up), "b", Arc::clone(&newest[1])));
    let begin_ms = now_ms();
    tokio::time::sleep(Duration::from_secs(4)).await;
    a.abort();
    let died_ms = newest[0].load(Ordering::Relaxed)..=now_ms();
    // Whom the shards follow is known to those that lead after this one.
    kill_process(up.node_pid(1), Signal::KILL).unwrap();
    let turned = tokio::time::timeout(Duration::from_secs(60), async {
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let newest = caller.result(1, "min(scrapes_total)", now_ms()).await;
            if newest[0]["value"][1] == "2" {
                return;
            }
        }
    });
    turned.await.expect("the other sender is followed");
    let turned_ms = now_ms();
    eventually("b goes on", || (newest[1].load(Ordering::Relaxed) > turned_ms + 1000).then_some(()));
    b.abort();
    // What it was sending may yet be stored.
    let at_ms = newest[1].load(Ordering::Relaxed);
    let expected = stored(&caller, 1, at_ms).await;
    assert_eq!(expected.len() as i64, SERIES);
    for samples in &expected {
        let turn = samples.iter().position(|(_, sender)| sender == "2").unwrap();
        assert!(samples[..turn].iter().all(|(_, sender)| sender == "1") && samples[turn..].iter().all(|(_, sender)| sender == "2"));
        let (last, first) = (samples[turn - 1].0 * 1000.0, samples[turn].0 * 1000.0);
        assert!(died_ms.contains(&(last.round() as i64)), "all that a sent was taken: {last} {died_ms:?}");
        // What b sent, with the time of its scrape, may have waited for its shard.
        assert!(first - last >= 29_000.0, "a was given {} ms", first - last);
        // Elections of new leaders and the scrapes themselves take their time on a loaded machine.
        assert!(first - last < 45_000.0, "{} ms without a sample", first - last);
    }
    up.line("node-1: died");
    eventually("all nodes answer", || caller.urls.iter().all(|url| ctl(url, &["status"]).is_ok_and(|s| s["ready"] == true)).then_some(()));
    let caller = Caller::new(&up);
    for node in 0..3 {
        assert_eq!(stored(&caller, node, at_ms).await, expected, "node {node}");
    }
    assert!(begin_ms < *died_ms.start(), "they wrote side by side");
    // A request of the one that is not followed is a success of its own kind; what has no twin is taken beside.
    let of = |replica: &'static str| {
        series(&[("__name__", "scrapes_total"), ("__replica__", replica), ("cluster", "eu"), ("i", "0")], &[(now_ms(), 1.0)])
    };
    caller.store(0, vec![of("b")]).await;
    assert_eq!(caller.write(0, "/api/v1/write", vec![of("a")]).await.0, StatusCode::ACCEPTED);
    let mixed = vec![of("a"), series(&[("__name__", "alone"), ("cluster", "eu")], &[(now_ms(), 7.0)])];
    caller.store(1, mixed).await;
    assert_eq!(caller.result(2, "alone", now_ms()).await[0]["value"][1], "7");
    let metrics = caller.metrics(0).await;
    assert!(metrics.contains("flotilla_ha_deduplicated_samples_total{workspace=\"default\"}"), "{metrics}");
    assert!(metrics.contains("flotilla_ha_elections_total{workspace=\"default\"}"));
}

#[tokio::test]
async fn rules_are_tried_on_live_series_and_hold_on_every_node_once_they_are_set() {
    let dir = tempfile::tempdir().unwrap();
    let shared = Shared::cluster().await;
    let caller = &shared.caller;
    let write = |node: usize| {
        let one = |name: &str, pod: &str| series(&[("__name__", name), ("job", "a"), ("pod", pod)], &[(now_ms(), 1.0)]);
        async move { caller.write(node, "/api/v1/write", vec![one("up", "x"), one("up", "y"), one("go_gc", "x"), one("build", "x")]).await }
    };
    assert_eq!(write(0).await, (StatusCode::NO_CONTENT, String::new()));
    let file = dir.path().join("rules.yml");
    let drop_noise = "- source_labels: [__name__]\n  regex: go_.*\n  action: drop\n";
    std::fs::write(&file, format!("write_relabel_configs:\n{drop_noise}- regex: pod\n  action: labeldrop\n")).unwrap();
    let file = file.to_str().unwrap();
    let tried = ctl(&caller.urls[1], &["ingest-rules", &shared.id, "--dry-run", file]).unwrap();
    let counts = ["live", "examined", "unchanged", "changed", "dropped", "merged", "refused"].map(|kind| tried[kind].as_i64().unwrap());
    assert_eq!((counts, &tried["isSample"]), ([4, 4, 0, 3, 1, 2, 0], &json!(false)), "{tried}");
    assert_eq!(tried["examples"]["dropped"], json!([r#"{__name__="go_gc", job="a", pod="x"}"#]));
    assert_eq!(tried["examples"]["merged"][0]["into"], r#"{__name__="up", job="a"}"#);
    let far = format!("{}/ingest-rules/dry-run?lookback=3h", shared.workspace_url());
    let refused = caller.client.post(far).body("[]").send().await.unwrap();
    assert_eq!(refused.status(), StatusCode::BAD_REQUEST, "series that ended would be missing");
    let shown = || ctl(&caller.urls[2], &["ingest-rules", &shared.id]).unwrap();
    assert_eq!(shown(), json!({"ha_deduplication": true, "write_relabel_configs": []}), "trying sets nothing");

    std::fs::write(file, drop_noise).unwrap();
    ctl(&caller.urls[0], &["ingest-rules", &shared.id, "--set", file]).unwrap();
    assert_eq!(shown()["write_relabel_configs"], json!([{"source_labels": ["__name__"], "regex": "go_.*", "action": "drop"}]));
    // The nodes know all of these series from before.
    for node in 0..3 {
        wait_rules(caller, node).await;
        for _ in 0..2 {
            assert_eq!(write(node).await, (StatusCode::NO_CONTENT, String::new()), "a success for the sender");
        }
        let metrics = caller.metrics(node).await;
        let is_counted = |line: &str| {
            line.starts_with("flotilla_discarded_samples_total") && line.contains(&shared.id) && line.contains("reason=\"relabel\"")
        };
        assert!(metrics.lines().any(is_counted), "{metrics}");
    }
    let kept = caller.result(0, "count_over_time(go_gc[5m])", now_ms()).await;
    assert_eq!(kept[0]["value"][1], "1", "only what came before the rules");
    assert_eq!(caller.result(0, "count_over_time(build[5m])", now_ms()).await[0]["value"][1], "7");

    std::fs::write(file, "- {action: drop, regex: '('}").unwrap();
    let refused = ctl(&caller.urls[0], &["ingest-rules", &shared.id, "--set", file]).unwrap_err();
    assert!(refused.contains("rule 1: error parsing regexp"), "{refused}");
    let put = |body: &'static str| caller.request(1, Method::PUT, &shared.path("ingest-rules")).body(body).send();
    assert_eq!(put("[]").await.unwrap().status(), StatusCode::OK);
    assert_eq!(shown()["write_relabel_configs"], json!([]));
}

/// Waits until a node has heard of the newest rules.
async fn wait_rules(caller: &Caller, node: usize) {
    let is_dropped = || async {
        let t = now_ms();
        let probe = vec![series(&[("__name__", "go_probe"), ("t", &t.to_string())], &[(t, 1.0)])];
        caller.store(node, probe).await;
        (caller.result(node, &format!("go_probe{{t=\"{t}\"}}"), t).await == json!([])).then_some(())
    };
    eventually_async("the node has the rules", is_dropped).await;
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn two_prometheus_servers_of_a_pair_make_one_series_also_after_one_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[]);
    wait_level(&Caller::new(&up));
    let port = free_ports(2).to_string();
    run_script("prometheus_pair.py", &up, &[("PORT", &port)]);
}
