//! How long stores have been unreachable, and which of them the meta leader stops waiting for.

use crate::PlacementHandle;
use meta::placement::is_replaced;
use meta::{MetaCommand, MetaState};
use model::StoreId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What the meta leader observes at one moment.
#[derive(Clone, Debug)]
pub struct Silence {
    /// Stores that do not answer now, or are impaired.
    unreachable: BTreeSet<u64>,
    /// How long each other store has not answered while this node has led.
    observed: BTreeMap<u64, Duration>,
    /// Cluster time, if this node knows it.
    now_ms: Option<i64>,
    /// The safe time, so that a jump of the clocks does not count as time without an answer.
    safe_ms: Option<i64>,
}

impl Silence {
    /// Observes from a node that has led the meta group for `led`.
    #[must_use]
    pub fn observe(node: &PlacementHandle, meta: &MetaState, led: Duration) -> Self {
        let health = node.cluster().health();
        let impaired = health.impaired();
        let is_unusable = |store: u64| !health.is_reachable(StoreId(store)) || impaired.contains_key(&StoreId(store));
        let unreachable = meta.stores.keys().copied().filter(|store| is_unusable(*store)).collect();
        let now_ms = node.cluster().time().now().ok();
        let others = meta.stores.keys().copied().filter(|store| *store != node.cluster().store_id().0);
        let silence = |store: u64| health.silence(StoreId(store)).map_or(led, |silence| silence.min(led));
        Self {
            unreachable,
            observed: others.map(|store| (store, silence(store))).collect(),
            now_ms,
            safe_ms: now_ms.map(|now_ms| node.cluster().meta().safe_ms(now_ms)),
        }
    }

    /// The command that records the observation, unless the meta state has it already.
    #[must_use]
    pub fn report(&self, meta: &MetaState) -> Option<MetaCommand> {
        let now_ms = self.now_ms;
        let is_recorded = self.unreachable == meta.silent && (now_ms.is_none() || meta.silent_since_ms.keys().eq(&self.unreachable));
        (!is_recorded).then(|| MetaCommand::ReportSilent { stores: self.unreachable.clone(), now_ms })
    }

    /// Stores that have not answered for `timeout`, under this leader and earlier ones. Empty without a timeout.
    #[must_use]
    pub fn timed_out(&self, meta: &MetaState, timeout: Option<Duration>) -> BTreeSet<u64> {
        let recorded = |store: &u64| {
            let since_ms = meta.silent_since_ms.get(store).filter(|_| self.unreachable.contains(store))?;
            u64::try_from(self.safe_ms?.saturating_sub(*since_ms)).ok().map(Duration::from_millis)
        };
        let is_over = |store: &u64, observed: Duration| timeout.is_some_and(|timeout| recorded(store).max(Some(observed)) >= Some(timeout));
        self.observed.iter().filter(|(store, observed)| is_over(store, **observed)).map(|(store, _)| *store).collect()
    }

    /// Unreachable stores whose node has come back with an empty disk: waiting does not bring their replicas back.
    pub fn wiped<'a>(&'a self, meta: &'a MetaState) -> impl Iterator<Item = u64> + 'a {
        self.unreachable.iter().copied().filter(|store| meta.stores.get(store).is_some_and(|store| is_replaced(meta, store)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::command::{decode, encode};
    use meta::state::StoreReport;
    use meta::testing::{founded, report};

    const MINUTE_MS: i64 = 60_000;
    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(600));

    fn cluster() -> MetaState {
        MetaState { level: meta::LEVEL, ..founded(&["", "", ""]) }
    }

    /// The view of a leader that was elected five seconds before `minute`.
    fn new_leader(unreachable: &[u64], minute: i64) -> Silence {
        let observed = |store| (store, Duration::from_secs(if unreachable.contains(&store) { 5 } else { 0 }));
        Silence {
            unreachable: unreachable.iter().copied().collect(),
            observed: [2, 3].map(observed).into(),
            now_ms: Some(minute * MINUTE_MS),
            safe_ms: Some(minute * MINUTE_MS),
        }
    }

    /// Records what a new leader observes and returns the stores that it stops waiting for.
    fn lead(meta: &mut MetaState, unreachable: &[u64], minute: i64) -> Vec<u64> {
        let silence = new_leader(unreachable, minute);
        if let Some(command) = silence.report(meta) {
            meta.apply(decode(&encode(&command)).unwrap());
        }
        *meta = decode(&encode(meta)).unwrap();
        assert_eq!(silence.report(meta), None, "one report is enough");
        silence.timed_out(meta, TIMEOUT).into_iter().collect()
    }

    #[test]
    fn the_timeout_runs_on_across_leaders_and_restarts_when_the_store_answers() {
        let mut meta = cluster();
        assert!(lead(&mut meta, &[3], 1).is_empty());
        assert!(lead(&mut meta, &[2, 3], 10).is_empty());
        assert_eq!(lead(&mut meta, &[2, 3], 11), [3]);
        assert!(new_leader(&[2, 3], 99).timed_out(&meta, None).is_empty(), "replacement is turned off");
        assert!(new_leader(&[], 99).timed_out(&meta, TIMEOUT).is_empty(), "both answer again");
        assert!(lead(&mut meta, &[2], 12).is_empty());
        assert_eq!(lead(&mut meta, &[2, 3], 20), [2]);
    }

    #[test]
    fn a_leader_times_out_a_store_by_its_own_clock_if_cluster_time_went_back() {
        let mut meta = cluster();
        lead(&mut meta, &[3], 1000);
        let silence = Silence { observed: [(3, Duration::from_secs(600))].into(), ..new_leader(&[3], 1) };
        assert_eq!(silence.timed_out(&meta, TIMEOUT), BTreeSet::from([3]));
    }

    #[test]
    fn c5_a_provisional_jump_times_out_no_store() {
        let mut meta = cluster();
        lead(&mut meta, &[3], 1);
        let jumped = Silence { now_ms: Some(500_000 * MINUTE_MS), ..new_leader(&[3], 2) };
        assert!(jumped.timed_out(&meta, TIMEOUT).is_empty());
    }

    #[test]
    fn a_store_is_wiped_if_it_is_unreachable_and_a_newer_one_has_its_address() {
        let mut meta = founded(&["", "", ""]);
        let again = StoreReport { rpc_address: meta.stores[&2].report.rpc_address.clone(), ..report("empty", "") };
        meta.apply(MetaCommand::RegisterStore { store_id: None, report: again });
        assert_eq!(new_leader(&[2, 3], 1).wiped(&meta).collect::<Vec<_>>(), [2]);
        assert_eq!(new_leader(&[3], 1).wiped(&meta).count(), 0, "it answers at another address");
    }
}
