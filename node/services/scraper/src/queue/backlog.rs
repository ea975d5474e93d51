//! The order and the memory limit of waiting batches.

use std::collections::{BTreeMap, HashSet, VecDeque};

/// The most batches that are written at once, for one workspace.
const ROUND_BATCHES_MAX: usize = 1024;

/// A batch in the queue.
#[derive(Debug)]
pub(super) struct Waiting<T> {
    pub(super) target: u64,
    pub(super) bytes: usize,
    pub(super) value: T,
}

#[derive(Debug)]
struct OfWorkspace<T> {
    /// The oldest first.
    waiting: VecDeque<Waiting<T>>,
    /// Of the waiting batches and of those that are being written.
    bytes: usize,
    /// The largest batch since the queue was empty. It is not charged, so that a target that is larger than the pool can be scraped.
    largest: usize,
}

impl<T> OfWorkspace<T> {
    fn charge(&self) -> usize {
        self.bytes.saturating_sub(self.largest)
    }
}

/// The batches of all workspaces. A workspace is listed for as long as its writer runs.
#[derive(Debug)]
pub(super) struct Backlog<T> {
    bytes_max: usize,
    workspaces: BTreeMap<String, OfWorkspace<T>>,
}

impl<T> Backlog<T> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, workspaces: BTreeMap::new() }
    }

    /// Returns whether the workspace needs a writer. [`Self::evict`] must follow.
    pub(super) fn push(&mut self, workspace: &str, batch: Waiting<T>) -> bool {
        let is_new = !self.workspaces.contains_key(workspace);
        let own =
            self.workspaces.entry(workspace.to_owned()).or_insert_with(|| OfWorkspace { waiting: VecDeque::new(), bytes: 0, largest: 0 });
        (own.bytes, own.largest) = (own.bytes + batch.bytes, own.largest.max(batch.bytes));
        own.waiting.push_back(batch);
        is_new
    }

    /// If the pool is overfull, removes the oldest batch of the workspace that holds the most. One within an equal share loses nothing.
    pub(super) fn evict(&mut self) -> Option<(String, T)> {
        if self.workspaces.values().map(OfWorkspace::charge).sum::<usize>() <= self.bytes_max {
            return None;
        }
        let share = self.bytes_max / self.workspaces.len();
        let over = self.workspaces.iter_mut().filter(|(_, own)| own.charge() > share && !own.waiting.is_empty());
        let (workspace, own) = over.max_by_key(|(_, own)| own.charge())?;
        let oldest = own.waiting.pop_front()?;
        own.bytes -= oldest.bytes;
        Some((workspace.clone(), oldest.value))
    }

    /// Takes the oldest batch of each target, up to half of the workspace's share. Also returns whether batches are left.
    pub(super) fn take(&mut self, workspace: &str) -> (Vec<Waiting<T>>, bool) {
        let mut room = self.bytes_max / self.workspaces.len().max(1) / 2;
        let Some(own) = self.workspaces.get_mut(workspace) else { return (Vec::new(), false) };
        let (mut round, mut targets, mut later) = (Vec::new(), HashSet::new(), Vec::new());
        while round.len() < ROUND_BATCHES_MAX && (room > 0 || round.is_empty()) {
            let Some(batch) = own.waiting.pop_front() else { break };
            if targets.insert(batch.target) {
                // The first batch is free, so that a huge one that is refused again and again holds back no other target.
                room = room.saturating_sub(if round.is_empty() { 0 } else { batch.bytes });
                round.push(batch);
            } else {
                later.push(batch);
            }
        }
        later.into_iter().rev().for_each(|batch| own.waiting.push_front(batch));
        (round, !own.waiting.is_empty())
    }

    /// Takes all batches of a workspace, as one round.
    pub(super) fn take_all(&mut self, workspace: &str) -> Vec<Waiting<T>> {
        self.workspaces.get_mut(workspace).map(|own| own.waiting.drain(..).collect()).unwrap_or_default()
    }

    /// Whether a workspace holds half of its share.
    pub(super) fn is_half_full(&self, workspace: &str) -> bool {
        self.workspaces.get(workspace).is_some_and(|own| own.charge() > self.bytes_max / self.workspaces.len() / 2)
    }

    /// Ends a round that had `bytes`, and puts back the batches to repeat. Returns whether the writer must go on.
    pub(super) fn finish(&mut self, workspace: &str, bytes: usize, again: Vec<Waiting<T>>) -> bool {
        let Some(own) = self.workspaces.get_mut(workspace) else { return false };
        own.bytes -= bytes - again.iter().map(|batch| batch.bytes).sum::<usize>();
        again.into_iter().rev().for_each(|batch| own.waiting.push_front(batch));
        let has_work = !own.waiting.is_empty();
        if !has_work {
            self.workspaces.remove(workspace);
        }
        has_work
    }

    pub(super) fn bytes(&self, workspace: &str) -> usize {
        self.workspaces.get(workspace).map_or(0, |own| own.bytes)
    }

    /// The memory of all batches.
    pub(super) fn total_bytes(&self) -> usize {
        self.workspaces.values().map(|own| own.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what was evicted.
    fn push(backlog: &mut Backlog<u32>, workspace: &str, target: u64, bytes: usize, value: u32) -> Vec<(String, u32)> {
        backlog.push(workspace, Waiting { target, bytes, value });
        std::iter::from_fn(|| backlog.evict()).collect()
    }

    fn values(round: &[Waiting<u32>]) -> Vec<u32> {
        round.iter().map(|batch| batch.value).collect()
    }

    #[test]
    fn the_batches_of_a_target_are_written_in_order_also_after_a_retry() {
        let mut backlog = Backlog::new(1000);
        for (target, value) in [(1, 10), (1, 11), (2, 20), (2, 21)] {
            push(&mut backlog, "w", target, 10, value);
        }
        let (mut round, has_more) = backlog.take("w");
        assert_eq!((values(&round), has_more), (vec![10, 20], true));
        round.truncate(1);
        assert!(backlog.finish("w", 20, round));
        assert_eq!(values(&backlog.take("w").0), [10, 21]);
        assert!(backlog.finish("w", 20, Vec::new()));
        assert_eq!(values(&backlog.take("w").0), [11]);
        assert!(!backlog.push("w", Waiting { target: 3, bytes: 10, value: 30 }), "the writer is still running");
        assert!(backlog.finish("w", 10, Vec::new()));
        backlog.take("w");
        assert!(!backlog.finish("w", 10, Vec::new()) && backlog.workspaces.is_empty());
    }

    #[test]
    fn c16_a_full_pool_drops_the_oldest_batches_of_the_workspace_that_fills_it() {
        let mut backlog = Backlog::new(100);
        let mut evicted = Vec::new();
        for value in 0..50 {
            evicted.extend(push(&mut backlog, "stuck", 1, 10, value));
            if value % 10 == 0 {
                evicted.extend(push(&mut backlog, "modest", 1, 10, value));
            }
            assert!(backlog.total_bytes() <= 100 + 2 * 10);
        }
        assert_eq!(evicted, (0..43).map(|value| ("stuck".to_owned(), value)).collect::<Vec<_>>());
        assert_eq!(backlog.bytes("modest"), 50);
    }

    #[test]
    fn c16_one_batch_may_be_larger_than_the_pool() {
        let mut backlog = Backlog::new(100);
        assert!(push(&mut backlog, "w", 1, 500, 1).is_empty() && push(&mut backlog, "w", 2, 10, 2).is_empty());
        assert_eq!(push(&mut backlog, "w", 1, 500, 3), [("w".to_owned(), 1)]);
        assert_eq!(values(&backlog.take("w").0), [2, 3]);
    }
}
