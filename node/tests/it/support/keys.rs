//! Workspaces with encryption keys, and the disks that hold them.

use super::{Caller, Up, eventually_async, series};
use cluster::identity::Identity;
use cluster::view::MetaView;
use meta::MetaState;
use model::{ReplicaId, ShardId, StoreId};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use storage::keys::NodeKeys;
use storage::meta_machine::MetaMachine;
use tsdb::db::{Db, DbOptions};
use tsdb::store::FaultPlan;

/// A key of the cluster's own account: Vault's, where there is one.
pub(crate) const VAULT_KEY: &str = "arn:aws:kms:us-east-1:000000000000:key/metrics";

pub(crate) fn start(nodes: u16, dir: &tempfile::TempDir, flags: &[String]) -> (Up, Caller) {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let up = Up::ready(nodes, dir, &flags);
    let caller = Caller::new(&up);
    (up, caller)
}

pub(crate) async fn create(caller: &Caller, arn: Option<&str>) -> (StatusCode, Value) {
    let body = arn.map_or_else(|| json!({}), |arn| json!({"kmsKeyArn": arn}));
    let answer = caller.client.post(format!("{}/workspaces", caller.urls[0])).json(&body).send().await.unwrap();
    (answer.status(), answer.json().await.unwrap())
}

/// Writes one sample of `m{i=…}` into a workspace, as soon as it takes any.
pub(crate) async fn write(caller: &Caller, workspace: &str, i: u32, t: i64) {
    let path = format!("/workspaces/{workspace}/api/v1/remote_write");
    let one = || vec![series(&[("__name__", "m"), ("i", &i.to_string())], &[(t, 1.0)])];
    eventually_async(&path, || async { (caller.write(0, &path, one()).await.0 == StatusCode::NO_CONTENT).then_some(()) }).await;
}

/// Number of series of `m` in a workspace, or why it does not answer.
pub(crate) async fn count(caller: &Caller, node: usize, workspace: &str, t: i64) -> Result<String, StatusCode> {
    let time = (t / 1000).to_string();
    let path = format!("/workspaces/{workspace}/api/v1/query");
    let (status, body) = caller.get(node, &path, &[("query", "count(last_over_time(m[10m]))"), ("time", &time)]).await;
    if status == StatusCode::OK { Ok(body["data"]["result"][0]["value"][1].as_str().unwrap_or("0").to_owned()) } else { Err(status) }
}

pub(crate) async fn eventually_counts(caller: &Caller, workspace: &str, t: i64, wanted: &str) {
    for node in 0..caller.urls.len() {
        let is_counted = || async { (count(caller, node, workspace, t).await.as_deref() == Ok(wanted)).then_some(()) };
        eventually_async(&format!("node {node} counts {wanted}"), is_counted).await;
    }
}

/// What whoever has a node's directory and the key file can open.
pub(crate) struct Opened {
    pub(crate) db: Db,
    pub(crate) keys: NodeKeys,
    pub(crate) store: StoreId,
    pub(crate) meta: Arc<MetaState>,
}

pub(crate) fn open(node: &Path, key_file: &Path) -> Opened {
    let store = StoreId(Identity::open(node).unwrap().membership.unwrap().store_id);
    let keys = NodeKeys::open(node, Some(key_file), store).unwrap();
    let options = DbOptions { path: node.join("chunkdb"), memory_bytes: 16 << 20, seal: keys.seal.clone(), faults: FaultPlan::default() };
    let (db, view) = (Db::open(options).unwrap(), MetaView::default());
    MetaMachine::open(db.open_shard(ShardId::META, ReplicaId(store.0)).unwrap(), view.clone()).unwrap();
    Opened { db, keys, store, meta: view.get() }
}
