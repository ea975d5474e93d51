//! The scrapes whose samples are not stored, and the targets and Alertmanagers that are not discovered or have not reached this node.

use crate::supervisor::scraped_workspaces;
use crate::{ScraperHandle, file, sync};
use db_client::duty::{Duty, MINUTE, Work};
use std::time::Duration;

/// Outlasts an election, and the wait of newer scrapes for a spool.
const WAIT_MAX: Duration = MINUTE.saturating_mul(3);
/// How long a spool may stand still, and a service may take for its first answer.
const LONG_WAIT_MAX: Duration = MINUTE.saturating_mul(10);

/// Returns the oldest unfinished work of each workspace. A clone that is paused has none.
#[must_use]
pub fn unfinished(node: &ScraperHandle) -> Vec<Work> {
    if node.local.is_paused() && !node.local.config().is_trial() {
        return Vec::new();
    }
    let undiscovered = |entry| Work::waiting(Duty::Alerts, "the discovery of an external Alertmanager", MINUTE).named(entry);
    let mut found =
        Vec::from_iter(file::undiscovered_alertmanagers(node).map(|entry| undiscovered(entry).of(&node.local.config().scrape.workspace)));
    for id in scraped_workspaces(node) {
        found.extend([scrape(node, &id), discovery(node, &id)].into_iter().flatten().map(|work| work.of(&id)));
    }
    for (id, segment) in node.queue.oldest_segments() {
        found.push(Work::waiting(Duty::Scrapes, "a scrape in the spool", LONG_WAIT_MAX).of(&id).at(segment));
    }
    for id in sync::newer_lists(node).into_keys() {
        let held = node.lists.get(&id).map_or(0, |list| list.version.sequence);
        found.push(Work::waiting(Duty::Discovery, "a list of targets that another node has", WAIT_MAX).of(&id).at(held));
    }
    found
}

fn scrape(node: &ScraperHandle, id: &str) -> Option<Work> {
    let list = node.lists.get(id).filter(|list| !list.pools.is_empty() && !node.lists.is_leaving())?;
    let planned = node.scheduler.planned_version(id);
    if planned != Some(list.version) {
        return Some(
            Work::waiting(Duty::Scrapes, "a list of targets without a schedule", WAIT_MAX).at(planned.unwrap_or_default().sequence),
        );
    }
    let slot = node.scheduler.oldest_unwritten(id)?;
    Some(Work::due(Duty::Scrapes, "a scrape that is not stored", slot.due_ms, WAIT_MAX).named(&*slot.pool))
}

fn discovery(node: &ScraperHandle, id: &str) -> Option<Work> {
    let has_group = node.metadata.view().workspace(id)?.record.control_group.is_some();
    if has_group && node.leaderships.leadership(id).is_none() {
        return None;
    }
    let Some(findings) = node.leaders.get(id) else { return Some(Work::waiting(Duty::Discovery, "the first list of targets", WAIT_MAX)) };
    Some(Work::waiting(Duty::Discovery, "a job whose service discovery has not answered", LONG_WAIT_MAX).named(findings.unanswered_pool()?))
}
