//! Policies, limits, aborted streams, and what the status routes reveal.

use super::*;
use crate::support::{ROOT, Shared, Single, World, caller_as, eventually_async, http, now_ms};
use axum::body::Body;
use axum::http::Request;
use exchange::frame::{FrameErrorKind, frames};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tower::ServiceExt;

async fn data(client: &Client, url: &str) -> Value {
    let response = client.get(url).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK, "{url}");
    response.json::<Value>().await.unwrap()["data"].take()
}

async fn refusal(response: Response) -> (u16, String) {
    (response.status().as_u16(), response.text().await.unwrap().trim_end().to_owned())
}

#[tokio::test]
async fn reads_follow_the_label_policy_and_the_limits_of_the_workspace_and_are_metered() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let base = shared.workspace_url();
    let owner = caller_as(&shared, &world.user("owner", &["aps:*"], json!("*")).await).client;
    let policy = json!({"StringEquals": {"aps:LabelMatchers": ["{team=\"a\"}", "{team=~\"a|b\"}"]}});
    let reader = caller_as(&shared, &world.user_on_condition("reader", &["aps:QueryMetrics"], policy).await).client;
    let t = now_ms() - 5000;
    let written = ["a", "b", "c"].map(|team| floats(&[("__name__", "m"), ("team", team)], (0..10).map(|n| (t - 9 + n, 1.0))));
    write(&owner, &base, &written).await;

    let all = [query(".+", t - 1000, t)];
    for response_type in [SAMPLES, STREAMED] {
        assert_same(&read(&reader, &base, &all, response_type).await[0], &expected(&written[..2], 0, t));
    }
    let text = format!("# TYPE m untyped\nm{{team=\"a\",instance=\"\"}} 1 {t}\nm{{team=\"b\",instance=\"\"}} 1 {t}\n");
    assert_eq!(federate(&reader, &base, &["m"], "").await.2, text);
    assert_eq!(federate(&reader, &base, &[], "").await.2, "");
    assert_eq!(read(&reader, &base, &[Query { matchers: Vec::new(), ..all[0].clone() }], STREAMED).await, [[]]);
    let usage = format!("{base}/usage");
    eventually_async("the reads are metered", || async { (data(&owner, &usage).await["queried_samples"] == 42).then_some(()) }).await;

    let limit = async |limits: Value| {
        let put = || async { owner.put(format!("{base}/limits")).json(&limits).send().await.unwrap().status().is_success().then_some(()) };
        eventually_async("the limits are set", put).await;
    };
    limit(json!({"max_samples_per_query": 29, "max_query_range_ms": 60_000})).await;
    assert_eq!(refusal(begin_read(&owner, &base, &all, SAMPLES).await).await, (400, "exceeded sample limit (29)".to_owned()));
    assert_eq!(read(&owner, &base, &all, STREAMED).await[0].len(), 3, "a stream does not hold its samples in memory");
    let too_long = "the query time range exceeds the limit (query length: 2m, limit: 1m)".to_owned();
    assert_eq!(refusal(begin_read(&owner, &base, &[query("m", t - 120_000, t)], STREAMED).await).await, (400, too_long));
    assert_eq!(federate(&owner, &base, &["m{"], "").await.0, StatusCode::BAD_REQUEST);
    for (body, status) in [(b"not snappy".to_vec(), 400), (vec![0; (1 << 20) + 1], 413)] {
        // The server may close the connection after an oversized body.
        let request = owner.post(format!("{base}/api/v1/read")).header("connection", "close");
        assert_eq!(request.body(body).send().await.unwrap().status().as_u16(), status);
    }
    check_status(&owner, &base, shared.data.to_str().unwrap()).await;

    limit(json!({"query_rate": 1, "query_burst_size": 1})).await;
    let refused = eventually_async("the rate is exceeded", || async {
        Some(refusal(begin_read(&owner, &base, &all, STREAMED).await).await).filter(|(status, _)| *status != 200)
    });
    assert_eq!(refused.await, (429, "Rate exceeded".to_owned()));
}

async fn check_status(client: &Client, base: &str, data_dir: &str) {
    let get = async |route: &str| data(client, &format!("{base}/api/v1/{route}")).await;
    let (flags, runtime, config) = (get("status/flags").await, get("status/runtimeinfo").await, get("status/config").await);
    assert_eq!([&flags["query.max-samples"], &flags["query.timeout"], &runtime["storageRetention"]], ["29", "2m", "150d"]);
    assert!(runtime["startTime"].as_str().unwrap() < runtime["serverTime"].as_str().unwrap(), "{runtime}");
    let shown = format!("{flags}{runtime}{config}");
    assert!(![ROOT.0, ROOT.1, data_dir, "127.0.0.1"].iter().any(|private| shown.contains(private)), "{shown}");
    assert_eq!([&get("targets").await["activeTargets"], &get("targets/metadata").await], [&json!([]); 2]);
    assert_eq!(get("scrape_pools").await, json!({"scrapePools": []}));
    let build = get("status/buildinfo").await;
    let source = ["revision", "buildDate"].map(|field| build[field].as_str().unwrap());
    if option_env!("FLOTILLA_BINARY").is_some() && source != ["", ""] {
        assert_eq!(source.map(str::len), [40, "20260101-00:00:00".len()], "{build}");
    } else {
        assert_eq!(source, [env!("SOURCE_REVISION"), env!("SOURCE_BUILD_DATE")]);
    }
    let document: Value = client.get(format!("{base}/api/v1/openapi.json")).send().await.unwrap().json().await.unwrap();
    assert_eq!(document["paths"]["/api/v1/read"]["post"]["x-action"], "aps:QueryMetrics");
}

/// Waits until the node lists this many running and queued reads, and returns their IDs.
async fn active(client: &Client, url: &str, running: usize, queued: usize) -> Vec<String> {
    eventually_async("the list of active queries is as expected", || async {
        let list = data(client, &format!("{url}/api/v1/status/active_queries")).await;
        let list = list.as_array().unwrap();
        assert!(list.iter().all(|entry| entry["query"].as_str().unwrap().starts_with("remote read {__name__=~\"noise\"}")));
        let count = |state: &str| list.iter().filter(|entry| entry["state"] == state).count();
        let ids = list.iter().map(|entry| entry["id"].as_str().unwrap().to_owned()).collect();
        ((count("running"), count("queued"), list.len()) == (running, queued, running + queued)).then_some(ids)
    })
    .await
}

/// Stores 300 KB that do not compress. Returns queries whose response is far larger than any socket buffer.
async fn large_read(client: &Client, url: &str) -> Vec<Query> {
    let t = now_ms();
    let noise = |i: i32| floats(&[("__name__", "noise"), ("i", &i.to_string())], (0..4000).map(|n| (t - 4000 + n, (n as f64).sin())));
    write(client, url, &(0..10).map(noise).collect::<Vec<_>>()).await;
    vec![query("noise", 0, t); 256]
}

#[tokio::test]
async fn a_cancelled_stream_is_aborted_over_every_http_version_and_streams_leave_slots_for_queries() {
    let node = Single::start(&["--query.max-concurrency=6"]);
    let (client, url) = (http::client(), node.url.as_str());
    let queries = large_read(&client, url).await;
    let body = request(&queries, STREAMED);

    let http1 = begin_read(&client, url, &queries, STREAMED).await;
    let channel = tonic::transport::Endpoint::from_shared(url.to_owned()).unwrap().connect().await.unwrap();
    let post = Request::post(format!("{url}/api/v1/read")).body(tonic::body::Body::new(Body::from(body.clone()))).unwrap();
    let http2 = channel.clone().oneshot(post).await.unwrap();
    assert_eq!([http1.status(), http2.status()], [StatusCode::OK; 2]);
    let mut http10 = tokio::net::TcpStream::connect(("127.0.0.1", node.port)).await.unwrap();
    let head = format!("POST /api/v1/read HTTP/1.0\r\ncontent-length: {}\r\n\r\n", body.len());
    http10.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
    let mut received = vec![http10.read_u8().await.unwrap()];
    let ids = active(&client, url, 3, 0).await;

    // A fourth stream waits, a query does not, and a client that goes away leaves the queue.
    tokio::select! {
        _ = begin_read(&client, url, &queries, STREAMED) => panic!("the fourth stream did not wait"),
        () = async {
            active(&client, url, 3, 1).await;
            assert_eq!(data(&client, &format!("{url}/api/v1/query?query=count(noise)")).await["result"][0]["value"][1], "10");
        } => {}
    }
    for id in ids {
        let cancelled = client.post(format!("{url}/api/v1/admin/queries/{id}/cancel")).send().await.unwrap();
        assert_eq!(cancelled.status(), StatusCode::NO_CONTENT);
    }
    // The slots are free although no client has read further.
    active(&client, url, 0, 0).await;

    assert!(http1.bytes().await.is_err());
    assert!(axum::body::to_bytes(Body::new(http2.into_body()), usize::MAX).await.is_err());
    http10.read_to_end(&mut received).await.unwrap();
    let start = received.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
    assert_eq!(frames(&received[start..]).last().unwrap().unwrap_err().kind, FrameErrorKind::Truncated);

    drop(begin_read(&client, url, &queries, STREAMED).await);
    active(&client, url, 0, 0).await;
}

#[tokio::test]
async fn a_client_that_stops_reading_holds_back_the_stream_until_the_query_timeout_aborts_it() {
    let node = Single::start(&["--query.timeout=6s"]);
    let (client, url) = (http::client(), node.url.as_str());
    let queries = large_read(&client, url).await;
    let stalled = begin_read(&client, url, &queries, STREAMED).await;
    assert_eq!(stalled.status(), StatusCode::OK);
    active(&client, url, 0, 0).await;
    assert!(stalled.bytes().await.is_err());
    assert!(node.log().contains("remote read aborted") && node.log().contains("timed out"), "{}", node.log());
}
