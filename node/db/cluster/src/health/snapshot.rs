//! What each node may be used for at one moment.

use super::compare::{self, Impairment, ImpairmentCause};
use super::observations::{HealthObservations, PeerHealth};
use super::report::Report;
use super::thresholds::{DELAY_MAX, DOWN_AFTER, HUNG_AFTER, LATE_AFTER, MISSING_AFTER, UNREACHABLE_AFTER};
use meta::MetaState;
use model::StoreId;
use proto::node::Conditions;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The state of this node's process and disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnState {
    pub(crate) is_stopping: bool,
    pub(crate) is_shutting_down: bool,
    pub(crate) is_disk_full: bool,
    pub(crate) is_reserve_spent: bool,
}

/// The health of all nodes at one moment. It is cheap to take, and must not be kept across a wait.
#[derive(Debug)]
pub struct HealthSnapshot {
    pub(crate) store: StoreId,
    pub(crate) own: OwnState,
    pub(crate) seen: Arc<HealthObservations>,
    pub(crate) meta: Arc<MetaState>,
    pub(crate) now: Duration,
}

/// Whether another node may be handed a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidacy {
    /// It may.
    Fit,
    /// It is unfit, as on probation, but stays and has free space. That is better than a leader with a full disk.
    LastResort,
    /// It may not.
    Excluded,
}

impl HealthSnapshot {
    /// Whether a store has answered within the last second.
    #[must_use]
    pub fn is_current(&self, store: StoreId) -> bool {
        !self.is_silent_for(store, LATE_AFTER)
    }

    /// Whether a store counts towards a majority.
    #[must_use]
    pub fn is_present(&self, store: StoreId) -> bool {
        !self.is_silent_for(store, MISSING_AFTER)
    }

    /// Whether background work asks a store, and operators see it as up.
    #[must_use]
    pub fn is_reachable(&self, store: StoreId) -> bool {
        !self.is_silent_for(store, UNREACHABLE_AFTER)
    }

    /// Whether a read asks a store before others.
    #[must_use]
    pub fn may_read_from(&self, store: StoreId) -> bool {
        !self.is_silent_for(store, HUNG_AFTER) && !self.should_avoid(store)
    }

    /// Whether a store may pass on a request for this node.
    #[must_use]
    pub fn may_relay(&self, store: StoreId) -> bool {
        self.is_reachable(store) && !self.should_avoid(store)
    }

    /// Whether a store keeps its scrape targets.
    #[must_use]
    pub fn may_keep_targets(&self, store: StoreId) -> bool {
        store == self.store || (!self.is_silent_for(store, DOWN_AFTER) && !self.should_avoid(store))
    }

    /// Whether a store may be given rule groups and scrape targets.
    #[must_use]
    pub fn may_take_work(&self, store: StoreId) -> bool {
        let is_unfit = if store == self.store { self.is_on_probation() } else { self.is_unfit(store) };
        self.may_relay(store) && !is_unfit && !self.meta.is_draining(store)
    }

    /// Whether another store may be handed a leadership.
    #[must_use]
    pub fn candidacy(&self, store: StoreId) -> Candidacy {
        let is_leaving = self.meta.is_draining(store) || self.conditions(store).is_some_and(|reported| reported.is_stopping);
        if !self.is_present(store) || self.should_avoid(store) {
            Candidacy::Excluded
        } else if !self.is_unfit(store) {
            Candidacy::Fit
        } else if self.is_short_of_space(store) || is_leaving {
            Candidacy::Excluded
        } else {
            Candidacy::LastResort
        }
    }

    /// Whether this node may lead, provided that it knows the cluster time.
    pub(crate) fn is_fit(&self) -> bool {
        let is_staying = !self.own.is_shutting_down && !self.meta.is_draining(self.store);
        is_staying && !self.own.is_disk_full && !self.has_wrong_key() && !self.is_on_probation()
    }

    /// Whether requests should go elsewhere: the store is impaired, or this node is and its link to the store is down.
    #[must_use]
    pub fn should_avoid(&self, store: StoreId) -> bool {
        let is_link_down = self.seen.own.links.get(&store).is_some_and(|delay| *delay >= DELAY_MAX);
        self.seen.standings.get(store).is_some() || (self.is_impaired() && is_link_down)
    }

    /// Whether a request that has `waited` for a store should be abandoned.
    pub(crate) fn is_unresponsive(&self, store: StoreId, waited: Duration) -> bool {
        self.silence(store).is_some_and(|silence| silence > HUNG_AFTER) || (waited > HUNG_AFTER && self.should_avoid(store))
    }

    /// Whether this node is impaired. The other nodes are then a sound majority.
    #[must_use]
    pub fn is_impaired(&self) -> bool {
        self.seen.standings.get(self.store).is_some()
    }

    /// Whether this node is impaired, recently was, or is cut off repeatedly.
    #[must_use]
    pub fn is_on_probation(&self) -> bool {
        self.seen.probation.is_running(self.now)
    }

    /// Whether this node's key file, or its lack of one, does not match the cluster.
    #[must_use]
    pub fn has_wrong_key(&self) -> bool {
        self.seen.has_wrong_key
    }

    /// Returns all impaired stores, including those that are unreachable.
    #[must_use]
    pub fn impaired(&self) -> BTreeMap<StoreId, Impairment> {
        self.seen.standings.all()
    }

    /// Returns the nodes that answer, and are impaired or stand still. A standstill counts even if no majority is sound.
    pub(super) fn faulty_nodes(&self) -> BTreeMap<StoreId, Impairment> {
        let reports = self.peers(|peer| peer.report.as_ref()).chain([(self.store, &self.seen.own)]);
        let mut faulty: BTreeMap<_, _> = reports.filter_map(|(store, report)| Some((store, compare::standstill(report)?))).collect();
        faulty.extend(self.impaired());
        faulty.retain(|store, impairment| impairment.cause != ImpairmentCause::Unreachable && !self.is_silent_for(*store, DOWN_AFTER));
        faulty
    }

    /// Returns the faulty nodes to show to operators.
    ///
    /// The nodes of a minority act as impaired ones, because the others may be working without them. They cannot know that, so they
    /// report the missing nodes and not themselves.
    #[must_use]
    pub fn nodes_at_fault(&self) -> BTreeMap<StoreId, Impairment> {
        let mut faulty = self.faulty_nodes();
        if !faulty.is_empty() && self.isolation().is_some() {
            faulty.retain(|_, impairment| !matches!(impairment.cause, ImpairmentCause::Network(peer) if !self.is_present(peer)));
        }
        faulty
    }

    /// Describes an impairment for operators, as the second half of a sentence about its node.
    #[must_use]
    pub fn describe(&self, impairment: Impairment) -> String {
        let seconds = impairment.delay.as_secs_f64();
        match impairment.cause {
            ImpairmentCause::Unreachable => "it does not answer".to_owned(),
            ImpairmentCause::Disk => format!("writes to its disk take {seconds:.1} s or longer"),
            ImpairmentCause::Read => format!("a read from its disk has been waiting for {seconds:.1} s"),
            ImpairmentCause::Descriptors => "it is out of file descriptors".to_owned(),
            ImpairmentCause::Apply => format!("it has been applying the same entries for {seconds:.1} s"),
            ImpairmentCause::Cpu => format!("its process waits {seconds:.1} s at a time for the CPU"),
            ImpairmentCause::Commit => format!("a group that it leads has committed nothing for {seconds:.1} s"),
            ImpairmentCause::Network(peer) => {
                let name = self.meta.stores.get(&peer.0).map_or_else(|| peer.to_string(), |record| record.report.name.clone());
                if self.is_silent_for(peer, DOWN_AFTER) {
                    format!("it cannot reach node {name}, which is down or cut off")
                } else if impairment.is_standstill() {
                    format!("its link to node {name} is down in at least one direction, or drops large packets")
                } else {
                    format!("its link to node {name} loses packets, or has round trips of {seconds:.2} s")
                }
            }
        }
    }

    /// Returns the last report of this node.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.seen.own
    }

    /// Returns the problems that another store reported last.
    #[must_use]
    pub fn conditions(&self, store: StoreId) -> Option<&Conditions> {
        self.seen.peers.get(&store)?.conditions.as_ref()
    }

    /// Returns the problems of every other store that has reported any.
    #[must_use]
    pub fn all_conditions(&self) -> BTreeMap<StoreId, Conditions> {
        self.peers(|peer| peer.conditions.clone()).collect()
    }

    /// Returns the number that identifies the current process of each other store.
    #[must_use]
    pub fn process_starts(&self) -> BTreeMap<StoreId, u64> {
        self.peers(|peer| peer.started).collect()
    }

    /// Returns the time since another store's last reply, if it has ever answered.
    #[must_use]
    pub fn silence(&self, store: StoreId) -> Option<Duration> {
        Some(self.now.saturating_sub(self.seen.peers.get(&store)?.last_seen?))
    }

    /// Whether another store has reported that it cannot lead.
    pub(crate) fn is_unfit(&self, store: StoreId) -> bool {
        self.seen.peers.get(&store).is_some_and(|peer| peer.is_unfit)
    }

    pub(crate) fn is_short_of_space(&self, store: StoreId) -> bool {
        self.meta.stores.get(&store.0).and_then(|record| record.disk).is_some_and(|disk| disk.is_short())
    }

    pub(crate) fn is_silent_for(&self, store: StoreId, limit: Duration) -> bool {
        store != self.store && self.seen.is_silent_for(store, limit, self.now)
    }

    fn peers<'a, T>(&'a self, read: impl Fn(&'a PeerHealth) -> Option<T>) -> impl Iterator<Item = (StoreId, T)> {
        self.seen.peers.iter().filter_map(move |(store, peer)| Some((*store, read(peer)?)))
    }
}
