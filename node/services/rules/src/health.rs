//! What the status says about the rules and the notifications of the workspaces that this node leads.

use crate::group::Leader;
use crate::{RulesHandle, alertmanager, evaluator};
use db_client::duty::{Probe, Work};
use std::sync::Arc;

/// Returns the workspaces in which a rule is behind, because it waits for samples after an outage.
#[must_use]
pub fn waiting_workspaces(node: &RulesHandle) -> Vec<String> {
    workspaces_where(node, |leader| leader.evaluator().is_waiting())
}

/// Returns the workspaces whose notifications have default texts, because templates fail.
#[must_use]
pub fn workspaces_with_failing_templates(node: &RulesHandle) -> Vec<String> {
    workspaces_where(node, |leader| leader.alertmanager().has_failing_template())
}

fn workspaces_where(node: &RulesHandle, holds: fn(&Leader) -> bool) -> Vec<String> {
    node.leaders().list().iter().filter(|leader| holds(leader)).map(|leader| leader.workspace().to_owned()).collect()
}

/// Returns the probes of this service.
#[must_use]
pub fn probes(node: &Arc<RulesHandle>) -> [Probe; 2] {
    [Probe::new(Probe::OFTEN, node, slots_and_failures), Probe::new(Probe::SELDOM, node, unsent_alerts)]
}

async fn slots_and_failures(node: Arc<RulesHandle>) -> Vec<Work> {
    let mut found = Vec::new();
    for leader in node.leaders().list() {
        let all = evaluator::unfinished(&node, &leader).await.into_iter().chain(leader.alertmanager().failure());
        found.extend(all.map(|work| work.of(leader.workspace())));
    }
    found
}

async fn unsent_alerts(node: Arc<RulesHandle>) -> Vec<Work> {
    let mut found = Vec::new();
    for leader in node.leaders().list().into_iter().filter(|_| !node.local.is_paused()) {
        found.extend(alertmanager::first_unsent(&node, &leader).await.map(|work| work.of(leader.workspace())));
    }
    found
}
