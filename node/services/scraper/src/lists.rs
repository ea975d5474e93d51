//! The lists that this node holds, and those that the other nodes have announced.

use crate::ScraperHandle;
use crate::list::{List, Shared, Version};
use model::StoreId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A watcher pauses for a millisecond for so many lists, and for at most [`PAUSE_MS_MAX`].
const LISTS_PER_PAUSE_MS: u64 = 4;
const PAUSE_MS_MAX: u64 = 250;

/// What one node tells all others whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) store: u64,
    /// Identifies the process, as in ping replies. A restart voids the announcement.
    pub(crate) process: u64,
    /// Orders the announcements of one process. It is 0 until the process has had something to announce.
    pub(crate) number: u64,
    /// Whether the node is stopping.
    pub(crate) is_leaving: bool,
    /// The version of the list of each workspace.
    pub(crate) versions: BTreeMap<String, Version>,
    /// For each workspace that the node leads, how many pools of the operator's file have problems. Zeros are left out.
    pub(crate) faulty_pools: BTreeMap<String, usize>,
    /// The workspaces whose spooled scrapes should be written before newer ones, each with the start of its outage.
    #[serde(default)]
    pub(crate) spooled_since_ms: BTreeMap<String, i64>,
    #[serde(default)]
    pub(crate) missing_routes: MissingRoutes,
    /// The workspaces whose fast jobs the node has slowed, each with the shortest interval that it uses.
    #[serde(default)]
    pub(crate) floors_ms: BTreeMap<String, i64>,
    /// The workspaces whose recent scrapes exceed the node's memory for them, each with some of the metrics that are left out.
    #[serde(default)]
    pub(crate) unbuffered: BTreeMap<String, Vec<String>>,
    /// The largest pools of each workspace whose samples wait for its ingestion rate.
    #[serde(default)]
    pub(crate) delayed_pools: BTreeMap<String, BTreeSet<String>>,
    /// Those of these workspaces whose targets on the node yield more than its part of that rate.
    #[serde(default)]
    pub(crate) over_rate: BTreeSet<String>,
}

/// The targets that a node cannot connect to, although another node can.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MissingRoutes {
    /// By their hashes.
    pub(crate) targets: Shared<BTreeSet<u64>>,
    /// Whether it probably reaches no other target either.
    pub(crate) affects_all: bool,
}

#[derive(Debug, Default)]
struct State {
    held: BTreeMap<String, Arc<List>>,
    own: Announcement,
    others: BTreeMap<StoreId, Arc<Announcement>>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Lists {
    state: Mutex<State>,
    changes: watch::Sender<()>,
}

/// Waits for changes of a list or an announcement.
///
/// Each watcher looks at all workspaces, and after an outage all of them change. Without a pause, the watchers would never rest.
pub(crate) struct ListWatcher<'a> {
    lists: &'a Lists,
    changes: watch::Receiver<()>,
    paused_until: Option<Instant>,
}

impl ListWatcher<'_> {
    /// Completes once for all changes since its last completion. Dropping the future loses none.
    pub(crate) async fn changed(&mut self) {
        if let Some(paused_until) = self.paused_until.filter(|until| Instant::now() < *until) {
            sleep_until(paused_until).await;
        }
        let _ = self.changes.changed().await;
        let pause_ms = (self.lists.state.lock().held.len() as u64 / LISTS_PER_PAUSE_MS).min(PAUSE_MS_MAX);
        self.paused_until = Some(Instant::now() + Duration::from_millis(pause_ms));
    }
}

impl Lists {
    pub(crate) fn watch(&self) -> ListWatcher<'_> {
        ListWatcher { lists: self, changes: self.changes.subscribe(), paused_until: None }
    }

    pub(crate) fn get(&self, workspace: &str) -> Option<Arc<List>> {
        self.state.lock().held.get(workspace).cloned()
    }

    /// The lists that have pools. The empty list of a workspace is kept only so that it supersedes older ones.
    pub(crate) fn with_pools(&self) -> BTreeMap<String, Arc<List>> {
        self.state.lock().held.iter().filter(|(_, list)| !list.pools.is_empty()).map(|(id, list)| (id.clone(), Arc::clone(list))).collect()
    }

    /// Holds `list` from now on, if it is newer than the current one.
    pub(crate) fn install(&self, workspace: &str, list: List) {
        self.change(|state| {
            let is_newer = state.held.get(workspace).is_none_or(|held| held.version < list.version);
            if is_newer {
                state.own.versions.insert(workspace.to_owned(), list.version);
                state.held.insert(workspace.to_owned(), Arc::new(list));
            }
            is_newer
        });
    }

    /// Drops the lists of deleted workspaces and the announcements of removed nodes.
    pub(crate) fn remove_deleted(&self, node: &ScraperHandle) {
        let meta = node.metadata.view().get();
        self.change(|state| {
            let before = state.held.len();
            state.held.retain(|workspace, list| is_of_current(node, workspace, list.version));
            state.own.versions.retain(|workspace, _| state.held.contains_key(workspace));
            state.others.retain(|store, _| !meta.removed_stores.contains_key(&store.0));
            state.held.len() < before
        });
    }

    pub(crate) fn set_faulty_pools(&self, workspace: &str, count: usize) {
        crate::metrics::scrapes::set_faulty_pools(workspace, count);
        self.change(|state| {
            let faulty = &mut state.own.faulty_pools;
            let before = if count > 0 { faulty.insert(workspace.to_owned(), count) } else { faulty.remove(workspace) };
            before.unwrap_or(0) != count
        });
    }

    pub(crate) fn set_spooled_since(&self, workspace: &str, since_ms: Option<i64>) {
        self.change(|state| {
            let spooled = &mut state.own.spooled_since_ms;
            let before = spooled.remove(workspace);
            spooled.extend(since_ms.map(|since_ms| (workspace.to_owned(), since_ms)));
            before != since_ms
        });
    }

    pub(crate) fn set_floors(&self, floors_ms: BTreeMap<String, i64>) {
        self.change(|state| std::mem::replace(&mut state.own.floors_ms, floors_ms) != state.own.floors_ms);
    }

    pub(crate) fn set_unbuffered(&self, metrics: BTreeMap<String, Vec<String>>) {
        self.change(|state| std::mem::replace(&mut state.own.unbuffered, metrics) != state.own.unbuffered);
    }

    pub(crate) fn set_delayed_pools(&self, pools: BTreeMap<String, BTreeSet<String>>, over_rate: BTreeSet<String>) {
        self.change(|state| std::mem::replace(&mut state.own.delayed_pools, pools) != state.own.delayed_pools);
        self.change(|state| std::mem::replace(&mut state.own.over_rate, over_rate) != state.own.over_rate);
    }

    /// Whether some node scrapes more for a workspace than its ingestion rate can take.
    pub(crate) fn is_over_rate(&self, node: &ScraperHandle, workspace: &str) -> bool {
        let is_own = self.state.lock().own.over_rate.contains(workspace);
        is_own || self.reachable(node).iter().any(|other| other.over_rate.contains(workspace))
    }

    pub(crate) fn spooled_since_ms(&self, workspace: &str) -> Option<i64> {
        self.state.lock().own.spooled_since_ms.get(workspace).copied()
    }

    pub(crate) fn missing_routes(&self) -> MissingRoutes {
        self.state.lock().own.missing_routes.clone()
    }

    pub(crate) fn edit_missing_routes(&self, edit: impl FnOnce(&mut MissingRoutes)) {
        self.change(|state| {
            let before = state.own.missing_routes.clone();
            edit(&mut state.own.missing_routes);
            state.own.missing_routes != before
        });
    }

    pub(crate) fn leave(&self) {
        self.change(|state| !std::mem::replace(&mut state.own.is_leaving, true));
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.state.lock().own.is_leaving
    }

    /// Runs `change`, which returns whether this node has something new to announce.
    fn change(&self, change: impl FnOnce(&mut State) -> bool) {
        let mut state = self.state.lock();
        if change(&mut state) {
            state.own.number += 1;
            self.changes.send_replace(());
        }
    }

    pub(crate) fn announcement(&self, node: &ScraperHandle) -> Announcement {
        Announcement { store: node.local.store_id().0, process: node.local.started(), ..self.state.lock().own.clone() }
    }

    /// Records the announcement of another node, unless a later one has overtaken it.
    pub(crate) fn receive(&self, announcement: Announcement) {
        let (store, mut state) = (StoreId(announcement.store), self.state.lock());
        if state.others.get(&store).is_none_or(|known| known.process != announcement.process || known.number < announcement.number) {
            state.others.insert(store, Arc::new(announcement));
            self.changes.send_replace(());
        }
    }

    /// The announcements of the other nodes, including those of processes that have ended.
    pub(crate) fn announced(&self) -> Vec<Arc<Announcement>> {
        self.state.lock().others.values().cloned().collect()
    }

    /// The announcements of the other processes that answer pings.
    pub(crate) fn reachable(&self, node: &ScraperHandle) -> Vec<Arc<Announcement>> {
        let (mut all, processes) = (self.announced(), node.peers.health().process_starts());
        all.retain(|other| {
            processes.get(&StoreId(other.store)) == Some(&other.process) && node.peers.health().may_keep_targets(StoreId(other.store))
        });
        all
    }
}

/// Whether a list belongs to the workspace that has this ID now.
pub(crate) fn is_of_current(node: &ScraperHandle, workspace: &str, version: Version) -> bool {
    node.metadata.view().workspace(workspace).is_some_and(|current| current.record.created_ms == version.created_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_a_deposed_leader_does_not_replace_a_newer_one() {
        let lists = Lists::default();
        for (term, sequence) in [(1, 1), (2, 1), (1, 9)] {
            lists.install("w", List { version: Version { created_ms: 5, term, sequence }, ..List::default() });
        }
        assert_eq!(lists.get("w").unwrap().version, Version { created_ms: 5, term: 2, sequence: 1 });
        assert_eq!(lists.state.lock().own.number, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_of_many_lists_wakes_seldom_and_misses_no_change() {
        for (count, wakes_max, delay_max_ms) in [(1, 1000, 0), (1000, 6, 250), (100_000, 6, 250)] {
            let lists = Lists::default();
            (0..count).for_each(|number| lists.install(&number.to_string(), List::default()));
            let (mut watcher, mut wakes) = (lists.watch(), 0);
            let change = async {
                for since_ms in 1..=1000 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    lists.set_spooled_since("0", Some(since_ms));
                }
                Instant::now()
            };
            let follow = async {
                while lists.spooled_since_ms("0") != Some(1000) {
                    watcher.changed().await;
                    wakes += 1;
                }
            };
            let (changed_at, ()) = tokio::join!(change, follow);
            assert!(wakes <= wakes_max && changed_at.elapsed().as_millis() <= delay_max_ms, "{count}: {wakes} {:?}", changed_at.elapsed());
        }
    }

    #[test]
    fn a_late_announcement_is_ignored_and_that_of_a_new_process_is_not() {
        let lists = Lists::default();
        let receive = |process, number| {
            lists.receive(Announcement { store: 2, process, number, ..Announcement::default() });
            lists.announced()[0].number
        };
        assert_eq!([receive(7, 5), receive(7, 4), receive(8, 1)], [5, 5, 1]);
    }
}
