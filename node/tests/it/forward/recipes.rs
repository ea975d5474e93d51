//! The recipes of `docs/guides/forwarding.md`.

use super::*;
use crate::support::scrape::{Peer, flag, write};
use crate::support::{HOUR_MS, MINUTE_MS, ShiftedClock, Up, backup_job, ctl_text, eventually};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Waits for a sample of the metric `name` that is newer than `time_ms`, and returns its timestamp.
async fn await_sample(server: &Caller, name: &str, time_ms: i64) -> i64 {
    let is_wanted = |(labels, time, _): &(String, i64, String)| labels.contains(name) && *time > time_ms;
    eventually_async(name, || async { contents(server, i64::MAX).await.into_iter().find(is_wanted) }).await.1
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_edge_site_alerts_while_its_link_is_down_for_a_day_and_then_delivers_everything() {
    let ([dir, central_dir], peer) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), Peer::start());
    let clock = ShiftedClock::new(dir.path());
    let start = |dir, flags: &[&str]| {
        let mut up = Up::start_with_env(1, dir, flags, &clock.env);
        up.wait_ready();
        (Caller::unpooled(&up.urls()[0]), up)
    };
    let ((central, _central_node), is_up) = (start(&central_dir, &[]), Arc::new(AtomicBool::new(true)));
    let (url, passes) = (central.url().to_owned(), Arc::clone(&is_up));
    let link = serve(move |headers, body| {
        let (url, is_up) = (url.clone(), passes.load(Relaxed));
        async move { if is_up { relay(&url, headers, body).await } else { StatusCode::BAD_GATEWAY.into_response() } }
    });
    let (link, port, jobs, alert_s) = (link.await, peer.port, peer.jobs(&["app"]), (now_ms() + 12 * HOUR_MS) / 1000);
    write(&dir, "rules.yml", &format!("groups: [{{name: g, rules: [{{alert: InOutage, expr: timestamp(answer) > {alert_s}}}]}}]"));
    let config = format!(
        "global: {{evaluation_interval: 1s, external_labels: {{cluster: edge-1}}}}
rule_files: [rules.yml]
alerting: {{alertmanagers: [static_configs: [targets: ['127.0.0.1:{port}']]]}}
remote_write: [{{name: central, url: '{link}/api/v1/write', send_native_histograms: true}}]
{jobs}"
    );
    let (edge, mut node) = start(&dir, &[&flag(&write(&dir, "prometheus.yml", &config)), "--storage.retention=7d"]);
    await_sample(&central, "answer", 0).await;

    is_up.store(false, Relaxed);
    for shift_ms in [8, 16, 24].map(|hours| hours * HOUR_MS) {
        clock.set(shift_ms);
        await_sample(&edge, "answer", now_ms() + shift_ms).await;
    }
    eventually("the site alerts by itself", || peer.posted.lock().unwrap().contains("InOutage").then_some(()));
    let end_ms = await_sample(&edge, "ALERTS", now_ms() + 24 * HOUR_MS).await;
    node.kill(1..=1);
    assert!(contents(&central, end_ms).await.iter().all(|(_, time, _)| *time < now_ms()));

    is_up.store(true, Relaxed);
    // The remote read of the site adds its external labels too.
    assert!(await_copy(&edge, &central, end_ms).await.iter().all(|(labels, ..)| labels.contains("edge-1")));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_second_region_continues_from_a_backup_and_takes_over_the_rules() {
    let [dir, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let flags = [LOOPBACK, "--self-metrics.interval=0", &format!("--backup.url=file://{}", store.path().display())];
    let (first_node, second_node) = (Single::start(&flags), Single::start(&flags));
    let (first, second) = (Sender::at(Caller::unpooled(&first_node.url)).await, Caller::unpooled(&second_node.url));
    first.succeed(Method::POST, "/config/v1/rules/main", "{name: g, interval: 1s, rules: [{record: tick, expr: time()}]}").await;
    let times = past(30, 5 * MINUTE_MS);
    first.write_all([floats("before", 5, &times), histograms(&times)].concat()).await;
    let backup_ms = now_ms();
    backup_job(first.url(), "create");
    // These are older than the backup, but not in it.
    first.write_all(floats("late", 5, &times)).await;
    assert_eq!(backup_job(second.url(), "restore")["pausedRules"], json!(["default"]));

    let definition = format!("remote_write: [{{name: standby, url: '{}/api/v1/write', send_native_histograms: true}}]", second.url());
    ctl_text(first.url(), &["forward", "set", write(&dir, "standby.yml", &definition).to_str().unwrap()]).unwrap();
    ctl_text(first.url(), &["forward", "seek", "standby", &model::time::format_time(backup_ms - 3 * HOUR_MS)]).unwrap();
    first.write_all(floats("after", 5, &[now_ms()])).await;
    let end_ms = await_sample(&first, "tick", now_ms()).await;
    let copied = await_copy(&first, &second, end_ms).await;
    assert_eq!(copied.iter().filter(|(labels, ..)| !labels.contains("tick")).count(), 13 * 30 + 5);
    assert_eq!(first.status("standby", |_| true).await["refused"], 0);

    drop(first_node);
    ctl_text(second.url(), &["backup", "resume-rules", "default"]).unwrap();
    await_sample(&second, "tick", now_ms()).await;
    assert!(contents(&second, end_ms).await.is_superset(&copied));
}
