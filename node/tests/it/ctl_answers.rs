//! `flotilla ctl` does not take the answers of another server for success.

use crate::support::ctl_text;
use axum::Router;
use axum::http::header::CONTENT_TYPE;

/// Starts a server that gives the same answer to every request, and returns its URL.
async fn other_server(body: &'static str) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().fallback(move |_: bytes::Bytes| async move { ([(CONTENT_TYPE, "application/json")], body) });
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

fn successes(url: &str, commands: &[&str], file: &str) -> Vec<String> {
    let succeeds = |command: &&&str| {
        let words: Vec<&str> =
            ["--json"].into_iter().chain(command.split(' ')).map(|word| if word == "FILE" { file } else { word }).collect();
        ctl_text(url, &words).inspect_err(|error| assert!(error.contains("response"), "{command}: {error}")).is_ok()
    };
    commands.iter().filter(succeeds).map(|command| (*command).to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_empty_object_or_a_missing_count_fails_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file.json").display().to_string();
    std::fs::write(&file, r#"{"route": {"receiver": "r"}, "receivers": [{"name": "r"}]}"#).unwrap();
    let reads = [
        "query up",
        "silence",
        "silence add A -c x",
        "silence expire i",
        "alerts",
        "alerts history",
        "alerts explain A",
        "targets",
        "rules list",
        "usage w",
        "windows w",
        "retention w",
        "retention w --clear",
        "blocked-queries w",
        "ingest-rules w",
        "ingest-rules w --dry-run FILE",
        "cost dashboards",
        "cost dashboards FILE",
        "dashboards",
        "dashboards get d",
        "dashboards load FILE",
        "cost undo --all",
        "alertmanager show --definition",
        "alertmanager delete",
        "workspace create",
    ];
    let changes = [
        "rules load FILE",
        "rules delete n",
        "rules settings",
        "limits w",
        "limits w --set max_series=1",
        "otlp w",
        "otlp w --set FILE",
        "cost dashboards --delete d",
        "alertmanager load FILE",
    ];
    assert_eq!(successes(&other_server("{}").await, &[&reads[..], &changes[..]].concat(), &file), [""; 0]);
    assert_eq!(successes(&other_server(r#"{"status": "success", "data": {}}"#).await, &reads, &file), [""; 0]);
    let without_count = r#"{"status": "success", "data": {"activeTargets": [], "droppedTargets": [], "pools": [{"name": "p", "up": 1}]}}"#;
    assert!(ctl_text(&other_server(without_count).await, &["targets"]).unwrap_err().contains("missing field `down`"));
}

#[test]
fn ctl_takes_an_address_and_an_alias_and_names_the_url_that_does_not_answer() {
    use crate::support::{Single, ctl, free_ports};
    let node = Single::start(&[]);
    let address = format!("localhost:{}", node.port);
    let create =
        |flags: &[&str]| ctl(&address, &[&["workspace", "create"], flags].concat()).unwrap()["workspaceId"].as_str().unwrap().to_owned();
    let id = create(&["--alias=shop"]);
    ctl(&address, &["limits", "shop", "--set", "max_series=7"]).unwrap();
    assert_eq!(ctl(&address, &["limits", &id]).unwrap()["max_series"], 7);
    assert_eq!(ctl(&address, &["workspace", "shop"]).unwrap()["id"], *id);
    ctl(&address, &["silence", "list", "-w", "shop"]).unwrap();
    let twin = create(&["--alias=shop"]);
    let error = ctl(&address, &["limits", "shop"]).unwrap_err();
    assert!(error.contains(&id) && error.contains(&twin), "{error}");

    let closed = format!("127.0.0.1:{}", free_ports(1));
    let error = ctl(&format!("http://ann:secret@{closed}"), &["status"]).unwrap_err();
    assert!(error.contains(&format!("http://{closed}")) && !error.contains("secret"), "{error}");
}
