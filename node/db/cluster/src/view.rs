//! The newest meta state this node has applied or fetched, for everyone to read and watch, and what requests need of it, computed once
//! per change.

use crate::contents::Contents;
use crate::meta_sync::History;
use bytes::Bytes;
use meta::clock::ClockState;
use meta::command::DecodeError;
use meta::state::{Delta, MetaState, SharedMap, Version, WorkspaceRecord};
use model::generation::{GenerationError, GenerationList};
use model::planted::{self, Bug};
use relabel::LazyRelabel;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

/// A workspace as requests use it.
#[derive(Clone, Debug)]
pub struct Workspace {
    /// What the meta group knows of it.
    pub record: WorkspaceRecord,
    /// The record's shard map in the form that routing uses; an error is a broken invariant of the meta group.
    pub generations: Result<GenerationList, GenerationError>,
    /// The record's relabel and drop rules.
    pub relabel: Arc<LazyRelabel>,
}

/// One revision and what follows from it.
#[derive(Debug, Default)]
struct Shown {
    state: Arc<MetaState>,
    workspaces: SharedMap<String, Arc<Workspace>>,
    confirmed_ms: Option<i64>,
}

impl Shown {
    /// Computes what follows from `state`; workspaces that are as `before` had them are shared with it.
    fn new(state: Arc<MetaState>, before: &Self) -> Self {
        let mut workspaces = before.workspaces.clone();
        for (id, record) in state.workspaces.changes_since(&before.state.workspaces) {
            let Some(record) = record else {
                workspaces.remove(id);
                continue;
            };
            let known = before.workspaces.get(id);
            let kept = known.filter(|_| planted::is(Bug::RouterKeepsMap));
            let generations = kept.map_or_else(|| record.generation_list(), |known| known.generations.clone());
            if let Err(e) = &generations {
                tracing::error!(workspace = record.id, error = %e, "the workspace has no shard map");
            }
            let rules = &record.service.ingest.write_relabel_configs;
            let kept = known.filter(|known| known.record.service.ingest.write_relabel_configs == *rules);
            let relabel = kept.map_or_else(|| Arc::new(LazyRelabel::new(rules.clone())), |known| Arc::clone(&known.relabel));
            workspaces.insert(id.clone(), Arc::new(Workspace { record: record.clone(), generations, relabel }));
        }
        Self { confirmed_ms: state.confirmed_ms(), state, workspaces }
    }

    fn is_older_than(&self, state: &MetaState) -> bool {
        state.version() > self.state.version() || self.state.cluster_id.is_none() && state.cluster_id.is_some()
    }
}

/// A handle on the newest state; cheap to clone.
#[derive(Clone, Debug)]
pub struct MetaView {
    sender: Arc<watch::Sender<Arc<Shown>>>,
    /// Stands in for [`MetaState::clock`] until the meta group has one.
    local_clock: Arc<parking_lot::Mutex<Option<ClockState>>>,
    /// Its lock also serializes publishing.
    history: Arc<parking_lot::Mutex<History>>,
    contents: Arc<Contents>,
}

impl Default for MetaView {
    fn default() -> Self {
        Self {
            sender: Arc::new(watch::Sender::new(Arc::default())),
            local_clock: Arc::default(),
            history: Arc::default(),
            contents: Arc::default(),
        }
    }
}

impl MetaView {
    /// The newest state.
    #[must_use]
    pub fn get(&self) -> Arc<MetaState> {
        Arc::clone(&self.sender.borrow().state)
    }

    /// One workspace of the newest state.
    #[must_use]
    pub fn workspace(&self, id: &str) -> Option<Arc<Workspace>> {
        self.sender.borrow().workspaces.get(id).cloned()
    }

    /// A state of at least this revision; none by `deadline`.
    pub async fn reached(&self, revision: u64, deadline: Instant) -> Option<Arc<MetaState>> {
        self.wait_for(|state| state.revision >= revision, deadline).await
    }

    /// The first state that `is_wanted`; none by `deadline`.
    pub(crate) async fn wait_for(&self, is_wanted: impl Fn(&MetaState) -> bool, deadline: Instant) -> Option<Arc<MetaState>> {
        let mut changes = self.watch();
        loop {
            let newest = changes.newest();
            if is_wanted(&newest) {
                return Some(newest);
            }
            if !tokio::time::timeout_at(deadline, changes.changed()).await.ok()? {
                return None;
            }
        }
    }

    /// The workspace with a map that was decided later than that of `known`; none by `deadline`, or if the workspace is gone.
    pub async fn newer_map(&self, known: &WorkspaceRecord, deadline: Instant) -> Option<Arc<Workspace>> {
        let mut changes = self.watch();
        loop {
            changes.newest();
            let newest = self.workspace(&known.id)?;
            if newest.record.decided_rev > known.decided_rev {
                return Some(newest);
            }
            if !tokio::time::timeout_at(deadline, changes.changed()).await.ok()? {
                return None;
            }
        }
    }

    /// [`MetaState::confirmed_ms`] of the newest state.
    #[must_use]
    pub fn confirmed_ms(&self) -> Option<i64> {
        self.sender.borrow().confirmed_ms
    }

    /// What is known about jumps of cluster time: the meta group's record, or else this node's own observations.
    #[must_use]
    pub fn clock(&self) -> Option<ClockState> {
        let recorded = self.sender.borrow().state.clock;
        recorded.or_else(|| *self.local_clock.lock())
    }

    /// Sets what [`MetaView::clock`] returns while the meta group has no record.
    pub fn set_local_clock(&self, clock: ClockState) {
        *self.local_clock.lock() = Some(clock);
    }

    /// The safe time when cluster time is `now_ms`: the only time by which anything may be deleted (`invariants.md` C5). It is 0, so
    /// that nothing expires, while nothing is known about jumps.
    #[must_use]
    pub fn safe_ms(&self, now_ms: i64) -> i64 {
        self.clock().map_or(0, |clock| clock.safe_at(now_ms))
    }

    /// Whether it is known that no jump is provisional when cluster time is `now_ms`.
    #[must_use]
    pub fn trusts(&self, now_ms: i64) -> bool {
        self.clock().is_some_and(|clock| clock.trusts(now_ms))
    }

    /// Whether a group whose entry time is `time_ms` must step back to `now_ms`. Never before the meta group records the clock.
    #[must_use]
    pub fn steps_back(&self, time_ms: i64, now_ms: i64) -> bool {
        self.sender.borrow().state.clock.is_some_and(|clock| clock.steps_back(time_ms, now_ms))
    }

    /// Takes `state` if it is newer than what is shown. A state that differs only in time reports wakes no watcher.
    pub fn publish(&self, state: Arc<MetaState>) {
        let mut history = self.history.lock();
        let before = Arc::clone(&self.sender.borrow());
        if !before.is_older_than(&state) {
            return;
        }
        history.record(&before.state, &state);
        let is_revision = state.revision != before.state.revision || before.state.cluster_id.is_none();
        let next = Arc::new(Shown::new(state, &before));
        self.sender.send_if_modified(|shown| {
            *shown = next;
            is_revision
        });
    }

    /// Applies `deltas` to `state` and publishes every step, so that this node can pass the same deltas on.
    pub(crate) fn publish_deltas(&self, mut state: Arc<MetaState>, deltas: &[Bytes]) -> Result<(), DecodeError> {
        for delta in deltas {
            state = Arc::new(Delta::decode(delta)?.apply(&state)?);
            self.publish(Arc::clone(&state));
        }
        Ok(())
    }

    /// The newest state, and the deltas that lead to it from `version` if this node has them.
    pub(crate) fn with_deltas_since(&self, version: Version) -> (Arc<MetaState>, Vec<Bytes>) {
        let history = self.history.lock();
        (self.get(), history.since(version))
    }

    /// The contents of definitions that this node has.
    #[must_use]
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Watches for newer states, the present one included.
    #[must_use]
    pub fn watch(&self) -> MetaChanges {
        MetaChanges(self.sender.subscribe())
    }
}

/// Follows the meta state; intermediate revisions may be skipped.
#[derive(Debug)]
pub struct MetaChanges(watch::Receiver<Arc<Shown>>);

impl MetaChanges {
    /// The newest state; from now on only newer ones count as changes.
    pub fn newest(&mut self) -> Arc<MetaState> {
        Arc::clone(&self.0.borrow_and_update().state)
    }

    /// Waits until there is a state newer than the one seen last; answers `false` when there will be none.
    pub async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::MetaCommand;
    use meta::state::Limits;
    use meta::testing::{register, workspace};

    #[tokio::test]
    async fn only_newer_states_are_shown_and_unchanged_workspaces_are_kept() {
        let view = MetaView::default();
        let mut changes = view.watch();
        let mut state = MetaState::default();
        state.apply(MetaCommand::FoundCluster { cluster_id: "c".into(), members: vec![(1, 1)] });
        register(&mut state, 1, "");
        workspace(&mut state, "one", 3);
        let old = Arc::new(state.clone());
        view.publish(Arc::clone(&old));
        assert!(changes.changed().await);
        assert_eq!(changes.newest().revision, old.revision);
        let one = view.workspace("one").unwrap();
        assert_eq!(one.generations.as_ref().unwrap().as_slice()[0].shards.len(), 3);

        workspace(&mut state, "two", 3);
        state.apply(MetaCommand::ReportTime { store_id: 1, now_ms: 9, synced: None });
        view.publish(Arc::new(state.clone()));
        view.publish(old);
        assert_eq!((view.get().revision, view.confirmed_ms()), (state.revision, Some(9)));
        assert!(view.workspace("two").is_some());
        assert!(Arc::ptr_eq(&one, &view.workspace("one").unwrap()), "an unchanged workspace is not computed again");

        let limits = Limits { version: 0, out_of_order_window_ms: 5, late_window_ms: 5, retention_ms: 5, exemplars_max: 5 };
        state.apply(MetaCommand::SetLimits { id: "one".into(), limits });
        state.apply(MetaCommand::DeleteWorkspace { id: "two".into(), token: None });
        view.publish(Arc::new(state));
        assert_eq!(view.workspace("one").unwrap().record.limits.version, 2);
        assert!(view.workspace("two").is_none());
    }

    #[test]
    fn a_time_report_is_visible_and_wakes_no_watcher() {
        let view = MetaView::default();
        let mut state = MetaState { level: meta::FLOOR, ..meta::testing::founded(&[""]) };
        view.publish(Arc::new(state.clone()));
        let changes = view.watch();
        state.apply(MetaCommand::ReportTime { store_id: 1, now_ms: 9, synced: None });
        view.publish(Arc::new(state.clone()));
        assert_eq!((view.confirmed_ms(), changes.0.has_changed().unwrap()), (Some(9), false));
        workspace(&mut state, "w", 1);
        view.publish(Arc::new(state));
        assert!(changes.0.has_changed().unwrap());
    }
}
