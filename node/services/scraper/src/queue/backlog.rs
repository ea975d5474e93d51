//! The order and the memory limit of waiting batches.
//!
//! The database charges each target for one batch. So the queue keeps the newest large batch of every target, and large batches displace
//! no small ones.

use super::flush::{FLUSH_REQUESTS_MAX, FlushRequest};
use std::collections::{BTreeMap, HashSet, VecDeque};
use tokio::sync::mpsc;

/// The most batches that are written at once, for one workspace.
const ROUND_BATCHES_MAX: usize = 1024;

/// What the order and the limit need to know of a batch.
pub(super) trait Queued {
    fn slot_ms(&self) -> i64;
    /// Whether its target goes before the others.
    fn is_favoured(&self) -> bool;
    /// Whether a part of it is stored. It is then not dropped, because a partial scrape gives wrong sums.
    fn is_begun(&self) -> bool;
}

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
    /// The part of `bytes` that is in large batches.
    large_bytes: usize,
    /// The oldest slot among the batches that are being written.
    round_slot_ms: Option<i64>,
    /// Reaches its writer.
    flush_requests: mpsc::Sender<FlushRequest>,
}

impl<T: Queued> OfWorkspace<T> {
    fn charge(&self) -> usize {
        self.bytes.saturating_sub(self.largest)
    }

    /// As [`Self::charge`], without the batches that have more than `small_bytes`.
    fn small_charge(&self, small_bytes: usize) -> usize {
        (self.bytes - self.large_bytes).saturating_sub(self.largest.min(small_bytes))
    }

    /// Returns the position of the batch to drop: the oldest large one whose target has a newer large one. Otherwise, if the small ones
    /// exceed `share`, the oldest of them that has at least their average size.
    fn victim(&self, share: usize, small_bytes: usize) -> Option<usize> {
        let mut newer = HashSet::new();
        let large = self.waiting.iter().enumerate().rev().filter(|(_, batch)| batch.bytes > small_bytes);
        if let Some(position) =
            large.filter(|(_, batch)| !newer.insert(batch.target) && !batch.value.is_begun()).map(|(position, _)| position).min()
        {
            return Some(position);
        }
        let sizes = || self.waiting.iter().map(|batch| batch.bytes).filter(|bytes| *bytes <= small_bytes);
        let average = sizes().sum::<usize>().checked_div(sizes().count()).filter(|_| self.small_charge(small_bytes) > share)?;
        self.waiting.iter().position(|batch| (average..=small_bytes).contains(&batch.bytes) && !batch.value.is_begun())
    }

    /// Moves the batches of favoured targets to the front. Those of one target keep their order.
    fn advance_favoured(&mut self) {
        let favoured: HashSet<u64> = self.waiting.iter().filter(|batch| batch.value.is_favoured()).map(|batch| batch.target).collect();
        if !favoured.is_empty() {
            self.waiting.make_contiguous().sort_by_key(|batch| !favoured.contains(&batch.target));
        }
    }

    fn begin_round(&mut self, round: Vec<Waiting<T>>) -> Vec<Waiting<T>> {
        self.round_slot_ms = round.iter().map(|batch| batch.value.slot_ms()).min();
        round
    }
}

/// The batches of all workspaces. A workspace is listed for as long as its writer runs.
#[derive(Debug)]
pub(super) struct Backlog<T> {
    bytes_max: usize,
    workspaces: BTreeMap<String, OfWorkspace<T>>,
}

impl<T: Queued> Backlog<T> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, workspaces: BTreeMap::new() }
    }

    /// The size above which a batch is large.
    fn small_bytes(&self) -> usize {
        self.bytes_max / 8
    }

    /// If the workspace needs a writer, returns the requests for it. [`Self::evict`] must follow.
    pub(super) fn push(&mut self, workspace: &str, batch: Waiting<T>) -> Option<mpsc::Receiver<FlushRequest>> {
        let mut for_new_writer = None;
        let is_large = batch.bytes > self.small_bytes();
        let own = self.workspaces.entry(workspace.to_owned()).or_insert_with(|| {
            let (flush_requests, receiver) = mpsc::channel(FLUSH_REQUESTS_MAX);
            for_new_writer = Some(receiver);
            OfWorkspace { waiting: VecDeque::new(), bytes: 0, largest: 0, large_bytes: 0, round_slot_ms: None, flush_requests }
        });
        own.bytes += batch.bytes;
        own.largest = own.largest.max(batch.bytes);
        own.large_bytes += if is_large { batch.bytes } else { 0 };
        own.waiting.push_back(batch);
        for_new_writer
    }

    /// Returns the way to the writer of a workspace, if that has batches.
    pub(super) fn flush_requests(&self, workspace: &str) -> Option<mpsc::Sender<FlushRequest>> {
        self.workspaces.get(workspace).map(|own| own.flush_requests.clone())
    }

    /// If the pool is overfull, removes an old batch of the workspace that holds the most. One within an equal share loses nothing.
    pub(super) fn evict(&mut self) -> Option<(String, T)> {
        if self.workspaces.values().map(OfWorkspace::charge).sum::<usize>() <= self.bytes_max {
            return None;
        }
        let share = self.bytes_max / self.workspaces.len();
        let small_bytes = self.small_bytes();
        let over = self.workspaces.iter_mut().filter(|(_, own)| own.charge() > share);
        let victims = over.filter_map(|(workspace, own)| Some((workspace, own.victim(share, small_bytes)?, own)));
        let (workspace, position, own) = victims.max_by_key(|(.., own)| own.charge())?;
        let dropped = own.waiting.remove(position)?;
        own.bytes -= dropped.bytes;
        own.large_bytes -= if dropped.bytes > small_bytes { dropped.bytes } else { 0 };
        Some((workspace.clone(), dropped.value))
    }

    /// Takes the oldest batch of each target: one large one, and small ones up to half of the workspace's share. Small ones that
    /// `may_follow` come with the earlier ones of their target. Also returns whether batches are left.
    pub(super) fn take(&mut self, workspace: &str, may_follow: impl Fn(&T) -> bool) -> (Vec<Waiting<T>>, bool) {
        let mut room = self.bytes_max / self.workspaces.len().max(1) / 2;
        let small_bytes = self.small_bytes();
        let Some(own) = self.workspaces.get_mut(workspace) else { return (Vec::new(), false) };
        own.advance_favoured();
        let (mut round, mut targets, mut later) = (Vec::new(), HashSet::new(), Vec::new());
        let (mut has_large, mut left_behind) = (false, HashSet::new());
        while round.len() < ROUND_BATCHES_MAX && (room > 0 || round.is_empty()) {
            let Some(batch) = own.waiting.pop_front() else { break };
            let is_large = batch.bytes > small_bytes;
            let is_next = targets.insert(batch.target) || (!is_large && may_follow(&batch.value) && !left_behind.contains(&batch.target));
            if is_next && !(is_large && has_large) {
                // The first batch and the large one are free, so that one that is refused again and again holds back no other target.
                room = room.saturating_sub(if round.is_empty() || is_large { 0 } else { batch.bytes });
                has_large |= is_large;
                round.push(batch);
            } else {
                left_behind.insert(batch.target);
                later.push(batch);
            }
        }
        later.into_iter().rev().for_each(|batch| own.waiting.push_front(batch));
        (own.begin_round(round), !own.waiting.is_empty())
    }

    /// Takes all batches of a workspace, as one round.
    pub(super) fn take_all(&mut self, workspace: &str) -> Vec<Waiting<T>> {
        let Some(own) = self.workspaces.get_mut(workspace) else { return Vec::new() };
        let round = own.waiting.drain(..).collect();
        own.begin_round(round)
    }

    /// The batches of a workspace that no round has taken.
    pub(super) fn waiting(&self, workspace: &str) -> impl Iterator<Item = &Waiting<T>> + use<'_, T> {
        self.workspaces.get(workspace).into_iter().flat_map(|own| &own.waiting)
    }

    /// The oldest slot among all batches of a workspace.
    pub(super) fn oldest_slot_ms(&self, workspace: &str) -> Option<i64> {
        self.waiting(workspace).map(|batch| batch.value.slot_ms()).chain(self.workspaces.get(workspace)?.round_slot_ms).min()
    }

    /// Whether a workspace holds half of its share.
    pub(super) fn is_half_full(&self, workspace: &str) -> bool {
        self.workspaces.get(workspace).is_some_and(|own| own.charge() > self.bytes_max / self.workspaces.len() / 2)
    }

    /// Whether the small batches of a workspace hold half of its share.
    pub(super) fn is_crowded(&self, workspace: &str) -> bool {
        self.workspaces.get(workspace).is_some_and(|own| own.small_charge(self.small_bytes()) > self.bytes_max / self.workspaces.len() / 2)
    }

    /// Ends a round that had `bytes`, and puts back the batches to repeat. Returns whether the writer must go on.
    pub(super) fn finish(&mut self, workspace: &str, bytes: usize, again: Vec<Waiting<T>>) -> bool {
        let small_bytes = self.small_bytes();
        let Some(own) = self.workspaces.get_mut(workspace) else { return false };
        own.round_slot_ms = None;
        own.bytes -= bytes - again.iter().map(|batch| batch.bytes).sum::<usize>();
        for batch in again.into_iter().rev() {
            // A large batch goes behind those of other targets, so that they get their turn.
            let next_of_target = || own.waiting.iter().position(|other| other.target == batch.target).unwrap_or(own.waiting.len());
            let position = if batch.bytes > small_bytes { next_of_target() } else { 0 };
            own.waiting.insert(position, batch);
        }
        own.large_bytes = own.waiting.iter().map(|batch| batch.bytes).filter(|bytes| *bytes > small_bytes).sum();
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

    /// Values from 1000 to 1999 are favoured, and 7777 is begun.
    impl Queued for u32 {
        fn slot_ms(&self) -> i64 {
            (*self).into()
        }

        fn is_favoured(&self) -> bool {
            (1000..2000).contains(self)
        }

        fn is_begun(&self) -> bool {
            *self == 7777
        }
    }

    #[test]
    fn a_favoured_target_overtakes_any_number_of_others_and_a_begun_batch_is_kept() {
        let mut backlog = Backlog::new(100_000);
        push(&mut backlog, "w", 0, 10, 7777);
        assert!((1..20_000).flat_map(|target| push(&mut backlog, "w", target, 10, 5)).all(|(_, value)| value == 5));
        push(&mut backlog, "w", 20_000, 10, 1000);
        assert_eq!(values(&backlog.take("w", |_| false).0)[..2], [1000, 7777]);
    }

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
        let (mut round, has_more) = backlog.take("w", |_| false);
        assert_eq!((values(&round), has_more), (vec![10, 20], true));
        round.truncate(1);
        assert!(backlog.finish("w", 20, round));
        assert_eq!(values(&backlog.take("w", |_| false).0), [10, 21]);
        assert!(backlog.finish("w", 20, Vec::new()));
        assert_eq!(values(&backlog.take("w", |_| false).0), [11]);
        assert!(backlog.push("w", Waiting { target: 3, bytes: 10, value: 30 }).is_none(), "the writer is still running");
        assert!(backlog.finish("w", 10, Vec::new()));
        backlog.take("w", |_| false);
        assert!(!backlog.finish("w", 10, Vec::new()) && backlog.workspaces.is_empty());
    }

    #[test]
    fn batches_share_a_round_with_their_predecessors_but_overtake_none() {
        let mut backlog = Backlog::new(1000);
        for (target, value) in [(1, 10), (1, 12), (2, 20), (2, 21), (2, 22), (1, 14)] {
            push(&mut backlog, "w", target, 10, value);
        }
        assert_eq!(values(&backlog.take("w", |value| value % 2 == 0).0), [10, 12, 20, 14]);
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
        assert_eq!(values(&backlog.take("w", |_| false).0), [2, 3]);
    }

    #[test]
    fn c16_large_batches_neither_displace_nor_hold_back_those_of_other_targets() {
        let mut backlog = Backlog::new(100);
        for target in 1..=12 {
            assert_eq!(push(&mut backlog, "w", target, 500, target as u32), []);
        }
        assert_eq!(push(&mut backlog, "w", 0, 5, 100), []);
        assert!(!backlog.is_crowded("w"));
        let (mut round, _) = backlog.take("w", |_| false);
        assert_eq!(values(&round), [1, 100]);
        assert_eq!(push(&mut backlog, "w", 0, 5, 101), []);
        assert_eq!(push(&mut backlog, "w", 12, 500, 13), [("w".to_owned(), 12)]);
        round.truncate(1);
        backlog.finish("w", 505, round);
        assert_eq!(values(&backlog.take("w", |_| false).0), [2, 101], "a large batch that has failed waits for the others");
    }

    #[test]
    fn c16_among_small_batches_the_larger_ones_are_dropped_first() {
        let mut backlog = Backlog::new(100);
        push(&mut backlog, "w", 0, 1, 0);
        let evicted: Vec<_> = (1..=20).flat_map(|value| push(&mut backlog, "w", value.into(), 10, value)).collect();
        assert_eq!(evicted, (1..=10).map(|value| ("w".to_owned(), value)).collect::<Vec<_>>());
    }
}
