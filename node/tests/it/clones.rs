//! A cluster that is started from images of another's disks cannot harm its original.

use crate::support::scrape::{self, Peer};
use crate::support::{
    Caller, Machines, Node, backup_job, ctl, ctl_text, eventually, eventually_async, files, flotilla, now_ms, run, series,
};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;

fn create_clone(machines: &Machines, number: usize) -> Result<String, String> {
    run(flotilla().args(["ctl", "clone", "create", "--name=test", "--data"]).arg(machines.data(number)))
}

/// Writes a sample of a new series through each node, and returns the number of series.
async fn write_and_count(nodes: &[Node], label: &str) -> Value {
    let time_ms = now_ms();
    for (number, node) in nodes.iter().enumerate() {
        let id = format!("{label}-{number}");
        let labels = [("__name__", "kept"), ("id", id.as_str())];
        Caller::unpooled(&node.url).store(0, vec![series(&labels, &[(time_ms, 1.0)])]).await;
    }
    Caller::unpooled(&nodes[0].url).result(0, "count(last_over_time(kept[1h]))", time_ms).await[0]["value"][1].clone()
}

fn refusal(mut node: Node) -> String {
    assert!(!node.wait().success());
    node.kill()
}

fn status(node: &Node) -> Value {
    ctl(&node.url, &["status"]).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_images_do_not_start_beside_their_originals_until_they_have_their_own_identity() {
    let prod = Machines::new("prod", 3);
    let mut originals = prod.start(&["--cluster.name=prod"]);
    assert_eq!(write_and_count(&originals, "before").await, "3");
    let test = prod.image("test", &originals);
    assert!(create_clone(&prod, 0).unwrap_err().contains("must be stopped"));
    for (number, name) in ["--cluster.name=test", "--cluster.name=prod"].into_iter().enumerate() {
        let log = refusal(test.spawn(number, &[name]));
        assert!(log.contains(&format!("found running at 127.0.0.1:{}", prod.ports[number] + 1)), "{log}");
    }
    // A copy does not take the place of an original that is down: one was seen before, and the other has another cluster name.
    originals[1].kill();
    assert!(refusal(test.spawn(1, &["--cluster.name=prod"])).contains("found running"));
    originals[1] = prod.spawn(1, &["--cluster.name=prod"]);
    originals[2].kill();
    assert!(refusal(test.spawn(2, &["--cluster.name=test"])).contains("has --cluster.name=prod"));
    originals[2] = prod.spawn(2, &["--cluster.name=prod"]);
    eventually("the originals are ready", || originals.iter_mut().all(Node::is_ready).then_some(()));

    (0..3).for_each(|number| drop(create_clone(&test, number).unwrap()));
    let clones = test.start(&["--cluster.name=test"]);
    assert_eq!(write_and_count(&clones, "clone").await, "6");
    assert_eq!(write_and_count(&originals, "original").await, "6");
    eventually("the clone has its own ID", || (status(&clones[0])["clusterId"] != status(&originals[0])["clusterId"]).then_some(()));
    eventually("the original is healthy", || (status(&originals[0])["verdict"] == "healthy").then_some(()));
    assert!(status(&clones[2])["warnings"].to_string().contains("clone resume"));
    assert_eq!(ctl_text(&clones[0].url, &["clone", "resume"]).unwrap().trim(), "resumed");
    assert_eq!(status(&clones[2])["warnings"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_a_moved_cluster_works_and_removes_backups_once_it_is_confirmed() {
    let store = tempfile::tempdir().unwrap();
    let (url, old) = (format!("--backup.url=file://{}", store.path().display()), Machines::new("old", 3));
    let stopped = old.start(&[&url]);
    assert_eq!(write_and_count(&stopped, "old").await, "3");
    let forget = format!("forget {}", backup_job(&stopped[0].url, "create")["id"].as_str().unwrap());
    drop(stopped);

    let new = old.image("new", &[]);
    let moved = new.start(&[&url]);
    assert_eq!(write_and_count(&moved, "new").await, "6");
    backup_job(&moved[0].url, "create");
    let words: Vec<&str> = ["backup"].into_iter().chain(forget.split(' ')).collect();
    assert!(ctl(&moved[1].url, &words).unwrap_err().contains("confirm-original"));
    assert!(status(&moved[2])["warnings"].to_string().contains("may be a copy"));
    assert_eq!(ctl_text(&moved[0].url, &["confirm-original"]).unwrap().trim(), "confirmed");
    backup_job(&moved[1].url, &forget);
    assert_eq!(status(&moved[2])["warnings"], json!([]));
    drop(moved);

    let staging = new.image("staging", &[]);
    let renamed = staging.start(&[&url, "--cluster.name=staging"]);
    assert!(ctl(&renamed[0].url, &["backup", "create"]).unwrap_err().contains("may be a copy"));
}

#[test]
fn a_copy_with_unchanged_addresses_and_its_original_remove_no_backup_once_the_other_has_made_one() {
    let store = tempfile::tempdir().unwrap();
    let (url, prod) = (format!("--backup.url=file://{}", store.path().display()), Machines::new("prod", 1));
    let create = |node: &Node| backup_job(&node.url, "create")["id"].as_str().unwrap().to_owned();
    let forget = |node: &Node, id: &str| ctl(&node.url, &["backup", "forget", id, "--wait"]);
    let common = create(&prod.start(&[&url])[0]);
    // The two take turns on the same ports, which stands in for isolated networks.
    let mut isolated = prod.image("prod", &[]);
    isolated.ports.clone_from(&prod.ports);
    let original = prod.start(&[&url]);
    let of_original = create(&original[0]);
    assert_eq!(status(&original[0])["warnings"], json!([]), "a crash is no sign of a copy");
    drop(original);

    let (before, copy) = (files(store.path()), isolated.start(&[&url]));
    assert!(forget(&copy[0], &common).unwrap_err().contains(&format!("has made backup {of_original}")));
    assert_eq!(files(store.path()), before);
    let of_copy = create(&copy[0]);
    drop(copy);

    let original = prod.start(&[&url]);
    backup_job(&original[0].url, "verify");
    assert!(status(&original[0])["warnings"].to_string().contains(&format!("has made backup {of_copy}")));
    assert!(forget(&original[0], &common).unwrap_err().contains("confirm-original"));
    assert_eq!(ctl_text(&original[0].url, &["confirm-original"]).unwrap().trim(), "confirmed");
    forget(&original[0], &of_copy).unwrap();
    assert_eq!(status(&original[0])["warnings"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_copy_with_the_backup_flags_leaves_the_backups_of_its_original() {
    let store = tempfile::tempdir().unwrap();
    let (url, machine) = (format!("--backup.url=file://{}", store.path().display()), Machines::new("prod", 1));
    let flags = [url.as_str(), "--backup.interval=1s", "--backup.keep=1"];
    let stored = || -> BTreeSet<PathBuf> {
        files(store.path()).into_iter().filter(|path| path.parent().is_some_and(|folder| folder.ends_with("manifests"))).collect()
    };
    let original = machine.start(&flags);
    eventually("the original has a backup", || (!stored().is_empty()).then_some(()));
    drop(original);
    let before = stored();

    // In an isolated network, the copy can have the same address and names.
    let copy = machine.start(&[&flags[..], &["--cold.read-only"]].concat());
    eventually("the copy makes backups", || (stored().difference(&before).count() >= 3).then_some(()));
    assert!(stored().is_superset(&before));
    assert!(status(&copy[0])["warnings"].to_string().contains("no backup is removed"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_scrapes_and_notifies_only_after_it_is_resumed() {
    let (dir, target, receiver, machine) = (tempfile::tempdir().unwrap(), Peer::start(), Peer::start(), Machines::new("test", 1));
    drop(machine.start(&[]));
    create_clone(&machine, 0).unwrap();
    scrape::write(&dir, "rules.yml", "groups: [{name: g, interval: 1s, rules: [{alert: Always, expr: vector(1)}]}]");
    let alerting =
        format!("rule_files: [rules.yml]\nalerting: {{alertmanagers: [static_configs: [targets: ['127.0.0.1:{}']]]}}\n", receiver.port);
    let config = scrape::write(&dir, "prometheus.yml", &(alerting + &target.jobs(&["node"])));
    let clone = machine.start(&[&scrape::flag(&config)]);
    let (asked, began_ms) = (Caller::unpooled(&clone[0].url), now_ms());
    let has_fired = || async {
        let evaluations = asked.result(0, "count_over_time(ALERTS[1h])", now_ms().max(began_ms)).await;
        evaluations[0]["value"][1].as_str()?.parse::<u32>().ok().filter(|count| *count >= 4)
    };
    eventually_async("the alert has fired for several scrape intervals", has_fired).await;
    let requests = || [&target, &receiver].map(|peer| !peer.heads.lock().unwrap().is_empty());
    assert_eq!(requests(), [false, false]);

    assert_eq!(asked.succeed(Method::POST, "/cluster/clone/resume", "").await.data()["isChanged"], true);
    eventually("it scrapes and notifies", || (requests() == [true, true]).then_some(()));
}
