//! The state of one workspace in the memory of one node, which applies its own commands.
//!
//! The rest of the cluster may be working without this node, and know more. So the copy resolves only the alerts that it has fired.

use super::isolation::Isolation;
use crate::RulesHandle;
use crate::alertmanager;
use crate::group::{Command, WorkspaceState};
use alerting::LabelSet;
use alerting::alertmanager::alert::{Fingerprint, NEVER};
use alerting::alertmanager::state::{Notified, Told};
use alerting::rules::{Alert, AlertState, Change, RuleState};
use bytes::Bytes;
use db_client::leadership::Term;
use db_client::state::{Entry, GroupState, State};
use db_client::{CallError, Metadata, Unwritable};
use futures::future::BoxFuture;
use model::{ShardId, Timestamp};
use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// The name of the annotation that the alerts of a copy are sent with.
const ANNOTATION: &str = "sent_by_minority";
/// How long a frozen alert is repeated. The rest of the cluster may have resolved it.
const REPEATED_MS_MAX: i64 = 3_600_000;

/// What was copied, and why.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) workspace: String,
    pub(crate) group: ShardId,
    /// Since when the group cannot commit.
    pub(crate) start_ms: Timestamp,
    pub(crate) cause: Unwritable,
}

#[derive(Debug)]
struct Contents {
    group: GroupState<WorkspaceState>,
    /// The alerts that the group has notified, for as long as they fire.
    notified: BTreeSet<Fingerprint>,
    told: Told,
}

/// Takes the place of a Raft term.
#[derive(Debug)]
pub(crate) struct StateCopy {
    pub(crate) origin: Origin,
    pub(crate) made_ms: Timestamp,
    metadata: Arc<dyn Metadata>,
    contents: Arc<RwLock<Contents>>,
    changes: watch::Sender<()>,
    /// The key of each alert that the group has fired, and when it did.
    inherited: HashSet<(u64, Option<Timestamp>)>,
    notice: String,
    is_silent: AtomicBool,
    /// Whether a leader has taken the first round of the handover.
    pub(super) is_handed_over: AtomicBool,
    pub(super) isolation: Mutex<Isolation>,
}

impl StateCopy {
    pub(super) fn new(node: &RulesHandle, origin: Origin, state_key: String, replica: &WorkspaceState) -> Self {
        let (evaluator, mut alertmanager) = (replica.evaluator.clone(), replica.alertmanager.clone());
        // Their clients cannot repeat the posted alerts, which would otherwise resolve.
        let prolongation = alertmanager::Command::ProlongAlerts { revision: alertmanager.alerts_revision(), until_ms: NEVER };
        alertmanager.apply(replica.time_ms, prolongation);
        let mut notified = alertmanager.notified_alerts();
        notified.retain(|fingerprint| alertmanager.alerts().get(fingerprint).is_some_and(|stored| stored.is_open));
        let fired = evaluator.alerts().filter(|alert| alert.lifecycle.fired_at_ms.is_some());
        let inherited = fired.map(|alert| (alert.key(), alert.lifecycle.fired_at_ms)).collect();
        let state = WorkspaceState { time_ms: replica.time_ms, evaluator, alertmanager, ..WorkspaceState::default() };
        let group = GroupState { workspaces: [(state_key, state)].into() };
        let reason = if origin.cause == Unwritable::NoDiskSpace { "the disks of its cluster are full" } else { "it is in a minority" };
        let name = &node.local.config().node.name;
        Self {
            origin,
            made_ms: node.metadata.time().latest(),
            metadata: Arc::clone(&node.metadata),
            contents: Arc::new(RwLock::new(Contents { group, notified, told: Told::default() })),
            changes: watch::Sender::new(()),
            inherited,
            notice: format!(
                "Flotilla node {name} sent this on its own, because {reason}. New silences do not apply. A restart of that node ends these alerts."
            ),
            is_silent: AtomicBool::new(false),
            is_handed_over: AtomicBool::new(false),
            isolation: Mutex::default(),
        }
    }

    /// Whether the group has a leader again. Nothing is sent then.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    pub(super) fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }

    /// Whether the series of a target count as missing, because this node may have lost its network.
    pub(crate) fn has_lost(&self, target: u64) -> bool {
        self.isolation.lock().targets.contains(&target)
    }

    /// Whether all series do.
    pub(crate) fn has_lost_all(&self) -> bool {
        self.isolation.lock().is_total
    }

    /// Adds the annotation that says where an alert comes from.
    pub(crate) fn annotate(&self, annotations: &LabelSet) -> LabelSet {
        LabelSet::from_pairs(annotations.iter().filter(|(name, _)| *name != ANNOTATION).chain([(ANNOTATION, self.notice.as_str())]))
    }

    /// Returns the time before which an alert has been frozen for too long to be repeated. It is `None` in the first hour.
    pub(crate) fn outdated_ms(&self, now_ms: Timestamp) -> Option<Timestamp> {
        Some(now_ms - REPEATED_MS_MAX).filter(|outdated_ms| *outdated_ms > self.origin.start_ms)
    }

    /// Returns the alerts of a rule that external Alertmanagers get. One that the group has fired and that has ended expires there.
    pub(crate) fn outgoing(&self, alerts: &RuleState, now_ms: Timestamp) -> RuleState {
        let is_sent = |alert: &&Alert| match alert.state() {
            AlertState::Pending => false,
            AlertState::Firing => alert.lifecycle.changed_ms >= self.outdated_ms(now_ms),
            AlertState::Inactive => !self.inherited.contains(&(alert.key(), alert.lifecycle.fired_at_ms)),
        };
        let mut sent = RuleState::default();
        for alert in alerts.alerts().filter(is_sent) {
            sent.apply(Change::Put(Alert { annotations: self.annotate(&alert.annotations), ..alert.clone() }));
        }
        sent
    }

    /// Returns what receivers have been told from `since_ms` on. O(alerts).
    pub(super) fn notified_since(&self, since_ms: Timestamp) -> Notified {
        let Contents { group, notified, .. } = &*self.contents.read();
        group.workspaces.values().next().map(|state| state.alertmanager.notified_since(since_ms, notified)).unwrap_or_default()
    }

    pub(super) fn told(&self) -> Told {
        self.contents.read().told.clone()
    }
}

impl Contents {
    fn apply(&mut self, entry: Entry<Command>) -> serde_json::Result<Bytes> {
        if let Command::Alertmanager(alertmanager::Command::Begin(begins)) = &entry.command {
            begins.iter().for_each(|begin| self.told.note(&begin.notification, entry.time_ms));
        }
        let outcome = WorkspaceState::apply(&mut self.group, entry)?;
        for WorkspaceState { alertmanager: state, time_ms, .. } in self.group.workspaces.values_mut() {
            let has_ended = |fingerprint: &Fingerprint| !state.alerts().get(fingerprint).is_some_and(|stored| stored.is_open);
            let ended: BTreeSet<Fingerprint> = self.notified.extract_if(.., has_ended).collect();
            if !ended.is_empty() {
                state.withdraw(&ended);
            }
            // Nobody can read the history.
            state.apply(*time_ms, alertmanager::Command::TrimHistory(u64::MAX));
        }
        Ok(outcome)
    }
}

impl Term<WorkspaceState> for StateCopy {
    fn group(&self) -> ShardId {
        self.origin.group
    }

    fn number(&self) -> u64 {
        0
    }

    fn now(&self) -> Result<Timestamp, CallError> {
        Ok(self.metadata.time().latest())
    }

    fn applied(&self) -> MappedRwLockReadGuard<'_, GroupState<WorkspaceState>> {
        RwLockReadGuard::map(self.contents.read(), |contents| &contents.group)
    }

    fn watch(&self, _: &str) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn propose<'a>(&'a self, workspace: &'a str, command: Command) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let entry = Entry { workspace: workspace.to_owned(), time_ms: self.now()?, safe_ms: None, command };
            let contents = Arc::clone(&self.contents);
            let outcome = base::task::blocking(move || contents.write().apply(entry)).await.map_err(CallError::unavailable)?;
            self.changes.send_replace(());
            outcome.map_err(CallError::malformed)
        })
    }
}
