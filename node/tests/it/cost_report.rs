//! The cost report over HTTP: its figures, and who may read it.

use crate::support::{Caller, DAY_MS, Up, World, caller_as, ctl, eventually, eventually_async, now_ms, send, series, suspend};
use cost::{MetricState, Report};
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;

const COST: &str = "/workspaces/default/cost";

async fn report(caller: &Caller, node: usize, query: &[(&str, &str)]) -> Report {
    eventually_async("a report", || async {
        let (status, mut body) = caller.get(node, COST, query).await;
        assert!(matches!(status, StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE), "{body}");
        status.is_success().then(|| serde_json::from_value(body["data"].take()).unwrap())
    })
    .await
}

fn names(report: &Report) -> Vec<&str> {
    report.metrics.iter().map(|metric| metric.name.as_str()).collect()
}

/// Writes two samples to `count` series of each metric.
async fn write(caller: &Caller, metrics: &[(&str, usize)]) {
    let t = now_ms();
    let one = |name, i: usize| series(&[("__name__", name), ("i", &i.to_string())], &[(t - 1, 1.0), (t, 2.0)]);
    let rows = metrics.iter().flat_map(|(name, count)| (0..*count).map(move |i| one(*name, i))).collect();
    caller.store(0, rows).await;
}

/// Imports 144 samples of a day for the `ids` of a constant and of a metric of noise.
async fn import_day(caller: &Caller, start_ms: i64, ids: Range<u32>) {
    let timestamps: Vec<i64> = (0..144).map(|n| start_ms + n * 600_000).collect();
    let line = |name: &str, id: u32, value: fn(i64) -> f64| {
        let values: Vec<f64> = timestamps.iter().map(|t| value(t + i64::from(id))).collect();
        format!("{}\n", json!({"metric": {"__name__": name, "id": id.to_string()}, "timestamps": timestamps, "values": values}))
    };
    let body: String = ids.flat_map(|id| [line("constant", id, |_| 1.0), line("noise", id, |t| (t as f64).sin())]).collect();
    send(caller.client.post(format!("{}/api/v1/import", caller.urls[0])).body(body)).await.success();
}

const RULES: &str = "groups: [{name: g, interval: 1s, rules: [{record: unread_output, expr: 'sum by (job) (h_bucket) or vector(1)'}, {alert: A, expr: 'up == 0'}]}]";

async fn put_rules(caller: &Caller, namespace: &str) {
    let url = format!("{}/prometheus/config/v1/rules/{namespace}", caller.urls[0]);
    send(caller.client.put(url).header("content-type", "application/yaml").body(RULES)).await.success();
}

#[tokio::test]
async fn every_node_reports_the_last_complete_day_of_all_shards() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &["--cluster.initial-shards=3"]);
    let caller = Caller::new(&up);
    let empty = report(&caller, 0, &[]).await;
    assert_eq!((empty.measured_day_ms, empty.metrics_total), (None, 0));

    write(&caller, &[("live", 30)]).await;
    let young = report(&caller, 1, &[]).await;
    assert_eq!((young.is_extrapolated, young.series_total, young.metrics[0].new_series_per_day), (true, 30, None));
    assert!(young.bytes_per_day_total > 0 && young.metrics[0].samples_per_day > Some(60), "{young:?}");

    let yesterday_ms = now_ms() / DAY_MS * DAY_MS - DAY_MS;
    import_day(&caller, yesterday_ms - DAY_MS, 0..20).await;
    import_day(&caller, yesterday_ms, 5..27).await;
    for node in 0..3 {
        let found = report(&caller, node, &[]).await;
        assert_eq!((found.measured_day_ms, found.is_extrapolated), (Some(yesterday_ms), false));
        assert_eq!(names(&found), ["noise", "constant", "live"]);
        let [noise, constant, live] = &found.metrics[..] else { unreachable!() };
        assert_eq!((noise.samples_per_day, noise.new_series_per_day, live.series), (Some(22 * 144), Some(7), 30));
        assert!((6 * 22 * 144..9 * 22 * 144).contains(&noise.bytes_per_day.unwrap()), "{noise:?}");
        assert!(constant.bytes_per_day < Some(22 * 40), "{constant:?}");
        assert!(found.metrics.iter().all(|metric| metric.state == MetricState::Unknown) && found.recommendations.is_empty());
    }
    let filtered = report(&caller, 0, &[("match", "con.*|live|noi"), ("limit", "1")]).await;
    assert_eq!((names(&filtered), filtered.metrics_total), (vec!["constant"], 3));
    assert_eq!(report(&caller, 0, &[("state", "unknown"), ("limit", "0")]).await.metrics.len(), 3);
    assert!(report(&caller, 0, &[("state", "unused")]).await.metrics.is_empty());
    for (name, value) in [("limit", "-1"), ("match", "("), ("state", "idle")] {
        let (status, body) = caller.get(0, COST, &[(name, value)]).await;
        assert!(status == StatusCode::BAD_REQUEST && body["error"].as_str().unwrap().contains(name), "{body}");
    }
    assert_eq!(caller.get(0, "/workspaces/missing/cost", &[]).await.0, StatusCode::NOT_FOUND);
}

/// Returns two nodes without which a shard of the workspace has no majority, while the meta group and the control groups keep theirs.
fn majority_of_a_shard(url: &str) -> Option<[u16; 2]> {
    let (nodes, groups) = (ctl(url, &["nodes"]).ok()?, ctl(url, &["shards"]).ok()?);
    let store = |number: u16| Some(&nodes.as_array()?.iter().find(|node| node["name"] == format!("node-{number}"))?["id"]);
    let is_lost = |workspace: &str, pair: &[u16; 2]| {
        groups.as_array().unwrap().iter().filter(|group| group["workspace"] == workspace).any(|group| {
            let voters: Vec<_> = group["replicas"].as_array().unwrap().iter().filter(|replica| replica["role"] == "voter").collect();
            2 * voters.iter().filter(|voter| pair.iter().any(|number| store(*number) == Some(&voter["store"]))).count() >= voters.len()
        })
    };
    let mut pairs = (1..=5).flat_map(|first| (first + 1..=5).map(move |second| [first, second]));
    pairs.find(|pair| is_lost("default", pair) && !is_lost("(meta)", pair) && !is_lost("(control)", pair))
}

#[tokio::test]
#[ignore = "slow"]
async fn a_shard_without_a_majority_fails_the_report() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(5, &dir, &["--cluster.initial-shards=10", "--query.timeout=3s"]);
    let caller = Caller::new(&up);
    write(&caller, &[("live", 100)]).await;
    // Some shards are on other nodes.
    assert_eq!(report(&caller, 0, &[]).await.series_total, 100);
    let pair = eventually("two nodes that only shards depend on", || majority_of_a_shard(&caller.urls[0]));
    let asked = (0..5u16).find(|index| !pair.contains(&(index + 1))).unwrap();
    pair.iter().for_each(|number| suspend(up.node_pid(*number)));
    let mut answers = Vec::new();
    let names_shard = |(_, body): &(StatusCode, Value)| body["error"].as_str().is_some_and(|error| error.starts_with("shard "));
    while answers.len() < 10 && !answers.iter().any(names_shard) {
        answers.push(caller.get(asked.into(), COST, &[]).await);
    }
    pair.iter().for_each(|number| kill_process(up.node_pid(*number), Signal::CONT).unwrap());
    assert!(answers.iter().all(|(status, _)| *status == StatusCode::SERVICE_UNAVAILABLE) && answers.iter().any(names_shard), "{answers:?}");
    assert_eq!(report(&caller, asked.into(), &[]).await.series_total, 100);
}

#[tokio::test]
async fn the_report_needs_unrestricted_access_and_names_only_the_rules_that_the_caller_may_list() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(1, &dir, &[]);
    let world = World::new(&up);
    let allow = |actions: Value| json!({"Effect": "Allow", "Action": actions, "Resource": "*"});
    let restrict = |workspace: &str, selector: &str| {
        let (resource, condition) =
            (format!("arn:aws:aps:*:*:workspace/{workspace}"), json!({"StringEquals": {"aps:LabelMatchers": selector}}));
        json!({"Effect": "Allow", "Action": "aps:QueryMetrics", "Resource": resource, "Condition": condition})
    };
    let deny = json!({"Effect": "Deny", "Action": "aps:*", "Resource": "arn:aws:aps:*:*:rulegroupsnamespace/default/secret"});
    let owner = caller_as(&up, &world.user_with("owner", allow(json!("aps:*"))).await);
    let partial = caller_as(&up, &world.user_with("partial", json!([allow(json!("aps:*")), deny])).await);
    let counter = caller_as(&up, &world.user_with("counter", allow(json!("aps:GetTsdbStatus"))).await);
    let statements = json!([allow(json!("aps:GetTsdbStatus")), restrict("default", "{team=\"a\"}"), restrict("other", "{zone=\"a\"}")]);
    let restricted = caller_as(&up, &world.user_with("restricted", statements).await);
    write(&owner, &[("h_bucket", 1)]).await;
    put_rules(&owner, "open").await;
    put_rules(&owner, "secret").await;

    assert_eq!(restricted.get(0, COST, &[]).await.0, StatusCode::FORBIDDEN);
    let (open, secret, hidden) = ("open/g/unread_output", "secret/g/unread_output", "(hidden)");
    for (caller, expected) in [(&owner, [open, secret]), (&partial, [open, hidden]), (&counter, [hidden; 2])] {
        let found = report(caller, 0, &[("match", "h_bucket")]).await;
        assert_eq!(found.metrics[0].readers.iter().map(|reader| reader.name.as_str()).collect::<Vec<_>>(), expected);
        assert_eq!(found.metrics[0].needed_labels, Some(BTreeSet::from(["cluster", "job", "le", "team"].map(str::to_owned))));
    }

    let editor = caller_as(&up, &world.user_with("editor", allow(json!("aps:GetIngestRules"))).await);
    // Nothing writes `up` here, and its alerts are named all the same.
    let rules = json!([{"source_labels": ["__name__"], "regex": "up|h_.*", "action": "drop"}]).to_string();
    for (caller, expected) in [(&partial, Some(vec!["open/g/A", open, hidden, hidden, "up"])), (&editor, None)] {
        let tried = caller.send(reqwest::Method::POST, "/workspaces/default/ingest-rules/dry-run?readers=true", &rules).await.data();
        let names = tried["readers"].as_array().map(|readers| readers.iter().map(|one| one["name"].as_str().unwrap()).collect::<Vec<_>>());
        assert_eq!(names, expected);
    }
}
