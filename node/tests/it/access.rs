//! Who may do what, asked from outside: every route by every kind of principal.

use crate::amp;
use crate::cluster::{eventually_async, now_ms, series};
use crate::local::{Up, free_ports};
use crate::members::Joined;
use api::routes::{self, Endpoint, PrometheusEndpoint, Route, WorkspaceSource};
use axum::routing::MethodFilter;
use prost::Message;
use proto::prometheus::WriteRequest;
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};

pub(crate) const ROOT: (&str, &str) = ("root-key", "root-secret");

pub(crate) fn start(nodes: u16, dir: &tempfile::TempDir) -> Up {
    let flags = ["--auth", &format!("--root-access-key={}", ROOT.0), &format!("--root-secret-key={}", ROOT.1)];
    let mut up = Up::start_with(nodes, dir, &flags);
    up.wait_ready();
    up
}

/// Someone who asks.
pub(crate) enum Who {
    Nobody,
    Root,
    WrongSecret,
    UnknownToken,
    /// A token, and the actions that its policy allows on the one workspace or on everything.
    Token {
        token: String,
        actions: &'static [&'static str],
        is_everywhere: bool,
    },
}

impl Who {
    fn sign(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Self::Nobody => request,
            Self::Root => request.basic_auth(ROOT.0, Some(ROOT.1)),
            Self::WrongSecret => request.basic_auth(ROOT.0, Some("guessed")),
            Self::UnknownToken => request.bearer_auth("flt_unknown"),
            Self::Token { token, .. } => request.bearer_auth(token),
        }
    }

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

pub(crate) struct World {
    pub(crate) client: Client,
    pub(crate) url: String,
}

impl World {
    pub(crate) async fn access(&self, command: &str, fields: Value) -> Value {
        let request = self.client.post(format!("{}/access/{command}", self.url)).json(&fields);
        let answer = Who::Root.sign(request).send().await.unwrap();
        let (status, body) = (answer.status(), answer.json::<Value>().await.unwrap());
        assert_eq!(status, StatusCode::OK, "{command}: {body}");
        body["data"].clone()
    }

    pub(crate) async fn workspace(&self, alias: &str) -> String {
        let request = self.client.post(format!("{}/workspaces", self.url)).json(&json!({"alias": alias}));
        let answer: Value = Who::Root.sign(request).send().await.unwrap().json().await.unwrap();
        answer["workspaceId"].as_str().unwrap().to_owned()
    }

    /// A user with a policy of its own, and a token of that user.
    pub(crate) async fn user(&self, name: &str, actions: &'static [&'static str], resource: Value) -> Who {
        let statement = json!({"Effect": "Allow", "Action": actions, "Resource": resource});
        Who::Token { token: self.token(name, statement).await, actions, is_everywhere: resource == json!("*") }
    }

    /// A user who may do something everywhere, but only on a condition.
    pub(crate) async fn user_on_condition(&self, name: &str, actions: &'static [&'static str], condition: Value) -> Who {
        let statement = json!({"Effect": "Allow", "Action": actions, "Resource": "*", "Condition": condition});
        Who::Token { token: self.token(name, statement).await, actions, is_everywhere: true }
    }

    /// A user with statements of its own.
    pub(crate) async fn user_with(&self, name: &str, statements: Value) -> Who {
        Who::Token { token: self.token(name, statements).await, actions: &[], is_everywhere: false }
    }

    async fn token(&self, name: &str, statements: Value) -> String {
        let policy = json!({"Version": "2012-10-17", "Statement": statements});
        self.access("create-user", json!({"name": name})).await;
        let holder = json!({"kind": "user", "name": name});
        self.access("put-inline-policy", json!({"holder": holder, "name": "own", "document": policy.to_string()})).await;
        self.access("create-token", json!({"user": name})).await["token"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn ask(&self, who: &Who, method: Method, path: &str) -> (StatusCode, String, String) {
        let answer = who.sign(self.client.request(method, format!("{}{path}", self.url))).send().await.unwrap();
        let kind = answer.headers().get("x-amzn-errortype").map(|kind| kind.to_str().unwrap().to_owned()).unwrap_or_default();
        (answer.status(), kind, answer.text().await.unwrap())
    }
}

pub(crate) fn methods(route: &Route) -> Vec<Method> {
    let all = [
        (MethodFilter::GET, Method::GET),
        (MethodFilter::POST, Method::POST),
        (MethodFilter::PUT, Method::PUT),
        (MethodFilter::PATCH, Method::PATCH),
        (MethodFilter::DELETE, Method::DELETE),
    ];
    let matching = all.into_iter().filter(|(filter, _)| format!("{:?}", route.methods.or(*filter)) == format!("{:?}", route.methods));
    matching.map(|(_, method)| method).collect()
}

pub(crate) fn path_of(route: &Route, workspace: &str) -> String {
    let arn = format!("arn:aws:aps:us-east-1:000000000000:workspace/{workspace}");
    let filled = route.path.replace("{workspace}", workspace).replace("{*resource}", &arn);
    ["name", "page", "id", "scraper", "detector", "node", "shard", "command"]
        .iter()
        .fold(filled, |path, part| path.replace(&format!("{{{part}}}"), "7"))
}

/// What changes nothing if it may be done.
fn is_harmless(route: &Route, method: &Method) -> bool {
    use PrometheusEndpoint::{Labels, Query, QueryRange, Series};
    *method == Method::GET || matches!(route.endpoint, Endpoint::Prometheus(Query | QueryRange | Series | Labels))
}

#[tokio::test]
async fn every_route_is_closed_to_whoever_may_not_and_open_to_whoever_may() {
    let dir = tempfile::tempdir().unwrap();
    let up = start(1, &dir);
    let world = World { client: crate::http::client(), url: up.urls()[0].clone() };
    let (own, other) = (world.workspace("own").await, world.workspace("other").await);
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
    let (mut denied, mut allowed) = (0, 0);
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
                for who in &everyone {
                    let path = path_of(route, workspace);
                    // Routes without a workspace in their path concern `default`, or none: nobody owns those.
                    let is_own = is_own && (route.workspace == WorkspaceSource::Path || is_tag);
                    let may = who.may(action.as_str(), is_own);
                    if may && !is_harmless(route, &method) {
                        continue;
                    }
                    let (status, kind, body) = world.ask(who, method.clone(), &path).await;
                    if may {
                        allowed += 1;
                        assert!(!matches!(status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED), "{method} {path}: {status} {body}");
                    } else {
                        denied += 1;
                        let expected = match who {
                            Who::Nobody => "MissingAuthenticationTokenException",
                            Who::WrongSecret | Who::UnknownToken => "UnrecognizedClientException",
                            _ => "AccessDeniedException",
                        };
                        assert_eq!((status, kind.as_str()), (StatusCode::FORBIDDEN, expected), "{method} {path}: {body}");
                    }
                }
            }
        }
    }
    assert!(denied > 1500 && allowed > 200, "{denied} denied, {allowed} allowed");
}

#[tokio::test]
async fn who_may_not_cannot_tell_whether_a_workspace_exists_and_what_is_revoked_is_closed_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let up = start(1, &dir);
    let world = World { client: crate::http::client(), url: up.urls()[0].clone() };
    let other = world.workspace("other").await;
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
    world.access("delete-user", json!({"name": "reader"})).await;
    assert_eq!(world.ask(&reader, Method::GET, &path("ws-own")).await.1, "UnrecognizedClientException");
    let shown = world.ask(&Who::Root, Method::GET, "/access").await.2;
    assert!(!shown.contains("sealed") && !shown.contains("hash"), "{shown}");
}

/// A node that is no member of the meta group, and so hears last of what another one decided.
#[tokio::test]
async fn a_workspace_that_another_node_made_a_moment_ago_takes_writes_and_queries() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--auth", &format!("--root-access-key={}", ROOT.0), &format!("--root-secret-key={}", ROOT.1)];
    let up = start(1, &dir);
    let world = World { client: crate::http::client(), url: up.urls()[0].clone() };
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
    let far = Joined::start_with(free_ports(2), "far", &dir, up.port + 1, &flags);
    let far_world = World { client: crate::http::client(), url: far.url.clone() };
    let write = |token: &str, id: &str| {
        let body = snap::raw::Encoder::new()
            .compress_vec(
                &WriteRequest { timeseries: vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])], metadata: vec![] }.encode_to_vec(),
            )
            .unwrap();
        let request = far_world.client.post(format!("{}/workspaces/{id}/api/v1/remote_write", far.url)).bearer_auth(token);
        request.header("content-encoding", "snappy").header("content-type", "application/x-protobuf").body(body).send()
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

const ROOT_KEY: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", ROOT.0), ("AWS_SECRET_ACCESS_KEY", ROOT.1)];

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn boto3_signs_what_it_asks_and_is_let_in() {
    let dir = tempfile::tempdir().unwrap();
    let up = start(3, &dir);
    for script in ["amp_control.py", "amp_refused.py", "sts.py"] {
        amp::run(script, &up, &ROOT_KEY);
    }
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn aws_cli_makes_with_one_node_what_it_reads_through_another() {
    let dir = tempfile::tempdir().unwrap();
    let up = start(3, &dir);
    amp::run("aws_cli.py", &up, &ROOT_KEY);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn prometheus_signs_its_remote_writes_and_only_those_with_the_right_secret_are_stored() {
    let dir = tempfile::tempdir().unwrap();
    let up = start(3, &dir);
    let port = free_ports(1).to_string();
    amp::run("prometheus_sigv4.py", &up, &[&ROOT_KEY[..], &[("PORT", &port)]].concat());
}
