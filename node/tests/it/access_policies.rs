//! Policies hold on every route to a resource: secrets, namespaces, label scopes, the workspace `system`, and ceilings.

use crate::access::{ROOT, Who, World, methods, path_of};
use crate::access_series::caller;
use crate::cluster::{Caller, eventually_async, now_ms, series};
use crate::local::Up;
use api::routes::{self, WorkspaceSource};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const DEFINITION: &str = "template_files:\n  t.tmpl: '{{ define \"t\" }}text{{ end }}'\nalertmanager_config: |\n  # hunter2\n  route:\n    receiver: pager\n  \
    receivers:\n  - name: unused\n    webhook_configs:\n    - url: http://127.0.0.1:1/hunter2\n      http_config:\n        \
    basic_auth: {username: u, password: hunter2}\n  - name: pager\n";

struct Node {
    up: Up,
    world: World,
    owner: Caller,
    _dir: tempfile::TempDir,
}

fn allow(actions: &[&str]) -> Value {
    json!({"Effect": "Allow", "Action": actions, "Resource": "*"})
}

fn scoped(action: &str, key: &str, selector: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": "*", "Condition": {"StringEquals": {key: selector}}})
}

async fn send(who: &Caller, method: Method, path: &str, body: &str) -> (StatusCode, String) {
    let response = who.client.request(method, format!("{}{path}", who.urls[0])).body(body.to_owned()).send().await.unwrap();
    (response.status(), response.text().await.unwrap())
}

async fn accepted(who: &Caller, method: Method, path: &str, body: &str) -> String {
    let (status, text) = send(who, method, path, body).await;
    assert!(status.is_success(), "{path}: {status} {text}");
    text
}

async fn get(who: &Caller, path: &str) -> String {
    accepted(who, Method::GET, path, "").await
}

impl Node {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (key, secret) = (format!("--root-access-key={}", ROOT.0), format!("--root-secret-key={}", ROOT.1));
        let mut up = Up::start_with(1, &dir, &[&key, &secret, "--web.enable-admin-api"]);
        up.wait_ready();
        let world = World { client: crate::http::client(), url: up.urls()[0].clone() };
        let owner = caller(&up, &world.user("owner", &["aps:*"], json!("*")).await);
        Self { up, world, owner, _dir: dir }
    }

    async fn user(&self, name: &str, statements: Value) -> Caller {
        caller(&self.up, &self.world.user_with(name, statements).await)
    }

    /// Stores a namespace whose alert always fires, and waits for the alert.
    async fn fire(&self, namespace: &str, expr: &str) {
        let group = format!("name: g\ninterval: 1s\nrules:\n- alert: from_{namespace}\n  expr: {expr}\n");
        accepted(&self.owner, Method::POST, &format!("/config/v1/rules/{namespace}"), &group).await;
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
            let (_, text) = send(who, method.clone(), &format!("{path}?{query}"), body).await;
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

async fn check_secrets(node: &Node) {
    accepted(&node.owner, Method::POST, "/mimir/api/v1/alerts", DEFINITION).await;
    let who = node.world.user("viewer", &["aps:FormatQuery"], json!("*")).await;
    node.world.access("attach-policy", json!({"holder": {"kind": "user", "name": "viewer"}, "policy": "FlotillaReadOnlyAccess"})).await;
    let viewer = caller(&node.up, &who);
    let (seen, own) = (sweep(&viewer, Method::is_safe, "").await, sweep(&node.owner, Method::is_safe, "").await);
    assert_eq!((showing(&seen, "hunter2").len(), showing(&own, "hunter2").len()), (0, 2));
    assert_eq!(showing(&seen, "define").iter().filter(|route| !route.contains("openapi")).count(), 2, "templates stay");
    let hidden = get(&viewer, "/mimir/api/v1/alerts").await;
    let (status, text) = send(&node.owner, Method::POST, "/mimir/api/v1/alerts", &hidden).await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("placeholder"), "a copy cannot replace the secrets: {text}");
    let named = node.user("named", allow(&["aps:DescribeAlertManagerDefinition"])).await;
    assert_eq!(get(&named, "/mimir/api/v1/alerts").await, DEFINITION);
}

async fn check_namespaces(node: &Node) {
    node.fire("open", "vector(1)").await;
    node.fire("closed", "vector(1)").await;
    let deny = json!({"Effect": "Deny", "Action": "aps:*", "Resource": "arn:aws:aps:*:*:rulegroupsnamespace/default/closed"});
    let user = node.user("editor", json!([allow(&["aps:*"]), deny])).await;
    for list in ["config/v1/rules", "rulegroupsnamespaces", "api/v1/rules", "api/v1/alerts"] {
        let text = get(&user, &format!("/workspaces/default/{list}")).await;
        assert!(text.contains("open") && !text.contains("closed"), "{list}: {text}");
    }
    for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE] {
        assert_eq!(send(&user, method, "/config/v1/rules/clos%65d", "").await.0, StatusCode::FORBIDDEN);
    }
    accepted(&user, Method::DELETE, "/config/v1/rules/open", "").await;
}

async fn check_system(node: &Node) {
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
    let node = Node::start().await;
    check_secrets(&node).await;
    check_namespaces(&node).await;
    check_system(&node).await;
}

#[tokio::test]
async fn a_label_scoped_user_with_every_other_permission_neither_sees_nor_changes_other_series() {
    let node = Node::start().await;
    let now = now_ms();
    let both = ["mine", "theirs"].map(|team| series(&[("__name__", "m"), ("team", team)], &[(now, 1.0)]));
    assert_eq!(node.owner.write(0, "/api/v1/write", both.to_vec()).await.0, StatusCode::NO_CONTENT);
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
                let (status, text) = send(who, Method::POST, path, &body).await;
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
    let node = Node::start().await;
    let (tenant, operator) = (&node.owner, &node.user("operator", allow(&["flotilla:*Cluster"])).await);
    let ceilings = r#"{"max_series": 2, "retention_days": 30, "max_workspaces": 1}"#;
    eventually_async("the cluster has its level", async || {
        send(operator, Method::PUT, "/cluster/ceilings", ceilings).await.0.is_success().then_some(())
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
        let (status, text) = send(tenant, method, path, body).await;
        assert!(status == expected && text.contains(cause), "{path} {body}: {status} {text}");
    }
    eventually_async("the series limit is enforced", async || {
        let new = series(&[("__name__", "m"), ("i", &now_ms().to_string())], &[(now_ms(), 1.0)]);
        (tenant.write(0, &format!("/workspaces/{id}/api/v1/write"), vec![new]).await.0 == StatusCode::BAD_REQUEST).then_some(())
    })
    .await;
    assert_eq!(send(operator, Method::PUT, &own, r#"{"max_workspaces": 5}"#).await.0, StatusCode::BAD_REQUEST);
    let shown: Value = serde_json::from_str(&accepted(operator, Method::PUT, &own, r#"{"max_series": 9}"#).await).unwrap();
    assert_eq!(shown["data"], json!({"ceilings": {"max_series": 9}, "effective": {"max_series": 9, "retention_days": 30}}));
    accepted(tenant, Method::PUT, &limits, r#"{"max_series": 9}"#).await;
}

#[tokio::test]
async fn a_command_spelled_with_underscores_takes_no_id_or_secret_from_the_caller() {
    let node = Node::start().await;
    let root = node.user("administrator", allow(&["flotilla:*"])).await;
    let (status, text) = send(&root, Method::POST, "/access/add_session_key", "{}").await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("no such command"), "{text}");
    node.world.access("create_user", json!({"name": "spelled"})).await;
    let chosen = r#"{"name": "chosen", "id": "AIDAAAAAAAAAAAAAAAAAA", "tags": {}, "now_ms": 1}"#;
    assert_eq!(send(&root, Method::POST, "/access/create_user", chosen).await.0, StatusCode::BAD_REQUEST);
}
