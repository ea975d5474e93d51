//! Takes one rule group through its slots, on the leader: waits for a slot, has a node evaluate it, and commits the result.

mod fallback;
mod lost_access;
mod namesakes;
mod pass;
mod recovery;
mod retire;
mod sending;
mod takeover;

use super::commit::commit;
use super::external::Sent;
use super::outage::{Gate, GroupPosition, RuleCursors, monitor};
use super::scheduler::{Assignment, Order};
use super::state::{Commit, Cursor, Edit, GroupId, GroupState};
use super::status::Progress;
use crate::group::Leader;
use crate::log::{Level, Log};
use crate::minority::handover::await_copy;
use crate::{RulesHandle, metrics};
use db_client::CallError;
use db_client::Placement;
use meta::service::DefinitionVersion;
use model::backoff::Backoff;
use model::{StoreId, Timestamp, WorkspaceId};
use pass::DuePass;
use rule_definitions::definition::Group;
use rule_definitions::destination::Alertmanager;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));
/// Cluster time can jump, so a long wait looks at it again.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// After so many evaluations in a row that took longer than the interval, a group counts as unable to catch up.
const OVERRUNS_MAX: u32 = 3;
/// A failover or an impaired node delays a slot by at most this much.
pub(super) const FAILOVER_MS_MAX: i64 = 15_000;
/// A longer link to an expression is left out, because every alert carries it.
pub(super) const GENERATOR_URL_BYTES_MAX: usize = 8 << 10;

#[derive(Debug)]
pub(super) struct Driver {
    node: Arc<RulesHandle>,
    leader: Arc<Leader>,
    id: GroupId,
    orders: watch::Receiver<Order>,
    placement: Placement,
    /// Whether an attempt after the last commit may have written samples. That of an earlier leader counts too.
    may_have_written: bool,
    /// The node that evaluated the last slot, if it was evaluated exactly once, and the version that it had.
    continuity: Option<(StoreId, DefinitionVersion)>,
    /// The version whose outputs are committed.
    committed_version: Option<DefinitionVersion>,
    /// The definition whose keys the stored alerts have.
    aligned: Option<Arc<Group>>,
    overruns: u32,
    /// Whether the last attempt left alerts out, or had more than another node may add. The next one then runs on the leader.
    lacks_room: bool,
    /// How many slots this driver has committed in which no rule was skipped or behind.
    complete_slots: u64,
    /// Whether the state from before a takeover is gone.
    has_taken_over: bool,
    /// When the evaluation of the current slot was first attempted.
    attempted_ms: Option<Timestamp>,
    sent: Sent,
    /// The alert that fires while the group may not read its sources.
    lost_access: Option<alerting::rules::Alert>,
    /// The rules that an outage has left behind the group's cursor, and whether one of them waits.
    cursors: Arc<RuleCursors>,
    is_waiting: bool,
    /// The keys of the rules that an edit has added since the last plan, each with its last slot if it has waited in another group.
    added_rules: BTreeMap<u64, Option<Timestamp>>,
    /// The slot of the last pass.
    passed_ms: Timestamp,
    /// The end of the last outage in which alerts have expired in external Alertmanagers.
    expired_ms: Option<Timestamp>,
    /// The last slot that was evaluated without writes, and whether the next one will be.
    fallback_ms: Option<Timestamp>,
    is_falling_back: bool,
    /// Those of the operator's file, if it is that of the workspace.
    alertmanagers: Option<watch::Receiver<Vec<Arc<Alertmanager>>>>,
}

impl Driver {
    pub(super) fn new(node: Arc<RulesHandle>, leader: Arc<Leader>, id: GroupId, orders: watch::Receiver<Order>) -> Self {
        let placement = Placement::new(&format!("{}/{};{}", leader.workspace(), id.namespace, id.name));
        let alertmanagers = node.definitions.watch_operator_alertmanagers(leader.workspace());
        let now_ms = node.metadata.time().latest();
        let inherit = |group: &GroupState| {
            (
                RuleCursors::restore(&group.waiting, group.cursor.interval_ms),
                Sent::after_failover(&group.rules, group.cursor.slot_ms, now_ms),
            )
        };
        let (cursors, sent) = leader.read(|state| state.evaluator.group(&id).map(inherit)).unwrap_or_default();
        Self {
            node,
            leader,
            id,
            orders,
            placement,
            may_have_written: true,
            continuity: None,
            committed_version: None,
            aligned: None,
            overruns: 0,
            lacks_room: false,
            complete_slots: 0,
            has_taken_over: false,
            attempted_ms: None,
            sent,
            lost_access: None,
            cursors: Arc::new(cursors),
            is_waiting: false,
            added_rules: BTreeMap::new(),
            passed_ms: Timestamp::MIN,
            expired_ms: None,
            fallback_ms: None,
            is_falling_back: false,
            alertmanagers,
        }
    }

    /// Runs until the group has been removed.
    pub(super) async fn run(mut self) {
        self.await_import().await;
        let mut backoff = BACKOFF.first();
        loop {
            let Order { revision, assignment } = self.orders.borrow_and_update().clone();
            let step = match &assignment {
                Some(assignment) => self.advance(revision, assignment).await,
                None if self.leave() => return,
                None => self.retire().await,
            };
            let Err(error) = step else {
                backoff = BACKOFF.first();
                continue;
            };
            let GroupId { namespace, name } = &self.id;
            tracing::debug!(workspace = self.leader.workspace(), namespace, group = name, %error, "a slot is evaluated again");
            metrics::count_retry(self.leader.workspace());
            // A single failure is normal, for example when a node learns of an edit before the leader does.
            if backoff > BACKOFF.first() {
                // The text of this error would blame the control group for a shard.
                let reason = if let CallError::Unavailable { reason } = &error { reason.clone() } else { error.to_string() };
                self.report(|progress| Progress { delay_reason: Some(reason), ..progress.clone() });
                if let Some(log) = Log::of(&self.node, self.leader.workspace()) {
                    let fields = [("group", name.as_str()), ("namespace", namespace.as_str())];
                    log.ruler(Level::Warn, format_args!("Evaluating group is delayed, err={error}"), &fields);
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = BACKOFF.after(backoff);
        }
    }

    /// Evaluates the next slot if it is due. Otherwise waits for it, or for another order.
    async fn advance(&mut self, revision: u64, assignment: &Assignment) -> Result<(), CallError> {
        await_copy(&self.node, &self.leader, self.read(GroupState::pending_ms)).await?;
        self.drop_superseded_state(revision, assignment).await?;
        self.align(revision, assignment).await?;
        let observed = monitor::outages(&self.node, self.leader.workspace());
        let mut outages = self.leader.evaluator().recovery.outages(&self.node, &self.leader, &observed).await?;
        self.drop_superseded_outages(&mut outages);
        let now_ms = self.leader.now()?;
        let Some((sequence, last)) = self.read(|state| (state.sequence + 1, state.cursor)) else {
            // The cursor is committed before the first sample is written, so that a new leader knows where the group began.
            self.may_have_written = false;
            return self.commit(revision, 1, assignment.schedule.at(now_ms), Vec::new()).await;
        };
        let node = Arc::clone(&self.node);
        let leader = Arc::clone(&self.leader);
        let id = self.id.clone();
        self.fallback_ms = self.fallback_ms.filter(|_| !outages.is_empty());
        let gate = Gate { node: &node, leader: &leader, outages: &outages, id: &id, revision, assignment };
        if let Some(stoppage) = monitor::stoppage(&node, &leader) {
            return Box::pin(self.fall_back(&gate, stoppage)).await;
        }
        self.end_fallback();
        let (next, missed) = assignment.schedule.next(last, now_ms, self.overruns >= OVERRUNS_MAX);
        self.note_expiry(&outages, last);
        self.send_late_alerts(last, now_ms).await;
        let is_overrunning = self.overruns > 0;
        let position = GroupPosition { schedule: assignment.schedule, last, next, passed_ms: self.passed_ms, is_overrunning, now_ms };
        let planned = tokio::select! {
            biased;
            planned = Box::pin(self.next_pass(&gate, position)) => planned?,
            () = monitor::stopped(&node, &leader), if outages.last().is_some_and(|outage| !outage.has_ended_by(now_ms)) => return Ok(()),
        };
        let Some(pass) = planned else {
            self.attempted_ms = None;
            // The state may lack the wait: none was stored before feature level 12.
            let is_unstored = self.is_waiting && self.read(|state| state.waiting.is_empty() && state.cursor == last) == Some(true);
            let edits = if is_unstored { self.cursor_edits(&self.cursors) } else { Vec::new() };
            return if edits.is_empty() { Ok(()) } else { self.commit(revision, sequence, last, edits).await };
        };
        Box::pin(self.evaluate(&gate, DuePass { pass, sequence, last, missed }, &observed)).await
    }

    fn generator_url(&self, expr: &str) -> String {
        let link = Some(alerting::template::table_link(expr)).filter(|link| link.len() <= GENERATOR_URL_BYTES_MAX);
        let workspace = self.leader.workspace();
        let prefix = if workspace == WorkspaceId::DEFAULT { String::new() } else { format!("/workspaces/{workspace}") };
        self.node.local.config().external_url() + &link.map(|link| prefix + &link).unwrap_or_default()
    }

    /// Fails if the state of the group has changed since `sequence` was read.
    async fn commit(&self, revision: u64, sequence: u64, cursor: Cursor, edits: Vec<Edit>) -> Result<(), CallError> {
        let before = self.read(|state| state.cursor);
        let is_applied = commit(&self.leader, Commit { group: self.id.clone(), sequence, revision, cursor, staged: 0, edits }).await?;
        let is_applied = is_applied || before != Some(cursor) && self.read(|state| state.cursor) == Some(cursor);
        if is_applied { Ok(()) } else { Err(CallError::unavailable("the alerts of the group changed during its evaluation")) }
    }

    /// Reads the replicated state of the group, if it has one.
    fn read<T>(&self, read: impl FnOnce(&GroupState) -> T) -> Option<T> {
        self.leader.read(|state| state.evaluator.group(&self.id).map(read))
    }

    fn report(&self, change: impl FnOnce(&Progress) -> Progress) {
        let groups = &self.leader.evaluator().groups;
        let before = groups.lock().get(&self.id).map(|running| Arc::clone(&running.progress)).unwrap_or_default();
        let after = Arc::new(change(&before));
        let has_omitted = before.omitted_alerts() > 0 || after.omitted_alerts() > 0;
        if let Some(running) = groups.lock().get_mut(&self.id) {
            running.progress = after;
        }
        if has_omitted {
            self.leader.set_gauge(metrics::set_omitted_alerts, self.leader.evaluator().omitted_alerts());
        }
    }
}
