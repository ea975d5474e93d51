//! Takes one rule group through its slots, on the leader: waits for a slot, has a node evaluate it, and commits the result.

mod namesakes;
mod recovery;
mod retire;
mod sending;
mod takeover;

use super::commit::commit;
use super::executor::{RuleResult, Task, TaskResult};
use super::external::Sent;
use super::outage::{Gate, GroupPosition, Outage, Pass, RuleCursors, monitor};
use super::scheduler::{Assignment, Order};
use super::state::{ALERTS_BYTES_MAX, Commit, Cursor, Edit, GroupId, GroupState};
use super::status::{PassReport, Progress};
use crate::group::{Leader, execute_on};
use crate::log::{Level, Log};
use crate::{RulesHandle, metrics};
use alerting::rules::{Change, LATE_SLOT_MS, SlotTiming};
use db_client::CallError;
use db_client::Placement;
use meta::service::DefinitionVersion;
use model::backoff::Backoff;
use model::time::duration;
use model::{StoreId, Timestamp, WorkspaceId};
use rule_definitions::definition::{Group, Output};
use rule_definitions::destination::Alertmanager;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));
/// Cluster time can jump, so a long wait looks at it again.
const SLEEP_MAX: Duration = Duration::from_secs(10);
const TASK_TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// After so many evaluations in a row that took longer than the interval, a group counts as unable to catch up.
const OVERRUNS_MAX: u32 = 3;
/// A longer link to an expression is left out, because every alert carries it.
const GENERATOR_URL_BYTES_MAX: usize = 8 << 10;

/// The keys of a rule and of its alert, and the bits of the alert's value.
type AlertValue = ((u64, u64), u64);

/// A pass, and what its commit follows.
#[derive(Debug)]
struct DuePass {
    pass: Pass,
    sequence: u64,
    /// The group's cursor.
    last: Cursor,
    /// The slots after it that are too old to be evaluated.
    missed: u64,
}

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
    /// How many slots this driver has committed in which no rule was skipped or behind.
    complete_slots: u64,
    /// When the evaluation of the current slot was first attempted.
    attempted_ms: Option<Timestamp>,
    sent: Sent,
    /// The rules that an outage has left behind the group's cursor, and whether one of them waits.
    cursors: Arc<RuleCursors>,
    is_waiting: bool,
    /// The slot of the last pass.
    passed_ms: Timestamp,
    /// The end of the last outage in which alerts have expired in external Alertmanagers.
    expired_ms: Option<Timestamp>,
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
            complete_slots: 0,
            attempted_ms: None,
            sent,
            cursors: Arc::new(cursors),
            is_waiting: false,
            passed_ms: Timestamp::MIN,
            expired_ms: None,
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
                self.report(|progress| Progress { delay_reason: Some(error.to_string()), ..progress.clone() });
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
        self.align(revision, assignment).await?;
        let observed = monitor::outages(&self.node, self.leader.workspace());
        let outages = self.leader.evaluator().recovery.outages(&self.node, &self.leader, &observed).await?;
        let now_ms = self.leader.now()?;
        let Some((sequence, last)) = self.read(|state| (state.sequence + 1, state.cursor)) else {
            // The cursor is committed before the first sample is written, so that a new leader knows where the group began.
            self.may_have_written = false;
            return self.commit(revision, 1, assignment.schedule.at(now_ms), Vec::new()).await;
        };
        let (next, missed) = assignment.schedule.next(last, now_ms, self.overruns >= OVERRUNS_MAX);
        self.note_expiry(&outages, last);
        self.send_late_alerts(last, now_ms).await;
        let node = Arc::clone(&self.node);
        let leader = Arc::clone(&self.leader);
        let id = self.id.clone();
        let gate = Gate { node: &node, leader: &leader, outages: &outages, id: &id, revision, assignment };
        let is_overrunning = self.overruns > 0;
        let position = GroupPosition { schedule: assignment.schedule, last, next, passed_ms: self.passed_ms, is_overrunning, now_ms };
        let Some(pass) = Box::pin(self.next_pass(&gate, position)).await? else {
            self.attempted_ms = None;
            return Ok(());
        };
        Box::pin(self.evaluate(&gate, DuePass { pass, sequence, last, missed }, &observed)).await
    }

    /// Has a node evaluate a pass, and commits it. Gives up if an outage begins that `observed` lacks.
    async fn evaluate(&mut self, gate: &Gate<'_>, due: DuePass, observed: &[Outage]) -> Result<(), CallError> {
        let Gate { node, leader, revision, assignment, .. } = *gate;
        let DuePass { pass, sequence, last, missed } = due;
        let slot = pass.slot;
        let unimported = Box::pin(gate.rules_reading_before(slot, self.imported_since_ms())).await?;
        let began_ms = leader.now()?;
        self.attempted_ms.get_or_insert(began_ms);
        // Shards do not check the term of a write. This check limits a deposed leader to the slot that it has begun.
        leader.confirm().await?;
        let began = Instant::now();
        let is_repeat = self.may_have_written;
        let store = match pass.turns.is_empty() && (unimported.is_empty() || node.metadata.view().get().level >= meta::LEVEL_OUTAGES) {
            true => self.placement.choose(&*node.local, &*node.metadata, &*node.peers),
            false => node.local.store_id(),
        };
        let mut task = self.task(revision, assignment, last, slot, store);
        task.skipped.extend(&unimported);
        task.inheriting.extend(unimported.iter().filter(|_| self.committed_version.is_none()));
        task.turns.clone_from(&pass.turns);
        task.behind_ms = self.cursors.earliest().into_values().min().map(|earliest_ms| (last.slot_ms - earliest_ms).max(0));
        let cursor = task.cursor_after();
        let mut postponed = recovery::postpone(&assignment.group, &mut task);
        let mut results = tokio::select! {
            biased;
            // A query that waits for a shard would be answered at the end of the outage, before any backlog.
            () = monitor::interrupted(node, leader.workspace(), observed) => {
                self.may_have_written = true;
                self.attempted_ms = None;
                return Ok(());
            }
            results = self.execute(store, task, &assignment.group) => results?,
        };
        let took = began.elapsed();
        for (index, result) in results.iter_mut().enumerate() {
            result.changes.splice(0..0, postponed.remove(&index).unwrap_or_default());
        }
        let cursors = self.cursors.after(&pass, assignment.group.compiled.iter().map(|rule| rule.key), cursor.slot_ms);
        let timing = SlotTiming { slot_ms: slot.slot_ms, began_ms, now_ms: leader.now()?, may_repeat: !cursors.is_empty() };
        let has_advanced = cursor != last;
        let (changes, values) = self.edits(&assignment.group, &mut results, timing);
        let outputs = has_advanced.then(|| self.output_edits(assignment)).into_iter().flatten();
        let edits = outputs.chain(changes).chain(self.cursor_edits(&cursors)).collect();
        self.commit(revision, sequence, cursor, edits).await?;
        self.complete_slots += u64::from(unimported.is_empty() && cursors.is_empty());
        self.cursors = Arc::new(cursors);
        self.passed_ms = slot.slot_ms;
        self.note_delay(took).await;
        if has_advanced && self.committed_version.replace(assignment.version) != Some(assignment.version) {
            // An evaluation of the previous version may have added alerts after the edit.
            leader.evaluator().orphaned.notify_one();
        }
        self.may_have_written = false;
        self.continuity = (!is_repeat).then_some((store, assignment.version));
        self.log_failures(&assignment.group, &results);
        let takes_part = |index: usize| pass.turns.get(&index).is_none_or(|turn| !turn.is_idle());
        let evaluated = assignment.group.compiled.iter().zip(results).enumerate();
        let stats = evaluated.map(|(index, (rule, result))| (rule.key, takes_part(index).then_some(result.stats))).collect();
        let report = PassReport { slot_ms: cursor.slot_ms, duration: took, stats, values, is_partial: !self.cursors.is_empty() };
        if pass.turns.is_empty() || report.stats.values().any(Option::is_some) {
            self.overruns = if took > duration(slot.interval_ms) { self.overruns.saturating_add(1) } else { 0 };
        }
        metrics::observe_iteration(leader.workspace(), took, if has_advanced { missed } else { 0 }, report.stats.values().flatten());
        metrics::count_skipped(leader.workspace(), pass.skipped);
        let rules = self.read(|state| state.rules.clone()).unwrap_or_default();
        self.report(|before| before.after(report, &rules));
        // With the time of an old slot, the alerts could have expired on arrival.
        self.send(if began_ms - slot.slot_ms > LATE_SLOT_MS { Cursor { slot_ms: timing.now_ms, ..slot } } else { slot }).await;
        Ok(())
    }

    fn task(&self, revision: u64, assignment: &Assignment, last: Cursor, slot: Cursor, store: StoreId) -> Task {
        let mut retired = Vec::new();
        if self.committed_version != Some(assignment.version) && slot.slot_ms > last.slot_ms {
            let current: BTreeSet<&Output> = assignment.group.compiled.iter().map(|rule| &rule.output).collect();
            retired = self.read(|state| state.outputs.clone()).unwrap_or_default();
            retired.retain(|output| !current.contains(output));
        }
        Task {
            group: self.id.clone(),
            version: assignment.version,
            revision,
            slot,
            last,
            is_repeat: self.may_have_written,
            is_continued: !self.may_have_written && retired.is_empty() && self.continuity == Some((store, assignment.version)),
            retired,
            skipped: BTreeSet::new(),
            turns: BTreeMap::new(),
            behind_ms: None,
            restoration: self.restoration(),
            inheriting: BTreeSet::new(),
            alerts: self.read(|state| state.rules.iter().map(|(key, rule)| (*key, rule.alerts.clone())).collect()).unwrap_or_default(),
            alerts_room_bytes: ALERTS_BYTES_MAX.saturating_sub(self.leader.read(|state| state.evaluator.alerts_bytes)),
            external_url: self.node.local.config().external_url(),
        }
    }

    async fn execute(&mut self, store: StoreId, task: Task, group: &Group) -> Result<Vec<RuleResult>, CallError> {
        // Each rule can run its query twice and wait for a rate limit. A node that hangs is noticed much earlier, by its pings.
        let rules = u32::try_from(group.compiled.len()).unwrap_or(u32::MAX);
        let timeout =
            self.node.local.config().query.timeout.saturating_mul(rules.saturating_add(1).saturating_mul(3)).min(TASK_TIMEOUT_MAX);
        let attempt = execute_on(&self.node, store, self.leader.workspace(), task, timeout);
        let result = self.node.peers.while_heard(store, Box::pin(attempt)).await;
        self.may_have_written |= !matches!(result, Some(Ok(TaskResult::Refused { .. })));
        let error = match result {
            Some(Ok(TaskResult::Done(results))) => return Ok(results),
            Some(Ok(TaskResult::Refused { reason } | TaskResult::Unavailable { reason })) => CallError::Unavailable { reason },
            Some(Err(error)) => error,
            None => CallError::unavailable(format_args!("node {store} does not respond")),
        };
        self.placement.avoid(store);
        Err(error)
    }

    /// Returns the edits that store the outputs of a new version.
    fn output_edits(&self, Assignment { group, version, .. }: &Assignment) -> Vec<Edit> {
        let outputs = group.compiled.iter().map(|rule| &rule.output);
        if self.committed_version == Some(*version) || self.read(|state| state.outputs.iter().eq(outputs.clone())) == Some(true) {
            return Vec::new();
        }
        std::iter::once(Edit::ClearOutputs).chain(outputs.cloned().map(Edit::AddOutput)).collect()
    }

    /// Takes the changes out of `results`. Returns those to commit, and the new values of alerts, which only the leader keeps.
    fn edits(&self, group: &Group, results: &mut [RuleResult], timing: SlotTiming) -> (Vec<Edit>, Vec<AlertValue>) {
        let (mut edits, mut values) = (Vec::new(), Vec::new());
        for (compiled, result) in group.compiled.iter().zip(results).filter(|(_, result)| !result.changes.is_empty()) {
            let (rule, mut is_linked) = (compiled.key, false);
            if self.is_upgraded() {
                let alerts = self.read(|state| state.rules.get(&rule).map(|rule| rule.alerts.clone())).flatten().unwrap_or_default();
                alerts.0.account_for_timing(&mut result.changes, timing);
            }
            for change in std::mem::take(&mut result.changes) {
                if let Change::Value { key, value_bits } = change {
                    values.push(((rule, key), value_bits));
                    continue;
                }
                if !std::mem::replace(&mut is_linked, true) {
                    edits.push(Edit::Link { rule, generator_url: self.generator_url(&compiled.expr.to_string()) });
                }
                edits.push(Edit::Alert { rule, change });
            }
        }
        (edits, values)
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

    fn log_failures(&self, group: &Group, results: &[RuleResult]) {
        let Some(log) = Log::of(&self.node, self.leader.workspace()) else { return };
        let GroupId { namespace, name } = &self.id;
        for (rule, result) in group.definition.rules.iter().zip(results) {
            if let Some(error) = &result.stats.error {
                let text = format!("Evaluating rule failed, name={}, group={name}, namespace={namespace}, err={error}", rule.name);
                log.ruler(Level::Error, text, &self.id.log_fields(&rule.name));
            }
        }
    }

    /// Reads the replicated state of the group, if it has one.
    fn read<T>(&self, read: impl FnOnce(&GroupState) -> T) -> Option<T> {
        self.leader.read(|state| state.evaluator.group(&self.id).map(read))
    }

    fn report(&self, change: impl FnOnce(&Progress) -> Progress) {
        let groups = &self.leader.evaluator().groups;
        let before = groups.lock().get(&self.id).map(|running| Arc::clone(&running.progress)).unwrap_or_default();
        let after = Arc::new(change(&before));
        if let Some(running) = groups.lock().get_mut(&self.id) {
            running.progress = after;
        }
    }
}
