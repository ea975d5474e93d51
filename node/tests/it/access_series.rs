//! Who may touch some series only: what is read is cut down to them on every route, what is written must be of them.

use crate::support::{Shared, Up, Who, World, caller_as, methods, now_ms, path_of, remote_write, send_once, series};
use api::routes::{self, Endpoint, PrometheusEndpoint, WorkspaceSource};
use proto::prometheus::{Exemplar, Label, MetricMetadata, TimeSeries, WriteRequest};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

/// What the reader may see: either of these.
const SEEN: [&str; 2] = ["{team=\"a\"}", "{team=~\"b|c\",env=\"dev\"}"];

fn is_seen(labels: &[(&str, &str)]) -> bool {
    let value = |name: &str| labels.iter().find(|label| label.0 == name).map_or("", |label| label.1);
    value("team") == "a" || (["b", "c"].contains(&value("team")) && value("env") == "dev")
}

/// Every series with an exemplar.
fn timeseries(t: i64, is_wanted: impl Fn(&[(&str, &str)]) -> bool) -> Vec<TimeSeries> {
    let mut all = Vec::new();
    for (i, (team, env)) in [("a", "prod"), ("a", "dev"), ("b", "prod"), ("b", "dev"), ("c", "prod"), ("", "prod")].iter().enumerate() {
        let number = i.to_string();
        let labels = |name: &'static str| vec![("__name__", name), ("team", *team), ("env", env), ("i", &number), ("instance", "x")];
        let mut named = vec![labels("m"), labels("target_info")];
        // Of some metrics, labels and values the reader must not learn that they are there.
        named.push(
            [labels(if *team == "a" { "mine" } else { "secret" }), vec![(if *team == "a" { "own" } else { "hidden" }, &number)]].concat(),
        );
        for labels in named.into_iter().filter(|labels| is_wanted(labels)) {
            let labels: Vec<_> = labels.into_iter().filter(|label| !label.1.is_empty()).collect();
            let samples: Vec<(i64, f64)> = (0..40).map(|n| (t - 600_000 + n * 15_000, (i as i64 * 1000 + n) as f64)).collect();
            let trace = Label { name: "trace".to_owned(), value: number.clone() };
            let exemplars = vec![Exemplar { labels: vec![trace], value: 1.0, timestamp: t - 30_000 }];
            all.push(TimeSeries { exemplars, ..series(&labels, &samples) });
        }
    }
    all
}

/// Queries that would tell of a series which must not be seen.
const QUERIES: &[&str] = &[
    "{__name__=~\".+\"}",
    "{__name__!=\"\"}",
    "{team!~\"a\",__name__=~\".*\",i=~\".+\"}",
    "secret",
    "absent(secret)",
    "absent(secret{hidden=\"2\"}) or secret",
    "absent_over_time(secret[5m])",
    "present_over_time({__name__=~\"secret|mine\"}[5m])",
    "m{team=\"b\"} or m{team=\"c\"} or m{env=\"prod\"}",
    "m unless m{team=\"a\"}",
    "m and on() secret",
    "sum by (team, env) (m)",
    "count by (__name__) ({__name__=~\".+\"})",
    "count_values(\"value\", {__name__=~\".+\"})",
    "group by (hidden) (secret) or group by (own) (mine)",
    "topk(20, m)",
    "quantile(0.5, m)",
    "limitk(20, m)",
    "scalar(secret{i=\"2\"})",
    "vector(scalar(sum(m)))",
    "max_over_time(sum(m)[5m:30s])",
    "max_over_time((m or secret)[5m:30s] offset 30s)",
    "sum(rate(m[2m] @ end())) + sum(m @ start())",
    "m * on (i) group_left (hidden, own) {__name__=~\"secret|mine\"}",
    "label_replace(m, \"team\", \"a\", \"team\", \".*\")",
    "label_join(secret, \"team\", \"\", \"env\")",
    "info(m)",
    "sort_desc(m)",
    "sum(m) / count({__name__=~\".+\"})",
    "m[1m]",
    "histogram_quantile(0.9, m)",
];

#[tokio::test]
async fn one_who_may_read_some_series_sees_on_every_route_what_a_workspace_without_the_others_shows() {
    let dir = tempfile::tempdir().unwrap();

    let up = Up::with_auth(3, &dir, &["--enable-feature=promql-experimental-functions", "--query.cache-min-time=0s"]);
    let world = World::new(&up);
    let (all, part) = (world.workspace("all").await, world.workspace("part").await);
    let owner = world.user("owner", &["aps:*"], json!("*")).await;
    let reads = &["aps:QueryMetrics", "aps:GetSeries", "aps:GetLabels", "aps:QueryExemplars"];
    let reader = world.user_on_condition("reader", reads, json!({"StringEquals": {"aps:LabelMatchers": SEEN}})).await;
    for url in up.urls() {
        // Whoever lists workspaces has heard of the newest, and so of the reader.
        let listed = World::at(&url).ask(&Who::Root, Method::GET, "/workspaces").await;
        assert_eq!(listed.0, StatusCode::OK, "{}", listed.2);
    }
    let (owner, reader) = (caller_as(&up, &owner), caller_as(&up, &reader));
    let t = now_ms() / 1000 * 1000;
    let path = |workspace: &str, rest: &str| format!("/workspaces/{workspace}/api/v1/{rest}");
    assert_eq!(owner.write(0, &path(&all, "remote_write"), timeseries(t, |_| true)).await.0, StatusCode::NO_CONTENT);
    assert_eq!(owner.write(1, &path(&part, "remote_write"), timeseries(t, is_seen)).await.0, StatusCode::NO_CONTENT);

    let (start, end) = ((t / 1000 - 600).to_string(), (t / 1000).to_string());
    let times: [(&str, &str); 2] = [("start", &start), ("end", &end)];
    let mut asks: Vec<(&str, Vec<(&str, &str)>)> = Vec::new();
    for query in QUERIES {
        asks.push(("query", vec![("query", query), ("time", &end)]));
        if !query.ends_with(']') {
            // Twice: the second time from what is kept.
            asks.extend(vec![("query_range", [&[("query", *query), ("step", "30")], &times[..]].concat()); 2]);
        }
        asks.push(("query_exemplars", [&[("query", *query)], &times[..]].concat()));
    }
    for selectors in [&[][..], &["{team!=\"\"}"], &["secret"], &["{__name__=~\".+\"}"], &["m{team=\"b\"}", "secret", "{env=\"prod\"}"]] {
        let matches: Vec<(&str, &str)> = selectors.iter().map(|selector| ("match[]", *selector)).chain(times).collect();
        for route in ["labels", "label/team/values", "label/hidden/values", "label/__name__/values", "series"] {
            if route != "series" || !selectors.is_empty() {
                asks.push((route, matches.clone()));
            }
        }
    }
    let mut told = 0;
    for (number, (route, params)) in asks.iter().enumerate() {
        let cut = reader.get(number % 3, &path(&all, route), params).await;
        let expected = owner.get(number % 3, &path(&part, route), params).await;
        assert_eq!(cut.1["data"], expected.1["data"], "{route} {params:?}");
        assert_eq!(cut, expected, "{route} {params:?}");
        told += usize::from(owner.get(number % 3, &path(&all, route), params).await.1["data"] != cut.1["data"]);
    }
    assert!(told > asks.len() / 2, "the others' series would have been seen in {told} of {}", asks.len());
}

#[tokio::test]
async fn routes_that_cannot_be_cut_are_closed_to_whoever_may_touch_some_series_only() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let workspace = shared.id.clone();
    let reader = world.user_on_condition("reader", &["aps:*"], json!({"StringEquals": {"aps:LabelMatchers": "{team=\"a\"}"}})).await;
    let writer = world.user_on_condition("writer", &["aps:*"], json!({"StringEquals": {"aps:RequiredLabels": "{team=\"a\"}"}})).await;
    let (mut open, mut closed) = (0, 0);
    for route in routes::all().filter(|route| route.workspace == WorkspaceSource::Path && route.action.is_some()) {
        use Endpoint::RemoteWrite;
        use PrometheusEndpoint::{LabelValues, Labels, Query, QueryExemplars, QueryRange, Series};
        let cuts = matches!(route.endpoint, Endpoint::Prometheus(Query | QueryRange | Series | Labels | LabelValues | QueryExemplars));
        let cuts = cuts || route.path.ends_with("/api/v1/read") || route.path.ends_with("/federate");
        for method in methods(route) {
            let path = path_of(route, &workspace);
            for (who, may) in [(&reader, cuts), (&writer, matches!(route.endpoint, RemoteWrite | Endpoint::Otlp(_) | Endpoint::Import(_)))]
            {
                let (status, kind, body) = world.ask(who, method.clone(), &path).await;
                let is_denied = status == StatusCode::FORBIDDEN && kind == "AccessDeniedException";
                assert_eq!(is_denied, !may, "{method} {path}: {status} {body}");
                *(if may { &mut open } else { &mut closed }) += 1;
            }
        }
    }
    assert!(open >= 12 && closed > 80, "{open} open, {closed} closed");
}

#[tokio::test]
async fn one_who_must_write_certain_labels_writes_nothing_without_them() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let workspace = shared.id.clone();
    let owner = caller_as(&shared, &world.user("owner", &["aps:*"], json!("*")).await);
    let required = json!({"StringEquals": {"aps:RequiredLabels": ["{team=\"a\"}", "{team=\"b\",env=~\"dev|test\"}"]}});
    let writer = caller_as(&shared, &world.user_on_condition("writer", &["aps:RemoteWrite"], required).await);
    let (t, route) = (now_ms(), format!("/workspaces/{workspace}/api/v1/remote_write"));
    let one = |labels: &[(&str, &str)], value: f64| series(&[&[("__name__", "m")], labels].concat(), &[(t, value)]);
    let good = [one(&[("team", "a")], 1.0), one(&[("team", "b"), ("env", "test")], 1.0)];
    assert_eq!(writer.write(0, &route, good.to_vec()).await.0, StatusCode::NO_CONTENT);
    // The node knows these series afterwards: that they are admitted says nothing about who may write them.
    let others = [one(&[], 2.0), one(&[("team", "b")], 2.0), one(&[("team", "b"), ("env", "prod")], 2.0), one(&[("team", "")], 2.0)];
    for _ in 0..2 {
        assert_eq!(owner.write(0, &route, others.to_vec()).await.0, StatusCode::NO_CONTENT);
    }
    let later = |of: &TimeSeries| {
        let mut later = of.clone();
        (later.samples[0].timestamp, later.samples[0].value) = (t + 1, 9.0);
        later
    };
    for bad in &others {
        let (status, text) = writer.write(0, &route, vec![later(&good[0]), later(bad), later(&good[1])]).await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{text}");
        assert!(text.starts_with("not authorized to perform: aps:RemoteWrite for series {__name__=\"m\""), "{text}");
    }
    let metadata = vec![MetricMetadata { r#type: 1, metric_family_name: "m".to_owned(), help: "lies".to_owned(), unit: String::new() }];
    send_once(remote_write(
        writer.request(0, Method::POST, &route),
        &WriteRequest { timeseries: good.iter().map(later).collect(), metadata },
    ))
    .await
    .expect(204);
    let time = format!("{}.{:03}", (t + 1) / 1000, (t + 1) % 1000);
    let query = [("query", "sum by (team) (count_over_time(m[1m])) * 10 + sum by (team) (m)"), ("time", &time)];
    let found = owner.get(0, &format!("/workspaces/{workspace}/api/v1/query"), &query).await.1;
    let values = |team: &str| {
        let is_of = |one: &&Value| one["metric"].get("team").and_then(Value::as_str).unwrap_or("") == team;
        found["data"]["result"].as_array().unwrap().iter().find(is_of).map(|one| one["value"][1].clone())
    };
    // Two samples of good series, the later ones 9; of the others only what the owner wrote.
    assert_eq!([values("a"), values("b"), values("")], [Some(json!("29")), Some(json!("53")), Some(json!("12"))], "{found}");
    let known = owner.get(0, &format!("/workspaces/{workspace}/api/v1/metadata"), &[]).await;
    assert_eq!(known, (StatusCode::OK, json!({"status": "success", "data": {}})), "metadata without series belongs to nobody");
}
