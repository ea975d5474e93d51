//! Saved pages: their routes and permissions, and how they survive restarts and restores.

use super::{BackupCluster, Operator, folder_flag};
use crate::support::{NEEDLES, Who, World, eventually_async, has_labels, key_flag, send};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const TEAM: &str = "/workspaces/team/pages";
/// The path segment of the name `CPU / 100% ü`.
const NAME: &str = "CPU%20%2F%20100%25%20%C3%BC";

fn page(range: &str) -> Value {
    json!({"panels": [{"expr": [format!("{}{{id=\"{}\"}}", NEEDLES[0], NEEDLES[1])], "range_input": range}]})
}

/// Returns the status, the entity tag and the body.
async fn ask(operator: &Operator, method: Method, path: &str, header: (&str, &str), body: &Value) -> (u16, String, Value) {
    let reply = send(operator.request(0, method, path).header(header.0, header.1).json(body)).await;
    (reply.status.as_u16(), reply.etag(), reply.json())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_pages_are_conditional_authorized_and_audited() {
    let site = BackupCluster::start(1, &[]);
    let (operator, path, any) = (&site.operator, format!("{TEAM}/{NAME}"), ("accept", "*/*"));
    assert_eq!(ask(operator, Method::GET, TEAM, any, &Value::Null).await.0, 404);
    operator.succeed(Method::PUT, "/cluster/workspaces/team", "{}").await;
    assert_eq!(operator.get(TEAM).await["data"], json!([]));
    let (status, first, _) = ask(operator, Method::PUT, &path, ("if-none-match", "*"), &page("1h")).await;
    assert_eq!(status, 200);
    assert_eq!(ask(operator, Method::PUT, &path, ("if-none-match", "*"), &page("2h")).await.0, 412);
    let (status, second, _) = ask(operator, Method::PUT, &path, ("if-match", &first), &page("3h")).await;
    assert_eq!(status, 200);
    for method in [Method::PUT, Method::DELETE] {
        assert_eq!(ask(operator, method, &path, ("if-match", &first), &page("4h")).await.0, 412);
    }
    assert_eq!(ask(operator, Method::PUT, &path, any, &page("soon")).await.0, 400);
    assert_eq!(ask(operator, Method::PUT, &format!("{TEAM}/{}", "a".repeat(201)), any, &page("1h")).await.0, 400);
    let (_, tag, body) = ask(operator, Method::GET, &path, any, &Value::Null).await;
    assert_eq!((&tag, &body["data"]), (&second, &page("3h")));
    let listed = operator.get(TEAM).await;
    assert_eq!((&listed["data"][0]["name"], &listed["data"][0]["etag"]), (&json!("CPU / 100% ü"), &json!(second)));

    let world = World::at(operator.url());
    let reader = world.user("reader", &["aps:QueryMetrics"], json!("*")).await;
    let matchers = json!({"StringEquals": {"aps:LabelMatchers": "{team=\"a\"}"}});
    let scoped = json!({"Effect": "Allow", "Action": "aps:QueryMetrics", "Resource": "*", "Condition": matchers});
    let rest = json!({"Effect": "Allow", "NotAction": "aps:QueryMetrics", "Resource": "*"});
    let restricted = world.user_with("restricted", json!([scoped, rest])).await;
    for (method, path) in [(Method::GET, TEAM), (Method::GET, path.as_str()), (Method::PUT, &path), (Method::DELETE, &path)] {
        let expected = if method == Method::GET { StatusCode::OK } else { StatusCode::FORBIDDEN };
        assert_eq!(world.ask(&reader, method.clone(), path).await.0, expected, "{method} {path}");
        assert_eq!(world.ask(&restricted, method.clone(), path).await.0, StatusCode::FORBIDDEN, "{method} {path}");
    }

    assert_eq!(ask(operator, Method::DELETE, &path, ("if-match", &second), &Value::Null).await.0, 204);
    assert_eq!(world.ask(&Who::Root, Method::GET, &path).await.0, StatusCode::NOT_FOUND);
    let records = operator.get("/api/v1/audit?action=aps:DeleteRulerConfig&decision=allowed").await;
    let record = records["data"].as_array().unwrap().iter().find(|record| record["status"] == 204).unwrap();
    assert_eq!(record["target"], json!({"workspace": "team", "page": "CPU / 100% ü"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_encrypted_survive_a_restart_and_a_restore_and_end_with_their_workspace() {
    let (store, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut site = BackupCluster::start(1, &[folder_flag(&store), key_flag(&keys)]);
    let (operator, path) = (site.operator.clone(), format!("{TEAM}/{NAME}"));
    operator.succeed(Method::PUT, "/cluster/workspaces/team", "{}").await;
    operator.succeed(Method::PUT, &path, page("1h").to_string()).await;
    assert!(!has_labels(&site.up.data));
    site.up.kill(1..=1);
    assert_eq!(operator.get(&path).await["data"], page("1h"));
    operator.job("create");
    assert!(!has_labels(store.path()) && !has_labels(&site.up.data));

    operator.succeed(Method::DELETE, "/workspaces/team", "").await;
    let recreate = || async { operator.send_once(Method::PUT, "/cluster/workspaces/team", "{}").await.status.is_success().then_some(()) };
    eventually_async("the ID is free again", recreate).await;
    operator.succeed(Method::PUT, &format!("{TEAM}/new"), page("2h").to_string()).await;
    let listed = operator.get(TEAM).await;
    assert_eq!(listed["data"].as_array().unwrap().iter().map(|page| &page["name"]).collect::<Vec<_>>(), ["new"]);

    let job = operator.job("restore --workspace team --as copy");
    let copy = operator.get("/workspaces?alias=copy").await["workspaces"][0]["workspaceId"].clone();
    let restored = operator.get(&format!("/workspaces/{}/pages/{NAME}", copy.as_str().unwrap())).await;
    assert_eq!(restored["data"], page("1h"), "{job}");
}
