//! The state of a cluster: its feature level, its replicas and its shards.

use super::{Caller, Up, ctl, eventually, eventually_async, now_ms};
use cluster::peers::{Peers, header, request};
use proto::node::BudgetsRequest;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tsdb::shard::BudgetUse;

/// Waits until the cluster does what the newest binary can.
pub(crate) fn wait_level(caller: &Caller) {
    let is_raised = |url: &String| ctl(url, &["status"]).is_ok_and(|status| status["level"] == meta::LEVEL);
    eventually("the feature level is raised", || caller.urls.iter().all(is_raised).then_some(()));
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

/// Ids of the replicas on a store.
pub(crate) fn replicas(url: &str, store: u64) -> BTreeSet<u64> {
    let shards = ctl(url, &["shards"]).unwrap();
    let all = shards.as_array().unwrap().iter().flat_map(|shard| shard["replicas"].as_array().unwrap().clone());
    all.filter(|replica: &Value| replica["store"] == store).map(|replica| replica["replica"].as_u64().unwrap()).collect()
}

/// Changes the number of shards and waits until the new one holds; answers its first millisecond.
pub(crate) fn scale(url: &str, shards: usize) -> i64 {
    let decided = eventually("the change is decided", || {
        let workspaces = ctl(url, &["workspaces"]).ok()?;
        let default = workspaces.as_array()?.iter().find(|workspace| workspace["id"] == "default")?.clone();
        if !default["pending"].is_null() {
            return None;
        }
        if default["shards"] != shards {
            // Refused while the one before is too recent; aborted, and to be asked for again, if a shard does not take its fence in time.
            let _ = ctl(url, &["scale", "default", "--shards", &shards.to_string()]);
            return None;
        }
        Some(default)
    });
    let from_ms = decided["generations"].as_array().unwrap().last().unwrap()["from_ms"].as_i64().unwrap();
    eventually("it holds", || (now_ms() > from_ms + 3000).then_some(()));
    from_ms
}

/// Shards of `default` that have a share of the limit of series, as their leaders tell.
pub(crate) async fn shards_with_share(up: &Up) -> usize {
    let timeout = Duration::from_secs(5);
    let mut count = 0;
    for node in 0..up.nodes {
        let mut client = Peers::default().client(&format!("127.0.0.1:{}", up.port + 2 * node + 1)).unwrap();
        let asked =
            BudgetsRequest { header: Some(header("", 0, timeout)), workspaces: vec!["default".to_owned()], ..BudgetsRequest::default() };
        let Ok(told) = client.budgets(request(asked, timeout)).await else { continue };
        let uses = told.into_inner().shards.into_iter().map(|shard| BudgetUse::decode(&shard.used).unwrap());
        count += uses.filter(|of| of.budgets.series.is_some()).count();
    }
    count
}

/// Waits until all nodes have applied the same entry of a shard. Checks that their digests are equal, and returns the digest.
pub(crate) async fn agreed_digest(caller: &Caller, shard: impl std::fmt::Display) -> Value {
    let path = format!("/cluster/shards/{shard}/digest");
    let at_same_entry = || async {
        let told = futures::future::join_all((0..caller.urls.len()).map(|node| caller.get(node, &path, &[]))).await;
        let told: Vec<Value> = told.into_iter().map(|(_, body)| body["data"].clone()).collect();
        told.iter().all(|one| one["applied"].is_u64() && one["applied"] == told[0]["applied"]).then_some(told)
    };
    let told = eventually_async("the replicas have applied the same entry", at_same_entry).await;
    assert!(told.iter().all(|one| !one["digest"].is_null() && one["digest"] == told[0]["digest"]), "{path}: {told:?}");
    told[0]["digest"].clone()
}
