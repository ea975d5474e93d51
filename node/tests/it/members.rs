//! Adds nodes to a cluster, and reads its membership with `flotilla ctl`.

use crate::cluster::Caller;
use crate::launcher::Node;
use crate::local::{eventually, free_ports};
use serde_json::Value;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// A node beside those of `Up`, killed at the end of the test.
pub(crate) struct Joined(Node);

impl Joined {
    pub(crate) fn start(name: &str, dir: &tempfile::TempDir, first_rpc: u16) -> Self {
        Self::start_on(free_ports(2), name, dir, first_rpc)
    }

    /// Starts on two ports from `port` on, on what is in the folder of that name.
    pub(crate) fn start_on(port: u16, name: &str, dir: &tempfile::TempDir, first_rpc: u16) -> Self {
        Self::start_with(port, name, dir, first_rpc, &[])
    }

    /// The same with flags.
    pub(crate) fn start_with(port: u16, name: &str, dir: &tempfile::TempDir, first_rpc: u16, flags: &[&str]) -> Self {
        let data: PathBuf = dir.path().join(name);
        std::fs::create_dir_all(&data).unwrap();
        let initial = format!("--initial-nodes=127.0.0.1:{first_rpc}");
        let common = ["--node-name", name, &initial, "--cluster.replace-after=4s", "--log.level=error"];
        Self(Node::start(&data, port, &[&common, flags].concat()))
    }

    /// Starts it again if it has ended, as a supervisor does: a node whose disk is not as it was ends where no other one answers it at once.
    pub(crate) fn keep_up(&mut self, start: impl FnOnce() -> Self) {
        if self.has_ended() {
            *self = start();
        }
    }
}

impl Deref for Joined {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.0
    }
}

impl DerefMut for Joined {
    fn deref_mut(&mut self) -> &mut Node {
        &mut self.0
    }
}

/// Runs `flotilla ctl` and gives what it prints.
pub(crate) fn ctl(url: &str, args: &[&str]) -> Result<Value, String> {
    let out = Command::new(env!("CARGO_BIN_EXE_flotilla")).args(["ctl", "--json", "--url", url]).args(args).output().unwrap();
    if out.status.success() { Ok(serde_json::from_slice(&out.stdout).unwrap()) } else { Err(String::from_utf8(out.stderr).unwrap()) }
}

/// Stores that hold a voting replica of each group, or none while changes are under way.
fn placed(url: &str) -> Option<Vec<Vec<u64>>> {
    let shards = ctl(url, &["shards"]).ok()?;
    let settled = |shard: &&Value| shard["change"].is_null() && shard["replicas"].as_array().unwrap().iter().all(|r| r["role"] == "voter");
    let stores = |shard: &Value| {
        let mut stores: Vec<u64> = shard["replicas"].as_array().unwrap().iter().map(|r| r["store"].as_u64().unwrap()).collect();
        stores.sort_unstable();
        stores
    };
    let shards = shards.as_array().unwrap();
    shards.iter().all(|shard| settled(&shard)).then(|| shards.iter().map(stores).collect())
}

pub(crate) fn wait_placed(url: &str, stores: &[u64]) {
    let mut stores = stores.to_vec();
    stores.sort_unstable();
    eventually(&format!("all groups on {stores:?}"), || placed(url).filter(|placed| placed.iter().all(|s| *s == stores)));
}

pub(crate) fn id_of(url: &str, name: &str) -> u64 {
    eventually(&format!("{name} is known"), || {
        let nodes = ctl(url, &["nodes"]).ok()?;
        nodes.as_array()?.iter().find(|node| node["name"] == name)?["id"].as_u64()
    })
}

pub(crate) fn caller(urls: &[&str]) -> Caller {
    let client = crate::http::builder().timeout(Duration::from_secs(30)).build().unwrap();
    Caller { client, urls: urls.iter().map(|url| (*url).to_owned()).collect() }
}
