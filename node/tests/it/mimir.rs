//! The requests of Mimir's clients: addresses, namespaces, group fields, chosen workspace IDs, and lists of several workspaces.

use crate::support::{AS_ROOT, Caller, ROOT, Secured, Up, Who, ctl, ctl_command, eventually_async, now_ms, run, series};
use auth::sigv4::{Service, Signer, amz_date};
use auth::{Payload, Secret};
use base::client::escape;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const ALLOY: &str = "alloy%2Fns%2Fname%2Fuid";
const ALERT: &str = "name: g\ninterval: 1s\nrules:\n- alert: Always\n  expr: vector(1)\n";

fn statement(effect: &str, action: &str, resource: &str) -> Value {
    let resource = if resource == "*" { resource.to_owned() } else { format!("arn:aws:aps:*:*:{resource}") };
    json!({"Effect": effect, "Action": action, "Resource": resource})
}

async fn expect(status: u16, who: &Caller, method: Method, path: &str, body: &str) -> String {
    who.send(method, path, body).await.expect(status).text()
}

async fn start(flags: &[&str]) -> Secured {
    Secured::start(&[&["--self-metrics.interval=0"], flags].concat()).await
}

async fn get(who: &Caller, path: &str) -> String {
    expect(200, who, Method::GET, path, "").await
}

async fn write(who: &Caller, workspace: &str) -> (StatusCode, String) {
    let samples = vec![series(&[("__name__", "m")], &[(now_ms() - 120_000, 1.0)])];
    who.write(0, &format!("/workspaces/{workspace}/mimir/api/v1/push"), samples).await
}

impl Secured {
    /// Runs `flotilla ctl` as root in the test's directory.
    fn ctl(&self, args: &[&str]) -> Result<String, String> {
        run(ctl_command(&self.world.url, &[&[AS_ROOT], args].concat()).current_dir(&self.dir))
    }

    fn create(&self, id: &str) {
        assert_eq!(self.ctl(&["workspace", "create", "--id", id]).unwrap().trim(), format!("created workspace {id}"));
    }

    /// Returns the status of a `GET` of `sent` with root's signature for the path `signed`.
    async fn signed_status(&self, sent: &str, signed: &str) -> u16 {
        let date = amz_date(now_ms());
        let headers = [("host", &b"a"[..]), ("x-amz-date", date.as_bytes())];
        let body = Payload::Whole(b"");
        let request = auth::Request { method: "GET", path: signed, query: "", authority: None, headers: &headers, body, is_tls: false };
        let signer = Signer { access_key_id: ROOT.0, secret: &Secret::from(ROOT.1), region: "local", service: Service::Aps };
        let sent = self.world.client.get(format!("{}{sent}", self.world.url)).header("host", "a").header("x-amz-date", &date);
        sent.header("authorization", signer.authorize(&request).unwrap()).send().await.unwrap().status().as_u16()
    }
}

#[tokio::test]
async fn one_address_serves_mimirs_clients_and_no_alias_passes_a_deny() {
    let node = start(&[]).await;
    let owner = &node.owner;
    let denied = ["aps:QueryMetrics", "aps:RemoteWrite"].map(|action| statement("Deny", action, "workspace/default"));
    let namespace = statement("Deny", "aps:*", "rulegroupsnamespace/default/alloy/ns/*");
    let fenced = node.user("fenced", json!([&denied[..], &[namespace, statement("Allow", "aps:*", "*")]].concat())).await;
    for base in ["/mimir", "/mimir/", "/workspaces/default/mimir", "/workspaces/default", "/workspaces/default/", "/"] {
        let (rules, query) = (format!("{base}/prometheus/config/v1/rules"), format!("{base}/prometheus/api/v1/query?query=1"));
        assert_eq!(get(owner, &rules).await, "{}\n");
        expect(403, &fenced, Method::POST, &format!("{rules}/{ALLOY}"), ALERT).await;
        for rules in ["api/prom/rules", "api/v1/rules"] {
            expect(403, &fenced, Method::POST, &format!("{base}/{rules}/{ALLOY}"), ALERT).await;
            expect(202, owner, Method::POST, &format!("{base}/{rules}/cortex"), "name: g\nrules: [{record: r, expr: none}]").await;
            expect(202, owner, Method::DELETE, &format!("{base}/{rules}/cortex/g"), "").await;
        }
        let others = ["api/v1/query?query=1", "api/v1/push", "api/prom/api/v1/query?query=1", "api/prom/push"];
        for path in others.map(|path| format!("{base}/{path}")).into_iter().chain([query]) {
            get(owner, &path).await;
            expect(403, &fenced, Method::GET, &path, "").await;
        }
        get(owner, &format!("{base}/alertmanager/api/v2/status")).await;
        assert_eq!(owner.data(&format!("{base}/prometheus/api/v1/alerts")).await, json!({"alerts": []}));
        for path in [base.to_owned(), format!("{base}/"), format!("{base}/prometheus"), format!("{base}/ready")] {
            get(owner, &path).await;
        }
    }
    assert_eq!(node.world.ask(&Who::Nobody, Method::GET, "/").await.0, StatusCode::OK);
    expect(404, owner, Method::GET, "/workspaces/none/api/v1/remote_write", "").await;

    let (sent, plain) = ("/workspaces/default//prometheus/api/v1/labels", "/workspaces/default/prometheus/api/v1/labels");
    for (signed, status) in [(sent, 200), (plain, 200), ("/workspaces/default/api/v1/labels", 403)] {
        assert_eq!(node.signed_status(sent, signed).await, status, "{signed}");
    }

    expect(202, owner, Method::POST, &format!("/mimir/prometheus/config/v1/rules/{ALLOY}"), ALERT).await;
    assert!(get(owner, "/mimir/api/v1/rules").await.starts_with("alloy/ns/name/uid:\n"));
    assert_eq!(get(&fenced, "/mimir/prometheus/config/v1/rules").await, "{}\n");
    let path = format!("/workspaces/default/rulegroupsnamespaces/{ALLOY}");
    let described: Value = serde_json::from_str(&get(owner, &path).await).unwrap();
    let tags = format!("/tags/{}", escape(described["ruleGroupsNamespace"]["arn"].as_str().unwrap()));
    expect(200, owner, Method::POST, &tags, r#"{"tags":{"secret":"yes"}}"#).await;
    let mut by_tag = statement("Deny", "aps:*", "*");
    by_tag["Condition"] = json!({"StringEquals": {"aws:ResourceTag/secret": "yes"}});
    expect(403, &node.user("tagged", json!([by_tag, statement("Allow", "aps:*", "*")])).await, Method::GET, &path, "").await;
    assert_ne!(owner.send(Method::DELETE, &format!("/config/v1/rules//{ALLOY}"), "").await.status, 202);
    expect(202, owner, Method::DELETE, &format!("/mimir/prometheus/config/v1/rules/{ALLOY}/g"), "").await;
}

#[tokio::test]
async fn a_group_reads_the_sources_that_its_author_may_read_and_no_successor_of_them() {
    let node = start(&[]).await;
    let owner = &node.owner;
    for id in ["a", "b"] {
        node.create(id);
        assert!(write(owner, id).await.0.is_success());
    }
    let group = json!({
        "name": "g", "interval": "1s", "evaluation_delay": "30s", "align_evaluation_time_on_interval": true, "source_tenants": ["b", "a"],
        "rules": [{"record": "copy", "expr": "m"}, {"record": "of_b", "expr": "count({__tenant_id__=\"b\"})"}],
    });
    let (file, post) = (json!({"groups": [group]}).to_string(), group.to_string());
    let own = [statement("Allow", "aps:*", "*/default*"), statement("Allow", "aps:QueryMetrics", "workspace/a")];
    let mut some = statement("Allow", "aps:QueryMetrics", "workspace/b");
    some["Condition"] = json!({"StringEquals": {"aps:LabelMatchers": "{team=\"x\"}"}});
    let (stranger, scoped) = (node.user("stranger", json!(own)).await, node.user("scoped", json!([&own[..], &[some]].concat())).await);
    let amp = json!({"name": "n", "data": STANDARD.encode(&file)}).to_string();
    for (method, path, body) in [
        (Method::POST, "/config/v1/rules/n", &post),
        (Method::PUT, "/config/v1/rules/n", &file),
        (Method::POST, "/workspaces/default/rulegroupsnamespaces", &amp),
        (Method::PUT, "/workspaces/default/rulegroupsnamespaces/n", &amp),
    ] {
        for who in [&stranger, &scoped] {
            assert!(expect(403, who, method.clone(), path, body).await.contains("source_tenants"));
        }
    }
    assert!(expect(400, owner, Method::POST, "/config/v1/rules/n", &post.replace("\"a\"]", "\"c\"]")).await.contains("no workspace"));
    expect(202, owner, Method::POST, "/config/v1/rules/n", &post).await;
    assert_eq!(yaml::from_slice::<Value>(get(owner, "/config/v1/rules/n/g").await.as_bytes()).unwrap(), group);
    expect(202, &stranger, Method::POST, "/config/v1/rules/n", "name: other\nrules: []").await;
    expect(403, &stranger, Method::POST, &format!("/config/v1/rules/n/g/backfill?start={}", now_ms() / 1000 - 60), "").await;
    expect(403, &stranger, Method::GET, &format!("/config/v1/backfill/n?replace=true&start={}", now_ms() / 1000 - 60), "").await;

    let query = async |text: &str| owner.data(&format!("/api/v1/query?query={}", escape(text))).await["result"].take();
    let counted = eventually_async("the rules run", async || query("of_b").await.get(0).cloned()).await;
    assert_eq!(counted["value"][1], "1");
    let copied = eventually_async("the copies", async || Some(query("copy[5m]").await).filter(|all| all.get(1).is_some())).await;
    assert_eq!([0, 1].map(|at| copied[at]["metric"]["__tenant_id__"].clone()), ["a", "b"]);
    let time_ms = (copied[0]["values"][0][0].as_f64().unwrap() * 1000.0).round() as i64;
    assert!(time_ms % 1000 == 0 && time_ms <= now_ms() - 30_000, "{time_ms}");

    let aliased = r#"{name: aliased, interval: 1s, source_tenants: [a, b], rules: [{record: others, expr: 'count(m{__workspace__!="b"})'},
        {alert: Each, expr: 'count by (__workspace__) (m)', labels: {own: '{{ query "count(m{__workspace__=`a`})" | first | value }}'}}]}"#;
    expect(202, owner, Method::POST, "/config/v1/rules/p", aliased).await;
    let alerts =
        eventually_async("an alert for each source", async || Some(query("ALERTS").await).filter(|all| all.get(1).is_some())).await;
    assert_eq!([0, 1].map(|at| ["__tenant_id__", "own"].map(|name| alerts[at]["metric"][name].clone())), [["a", "1"], ["b", "1"]]);
    assert_eq!(eventually_async("the count", async || query("others").await.get(0).cloned()).await["value"][1], "1");

    let again =
        "{name: again, interval: 1s, source_tenants: [default], rules: [{record: again, expr: 'copy{original___tenant_id__=\"b\"}'}]}";
    expect(202, owner, Method::POST, "/config/v1/rules/o", again).await;
    let twice = eventually_async("the copy is read", async || Some(query("again").await).filter(|all| all.get(0).is_some())).await;
    assert_eq!(twice[0]["metric"], json!({"__name__": "again", "__tenant_id__": "default", "original___tenant_id__": "b"}));
    let forged = vec![series(&[("__name__", "m"), ("__tenant_id__", "a")], &[(now_ms(), 1.0)])];
    assert_eq!(owner.write(0, "/api/v1/push", forged).await.0, StatusCode::BAD_REQUEST);

    expect(202, owner, Method::DELETE, "/workspaces/b", "").await;
    node.create("b");
    let error = async || owner.data("/api/v1/rules").await["groups"][0]["rules"][0]["lastError"].as_str().map(str::to_owned);
    eventually_async("the rule fails", async || error().await.filter(|error| error.contains("\"b\" was deleted"))).await;
    expect(202, owner, Method::POST, "/config/v1/rules/n", &post).await;
    eventually_async("the rule runs again", async || error().await.is_none().then_some(())).await;
}

#[tokio::test]
async fn one_file_creates_a_source_and_its_reader() {
    let node = start(&[]).await;
    let apply = |workspaces: &str| {
        std::fs::write(node.dir.path().join("all.yml"), format!("workspaces: {{{workspaces}}}")).unwrap();
        node.ctl(&["apply", "all.yml"])
    };
    let rules = "groups: [{name: g, source_tenants: [zsrc], rules: [{record: r, expr: m}]}]";
    apply(&format!("fed: {{id: fed, rules: {{n: '{rules}'}}}}, source: {{id: zsrc}}")).unwrap();
    assert!(get(&node.owner, "/workspaces/fed/config/v1/rules/n/g").await.contains("zsrc"));
    assert!(apply("zsrc: {}").unwrap_err().contains("add `id: zsrc`"));
    assert!(apply("zsrc: {id: zsrc}").unwrap().contains("workspace zsrc has the ID zsrc"));
}

#[tokio::test]
async fn chosen_ids_are_the_operators_are_listed_together_and_inherit_nothing() {
    let node = start(&["--cluster.create-on-write-max=3"]).await;
    let owner = &node.owner;
    expect(403, owner, Method::PUT, "/cluster/workspaces/a", "").await;
    for id in ["default", "a%7Cb"] {
        assert_eq!(node.world.ask(&Who::Root, Method::PUT, &format!("/cluster/workspaces/{id}")).await.0, StatusCode::BAD_REQUEST);
    }
    node.create("a");
    assert!(node.ctl(&["workspace", "create", "--id", "a"]).unwrap_err().contains("a workspace with the ID a already exists"));
    let apply = |id: &str| {
        std::fs::write(node.dir.path().join("all.yml"), format!("workspaces: {{second: {{id: {id}}}}}")).unwrap();
        node.ctl(&["apply", "all.yml"])
    };
    (0..2).for_each(|_| assert!(apply("b").unwrap().starts_with("workspace second has the ID b\n")));
    assert!(apply("c").unwrap_err().contains("cannot be changed"));
    assert!(node.ctl(&["workspace", "create", "--id", "second"]).unwrap_err().contains("alias of workspace b"));

    let writer = node.user("writer", json!([statement("Allow", "aps:RemoteWrite", "*")])).await;
    let (status, text) = write(&writer, "c").await;
    assert!(status == StatusCode::FORBIDDEN && text.contains("aps:CreateWorkspace"), "{status} {text}");
    get(owner, "/workspaces/c/api/v1/push").await;
    expect(404, owner, Method::GET, "/workspaces/c/api/v1/labels", "").await;
    let (first, second) = tokio::join!(write(owner, "c"), write(owner, "c"));
    assert!(first.0.is_success() && second.0.is_success(), "{first:?} {second:?}");
    assert_eq!(owner.data("/workspaces/c/api/v1/labels").await, json!(["__name__"]));
    let (status, text) = write(owner, "d").await;
    assert!(status == StatusCode::NOT_FOUND && text.contains("create-on-write-max"), "{status} {text}");
    let audit = node.world.ask(&Who::Root, Method::GET, "/api/v1/audit?action=aps:CreateWorkspace").await.2;
    assert!(audit.contains("user/owner") && audit.contains(r#""workspace":"c""#), "{audit}");

    for id in ["a", "b"] {
        expect(202, owner, Method::POST, &format!("/workspaces/{id}/config/v1/rules/n"), ALERT).await;
    }
    let listed = async |who: &Caller, list: &str, field: &str, pointer: &str| -> Vec<Value> {
        let all = who.data(&format!("/workspaces/a%7Cb/api/v1/{list}")).await;
        all[field].as_array().unwrap().iter().map(|item| item.pointer(pointer).unwrap().clone()).collect()
    };
    let alerts = async |who: &Caller| listed(who, "alerts", "alerts", "/labels/__workspace__").await;
    eventually_async("both alerts fire", async || (alerts(owner).await == ["a", "b"]).then_some(())).await;
    assert_eq!(listed(owner, "rules", "groups", "/rules/0/alerts/0/labels/__workspace__").await, ["a", "b"]);
    let token = owner.data("/api/v1/rules?workspaces=a%7Cb&group_limit=1").await["groupNextToken"].take();
    assert_eq!(
        listed(owner, &format!("rules?group_limit=1&group_next_token={}", token.as_str().unwrap()), "groups", "/workspace").await,
        ["b"]
    );
    let fenced =
        node.user("fenced", json!([statement("Allow", "aps:*", "*"), statement("Deny", "aps:*", "rulegroupsnamespace/a/n")])).await;
    assert_eq!([alerts(&fenced).await, listed(&fenced, "rules", "groups", "/workspace").await], [["b"], ["b"]]);

    let silence = json!({
        "matchers": [{"name": "x", "value": "y", "isRegex": false}], "createdBy": "old", "comment": "old",
        "startsAt": model::time::format_time(now_ms()), "endsAt": model::time::format_time(now_ms() + 3_600_000),
    });
    let request = owner.client.post(format!("{}/workspaces/a/alertmanager/api/v2/silences", owner.urls[0])).json(&silence);
    assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
    assert!(write(owner, "a").await.0.is_success());
    expect(202, owner, Method::DELETE, "/workspaces/a", "").await;
    node.create("a");
    assert_eq!(get(owner, "/workspaces/a/alertmanager/api/v2/silences").await.trim(), "[]");
    assert_eq!(owner.data("/workspaces/a/api/v1/labels").await, json!([]));
    assert_eq!(alerts(owner).await, ["b"]);
}

#[tokio::test]
async fn an_id_that_is_used_again_has_its_own_key_and_survives_a_restart_and_a_restore() {
    let outside = tempfile::tempdir().unwrap();
    std::fs::write(outside.path().join("key"), "5a".repeat(32)).unwrap();
    std::fs::create_dir(outside.path().join("store")).unwrap();
    let folder = outside.path().display();
    let mut node = start(&[&format!("--storage.encryption-key-file={folder}/key"), &format!("--backup.url=file://{folder}/store")]).await;
    for is_deleted in [true, false] {
        node.create("a.b");
        assert!(write(&node.owner, "a.b").await.0.is_success());
        if is_deleted {
            expect(202, &node.owner, Method::DELETE, "/workspaces/a.b", "").await;
        }
    }
    let (rules, count) = (format!("/workspaces/a.b/config/v1/rules/{ALLOY}"), "/workspaces/a.b/api/v1/query?query=count_over_time(m[1h])");
    expect(202, &node.owner, Method::POST, &rules, &format!("{ALERT}source_tenants: [default]\n")).await;
    node.ctl(&["backup", "create", "--wait"]).unwrap();
    node.up.kill(1..=1);
    assert_eq!(node.owner.data(count).await["result"][0]["value"][1], "1");

    expect(202, &node.owner, Method::DELETE, "/workspaces/a.b", "").await;
    node.ctl(&["backup", "restore", "--workspace", "a.b", "--wait"]).unwrap();
    assert_eq!(node.owner.data(count).await["result"][0]["value"][1], "1");
    node.ctl(&["backup", "resume-rules", "a.b"]).unwrap();
    assert!(get(&node.owner, &rules).await.contains("source_tenants"));
    assert_eq!(node.owner.data("/workspaces/default/grants").await, json!([]));
    expect(202, &node.owner, Method::POST, &rules, &format!("{ALERT}source_tenants: [default]\n")).await;
    let alerts = async || get(&node.owner, "/workspaces/a.b/api/v1/alerts").await;
    eventually_async("the stored group reads its source", async || alerts().await.contains("Always").then_some(())).await;
}

#[test]
fn without_access_control_a_restored_workspace_keeps_reading_its_sources() {
    use crate::support::{Single, backup_job, eventually, request};
    let store = tempfile::tempdir().unwrap();
    let node = Single::start(&[&format!("--backup.url=file://{}", store.path().display())]);
    ctl(&node.url, &["workspace", "create", "--id=reader"]).unwrap();
    let stored = request(node.port, "POST", "/workspaces/reader/config/v1/rules/n", &format!("{ALERT}source_tenants: [default]\n"));
    assert_eq!(stored.unwrap().0, 202);
    backup_job(&node.url, "create");
    let copy = backup_job(&node.url, "restore --workspace reader --as copy")["workspaces"][0].as_str().unwrap().to_owned();
    ctl(&node.url, &["backup", "resume-rules", &copy]).unwrap();
    let alerts = || request(node.port, "GET", &format!("/workspaces/{copy}/api/v1/alerts"), "").unwrap().1;
    eventually("the restored group reads its source", || alerts().contains("Always").then_some(()));
}

#[tokio::test]
async fn an_id_of_amp_can_be_chosen_but_no_write_creates_it() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--cluster.create-on-write-max=3"]);
    let (caller, id) = (Caller::new(&up), "ws-1b4e28ba-2fa1-41d2-883f-0016d3cca427");
    let path = format!("/workspaces/{id}/api/v1/remote_write");
    let write = async || caller.write(0, &path, vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await.0;
    assert_eq!(write().await, StatusCode::NOT_FOUND);
    assert_eq!(ctl(&caller.urls[0], &["workspace", "create", "--id", id]).unwrap()["workspaceId"], id);
    assert_eq!(write().await, StatusCode::NO_CONTENT);
}
