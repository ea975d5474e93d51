//! Follows the definitions of a workspace, and keeps one [`Driver`] running for each rule group that is defined or still has state.

use super::commit::propose;
use super::driver::Driver;
use super::external::Queues;
use super::orphans::Orphans;
use super::outage::Recovery;
use super::slots::Schedule;
use super::state::{Command, GroupId};
use super::status::Progress;
use crate::group::Leader;
use crate::log::{Level, Log};
use crate::{RulesHandle, metrics};
use base::compute::ComputeError;
use meta::service::DefinitionVersion;
use meta::state::WorkspaceRecord;
use parking_lot::Mutex;
use rule_definitions::definition::{self, Group, LoadError};
use rule_definitions::settings;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_secs(1);

/// What only the current leader knows.
#[derive(Debug, Default)]
pub struct Volatile {
    pub(super) groups: Mutex<BTreeMap<GroupId, Running>>,
    pub(super) external: Queues,
    /// Signals that a group may have alerts of a rule that it no longer defines.
    pub(super) orphaned: Notify,
    pub(crate) recovery: Recovery,
}

impl Volatile {
    /// Whether a group cannot complete its slot, or every rule failed in its last evaluation.
    pub(crate) fn is_failing(&self) -> bool {
        let groups = self.groups.lock();
        let mut stats = groups.values().flat_map(|group| group.progress.stats.values()).peekable();
        groups.values().any(|group| group.progress.delay_reason.is_some())
            || (stats.peek().is_some() && stats.all(|rule| rule.error.is_some()))
    }

    /// The number of rules of which at least one alert, or the whole result, waits for samples.
    pub(super) fn waiting_rules(&self) -> usize {
        let rules = |group: &Running| group.orders.borrow().assignment.as_ref().map_or(0, |assignment| assignment.group.compiled.len());
        let waiting = |group: &Running| {
            if group.progress.wait_reason.is_some() && group.progress.fallback_ms.is_none() {
                rules(group)
            } else {
                group.progress.waits.len()
            }
        };
        self.groups.lock().values().map(waiting).sum()
    }

    /// The results of all rules that have no alert for lack of room.
    pub(super) fn omitted_alerts(&self) -> u64 {
        self.groups.lock().values().map(|group| group.progress.omitted_alerts()).sum()
    }

    /// Whether a rule has waited for samples for longer than senders usually lag.
    pub(crate) fn is_waiting(&self) -> bool {
        self.groups.lock().values().any(|group| group.progress.is_overdue)
    }

    /// Returns all defined groups, unless they follow from another revision.
    pub(super) fn assignments(&self, revision: u64) -> Option<BTreeMap<GroupId, Assignment>> {
        let groups = self.groups.lock();
        let defined = groups.iter().filter_map(|(id, group)| Some((id.clone(), group.orders.borrow().assignment.clone()?)));
        groups.values().all(|group| group.orders.borrow().revision == revision).then(|| defined.collect())
    }
}

/// A group that has a driver.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) orders: watch::Sender<Order>,
    pub(super) progress: Arc<Progress>,
    /// The definition whose keys the stored alerts have.
    pub(super) aligned: Option<Arc<Group>>,
}

impl Running {
    /// Whether the stored alerts may still have the keys of an earlier definition.
    pub(super) fn is_unaligned(&self) -> bool {
        let is_aligned = |group: &Arc<Group>| self.aligned.as_ref().is_some_and(|aligned| Arc::ptr_eq(aligned, group));
        self.orders.borrow().assignment.as_ref().is_some_and(|assignment| !is_aligned(&assignment.group))
    }
}

/// What a driver is to do.
#[derive(Clone, Debug)]
pub(super) struct Order {
    /// The revision of the meta state that it follows from.
    pub(super) revision: u64,
    /// None if the group has been removed.
    pub(super) assignment: Option<Assignment>,
}

/// A group that is to be evaluated.
#[derive(Clone, Debug)]
pub(super) struct Assignment {
    pub(super) group: Arc<Group>,
    pub(super) version: DefinitionVersion,
    pub(super) schedule: Schedule,
}

/// Publishes the number of rules for as long as this node leads the workspace.
struct RuleCount<'a>(&'a Leader);

impl Drop for RuleCount<'_> {
    fn drop(&mut self) {
        self.0.set_gauge(metrics::set_rules, 0);
        self.0.set_gauge(metrics::set_waiting_rules, 0);
        self.0.set_gauge(metrics::set_omitted_alerts, 0);
    }
}

/// Runs for as long as this node leads the workspace, and is dropped afterwards.
pub(crate) async fn run(node: Arc<RulesHandle>, leader: Arc<Leader>) {
    let count = RuleCount(&leader);
    // With older definitions than its predecessor had, this leader would take new groups for removed ones.
    let revision_min = leader.read(|state| state.evaluator.revision);
    let (mut changes, mut followed, mut orphans) = (node.metadata.view().watch(), None, Orphans::default());
    loop {
        let (meta, mut due) = (changes.newest(), None);
        if let Some(workspace) = meta.workspaces.get(leader.workspace()).filter(|_| meta.revision >= revision_min) {
            // This precedes the first evaluation, because the alerts that fire before it keep their labels.
            if follow_external_labels(&node, &leader, meta.revision, workspace).await.is_err() {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let versions: Vec<_> =
                workspace.service.rules.iter().map(|(name, stored)| (name.clone(), DefinitionVersion::from(stored))).collect();
            let service = &workspace.service;
            let current = Some((versions, service.rule_query_offset_s, service.rule_settings.clone(), service.are_rules_paused));
            if current != followed {
                let Ok(assignments) = assignments(&node, workspace).await else {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                };
                count.0.set_gauge(metrics::set_rules, assignments.values().map(|assignment| assignment.group.compiled.len()).sum());
                orphans.define(meta.revision, assignments.iter().map(|(id, assignment)| (id, &assignment.group)));
                distribute(&node, &leader, meta.revision, assignments);
                followed = current;
            }
            due = orphans.settle(&leader).await;
        }
        tokio::select! {
            biased;
            is_open = changes.changed() => if !is_open { return },
            () = leader.evaluator().orphaned.notified() => {}
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
        }
    }
}

/// Commits the external labels of the rule settings if the replicated state has others.
async fn follow_external_labels(
    node: &RulesHandle,
    leader: &Leader,
    revision: u64,
    workspace: &WorkspaceRecord,
) -> Result<(), ComputeError> {
    if workspace.service.rules.is_empty() {
        return Ok(());
    }
    let settings = settings::of_record(&node.definitions, workspace).await?;
    let labels = settings.external_labels.iter().filter(|(_, value)| !value.is_empty());
    let labels: BTreeMap<String, String> = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    if leader.read(|state| state.alertmanager.external_labels().is_some_and(|stored| stored.to_map() == labels)) {
        return Ok(());
    }
    if let Err(error) = propose(leader, Command::SetExternalLabels { revision, labels }).await {
        tracing::warn!(workspace = workspace.id, %error, "cannot give the external labels to Alertmanager");
    }
    Ok(())
}

async fn assignments(node: &RulesHandle, workspace: &WorkspaceRecord) -> Result<BTreeMap<GroupId, Assignment>, LoadError> {
    let mut assignments = BTreeMap::new();
    let settings = settings::of_record(&node.definitions, workspace).await?;
    let is_paused = |namespace: &str| workspace.service.are_rules_paused && meta::built_in_alerts::is_pausable(&workspace.id, namespace);
    for (namespace, stored) in workspace.service.rules.iter().filter(|(namespace, _)| !is_paused(namespace)) {
        let groups = match definition::load(&node.definitions, &workspace.id, namespace, stored).await? {
            Ok(loaded) => loaded.groups.clone(),
            Err(error) => {
                tracing::warn!(workspace = workspace.id, namespace, %error, "the rules of an invalid namespace are not evaluated");
                if let Some(log) = Log::of(node, &workspace.id) {
                    log.ruler(Level::Error, format_args!("Loading rules failed, err={error}"), &[("namespace", namespace.as_str())]);
                }
                continue;
            }
        };
        for (name, group) in groups {
            let schedule = Schedule::new(workspace, namespace, &group.definition, &settings, node.local.config());
            assignments.insert(GroupId { namespace: namespace.clone(), name }, Assignment { group, version: stored.into(), schedule });
        }
    }
    Ok(assignments)
}

fn distribute(node: &Arc<RulesHandle>, leader: &Arc<Leader>, revision: u64, assignments: BTreeMap<GroupId, Assignment>) {
    let stored = leader.read(|state| state.evaluator.group_ids());
    let mut running = leader.evaluator().groups.lock();
    let mut orders: BTreeMap<GroupId, Option<Assignment>> =
        stored.into_iter().chain(running.keys().cloned()).map(|id| (id, None)).collect();
    orders.extend(assignments.into_iter().map(|(id, assignment)| (id, Some(assignment))));
    for (id, assignment) in orders {
        let order = Order { revision, assignment };
        if let Some(group) = running.get(&id) {
            group.orders.send_replace(order);
            continue;
        }
        let (orders, receiver) = watch::channel(order);
        running.insert(id.clone(), Running { orders, progress: Arc::default(), aligned: None });
        let (driver, ended) = (Driver::new(Arc::clone(node), Arc::clone(leader), id, receiver), leader.ended().clone());
        leader.spawn(node.local.tasks(), "rule group", async move {
            ended.run_until_cancelled(Box::pin(driver.run())).await;
        });
    }
}
