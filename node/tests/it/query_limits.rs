//! What queries of a workspace may cost, and where expensive ones are told.

use crate::support::{Caller, Shared, Up, eventually, eventually_async, now_ms, series};
use reqwest::StatusCode;
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Writes three series of 400 samples to each workspace, and returns the time of the last.
async fn fill(caller: &Caller, workspaces: &[&str]) -> i64 {
    let t = now_ms() / 1000 * 1000;
    let samples: Vec<(i64, f64)> = (0..400).map(|n| (t - 399_000 + n * 1000, n as f64)).collect();
    for workspace in workspaces {
        let all = ["a", "b", "c"].map(|i| series(&[("__name__", "m"), ("i", i)], &samples)).to_vec();
        assert_eq!(caller.write(0, &path(workspace, "remote_write"), all).await, (StatusCode::NO_CONTENT, String::new()));
    }
    t
}

async fn limit(caller: &Caller, id: &str, limits: &Value) {
    eventually_async("the cluster's level allows limits", || async {
        let answer = caller.client.put(format!("{}/workspaces/{id}/limits", caller.urls[0])).json(limits).send().await.unwrap();
        (answer.status() == StatusCode::OK).then_some(())
    })
    .await;
}

fn pin_to_one_core(process: Pid) {
    let mut one = CpuSet::new();
    one.set(sched_getcpu());
    for thread in std::fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero())).unwrap() {
        let id = Pid::from_raw(thread.unwrap().file_name().to_str().unwrap().parse().unwrap());
        // A thread may have ended meanwhile.
        assert!(matches!(sched_setaffinity(id, &one), Ok(()) | Err(rustix::io::Errno::SRCH)));
    }
}

fn path(workspace: &str, rest: &str) -> String {
    format!("/workspaces/{workspace}/api/v1/{rest}")
}

#[tokio::test]
async fn queries_that_look_at_more_than_their_workspace_lets_them_are_refused_and_others_are_not() {
    let shared = Shared::node().await;
    let (caller, id) = (Caller::new(&shared), shared.id.clone());
    let other = &caller.create_workspace().await;
    let t = fill(&caller, &[&id, other]).await;
    let limits = json!({"max_query_range_ms": 3_600_000, "max_samples_per_query": 1000, "max_query_concurrency": 1});
    limit(&caller, &id, &limits).await;
    let (now, earlier) = ((t / 1000).to_string(), (t / 1000 - 7200).to_string());
    let ask = async |workspace: &str, query: &str| caller.get(0, &path(workspace, "query"), &[("query", query), ("time", &now)]).await;
    let too_long = "the query time range exceeds the limit (query length: 2h, limit: 1h)";
    let too_many = "query processing would load too many samples into memory in query execution";
    let range = [("query", "m"), ("start", earlier.as_str()), ("end", &now), ("step", "60")];
    let refused = [
        (caller.get(0, &path(&id, "query_range"), &range).await, StatusCode::BAD_REQUEST, too_long),
        (ask(&id, "sum(rate(m[2h]))").await, StatusCode::BAD_REQUEST, too_long),
        (ask(&id, "m[10m]").await, StatusCode::UNPROCESSABLE_ENTITY, too_many),
    ];
    for ((status, body), expected, text) in refused {
        assert_eq!((status, &body["error"]), (expected, &json!(text)), "{body}");
    }
    assert_eq!(ask(&id, "m[5m]").await.0, StatusCode::OK, "900 samples");
    assert_eq!(caller.get(0, &path(other, "query_range"), &range).await.0, StatusCode::OK);
    assert_eq!(ask(other, "m[10m]").await.0, StatusCode::OK);
    // Together with another workspace the narrower limit holds.
    let both = [("query", "m[2h]"), ("time", &now), ("workspaces", other)];
    assert_eq!(caller.get(0, &path(&id, "query"), &both).await.1["error"], too_long);
    // One at a time, and none is lost.
    let many = futures::future::join_all((0..8).map(|_| ask(&id, "sum(rate(m[5m]))"))).await;
    assert!(many.iter().all(|(status, _)| *status == StatusCode::OK));
}

#[tokio::test]
async fn queries_and_writes_end_when_their_workspace_is_deleted() {
    let shared = Shared::node().await;
    let (caller, id) = (Caller::new(&shared), shared.id.clone());
    let t = fill(&caller, &[&id]).await;
    // Most of the queries wait for the only slot, and start after the deletion.
    limit(&caller, &id, &json!({"max_query_concurrency": 1})).await;
    let request = async |n: usize| {
        if n.is_multiple_of(2) {
            let (status, answer) = caller.get(0, &path(&id, "query"), &[("query", "sum(sum_over_time(m[5m:10ms]))")]).await;
            return (status, answer.to_string());
        }
        caller.write_once(0, &path(&id, "remote_write"), vec![series(&[("__name__", "w")], &[(t, 1.0)])]).await
    };
    let repeat_until_refused = async |n: usize| loop {
        let (status, answer) = request(n).await;
        if !status.is_success() {
            return (status, answer);
        }
    };
    let delete = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert!(caller.client.delete(format!("{}/workspaces/{id}", caller.urls[0])).send().await.unwrap().status().is_success());
    };
    let (refusals, ()) = tokio::join!(futures::future::join_all((0..16).map(repeat_until_refused)), delete);
    for (status, answer) in refusals {
        assert!(status == StatusCode::NOT_FOUND || answer.contains("its workspace was deleted"), "{status} {answer}");
    }
}

#[tokio::test]
async fn a_flood_of_queries_gives_way_where_cores_are_scarce_and_none_of_it_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    let caller = Caller::new(&up);
    let id = caller.create_workspace().await;
    fill(&caller, &[&id, "default"]).await;
    limit(&caller, &id, &json!({"max_query_concurrency": 1})).await;
    // On one core the node's threads wait for each other, however large the machine is.
    pin_to_one_core(up.node_pid(1));
    let keep_asking = async |(workspace, query): (&str, &str)| {
        while caller.get(0, &path(workspace, "query"), &[("query", query)]).await.0 == StatusCode::OK {}
    };
    // Queries of the flood take long enough that its queue never runs empty.
    let askers = [(id.as_str(), "sum(sum_over_time(m[5m:10ms]))"), ("default", "m")].repeat(8);
    let paced = |workspace: &str| format!("flotilla_paced_queries_total{{workspace=\"{workspace}\"}}");
    let rests = eventually_async("places of the flood rest", || async {
        let metrics = caller.metrics(0).await;
        let count: u64 = metrics.lines().find_map(|line| line.strip_prefix(&paced(&id)))?.trim().parse().unwrap();
        (count >= 10).then_some(metrics)
    });
    let metrics = tokio::select! {
        metrics = rests => metrics,
        _ = futures::future::select_all(askers.into_iter().map(|asker| Box::pin(keep_asking(asker)))) => panic!("a query was refused"),
    };
    assert!(!metrics.contains(&paced("default")), "it has no limit to be beyond");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rate_of_queries_holds_over_all_nodes_and_touches_nobody_else() {
    const RATE: u64 = 5;
    let shared = Shared::cluster().await;
    let (caller, id) = (Caller::new(&shared), &shared.id);
    let limits = json!({"query_rate": RATE, "query_burst_size": RATE});
    let set = caller.client.put(format!("{}/workspaces/{id}/limits", caller.urls[1])).json(&limits).send().await.unwrap();
    assert_eq!(set.status(), StatusCode::OK);
    for node in 0..3 {
        // Whoever tells the limits has heard of the newest.
        assert_eq!(caller.get(node, &format!("/workspaces/{id}/limits"), &[]).await.1["data"]["query_rate"], json!(RATE as f64));
    }
    let (began, mut answered, mut refused) = (Instant::now(), 0, 0);
    while began.elapsed() < Duration::from_secs(4) {
        match caller.get((answered + refused) as usize % 3, &path(id, "query"), &[("query", "1")]).await {
            (StatusCode::OK, _) => answered += 1,
            (status, body) => {
                let told = (status, &body["errorType"], &body["error"]);
                assert_eq!(told, (StatusCode::TOO_MANY_REQUESTS, &json!("too_many_requests"), &json!("Rate exceeded")));
                refused += 1;
            }
        }
    }
    let most = RATE as f64 * (began.elapsed().as_secs_f64() + 1.0);
    assert!((RATE..=most.ceil() as u64).contains(&answered) && refused > 0, "{answered} of {most}, {refused} refused");
    let all = futures::future::join_all((0..50).map(|n| caller.get(n % 3, "/api/v1/query", &[("query", "1")]))).await;
    assert!(all.iter().all(|(status, _)| *status == StatusCode::OK), "another workspace");
}

#[tokio::test]
async fn expensive_queries_are_warned_of_refused_and_logged_as_it_was_asked() {
    let shared = Shared::node().await;
    let (caller, id) = (Caller::new(&shared), shared.id.clone());
    let t = fill(&caller, &[&id]).await;
    let now = (t / 1000).to_string();
    let group = "arn:aws:logs:us-east-1:000000000000:log-group:/teams/limited:*";
    let logging = json!({"destinations": [{"cloudWatchLogs": {"logGroupArn": group}, "filters": {"qspThreshold": 500}}]});
    eventually_async("the cluster's level allows it", || async {
        let answer = caller.client.post(format!("{}/workspaces/{id}/logging/query", shared.urls()[0])).json(&logging).send().await.unwrap();
        (answer.status() == StatusCode::ACCEPTED).then_some(())
    })
    .await;
    let ask = async |query: &str, more: &[(&str, &str)]| {
        caller.get(0, &path(&id, "query"), &[&[("query", query), ("time", now.as_str())], more].concat()).await
    };
    let (warning, error) = ("max_samples_processed_warning_threshold", "max_samples_processed_error_threshold");
    let (status, body) = ask("sum_over_time(m[1m])", &[(warning, "100"), (error, "200")]).await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(body["warnings"], json!([format!("the query processed 180 samples, more than {warning} (100)")]));
    let (status, body) = ask("sum_over_time(m[2m])", &[(warning, "100"), (error, "200")]).await;
    assert_eq!((status, &body["errorType"]), (StatusCode::UNPROCESSABLE_ENTITY, &json!("execution")));
    assert_eq!(ask("m", &[(error, "x")]).await.0, StatusCode::BAD_REQUEST);

    let range = [("query", "sum_over_time(m[3m])"), ("start", &now), ("end", &now), ("step", "15")];
    let request = caller.client.get(format!("{}{}", shared.urls()[0], path(&id, "query_range"))).query(&range);
    let request = request.header("User-Agent", "tester/1").header("X-Dashboard-Uid", "board").header("X-Panel-Id", "7");
    assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
    let file = shared.data.join("node-1/query-logs/+teams+limited.jsonl");
    let text = eventually("the query is logged", || std::fs::read_to_string(&file).ok().filter(|text| text.ends_with('\n')));
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [line] = &lines[..] else { panic!("only one query processed more than 500 samples: {text}") };
    assert_eq!((&line["workspaceId"], &line["component"]), (&json!(id), &json!("query-frontend")));
    let at = t.to_string();
    for (name, expected) in [
        ("query", "sum_over_time(m[3m])"),
        ("queryType", "range"),
        ("start", &at),
        ("end", &at),
        ("step", "15000"),
        ("samples", "540"),
        ("userAgent", "tester/1"),
        ("dashboardUid", "board"),
        ("panelId", "7"),
    ] {
        assert_eq!(line["message"][name], expected, "{name}: {line}");
    }
}
