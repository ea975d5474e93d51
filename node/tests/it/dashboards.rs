//! Grafana dashboards: uploads, the directory, ConfigMaps and the built-in ones.

use crate::support::{
    Caller, NEEDLES, Up, World, backup_job, ctl, ctl_text, eventually, eventually_async, has_labels, http, key_flag, now_ms, send, series,
    wait_level,
};
use axum::extract::Query;
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;

const LIST: &str = "/workspaces/default/dashboards";
const COST_LIST: &str = "/workspaces/default/cost/dashboards";
const QUIET: &str = "--self-metrics.interval=0";

/// Returns a dashboard whose title is the metric that it reads.
fn board(metric: &str) -> Value {
    json!({"title": metric, "uid": "u", "tags": ["t"], "panels": [{"targets": [{"expr": metric}]}]})
}

fn column(rows: &Value, name: &str) -> Vec<String> {
    rows.as_array().unwrap().iter().map(|row| row[name].as_str().unwrap().to_owned()).collect()
}

/// Waits until the list has these titles, and one problem that contains each text.
async fn wait_for(caller: &Caller, titles: &[&str], problems: &[&str]) -> Value {
    eventually_async(&format!("the list has {titles:?} and the problems {problems:?}"), || async {
        let list = caller.data(LIST).await;
        let found = column(&list["problems"], "message");
        let has_problems = found.len() == problems.len() && found.iter().zip(problems).all(|(message, text)| message.contains(text));
        (has_problems && column(&list["dashboards"], "title") == titles).then_some(list)
    })
    .await
}

async fn assert_read_only(caller: &Caller, path: &str, origin: &str) {
    for method in [Method::PUT, Method::DELETE] {
        let error = caller.send(method, path, board("m").to_string()).await.expect(400).text();
        assert!(error.contains("read-only") && error.contains(origin), "{error}");
    }
}

#[tokio::test]
async fn uploads_are_validated_and_shared_with_the_cost_routes() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    let (caller, path, cost_path) = (Caller::new(&up), format!("{LIST}/a"), format!("{COST_LIST}/a"));
    wait_level(&caller);
    caller.succeed(Method::PUT, &cost_path, format!("\u{feff}{}", json!({"dashboard": board("first")}))).await;
    let first = caller.succeed(Method::GET, &path, "").await;
    assert_eq!((&first.data()["dashboard"], &first.data()["uid"], &first.data()["tags"]), (&board("first"), &json!("u"), &json!(["t"])));
    // A change that leaves the selectors and the title alone is a new version too.
    for (refresh, status) in [("1m", 200), ("2m", 412)] {
        let mut changed = board("first");
        changed["refresh"] = json!(refresh);
        send(caller.request(0, Method::PUT, &path).header("if-match", first.etag()).json(&changed)).await.expect(status);
    }

    let noise: Vec<u8> = (0..110_000u64).flat_map(|number| meta::precondition::Version::of(number.to_le_bytes()).0.to_le_bytes()).collect();
    let with_image = json!({"panels": board("m")["panels"], "image": BASE64_STANDARD.encode(noise)}).to_string();
    for (body, cause) in
        [("{\n\"panels\": [", "line 2"), ("[]", "Grafana dashboard"), (&"[".repeat(1000), "recursion"), (&with_image, "compression")]
    {
        let error = caller.send(Method::PUT, &path, body).await.expect(400).text();
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(caller.data(&path).await["dashboard"]["refresh"], "1m");
    assert!(caller.succeed(Method::PUT, &cost_path, &with_image).await.text().contains("cannot be viewed"));
    let listed = &caller.data(LIST).await["dashboards"][0];
    assert_eq!((&listed["viewable"], &listed["selectors"]), (&json!(false), &json!(1)));
    assert!(caller.send(Method::GET, &path, "").await.expect(404).text().contains("upload it again"));

    let file = dir.path().join("a.json").display().to_string();
    let command = |verb: &str, name: &str| ctl_text(caller.url(), &["dashboards", verb, name]);
    fs::write(&file, board(&"m".repeat(2 << 20)).to_string()).unwrap();
    assert!(command("load", &file).unwrap_err().contains("larger than the limit"));
    fs::write(&file, board("loaded").to_string()).unwrap();
    command("load", &file).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&command("get", "a").unwrap()).unwrap(), board("loaded"));
    assert_eq!(column(&caller.data(COST_LIST).await, "name"), ["a"]);
    command("delete", "a").unwrap();
    assert_eq!(caller.data(COST_LIST).await, json!([]));
    assert!(command("get", "a").unwrap_err().contains("there is no dashboard"));

    let system = eventually("the workspace system exists", || ctl(caller.url(), &["dashboards", "--workspace=system"]).ok());
    assert_eq!(column(&system["dashboards"], "name").len(), 6);
    let overview = "/workspaces/system/dashboards/flotilla-overview";
    assert_eq!(caller.data(overview).await["dashboard"]["title"], "Flotilla / Overview");
    assert_read_only(&caller, overview, "built-in").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dashboards_are_authorized_audited_encrypted_and_restored() {
    let [dir, store, keys, files] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    fs::write(files.path().join("provisioned.json"), board("m").to_string()).unwrap();
    let backups = format!("--backup.url=file://{}", store.path().display());
    let mut up =
        Up::with_auth(1, &dir, &[QUIET, &backups, &key_flag(&keys), &format!("--dashboards.directory={}", files.path().display())]);
    let (root, path) = (Caller::root(&up.urls()[0]), format!("{LIST}/a"));
    root.succeed(Method::PUT, &path, board(NEEDLES[0]).to_string()).await;
    wait_for(&root, &[NEEDLES[0], "m"], &[]).await;
    let records = root.data("/api/v1/audit?action=aps:PutIngestRules&decision=allowed").await;
    assert_eq!(records[0]["target"], json!({"workspace": "default", "dashboard": "a"}));

    let world = World::at(root.url());
    let reader = world.user("reader", &["aps:QueryMetrics"], json!("*")).await;
    let matchers = json!({"StringEquals": {"aps:LabelMatchers": "{team=\"a\"}"}});
    let scoped = json!({"Effect": "Allow", "Action": "aps:QueryMetrics", "Resource": "*", "Condition": matchers});
    let restricted =
        world.user_with("restricted", json!([scoped, {"Effect": "Allow", "Action": "aps:PutIngestRules", "Resource": "*"}])).await;
    for (method, path, status) in
        [(Method::GET, LIST, 200), (Method::GET, &path, 200), (Method::PUT, &path, 403), (Method::DELETE, &path, 403)]
    {
        assert_eq!(world.ask(&reader, method.clone(), path).await.0, status, "{method} {path}");
        assert_eq!(world.ask(&restricted, method.clone(), path).await.0, 403, "{method} {path}");
    }

    let editor = world.user("editor", &["aps:PutDashboard"], json!("*")).await;
    root.succeed(Method::PUT, &format!("{LIST}/b"), board("b").to_string()).await;
    assert!(world.ask(&editor, Method::DELETE, &format!("{LIST}/b")).await.0.is_success());
    assert_eq!(root.data("/api/v1/audit?action=aps:PutDashboard&decision=allowed").await[0]["target"]["dashboard"], "b");

    up.kill(1..=1);
    assert_eq!(root.data(&path).await["dashboard"], board(NEEDLES[0]));
    backup_job(root.url(), "create");
    assert!(!has_labels(store.path()) && !has_labels(&up.data));
    backup_job(root.url(), "restore --workspace default --as copy");
    let copies = root.succeed(Method::GET, "/workspaces?alias=copy", "").await.json();
    let copy = LIST.replace("default", copies["workspaces"][0]["workspaceId"].as_str().unwrap());
    assert_eq!(root.data(&format!("{copy}/a")).await["dashboard"], board(NEEDLES[0]));
    // The directory does not apply to the copy, so nothing else would ever remove this one.
    root.succeed(Method::DELETE, &format!("{copy}/provisioned"), "").await;
}

#[tokio::test]
async fn dashboards_follow_the_directory_on_every_node() {
    let [dir, parent] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let files = parent.path().join("boards [1]");
    let write = |name: &str, text: String| {
        fs::create_dir_all(files.join(name).parent().unwrap()).unwrap();
        fs::write(files.join(name), text).unwrap();
    };
    for (name, metric) in [("a.json", "first"), ("team/b.json", "nested"), ("..data/a.json", "hidden"), ("a.json.bak", "other")] {
        write(name, board(metric).to_string());
    }
    let mut up = Up::ready(3, &dir, &[QUIET, &format!("--dashboards.directory={}", files.display())]);
    let caller = Caller::unpooled(&up.urls()[0]);
    let listed = wait_for(&caller, &["first", "nested"], &[]).await;
    assert_eq!(listed["dashboards"][1]["origin"], json!({"kind": "file", "location": "team/b.json"}));
    for list in [LIST, COST_LIST] {
        assert_read_only(&caller, &format!("{list}/team%2Fb"), "file team/b.json").await;
    }
    caller.store(0, vec![series(&[("__name__", "nested")], &[(now_ms(), 1.0)])]).await;
    let report = caller.data("/workspaces/default/cost").await.to_string();
    assert!(report.contains("\"team/b\""), "{report}");

    up.kill(1..=3);
    assert_eq!(wait_for(&caller, &["first", "nested"], &[]).await, listed, "a new leader stores nothing again");
    caller.succeed(Method::PUT, &format!("{LIST}/mine"), board("uploaded").to_string()).await;
    write("a.json", "{\"panels\": [".to_owned());
    write("large.json", " ".repeat(4 << 20));
    write("mine.json", board("conflict").to_string());
    write("team/b.json", board("changed").to_string());
    for url in up.urls() {
        wait_for(&Caller::unpooled(&url), &["first", "uploaded", "changed"], &["not valid JSON", "larger than", "another dashboard"]).await;
    }
    assert!(ctl_text(caller.url(), &["dashboards"]).unwrap().contains("not loaded: file a.json: not valid JSON"));
    fs::rename(&files, parent.path().join("moved")).unwrap();
    wait_for(&caller, &["first", "uploaded", "changed"], &["No such file"]).await;
    fs::create_dir(&files).unwrap();
    wait_for(&caller, &["uploaded"], &[]).await;
}

/// Lists one ConfigMap, whose watch has no events.
async fn config_maps(Query(params): Query<BTreeMap<String, String>>) -> String {
    assert_eq!(params["labelSelector"], "grafana_dashboard,team=a");
    if params.contains_key("watch") {
        return std::future::pending().await;
    }
    let map = json!({
        "metadata": {"namespace": "shop", "name": "web", "resourceVersion": "1"},
        "data": {"a.json": board("text").to_string(), "bad.json": "{}"},
        "binaryData": {"b.json": BASE64_STANDARD.encode(board("binary").to_string())},
    });
    json!({"metadata": {"resourceVersion": "1"}, "items": [map]}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn dashboards_follow_config_maps_and_stay_while_those_cannot_be_listed() {
    let [dir, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let router = axum::Router::new().route("/api/v1/namespaces/shop/configmaps", axum::routing::get(config_maps));
    let working = http::serve(router).await;
    let empty = async |Query(params): Query<BTreeMap<String, String>>| {
        if params.contains_key("watch") { std::future::pending().await } else { r#"{"metadata": {"resourceVersion": "1"}, "items": []}"# }
    };
    let without_shop = http::serve(axum::Router::new().route("/api/v1/namespaces/empty/configmaps", axum::routing::get(empty))).await;
    let sources = files.path().join("sources.yml");
    let select = |server: &str, namespaces: &[&str]| {
        let monitors = json!([{"workspace": "default", "kinds": ["ConfigMap"], "selector": "team=a", "namespaces": namespaces}]);
        fs::write(&sources, json!({"sources": [{"name": "k", "kubernetes": {"api_server": server, "monitors": monitors}}]}).to_string())
            .unwrap();
    };
    select(&working, &["shop"]);
    let up = Up::ready(1, &dir, &[QUIET, &format!("--scrape.sources-file={}", sources.display())]);
    let caller = Caller::new(&up);
    wait_for(&caller, &["text", "binary"], &["Grafana dashboard"]).await;
    assert_read_only(&caller, &format!("{LIST}/k_shop_web_a"), "ConfigMap shop/web/a.json").await;

    select(&without_shop, &["empty", "shop"]);
    caller.succeed(Method::POST, "/-/reload", "").await;
    wait_for(&caller, &["text", "binary"], &["configmaps"]).await;
    select(&without_shop, &["empty"]);
    caller.succeed(Method::POST, "/-/reload", "").await;
    wait_for(&caller, &[], &[]).await;
}
