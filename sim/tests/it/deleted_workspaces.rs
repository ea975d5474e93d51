//! A deleted workspace is hidden for the undo window, and comes back whole.

use crate::support::{
    NO_USAGE_TRACKING, TIMEOUT, call, control_leader, data, drain, list, listed, remove, status, value, wait_level, wait_placed_on, write,
};
use api::ApiHandle;
use axum::http::Response;
use bytes::Bytes;
use futures::FutureExt;
use meta::retention::DAY_MS;
use model::WorkspaceId;
use model::time::format_time;
use parking_lot::Mutex;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use serde_json::{Value, json};
use sim::scenario::{self, Cluster, Node, Series};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const TEAM: &str = "/workspaces/team";
const UNDO: &str = "/cluster/workspaces/team/undo";
const SILENCES: &str = "/workspaces/team/alertmanager/api/v2/silences";
const RULES: &str = "{name: g, interval: 1s, rules: [{record: recorded, expr: vector(1)}, {alert: Always, expr: vector(1)}]}";
/// No URL is dialed, because all clients are intercepted.
const ALERTMANAGER: &str = "route: {receiver: hook, group_wait: 0s, group_interval: 1s, repeat_interval: 2s}
receivers: [{name: hook, webhook_configs: [{url: 'http://webhook.invalid/'}]}]
";
const FORWARDING: &str = "remote_write: [{name: copy, url: 'http://copy.test/', queue_config: {batch_send_deadline: 1s}}]";
/// `scrape_configs: [{job_name: j, scrape_interval: 1s, static_configs: [{targets: ['192.0.2.1:80']}]}]` in Base64.
const SCRAPE_CONFIG: &str =
    "c2NyYXBlX2NvbmZpZ3M6IFt7am9iX25hbWU6IGosIHNjcmFwZV9pbnRlcnZhbDogMXMsIHN0YXRpY19jb25maWdzOiBbe3RhcmdldHM6IFsnMTkyLjAuMi4xOjgwJ119XX1d";

/// The kinds of requests that the nodes have sent.
type Sent = Arc<Mutex<BTreeSet<&'static str>>>;

fn intercept(cluster: &Cluster) -> Sent {
    let sent = Sent::default();
    let shared = Arc::clone(&sent);
    cluster.on_start(move |node| {
        let [notified, forwarded, scraped] = [(); 3].map(|()| Arc::clone(&shared));
        node.rules().notifier().intercept(move |_, _| {
            notified.lock().insert("notification");
            async { Ok(Default::default()) }.boxed()
        });
        node.forward().intercept(Arc::new(move |_, _, _| {
            forwarded.lock().insert("forwarding");
            Box::pin(async { Response::builder().status(204).body(Bytes::new()).unwrap() })
        }));
        node.scraper().fetcher().intercept(Arc::new(move |_| {
            scraped.lock().insert("scrape");
            Box::pin(async { Ok(Body { bytes: "scraped 1\n".into(), protocol: Protocol::Text0 }) })
        }));
    });
    sent
}

fn write_keys(path: &Path, bytes: &[u8]) -> String {
    std::fs::write(path, bytes.iter().map(|byte| format!("{byte:02x}").repeat(32) + "\n").collect::<String>()).unwrap();
    format!("--storage.encryption-key-file={}", path.display())
}

async fn create(node: Node<'_>) {
    call(node, "PUT", "/cluster/workspaces/team", r#"{"tags": {"owner": "ada"}}"#).await.assert_status(202);
}

async fn put_sample(node: Node<'_>, time_ms: i64, value: f64) {
    write(node, "team", &[Series::new("kept", &[], &[(time_ms, value)])]).await.assert_status(204);
}

async fn put_silence(node: Node<'_>, comment: &str) {
    let (now_ms, matcher) = (node.cluster.now_ms(), json!({"name": "alertname", "value": "Other", "isRegex": false}));
    let silence = json!({
        "matchers": [matcher], "startsAt": format_time(now_ms), "endsAt": format_time(now_ms + DAY_MS),
        "createdBy": "test", "comment": comment,
    });
    call(node, "POST", SILENCES, &silence.to_string()).await.assert_status(200);
}

/// Returns the sum of the samples of `kept`, and the comments of the silences.
async fn contents(node: Node<'_>) -> (f64, Vec<Value>) {
    let query = "sum(sum_over_time(kept[30d])) or vector(0)";
    let answers = async || (node.query("team", query, node.cluster.now_ms()).await.status == 200).then_some(());
    node.cluster.eventually("the workspace answers", TIMEOUT, answers).await;
    let silences = call(node, "GET", SILENCES, "").await.assert_status(200).json();
    let comments = silences.as_array().unwrap().iter().map(|silence| silence["comment"].clone()).collect();
    (value(node, "team", query, node.cluster.now_ms()).await, comments)
}

/// Deletes the workspace, and returns the path that undoes or purges that.
async fn delete(node: Node<'_>) -> String {
    call(node, "DELETE", TEAM, "").await.assert_status(202);
    format!("/cluster/workspaces/team/{}", deletions(node).await[0]["path"].as_str().unwrap())
}

async fn deletions(node: Node<'_>) -> Vec<Value> {
    serde_json::from_value(call(node, "GET", UNDO, "").await.assert_status(200).json()["data"]["removals"].take()).unwrap()
}

/// Waits until each node stores so many replicas of workspaces with the ID, and has none of them in memory, nor a key.
async fn wait_closed(cluster: &Cluster, stored: usize) {
    let is_closed = |node: &ApiHandle| {
        let (storage, id) = (node.storage(), WorkspaceId::new("team"));
        storage.db().shards().iter().filter(|shard| shard.workspace == id).count() == stored
            && storage.shards().all().iter().all(|local| local.workspace != id)
            && storage.keys().seal.keys_of(&id) == 0
    };
    for node in cluster.nodes() {
        cluster.eventually("the replicas are closed", TIMEOUT, async || node.inspect(is_closed).filter(|is_closed| *is_closed)).await;
    }
}

/// Waits until `is_expected` accepts the digest of the first control group, and returns it.
async fn wait_control_digest(node: Node<'_>, is_expected: impl Fn(&Value) -> bool) -> Value {
    let group = list(node, "/cluster/shards").await.into_iter().find(|shard| shard["workspace"] == "(control)").unwrap();
    let path = format!("/cluster/shards/{}/digest", group["id"]);
    let digest = async || Some(data(node, &path).await["digest"].take()).filter(&is_expected);
    node.cluster.eventually("the control group has the expected state", TIMEOUT, digest).await
}

async fn restart_all(cluster: &Cluster) {
    cluster.nodes().into_iter().for_each(Node::kill);
    cluster.nodes().into_iter().for_each(Node::start);
    for node in cluster.nodes() {
        node.ready().await;
    }
}

async fn wait_working(node: Node<'_>, sent: &Sent) {
    let began_s = node.cluster.now_ms() / 1000;
    sent.lock().clear();
    node.cluster.eventually("the workspace sends all requests", TIMEOUT, async || (sent.lock().len() == 3).then_some(())).await;
    let query = format!("timestamp(recorded) > {began_s} and on() timestamp(scraped) > {began_s}");
    let is_stored = async || node.query("team", &query, node.cluster.now_ms()).await.json()["data"]["result"].get(0).map(drop);
    node.cluster.eventually("rules and scrapes store samples", TIMEOUT, is_stored).await;
}

#[test]
fn c14_a_deleted_workspace_pauses_and_all_of_it_works_again_after_restarts_and_a_new_key_file() {
    scenario::run(async |cluster| {
        let (dir, sent) = (tempfile::tempdir().unwrap(), intercept(cluster));
        let [keys, sources] = ["keys", "sources"].map(|name| dir.path().join(name));
        std::fs::write(&sources, "sources: [{name: lab, networks: [192.0.2.0/24]}]").unwrap();
        let flags = [&write_keys(&keys, &[1]), &format!("--scrape.sources-file={}", sources.display()), NO_USAGE_TRACKING];
        let nodes @ [one, two, three] = cluster.start(&flags).await;
        wait_level(&nodes).await;
        create(one).await;
        put_sample(one, cluster.now_ms(), 7.0).await;
        put_silence(one, "first").await;
        call(one, "POST", &format!("{TEAM}/config/v1/rules/n"), RULES).await.assert_status(202);
        let definition = alerting::alertmanager::definition::wrap(ALERTMANAGER, &[]);
        call(one, "POST", &format!("{TEAM}/mimir/api/v1/alerts"), &definition).await.assert_status(201);
        call(one, "PUT", &format!("{TEAM}/forwarding"), FORWARDING).await.assert_status(200);
        let described = call(one, "GET", TEAM, "").await.json()["workspace"].take();
        let scraper = json!({
            "source": {"eksConfiguration": {"clusterArn": "arn:aws:eks:us-east-1:000000000000:cluster/lab", "subnetIds": ["subnet-1"]}},
            "scrapeConfiguration": {"configurationBlob": SCRAPE_CONFIG},
            "destination": {"ampConfiguration": {"workspaceArn": described["arn"]}},
        });
        call(one, "POST", "/scrapers", &scraper.to_string()).await.assert_status(202);
        wait_working(one, &sent).await;

        let path = delete(two).await;
        wait_closed(cluster, 1).await;
        cluster.sleep(Duration::from_secs(5)).await;
        sent.lock().clear();
        three.get(TEAM).await.assert_status(404);
        three.query("team", "kept", cluster.now_ms()).await.assert_status(404);
        write(three, "team", &[Series::new("kept", &[], &[(cluster.now_ms(), 1.0)])]).await.assert_status(404);
        assert!(!(three.get("/workspaces").await.text + &three.get("/scrapers").await.text).contains("team"));
        write_keys(&keys, &[1, 2]);
        restart_all(cluster).await;
        let is_unused = async || (status(one).await["encryptionKeys"][1]["state"] == "unused").then_some(());
        cluster.eventually("no node needs the first key", TIMEOUT, is_unused).await;
        write_keys(&keys, &[2]);
        restart_all(cluster).await;
        wait_closed(cluster, 1).await;
        assert_eq!(*sent.lock(), BTreeSet::new());

        call(three, "POST", &path, "").await.assert_status(200);
        for is_restarted in [false, true] {
            if is_restarted {
                restart_all(cluster).await;
            }
            assert_eq!(contents(two).await, (7.0, vec![json!("first")]));
            assert_eq!(call(one, "GET", TEAM, "").await.json()["workspace"], described);
            wait_working(two, &sent).await;
        }
    });
}

#[test]
fn c14_generated_successors_with_one_id_keep_their_own_samples_silences_and_keys() {
    scenario::run(async |cluster| {
        let dir = tempfile::tempdir().unwrap();
        let key = write_keys(&dir.path().join("keys"), &[1]);
        let nodes: [Node<'_>; 3] = cluster.start(&[&key, NO_USAGE_TRACKING, "--cluster.create-on-write-max=1"]).await;
        wait_level(&nodes).await;
        let mut random = cluster.random("successors");
        create(nodes[0]).await;
        put_silence(nodes[0], "0").await;
        let silenced = wait_control_digest(control_leader(nodes[0]).await, |_| true).await;
        call(nodes[0], "DELETE", &delete(nodes[0]).await, "").await.assert_status(200);
        let empty = wait_control_digest(control_leader(nodes[0]).await, |digest| *digest != silenced).await;
        // Each workspace has its number as a sample and as a silence.
        let (mut live, mut hidden) = (None::<u32>, Vec::<(u32, String)>::new());
        for number in 1..=40 {
            let node = *random.pick(&nodes).unwrap();
            let at = hidden.len().checked_sub(1).map(|last| random.within(0..=last as u64) as usize);
            match (random.within(0..=9), live, at) {
                (0, ..) => {
                    // It learns of several changes at once.
                    let other = nodes.into_iter().find(|other| other.id() != node.id()).unwrap();
                    other.stop().await;
                    if let Some(live) = live.take() {
                        hidden.push((live, delete(node).await));
                    }
                    let oldest = (!hidden.is_empty()).then(|| hidden.remove(0));
                    if let Some((number, path)) = oldest {
                        call(node, "POST", &path, "").await.assert_status(200);
                        live = Some(number);
                    }
                    other.restart().await;
                }
                (1, ..) => node.restart().await,
                (2, _, Some(at)) => drop(call(node, "DELETE", &hidden.remove(at).1, "").await.assert_status(200)),
                (3, Some(_), Some(at)) => drop(call(node, "POST", &hidden[at].1, "").await.assert_status(400)),
                (3..=5, None, Some(at)) => {
                    let (number, path) = hidden.remove(at);
                    call(node, "POST", &path, "").await.assert_status(200);
                    live = Some(number);
                }
                (_, Some(number), _) => {
                    hidden.push((number, delete(node).await));
                    live = None;
                }
                (kind, None, _) => {
                    if kind % 2 == 0 {
                        create(node).await;
                    }
                    put_sample(node, cluster.now_ms(), number.into()).await;
                    put_silence(node, &number.to_string()).await;
                    live = Some(number);
                }
            }
            assert_eq!(deletions(node).await.len(), hidden.len());
            for (node, number) in nodes.into_iter().zip(live.into_iter().cycle()) {
                assert_eq!(contents(node).await, (number.into(), vec![json!(number.to_string())]));
            }
        }
        if let Some(number) = live {
            hidden.push((number, delete(nodes[0]).await));
        }
        wait_closed(cluster, hidden.len()).await;
        for (number, path) in hidden {
            call(nodes[1], "POST", &path, "").await.assert_status(200);
            assert_eq!(contents(nodes[1]).await, (number.into(), vec![json!(number.to_string())]));
            call(nodes[2], "DELETE", &delete(nodes[1]).await, "").await.assert_status(200);
        }
        wait_closed(cluster, 0).await;
        let is_erased = async || (status(nodes[0]).await["nodesWithOldKeys"] == json!([])).then_some(());
        cluster.eventually("the keys are erased", TIMEOUT, is_erased).await;
        wait_control_digest(nodes[0], |digest| *digest == empty).await;
    });
}

#[test]
fn c14_cold_days_return_with_an_undo_and_leave_when_the_window_ends() {
    scenario::run(async |cluster| {
        let flags = [NO_USAGE_TRACKING, "--storage.undo-window=100s", "--limits.late-window=7d"];
        let [node] = cluster.start_with_cold_store(&flags).await;
        wait_level(&[node]).await;
        create(node).await;
        let path = delete(node).await;
        assert_eq!(deletions(node).await[0]["description"], "deletion of workspace team, which has no samples");
        call(node, "POST", &path, "").await.assert_status(200);
        put_sample(node, cluster.now_ms() - 5 * DAY_MS, 7.0).await;
        let windows = json!({"outOfOrderTimeWindowInSeconds": 60, "lateWindowInSeconds": 60});
        call(node, "PATCH", &format!("{TEAM}/configuration"), &windows.to_string()).await.assert_status(202);
        let is_cold = |workspace: &Value| workspace["id"] == "team" && workspace["coldDays"] == 1;
        let has_cooled = async || data(node, "/cluster/cold").await["workspaces"].as_array()?.iter().any(is_cold).then_some(());
        cluster.eventually("the day is cold", TIMEOUT, has_cooled).await;

        let path = delete(node).await;
        assert_eq!(deletions(node).await[0]["description"], "deletion of workspace team");
        let report = crate::cold::verify(node).await;
        assert_eq!(report["orphans"], json!([]));
        assert!(report["errors"][0].as_str().unwrap().starts_with("the deleted workspace team may have cold days"), "{report}");
        let problems = async || data(node, "/cluster/cold").await["problems"].to_string();
        assert!(!problems().await.contains("deleted workspace"), "days still cool, so nobody takes the store for unused");
        for workspace in list(node, "/cluster/workspaces").await {
            let path = format!("/workspaces/{}/configuration", workspace["id"].as_str().unwrap());
            call(node, "PATCH", &path, r#"{"coldAfterDays": 0}"#).await.assert_status(202);
        }
        assert!(problems().await.contains("the deleted workspace team may have cold days"));
        cluster.sleep(Duration::from_secs(70)).await;
        node.restart().await;
        call(node, "POST", &path, "").await.assert_status(200);
        assert_eq!(contents(node).await.0, 7.0);
        cluster.eventually("the day is still cold", TIMEOUT, has_cooled).await;
        let report = crate::cold::verify(node).await;
        assert_eq!((&report["verifiedObjects"], &report["errors"]), (&json!(1), &json!([])));

        let path = delete(node).await;
        cluster.sleep(Duration::from_secs(95)).await;
        assert_eq!((deletions(node).await.len(), crate::cold::segments(cluster).len()), (1, 1));
        wait_closed(cluster, 0).await;
        call(node, "POST", &path, "").await.assert_status(404);
        let missing = node.get(&format!("{TEAM}/undo")).await.assert_status(404).text.clone();
        assert!(missing.contains("backup restore --workspace ID"), "{missing}");
        cluster.eventually("the object is removed", TIMEOUT, async || crate::cold::segments(cluster).is_empty().then_some(())).await;
    });
}

#[test]
fn a_repeated_creation_says_that_its_workspace_was_deleted() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING]).await;
        wait_level(&[node]).await;
        let create = async |alias: &str| call(node, "POST", "/workspaces", &json!({"alias": alias, "clientToken": "t"}).to_string()).await;
        let id = create("a").await.assert_status(202).json()["workspaceId"].take();
        call(node, "DELETE", &format!("/workspaces/{}", id.as_str().unwrap()), "").await.assert_status(202);
        assert!(create("a").await.assert_status(409).text.contains("has been deleted; use a new token"));
        assert!(create("b").await.assert_status(409).text.contains("was used for another request"));
    });
}

#[test]
fn c14_nodes_are_replaced_only_as_far_as_a_deleted_workspace_can_come_back() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&[NO_USAGE_TRACKING]).await;
        wait_level(&nodes).await;
        wait_placed_on(&nodes).await;
        create(one).await;
        put_sample(one, cluster.now_ms(), 7.0).await;
        let path = delete(one).await;
        let four = cluster.add(three, &[NO_USAGE_TRACKING]).await;
        drain(three, one).await;
        wait_placed_on(&[three, two, four]).await;
        remove(three, one).await;
        one.kill();
        let five = cluster.add(three, &[NO_USAGE_TRACKING]).await;
        drain(three, two).await;
        wait_placed_on(&[three, four, five]).await;
        assert_eq!(listed(three, two).await.unwrap()["state"], "draining");
        assert!(status(three).await["notes"].to_string().contains("undo --workspace team 1 --purge"));
        call(three, "DELETE", &format!("/cluster/nodes/{}", two.name()), "").await.assert_status(400);

        call(three, "POST", &path, "").await.assert_status(200);
        wait_placed_on(&[three, four, five]).await;
        remove(three, two).await;
        assert_eq!(contents(five).await.0, 7.0);
    });
}

#[test]
fn c12_a_workspace_that_was_hidden_during_a_recovery_is_recovered_after_its_undo() {
    scenario::run(async |cluster| {
        // A recovery breaks the invariants of Raft, which are not checked on an encrypted log.
        let dir = tempfile::tempdir().unwrap();
        let nodes @ [one, two, three] = cluster.start(&[NO_USAGE_TRACKING, &write_keys(&dir.path().join("keys"), &[1])]).await;
        wait_level(&nodes).await;
        wait_placed_on(&nodes).await;
        create(one).await;
        put_sample(one, cluster.now_ms(), 7.0).await;
        assert_eq!(contents(one).await.0, 7.0);
        let path = delete(one).await;
        [two, three].into_iter().for_each(Node::kill);
        cluster.sleep(Duration::from_secs(10)).await;
        call(one, "POST", &format!("/cluster/recovery?acceptLoss=true&lost={}&lost={}", two.name(), three.name()), "")
            .await
            .assert_status(200);
        one.ready().await;

        assert!(call(one, "POST", &path, "").await.assert_status(200).json()["warnings"].to_string().contains("ctl recover"));
        let is_planned = async || (data(one, "/cluster/recovery").await["groups"][0]["loss"] == "last_writes").then_some(());
        cluster.eventually("the plan has the copy", TIMEOUT, is_planned).await;
        call(one, "POST", "/cluster/recovery?acceptLoss=true", "").await.assert_status(200);
        assert_eq!(contents(one).await.0, 7.0);
    });
}
