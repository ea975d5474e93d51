//! Policies hold on every route to a resource: secrets, namespaces, label scopes, the workspace `system`, and ceilings.

use crate::support::{Caller, Secured, Who, caller_as, eventually_async, methods, now_ms, path_of, series};
use api::routes::{self, WorkspaceSource};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const DEFINITION: &str = "template_files:\n  t.tmpl: '{{ define \"t\" }}text{{ end }}'\nalertmanager_config: |\n  # hunter2\n  route:\n    receiver: pager\n  \
    receivers:\n  - name: unused\n    webhook_configs:\n    - url: http://127.0.0.1:1/hunter2\n      http_config:\n        \
    basic_auth: {username: u, password: hunter2}\n  - name: pager\n";

fn allow(actions: &[&str]) -> Value {
    json!({"Effect": "Allow", "Action": actions, "Resource": "*"})
}

fn scoped(action: &str, key: &str, selector: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": "*", "Condition": {"StringEquals": {key: selector}}})
}

async fn get(who: &Caller, path: &str) -> String {
    who.send_once(Method::GET, path, "").await.success().text()
}

impl Secured {
    /// Stores a namespace whose alert always fires, and waits for the alert.
    async fn fire(&self, namespace: &str, expr: &str) {
        let group = format!("name: g\ninterval: 1s\nrules:\n- alert: from_{namespace}\n  expr: {expr}\n");
        self.owner.send_once(Method::POST, &format!("/config/v1/rules/{namespace}"), &group).await.success();
        let alert = format!("from_{namespace}");
        eventually_async("the alert fires", async || get(&self.owner, "/api/v1/alerts").await.contains(&alert).then_some(())).await;
    }
}

/// Returns the responses of all routes of the workspace `default` to `methods`, by method and path, with AMP's `data` decoded.
async fn sweep(who: &Caller, is_wanted: impl Fn(&Method) -> bool, query: &str) -> Vec<(String, String)> {
    let mut responses = Vec::new();
    for route in routes::all().filter(|route| route.workspace == WorkspaceSource::Path) {
        for method in methods(route).into_iter().filter(&is_wanted) {
            let path = path_of(route, "default").replace("/label/7/", "/label/team/");
            let body = if path.contains("retention-rules") { r#"{"rules":[{"selector":"m","days":1}]}"# } else { "[]" };
            let (_, text) = who.send_once(method.clone(), &format!("{path}?{query}"), body).await.with_text();
            let json: Value = serde_json::from_str(&text).unwrap_or_default();
            let data = STANDARD.decode(json["alertManagerDefinition"]["data"].as_str().unwrap_or("")).unwrap();
            responses.push((format!("{method} {path}"), text + &String::from_utf8(data).unwrap()));
        }
    }
    responses
}

fn showing<'a>(responses: &'a [(String, String)], text: &str) -> Vec<&'a str> {
    responses.iter().filter(|(_, body)| body.contains(text)).map(|(route, _)| route.as_str()).collect()
}

async fn check_secrets(node: &Secured) {
    node.owner.send_once(Method::POST, "/mimir/api/v1/alerts", DEFINITION).await.success();
    let who = node.world.user("viewer", &["aps:FormatQuery"], json!("*")).await;
    node.world.access("attach-policy", json!({"holder": {"kind": "user", "name": "viewer"}, "policy": "FlotillaReadOnlyAccess"})).await;
    let viewer = caller_as(&node.up, &who);
    let (seen, own) = (sweep(&viewer, Method::is_safe, "").await, sweep(&node.owner, Method::is_safe, "").await);
    assert_eq!((showing(&seen, "hunter2").len(), showing(&own, "hunter2").len()), (0, 2));
    assert_eq!(showing(&seen, "define").iter().filter(|route| !route.contains("openapi")).count(), 2, "templates stay");
    let hidden = get(&viewer, "/mimir/api/v1/alerts").await;
    let (status, text) = node.owner.send_once(Method::POST, "/mimir/api/v1/alerts", &hidden).await.with_text();
    assert!(status == StatusCode::BAD_REQUEST && text.contains("placeholder"), "a copy cannot replace the secrets: {text}");
    let named = node.user("named", allow(&["aps:DescribeAlertManagerDefinition"])).await;
    assert_eq!(get(&named, "/mimir/api/v1/alerts").await, DEFINITION);
}

async fn check_namespaces(node: &Secured) {
    node.fire("open", "vector(1)").await;
    node.fire("closed", "vector(1)").await;
    let deny = json!({"Effect": "Deny", "Action": "aps:*", "Resource": "arn:aws:aps:*:*:rulegroupsnamespace/default/closed"});
    let user = node.user("editor", json!([allow(&["aps:*"]), deny])).await;
    for list in ["config/v1/rules", "rulegroupsnamespaces", "api/v1/rules", "api/v1/alerts"] {
        let text = get(&user, &format!("/workspaces/default/{list}")).await;
        assert!(text.contains("open") && !text.contains("closed"), "{list}: {text}");
    }
    for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE] {
        assert_eq!(user.send_once(method, "/config/v1/rules/clos%65d", "").await.status, StatusCode::FORBIDDEN);
    }
    user.send_once(Method::DELETE, "/config/v1/rules/open", "").await.success();
}

async fn check_system(node: &Secured) {
    let forged = || vec![series(&[("__name__", "flotilla_raft_leader")], &[(now_ms(), 1.0)])];
    let (status, text) = node.owner.write(0, "/workspaces/system/api/v1/write", forged()).await;
    assert!(status == StatusCode::FORBIDDEN && text.contains("names the workspace system"), "{status} {text}");
    let named =
        node.user("agent", json!({"Effect": "Allow", "Action": "aps:RemoteWrite", "Resource": "arn:aws:aps:*:*:workspace/system"})).await;
    assert_eq!(named.write(0, "/workspaces/system/api/v1/write", forged()).await.0, StatusCode::NO_CONTENT);
    let by_root = node.world.ask(&Who::Root, Method::DELETE, "/workspaces/system/rulegroupsnamespaces/none").await;
    assert_eq!(by_root.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn secrets_denied_namespaces_and_system_are_protected_on_every_route() {
    let node = Secured::start(&["--web.enable-admin-api", "--egress.allow=127.0.0.1"]).await;
    check_secrets(&node).await;
    check_namespaces(&node).await;
    check_system(&node).await;
}

#[tokio::test]
async fn a_label_scoped_user_with_every_other_permission_neither_sees_nor_changes_other_series() {
    let node = Secured::start(&["--web.enable-admin-api"]).await;
    let now = now_ms();
    let both = ["mine", "theirs"].map(|team| series(&[("__name__", "m"), ("team", team)], &[(now, 1.0)]));
    node.owner.store(0, both.to_vec()).await;
    node.fire("teams", "m").await;
    let data = ["aps:QueryMetrics", "aps:RemoteWrite"];
    let rest = json!({"Effect": "Allow", "NotAction": data, "Resource": "*"});
    let own = [scoped(data[0], "aps:LabelMatchers", "{team=\"mine\"}"), scoped(data[1], "aps:RequiredLabels", "{team=\"mine\"}"), rest];
    let user = node.user("team", json!(own)).await;
    let denied = node.user("denied", json!([&own[..], &[json!({"Effect": "Deny", "Action": data, "Resource": "*"})]].concat())).await;
    let query = "query=m&match[]=m&selector=m&label_names[]=team";
    let by_owner = sweep(&node.owner, Method::is_safe, query).await;
    assert!(showing(&by_owner, "theirs").len() >= 8, "{:?}", showing(&by_owner, "theirs"));
    for who in [&user, &denied] {
        let responses = sweep(who, |_| true, query).await;
        assert_eq!(showing(&responses, "theirs"), [""; 0]);
        assert!(showing(&responses, "mine").len() >= 3);
        for (team, expected) in [("mine", true), ("theirs", false)] {
            let alerts = json!([{"labels": {"alertname": "a", "team": team}}]).to_string();
            let line = json!({"metric": {"__name__": "old", "team": team}, "values": [1], "timestamps": [now - 1000]}).to_string();
            for (path, body) in [("/alertmanager/api/v2/alerts", alerts), ("/api/v1/import", line)] {
                let (status, text) = who.send_once(Method::POST, path, &body).await.with_text();
                assert!(if expected { status.is_success() } else { status == StatusCode::FORBIDDEN }, "{path} {team}: {status} {text}");
            }
        }
    }
    assert!(get(&node.owner, "/api/v1/query?query=m").await.contains("theirs"));
    assert!(!get(&node.owner, "/workspaces/default/retention-rules").await.contains("selector"));

    let other = node.world.workspace("other").await;
    let write = format!("/workspaces/{other}/api/v1/write");
    assert_eq!(node.owner.write(0, &write, both.to_vec()).await.0, StatusCode::NO_CONTENT);
    let selector = format!("{{__workspace__!=\"{other}\"}}");
    let user = node
        .user("elsewhere", json!([scoped("aps:*", "aps:LabelMatchers", &selector), scoped("aps:*", "aps:RequiredLabels", &selector)]))
        .await;
    for route in ["query?query=m", "series?match[]=m", "label/__workspace__/values?"] {
        let together = get(&user, &format!("/workspaces/default/api/v1/{route}&workspaces={other}")).await;
        assert!(together.contains("default") && !together.contains(&other), "{route}: {together}");
        assert!(!get(&user, &format!("/workspaces/{other}/api/v1/{route}")).await.contains("team"), "{route}");
    }
    assert_eq!(user.write(0, &write, both.to_vec()).await.0, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_tenant_with_full_access_cannot_raise_a_ceiling() {
    let node = Secured::start(&["--web.enable-admin-api"]).await;
    let (tenant, operator) = (&node.owner, &node.user("operator", allow(&["flotilla:*Cluster"])).await);
    let ceilings = r#"{"max_series": 2, "retention_days": 30, "max_workspaces": 1}"#;
    eventually_async("the cluster has its level", async || {
        operator.send_once(Method::PUT, "/cluster/ceilings", ceilings).await.status.is_success().then_some(())
    })
    .await;
    let id = node.world.workspace("tenant").await;
    let (limits, configuration, own) =
        (format!("/workspaces/{id}/limits"), format!("/workspaces/{id}/configuration"), format!("/cluster/workspaces/{id}/ceilings"));
    assert!(get(tenant, &configuration).await.contains("\"retentionPeriodInDays\":30"));
    for (method, path, body, expected, cause) in [
        (Method::PUT, limits.as_str(), r#"{"max_series": 3}"#, 400, "max_series: at most 2, the ceiling"),
        (Method::PUT, &limits, r#"{"max_series": 0}"#, 200, "\"max_series\":2"),
        (Method::PATCH, &configuration, r#"{"retentionPeriodInDays": 31}"#, 402, "retention_days: at most 30"),
        (Method::POST, "/workspaces", "{}", 402, "max_workspaces: at most 1"),
        (Method::PUT, "/cluster/ceilings", "{}", 403, "flotilla:ChangeCluster"),
        (Method::PUT, &own, "{}", 403, "flotilla:ChangeCluster"),
    ] {
        let (status, text) = tenant.send_once(method, path, body).await.with_text();
        assert!(status == expected && text.contains(cause), "{path} {body}: {status} {text}");
    }
    eventually_async("the series limit is enforced", async || {
        let new = series(&[("__name__", "m"), ("i", &now_ms().to_string())], &[(now_ms(), 1.0)]);
        (tenant.write(0, &format!("/workspaces/{id}/api/v1/write"), vec![new]).await.0 == StatusCode::BAD_REQUEST).then_some(())
    })
    .await;
    assert_eq!(operator.send_once(Method::PUT, &own, r#"{"max_workspaces": 5}"#).await.status, StatusCode::BAD_REQUEST);
    let shown: Value = operator.send_once(Method::PUT, &own, r#"{"max_series": 9}"#).await.success().json();
    assert_eq!(shown["data"], json!({"ceilings": {"max_series": 9}, "effective": {"max_series": 9, "retention_days": 30}}));
    tenant.send_once(Method::PUT, &limits, r#"{"max_series": 9}"#).await.success();
}

#[tokio::test]
async fn a_command_spelled_with_underscores_takes_no_id_or_secret_from_the_caller() {
    let node = Secured::start(&["--web.enable-admin-api"]).await;
    let root = node.user("administrator", allow(&["flotilla:*"])).await;
    let (status, text) = root.send_once(Method::POST, "/access/add_session_key", "{}").await.with_text();
    assert!(status == StatusCode::BAD_REQUEST && text.contains("no such command"), "{text}");
    node.world.access("create_user", json!({"name": "spelled"})).await;
    let chosen = r#"{"name": "chosen", "id": "AIDAAAAAAAAAAAAAAAAAA", "tags": {}, "now_ms": 1}"#;
    assert_eq!(root.send_once(Method::POST, "/access/create_user", chosen).await.status, StatusCode::BAD_REQUEST);
}
