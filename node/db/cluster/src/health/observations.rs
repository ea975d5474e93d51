//! What a node remembers of itself and the others. Times are monotonic.

use super::compare::Comparison;
use super::links::Link;
use super::replicas::Unavailability;
use super::report::Report;
use super::standing::{CutHistory, Probation, Standings};
use super::thresholds::{DOWN_AFTER, LATE_AFTER, MISSING_AFTER, OPEN_TIMEOUT, UNREACHABLE_AFTER};
use crate::egress::EgressFault;
use meta::MetaState;
use model::{ReplicaId, StoreId, is_majority};
use proto::node::{Conditions, Health, PingReply};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The last ping reply of another node, and the link to it.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerHealth {
    pub(super) last_seen: Option<Duration>,
    pub(super) started: Option<u64>,
    pub(super) is_unfit: bool,
    pub(super) report: Option<Report>,
    pub(super) conditions: Option<Conditions>,
    pub(super) stopped: BTreeMap<ReplicaId, Unavailability>,
    link: Link,
}

/// The last failed attempt to open a replica.
#[derive(Clone, Copy, Debug)]
struct OpenFailure {
    cause: Unavailability,
    /// Since when every attempt has failed as [`Unavailability::Failed`] while the replica could be replaced.
    replaceable_since: Option<Duration>,
}

/// The state of the health model.
#[derive(Clone, Debug, Default)]
pub(crate) struct HealthObservations {
    pub(super) peers: BTreeMap<StoreId, PeerHealth>,
    pub(super) own: Report,
    pub(super) standings: Standings,
    pub(super) probation: Probation,
    cuts: CutHistory,
    failures: BTreeMap<ReplicaId, OpenFailure>,
    /// What higher layers have found on this node.
    pub(crate) findings: Health,
    pub(crate) has_wrong_key: bool,
    /// The time until which each egress fault of this node counts.
    pub(crate) egress_faults: BTreeMap<EgressFault, Duration>,
}

/// The circumstances of one comparison of all nodes.
#[derive(Debug)]
pub(crate) struct Round<'a> {
    pub(crate) store: StoreId,
    pub(crate) others: BTreeSet<StoreId>,
    pub(crate) meta: &'a MetaState,
    pub(crate) heartbeat: Duration,
    pub(crate) now: Duration,
}

impl PeerHealth {
    fn is_silent_for(&self, limit: Duration, now: Duration) -> bool {
        self.last_seen.is_none_or(|at| now.saturating_sub(at) > limit)
    }
}

impl HealthObservations {
    /// Whether another store has not answered for `limit`, or never.
    pub(super) fn is_silent_for(&self, store: StoreId, limit: Duration, now: Duration) -> bool {
        self.peers.get(&store).is_none_or(|peer| peer.is_silent_for(limit, now))
    }

    pub(crate) fn note_reply(&mut self, reply: PingReply, round_trip: Duration, now: Duration) {
        let peer = self.peers.entry(StoreId(reply.store_id)).or_default();
        if peer.started.replace(reply.started) != Some(reply.started) {
            peer.link.forget_distance();
        }
        peer.link.note_ping(Some(round_trip), peer.is_silent_for(DOWN_AFTER, now));
        peer.last_seen = Some(now);
        peer.is_unfit = reply.unfit;
        peer.report = reply.progress.map(Into::into);
        peer.conditions = reply.conditions;
        peer.stopped = reply.stopped.iter().map(|one| (ReplicaId(one.replica), Unavailability::from_name(&one.cause))).collect();
    }

    pub(crate) fn note_lost_ping(&mut self, store: StoreId, now: Duration) {
        let peer = self.peers.entry(store).or_default();
        peer.link.note_ping(None, peer.is_silent_for(DOWN_AFTER, now));
    }

    /// Records a probe that is larger than a packet. Returns whether the link drops such messages.
    pub(crate) fn note_probe(&mut self, store: StoreId, is_answered: bool, now: Duration) -> bool {
        let peer = self.peers.entry(store).or_default();
        // A store that answers no pings either may only be restarting.
        peer.link.drops_large_messages = !is_answered && !peer.is_silent_for(LATE_AFTER, now);
        peer.link.drops_large_messages
    }

    /// Adds the links to this node's `report`, and compares it with those of the others.
    pub(crate) fn note_round(&mut self, mut report: Report, round: &Round<'_>) {
        let now = round.now;
        self.peers.retain(|store, peer| {
            if !round.others.contains(store) {
                peer.link = Link::default();
                peer.report = None;
            }
            round.others.contains(store) || round.meta.stores.contains_key(&store.0) || !peer.is_silent_for(UNREACHABLE_AFTER, now)
        });
        for store in &round.others {
            let peer = self.peers.entry(*store).or_default();
            let delay = peer.link.delay(peer.is_silent_for(DOWN_AFTER, now));
            report.links.extend((delay >= round.heartbeat / 4).then_some((*store, delay)));
        }
        self.own = report;

        let voting = round.meta.voting_stores();
        let compare = |reports| Comparison { reports: &reports, link_max: round.heartbeat }.impaired();
        let found = self.reports(round, &voting).map(compare).unwrap_or_default();
        let answers = |store| self.peers.get(&store).is_some_and(|peer| !peer.is_silent_for(DOWN_AFTER, now));
        self.standings.update(&found, answers, now);

        let last_seen = voting.iter().filter_map(|store| self.peers.get(store)?.last_seen);
        let is_cut_off = is_majority(last_seen.filter(|at| now.saturating_sub(*at) > MISSING_AFTER).count(), voting.len());
        let is_flapping = self.cuts.is_repeated(is_cut_off, now);
        self.probation.update(self.standings.get(round.store).is_some() || is_flapping, now);
    }

    /// Returns the reports of the nodes that vote in a group or answer. Returns none while a node runs a release that sends none, because
    /// its silence about a dead peer would shift the blame.
    fn reports(&self, round: &Round<'_>, voting: &BTreeSet<StoreId>) -> Option<BTreeMap<StoreId, Option<Report>>> {
        let mut reports = BTreeMap::from([(round.store, Some(self.own.clone()))]);
        for store in &round.others {
            if !self.is_silent_for(*store, DOWN_AFTER, round.now) {
                reports.insert(*store, Some(self.peers.get(store)?.report.clone()?));
            } else if voting.contains(store) {
                reports.insert(*store, None);
            }
        }
        Some(reports).filter(|_| !voting.is_empty())
    }

    /// Records that a replica did not open. Returns whether it has failed for long enough to be replaced.
    pub(crate) fn note_open_failure(&mut self, replica: ReplicaId, cause: Unavailability, is_replaceable: bool, now: Duration) -> bool {
        let since = self.failures.get(&replica).and_then(|failure| failure.replaceable_since).unwrap_or(now);
        let replaceable_since = (cause == Unavailability::Failed && is_replaceable).then_some(since);
        self.failures.insert(replica, OpenFailure { cause, replaceable_since });
        replaceable_since.is_some_and(|since| now.saturating_sub(since) >= OPEN_TIMEOUT)
    }

    pub(crate) fn open_failure(&self, replica: ReplicaId) -> Option<Unavailability> {
        self.failures.get(&replica).map(|failure| failure.cause)
    }

    /// Forgets the replicas that `meta` no longer lists.
    pub(crate) fn retain_listed(&mut self, meta: &MetaState) {
        self.peers.iter_mut().filter(|(store, _)| !meta.stores.contains_key(&store.0)).for_each(|(_, peer)| peer.stopped.clear());
        self.failures.retain(|id, _| meta.records().flat_map(|record| &record.replicas).any(|replica| replica.replica == id.0));
    }
}
