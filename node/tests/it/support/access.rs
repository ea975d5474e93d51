//! Access control: the root user, other users, and the routes that they ask.

use super::{Addresses, Caller, Shared, Up, http};
use api::routes::Route;
use axum::routing::MethodFilter;
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const ROOT: (&str, &str) = ("root-key", "root-secret");
/// The flags of a node that name [`ROOT`]. They turn access control on by themselves.
pub(crate) const ROOT_KEY: [&str; 2] = ["--root-access-key=root-key", "--root-secret-key=root-secret"];
/// The same flags with an explicit `--auth`.
pub(crate) const AUTH: [&str; 3] = ["--auth", ROOT_KEY[0], ROOT_KEY[1]];
/// The flag of `flotilla ctl` and `flotilla tool` for [`ROOT`].
pub(crate) const AS_ROOT: &str = "--user=root-key:root-secret";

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
    pub(crate) fn sign(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Self::Nobody => request,
            Self::Root => request.basic_auth(ROOT.0, Some(ROOT.1)),
            Self::WrongSecret => request.basic_auth(ROOT.0, Some("guessed")),
            Self::UnknownToken => request.bearer_auth("flt_unknown"),
            Self::Token { token, .. } => request.bearer_auth(token),
        }
    }
}

/// Manages users and workspaces through one node, and sends their requests.
pub(crate) struct World {
    pub(crate) client: Client,
    pub(crate) url: String,
    /// Ends the name of each user, because users belong to the whole cluster.
    suffix: String,
}

impl World {
    pub(crate) fn new(nodes: &Addresses) -> Self {
        Self::at(&nodes.urls()[0])
    }

    pub(crate) fn at(url: &str) -> Self {
        Self { client: http::client(), url: url.to_owned(), suffix: String::new() }
    }

    pub(crate) fn shared(shared: &Shared) -> Self {
        Self { suffix: format!("-{}", shared.id.rsplit('-').next().unwrap()), ..Self::new(shared) }
    }

    /// Returns the name under which the cluster knows a user.
    pub(crate) fn name(&self, user: &str) -> String {
        format!("{user}{}", self.suffix)
    }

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
        let name = self.name(name);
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
    let filled =
        route.path.replace("{workspace}", workspace).replace("{*resource}", &arn).replace("/pprof/profile", "/pprof/profile?seconds=1");
    ["name", "page", "dashboard", "id", "scraper", "detector", "node", "shard", "command", "removal", "version"]
        .iter()
        .fold(filled, |path, part| path.replace(&format!("{{{part}}}"), "7"))
}

/// All records that fit, oldest first.
pub(crate) async fn audit(world: &World, params: &str) -> Vec<Value> {
    let (status, _, body) = world.ask(&Who::Root, Method::GET, &format!("/api/v1/audit?format=jsonl&{params}")).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns a client that sends the token of a user with every request.
pub(crate) fn caller_as(nodes: &Addresses, who: &Who) -> Caller {
    let Who::Token { token, .. } = who else { panic!("only a user with a token has a client") };
    Caller::with_header(nodes, "authorization", &format!("Bearer {token}"))
}

/// One node with access control, and a user who owns all workspaces.
pub(crate) struct Secured {
    pub(crate) up: Up,
    pub(crate) world: World,
    /// May do everything in all workspaces, and nothing to the cluster.
    pub(crate) owner: Caller,
    pub(crate) dir: TempDir,
}

impl Secured {
    pub(crate) async fn start(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let up = Up::ready(1, &dir, &[&ROOT_KEY, flags].concat());
        let world = World::new(&up);
        let owner = caller_as(&up, &world.user("owner", &["aps:*"], json!("*")).await);
        Self { up, world, owner, dir }
    }

    /// Creates a user with these policy statements, and returns its client.
    pub(crate) async fn user(&self, name: &str, statements: Value) -> Caller {
        caller_as(&self.up, &self.world.user_with(name, statements).await)
    }
}
