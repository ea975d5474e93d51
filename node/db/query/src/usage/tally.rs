//! Counts the facts of each workspace until they are sent.

use metric_usage::{BROAD_MAX, BYTES_MAX, Batch, Fact, Names};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::Notify;

/// The limit of all workspaces' facts on a node.
const NODE_BYTES_MAX: usize = 32 << 20;
/// The limit of the index of query texts on a node. A full index is emptied, which loses nothing.
const INDEX_BYTES_MAX: usize = 4 << 20;
const INDEX_ENTRY_BYTES: usize = 64;
/// The aggregations that are counted for one workspace.
const AGGREGATES_MAX: usize = 200;

/// The facts of all workspaces on this node.
#[derive(Debug, Default)]
pub struct Tracker {
    inner: Mutex<Inner>,
    clock_offset_ms: AtomicI64,
    news: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    tallies: BTreeMap<String, Tally>,
    bytes: usize,
    index_bytes: usize,
}

#[derive(Debug, Default)]
struct Tally {
    /// The position of each fact in `counts`.
    positions: BTreeMap<Fact, usize>,
    counts: Vec<u64>,
    /// The positions of the facts of a query, by the hash of its text and age classes.
    index: HashMap<u64, Box<[usize]>>,
    bytes: usize,
    broad: usize,
    aggregates: usize,
    /// Whether a fact other than an aggregation was added, or lost, since the last batch.
    has_news: bool,
    has_loss: bool,
}

impl Tracker {
    /// Sets how far cluster time is ahead of this node's clock. Asking for cluster time would be too slow for each query.
    pub fn set_clock_offset(&self, offset_ms: i64) {
        self.clock_offset_ms.store(offset_ms, Ordering::Relaxed);
    }

    pub(super) fn clock_offset_ms(&self) -> i64 {
        self.clock_offset_ms.load(Ordering::Relaxed)
    }

    /// Counts a query that was counted under `key` before. Returns `false` if the key is not known.
    pub(super) fn count_again(&self, workspace: &str, key: u64) -> bool {
        let mut inner = self.inner.lock();
        let Some(Tally { index, counts, .. }) = inner.tallies.get_mut(workspace) else { return false };
        index.get(&key).map(|positions| positions.iter().for_each(|position| counts[*position] += 1)).is_some()
    }

    /// Counts one read, and remembers its facts under `key`.
    pub(super) fn count(&self, workspace: &str, key: Option<u64>, facts: impl Iterator<Item = Fact>) {
        let mut inner = self.inner.lock();
        let Inner { tallies, bytes, index_bytes } = &mut *inner;
        if *index_bytes > INDEX_BYTES_MAX {
            tallies.values_mut().for_each(|tally| tally.index = HashMap::new());
            *index_bytes = 0;
        }
        let tally = tallies.entry(workspace.to_owned()).or_default();
        let had_news = tally.has_news;
        let positions: Box<[usize]> = facts.filter_map(|fact| tally.position(fact, bytes)).collect();
        if tally.has_news && !had_news {
            self.news.notify_one();
        }
        positions.iter().for_each(|position| tally.counts[*position] += 1);
        if let Some(key) = key.filter(|_| !tally.has_loss) {
            *index_bytes += INDEX_ENTRY_BYTES + size_of_val(&*positions);
            tally.index.insert(key, positions);
        }
    }

    /// Waits until a workspace that had no new fact gets one, or has got one since the last call.
    pub async fn news(&self) {
        self.news.notified().await;
    }

    /// Notes that facts of a workspace were lost.
    pub fn note_loss(&self, workspace: &str) {
        let mut inner = self.inner.lock();
        let tally = inner.tallies.entry(workspace.to_owned()).or_default();
        (tally.has_news, tally.has_loss) = (true, true);
    }

    /// Returns the workspaces that have facts, and for each whether some are new. All count as new while the node is short of room.
    #[must_use]
    pub fn workspaces(&self) -> Vec<(String, bool)> {
        let inner = self.inner.lock();
        inner.tallies.iter().map(|(id, tally)| (id.clone(), tally.has_news || inner.is_crowded())).collect()
    }

    /// Takes the counts of a workspace, if it has any, and returns whether a fact is new. With `forgets`, or when room is short, its facts
    /// will count as new again.
    #[must_use]
    pub fn take(&self, workspace: &str, forgets: bool) -> Option<(Batch, bool)> {
        let mut inner = self.inner.lock();
        let is_crowded = inner.is_crowded();
        let tally = inner.tallies.get_mut(workspace)?;
        let counted = tally.positions.iter().filter(|(_, position)| tally.counts[**position] > 0);
        let facts = counted.map(|(fact, position)| (fact.clone(), tally.counts[*position])).collect();
        let batch = Batch { facts, has_loss: tally.has_loss };
        tally.counts.fill(0);
        let has_news = std::mem::take(&mut tally.has_news);
        if forgets || is_crowded || tally.has_loss || tally.bytes > BYTES_MAX / 2 {
            let bytes = tally.bytes;
            inner.bytes -= bytes;
            inner.tallies.remove(workspace);
        }
        (batch != Batch::default()).then_some((batch, has_news))
    }
}

impl Inner {
    fn is_crowded(&self) -> bool {
        self.bytes > NODE_BYTES_MAX / 2
    }
}

impl Tally {
    /// Returns the position of a fact, and adds it first if it is new and there is room.
    fn position(&mut self, fact: Fact, node_bytes: &mut usize) -> Option<usize> {
        if let Some(position) = self.positions.get(&fact) {
            return Some(*position);
        }
        let (is_broad, is_aggregate) = (matches!(fact.names, Names::Broad(_)), matches!(fact.names, Names::Aggregate { .. }));
        if is_broad && self.broad >= BROAD_MAX && fact != Fact::other_broad() {
            return self.position(Fact::other_broad(), node_bytes);
        }
        if is_aggregate && self.aggregates >= AGGREGATES_MAX {
            return None;
        }
        let bytes = fact.bytes();
        self.has_news |= !is_aggregate;
        if self.bytes + bytes > BYTES_MAX || *node_bytes + bytes > NODE_BYTES_MAX {
            self.has_loss |= !is_aggregate;
            return None;
        }
        self.bytes += bytes;
        *node_bytes += bytes;
        self.broad += usize::from(is_broad);
        self.aggregates += usize::from(is_aggregate);
        self.positions.insert(fact, self.counts.len());
        self.counts.push(0);
        Some(self.counts.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metric_usage::Demand;

    fn fact(names: Names) -> Fact {
        Fact { names, demand: Demand::ALL }
    }

    #[test]
    fn a_fact_is_new_once_and_counted_each_time() {
        let (tracker, up) = (Tracker::default(), fact(Names::Exact("up".to_owned())));
        assert!(!tracker.count_again("w", 1));
        tracker.count("w", Some(1), [up.clone()].into_iter());
        assert!(tracker.count_again("w", 1) && !tracker.count_again("other", 1));
        assert_eq!(tracker.workspaces(), [("w".to_owned(), true)]);
        assert_eq!(tracker.take("w", false).unwrap().0.facts, [(up.clone(), 2)]);
        assert_eq!(tracker.take("w", false), None);
        tracker.count("w", Some(2), [up.clone()].into_iter());
        assert_eq!(tracker.workspaces(), [("w".to_owned(), false)]);
        assert_eq!(tracker.take("w", true).unwrap().0.facts, [(up, 1)]);
        assert!(tracker.workspaces().is_empty() && tracker.inner.lock().bytes == 0);
    }

    #[test]
    fn only_an_overflow_of_names_is_a_loss() {
        let tracker = Tracker::default();
        let flood = |names: fn(String) -> Names| {
            tracker.count("w", None, (0..20_000).map(|number| fact(names(number.to_string()))));
            tracker.take("w", true).unwrap().0
        };
        let broad = flood(Names::Broad);
        assert_eq!((broad.facts.len(), broad.has_loss), (BROAD_MAX + 1, false));
        assert!(broad.facts.contains(&(Fact::other_broad(), 20_000 - BROAD_MAX as u64)));
        let aggregates = flood(|expr| Names::Aggregate { metric: "up".to_owned(), expr });
        assert_eq!((aggregates.facts.len(), aggregates.has_loss), (AGGREGATES_MAX, false));
        let exact = flood(Names::Exact);
        assert!(exact.has_loss && serde_json::to_vec(&exact).unwrap().len() <= BYTES_MAX);
    }
}
