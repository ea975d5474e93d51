//! Finds the settings in which nodes differ.
//!
//! Each node hashes its settings with a key of the cluster, and sends one digest of the hashes in its ping replies. A node fetches the
//! hashes of another only if their digests differ. Nodes that send no digest, and settings that a node does not know, are not compared.

use crate::ClusterHandle;
use crate::metrics::{SETTING_DIFFERS, SETTING_DIFFERS_HELP};
use crate::peers::{header, request};
use base::config::settings::SETTINGS;
use base::config::{Fingerprints, Setting};
use futures::future::{BoxFuture, join_all};
use meta::MetaState;
use metrics_exporter_prometheus::PrometheusBuilder;
use model::{StoreId, WorkspaceId};
use parking_lot::RwLock;
use proto::node::{SettingsReply, SettingsRequest};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// What the files of some settings hold, by the key of the setting.
pub type FileContents = BTreeMap<&'static str, String>;

/// The hashes of this node, and of the nodes whose digest differs from it.
#[derive(Debug, Default)]
pub struct SettingHashes {
    own: RwLock<Option<OwnHashes>>,
    fetched: RwLock<BTreeMap<StoreId, Arc<Fingerprints>>>,
}

#[derive(Debug)]
struct OwnHashes {
    key: u64,
    contents: FileContents,
    settings: NodeSettings,
}

/// The settings of one node.
#[derive(Clone, Debug)]
struct NodeSettings {
    fingerprints: Arc<Fingerprints>,
    /// When they came into effect.
    changed_ms: i64,
}

/// A setting that has several values in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingDifference {
    /// The setting.
    pub setting: &'static Setting,
    /// The stores that have each value. The most common value is first, and of two such values the one that has been in effect longer.
    pub groups: Vec<Vec<u64>>,
    /// How many stores have the value of the node that has started or reloaded last. It grows during a rolling change.
    pub changed_count: usize,
}

impl SettingHashes {
    /// Returns the digest for ping replies, or 0 if there is none yet.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.settings().map_or(0, |own| own.fingerprints.digest)
    }

    /// Returns when this node's settings came into effect.
    #[must_use]
    pub fn changed_ms(&self) -> i64 {
        self.settings().map_or(0, |own| own.changed_ms)
    }

    /// Answers the request of another node.
    #[must_use]
    pub fn reply(&self) -> SettingsReply {
        let Fingerprints { key_check, digest, hashes } =
            self.settings().map(|own| Arc::unwrap_or_clone(own.fingerprints)).unwrap_or_default();
        SettingsReply { key_check, digest, hashes: hashes.into_iter().collect() }
    }

    fn settings(&self) -> Option<NodeSettings> {
        self.own.read().as_ref().map(|own| own.settings.clone())
    }
}

/// Hashes this node's settings again if their key or `contents` has changed.
///
/// The key is the placement key of the workspace `system`, which every member knows, even one without the key file, and no API shows.
pub fn publish(node: &ClusterHandle, meta: &MetaState, contents: FileContents) {
    let Some(key) = meta.workspaces.get(WorkspaceId::SYSTEM).map(|system| system.placement_key) else { return };
    let mut own = node.setting_hashes().own.write();
    if own.as_ref().is_none_or(|own| own.key != key || own.contents != contents) {
        let fingerprints = Arc::new(node.config().shared.fingerprints(&key.to_le_bytes(), &contents));
        *own = Some(OwnHashes { key, contents, settings: NodeSettings { fingerprints, changed_ms: node.clock().now_ms() } });
    }
}

/// Returns the digest that a reachable store has reported.
fn reported_digest(node: &ClusterHandle, store: StoreId) -> Option<u64> {
    node.health()
        .conditions(store)
        .map(|conditions| conditions.settings_digest)
        .filter(|digest| *digest != 0 && node.health().is_reachable(store))
}

/// Fetches the hashes that are missing or outdated, and forgets those that are no longer needed.
pub fn fetch(node: &ClusterHandle) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let hashes = node.setting_hashes();
        let own = hashes.digest();
        let mut wanted = node.others();
        wanted.retain(|store, _| reported_digest(node, *store).is_some_and(|digest| own != 0 && digest != own));
        hashes.fetched.write().retain(|store, known| wanted.contains_key(store) && reported_digest(node, *store) == Some(known.digest));
        wanted.retain(|store, _| !hashes.fetched.read().contains_key(store));
        join_all(wanted.iter().map(|(store, address)| fetch_from(node, *store, address))).await;
    })
}

async fn fetch_from(node: &ClusterHandle, store: StoreId, address: &str) -> Option<()> {
    let message = SettingsRequest { header: Some(header(&node.cluster_id(), node.store_id().0, FETCH_TIMEOUT)) };
    let mut client = node.peers().client(address).ok()?;
    let reply = tokio::time::timeout(FETCH_TIMEOUT, client.settings(request(message, FETCH_TIMEOUT))).await.ok()?.ok()?.into_inner();
    let fingerprints = Fingerprints { key_check: reply.key_check, digest: reply.digest, hashes: reply.hashes.into_iter().collect() };
    node.setting_hashes().fetched.write().insert(store, Arc::new(fingerprints));
    Some(())
}

/// Returns the settings in which this node and the reachable ones differ.
#[must_use]
pub fn differences(node: &ClusterHandle, meta: &MetaState) -> Vec<SettingDifference> {
    let fetched = node.setting_hashes().fetched.read().clone();
    let Some(own) = node.setting_hashes().settings().filter(|_| !fetched.is_empty()) else { return Vec::new() };
    let of_peer = |store: StoreId| {
        let digest = reported_digest(node, store)?;
        let known = fetched.get(&store).into_iter().chain([&own.fingerprints]).find(|known| known.digest == digest)?;
        let changed_ms = node.health().conditions(store)?.settings_changed_ms;
        (known.key_check == own.fingerprints.key_check).then(|| NodeSettings { fingerprints: Arc::clone(known), changed_ms })
    };
    let mut all: BTreeMap<u64, NodeSettings> = meta.stores.keys().filter_map(|store| Some((*store, of_peer(StoreId(*store))?))).collect();
    all.insert(node.store_id().0, own.clone());
    compare(&all)
}

fn compare(all: &BTreeMap<u64, NodeSettings>) -> Vec<SettingDifference> {
    let difference = |setting: &'static Setting| {
        let mut by_hash: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (store, settings) in all {
            if let Some(hash) = settings.fingerprints.hashes.get(setting.key) {
                by_hash.entry(*hash).or_default().push(*store);
            }
        }
        let last_change = |group: &[u64]| group.iter().map(|store| (all[store].changed_ms, *store)).max();
        let mut groups: Vec<Vec<u64>> = by_hash.into_values().collect();
        groups.sort_by_key(|group| (Reverse(group.len()), last_change(group)));
        let changed_count = groups.iter().max_by_key(|group| last_change(group))?.len();
        (groups.len() > 1).then_some(SettingDifference { setting, groups, changed_count })
    };
    SETTINGS.iter().copied().filter_map(difference).collect()
}

/// Renders the gauge of differences on demand, so that one that has ended leaves no series.
pub(crate) fn exposition(node: &ClusterHandle) -> String {
    let meta = node.meta().get();
    let found = differences(node, &meta);
    if found.is_empty() {
        return String::new();
    }
    let formatter = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&formatter, || {
        metrics::describe_gauge!(SETTING_DIFFERS, SETTING_DIFFERS_HELP);
        for SettingDifference { setting, groups, .. } in found {
            for store in groups.iter().skip(1).flatten().filter_map(|store| meta.stores.get(store)) {
                let name = store.report.name.clone();
                metrics::gauge!(SETTING_DIFFERS, "agreement" => setting.agreement.name(), "node_name" => name, "setting" => setting.key)
                    .set(1.0);
            }
        }
    });
    formatter.handle().render()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "backup.url";

    fn settings(hash: Option<u64>, changed_ms: i64) -> NodeSettings {
        let hashes =
            hash.map(|hash| (KEY.to_owned(), hash)).into_iter().chain([("of.a_newer_version".to_owned(), changed_ms.unsigned_abs())]);
        NodeSettings { fingerprints: Arc::new(Fingerprints { hashes: hashes.collect(), ..Fingerprints::default() }), changed_ms }
    }

    /// Each of four nodes has one of three values, or does not know the setting.
    #[test]
    fn two_nodes_are_in_one_group_exactly_if_their_values_are_equal() {
        for case in 0..256u64 {
            let value = |store: u64| Some((case >> (2 * store)) & 3).filter(|value| *value > 0);
            let found = compare(&(0..4).map(|store| (store, settings(value(store), store.cast_signed()))).collect());
            let known: Vec<u64> = (0..4).filter(|store| value(*store).is_some()).collect();
            assert_eq!(found.len(), usize::from(known.iter().any(|store| value(*store) != value(known[0]))), "{case}");
            for SettingDifference { setting, groups, .. } in found {
                assert_eq!((setting.key, groups.concat().len()), (KEY, known.len()));
                assert!(groups.is_sorted_by_key(|group| Reverse(group.len())));
                for group in &groups {
                    assert_eq!(*group, Vec::from_iter(known.iter().copied().filter(|store| value(*store) == value(group[0]))));
                }
            }
        }
    }

    #[test]
    fn a_rolling_change_counts_the_nodes_that_have_the_new_value() {
        let mut all: BTreeMap<u64, NodeSettings> = (1..=4).map(|store| (store, settings(Some(7), 0))).collect();
        let mut progress = Vec::new();
        for store in 1..=4 {
            all.insert(store, settings(Some(3), store.cast_signed()));
            progress.extend(compare(&all).into_iter().map(|difference| (difference.changed_count, difference.groups[1].clone())));
        }
        assert_eq!(progress, [(1, vec![1]), (2, vec![1, 2]), (3, vec![4])]);
    }
}
