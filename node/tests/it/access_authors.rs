//! What depends on the author of a stored configuration: the addresses that it reaches, the samples that it copies, and whether it gets
//! Flotilla's own alerts. Every address here is a listener that the test has opened on loopback.

use crate::support::scrape::Peer;
use crate::support::{AS_ROOT, Caller, Secured, Single, ctl_text, eventually, eventually_async, http, now_ms, series};
use reqwest::Method;
use serde_json::{Value, json};

const DEFINITION: &str = "/workspaces/default/mimir/api/v1/alerts";
const SETTINGS: &str = "/workspaces/default/config/v1/rule-settings";
const FORWARDING: &str = "/workspaces/default/forwarding";
const ALLOW: &str = "--egress.allow=127.0.0.1";

fn definition(url: &str) -> String {
    let route = "{receiver: r, group_by: [alertname], group_wait: 0s, group_interval: 1s}";
    format!("alertmanager_config: |\n  route: {route}\n  receivers: [{{name: r, webhook_configs: [url: '{url}']}}]")
}

fn url(peer: &Peer) -> String {
    format!("http://127.0.0.1:{}/hunter2", peer.port)
}

fn settings(peer: &Peer) -> String {
    format!("alerting: {{alertmanagers: [static_configs: [targets: ['127.0.0.1:{}']]]}}", peer.port)
}

/// Starts a server that accepts all samples, and returns its configuration.
async fn destination() -> String {
    let url = http::serve(axum::Router::new().fallback(async |_: axum::body::Bytes| reqwest::StatusCode::NO_CONTENT)).await;
    format!("remote_write: [{{name: d, url: '{url}', queue_config: {{batch_send_deadline: 100ms}}}}]")
}

fn has(peer: &Peer, text: &str) -> bool {
    peer.posted.lock().unwrap().contains(text)
}

fn arrives(peer: &Peer, text: &str) {
    eventually(&format!("{text} arrives"), || has(peer, text).then_some(()));
}

async fn fire(who: &Caller, workspace: &str, name: &str) {
    let group = format!("{{name: {name}, interval: 1s, rules: [{{alert: {name}, expr: 'vector(1)'}}]}}");
    who.succeed(Method::POST, &format!("/workspaces/{workspace}/config/v1/rules/n"), group).await;
}

async fn shows(who: &Caller, path: &str, text: &str) {
    eventually_async(&format!("{path} shows {text}"), async || who.data(path).await.to_string().contains(text).then_some(())).await;
}

fn allow(action: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": "*"})
}

#[tokio::test]
async fn only_an_operator_stores_a_loopback_address_and_a_revert_does_not_lend_it_to_a_tenant() {
    let node = Secured::start(&["--self-metrics.interval=0"]).await;
    let (tenant, operator) = (&node.owner, node.user("operator", json!([allow("aps:*"), allow("flotilla:ChangeCluster")])).await);
    let [hook, external] = [(); 2].map(|()| Peer::start());
    let documents = [
        (Method::POST, DEFINITION, definition(&url(&hook))),
        (Method::PUT, SETTINGS, settings(&external)),
        (Method::PUT, FORWARDING, destination().await),
    ];
    for (method, path, body) in documents {
        for body in [body.replace("127.0.0.1", "localhost"), body.clone()] {
            let refusal = tenant.send(method.clone(), path, &body).await.expect(400).text();
            assert!(refusal.contains("loopback addresses are denied") && !refusal.contains("hunter2"), "{refusal}");
        }
        operator.succeed(method, path, body).await;
    }
    fire(tenant, "default", "Paged").await;
    tenant.store(0, vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await;
    [&hook, &external].into_iter().for_each(|peer| arrives(peer, "Paged"));
    shows(tenant, &format!("{FORWARDING}/status"), "\"sent\":1").await;

    // The load cannot know this address, and the connections of the operator's definition are still open.
    tenant.succeed(Method::POST, DEFINITION, definition(&url(&hook).replace("127.0.0.1", "{{ \"127.0.0.1\" }}"))).await;
    let test = tenant.send(Method::POST, "/workspaces/default/alertmanager/api/v2/receivers/test?receiver=r", "").await.expect(207).text();
    assert!(test.contains("loopback addresses are denied") && !has(&hook, "FlotillaTest"), "{test}");
    let versions = tenant.data("/workspaces/default/versions").await;
    let revert = format!("/workspaces/default/{}", versions["versions"][0]["revertPath"].as_str().unwrap());
    tenant.send(Method::POST, &revert, "").await.expect(400);
    operator.succeed(Method::POST, &revert, "").await;
    fire(tenant, "default", "Again").await;
    arrives(&hook, "Again");
}

#[tokio::test]
async fn without_access_control_a_receiver_on_loopback_gets_the_own_alerts_until_system_has_routes() {
    let node = Single::start(&["--self-metrics.alerts=false"]);
    let (who, [hook, external, own]) = (crate::support::caller(&[&node.url]), [(); 3].map(|()| Peer::start()));
    who.succeed(Method::POST, DEFINITION, definition(&url(&hook))).await;
    who.succeed(Method::PUT, SETTINGS, settings(&external)).await;
    fire(&who, "system", "Inherited").await;
    [&hook, &external].into_iter().for_each(|peer| arrives(peer, "Inherited"));

    who.succeed(Method::POST, &DEFINITION.replace("default", "system"), definition(&url(&own))).await;
    fire(&who, "system", "Routed").await;
    arrives(&own, "Routed");
    fire(&who, "default", "Later").await;
    for peer in [&hook, &external] {
        arrives(peer, "Later");
        assert!(!has(peer, "Routed"));
    }
}

#[tokio::test]
async fn the_own_alerts_go_to_no_address_that_a_tenant_has_stored() {
    let node = Secured::start(&[ALLOW]).await;
    let (tenant, root, [hook, external]) = (&node.owner, Caller::root(&node.world.url), [(); 2].map(|()| Peer::start()));
    tenant.succeed(Method::POST, DEFINITION, definition(&url(&hook))).await;
    tenant.succeed(Method::PUT, SETTINGS, settings(&external)).await;
    fire(&root, "system", "Internal").await;
    shows(&root, "/workspaces/system/api/v1/alerts", "firing").await;
    shows(&root, "/cluster/status", "own alerts reach nobody").await;
    fire(tenant, "default", "Later").await;
    for peer in [&hook, &external] {
        arrives(peer, "Later");
        assert!(!has(peer, "Internal"));
    }
    root.succeed(Method::POST, DEFINITION, definition(&url(&hook))).await;
    arrives(&hook, "Internal");
    assert!(!has(&external, "Internal"));
    root.succeed(Method::PUT, SETTINGS, settings(&external)).await;
    arrives(&external, "Internal");
}

#[tokio::test]
async fn a_lapsed_grant_is_suspended_until_the_permission_returns_or_it_is_taken_over() {
    let node = Secured::start(&[ALLOW, "--self-metrics.interval=0"]).await;
    let (owner, root, [hook, external]) = (&node.owner, Caller::root(&node.world.url), [(); 2].map(|()| Peer::start()));
    root.succeed(Method::PUT, "/cluster/workspaces/reader", "").await;
    let ann = node.user("ann", allow("aps:*")).await;
    ann.succeed(Method::PUT, FORWARDING, destination().await).await;
    ann.succeed(Method::POST, &DEFINITION.replace("default", "reader"), definition(&url(&hook))).await;
    ann.succeed(Method::PUT, &SETTINGS.replace("default", "reader"), settings(&external)).await;
    for source in ["default", "reader"] {
        let group = format!("{{name: {source}, interval: 1s, source_tenants: [{source}], rules: [{{record: copy, expr: m}}]}}");
        ann.succeed(Method::POST, "/workspaces/reader/config/v1/rules/n", group).await;
    }
    let status = format!("{FORWARDING}/status");
    let rules_are = async |health: [&str; 2]| {
        let are = async || {
            let groups = owner.data("/workspaces/reader/api/v1/rules").await["groups"].take();
            ([0, 1].map(|at| &groups[at]["rules"][0]["health"]) == health.map(Value::from).each_ref()).then_some(())
        };
        eventually_async(&format!("the rules are {health:?}"), are).await;
    };
    let is_suspended = async |sent: u64| {
        owner.store(0, vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await;
        rules_are(["err", "ok"]).await;
        shows(owner, &status, "suspended").await;
        assert_eq!(owner.data(&status).await["destinations"][0]["sent"], sent);
    };
    let runs = async |sent: u64| {
        rules_are(["ok", "ok"]).await;
        shows(owner, &status, &format!("\"sent\":{sent}")).await;
    };
    runs(0).await;

    let holder = json!({"kind": "user", "name": "ann"});
    node.world.access("delete-inline-policy", json!({"holder": holder, "name": "own"})).await;
    is_suspended(0).await;
    [&hook, &external].into_iter().for_each(|peer| arrives(peer, "FlotillaRuleAccessLost"));
    assert_eq!(owner.data("/workspaces/reader/api/v1/query?query=copy").await["result"], json!([]));
    let document = json!({"Version": "2012-10-17", "Statement": allow("aps:*")}).to_string();
    node.world.access("put-inline-policy", json!({"holder": holder, "name": "own", "document": document})).await;
    runs(1).await;
    arrives(&hook, r#""status":"resolved""#);

    node.world.access("delete-user", json!({"name": "ann"})).await;
    is_suspended(1).await;
    let unable = node.user("unable", allow("flotilla:ChangeCluster")).await;
    let listed = unable.succeed(Method::POST, "/cluster/grants/take-over", "").await.json();
    assert!(listed["data"].as_array().unwrap().iter().all(|grant| grant["author"].as_str().unwrap().ends_with("ann")), "{listed}");
    let shown = ctl_text(&node.world.url, &[AS_ROOT, "grants", "take-over", "--workspace=reader"]).unwrap();
    assert!(shown.matches("valid").count() == 1 && !shown.contains("ann"), "{shown}");
    let shown = ctl_text(&node.world.url, &[AS_ROOT, "grants", "take-over"]).unwrap();
    assert!(shown.matches("valid").count() == 2 && !shown.contains("ann"), "{shown}");
    runs(2).await;
}
