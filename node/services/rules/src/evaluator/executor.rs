//! Evaluates one slot of one rule group, on any node.

mod admit;
pub(super) mod fallback;
mod inherit;
mod templates;

use super::outage::{RuleTurn, SlotWait, keeps_target_labels};
use super::queries::{Failure, Querier};
use super::restore::Restoration;
use super::room;
use super::stale::{Tracker, read_live_series};
use super::state::{Cursor, GroupId, SharedAlerts};
use super::status::RuleStats;
use super::writer::Writer;
use crate::RulesHandle;
use crate::group::Leader;
use crate::pool::{Reservation, WorkTurn};
use alerting::rules::{AlertLoad, Change, Outcome, RuleKind, RuleState, Sample};
use db_client::Workspace;
use meta::service::DefinitionVersion;
use model::Labels;
use model::time::duration;
use rule_definitions::definition::{self, Group, Output};
use rule_definitions::settings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long this node waits to learn of the definition that the leader has.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(2);
/// The result of a recording rule is labelled on the reactor up to this many series.
const INLINE_SERIES_MAX: usize = 500;

/// One slot of one group, which a leader gives to any node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Task {
    pub(super) group: GroupId,
    pub(super) version: DefinitionVersion,
    /// A revision of the meta state that has this version.
    pub(super) revision: u64,
    pub(super) slot: Cursor,
    /// The slot that was committed last.
    pub(super) last: Cursor,
    /// Whether an earlier attempt at this slot may have written samples.
    pub(super) is_repeat: bool,
    /// Whether the last slot was evaluated exactly once, with this version, by the node that gets this task.
    pub(super) is_continued: bool,
    /// The outputs of the last slot that no rule has now.
    pub(super) retired: Vec<Output>,
    /// The indexes of the rules whose samples are still being imported.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) skipped: BTreeSet<usize>,
    /// After an outage, which rules and alerts are evaluated, by the index of the rule. The leader runs such a task itself.
    #[serde(skip)]
    pub(super) turns: BTreeMap<usize, RuleTurn>,
    /// With those, how far the slowest rule is behind `last`.
    #[serde(skip)]
    pub(super) behind_ms: Option<i64>,
    /// Set for the first slots on a node that has replaced a Prometheus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restoration: Option<Restoration>,
    /// The indexes of the skipped rules that take over the firing alerts of that Prometheus.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) inheriting: BTreeSet<usize>,
    /// By rule key.
    pub(super) alerts: BTreeMap<u64, SharedAlerts>,
    /// By how much the stored size of the alerts may grow on another node than the leader.
    pub(super) alerts_room_bytes: usize,
    /// The memory that the alerts of a rule may add there. If they need more, the node stops, and the leader repeats the slot itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) growth_bytes_max: Option<usize>,
    /// Set if the leader runs the task.
    #[serde(skip)]
    pub(super) leader: Option<Arc<Leader>>,
    pub(super) external_url: String,
}

impl Task {
    /// Returns the cursor of the group after this task. It does not move if a rule makes up for an earlier slot.
    pub(super) fn cursor_after(&self) -> Cursor {
        if self.slot.slot_ms > self.last.slot_ms { self.slot } else { self.last }
    }
}

/// The result of a [`Task`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TaskResult {
    /// The samples are written. There is one result for each rule, in the order of the group.
    Done(Vec<RuleResult>),
    /// The node has done nothing, because it lacks the definition.
    Refused {
        /// Why.
        reason: String,
    },
    /// The slot has to be repeated. Some of its samples may be written.
    Unavailable {
        /// Why.
        reason: String,
    },
}

/// What the evaluation of one rule changed and cost.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RuleResult {
    pub(super) changes: Vec<Change>,
    pub(super) stats: RuleStats,
    /// The memory for the changes, until they are committed.
    #[serde(skip)]
    pub(super) reservation: Option<Arc<Reservation>>,
}

/// What a node keeps of the slot of a group that it evaluated last.
#[derive(Debug)]
pub(super) struct Memory {
    slot: Cursor,
    version: DefinitionVersion,
    tracker: Tracker,
    /// How long the query of each rule took.
    durations: Vec<Duration>,
    pub(super) expires: Instant,
}

pub(crate) async fn execute(node: &Arc<RulesHandle>, workspace: &str, task: Task) -> TaskResult {
    let (workspace, group) = match find(node, workspace, &task).await {
        Ok(found) => found,
        Err(failure) => return TaskResult::Refused { reason: failure.to_string() },
    };
    let evaluation = async {
        base::span::set_workspace(&workspace.record.id);
        base::span::set_detail(&format!("{}/{}", task.group.namespace, task.group.name).into());
        Box::pin(evaluate(node, &workspace, &group, &task)).await
    };
    let is_success =
        |results: &Result<Vec<RuleResult>, Failure>| results.as_ref().is_ok_and(|all| all.iter().all(|rule| rule.stats.error.is_none()));
    match node.local.tracer().trace("rule_group", None, evaluation, is_success).await {
        Ok(results) => TaskResult::Done(results),
        Err(failure) => TaskResult::Unavailable { reason: failure.to_string() },
    }
}

async fn find(node: &RulesHandle, id: &str, task: &Task) -> Result<(Arc<Workspace>, Arc<Group>), Failure> {
    let outdated = || Failure::unavailable(format_args!("node {} has another version of the rule group", node.local.store_id()));
    node.metadata.view().reached(task.revision, Instant::now() + DEFINITION_TIMEOUT).await.ok_or_else(outdated)?;
    let workspace = node.metadata.view().workspace(id).ok_or_else(outdated)?;
    let stored = workspace.record.service.rules.get(&task.group.namespace);
    let stored = stored.filter(|stored| DefinitionVersion::from(*stored) == task.version).ok_or_else(outdated)?;
    let loaded = definition::load(&node.definitions, id, &task.group.namespace, stored).await.map_err(Failure::unavailable)?;
    let group = loaded.map_err(Failure::unavailable)?.groups.get(&task.group.name).cloned().ok_or_else(outdated)?;
    Ok((workspace, group))
}

async fn evaluate(node: &RulesHandle, workspace: &Arc<Workspace>, group: &Arc<Group>, task: &Task) -> Result<Vec<RuleResult>, Failure> {
    let (id, time_ms, interval) = (&workspace.record.id, task.slot.sample_ms(), duration(task.slot.interval_ms));
    let memory = node.rule_cache.with(id, |cache| cache.memories.remove(&task.group)).filter(|memory| memory.version == task.version);
    let mut durations = memory.as_ref().map_or_else(|| vec![Duration::ZERO; group.compiled.len()], |memory| memory.durations.clone());
    let mut tracker = match memory.filter(|memory| task.is_continued && memory.slot == task.last) {
        Some(memory) => memory.tracker,
        None => {
            let outputs: Vec<&Output> = group.compiled.iter().map(|rule| &rule.output).chain(&task.retired).collect();
            let live = read_live_series(node, &workspace.record, outputs, task.last, task.behind_ms, time_ms.saturating_sub(1)).await?;
            let group = Arc::clone(group);
            node.local.compute(move || Tracker::recover(&group, live)).await.map_err(Failure::unavailable)?
        }
    };
    let throttle_deadline = Instant::now() + interval.min(node.local.config().query.timeout);
    let mut writer = Writer::new(node, workspace, time_ms, throttle_deadline, task.is_repeat);
    let settings = settings::of(&node.definitions, workspace).await.map_err(Failure::unavailable)?;
    let querier = Querier::new(node, workspace, time_ms, throttle_deadline).with_settings(&settings).with_sources(
        workspace,
        &task.group.namespace,
        &group.definition,
    );
    let querier = querier.with_barriers(&writer.barriers);
    let room_bytes = task.alerts_room_bytes;
    let load_max = AlertLoad::default();
    let mut run = Run { node, workspace, group, task, querier, room_bytes, load_max, work: WorkTurn::default(), turn: None, wait: None };
    let mut results = vec![RuleResult::default(); group.compiled.len()];
    for (place, &index) in group.stages.iter().flat_map(|stage| stage.iter().enumerate()) {
        // A stage reads the results of the earlier ones.
        if place == 0 {
            writer.flush().await?;
        }
        let (began, result) = (Instant::now(), &mut results[index]);
        run.turn = task.turns.get(&index).cloned();
        if run.turn.as_ref().is_some_and(RuleTurn::is_idle) {
            tracker.keep(index);
            continue;
        }
        if task.skipped.contains(&index) {
            tracker.keep(index);
            result.stats.is_skipped = true;
            match Box::pin(run.skipped_rule(index, result)).await {
                Err(Failure::Rule { reason }) => result.stats.error = Some(reason),
                other => other?,
            }
            continue;
        }
        let evaluated = run.rule(index, &mut durations[index], result).await;
        let work = std::mem::take(&mut run.work);
        match evaluated {
            Ok(_) if task.growth_bytes_max.is_some() && !result.stats.omissions.is_empty() => return Ok(results),
            Ok(Outcome { samples, stale, .. }) => {
                result.stats.samples_written = samples.len() as u64;
                let ended = match run.series_of_some_alerts(index, &result.changes) {
                    Some(series) => {
                        tracker.replace(index, series);
                        stale
                    }
                    None => tracker.advance(index, &samples),
                };
                result.stats.duration = began.elapsed();
                writer.push(index, samples, ended).await?;
                if work.is_large() {
                    writer.flush().await?;
                }
            }
            Err(Failure::Rule { reason }) => {
                tracker.keep(index);
                (result.stats.error, result.stats.duration) = (Some(reason), began.elapsed());
            }
            Err(unavailable) => return Err(unavailable),
        }
    }
    writer.push(results.len(), Vec::new(), tracker.finish()).await?;
    writer.flush().await?;
    for (index, result) in results.iter_mut().enumerate() {
        result.stats.error = result.stats.error.take().or_else(|| writer.errors.remove(&index));
    }
    let memory = Memory { slot: task.cursor_after(), version: task.version, tracker, durations, expires: Instant::now() + 3 * interval };
    node.rule_cache.with(id, |cache| cache.memories.insert(task.group.clone(), memory));
    Ok(results)
}

struct Run<'a> {
    node: &'a RulesHandle,
    workspace: &'a Arc<Workspace>,
    group: &'a Arc<Group>,
    task: &'a Task,
    querier: Querier<'a>,
    /// What is left of [`Task::alerts_room_bytes`].
    room_bytes: usize,
    /// How far the alerts of the current rule may grow.
    load_max: AlertLoad,
    /// The temporary memory of the current rule.
    work: WorkTurn,
    /// That of the current rule.
    turn: Option<RuleTurn>,
    /// Why all or some of its results are frozen, if its group has fallen back.
    wait: Option<SlotWait>,
}

impl Run<'_> {
    /// Returns the series that an alerting rule has after `changes`, if some of its alerts may have been left out.
    fn series_of_some_alerts(&self, index: usize, changes: &[Change]) -> Option<Vec<Labels>> {
        let rule = Some(&self.group.definition.rules[index]).filter(|rule| rule.kind == RuleKind::Alerting && self.turn.is_some())?;
        let mut alerts = Arc::unwrap_or_clone(self.task.alerts.get(&self.group.compiled[index].key).cloned().unwrap_or_default().0);
        changes.iter().for_each(|change| _ = alerts.apply(change.clone()));
        Some(alerts.series(rule))
    }

    /// Evaluates one rule and returns what to write.
    async fn rule(&mut self, index: usize, query_time: &mut Duration, result: &mut RuleResult) -> Result<Outcome, Failure> {
        let (rule, compiled) = (&self.group.definition.rules[index], &self.group.compiled[index]);
        let mut samples = self.query(index, query_time, &mut result.stats).await?;
        if rule.kind == RuleKind::Recording {
            let (group, is_small) = (Arc::clone(self.group), samples.len() <= INLINE_SERIES_MAX);
            let record = move || group.definition.rules[index].record(samples, group.definition.limit);
            let recorded = if is_small { record() } else { self.node.local.compute(record).await.map_err(Failure::unavailable)? };
            return recorded.map(|samples| Outcome { samples, ..Outcome::default() }).map_err(Failure::rule);
        }
        let alerts = self.task.alerts.get(&compiled.key).cloned().unwrap_or_default().0;
        if samples.is_empty() && alerts.is_empty() {
            return Ok(Outcome::default());
        }
        let queue = &self.node.alert_pool().evaluations;
        let work_bytes = admit::work_bytes(&alerts, &samples);
        if let Some(work) = queue.try_enter(work_bytes) {
            self.work = work;
        } else {
            // Nothing bounds the results of the rules that wait, so the query runs again.
            drop(samples);
            self.work = queue.enter(work_bytes).await;
            samples = self.query(index, query_time, &mut result.stats).await?;
        }
        self.load_max = self.load_max_of(index, &alerts);
        let mut outcome = self.restoring_transition(index, &alerts, samples.into(), *query_time, &mut result.stats).await?;
        if let Some(error) = outcome.error.as_ref().filter(|_| outcome.changes.is_empty()) {
            return Err(Failure::rule(error));
        }
        self.admit(index, &alerts, std::mem::take(&mut outcome.changes), result).await?;
        inherit::settle(&alerts, &mut result.changes);
        result.stats.error = outcome.error.take().map(|error| error.to_string()).or_else(|| room::explain(outcome.omissions));
        Ok(outcome)
    }

    async fn query(&mut self, index: usize, query_time: &mut Duration, stats: &mut RuleStats) -> Result<Vec<Sample>, Failure> {
        let compiled = &self.group.compiled[index];
        let queried = self.querier.run(&compiled.text, &compiled.expr, *query_time).await;
        *query_time = queried.duration;
        stats.samples_read += queried.samples_read;
        if let Some(shortage) = queried.shortage {
            self.turn = Some(shortage.turn(keeps_target_labels(&self.group.definition.rules[index])));
            self.wait = shortage.wait;
        }
        queried.samples
    }

    /// Computes the changes of a rule's alerts, and again if some of the new ones continue those of Prometheus.
    async fn restoring_transition(
        &self,
        index: usize,
        alerts: &Arc<RuleState>,
        samples: Arc<[Sample]>,
        query_time: Duration,
        stats: &mut RuleStats,
    ) -> Result<Outcome, Failure> {
        let rule = &self.group.definition.rules[index];
        let outcome = self.transition(rule, alerts, Arc::clone(&samples), query_time, stats).await?;
        let Some(restoration) = self.task.restoration else { return Ok(outcome) };
        let restored = restoration.alerts(self.node, &self.workspace.record, rule, self.task.slot, &outcome.changes).await?;
        if restored.is_empty() {
            return Ok(outcome);
        }
        let mut changes: Vec<Change> = restored.into_iter().map(Change::Put).collect();
        let mut continued = RuleState::clone(alerts);
        for change in &changes {
            continued.apply(change.clone());
        }
        let mut outcome = self.transition(rule, &Arc::new(continued), samples, query_time, stats).await?;
        changes.append(&mut outcome.changes);
        Ok(Outcome { changes, ..outcome })
    }
}
