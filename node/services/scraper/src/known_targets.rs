//! The targets that were recently listed, also before a restart. Only hashes of their `job` and `instance` are kept.

use crate::ScraperHandle;
use crate::list::{List, Version};
use base::task::blocking;
use db_client::{read_json, replace_json};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const FILE: &str = "scrape-targets.json";
/// The least time between two writes of the file.
const PAUSE: Duration = Duration::from_secs(5);
/// The running time for which a target is remembered after it has left. It outlasts every wait for its samples.
const REMEMBERED: Duration = Duration::from_secs(900);
/// The most targets of a workspace that are remembered after they have left.
const GONE_MAX: usize = 100_000;

/// The content of the file: the keys of the scopes, by workspace.
type Stored = BTreeMap<String, BTreeSet<u64>>;

/// By workspace and key, since when each target is gone, if it is.
#[derive(Debug, Default)]
pub(crate) struct KnownTargets(Mutex<BTreeMap<String, BTreeMap<u64, Option<Instant>>>>);

fn keys(list: &List) -> BTreeSet<u64> {
    list.pools.values().flat_map(|pool| pool.entries()).map(|entry| entry.scope_key()).collect()
}

impl KnownTargets {
    pub(crate) fn of(&self, workspace: &str) -> BTreeSet<u64> {
        self.0.lock().get(workspace).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Returns the known targets that the current list lacks.
    pub(crate) fn gone(&self, node: &ScraperHandle, workspace: &str) -> BTreeSet<u64> {
        let listed = node.lists.get(workspace).map(|list| keys(&list)).unwrap_or_default();
        &self.of(workspace) - &listed
    }

    /// Returns all that it knows afterwards, and whether some of those are gone.
    fn update(&self, listed: Stored, now: Instant) -> (Stored, bool) {
        let mut all = self.0.lock();
        for gone_at in all.values_mut().flat_map(BTreeMap::values_mut) {
            gone_at.get_or_insert(now);
        }
        for (workspace, keys) in listed {
            all.entry(workspace).or_default().extend(keys.into_iter().map(|key| (key, None)));
        }
        let mut has_gone = false;
        all.retain(|_, known| {
            let mut gone = 0;
            known.retain(|_, gone_at| {
                gone += usize::from(gone_at.is_some());
                gone_at.is_none_or(|at| now < at + REMEMBERED && gone <= GONE_MAX)
            });
            has_gone |= gone > 0;
            !known.is_empty()
        });
        (all.iter().map(|(workspace, known)| (workspace.clone(), known.keys().copied().collect())).collect(), has_gone)
    }
}

/// Follows the lists. Runs until dropped.
pub(crate) async fn run(node: Arc<ScraperHandle>) {
    let data = node.local.config().node.data.clone();
    let mut stored: Stored = blocking(move || read_json(&data, FILE).ok()?).await.ok().flatten().unwrap_or_default();
    node.known_targets.update(stored.clone(), Instant::now());
    let (mut changes, mut seen) = (node.lists.watch(), None);
    let mut has_gone = false;
    loop {
        let lists = node.lists.with_pools();
        let versions: Vec<Version> = lists.values().map(|list| list.version).collect();
        if seen.replace(versions) != seen || has_gone {
            let (own, now) = (Arc::clone(&node), Instant::now());
            let update = move || {
                let (all, has_gone) = own.known_targets.update(lists.iter().map(|(id, list)| (id.clone(), keys(list))).collect(), now);
                if all != stored
                    && let Err(error) = replace_json(&own.local.config().node.data, FILE, &all)
                {
                    tracing::debug!(%error, "cannot store the known targets");
                }
                (all, has_gone)
            };
            (stored, has_gone) = blocking(update).await.unwrap_or_default();
            sleep(if stored.is_empty() { Duration::ZERO } else { PAUSE }).await;
        }
        let _ = timeout(REMEMBERED, changes.changed()).await;
    }
}
