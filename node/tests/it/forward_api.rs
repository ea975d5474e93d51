//! Remote write destinations through the API and `ctl`, and backlogs at the receiver.

use crate::ingest::{V1, V2, request_1, request_2, written};
use crate::support::{AS_ROOT, Caller, Reply, Secured, Up, audit, backup_job, compress, ctl_text, eventually_async, http, key_flag};
use crate::support::{now_ms, send, series, write_request};
use model::sample::stale_nan;
use prost::Message;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const PATH: &str = "/workspaces/default/forwarding";
const FLAGS: [&str; 2] = ["--egress.allow=127.0.0.0/8", "--self-metrics.interval=0"];
const HOUR_MS: i64 = 3_600_000;

fn config(name: &str, url: &str) -> String {
    let settings = "basic_auth: {username: u, password: hunter2}, queue_config: {batch_send_deadline: 100ms}";
    format!("global: {{external_labels: {{site: edge}}}}\nremote_write: [{{name: '{name}', url: '{url}', {settings}}}]")
}

fn allow(actions: &[&str]) -> Value {
    json!({"Effect": "Allow", "Action": actions, "Resource": "*"})
}

fn only_team_a(action: &str, key: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": "*", "Condition": {"StringEquals": {key: "{team=\"a\"}"}}})
}

async fn shows(who: &Caller, path: &str, text: &str) {
    eventually_async(&format!("{path} shows {text}"), async || who.data(path).await.to_string().contains(text).then_some(())).await;
}

async fn backlog(who: &Caller, content_type: &str, message: &impl Message) -> Reply {
    let request = who.request(0, Method::POST, "/api/v1/write").header("content-encoding", "snappy").header("x-flotilla-backlog", "1");
    send(request.header("content-type", content_type).body(compress(&message.encode_to_vec()))).await
}

#[tokio::test]
async fn ctl_sends_history_to_another_workspace_and_a_rename_names_the_time_to_seek_to() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &FLAGS);
    let (caller, file, status) = (Caller::new(&up), dir.path().join("forward.yml"), format!("{PATH}/status"));
    let ctl = |args: &[&str]| ctl_text(caller.url(), &[&["forward"], args].concat());
    caller.succeed(Method::PUT, "/cluster/workspaces/copy", "").await;
    let (url, old_ms) = (format!("{}/workspaces/copy/api/v1/write", caller.url()), now_ms() - 24 * HOUR_MS);
    backlog(&caller, V1, &write_request(vec![series(&[("__name__", "m")], &[(old_ms, 7.0)])])).await.expect(204);
    std::fs::write(&file, config("a/b c", &url)).unwrap();
    assert_eq!(ctl(&["set", file.to_str().unwrap()]).unwrap().trim(), "destinations of workspace default: a/b c");
    assert_eq!(caller.data("/api/v1/import/status").await["forwards"], true);
    assert_eq!(caller.data("/workspaces/default/cost").await["broadReaders"][0]["name"], "a/b c");

    let hidden = ctl(&["get"]).unwrap();
    assert!(hidden.contains(&url) && !hidden.contains("hunter2"), "{hidden}");
    let with_file = config("a", &url).replace("password", "password_file");
    for (body, cause) in [(hidden.as_str(), "placeholder"), (&with_file, "password_file"), ("remote_write: []", "no entry")] {
        let text = caller.send(Method::PUT, PATH, body).await.expect(400).text();
        assert!(text.contains(cause), "{text}");
    }
    assert!(ctl(&["seek", "a/b c", &old_ms.to_string()]).unwrap_err().contains("to the present"));
    assert!(ctl(&["pause", "other"]).unwrap_err().contains("no destination \"other\""));

    ctl(&["pause", "a/b c"]).unwrap();
    ctl(&["seek", "a/b c", &(old_ms / 1000).to_string()]).unwrap();
    assert!(ctl(&["status"]).unwrap().contains("paused"));
    let renamed = caller.succeed(Method::PUT, PATH, config("new", &url)).await.json();
    let time = renamed["warnings"][0].as_str().unwrap().rsplit(' ').next().unwrap();
    for args in [&["pause", "new"][..], &["seek", "new", time], &["resume", "new"]] {
        ctl(args).unwrap();
    }
    shows(&caller, &status, "\"sent\":1").await;
    let copied = caller.data("/workspaces/copy/api/v1/query?query=m[2d]").await["result"][0].take();
    assert_eq!((&copied["metric"], &copied["values"][0][1]), (&json!({"__name__": "m", "site": "edge"}), &json!("7")));

    caller.succeed(Method::PUT, PATH, format!("remote_write: [{{url: '{url}?tenant=a'}}]")).await;
    assert!(caller.send(Method::PUT, PATH, ctl(&["get"]).unwrap()).await.expect(400).text().contains("placeholder"));
    ctl(&["delete"]).unwrap();
    assert_eq!(ctl(&["status"]).unwrap().trim(), "no destinations");
    caller.send(Method::GET, PATH, "").await.expect(404);
}

#[tokio::test]
async fn changes_need_their_action_and_all_series_and_the_status_reports_problems() {
    let node = Secured::start(&FLAGS).await;
    let (root, status) = (Caller::root(&node.world.url), format!("{PATH}/status"));
    let url = http::serve(axum::Router::new().fallback(async || (StatusCode::BAD_REQUEST, "unwanted\u{1b}[2J"))).await;
    let put = allow(&["aps:PutForwarding"]);
    for (name, statements, read) in [
        ("blind", put.clone(), 403),
        ("restricted", json!([put, only_team_a("aps:QueryMetrics", "aps:LabelMatchers")]), 403),
        ("reader", allow(&["aps:QueryMetrics"]), 200),
    ] {
        let user = node.user(name, statements).await;
        user.send(Method::PUT, PATH, config("d", &url)).await.expect(403);
        user.send(Method::POST, &format!("{PATH}/destinations/d/resume"), "").await.expect(403);
        user.send(Method::GET, &status, "").await.expect(read);
    }
    let ann = node.user("ann", allow(&["aps:PutForwarding", "aps:QueryMetrics"])).await;
    ann.send(Method::DELETE, "/workspaces/system/forwarding", "").await.expect(403);
    ann.succeed(Method::PUT, PATH, config("d", &url)).await;
    node.owner.store(0, vec![series(&[("__name__", "m")], &[(now_ms() - HOUR_MS, 1.0)])]).await;
    let seek = format!("{PATH}/destinations/d/seek?time={}", now_ms() / 1000 - 3700);
    ann.succeed(Method::POST, &seek, "").await;
    assert!(
        audit(&node.world, "action=aps:PutForwarding")
            .await
            .iter()
            .any(|one| one["target"]["destination"] == "d" && one["target"]["time"].is_string())
    );
    shows(&ann, &status, "unwanted").await;
    let text = ctl_text(root.url(), &[AS_ROOT, "forward", "status"]).unwrap();
    assert!(text.contains("(refused)") && text.contains("unwanted") && !text.contains('\u{1b}'), "{text}");
    shows(&root, "/cluster/status", "forwarding_losses").await;

    let broken = http::serve(axum::Router::new().fallback(async || StatusCode::BAD_GATEWAY)).await;
    ann.succeed(Method::PUT, PATH, config("d", &broken)).await;
    shows(&ann, &status, &broken).await;
    ann.succeed(Method::POST, &seek, "").await;
    shows(&root, "/cluster/status", "forwarding_behind").await;

    let grant = root.data("/cluster/grants").await[0].take();
    assert_eq!(json!([grant["kind"], grant["name"], grant["lapsed"]]), json!(["destination", "d", null]));
    node.world.access("delete-user", json!({"name": "ann"})).await;
    shows(&root, "/cluster/status", "lost the permission").await;
}

#[tokio::test]
async fn a_restored_destination_is_paused_and_opens_with_the_new_key() {
    let (keys, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = Secured::start(&[FLAGS[0], FLAGS[1], &key_flag(&keys), &format!("--backup.url=file://{}", store.path().display())]).await;
    let (owner, url) = (&node.owner, http::serve(axum::Router::new().fallback(async || StatusCode::BAD_GATEWAY)).await);
    owner.succeed(Method::PUT, PATH, config("d", &url)).await;
    owner.store(0, vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await;
    backup_job(owner.url(), "create");
    let job = backup_job(owner.url(), "restore --workspace default --as copy");
    let id = owner.succeed(Method::GET, "/workspaces?alias=copy", "").await.json()["workspaces"][0]["workspaceId"].take();
    assert_eq!(job["pausedForwarding"], json!([id]));
    let path = PATH.replace("default", id.as_str().unwrap());
    assert!(owner.succeed(Method::GET, &path, "").await.text().contains(&url));
    let restored = owner.data(&format!("{path}/status")).await["destinations"][0].take();
    assert_eq!(json!([restored["name"], restored["isPaused"], restored["oldestUnsentMs"]]), json!(["d", true, null]), "{restored}");
}

#[tokio::test]
async fn a_backlog_is_stored_like_a_live_write_in_both_protocols() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[FLAGS[1], "--enable-feature=use-start-timestamps"]);
    let (caller, now, mut seen) = (Caller::new(&up), now_ms() / 1000 * 1000, Vec::new());
    // Live, then too old, then within the late window but out of order. Only a live write stores the exemplar.
    for (t, exemplars) in [(now, 1), (now - 24 * HOUR_MS, 0), (now - 2 * HOUR_MS, 0)] {
        let mut two = request_2(t);
        // Only its start timestamp shows that the counter was reset.
        two.timeseries[0].samples[3].start_timestamp = t - 20_000;
        assert_eq!(written(&backlog(&caller, V2, &two).await.expect(204).headers), Some([4, 1, exemplars]));
        backlog(&caller, V1, &request_1(t)).await.expect(204);
        let ended = series(&[("__name__", "ended")], &[(t - 30_000, 1.0), (t - 20_000, stale_nan())]);
        backlog(&caller, V1, &write_request(vec![ended])).await.expect(204);
        let mut values = Vec::new();
        for query in ["h", "h2", "increase(requests_total[1m])", "absent(ended) + count_over_time(ended[1m])"] {
            let found = caller.result(0, query, t - 15_000).await[0].take();
            values.push(found.get("histogram").or(found.get("value")).expect(query)[1].clone());
        }
        seen.push(values);
    }
    assert!(seen.iter().all(|values| *values == seen[0]), "{seen:?}");

    let mut two = request_2(now - 24 * HOUR_MS);
    two.timeseries[0].samples.truncate(3);
    assert_eq!(written(&backlog(&caller, V2, &two).await.expect(204).headers), Some([3, 1, 0]), "a repetition");
    (two.timeseries[0].samples[0].value, two.timeseries[1].labels_refs[1]) = (0.5, 99);
    let refused = backlog(&caller, V2, &two).await.expect(400);
    assert_eq!(written(&refused.headers), Some([2, 0, 0]));
    assert!(refused.text().contains("another value") && refused.text().contains("outside of symbols table"), "{}", refused.text());
    backlog(&caller, V1, &two).await.expect(400);

    // More than one step of the encoder.
    let wide = |n: u32| series(&[("__name__", "wide"), ("n", &format!("{n:01000}"))], &[(now - 24 * HOUR_MS, 1.0)]);
    backlog(&caller, V1, &write_request((0..3000).map(wide).collect())).await.expect(204);
    assert_eq!(caller.result(0, "count(wide)", now - 24 * HOUR_MS).await[0]["value"][1], "3000");
}

#[tokio::test]
async fn a_backlog_waits_for_the_permission_to_import_and_for_the_quota() {
    let node = Secured::start(&FLAGS).await;
    let aged =
        |team: &str, hours: i64| write_request(vec![series(&[("__name__", "m"), ("team", team)], &[(now_ms() - hours * HOUR_MS, 1.0)])]);
    let writer = node.user("writer", allow(&["aps:RemoteWrite"])).await;
    backlog(&writer, V1, &aged("a", 1)).await.expect(204);
    backlog(&writer, V1, &aged("a", 25)).await.expect(204);
    node.owner.succeed(Method::PATCH, "/workspaces/default/configuration", r#"{"lateWindowInSeconds":7200}"#).await;
    assert!(backlog(&writer, V1, &aged("a", 24)).await.expect(403).text().contains("aps:ImportSamples"));
    let importer =
        node.user("importer", json!([allow(&["aps:ImportSamples"]), only_team_a("aps:RemoteWrite", "aps:RequiredLabels")])).await;
    backlog(&importer, V1, &aged("b", 24)).await.expect(403);
    backlog(&importer, V1, &aged("a", 24)).await.expect(204);
    assert_eq!(node.owner.result(0, "sum(count_over_time(m[2d]))", now_ms()).await[0]["value"][1], "3");
    let imports = async || audit(&node.world, "action=aps:ImportSamples").await.into_iter().find(|record| record["status"] == 204);
    assert!(eventually_async("the import is audited", imports).await.to_string().contains("user/importer"));

    node.owner.succeed(Method::PUT, "/workspaces/default/limits", r#"{"max_imported_series_per_day":1}"#).await;
    let many = write_request((0..50).flat_map(|team| aged(&team.to_string(), 24).timeseries).collect());
    let request = node.owner.request(0, Method::POST, "/api/v1/write").header("x-flotilla-backlog", "1");
    assert!(http::send_once(http::remote_write(request, &many)).await.expect(503).text().contains("samples refused"));
}
