//! The memory budget that all readers of a node share, and blocked queries.

use crate::support::{Caller, ROOT, Up, Who, World, compress, ctl, eventually, eventually_async, metric_at, now_ms, series};
use futures::future::{join, join_all};
use prost::Message;
use proto::remote_read::{LabelMatcher, Query, ReadRequest};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const SERIES: usize = 300;
const NODES: u16 = 4;

/// Four nodes with 8 MiB for queries each. One of them has no replica of the only shard.
struct Small {
    up: Up,
    caller: Caller,
    /// The second of the only sample of each series.
    at: i64,
    outsider: usize,
}

impl Small {
    async fn start(dir: &tempfile::TempDir) -> Self {
        let up = Up::ready(NODES, dir, &["--query.memory=8MiB", "--self-metrics.interval=0s", "--query.cache=0"]);
        let caller = Caller::new(&up);
        let at = now_ms() / 1000 - 400;
        let mut all: Vec<_> = (0..SERIES).map(|i| series(&[("__name__", "m"), ("i", &i.to_string())], &[(at * 1000, i as f64)])).collect();
        // The labels of `wide` take 2 MiB, and those of both metrics more than half of the budget.
        let padding = "x".repeat(2000);
        for (name, count) in [("wide", 1000), ("wider", 1200)] {
            let one = |i: usize| series(&[("__name__", name), ("i", &format!("{i}{padding}"))], &[(at * 1000 + 300_000, 1.0)]);
            all.extend((0..count).map(one));
        }
        caller.store(0, all).await;
        let outsider = eventually("one node has no replica", || {
            let shards = ctl(&caller.urls[0], &["shards"]).ok()?;
            let replicas = shards.as_array()?.iter().find(|shard| shard["workspace"] == "default")?["replicas"].as_array()?.clone();
            let nodes = ctl(&caller.urls[0], &["nodes"]).ok()?;
            let node = nodes.as_array()?.iter().find(|node| replicas.iter().all(|replica| replica["store"] != node["id"]))?.to_string();
            caller.urls.iter().position(|url| node.contains(url.trim_start_matches("http://")))
        });
        Self { up, caller, at, outsider }
    }

    async fn range(&self, node: usize, query: &str, step: &str) -> (StatusCode, Value) {
        let (start, end) = (self.at.to_string(), (self.at + 299).to_string());
        self.caller.get(node, "/api/v1/query_range", &[("query", query), ("start", &start), ("end", &end), ("step", step)]).await
    }

    fn metric(&self, node: usize, name: &str) -> u64 {
        metric_at(self.up.port + 2 * node as u16, name).unwrap_or(0)
    }

    fn restarts(&self, node: usize) -> u64 {
        self.metric(node, "flotilla_query_restarts_total{reason=\"full\"}")
    }

    /// Returns the length of the response to the `kind`-th of the reads that are not queries.
    async fn read(&self, node: usize, kind: usize) -> usize {
        let (client, url) = (&self.caller.client, &self.caller.urls[node]);
        let remote_read = |response_type| {
            let matchers = vec![LabelMatcher { r#type: 0, name: "__name__".to_owned(), value: "wide".to_owned() }];
            let queries = vec![Query { start_timestamp_ms: 0, end_timestamp_ms: now_ms(), matchers, hints: None }];
            let request = ReadRequest { queries, accepted_response_types: vec![response_type] };
            client.post(format!("{url}/api/v1/read")).body(compress(&request.encode_to_vec()))
        };
        let request = match kind {
            0 => client.get(format!("{url}/api/v1/series?match[]=wide")),
            1 => client.get(format!("{url}/api/v1/label/i/values?match[]=wide")),
            2 => client.get(format!("{url}/federate?match[]=wide")),
            3 => remote_read(0),
            _ => remote_read(1),
        };
        let response = request.send().await.unwrap();
        let (status, body) = (response.status(), response.bytes().await.unwrap());
        assert_eq!(status, StatusCode::OK, "read {kind}: {}", String::from_utf8_lossy(&body));
        body.len()
    }
}

async fn fragments_restart_on_other_nodes_and_give_the_same_answer(cluster: &Small) {
    let ask = || cluster.range(cluster.outsider, "sum(m + m)", "0.5");
    let alone = ask().await;
    assert_eq!(alone.1["data"]["result"][0]["values"][598][1], (SERIES * (SERIES - 1)).to_string(), "{}", alone.1);
    eventually_async("a fragment restarts", || async {
        for answer in join_all((0..12).map(|_| ask())).await {
            assert!(answer == alone, "{}: {}", answer.0, answer.1["error"]);
        }
        (0..usize::from(NODES)).any(|node| node != cluster.outsider && cluster.restarts(node) > 0).then_some(())
    })
    .await;
}

async fn readers_of_all_kinds_on_all_nodes_finish_in_turn(cluster: &Small) {
    let nodes = [cluster.outsider, (cluster.outsider + 1) % usize::from(NODES)];
    let alone = cluster.range(0, "m", "1").await;
    assert_eq!(alone.1["data"]["result"].as_array().map(Vec::len), Some(SERIES), "{}", alone.1["error"]);
    let mut lengths = Vec::new();
    for kind in 0..5 {
        lengths.push(cluster.read(nodes[1], kind).await);
    }
    let queries = join_all((0..20).map(|i| cluster.range(nodes[i % 2], "m", "1")));
    let reads = join_all((0..10).map(|i| cluster.read(nodes[i % 2], i % 5)));
    let write = cluster.caller.write(nodes[1], "/api/v1/write", vec![series(&[("__name__", "live")], &[(now_ms(), 1.0)])]);
    let ((answers, read), written) = join(join(queries, reads), write).await;
    for answer in answers {
        assert!(answer == alone, "{}: {}", answer.0, answer.1["error"]);
    }
    assert_eq!((read, written.0), (lengths.repeat(2), StatusCode::NO_CONTENT));
    assert!(cluster.restarts(cluster.outsider) > 0);
}

async fn what_cannot_fit_alone_fails_and_names_the_setting(cluster: &Small) {
    let at = cluster.at.to_string();
    for node in [cluster.outsider, (cluster.outsider + 1) % usize::from(NODES)] {
        for (status, body) in [
            cluster.range(node, "m", "0.1").await,
            cluster.caller.get(node, "/api/v1/query", &[("query", "sum(count_over_time(m[1d:10ms]))"), ("time", &at)]).await,
            cluster.caller.get(node, "/api/v1/series", &[("match[]", "{__name__=~\"wide.*\"}")]).await,
        ] {
            assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY, "{}", body["error"]);
            assert_eq!(
                body["error"],
                "query needs more than 7456541 bytes of memory, the most that --query.memory allows one query beside the series of the node"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn c16_all_readers_share_one_budget_and_only_those_that_cannot_fit_alone_fail() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Small::start(&dir).await;
    fragments_restart_on_other_nodes_and_give_the_same_answer(&cluster).await;
    Box::pin(readers_of_all_kinds_on_all_nodes_finish_in_turn(&cluster)).await;
    what_cannot_fit_alone_fails_and_names_the_setting(&cluster).await;
    for node in 0..usize::from(NODES) {
        assert_eq!(cluster.metric(node, "flotilla_query_memory_limit_bytes"), 8 << 20);
        eventually("all memory is free", || (cluster.metric(node, "flotilla_query_memory_used_bytes") == 0).then_some(()));
    }
}

#[tokio::test]
async fn an_operator_blocks_queries_in_one_workspace_and_its_owner_cannot_lift_the_block() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(1, &dir, &[]);
    let world = World::new(&up);
    let id = world.workspace("team").await;
    let owner = world.user("owner", &["aps:*"], json!("*")).await;
    let root = format!("{}:{}", ROOT.0, ROOT.1);
    let blocked = |args: &[&str]| ctl(&world.url, &[&["--user", root.as_str(), "blocked-queries", id.as_str()][..], args].concat());
    let get = async |workspace: &str, rest: &str| world.ask(&owner, Method::GET, &format!("/workspaces/{workspace}/{rest}")).await;

    eventually("the level allows it", || blocked(&["--add", "sum(rate(m[5m]))", "--reason", "too slow"]).ok());
    assert_eq!(blocked(&["--add", ".*huge.*", "--regex"]).unwrap()["blocked_queries"].as_array().unwrap().len(), 2);
    assert!(blocked(&["--add", ".*large.*"]).unwrap_err().contains("regex is not set"));
    assert!(blocked(&["--add", "(", "--regex"]).unwrap_err().contains("blocked_queries[2]"));
    assert!(blocked(&["--remove", "other"]).unwrap_err().contains("no blocked query"));

    let slow = "api/v1/query?query=sum(%20rate(m[300s]))";
    let (status, _, body) = get(&id, slow).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(body.contains("the request has been blocked by the cluster administrator (reason: too slow)"), "{body}");
    let together = format!("api/v1/query?query=huge&workspaces={id}");
    for (workspace, rest) in [
        (id.as_str(), "api/v1/query_range?query=huge&start=0&end=1&step=1"),
        (id.as_str(), "federate?match[]=huge"),
        ("default", together.as_str()),
    ] {
        assert!(get(workspace, rest).await.2.contains("has been blocked"), "{rest}");
    }
    assert_eq!((get("default", slow).await.0, get(&id, "api/v1/query?query=m").await.0), (StatusCode::OK, StatusCode::OK));

    let Who::Token { token, .. } = &owner else { unreachable!() };
    let put = async |path: String, body: Value| {
        world.client.put(format!("{}/{path}", world.url)).bearer_auth(token).json(&body).send().await.unwrap().status()
    };
    assert_eq!(put(format!("cluster/workspaces/{id}/blocked-queries"), json!({"blocked_queries": []})).await, StatusCode::FORBIDDEN);
    assert_eq!(put(format!("workspaces/{id}/limits"), json!({})).await, StatusCode::OK);
    assert_eq!(get(&id, slow).await.0, StatusCode::BAD_REQUEST);

    let file = dir.path().join("manifest.yml");
    std::fs::write(&file, "workspaces:\n  team:\n    blocked_queries:\n      - pattern: up\n").unwrap();
    ctl(&world.url, &["--user", &root, "apply", file.to_str().unwrap()]).unwrap();
    assert_eq!((get(&id, slow).await.0, get(&id, "api/v1/query?query=up").await.0), (StatusCode::OK, StatusCode::BAD_REQUEST));
    assert_eq!(blocked(&["--remove", "up"]).unwrap(), json!({"blocked_queries": []}));
}
