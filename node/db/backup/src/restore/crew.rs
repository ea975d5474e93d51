//! Hands the segments of a restore to the nodes, one at a time to each.
//!
//! Of another node only a success counts. After anything else this node imports the segment itself, so a node with a wrong or unreachable
//! store can neither fail a restore nor make it skip samples.

use super::remote::{self, Request};
use super::segment::{Imported, Segment};
use crate::archive::Archive;
use crate::error::Result;
use crate::jobs::{Attempt, ROUND};
use futures::FutureExt;
use model::StoreId;
use model::backoff::Backoff;
use objects::format::envelope::Keys;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

/// How long a node gets no segment after one has failed there.
const REST: Backoff = Backoff::doubling(Duration::from_secs(30), Duration::from_secs(600));

/// The nodes of one attempt.
pub(super) struct Crew<'a> {
    attempt: &'a Attempt,
    archive: &'a Archive,
    roster: parking_lot::Mutex<Roster>,
    /// Segments wait for a node in their order.
    queue: Mutex<()>,
    freed: Notify,
    /// Held while this node imports a segment, which may be one that has failed elsewhere.
    own_turn: Mutex<()>,
}

impl<'a> Crew<'a> {
    pub(super) fn new(attempt: &'a Attempt, archive: &'a Archive) -> Self {
        Self {
            attempt,
            archive,
            roster: parking_lot::Mutex::default(),
            queue: Mutex::new(()),
            freed: Notify::new(),
            own_turn: Mutex::new(()),
        }
    }

    /// Imports a segment on the next free node. An error is always that of this node.
    pub(super) async fn import(&self, keys: &Keys, segment: &Segment) -> Result<Imported> {
        let (cluster, store) = (self.attempt.node.cluster(), self.next_free().await);
        if store == cluster.store_id() {
            let imported = self.import_here(keys, segment).boxed().await;
            self.release(store, Roster::succeed);
            return imported;
        }
        match remote::call(cluster, store, &self.attempt.job.id, Request::Import(segment.clone())).boxed().await {
            Ok(imported) => {
                self.release(store, Roster::succeed);
                Ok(imported)
            }
            Err(error) => {
                tracing::warn!(peer = store.0, segment = segment.name, %error, "a node cannot restore a segment, so this one does");
                self.release(store, Roster::fail);
                self.import_here(keys, segment).boxed().await
            }
        }
    }

    async fn import_here(&self, keys: &Keys, segment: &Segment) -> Result<Imported> {
        let _turn = self.own_turn.lock().await;
        segment.import(&self.attempt.node, keys, self.archive.store.get(&segment.name).await?).await
    }

    async fn next_free(&self) -> StoreId {
        let (cluster, _first) = (self.attempt.node.cluster(), self.queue.lock().await);
        loop {
            let mut stores = remote::partners(cluster);
            stores.push(cluster.store_id());
            let free = self.roster.lock().take(&stores);
            match free {
                Some(store) => return store,
                None => drop(tokio::time::timeout(ROUND, self.freed.notified()).await),
            }
        }
    }

    fn release(&self, store: StoreId, note: fn(&mut Roster, StoreId)) {
        note(&mut self.roster.lock(), store);
        self.freed.notify_one();
    }
}

/// Whose turn it is.
#[derive(Debug, Default)]
struct Roster {
    members: BTreeMap<StoreId, Member>,
    turns: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Member {
    is_busy: bool,
    last_turn: u64,
    /// Its failures in a row.
    failures: usize,
    rests_until: Option<Instant>,
}

impl Roster {
    /// Takes the free one of `stores` that has waited longest, so that the work also spreads if there is little at a time.
    fn take(&mut self, stores: &[StoreId]) -> Option<StoreId> {
        let members = stores.iter().map(|store| (*store, self.members.get(store).copied().unwrap_or_default()));
        let free = members.filter(|(_, member)| !member.is_busy && member.rests_until.is_none_or(|until| until <= Instant::now()));
        let (store, member) = free.min_by_key(|(_, member)| member.last_turn)?;
        self.turns += 1;
        self.members.insert(store, Member { is_busy: true, last_turn: self.turns, ..member });
        Some(store)
    }

    fn succeed(&mut self, store: StoreId) {
        let member = self.members.entry(store).or_default();
        *member = Member { last_turn: member.last_turn, ..Member::default() };
    }

    fn fail(&mut self, store: StoreId) {
        let member = self.members.entry(store).or_default();
        let rests_until = Some(Instant::now() + REST.nth(member.failures));
        *member = Member { is_busy: false, failures: member.failures + 1, rests_until, ..*member };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nodes_take_turns_and_one_that_fails_rests_for_a_bounded_time() {
        let (mut roster, stores) = (Roster::default(), [1, 2, 3].map(StoreId));
        for expected in [1, 2, 3, 1, 2, 3] {
            assert_eq!(roster.take(&stores), Some(StoreId(expected)));
            roster.succeed(StoreId(expected));
        }
        assert_eq!([(); 4].map(|()| roster.take(&stores).map(|store| store.0)), [Some(1), Some(2), Some(3), None]);
        for rest_s in [30, 60, 120, 240, 480, 600, 600] {
            roster.fail(StoreId(2));
            tokio::time::advance(Duration::from_secs(rest_s - 1)).await;
            assert_eq!(roster.take(&stores), None);
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(roster.take(&stores), Some(StoreId(2)));
        }
        roster.succeed(StoreId(2));
        assert_eq!((roster.take(&stores), roster.members[&StoreId(2)].failures), (Some(StoreId(2)), 0));
    }
}
