//! The audit log asked from outside: what it tells, what it never tells, after a node was lost and in a flood.

use crate::support::{Caller, ROOT, Up, Who, World, audit, eventually, eventually_async};
use futures::future::join_all;
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

/// What each record tells: action, status, error. Who looks at the log is in it too, and left out.
fn told(all: &[Value]) -> Vec<(String, u64, String)> {
    let one = |record: &Value| {
        let error = record["decision"]["error"].as_str().unwrap_or("").to_owned();
        (record["action"].as_str().unwrap().to_owned(), record["status"].as_u64().unwrap(), error)
    };
    all.iter().filter(|record| record["action"] != "flotilla:ListAuditRecords").map(one).collect()
}

/// The whole log once it has so many records: denials and reads are not waited for.
async fn all_of(world: &World, count: usize) -> Vec<Value> {
    eventually_async("the log has all records", || async { Some(audit(world, "").await).filter(|all| told(all).len() >= count) }).await
}

#[tokio::test]
async fn every_call_of_the_control_plane_and_every_denial_is_told_by_every_node_without_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(3, &dir, &[]);
    let nodes: Vec<World> = up.urls().into_iter().map(|url| World::at(&url)).collect();
    let workspace = nodes[0].workspace("hidden-alias").await;
    let reader = nodes[1].user("reader", &["aps:GetLabels"], json!("*")).await;
    let key = nodes[2].access("create-access-key", json!({"user": "reader"})).await;
    let arn = format!("arn:aws:aps:us-east-1:000000000000:workspace/{workspace}");
    let body = json!({"tags": {"secret-tag": "secret-value"}});
    let tagged =
        nodes[1].client.post(format!("{}/tags/{arn}", nodes[1].url)).basic_auth(ROOT.0, Some(ROOT.1)).json(&body).send().await.unwrap();
    let request_id = tagged.headers()["x-amzn-requestid"].to_str().unwrap().to_owned();
    let path = format!("/workspaces/{workspace}/api/v1/query?query=secret_query");
    // First, since whoever describes workspaces has heard of the newest, and so of the reader.
    assert_eq!(nodes[0].ask(&Who::Root, Method::GET, "/workspaces/ws-none").await.0, StatusCode::NOT_FOUND);
    assert_eq!(nodes[0].ask(&reader, Method::GET, &path).await.0, StatusCode::FORBIDDEN);
    assert_eq!(nodes[1].ask(&Who::WrongSecret, Method::GET, &path).await.0, StatusCode::FORBIDDEN);
    assert_eq!(nodes[2].ask(&Who::Nobody, Method::DELETE, &format!("/workspaces/{workspace}")).await.0, StatusCode::FORBIDDEN);
    // Allowed, and not of the control plane.
    assert_eq!(nodes[0].ask(&reader, Method::GET, &format!("/workspaces/{workspace}/api/v1/labels")).await.0, StatusCode::OK);
    let root = "arn:aws:iam::000000000000:root";
    for world in &nodes {
        let all = all_of(world, 10).await;
        let mut expected = [
            ("aps:CreateWorkspace", 202, ""),
            ("flotilla:ChangeIdentities", 200, ""),
            ("flotilla:ChangeIdentities", 200, ""),
            ("flotilla:ChangeIdentities", 200, ""),
            ("flotilla:ChangeIdentities", 200, ""),
            ("aps:TagResource", 200, ""),
            ("aps:QueryMetrics", 403, "AccessDeniedException"),
            ("aps:QueryMetrics", 403, "UnrecognizedClientException"),
            ("aps:DeleteWorkspace", 403, "MissingAuthenticationTokenException"),
            ("aps:DescribeWorkspace", 404, ""),
        ]
        .map(|(action, status, error)| (action.to_owned(), status, error.to_owned()));
        let mut found = told(&all);
        expected.sort();
        found.sort();
        assert_eq!(found, expected);
        let text = all.iter().map(Value::to_string).collect::<String>();
        let Who::Token { token, .. } = &reader else { panic!("a token") };
        let secrets = [ROOT.1, token, key["secretAccessKey"].as_str().unwrap(), "secret_query", "secret-value", "hidden-alias", "guessed"];
        assert!(secrets.iter().all(|secret| !text.contains(secret)), "{text}");

        let by = async |filter: &str| audit(world, filter).await;
        let tag = by("action=aps:TagResource").await;
        assert_eq!(tag.len(), 1);
        let known = [&tag[0]["requestId"], &tag[0]["resource"], &tag[0]["who"]["principal"], &tag[0]["node"], &tag[0]["sourceIp"]];
        assert_eq!(known, [&json!(request_id), &json!(arn), &json!(root), &json!("node-2"), &json!("127.0.0.1")]);
        let denied = by("decision=denied&action=aps:QueryMetrics").await;
        assert_eq!((denied.len(), &denied[0]["resource"]), (2, &json!(arn)));
        let readers = by("principal=arn:aws:iam::000000000000:user/reader").await;
        assert_eq!((readers.len(), &readers[0]["status"]), (1, &json!(403)));
        assert!(by("start=4000000000").await.is_empty() && by("end=1").await.is_empty());
        let numbers = |all: &[Value]| all.iter().map(|record| record["number"].as_u64().unwrap()).collect::<Vec<_>>();
        let (_, _, page) = world.ask(&Who::Root, Method::GET, "/api/v1/audit?after=2&limit=3").await;
        let page: Value = serde_json::from_str(&page).unwrap();
        assert_eq!(numbers(page["data"].as_array().unwrap()), [3, 4, 5]);
    }
    assert_eq!(nodes[0].ask(&reader, Method::GET, "/api/v1/audit").await.0, StatusCode::FORBIDDEN);
    assert_eq!(nodes[0].ask(&Who::Root, Method::GET, "/api/v1/audit?decision=x").await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn a_change_that_was_answered_is_in_the_log_although_its_node_was_lost_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(3, &dir, &[]);
    let nodes: Vec<World> = up.urls().into_iter().map(|url| World::at(&url)).collect();
    for (number, world) in nodes.iter().enumerate() {
        let workspace = world.workspace(&number.to_string()).await;
        let deleted = world.ask(&Who::Root, Method::DELETE, &format!("/workspaces/{workspace}")).await;
        let pid = up.node_pid(number as u16 + 1);
        kill_process(pid, Signal::KILL).unwrap();
        assert_eq!(deleted.0, StatusCode::ACCEPTED, "{}", deleted.2);
        let other = &nodes[(number + 1) % 3];
        let resource = json!(format!("arn:aws:aps:us-east-1:000000000000:workspace/{workspace}"));
        let path = "/api/v1/audit?format=jsonl&action=aps:DeleteWorkspace";
        let log = Caller::root(&other.url).succeed(Method::GET, path, "").await.text();
        let found: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(found.len(), number + 1, "each once: {found:?}");
        assert_eq!(found[number]["resource"], resource);
        let started = eventually("the node is there again", || Some(up.node_pid(number as u16 + 1)).filter(|again| *again != pid));
        assert_ne!(started, pid);
        Caller::unpooled(&world.url).succeed(Method::GET, "/-/ready", "").await;
    }
}

#[tokio::test]
async fn a_flood_of_denials_is_counted_in_few_records_and_hides_no_change() {
    const DENIED: usize = 3000;
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(1, &dir, &[]);
    let world = World::new(&up);
    world.workspace("own").await;
    for _ in 0..DENIED / 100 {
        let round = join_all((0..100).map(|_| world.ask(&Who::Nobody, Method::GET, "/api/v1/query?query=up"))).await;
        assert!(round.iter().all(|(status, ..)| *status == StatusCode::FORBIDDEN));
    }
    world.workspace("other").await;
    let count = |denials: &[Value]| denials.iter().map(|record| 1 + record["folded"].as_u64().unwrap_or(0)).sum::<u64>();
    let counted = || async { Some(audit(&world, "decision=denied").await).filter(|denials| count(denials) >= DENIED as u64) };
    let denials = eventually_async("no denial is lost", counted).await;
    assert_eq!(count(&denials), DENIED as u64);
    assert!(denials.len() < 400, "{} records", denials.len());
    assert_eq!(audit(&world, "action=aps:CreateWorkspace").await.len(), 2);
}
