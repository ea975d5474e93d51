//! `ETag`, `If-Match` and `If-None-Match` on three nodes, and moves of rule groups.

use crate::support::{Caller, ROOT, Reply, Up, Who, World, eventually_async, now_ms, send};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::time::format_time;
use reqwest::Method;
use serde_json::{Value, json};

const RULES: &str = "/config/v1/rules";
const ALERTMANAGER: &str = "/mimir/api/v1/alerts";
const NONE: (&str, &str) = ("x-unconditional", "1");
const ABSENT: (&str, &str) = ("if-none-match", "*");

/// Root, or the holder of a token.
struct Client<'a> {
    caller: &'a Caller,
    token: Option<String>,
}

impl Client<'_> {
    /// Sends a request to a node, again for as long as that is unavailable.
    async fn ask(&self, node: usize, (method, path): (Method, &str), header: (&str, &str), body: &str) -> Reply {
        let request = self.caller.request(node, method, path);
        let request = match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request.basic_auth(ROOT.0, Some(ROOT.1)),
        };
        send(request.header(header.0, header.1).body(body.to_owned())).await
    }

    async fn get(&self, path: &str) -> Reply {
        self.ask(0, (Method::GET, path), NONE, "").await
    }

    async fn post(&self, path: &str, header: (&str, &str), body: &str) -> Reply {
        self.ask(0, (Method::POST, path), header, body).await
    }

    /// Sends two changes to two nodes at once, and returns the one that wins. It can be repeated at the third node; the other cannot.
    async fn race(&self, change: (Method, &str), header: (&str, &str), bodies: &[String; 2]) -> usize {
        let (first, second) =
            tokio::join!(self.ask(1, change.clone(), header, &bodies[0]), self.ask(2, change.clone(), header, &bodies[1]));
        let winner = usize::from(first.status == 412);
        let (won, lost) = if winner == 0 { (first, second) } else { (second, first) };
        assert!(won.status.is_success() && lost.status == 412, "{change:?}: {won:?} {lost:?}");
        for (index, status) in [(winner, won.status), (1 - winner, lost.status)] {
            let reply = self.ask(0, change.clone(), header, &bodies[index]).await;
            assert_eq!(reply.status, status, "{change:?} repeated: {reply:?}");
        }
        winner
    }

    /// Races two edits of the resource at `path`. `body` makes a change with a number that the resource then shows.
    async fn race_edits(&self, path: &str, change: (Method, &str), body: impl Fn(u32) -> String) {
        let before = self.get(path).await;
        assert!(before.status == 200 && !before.etag().is_empty(), "{path}: {before:?}");
        let numbers = [7001, 7002];
        let winner = self.race(change, ("if-match", &before.etag()), &numbers.map(body)).await;
        let after = self.get(path).await;
        assert!(after.etag() != before.etag() && after.text().contains(&numbers[winner].to_string()), "{path}: {after:?}");
    }

    /// Returns the stored groups as `namespace/group`.
    async fn groups(&self) -> Vec<String> {
        let all: Value = yaml::from_slice(self.get(RULES).await.text().as_bytes()).unwrap();
        let mut names = Vec::new();
        for (namespace, groups) in all.as_object().unwrap() {
            names.extend(groups.as_array().unwrap().iter().map(|group| format!("{namespace}/{}", group["name"].as_str().unwrap())));
        }
        names
    }
}

fn group(name: &str, number: u32) -> String {
    json!({"name": name, "interval": "1h", "rules": [{"record": "r", "expr": format!("vector({number})")}]}).to_string()
}

fn file(number: u32) -> String {
    format!(r#"{{"groups": [{}]}}"#, group("g", number))
}

fn definition(number: u32) -> String {
    let receiver = json!({"name": format!("r{number}"), "webhook_configs": [{"url": "http://127.0.0.1:1/hunter2"}]});
    json!({"alertmanager_config": json!({"route": {"receiver": receiver["name"]}, "receivers": [receiver]}).to_string()}).to_string()
}

fn policy(number: u32, statement: &Value) -> String {
    let mut statement = statement.clone();
    (statement["Sid"], statement["Effect"]) = (json!(format!("S{number}")), json!("Allow"));
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

async fn check_rules(root: &Client<'_>) {
    let (namespace, one) = (&*format!("{RULES}/n"), &*format!("{RULES}/n/g"));
    root.race((Method::POST, namespace), ABSENT, &[group("g", 1), group("g", 2)]).await;
    let (of_group, of_namespace) = (root.get(one).await.etag(), root.get(namespace).await.etag());
    assert_eq!(root.post(namespace, ABSENT, &group("other", 1)).await.status, 202);
    assert_eq!(root.get(one).await.etag(), of_group, "a change of another group is no conflict");
    root.race_edits(one, (Method::POST, namespace), |number| group("g", number)).await;
    for (path, stale) in [(one, &of_group), (namespace, &of_namespace)] {
        assert_eq!(root.ask(1, (Method::DELETE, path), ("if-match", stale), "").await.status, 412, "{path}");
    }
    root.race_edits(namespace, (Method::PUT, namespace), file).await;

    let amp = "/workspaces/default/rulegroupsnamespaces/n";
    let etag = root.get(amp).await.etag();
    assert_eq!(etag, root.get(namespace).await.etag());
    root.race((Method::PUT, amp), ("if-match", &etag), &[1, 2].map(|n| json!({"data": STANDARD.encode(file(n))}).to_string())).await;
    assert_eq!(root.ask(1, (Method::DELETE, amp), ("if-match", &etag), "").await.status, 412);
    let etag = root.get(amp).await.etag();
    for node in [1, 2] {
        assert_eq!(root.ask(node, (Method::DELETE, amp), ("if-match", &etag), "").await.status, 202);
    }
    let settings = "/config/v1/rule-settings";
    root.race_edits(settings, (Method::PUT, settings), |number| format!("global: {{external_labels: {{a: '{number}'}}}}")).await;
}

async fn check_moves(root: &Client<'_>, world: &World) {
    for (namespace, name) in [("a", "first"), ("a", "second"), ("b", "taken")] {
        assert_eq!(root.post(&format!("{RULES}/{namespace}"), NONE, &group(name, 1)).await.status, 202);
    }
    assert_eq!(root.ask(0, (Method::PUT, "/workspaces/default/limits"), NONE, r#"{"max_rule_groups": 3}"#).await.status, 200);
    let etag = root.get(&format!("{RULES}/a/first")).await.etag();
    for (query, name) in [("", "second"), ("?to=b", "taken")] {
        let reply = root.post(&format!("{RULES}/a/first/move{query}"), ("if-match", &etag), &group(name, 2)).await;
        assert!(reply.status == 400 && reply.text().contains("already has a group"), "{reply:?}");
    }
    let path = format!("{RULES}/a/first/move");
    let renamed = ["x", "y"][root.race((Method::POST, &path), ("if-match", &etag), &[group("x", 1), group("y", 1)]).await];
    assert_eq!(root.groups().await, [format!("a/{renamed}").as_str(), "a/second", "b/taken"]);

    let allow = |action: &str| json!({"Effect": "Allow", "Action": action, "Resource": "*"});
    let deny = json!({"Effect": "Deny", "Action": "aps:*", "Resource": "arn:aws:aps:*:*:rulegroupsnamespace/default/a"});
    let path = format!("{RULES}/b/taken/move?to=a");
    for (name, statements) in [("no-delete", json!([allow("aps:PutRulerConfig")])), ("no-target", json!([allow("aps:*"), deny]))] {
        let user = user(root, world, name, statements).await;
        assert_eq!(user.post(&format!("{RULES}/b/taken/move"), NONE, &group("taken", 1)).await.status, 202, "{name}");
        assert_eq!(user.post(&path, NONE, &group("taken", 1)).await.status, 403, "{name}");
    }
    let etag = root.get(&format!("{RULES}/b/taken")).await.etag();
    let moved = ["v", "w"][root.race((Method::POST, &path), ("if-match", &etag), &[group("v", 1), group("w", 1)]).await];
    assert_eq!(root.groups().await, [format!("a/{renamed}"), "a/second".to_owned(), format!("a/{moved}")]);
    assert_eq!(root.get(&format!("{RULES}/b")).await.status, 404);
}

async fn user<'a>(root: &Client<'a>, world: &World, name: &str, statements: Value) -> Client<'a> {
    let Who::Token { token, .. } = world.user_with(name, statements).await else { panic!("a user has a token") };
    let user = Client { caller: root.caller, token: Some(token) };
    eventually_async("the token is known", || async { (user.get("/access/caller").await.status == 200).then_some(()) }).await;
    user
}

async fn check_alertmanager(root: &Client<'_>, world: &World) {
    root.race((Method::POST, ALERTMANAGER), ABSENT, &[1, 2].map(definition)).await;
    root.race_edits(ALERTMANAGER, (Method::POST, ALERTMANAGER), definition).await;
    let reader = user(root, world, "reader", json!([{"Effect": "Allow", "Action": "aps:Describe*", "Resource": "*"}])).await;
    let redacted = reader.get(ALERTMANAGER).await;
    assert!(redacted.status == 200 && !redacted.text().contains("hunter2"), "{redacted:?}");
    assert_eq!(root.post(ALERTMANAGER, ("if-match", &redacted.etag()), &definition(3)).await.status, 412);

    let (amp, etag) = ("/workspaces/default/alertmanager/definition", root.get(ALERTMANAGER).await.etag());
    for (body, expected) in [(definition(4), r#""isValid":true"#), (redacted.text(), "placeholder"), ("route: {}".to_owned(), "plain")] {
        let reply = root.post("/workspaces/default/api/v1/check_alertmanager", NONE, &body).await;
        assert!(reply.status == 200 && reply.text().contains(expected), "{reply:?}");
    }
    assert_eq!(root.get(amp).await.etag(), etag, "a check stores nothing");
    root.race((Method::PUT, amp), ("if-match", &etag), &[5, 6].map(|n| json!({"data": STANDARD.encode(definition(n))}).to_string())).await;
    assert_eq!(root.ask(1, (Method::DELETE, ALERTMANAGER), ("if-match", &etag), "").await.status, 412);
}

async fn check_silences(root: &Client<'_>) {
    let (path, starts_ms) = ("/alertmanager/api/v2/silences", now_ms() + 3_600_000);
    let silence = |id: &str, value: &str, comment: u32| {
        let (matchers, starts, ends) = (json!([{"name": "a", "value": value}]), format_time(starts_ms), format_time(starts_ms + 60_000));
        json!({"id": id, "matchers": matchers, "startsAt": starts, "endsAt": ends, "createdBy": "c", "comment": comment.to_string()})
            .to_string()
    };
    let created: Value = serde_json::from_str(&root.post(path, NONE, &silence("", "1", 0)).await.text()).unwrap();
    let id = created["silenceID"].as_str().unwrap();
    let one = format!("/alertmanager/api/v2/silence/{id}");
    root.race_edits(&one, (Method::POST, path), |number| silence(id, "1", number)).await;
    // Other matchers replace the silence with a new one.
    let etag = root.get(&one).await.etag();
    root.race((Method::POST, path), ("if-match", &etag), &[silence(id, "2", 0), silence(id, "3", 0)]).await;
    let pending: Vec<Value> = serde_json::from_str(&root.get(&format!("{path}?expired=false")).await.text()).unwrap();
    assert_eq!(pending.len(), 1, "{pending:?}");
}

async fn check_settings_and_policies(root: &Client<'_>, world: &World) {
    let (configuration, limits) = ("/workspaces/default/configuration", "/workspaces/default/limits");
    root.race_edits(configuration, (Method::PATCH, configuration), |days| json!({"retentionPeriodInDays": days}).to_string()).await;
    root.race_edits(limits, (Method::PUT, limits), |number| json!({"max_series": number}).to_string()).await;

    let put = |number| json!({"name": "p", "document": policy(number, &json!({"Action": "aps:GetLabels", "Resource": "*"}))}).to_string();
    root.race((Method::POST, "/access/put-policy"), ABSENT, &[put(1), put(2)]).await;
    root.race_edits("/access/document?policy=p", (Method::POST, "/access/put-policy"), put).await;
    let trust = |number| policy(number, &json!({"Action": "sts:AssumeRole", "Principal": {"AWS": "arn:aws:iam::000000000000:user/u"}}));
    world.access("create-role", json!({"name": "r", "trust": trust(1)})).await;
    let update = |number| json!({"role": "r", "trust": trust(number)}).to_string();
    root.race_edits("/access/document?role=r", (Method::POST, "/access/update-trust"), update).await;
    assert_eq!(root.post("/access/delete-policy", ("if-match", "\"0\""), r#"{"name": "p"}"#).await.status, 412);
    assert_eq!(root.post("/access/delete-role", ("if-match", "\"0\""), r#"{"name": "r"}"#).await.status, 400, "it is not ignored");
}

#[tokio::test]
async fn of_two_racing_edits_exactly_one_wins() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(3, &dir, &["--egress.allow=127.0.0.1"]);
    let caller = Caller::new(&up);
    let (root, world) = (Client { caller: &caller, token: None }, World::new(&up));
    let has_etag = || async { (!root.get("/workspaces/default/limits").await.etag().is_empty()).then_some(()) };
    eventually_async("the cluster has its feature level", has_etag).await;
    Box::pin(check_rules(&root)).await;
    Box::pin(check_moves(&root, &world)).await;
    Box::pin(check_alertmanager(&root, &world)).await;
    Box::pin(check_silences(&root)).await;
    Box::pin(check_settings_and_policies(&root, &world)).await;
}
