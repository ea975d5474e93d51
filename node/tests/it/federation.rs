//! Queries over several workspaces together: what one workspace with all series would answer, as far as who asks may see them.

use crate::support::{Caller, Shared, Up, Who, World, caller_as, now_ms, remote_write, send_once, series};
use base::client::escape;
use proto::prometheus::{Exemplar, Label, MetricMetadata, TimeSeries, WriteRequest};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

/// Stands in the workspace that has all series for the label of several workspaces: as long, and sorted like it among the other labels.
const STORED: &str = "_xworkspace__";
const LABEL: &str = "__workspace__";

/// Queries whose series come from both workspaces, alone and together.
const QUERIES: &[&str] = &[
    "m",
    "m{__workspace__=\"FIRST\"}",
    "m{__workspace__!=\"FIRST\",i=~\"[0-3]\"}",
    "m{__workspace__=~\".*none\"} or vector(1)",
    "{__workspace__=\"FIRST\"}",
    "sum(m)",
    "sum by (__workspace__) (rate(m[2m]))",
    "sum without (__workspace__) (m)",
    "count by (i) (m) > 1",
    "m / ignoring (__workspace__) group_left m{__workspace__=\"FIRST\"}",
    "m - m offset 1m",
    "topk(3, m)",
    "quantile by (__workspace__) (0.5, m)",
    "stddev(m) + avg(m)",
    "absent(m{__workspace__=\"SECOND\",i=\"1\"})",
    "max_over_time(sum by (__workspace__) (m)[5m:30s])",
    "histogram_quantile(0.9, sum by (le, __workspace__) (b))",
    "label_replace(m, \"from\", \"$1\", \"__workspace__\", \"(.*)\")",
    "scalar(count(m)) + sum(m @ end())",
    "info(m{i=\"1\"})",
];

/// Series of a workspace: some names and labels are in both, some in one.
fn timeseries(t: i64, number: i64, id: Option<&str>) -> Vec<TimeSeries> {
    let mut all = Vec::new();
    for i in (0..12).filter(|i| i % (number + 2) != 0) {
        let i = i.to_string();
        let own = if number == 0 { "left" } else { "right" };
        let le = ["0.5", "1", "+Inf"].map(|le| vec![("__name__", "b"), ("i", i.as_str()), ("le", le)]);
        let mut labels = vec![vec![("__name__", "m"), ("i", &i), ("team", own)], vec![("__name__", "target_info"), ("i", &i), (own, "1")]];
        labels.extend(le);
        for (n, mut labels) in labels.into_iter().enumerate() {
            labels.extend(id.map(|id| (STORED, id)));
            let value = |k: i64| (k * (n as i64 + 1) + number * 100) as f64;
            let samples: Vec<(i64, f64)> = (0..40).map(|k| (t - 600_000 + k * 15_000, value(k))).collect();
            let trace = Label { name: "trace".to_owned(), value: format!("{number}-{i}") };
            let exemplars = vec![Exemplar { labels: vec![trace], value: 1.0, timestamp: t - 30_000 }];
            all.push(TimeSeries { exemplars, ..series(&labels, &samples) });
        }
    }
    all
}

fn path(workspace: &str, rest: &str) -> String {
    format!("/workspaces/{workspace}/api/v1/{rest}")
}

#[tokio::test]
async fn several_workspaces_answer_as_one_that_has_the_series_of_all() {
    let dir = tempfile::tempdir().unwrap();

    let up = Up::with_auth(3, &dir, &["--enable-feature=promql-experimental-functions"]);
    let world = World::new(&up);
    let (first, second, all) = (world.workspace("a").await, world.workspace("b").await, world.workspace("all").await);
    let owner = caller_as(&up, &world.user("owner", &["aps:*"], json!("*")).await);
    let t = now_ms() / 1000 * 1000;
    for (number, id) in [&first, &second].into_iter().enumerate() {
        assert_eq!(owner.write(number, &path(id, "remote_write"), timeseries(t, number as i64, None)).await.0, StatusCode::NO_CONTENT);
        assert_eq!(owner.write(2, &path(&all, "remote_write"), timeseries(t, number as i64, Some(id))).await.0, StatusCode::NO_CONTENT);
    }
    let (start, end) = ((t / 1000 - 600).to_string(), (t / 1000).to_string());
    let times: [(&str, &str); 2] = [("start", &start), ("end", &end)];
    let named = |text: &str| text.replace("FIRST", &first).replace("SECOND", &second);
    let queries: Vec<String> = QUERIES.iter().map(|query| named(query)).collect();
    let mut asks: Vec<(String, Vec<(&str, &str)>)> = Vec::new();
    for query in &queries {
        asks.push(("query".to_owned(), vec![("query", query), ("time", &end), ("stats", "all")]));
        asks.push(("query_range".to_owned(), [&[("query", query.as_str()), ("step", "30")], &times[..]].concat()));
    }
    asks.push(("query_exemplars".to_owned(), [&[("query", "m or b")], &times[..]].concat()));
    let of_first = named("{__workspace__=\"FIRST\"}");
    for selectors in [&[][..], &["m"], &[of_first.as_str(), "target_info{right=\"1\"}"], &["none"]] {
        let matches: Vec<(&str, &str)> = selectors.iter().map(|selector| ("match[]", *selector)).chain(times).collect();
        for route in ["labels", "label/i/values", "label/__workspace__/values", "label/__name__/values", "series"] {
            if route != "series" || !selectors.is_empty() {
                asks.push((route.to_owned(), matches.clone()));
            }
        }
    }
    let both = format!("{second}|{first}");
    for (number, (route, params)) in asks.iter().enumerate() {
        let told = |(status, mut answer): (StatusCode, Value)| {
            // Of the statistics what does not depend on the time and on the number of shards.
            if let Some(stats) = answer.pointer_mut("/data/stats") {
                *stats = stats["samples"]["totalQueryableSamples"].take();
            }
            (status, answer.to_string().replace(LABEL, STORED))
        };
        let stored: Vec<(&str, String)> = params.iter().map(|(name, value)| (*name, value.replace(LABEL, STORED))).collect();
        let stored: Vec<(&str, &str)> = stored.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let expected = told(owner.get(number % 3, &path(&all, &route.replace(LABEL, STORED)), &stored).await);
        // Named in each of the ways in turn.
        let answer = match number % 2 {
            0 => owner.get(number % 3, &format!("/api/v1/{route}"), &[&params[..], &[("workspaces", both.as_str())]].concat()).await,
            _ => owner.get(number % 3, &path(&first, route), &[&params[..], &[("workspaces", second.as_str())]].concat()).await,
        };
        assert_eq!(told(answer), expected, "{route} {params:?}");
    }
    let header = owner.client.get(format!("{}/prometheus/api/v1/query?query=count(m)", up.urls()[0])).header("X-Scope-OrgID", &both);
    let count: Value = header.send().await.unwrap().json().await.unwrap();
    assert_eq!(count["data"]["result"][0]["value"][1], "14", "{count}");
}

const TENANT: &str = "__tenant_id__";
const DISPLACED: &str = "original___tenant_id__";
/// As [`STORED`], for [`TENANT`].
const STORED_TENANT: &str = "_xtenant_id__";

/// Returns a route and its parameter, which names [`TENANT`] or [`DISPLACED`].
fn tenant_request(dice: &mut StdRng, ids: [&str; 2]) -> (String, &'static str, String) {
    let mut matcher = |names: &[&str]| {
        let (name, operator) = (names.choose(dice).unwrap(), ["=", "!=", "=~", "!~"].choose(dice).unwrap());
        format!("{name}{operator}'{}'", [ids[0], ids[1], "", ".+"].choose(dice).unwrap())
    };
    let selector = format!("m{{{},{}}}", matcher(&[TENANT, DISPLACED]), matcher(&[TENANT, DISPLACED, LABEL, "i"]));
    let name = *[TENANT, DISPLACED, LABEL].choose(dice).unwrap();
    let queries = [
        selector.clone(),
        format!("sum by ({name}) ({selector})"),
        format!("count without ({name}, i) ({selector})"),
        format!("sum by ({TENANT}, {name}) (m)"),
        format!("m / on ({name}) group_left sum by ({name}) ({selector})"),
        format!("label_replace(m, 'from', '$1', '{TENANT}', '(.*)')"),
        format!("absent({selector})"),
    ];
    match dice.random_range(0..6) {
        0 => ("series".to_owned(), "match[]", selector),
        1 => ("labels".to_owned(), "match[]", selector),
        2 => (format!("label/{name}/values"), "match[]", if dice.random() { selector } else { "m".to_owned() }),
        _ => ("query".to_owned(), "query", queries.choose(dice).unwrap().clone()),
    }
}

#[tokio::test]
async fn the_tenant_label_means_the_workspace_except_in_a_policy_and_in_a_query_of_one_workspace() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let (open, part, all) = (shared.id.clone(), world.workspace("part").await, world.workspace("all").await);
    let owner = caller_as(&shared, &world.user("owner", &["aps:*"], json!("*")).await);
    let arn = |id: &str| format!("arn:aws:aps:us-east-1:000000000000:workspace/{id}");
    let condition = json!({"StringEquals": {"aps:LabelMatchers": format!("{{{TENANT}!=\"{part}\"}}")}});
    let reads = json!(["aps:QueryMetrics", "aps:GetSeries", "aps:GetLabels"]);
    let statements = json!([
        {"Effect": "Allow", "Action": reads, "Resource": [arn(&open), arn(&all)]},
        {"Effect": "Allow", "Action": reads, "Resource": arn(&part), "Condition": condition},
    ]);
    let reader = caller_as(&shared, &world.user_with("reader", statements).await);

    // Only imports and rules can store the label. The workspace `all` has what the reader may see, with the labels that Cortex shows.
    let t = now_ms() / 1000 * 1000;
    let line = |metric: Value, value: usize| format!("{}\n", json!({"metric": metric, "values": [1 << value], "timestamps": [t]}));
    let mut visible = String::new();
    for (number, id) in [&open, &part].into_iter().enumerate() {
        let mut own = String::new();
        for (at, (stored, i)) in ["", &open, &part].into_iter().flat_map(|stored| [(stored, ""), (stored, "1")]).enumerate() {
            let labels = |pairs: &[(&str, &str)]| {
                let all = [("__name__", "m"), ("i", i)].into_iter().chain(pairs.iter().copied());
                all.filter(|(_, value)| !value.is_empty()).collect::<Value>()
            };
            own += &line(labels(&[(TENANT, stored)]), 6 * number + at);
            if *id == open || stored != part {
                visible += &line(labels(&[(STORED_TENANT, id), (&DISPLACED.replace(TENANT, STORED_TENANT), stored)]), 6 * number + at);
            }
        }
        owner.succeed(Method::POST, &path(id, "import"), own).await;
    }
    owner.succeed(Method::POST, &path(&all, "import"), visible).await;

    let (both, time) = (format!("{open}|{part}"), (t / 1000).to_string());
    let ask = async |ids: &str, route: &str, name: &str, text: &str| {
        let (status, mut answer) = reader.get(0, &path(ids, route), &[(name, text), ("time", &time)]).await;
        assert_eq!(status, StatusCode::OK, "{route} {text}: {answer}");
        answer["data"].take()
    };
    let stand_in = |text: &str| text.replace(LABEL, TENANT).replace(TENANT, STORED_TENANT);
    let examples = [format!("m{{{TENANT}='{open}'}}"), format!("m{{{TENANT}!='{open}'}}")].map(|text| ("query".to_owned(), "query", text));
    let mut dice = StdRng::seed_from_u64(1);
    for (route, name, text) in examples.into_iter().chain((0..150).map(|_| tenant_request(&mut dice, [&open, &part]))) {
        let expected = ask(&all, &stand_in(&route), name, &stand_in(&text)).await.to_string();
        assert_eq!(ask(&both, &route, name, &text).await.to_string().replace(TENANT, STORED_TENANT), expected, "{route} {text}");
    }

    let count =
        async |ids: &str, selector: &str| ask(ids, "query", "query", &format!("count({selector})")).await["result"][0]["value"][1].take();
    let of_open = format!("m{{{TENANT}='{open}'}}");
    assert_eq!([count(&both, &of_open).await, count(&open, &of_open).await, count(&part, &of_open).await], ["6", "2", "2"]);
    let federated = reader.succeed(Method::GET, &format!("/workspaces/{both}/federate?match[]={}", escape(&of_open)), "").await.text();
    assert_eq!([&open, &part].map(|id| federated.matches(&format!("{LABEL}=\"{id}\"")).count()), [6, 0], "{federated}");
}

/// Tells what a family is.
async fn describe(caller: &Caller, id: &str, help: &str) {
    let metadata = vec![MetricMetadata { r#type: 1, metric_family_name: "m".to_owned(), help: help.to_owned(), unit: String::new() }];
    let message = WriteRequest { timeseries: vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])], metadata };
    send_once(remote_write(caller.request(0, Method::POST, &path(id, "remote_write")), &message)).await.expect(204);
}

#[tokio::test]
async fn a_query_of_several_workspaces_sees_what_may_be_seen_in_each_and_fails_if_one_is_closed() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let (open, part, closed) = (shared.id.clone(), world.workspace("part").await, world.workspace("closed").await);
    let owner = world.user("owner", &["aps:*"], json!("*")).await;
    let arn = |id: &str| format!("arn:aws:aps:us-east-1:000000000000:workspace/{id}");
    let reads = json!(["aps:QueryMetrics", "aps:GetSeries", "aps:GetLabels"]);
    let statements = json!([
        {"Effect": "Allow", "Action": reads, "Resource": [arn(&open), arn("ws-gone")]},
        {"Effect": "Allow", "Action": reads, "Resource": arn(&part), "Condition": {"StringEquals": {"aps:LabelMatchers": "{team=\"x\"}"}}},
    ]);
    let reader = world.user_with("reader", statements).await;
    let (own, t) = (caller_as(&shared, &owner), now_ms());
    for id in [&open, &part, &closed] {
        let one = |team: &str| series(&[("__name__", "m"), ("team", team)], &[(t, 1.0)]);
        assert_eq!(own.write(0, &path(id, "remote_write"), vec![one("x"), one("y")]).await.0, StatusCode::NO_CONTENT);
    }
    let ask = async |who: &Who, ids: &str, rest: &str| world.ask(who, Method::GET, &format!("/api/v1/{rest}&workspaces={ids}")).await;
    let both = format!("{open}|{part}");
    let (status, _, body) = ask(&reader, &both, "query?query=sum%20by%20(team)%20(m)").await;
    let found: Value = serde_json::from_str(&body).unwrap();
    let sums = |found: &Value| found["data"]["result"].as_array().unwrap().iter().map(|one| one["value"][1].clone()).collect::<Vec<_>>();
    assert_eq!((status, sums(&found)), (StatusCode::OK, vec![json!("2"), json!("1")]), "{body}");
    let teams = ask(&reader, &both, "label/team/values?match[]=m%7B__workspace__%3D%22PART%22%7D".replace("PART", &part).as_str()).await;
    assert_eq!(teams.2, r#"{"status":"success","data":["x"]}"#);

    let told = async |id: &str| {
        let (status, kind, body) = ask(&reader, &format!("{open}|{id}"), "query?query=m").await;
        (status, kind, body.replace(id, "ID"))
    };
    let denied = told(&closed).await;
    assert_eq!((denied.0, denied.1.as_str()), (StatusCode::FORBIDDEN, "AccessDeniedException"));
    assert_eq!(denied, told("ws-none").await, "who may not read it does not learn whether it is there");
    assert_eq!(told("ws-gone").await.0, StatusCode::NOT_FOUND);

    // What cannot concern several, or too many.
    let refused = async |method: Method, path: &str| {
        let (status, _, body) = world.ask(&owner, method, path).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}: {body}");
        body
    };
    for path in ["remote_write", "admin/tsdb/delete_series", "admin/tsdb/clean_tombstones"] {
        let body = refused(Method::POST, &format!("/api/v1/{path}?workspaces={both}")).await;
        assert!(body.contains("only queries can concern several workspaces"), "{body}");
    }
    refused(Method::GET, &format!("/api/v1/status/tsdb?workspaces={both}")).await;
    let many: Vec<String> = (0..17).map(|n| format!("ws-{n}")).collect();
    let body = refused(Method::GET, &format!("/api/v1/query?query=m&workspaces={}", many.join("|"))).await;
    assert!(body.contains("17 workspaces are named, at most 16"), "{body}");
    let form = own.client.post(format!("{}/api/v1/query", world.url)).form(&[("query", "m"), ("workspaces", &both)]);
    assert_eq!(form.send().await.unwrap().status(), StatusCode::BAD_REQUEST, "the body has no say in who may do what");

    for (id, help) in [(&open, "one"), (&part, "one"), (&closed, "other")] {
        describe(&own, id, help).await;
    }
    let (_, _, known) = ask(&owner, &format!("{open}|{part}|{closed}"), "metadata?metric=m").await;
    let entries: Value = serde_json::from_str(&known).unwrap();
    assert_eq!(entries["data"]["m"].as_array().unwrap().len(), 2, "{known}");
    assert_eq!(ask(&reader, &both, "status/active_queries?a=1").await.0, StatusCode::FORBIDDEN);
    assert_eq!(ask(&owner, &both, "status/active_queries?a=1").await.2, r#"{"status":"success","data":[]}"#);
}
