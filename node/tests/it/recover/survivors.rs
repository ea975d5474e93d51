//! Five nodes lose disks, and every group continues from its best survivor.

use super::recover;
use crate::support::{
    Caller, Joined, Up, caller, ctl, eventually, eventually_async, free_ports, id_of, is_alive, key_flag, now_ms, seconds, series, suspend,
    wait_placed,
};
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

/// Five nodes whose workspaces have one shard each. Node `n` has store ID `n`.
struct Five {
    up: Up,
    /// Each workspace with the stores of its shard.
    workspaces: Vec<(String, BTreeSet<u16>)>,
    /// The time of the one sample of each workspace.
    written_ms: i64,
}

impl Five {
    async fn start(dir: &tempfile::TempDir, workspaces: usize, flags: &[&str]) -> Self {
        // Without their own metrics all shards have the same load, so nothing moves by itself. Recorded queries would add groups.
        let own = ["--self-metrics.interval=0", "--cluster.initial-shards=1", "--query.usage-tracking=false"];
        let up = Up::ready(5, dir, &[flags, &own].concat());
        let (all, written_ms, mut ids) = (Caller::new(&up), now_ms(), Vec::new());
        for _ in 0..workspaces {
            let created = all.client.post(format!("{}/workspaces", all.urls[0])).json(&json!({})).send().await.unwrap();
            let id = created.json::<Value>().await.unwrap()["workspaceId"].as_str().unwrap().to_owned();
            write(&all, &id, written_ms).await;
            ids.push(id);
        }
        // A node reads from its own replica, so every replica has the sample afterwards.
        for (id, node) in ids.iter().flat_map(|id| (0..5).map(move |node| (id, node))) {
            assert_eq!(read(&all, node, id, written_ms).await, (1, Value::Null));
        }
        let shards = ctl(&all.urls[0], &["shards"]).unwrap();
        let stores = |id: &str| {
            let shard = shards.as_array().unwrap().iter().find(|shard| shard["workspace"] == id).unwrap();
            shard["replicas"].as_array().unwrap().iter().map(|replica| u16::try_from(replica["store"].as_u64().unwrap()).unwrap()).collect()
        };
        Self { up, workspaces: ids.iter().map(|id| (id.clone(), stores(id))).collect(), written_ms }
    }

    /// Kills nodes, and keeps their supervisor from starting them again.
    fn kill(&self, nodes: &[u16]) {
        suspend(self.up.pid());
        for pid in nodes.iter().map(|node| self.up.node_pid(*node)) {
            kill_process(pid, Signal::KILL).unwrap();
            eventually("the node has ended", || (!is_alive(pid)).then_some(()));
        }
    }

    fn url(&self, node: u16) -> String {
        self.up.urls()[usize::from(node - 1)].clone()
    }

    /// Starts a killed node on its ports and its data.
    fn restart(&self, dir: &tempfile::TempDir, node: u16, flags: &[&str]) -> Joined {
        let name = format!("node-{node}");
        // The folder has moved if the node was restarted before.
        let _ = std::fs::rename(self.up.data.join(&name), dir.path().join(&name));
        Joined::start_with(self.up.port + 2 * (node - 1), &name, dir, self.up.port + 1, &[flags, &["--self-metrics.interval=0"]].concat())
    }

    /// The workspaces that have exactly `copies` replicas outside of `lost`.
    fn with_copies(&self, lost: &[u16], copies: usize) -> BTreeSet<&str> {
        let left = |stores: &BTreeSet<u16>| stores.iter().filter(|store| !lost.contains(store)).count();
        self.workspaces.iter().filter(|(_, stores)| left(stores) == copies).map(|(id, _)| id.as_str()).collect()
    }

    /// Checks that exactly the `emptied` workspaces lack their sample and warn of it, and that all take writes.
    async fn check(&self, url: &str, emptied: &BTreeSet<&str>) {
        let (asked, later_ms) = (caller(&[url]), now_ms());
        let status = ctl(url, &["status"]).unwrap()["warnings"].to_string();
        for (id, _) in &self.workspaces {
            let is_emptied = emptied.contains(id.as_str());
            let (samples, warnings) = read(&asked, 0, id, self.written_ms).await;
            let is_warned = warnings.to_string().contains("all copies of one of its shards were lost");
            assert_eq!((samples, is_warned, status.contains(id)), (usize::from(!is_emptied), is_emptied, is_emptied), "{id}: {warnings}");
            write(&asked, id, later_ms).await;
        }
    }
}

async fn write(caller: &Caller, workspace: &str, time_ms: i64) {
    let rows = vec![series(&[("__name__", "kept")], &[(time_ms, 1.0)])];
    let (status, body) = caller.write(0, &format!("/workspaces/{workspace}/api/v1/write"), rows).await;
    assert_eq!(status, StatusCode::NO_CONTENT, "{workspace}: {body}");
}

/// The number of series at `time_ms`, and the warnings.
async fn read(caller: &Caller, node: usize, workspace: &str, time_ms: i64) -> (usize, Value) {
    let (path, time) = (format!("/workspaces/{workspace}/api/v1/query"), seconds(time_ms));
    eventually_async(&format!("{workspace} answers"), || async {
        let (status, body) = caller.get(node, &path, &[("query", "kept"), ("time", &time)]).await;
        (status == StatusCode::OK).then(|| (body["data"]["result"].as_array().unwrap().len(), body["warnings"].clone()))
    })
    .await
}

fn names(nodes: &[u16]) -> String {
    nodes.iter().map(|node| format!("node-{node}")).collect::<Vec<_>>().join(",")
}

/// The dry run, once the lost nodes count as unreachable and the survivors have opened their replicas.
fn dry_run(url: &str, lost: &[u16]) -> Value {
    let is_final = |plan: &Value| plan["groups"].as_array().unwrap().iter().all(|group| group["loss"] != "unknown");
    eventually("the plan is shown", || ctl(url, &["recover", "--lost", &names(lost)]).ok().filter(is_final))
}

/// The created workspaces that a report names with this loss of samples.
fn named<'r>(report: &'r Value, loss: &str) -> BTreeSet<&'r str> {
    let workspaces = report["workspaces"].as_array().unwrap().iter().filter(|workspace| workspace["shards"][loss].is_array());
    workspaces.map(|workspace| workspace["id"].as_str().unwrap()).filter(|id| id.starts_with("ws-")).collect()
}

fn has_meta_group(report: &Value) -> bool {
    report["groups"].as_array().unwrap().iter().any(|group| group["shard"] == 0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c12_ten_workspaces_keep_their_samples_when_two_of_five_disks_are_lost() {
    let dir = tempfile::tempdir().unwrap();
    let five = Five::start(&dir, 10, &[]).await;
    let lost: Vec<u16> = five.workspaces[0].1.iter().copied().take(2).collect();
    let survivors: Vec<u16> = (1..=5).filter(|node| !lost.contains(node)).collect();
    let url = five.url(survivors[0]);
    five.kill(&lost);

    let plan = dry_run(&url, &lost);
    assert_eq!((named(&plan, "last_writes"), named(&plan, "all")), (five.with_copies(&lost, 1), BTreeSet::new()));
    assert!(!has_meta_group(&plan) && plan["isAccepted"] == false, "{plan}");
    let accept = |names: &str| ctl(&url, &["recover", "--lost", names, "--accept-loss"]);
    for (names, refusal) in [
        (names(&[lost[0], lost[1], survivors[1]]), format!("node-{} (ID {0}) is not lost", survivors[1])),
        (format!("{},node-7", names(&lost)), "\"node-7\" is not the ID or name of a node".to_owned()),
        (names(&lost[..1]), format!("must respond or be named as lost: node node-{}", lost[1])),
    ] {
        let error = accept(&names).unwrap_err();
        assert!(error.contains(&refusal), "{error}");
    }
    let asked = caller(&[&url]);
    assert_eq!(asked.client.post(format!("{url}/cluster/recovery?lost=1")).send().await.unwrap().status(), StatusCode::BAD_REQUEST);
    assert_eq!(ctl(&url, &["nodes"]).unwrap().as_array().unwrap().len(), 5, "nothing has changed");
    write(&asked, five.with_copies(&lost, 2).first().unwrap(), five.written_ms + 1).await;

    let done = accept(&names(&lost)).unwrap();
    assert_eq!((&done["workspaces"], &done["isAccepted"]), (&plan["workspaces"], &json!(true)));
    assert_eq!(accept(&names(&lost)).unwrap()["groups"], json!([]), "a second run finds nothing to do");
    five.check(&url, &BTreeSet::new()).await;

    // Together, the two are a majority of the old membership of the first workspace.
    let mut returned: Vec<Joined> = lost.iter().map(|node| five.restart(&dir, *node, &[])).collect();
    assert!(returned.iter_mut().all(|node| !node.wait().success()));
    wait_placed(&url, &survivors.iter().copied().map(u64::from).collect::<Vec<_>>());
    five.check(&five.url(survivors[2]), &BTreeSet::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c12_two_encrypted_survivors_recover_the_meta_group_and_report_the_shards_without_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let key = key_flag(&dir);
    let five = Five::start(&dir, 4, &[&key]).await;
    let lost: Vec<u16> = five.workspaces[0].1.iter().copied().collect();
    let survivors: Vec<u16> = (1..=5).filter(|node| !lost.contains(node)).collect();
    five.kill(&[1, 2, 3, 4, 5]);

    // One survivor alone, on a copy of its disk: it names what it lacks, and who else has that.
    let copy = dir.path().join("alone");
    assert!(Command::new("cp").arg("-r").arg(five.up.data.join(format!("node-{}", survivors[0]))).arg(&copy).status().unwrap().success());
    let lacking = five.with_copies(&[&lost[..], &survivors[1..]].concat(), 0);
    let shown: Value = serde_json::from_str(&recover(&copy, &[&key, "--json"]).unwrap()).unwrap();
    assert_eq!(named(&shown, "all"), lacking);
    let accepted = recover(&copy, &[&key, "--accept-loss"]).unwrap();
    assert!(accepted.contains("do not erase") && !accepted.contains("empty disks"), "{accepted}");
    let port = free_ports(2);
    let alone = Joined::start_with(port, "alone", &dir, port + 1, &[&key, "--self-metrics.interval=0"]);
    eventually("it is a cluster of one", || (ctl(&alone.url, &["nodes"]).ok()?.as_array()?.len() == 1).then_some(()));
    five.check(&alone.url, &lacking).await;
    drop(alone);

    // What a recovery leaves that was interrupted after it had reached one survivor.
    std::fs::write(five.up.data.join(format!("node-{}/lost-stores.json", survivors[1])), json!(lost).to_string()).unwrap();
    let mut running: Vec<Joined> = survivors.iter().map(|node| five.restart(&dir, *node, &[&key])).collect();
    let (url, emptied) = (five.url(survivors[0]), five.with_copies(&lost, 0));
    let plan = dry_run(&url, &lost);
    assert_eq!((named(&plan, "all"), named(&plan, "last_writes")), (emptied.clone(), five.with_copies(&lost, 1)));
    assert!(has_meta_group(&plan), "{plan}");
    let warnings = ctl(&five.url(survivors[1]), &["status"]).unwrap()["warnings"].to_string();
    assert!(warnings.contains("a recovery is not complete"), "{warnings}");
    ctl(&url, &["recover", "--accept-loss"]).unwrap();

    // A crash right after the recovery, and then a lost node that still has its old data.
    running.clear();
    running.extend(survivors.iter().map(|node| five.restart(&dir, *node, &[&key])));
    eventually("the survivors are back", || ctl(&url, &["recover"]).ok().filter(|plan| plan["groups"] == json!([])));
    assert!(!five.restart(&dir, lost[0], &[&key]).wait().success());
    five.check(&five.url(survivors[1]), &emptied).await;

    let new = Joined::start_with(free_ports(2), "new", &dir, five.up.port + 2 * survivors[0] - 1, &[&key, "--self-metrics.interval=0"]);
    wait_placed(&url, &[u64::from(survivors[0]), u64::from(survivors[1]), id_of(&url, "new")]);
    five.check(&new.url, &emptied).await;
}
