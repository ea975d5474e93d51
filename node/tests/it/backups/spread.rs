//! A restore uses all shards and all nodes.

use super::{BackupCluster, Operator, count, folder_flag};
use crate::support::bucket::Bucket;
use crate::support::{AUTH, Caller, MINUTE_MS, NEEDLES, Node, Secured, eventually, free_ports, now_ms, series, write_request};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

impl Operator {
    /// Writes 20 series, once in each of these minutes before `end_ms`.
    async fn write_minutes(&self, end_ms: i64, minutes: std::ops::Range<i64>) {
        let samples: Vec<(i64, f64)> = minutes.rev().map(|ago| (end_ms - ago * MINUTE_MS, ago as f64)).collect();
        let all = (0..20).map(|i| series(&[("__name__", "live"), ("i", &i.to_string())], &samples));
        self.write("default", &write_request(all.collect())).await;
    }

    /// The shards of each generation of a workspace.
    fn generations(&self, workspace: &str) -> Vec<Vec<Value>> {
        let shown = eventually("the workspace is shown", || self.ctl(&format!("workspace {workspace}")).ok());
        shown["generations"].as_array().unwrap().iter().map(|one| one["shards"].as_array().unwrap().clone()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c8_the_history_of_default_spreads_and_what_senders_have_written_counts_once() {
    let (store, end_ms) = (tempfile::tempdir().unwrap(), now_ms());
    let original = BackupCluster::start(1, &[folder_flag(&store), "--cluster.initial-shards=4".to_owned()]);
    original.operator.import_history("default").await;
    original.operator.write_minutes(end_ms, 5..30).await;
    // The history keeps its four shards.
    original.operator.ctl("scale default --shards 2").unwrap();
    eventually("the workspace has shrunk", || (original.operator.generations("default").len() == 2).then_some(()));
    original.operator.job("create");
    original.operator.write_minutes(end_ms, 0..5).await;
    let mut expected = original.operator.contents("default").await;
    drop(original);

    // The backup has half of these.
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &site.operator;
    operator.write_minutes(end_ms, 0..10).await;
    operator.job("restore");
    let generations = operator.generations("default");
    assert_eq!(generations.iter().map(Vec::len).collect::<Vec<_>>(), [4, 1, 4]);
    assert_eq!(generations[0], generations[2]);
    operator.write_minutes(end_ms, 0..40).await;
    for samples in expected.iter_mut().filter(|(name, _)| name.starts_with("live")).map(|(_, samples)| samples) {
        samples.extend((30..40).map(|ago| (end_ms - ago * MINUTE_MS, (ago as f64).to_bits())));
    }
    assert_eq!(operator.contents("default").await, expected);
    assert_eq!(operator.result(0, "sum(count_over_time(live[1h]))", end_ms).await[0]["value"][1], "800");

    // A delete reaches the history, and a backup has each sample once.
    let delete = format!("/api/v1/admin/tsdb/delete_series?match[]={{i=\"3\"}}&match[]={{id=\"{}-5\"}}", NEEDLES[1]);
    operator.succeed(Method::POST, &delete, "").await;
    expected.retain(|name, _| name != "live 3" && !name.ends_with("-5"));
    assert_eq!((operator.contents("default").await, count(&expected)), (expected.clone(), 3300 + 760));
    let backup = operator.job("create")["id"].as_str().unwrap().to_owned();
    assert_eq!(operator.listed(&backup)["workspaces"][0]["samples"], 3300 + 760);
    let copy = operator.job(&format!("restore {backup} --workspace default --as copy"));
    assert_eq!(operator.contents(copy["workspaces"][0].as_str().unwrap()).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_chooses_the_shards_of_a_new_workspace() {
    let node = Secured::start(&[]).await;
    let operator = Operator(Caller::root(&node.world.url));
    for (flags, shards) in [("--shards 3", 3), ("--id team --shards 2", 2), ("--alias plain", 1)] {
        let created = operator.ctl(&format!("workspace create {flags}")).unwrap();
        assert_eq!(operator.generations(created["workspaceId"].as_str().unwrap()).concat().len(), shards);
    }
    for shards in ["0", "100000", "x"] {
        assert_eq!(
            operator.send(Method::PUT, &format!("/cluster/workspaces/bad?shards={shards}"), "").await.status,
            StatusCode::BAD_REQUEST
        );
    }
    let tenant = node.user("tenant", json!({"Effect": "Allow", "Action": "aps:*", "Resource": "*"})).await;
    assert_eq!(tenant.send(Method::PUT, "/cluster/workspaces/mine?shards=3", "").await.status, StatusCode::FORBIDDEN);
    let own = tenant.succeed(Method::POST, "/workspaces?shards=3", r#"{"shards": 3}"#).await.json();
    assert_eq!(operator.generations(own["workspaceId"].as_str().unwrap()).concat().len(), 1);
}

/// A node with its own copy of the store.
struct Member {
    node: Node,
    bucket: Bucket,
}

impl Member {
    fn segments_read(&self) -> usize {
        self.bucket.lock().reads.iter().filter(|name| name.ends_with(".0")).count()
    }
}

async fn six_nodes(dir: &std::path::Path, original: &Bucket) -> Vec<Member> {
    let (port, mut members) = (free_ports(12), Vec::new());
    let initial = format!("--initial-nodes={}", [1, 3, 5].map(|offset| format!("127.0.0.1:{}", port + offset)).join(","));
    for number in 0..6 {
        let (bucket, name) = (Bucket::start().await, format!("--node-name={number}"));
        bucket.lock().objects = original.lock().objects.clone();
        let flags = bucket.flags(&[&AUTH[..], &[initial.as_str(), &name, "--self-metrics.interval=0", "--log.level=warn"]].concat());
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        members.push(Member { node: Node::start(&dir.join(number.to_string()), port + 2 * number, &flags), bucket });
    }
    members.iter_mut().for_each(|member| eventually("the node is ready", || member.node.is_ready().then_some(())));
    members
}

/// Moves the leader of the meta group to the front.
fn leader_first(members: &mut [Member]) {
    let operator = Operator(Caller::root(&members[0].node.url));
    let name = eventually("the meta group has a leader", || {
        let (shards, nodes) = (operator.ctl("shards").ok()?, operator.ctl("nodes").ok()?);
        let leader = &shards.as_array()?.iter().find(|shard| shard["id"] == 0)?["leader"];
        nodes.as_array()?.iter().find(|node| node["id"] == *leader)?["name"].as_str()?.parse::<u16>().ok()
    });
    let port = members.iter().map(|member| member.node.port).min().unwrap() + 2 * name;
    members.sort_by_key(|member| member.node.port != port);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn six_nodes_share_a_restore_and_none_of_them_can_stop_or_falsify_it() {
    let (bucket, dir) = (Bucket::start().await, tempfile::tempdir().unwrap());
    let original = BackupCluster::start(1, &bucket.flags(&["--cluster.initial-shards=4"]));
    original.operator.import_history("default").await;
    original.operator.job("create");
    let expected = original.operator.contents("default").await;
    drop(original);
    let mut members = six_nodes(dir.path(), &bucket).await;
    leader_first(&mut members);
    let operator = Operator(Caller::root(&members[5].node.url));
    let check = async |workspace: Option<&str>| {
        let job = operator.await_job("the restore ends", |job| job["state"] != "running");
        assert_eq!((&job["state"], &job["damaged"], &job["gaps"]), (&json!("succeeded"), &json!([]), &json!([])), "{job}");
        assert_eq!(operator.contents(workspace.or(job["workspaces"][0].as_str()).unwrap()).await, expected);
    };
    let start = |alias: &str| operator.ctl(&format!("backup restore --workspace default --as {alias} --skip-damaged")).unwrap();

    operator.job("restore");
    check(Some("default")).await;
    let read: Vec<usize> = members.iter().map(Member::segments_read).collect();
    assert!(read.iter().all(|segments| *segments > 0), "{read:?}");
    assert_eq!(read.iter().sum::<usize>(), bucket.names("/days/").iter().filter(|name| name.ends_with(".0")).count());

    // One store refuses, one lacks the segments, and one hangs. The day stays unreadable until its last segment is in.
    members[1].bucket.lock().refused = Some((Method::GET, String::new()));
    members[2].bucket.lock().objects.retain(|name, _| !name.ends_with(".0"));
    members[3].bucket.lock().stalls_once = Some(".0".into());
    start("faulty");
    eventually("a node hangs", || members[3].bucket.lock().stalls_once.is_none().then_some(()));
    let job = operator.await_job("the job is shown", |_| true);
    let read = format!("/workspaces/{}/api/v1/read", job["workspaces"][0].as_str().unwrap());
    assert_eq!(operator.send_once(Method::POST, &read, super::read_all()).await.status, StatusCode::SERVICE_UNAVAILABLE);
    check(None).await;

    // The meta leader cannot read the store, and a node dies with a segment.
    for member in &members {
        let mut contents = member.bucket.lock();
        (contents.refused, contents.objects) = (None, bucket.lock().objects.clone());
    }
    members[0].bucket.lock().refused = Some((Method::GET, String::new()));
    members[4].bucket.lock().stalls_once = Some(".0".into());
    start("handed-over");
    eventually("a node hangs", || members[4].bucket.lock().stalls_once.is_none().then_some(()));
    members[4].node.kill();
    check(None).await;
}
