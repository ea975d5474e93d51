//! The status API, the configuration API, `flotilla ctl rules`, and who may use them.

use super::Cluster;
use crate::support::{Shared, Who, World, caller_as, flotilla};
use futures::future::join_all;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const RULES: &str = "
groups:
- name: b
  rules:
  - {alert: Firing, expr: vector(14), labels: {severity: page}, annotations: {summary: high}}
  - {alert: Pending, expr: vector(1), for: 1h, labels: {severity: ticket}}
- name: a
  rules:
  - {record: one, expr: '1'}
- name: c
  rules:
  - {record: failing, expr: '\"text\"'}
";

/// Returns `file/group/rule` of each rule that is listed, and the token of the next page.
async fn listed(cluster: &Cluster, query: &str) -> (String, Value) {
    let mut page = cluster.data(&format!("/api/v1/rules?{query}")).await;
    let mut names = Vec::new();
    for group in page["groups"].as_array().unwrap() {
        for rule in group["rules"].as_array().unwrap() {
            names.push([&group["file"], &group["name"], &rule["name"]].map(|name| name.as_str().unwrap()).join("/"));
        }
    }
    (names.join(" "), page["groupNextToken"].take())
}

async fn check_filters(cluster: &Cluster) {
    for (name, field, value) in [("Pending", "state", "pending"), ("failing", "health", "err"), ("one", "health", "ok")] {
        cluster.rule(name, field, value).await;
    }
    for (query, expected) in [
        ("", "main/a/one main/b/Firing main/b/Pending main/c/failing"),
        ("type=RECORD", "main/a/one main/c/failing"),
        ("type=alert&rule_name[]=Firing&rule_name[]=one", "main/b/Firing"),
        ("rule_group[]=a&rule_group[]=c&file[]=main", "main/a/one main/c/failing"),
        ("file[]=other", ""),
        ("match[]={severity='page'}&match[]={severity=~'t.*'}", "main/b/Firing main/b/Pending"),
        ("state=pending", "main/b/Pending"),
        ("health=err&group_limit=1", "main/c/failing"),
    ] {
        assert_eq!(listed(cluster, query).await, (expected.to_owned(), Value::Null), "{query}");
    }
    let (first, token) = listed(cluster, "group_limit=2").await;
    assert_eq!(first, "main/a/one main/b/Firing main/b/Pending");
    let second = listed(cluster, &format!("group_limit=2&group_next_token={}", token.as_str().unwrap())).await;
    assert_eq!(second, ("main/c/failing".to_owned(), Value::Null));
    let excluded = cluster.data("/api/v1/rules?type=alert&exclude_alerts=true").await["groups"][0]["rules"][0].take();
    assert_eq!((excluded.get("alerts"), &excluded["state"]), (Some(&Value::Null), &json!("firing")));
    for query in
        ["type=x", "group_limit=0", "group_limit=x", "group_next_token=a", "group_limit=1&group_next_token=a", "match[]=(", "state=x"]
    {
        assert_eq!(cluster.send(Method::GET, &format!("/api/v1/rules?{query}"), "").await.status, StatusCode::BAD_REQUEST, "{query}");
    }
}

async fn check_status(cluster: &Cluster) {
    let alert = cluster.rule("Firing", "state", "firing").await["alerts"][0].take();
    assert_eq!(alert["labels"], json!({"alertname": "Firing", "severity": "page"}));
    assert_eq!((&alert["annotations"], &alert["value"]), (&json!({"summary": "high"}), &json!("1.4e+01")));
    assert_eq!(model::time::parse_time(alert["activeAt"].as_str().unwrap()).unwrap(), cluster.times("ALERTS{alertname='Firing'}").await[0]);
    assert!(cluster.data("/api/v1/alerts").await["alerts"].as_array().unwrap().contains(&alert));
    let one = cluster.rule("one", "health", "ok").await;
    assert_eq!((&one["samplesRead"], &one["samplesWritten"]), (&json!(0), &json!(1)), "{one}");
}

async fn check_configuration(cluster: &Cluster) {
    let root = "/prometheus/config/v1/rules";
    let send = async |method: Method, path: &str, body: &str| cluster.send(method, &format!("{root}{path}"), body).await.with_text();
    let group = |name: &str| json!({"name": name, "interval": "1h", "rules": [{"alert": "A", "expr": "up\n== 0", "labels": {"a": "007"}}]});
    assert_eq!(cluster.data("/api/v1/status/buildinfo").await["features"]["ruler_config_api"], "true");
    let (status, body) = send(Method::GET, "/test/test", "").await;
    assert!(status == StatusCode::NOT_FOUND && body.contains("group does not exist"), "{body}");

    let bodies: Vec<String> = (0..8).map(|n| group(&format!("g/{n}")).to_string()).collect();
    let answers = join_all(bodies.iter().map(|body| send(Method::POST, "/team%20a", body))).await;
    assert!(answers.iter().all(|(status, _)| *status == StatusCode::ACCEPTED), "{answers:?}");
    let all: Value = yaml::from_slice(send(Method::GET, "", "").await.1.as_bytes()).unwrap();
    assert_eq!(["main", "team a"].map(|namespace| all[namespace].as_array().unwrap().len()), [3, 8]);
    assert_eq!(yaml::from_slice::<Value>(send(Method::GET, "/team%20a/g%2F3", "").await.1.as_bytes()).unwrap(), group("g/3"));

    let (status, body) = send(Method::POST, "/team%20a", "name: g/3\nrules:\n- record: r\n  expr: sum(").await;
    assert!(status == StatusCode::BAD_REQUEST && body.contains("line 4") && body.contains("parse error"), "{body}");
    assert_eq!(send(Method::DELETE, "/team%20a/g%2F3", "").await.0, StatusCode::ACCEPTED);
    assert_eq!(send(Method::DELETE, "/team%20a/g%2F3", "").await.0, StatusCode::NOT_FOUND);
    assert_eq!(cluster.send(Method::PUT, "/workspaces/default/limits", r#"{"max_rule_groups": 10}"#).await.status, StatusCode::OK);
    let (status, body) = send(Method::POST, "/team%20a", &bodies[3]).await;
    assert!(status == StatusCode::BAD_REQUEST && body.contains("rule groups limit (limit: 10 actual: 11)"), "{body}");
    assert_eq!(send(Method::DELETE, "/team%20a", "").await.0, StatusCode::ACCEPTED);
    assert_eq!(send(Method::GET, "/team%20a", "").await.0, StatusCode::NOT_FOUND);
}

fn check_commands(cluster: &Cluster) {
    let write = |name: &str, text: &str| std::fs::write(cluster.dir.path().join(name), text).unwrap();
    write("more.yaml", "groups: [{name: g, rules: [{record: more, expr: '1'}]}]");
    write("manifest.yaml", "kind: PrometheusRule\nspec: {groups: []}");
    assert_eq!(cluster.ctl(&["load", "more.yaml"]).unwrap(), "loaded namespace \"more\"\n");
    assert!(cluster.ctl(&["load", "more.yaml", "main.yml", "--namespace", "x"]).unwrap_err().contains("is also that of more.yaml"));
    assert!(cluster.ctl(&["load", "manifest.yaml"]).unwrap_err().contains("upload the content of its `spec`"));
    let list = cluster.ctl(&["list"]).unwrap();
    let starts = |words: &str| list.lines().any(|line| line.split_whitespace().collect::<Vec<_>>().join(" ").starts_with(words));
    assert!(starts("main b Firing alerting firing ok") && starts("more g more recording"), "{list}");
    assert!(starts("main/c/failing: rule result is not a vector or scalar"), "{list}");
    assert_eq!(cluster.ctl(&["delete", "main"]).unwrap(), "deleted namespace \"main\"\n");
    cluster.ctl(&["delete", "more", "g"]).unwrap();
    assert!(cluster.ctl(&["delete", "more"]).unwrap_err().contains("does not exist"));

    let mut up = flotilla();
    let output = up.current_dir(cluster.dir.path()).args(["up", "--config.check", "--rules", "manifest.yaml"]).output().unwrap();
    assert!(output.status.code() == Some(2) && String::from_utf8_lossy(&output.stderr).contains("manifest.yaml: "), "{output:?}");
}

#[tokio::test]
async fn rules_are_listed_filtered_and_edited() {
    let cluster = Cluster::start(1, RULES, &[]);
    check_filters(&cluster).await;
    check_status(&cluster).await;
    check_configuration(&cluster).await;
    check_commands(&cluster);
}

#[tokio::test]
async fn a_principal_with_a_label_policy_can_neither_define_rules_nor_read_alerts() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let of_rules = json!({"Effect": "Allow", "Resource": "*", "Action": ["aps:List*", "aps:*RulerConfig", "aps:*RuleGroupsNamespace"]});
    let restricted = |action: &str, key: &str| json!({"Effect": "Allow", "Resource": "*", "Action": action, "Condition": {"StringEquals": {key: "{team=\"a\"}"}}});
    let deployer = world.user_with("deployer", json!([of_rules])).await;
    let reader = world.user_with("reader", json!([of_rules, restricted("aps:QueryMetrics", "aps:LabelMatchers")])).await;
    let writer = world.user_with("writer", json!([of_rules, restricted("aps:RemoteWrite", "aps:RequiredLabels")])).await;
    let is_denied = async |who: &Who, method: &Method, path: &str| {
        let request = caller_as(&shared, who).client.request(method.clone(), format!("{}/{path}", shared.workspace_url()));
        request.send().await.unwrap().status() == StatusCode::FORBIDDEN
    };
    for (method, path, expected) in [
        (Method::GET, "api/v1/rules", [false, true, false]),
        (Method::GET, "api/v1/alerts", [false, true, false]),
        (Method::GET, "alertmanager/api/v2/alerts", [false, true, false]),
        (Method::POST, "config/v1/rules/n/g/backfill", [false, true, true]),
        (Method::GET, "config/v1/rules", [false, true, false]),
        (Method::POST, "config/v1/rules/n", [false, true, true]),
        (Method::PUT, "config/v1/rules/n", [false, true, true]),
        (Method::PUT, "config/v1/rule-settings", [false, true, true]),
        (Method::POST, "rulegroupsnamespaces", [false, true, true]),
        (Method::PUT, "rulegroupsnamespaces/n", [false, true, true]),
    ] {
        let denied = join_all([&deployer, &reader, &writer].map(|who| is_denied(who, &method, path))).await;
        assert_eq!(denied, expected, "{method} {path}");
    }
}

#[tokio::test]
async fn a_query_that_times_out_on_its_shard_fails_only_its_rule() {
    let slow = "{record: slow, expr: 'max_over_time(quantile_over_time(0.5, sin(clock)[1m:1ms])[5m:1ms])'}";
    let rules = format!(
        "groups: [{{name: a, rules: [{{record: clock, expr: time()}}]}}, {{name: b, rules: [{slow}, {{record: after, expr: '1'}}]}}]"
    );
    let cluster = Cluster::start(1, &rules, &["--query.timeout=1s"]);
    assert!(cluster.rule("slow", "lastError", "query timed out in expression evaluation").await["evaluationTime"].as_f64() > Some(0.5));
    cluster.rule("after", "health", "ok").await;
}
