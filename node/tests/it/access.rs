//! Who may do what, asked from outside: every route by every kind of principal.

use crate::support::peers::run_script;
use crate::support::{
    AUTH, Joined, ROOT, Shared, Up, Who, World, eventually_async, free_ports, methods, now_ms, path_of, remote_write, series, write_request,
};
use api::routes::{self, Endpoint, PrometheusEndpoint, Route, WorkspaceSource};
use futures::future::join_all;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

/// What changes nothing if it may be done.
fn is_harmless(route: &Route, method: &Method) -> bool {
    use PrometheusEndpoint::{Labels, Query, QueryRange, Series};
    *method == Method::GET || matches!(route.endpoint, Endpoint::Prometheus(Query | QueryRange | Series | Labels))
}

impl Who {
    fn may(&self, action: &str, is_own: bool) -> bool {
        match self {
            Self::Root => !["aps:RemoteWrite", "aps:WriteOtlp", "aps:ImportSamples"].contains(&action),
            Self::Nobody | Self::WrongSecret | Self::UnknownToken => false,
            Self::Token { .. } if action == "sts:GetCallerIdentity" => true,
            Self::Token { actions, is_everywhere, .. } => {
                (is_own || *is_everywhere)
                    && actions.iter().any(|allowed| *allowed == action || allowed.strip_suffix('*').is_some_and(|p| action.starts_with(p)))
            }
        }
    }
}

async fn check(world: &World, who: &Who, may: bool, method: &Method, path: &str) {
    let (status, kind, body) = world.ask(who, method.clone(), path).await;
    if may {
        assert!(!matches!(status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED), "{method} {path}: {status} {body}");
    } else {
        let expected = match who {
            Who::Nobody => "MissingAuthenticationTokenException",
            Who::WrongSecret | Who::UnknownToken => "UnrecognizedClientException",
            _ => "AccessDeniedException",
        };
        assert_eq!((status, kind.as_str()), (StatusCode::FORBIDDEN, expected), "{method} {path}: {body}");
    }
}

#[tokio::test]
async fn every_route_is_closed_to_whoever_may_not_and_open_to_whoever_may() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let (own, other) = (shared.id.clone(), world.workspace("other").await);
    let named = |resource: &str| format!("arn:aws:aps:us-east-1:000000000000:{resource}");
    let all = [format!("workspace/{own}"), format!("rulegroupsnamespace/{own}/*"), format!("anomalydetector/{own}/*")].map(|r| named(&r));
    let (arn, all) = (json!(all[0]), json!(all));
    let everyone = [
        Who::Nobody,
        Who::WrongSecret,
        Who::UnknownToken,
        Who::Root,
        world.user("writer", &["aps:RemoteWrite"], arn.clone()).await,
        world.user("reader", &["aps:QueryMetrics", "aps:GetLabels", "aps:GetSeries", "aps:GetMetricMetadata"], arn).await,
        world.user("owner", &["aps:*"], all).await,
        world.user("operator", &["flotilla:ReadCluster", "flotilla:ChangeCluster"], json!("*")).await,
        world.user("anyone", &["aps:*"], json!("*")).await,
    ];
    let mut cases = Vec::new();
    for route in routes::all() {
        if route.endpoint == Endpoint::Sts || route.path == "/sso" {
            continue;
        }
        let Some(action) = route.action else {
            let (status, ..) = world.ask(&Who::Nobody, Method::GET, route.path).await;
            assert_eq!(status, StatusCode::OK, "{} tells how the node is", route.path);
            continue;
        };
        let is_tag = route.path.starts_with("/tags/");
        for (workspace, is_own) in [(own.as_str(), true), (other.as_str(), false), ("ws-none", false)] {
            for method in methods(route) {
                let path = path_of(route, workspace);
                // Routes without a workspace in their path concern `default`, or none: nobody owns those.
                let is_own = is_own && (route.workspace == WorkspaceSource::Path || is_tag);
                for who in &everyone {
                    let may = who.may(action.as_str(), is_own);
                    if !may || is_harmless(route, &method) {
                        cases.push((who, may, method.clone(), path.clone()));
                    }
                }
            }
        }
    }
    let allowed = cases.iter().filter(|(_, may, ..)| *may).count();
    let denied = cases.len() - allowed;
    assert!(denied > 1500 && allowed > 200, "{denied} denied, {allowed} allowed");
    // A node refreshes its metadata before most denials, and concurrent requests share one refresh.
    for batch in cases.chunks(64) {
        join_all(batch.iter().map(|(who, may, method, path)| check(&world, who, *may, method, path))).await;
    }
}

#[tokio::test]
async fn who_may_not_cannot_tell_whether_a_workspace_exists_and_what_is_revoked_is_closed_at_once() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let other = shared.id.clone();
    let reader = world.user("reader", &["aps:QueryMetrics"], json!("arn:aws:aps:*:*:workspace/ws-own")).await;
    let path = |id: &str| format!("/workspaces/{id}/api/v1/query?query=1");
    let (existing, missing) =
        (world.ask(&reader, Method::GET, &path(&other)).await, world.ask(&reader, Method::GET, &path("ws-none")).await);
    assert_eq!(existing.2.replace(&other, "ws-none"), missing.2);
    assert_eq!(
        world.ask(&reader, Method::GET, &path("ws-own")).await.0,
        StatusCode::NOT_FOUND,
        "one who may learns that it does not exist"
    );
    world.access("delete-user", json!({"name": world.name("reader")})).await;
    assert_eq!(world.ask(&reader, Method::GET, &path("ws-own")).await.1, "UnrecognizedClientException");
    let shown = world.ask(&Who::Root, Method::GET, "/access").await.2;
    assert!(!shown.contains("sealed") && !shown.contains("hash"), "{shown}");
}

/// A node that is no member of the meta group, and so hears last of what another one decided.
#[tokio::test]
async fn a_workspace_that_another_node_made_a_moment_ago_takes_writes_and_queries() {
    let dir = tempfile::tempdir().unwrap();

    let up = Up::with_auth(1, &dir, &[]);
    let world = World::new(&up);
    // What this one may do depends on the workspace itself, so that nobody can tell before it is known.
    let tagged = json!({"StringEquals": {"aws:ResourceTag/team": "a"}});
    let Who::Token { token, .. } = world.user_on_condition("agent", &["aps:RemoteWrite", "aps:QueryMetrics"], tagged).await else {
        panic!()
    };
    let Who::Token { token: stranger, .. } = world.user("stranger", &["aps:RemoteWrite"], json!("arn:aws:aps:*:*:workspace/ws-own")).await
    else {
        panic!()
    };
    let reader = world.user("reader", &["aps:QueryMetrics"], json!("*")).await;
    // Not before: while it joins the clocks are not agreed on, and nobody is made.
    let far = Joined::start_with(free_ports(2), "far", &dir, up.port + 1, &AUTH);
    let far_world = World::at(&far.url);
    let write = |token: &str, id: &str| {
        let request = far_world.client.post(format!("{}/workspaces/{id}/api/v1/remote_write", far.url)).bearer_auth(token);
        remote_write(request, &write_request(vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])])).send()
    };
    eventually_async("the node has joined", || async {
        let answer = world.client.get(format!("{}/-/ready", far.url)).send().await.ok()?;
        answer.status().is_success().then_some(())
    })
    .await;
    for round in 0..8 {
        // With a second node just there the clocks may not be agreed on yet: then it is to be asked again.
        let id = eventually_async("the workspace is made", || async {
            let request = json!({"alias": "new", "tags": {"team": "a"}});
            let request = Who::Root.sign(world.client.post(format!("{}/workspaces", world.url)).json(&request));
            let made: Value = request.send().await.unwrap().json().await.unwrap();
            made["workspaceId"].as_str().map(str::to_owned)
        })
        .await;
        let id = id.as_str();
        if round % 2 == 0 {
            let (status, _, body) = far_world.ask(&reader, Method::GET, &format!("/workspaces/{id}/api/v1/query?query=1")).await;
            assert_eq!(status, StatusCode::OK, "{body}");
        }
        eventually_async("it takes writes", || async {
            // Its shards may still be opening, which a sender is told to wait for.
            let answer = write(&token, id).await.unwrap();
            let (status, text) = (answer.status(), answer.text().await.unwrap());
            assert!(matches!(status, StatusCode::NO_CONTENT | StatusCode::SERVICE_UNAVAILABLE), "{status}: {text}");
            (status == StatusCode::NO_CONTENT).then_some(())
        })
        .await;
        let told = async |id: &str| {
            let answer = write(&stranger, id).await.unwrap();
            (answer.status(), answer.text().await.unwrap().replace(id, "ID"))
        };
        let existing = told(id).await;
        assert_eq!(existing.0, StatusCode::FORBIDDEN);
        assert_eq!(existing, told("ws-none").await, "who may not write does not learn whether it is there");
        let Who::Token { token: new, .. } = world.user(&format!("new-{round}"), &["aps:RemoteWrite"], json!("*")).await else { panic!() };
        let answer = write(&new, id).await.unwrap();
        let (status, text) = (answer.status(), answer.text().await.unwrap());
        assert_eq!(status, StatusCode::NO_CONTENT, "a token that was made a moment ago is known: {text}");
    }
}

const ROOT_ENV: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", ROOT.0), ("AWS_SECRET_ACCESS_KEY", ROOT.1)];

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn boto3_signs_what_it_asks_and_is_let_in() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(3, &dir, &[]);
    for script in ["amp_control.py", "amp_refused.py", "sts.py"] {
        run_script(script, &up, &ROOT_ENV);
    }
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn aws_cli_makes_with_one_node_what_it_reads_through_another() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(3, &dir, &[]);
    run_script("aws_cli.py", &up, &ROOT_ENV);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn prometheus_signs_its_remote_writes_and_only_those_with_the_right_secret_are_stored() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(3, &dir, &[]);
    let port = free_ports(1).to_string();
    run_script("prometheus_sigv4.py", &up, &[&ROOT_ENV[..], &[("PORT", &port)]].concat());
}
