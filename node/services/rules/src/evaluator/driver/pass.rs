//! Has a node evaluate one slot of a group, and commits the result.

use super::{Driver, recovery};
use crate::evaluator::executor::{RuleResult, Task, TaskResult};
use crate::evaluator::outage::{Gate, Outage, Pass, monitor};
use crate::evaluator::room::RuleRoom;
use crate::evaluator::scheduler::Assignment;
use crate::evaluator::state::{ALERTS_BYTES_MAX, Cursor, Edit, GroupId, GroupState};
use crate::evaluator::status::PassReport;
use crate::group::execute_on;
use crate::log::{Level, Log};
use crate::metrics;
use alerting::rules::{AlertLoad, Change, LATE_SLOT_MS, SlotTiming};
use db_client::CallError;
use futures::future::select;
use model::time::duration;
use model::{StoreId, Timestamp};
use rule_definitions::definition::{Group, Output};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

const TASK_TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// Until this long after its slot, an evaluation waits for the scrapes that were answered before it.
const SCRAPES_WAIT_MS_MAX: i64 = 1_000;

/// The keys of a rule and of its alert, and the bits of the alert's value.
type AlertValue = ((u64, u64), u64);

/// A pass, and what its commit follows.
#[derive(Debug)]
pub(super) struct DuePass {
    pub(super) pass: Pass,
    pub(super) sequence: u64,
    /// The group's cursor.
    pub(super) last: Cursor,
    /// The slots after it that are too old to be evaluated.
    pub(super) missed: u64,
}

impl Driver {
    /// Gives up if an outage begins that `observed` lacks, or the group falls back.
    pub(super) async fn evaluate(&mut self, gate: &Gate<'_>, due: DuePass, observed: &[Outage]) -> Result<(), CallError> {
        let Gate { node, leader, revision, assignment, .. } = *gate;
        let DuePass { pass, sequence, last, missed } = due;
        let slot = pass.slot;
        let unimported = Box::pin(gate.rules_reading_before(slot, self.imported_since_ms())).await?;
        let began_ms = leader.now()?;
        self.attempted_ms.get_or_insert(began_ms);
        // Shards do not check the term of a write. This check limits a deposed leader to the slot that it has begun.
        let (confirmed, waited) = tokio::join!(leader.confirm(), self.flush_scrapes(slot, began_ms));
        confirmed?;
        let began = Instant::now();
        let is_repeat = self.may_have_written;
        let may_move = pass.turns.is_empty() && !self.has_many_alerts();
        let store = match may_move {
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
        let interrupted = async {
            select(pin!(monitor::interrupted(node, leader.workspace(), observed)), pin!(monitor::stopped(node, leader))).await;
        };
        let mut results = tokio::select! {
            biased;
            // A query that waits for a shard would be answered at the end of the outage, before any backlog.
            () = interrupted => {
                self.may_have_written = true;
                self.attempted_ms = None;
                return Ok(());
            }
            results = self.execute(store, task, &assignment.group) => results?,
        };
        Box::pin(self.admit(store, &assignment.group, &mut results)).await?;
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
            self.overruns = if waited + took > duration(slot.interval_ms) { self.overruns.saturating_add(1) } else { 0 };
        }
        metrics::observe_iteration(leader.workspace(), took, if has_advanced { missed } else { 0 }, report.stats.values().flatten());
        metrics::count_skipped(leader.workspace(), pass.skipped);
        let rules = self.read(|state| state.rules.clone()).unwrap_or_default();
        self.report(|before| before.after(report, &rules));
        // With the time of an old slot, the alerts could have expired on arrival.
        self.send(if began_ms - slot.slot_ms > LATE_SLOT_MS { Cursor { slot_ms: timing.now_ms, ..slot } } else { slot }).await;
        Ok(())
    }

    /// Waits until the scrapes that wait for a shared write are stored, and returns how long that took. A late slot does not wait.
    async fn flush_scrapes(&self, slot: Cursor, now_ms: Timestamp) -> Duration {
        let began = Instant::now();
        // After an outage the newest slot goes first, so a wait that reached the next one would starve all earlier slots.
        let left_ms = SCRAPES_WAIT_MS_MAX.min(slot.interval_ms / 2) - (now_ms - slot.slot_ms).max(0);
        if let Some(queues) = self.node.scrape_queues.get().and_then(Weak::upgrade).filter(|_| left_ms > 0) {
            let _ = tokio::time::timeout(duration(left_ms), queues.flush(self.leader.workspace())).await;
        }
        began.elapsed()
    }

    /// Whether the group is evaluated on the leader, which has its alerts and knows how far they may grow.
    fn has_many_alerts(&self) -> bool {
        self.lacks_room || self.read(GroupState::load).unwrap_or_default().memory_bytes > self.node.alert_pool().small_work_bytes()
    }

    /// Reserves what the results of another node add. Fails if the slot has to be repeated on the leader, which has done so for its own.
    async fn admit(&mut self, store: StoreId, group: &Group, results: &mut [RuleResult]) -> Result<(), CallError> {
        self.lacks_room = results.iter().any(|result| !result.stats.omissions.is_empty());
        if store == self.node.local.store_id() {
            return Ok(());
        }
        for (compiled, result) in group.compiled.iter().zip(results) {
            if self.lacks_room || result.changes.is_empty() {
                continue;
            }
            let alerts = self.read(|state| state.rules.get(&compiled.key).map(|rule| rule.alerts.clone())).flatten().unwrap_or_default();
            let growth = alerts.0.growth(&result.changes);
            if growth != AlertLoad::default() {
                let link_bytes = self.generator_url(&compiled.expr.to_string()).len();
                let room = RuleRoom { node: &self.node, leader: &self.leader, held: alerts.0.load(), link_bytes };
                result.reservation = room.reserve(growth).await.map(Arc::new);
                self.lacks_room = result.reservation.is_none();
            }
        }
        if self.lacks_room { Err(CallError::unavailable("the group has too many alerts for another node")) } else { Ok(()) }
    }

    pub(super) fn task(&self, revision: u64, assignment: &Assignment, last: Cursor, slot: Cursor, store: StoreId) -> Task {
        let mut retired = Vec::new();
        if self.committed_version != Some(assignment.version) && slot.slot_ms > last.slot_ms {
            let current: BTreeSet<&Output> = assignment.group.compiled.iter().map(|rule| &rule.output).collect();
            retired = self.read(|state| state.outputs.clone()).unwrap_or_default();
            retired.retain(|output| !current.contains(output));
        }
        let is_local = store == self.node.local.store_id();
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
            growth_bytes_max: (!is_local).then(|| self.node.alert_pool().small_work_bytes()),
            leader: is_local.then(|| Arc::clone(&self.leader)),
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
    pub(super) fn edits(&self, group: &Group, results: &mut [RuleResult], timing: SlotTiming) -> (Vec<Edit>, Vec<AlertValue>) {
        let (mut edits, mut values) = (Vec::new(), Vec::new());
        for (compiled, result) in group.compiled.iter().zip(results).filter(|(_, result)| !result.changes.is_empty()) {
            let (rule, mut is_linked) = (compiled.key, false);
            let alerts = self.read(|state| state.rules.get(&rule).map(|rule| rule.alerts.clone())).flatten().unwrap_or_default();
            alerts.0.account_for_timing(&mut result.changes, timing);
            for change in std::mem::take(&mut result.changes) {
                if let Change::Value { key, value_bits } = change {
                    values.push(((rule, key), value_bits));
                    continue;
                }
                if !std::mem::replace(&mut is_linked, true) {
                    edits.push(Edit::Link { rule, generator_url: self.generator_url(&compiled.expr.to_string()) });
                }
                tracing::trace!(group = self.id.name, rule, ?timing, ?change, "an alert changes");
                edits.push(Edit::Alert { rule, change });
            }
        }
        (edits, values)
    }

    pub(super) fn log_failures(&self, group: &Group, results: &[RuleResult]) {
        let Some(log) = Log::of(&self.node, self.leader.workspace()) else { return };
        let GroupId { namespace, name } = &self.id;
        for (rule, result) in group.definition.rules.iter().zip(results) {
            if let Some(error) = &result.stats.error {
                let text = format!("Evaluating rule failed, name={}, group={name}, namespace={namespace}, err={error}", rule.name);
                log.ruler(Level::Error, text, &self.id.log_fields(&rule.name));
            }
        }
    }
}
