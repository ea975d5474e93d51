//! Finds the nodes that are much slower than a majority.
//!
//! Nodes that have the same reports reach the same result, so they need no agreement.

use super::report::Report;
use super::thresholds::{APPLY_MAX, CHUNK_READ_MAX, COMMIT_MAX, DELAY_MAX, FACTOR, SCHEDULE_MAX, SYNC_MAX};
use model::StoreId;
use model::quorum::majority_of;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What keeps a node from making progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImpairmentCause {
    /// It does not answer this node's pings.
    Unreachable,
    /// Writes to its Raft log are slow or hang, or one to its chunk database hangs.
    Disk,
    /// A read of its chunk database hangs.
    Read,
    /// It cannot open files and connections.
    Descriptors,
    /// It does not apply committed entries.
    Apply,
    /// Its process is paused or waits for the CPU.
    Cpu,
    /// Its link to this store is slow or down, or drops large messages.
    Network(StoreId),
    /// It leads a group whose entries are not committed.
    Commit,
}

impl ImpairmentCause {
    /// The value of the label `cause`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Disk | Self::Read => "disk",
            Self::Descriptors => "descriptors",
            Self::Apply => "apply",
            Self::Cpu => "cpu",
            Self::Network(_) => "network",
            Self::Commit => "commit",
        }
    }
}

/// A cause with its measured delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Impairment {
    /// What waits.
    pub cause: ImpairmentCause,
    /// For how long.
    pub delay: Duration,
}

impl Impairment {
    /// Whether nothing progresses at all.
    #[must_use]
    pub fn is_standstill(&self) -> bool {
        self.delay >= DELAY_MAX
    }
}

/// The reports of all nodes that count, with `None` for those that do not answer.
pub(super) struct Comparison<'a> {
    pub(super) reports: &'a BTreeMap<StoreId, Option<Report>>,
    /// A shorter round trip is never a fault.
    pub(super) link_max: Duration,
}

impl Comparison<'_> {
    /// Returns the impaired nodes. The others are a majority, and work well with each other.
    pub(super) fn impaired(&self) -> BTreeMap<StoreId, Impairment> {
        let mut sound: BTreeSet<StoreId> = self.reports.keys().copied().collect();
        if sound.iter().all(|store| self.impairment(*store, &sound, Duration::ZERO).is_none()) {
            return BTreeMap::new();
        }
        // Leaves the best majority. Of the two ends of a bad link, the one with the higher ID goes first.
        let mut suspects = Vec::new();
        while sound.len() > majority_of(self.reports.len()) {
            suspects.extend(sound.iter().copied().max_by_key(|store| self.badness(*store, &sound)));
            sound.retain(|store| suspects.last() != Some(store));
        }
        // Commits are left out, because they wait for the followers too.
        let delays = sound.iter().flat_map(|store| self.delays(*store, &sound)).filter(|(found, _)| found.cause != ImpairmentCause::Commit);
        let baseline = delays.map(|(found, _)| found.delay.min(DELAY_MAX)).max().unwrap_or_default();
        let mut impaired = BTreeMap::new();
        for store in suspects.into_iter().rev() {
            if let Some(impairment) = self.impairment(store, &sound, baseline) {
                impaired.insert(store, impairment);
            } else {
                sound.insert(store);
            }
        }
        impaired
    }

    /// Returns the delays of `store` and of its links with `peers`, each with its limit. A cause precedes those that it can bring about.
    fn delays(&self, store: StoreId, peers: &BTreeSet<StoreId>) -> impl Iterator<Item = (Impairment, Duration)> {
        let report = |store: StoreId| self.reports.get(&store).and_then(Option::as_ref);
        let measured = move |from: StoreId, to: StoreId| report(from).and_then(|report| report.links.get(&to)).copied();
        let own = move |cause, delay: fn(&Report) -> Duration, limit| (cause, report(store).map(delay).unwrap_or_default(), limit);
        let links = peers.iter().filter_map(move |peer| {
            let cause = if report(store).is_some() { ImpairmentCause::Network(*peer) } else { ImpairmentCause::Unreachable };
            Some((cause, measured(store, *peer).max(measured(*peer, store))?, self.link_max))
        });
        let local = [
            own(ImpairmentCause::Disk, |report| report.sync, SYNC_MAX),
            own(ImpairmentCause::Read, |report| report.read, CHUNK_READ_MAX),
            own(ImpairmentCause::Descriptors, Report::descriptor_delay, DELAY_MAX),
            own(ImpairmentCause::Apply, |report| report.apply, APPLY_MAX),
            own(ImpairmentCause::Cpu, |report| report.schedule, SCHEDULE_MAX),
        ];
        let all = local.into_iter().chain(links).chain([own(ImpairmentCause::Commit, |report| report.commit, COMMIT_MAX)]);
        all.map(|(cause, delay, limit)| (Impairment { cause, delay }, limit))
    }

    /// A node ranks by its delays that exceed their limits, and then by the others. Commits come last, because they blame every leader.
    fn badness(&self, store: StoreId, peers: &BTreeSet<StoreId>) -> [Duration; 3] {
        let mut badness = [Duration::ZERO; 3];
        for (Impairment { cause, delay }, limit) in self.delays(store, peers) {
            let rank = match (cause, delay >= limit) {
                (ImpairmentCause::Commit, false) => continue,
                (ImpairmentCause::Commit, true) => 1,
                (_, true) => 0,
                (_, false) => 2,
            };
            badness[rank] += delay.min(DELAY_MAX);
        }
        // The two ends of a bad link must rank alike on every node, although the reports differ in age.
        if badness[0].is_zero() { badness } else { [badness[0], Duration::ZERO, Duration::ZERO] }
    }

    fn impairment(&self, store: StoreId, peers: &BTreeSet<StoreId>, baseline: Duration) -> Option<Impairment> {
        let is_excessive = |(found, limit): &(Impairment, Duration)| found.delay.min(DELAY_MAX) >= (baseline * FACTOR).max(*limit);
        self.delays(store, peers).find(is_excessive).map(|(found, _)| found)
    }
}

/// Returns a standstill of a node's own work, which is a fault whatever the other nodes do.
pub(super) fn standstill(report: &Report) -> Option<Impairment> {
    let own = [
        (ImpairmentCause::Disk, report.sync),
        (ImpairmentCause::Read, report.read),
        (ImpairmentCause::Descriptors, report.descriptor_delay()),
        (ImpairmentCause::Apply, report.apply),
    ];
    own.map(|(cause, delay)| Impairment { cause, delay }).into_iter().find(Impairment::is_standstill)
}

#[cfg(test)]
mod tests;
