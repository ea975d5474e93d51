//! Samples that are older than the default windows (`invariants.md` C6).

use crate::otlp_deltas::{assert_steady, steady};
use crate::support::{Caller, HOUR_MS, Secured, Shared, now_ms, send, series};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const MINUTE_MS: i64 = 60_000;

/// Returns the samples of the only series that `selector` matches.
async fn stored(caller: &Caller, selector: &str, now_ms: i64) -> Vec<(i64, f64)> {
    let result = caller.result(0, &format!("{selector}[30d]"), now_ms).await;
    let sample = |point: &Value| ((point[0].as_f64().unwrap() * 1000.0).round() as i64, point[1].as_str().unwrap().parse().unwrap());
    result[0]["values"].as_array().into_iter().flatten().map(sample).collect()
}

async fn write_aged(caller: &Caller, name: &str, ages_ms: &[i64]) -> (StatusCode, String) {
    let samples: Vec<(i64, f64)> = ages_ms.iter().map(|age_ms| (now_ms() - age_ms, 1.0)).collect();
    caller.write(0, "/api/v1/write", vec![series(&[("__name__", name)], &samples)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn c6_a_backlog_of_any_age_is_stored_whole_in_any_order() {
    let shared = Shared::cluster().await;
    let (caller, now) = (&shared.caller, now_ms());
    for seed in 0..8 {
        let mut dice = StdRng::seed_from_u64(seed);
        // The first two are six hours of one sample a minute, with the oldest and with the newest first.
        let step_ms = if seed < 2 { MINUTE_MS } else { dice.random_range(MINUTE_MS / 2..HOUR_MS) };
        let samples: Vec<(i64, f64)> = (-359..=0).map(|step| (now + step * step_ms, dice.random_range(0..1000).into())).collect();
        let mut requests: Vec<&[(i64, f64)]> = samples.chunks(dice.random_range(20..200)).collect();
        match seed {
            0 => {}
            1 => requests.reverse(),
            _ => {
                requests.extend_from_within(..2);
                requests.shuffle(&mut dice);
            }
        }
        let name = format!("m{seed}");
        for request in requests {
            let all = (0..6).map(|i| series(&[("__name__", &name), ("i", &i.to_string())], request)).collect();
            let answer = caller.write(dice.random_range(0..3), "/api/v1/write", all).await;
            assert_eq!(answer, (StatusCode::NO_CONTENT, String::new()), "seed {seed}");
        }
        for i in 0..6 {
            assert_eq!(stored(caller, &format!("{name}{{i='{i}'}}"), now).await, samples, "seed {seed}");
        }
    }
    for node in 0..3 {
        let metrics = caller.metrics(node).await;
        let discarded = metrics.lines().find(|line| line.starts_with("flotilla_discarded_samples_total") && line.contains(&shared.id));
        assert_eq!(discarded, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c6_an_otlp_backlog_is_stored_with_its_target_info() {
    let shared = Shared::node().await;
    let (caller, end_ms) = (&Caller::new(&shared), now_ms() - 6 * HOUR_MS);
    let attributes = ["service.name", "host.name"].map(|key| json!({"key": key, "value": {"stringValue": "a"}}));
    let body = json!({"resourceMetrics": [{"resource": {"attributes": attributes}, "scopeMetrics": [{"metrics": steady(end_ms)}]}]});
    let request = caller.request(0, Method::POST, &shared.path("api/v1/otlp/v1/metrics"));
    assert_eq!(send(request.json(&body)).await.expect(200).json(), json!({}));
    assert_steady(caller, &shared.id, end_ms).await;
    let joined = shared.caller.result(0, "count_over_time((steady_total * on (job) target_info)[9m:1m])", end_ms).await;
    assert_eq!(joined[0]["value"][1], "9");
}

#[tokio::test(flavor = "multi_thread")]
async fn c10_the_backlogs_of_an_ha_pair_count_once() {
    let shared = Shared::node().await;
    let (caller, now) = (&shared.caller, now_ms());
    let scrapes = |offset_ms: i64| (0..120).map(|i| (now - 6 * HOUR_MS + i * MINUTE_MS + offset_ms, i as f64)).collect::<Vec<_>>();
    for (replica, offset_ms, status) in [("a", 0, StatusCode::NO_CONTENT), ("b", 7000, StatusCode::ACCEPTED)] {
        let labels = [("__name__", "m"), ("__replica__", replica), ("cluster", "eu")];
        assert_eq!(caller.write(0, "/api/v1/write", vec![series(&labels, &scrapes(offset_ms))]).await.0, status);
        let named = [("__name__", "named"), labels[1], labels[2], ("pod", replica)];
        assert_eq!(caller.write(0, "/api/v1/write", vec![series(&named, &scrapes(offset_ms))]).await.0, status);
    }
    assert_eq!(stored(caller, "m", now).await, scrapes(0));
    assert_eq!(stored(caller, "named", now).await, scrapes(0));
    assert_eq!(caller.result(0, "count(named) > 1", now - 5 * HOUR_MS).await, json!([]));
}

/// Sends the samples of one target of an HA replica.
async fn send_as(caller: &Caller, cluster: &str, replica: &str, target: &str, samples: &[(i64, f64)]) {
    let labels = [("__name__", "m"), ("__replica__", replica), ("cluster", cluster), ("instance", target)];
    let (status, text) = caller.write(0, "/api/v1/write", vec![series(&labels, samples)]).await;
    assert!(status.is_success(), "{status} {text}");
}

fn eight_hours(now_ms: i64) -> Vec<(i64, f64)> {
    (-480..0).map(|minute| (now_ms + minute * MINUTE_MS, 1.0)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn c10_a_standby_fills_what_the_elected_replica_has_skipped() {
    let shared = Shared::node().await;
    let (caller, now) = (&shared.caller, now_ms());
    let (backlog, current) = (eight_hours(now), [(now, 1.0)]);
    // Either `b` is known from two hours ago, or `a` has begun to deliver. `b` then returns without a backlog.
    for (case, (known, delivered)) in [(1, 0), (0, 40), (0, 200), (0, 290)].into_iter().enumerate() {
        let cluster = &case.to_string();
        let backlog = if known > 0 { &backlog[360..] } else { &backlog[..] };
        let (before, after) = backlog.split_at(known + delivered);
        for request in before[..known].chunks(1) {
            send_as(caller, cluster, "b", "t", request).await;
        }
        for request in before[known..].chunks(40) {
            send_as(caller, cluster, "a", "t", request).await;
        }
        send_as(caller, cluster, "b", "t", &current).await;
        for request in after.chunks(40) {
            send_as(caller, cluster, "a", "t", request).await;
        }
        let expected = [backlog, &current].concat();
        assert_eq!(stored(caller, &format!("m{{cluster='{cluster}'}}"), now).await, expected, "case {case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c10_each_shard_of_the_operator_loses_no_sample_of_its_backlog_nor_its_first_scrape() {
    let shared = Shared::node().await;
    let (caller, now) = (&shared.caller, now_ms());
    let samples = [eight_hours(now), vec![(now, 1.0)]].concat();
    for (case, (first, size)) in [(0, 481), (0, 40), (0, 7), (295, 1), (400, 40), (480, 1)].into_iter().enumerate() {
        let (cluster, samples) = (&case.to_string(), &samples[first..]);
        for pair in ["prometheus-k8s", "prometheus-k8s-shard-1"] {
            for (request, ordinal) in samples.chunks(size).flat_map(|request| [(request, 0), (request, 1)]) {
                send_as(caller, cluster, &format!("{pair}-{ordinal}"), pair, request).await;
            }
            assert_eq!(stored(caller, &format!("m{{cluster='{cluster}',instance='{pair}'}}"), now).await, samples, "case {case}: {pair}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c6_a_deny_a_chosen_window_a_ceiling_and_the_quota_refuse_only_the_old_samples() {
    let node = Secured::start(&["--self-metrics.interval=0"]).await;
    let statement = |effect: &str, action: &str| json!({"Effect": effect, "Action": action, "Resource": "*"});
    let writer = node.user("writer", statement("Allow", "aps:RemoteWrite")).await;
    let denied = node.user("denied", json!([statement("Allow", "aps:*"), statement("Deny", "aps:ImportSamples")])).await;
    let assert_stores = async |who: &Caller, name: &str, count: usize| {
        assert_eq!(write_aged(who, name, &[MINUTE_MS]).await.0, StatusCode::NO_CONTENT);
        let (status, text) = write_aged(who, name, &[6 * HOUR_MS, 2 * HOUR_MS, 0]).await;
        assert_eq!(status, if count == 4 { StatusCode::NO_CONTENT } else { StatusCode::BAD_REQUEST }, "{name}: {text}");
        assert_eq!(stored(&node.owner, name, now_ms()).await.len(), count, "{name}");
    };
    assert_stores(&writer, "default", 4).await;
    assert_stores(&denied, "denied", 2).await;
    for (name, late_s, count) in [("chosen", 4 * 3600, 2), ("restored", 3 * 3600, 4)] {
        node.owner.succeed(Method::PATCH, "/workspaces/default/configuration", json!({"lateWindowInSeconds": late_s}).to_string()).await;
        assert_stores(&writer, name, count).await;
    }
    let root = Caller::root(node.owner.url());
    for (name, ceiling_s, count) in [("bounded", 86_400, 2), ("unbounded", 0, 4)] {
        root.succeed(Method::PUT, "/cluster/ceilings", json!({"late_window_seconds": ceiling_s}).to_string()).await;
        assert_stores(&writer, name, count).await;
    }

    // A sender that got 503 would hold its current samples until the next day.
    root.succeed(Method::PUT, "/workspaces/default/limits", r#"{"max_imported_series_per_day":1}"#).await;
    let samples = [(now_ms() - 6 * HOUR_MS, 1.0), (now_ms(), 1.0)];
    let many = (0..50).map(|i| series(&[("__name__", "many"), ("i", &i.to_string())], &samples)).collect();
    let (status, text) = writer.write_once(0, "/api/v1/write", many).await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("max_imported_series_per_day"), "{status} {text}");
    assert_eq!(node.owner.result(0, "count(many)", now_ms()).await[0]["value"][1], "50");
}
