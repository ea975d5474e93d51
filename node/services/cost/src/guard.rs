//! Ends the entries of cost plans that have gained a reader, and carries out their retention rules. Runs on the leader of the meta group.
//!
//! It keeps no state that a new leader needs, and changes rules by compare-and-set.

use crate::CostHandle;
use crate::usage::ended::{self, Ended};
use crate::usage::{self, Source, Usage};
use db_client::CallError;
use db_client::MetaError;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use meta::conditional::{Conditional, Expectation, Part};
use meta::cost_plan::{alternation, names_of};
use meta::ingest::IngestRecord;
use meta::precondition::{Precondition, Version};
use meta::retention::{RetentionRecord, RetentionRule, StoredMatcher};
use meta::service::{Definition, ServiceCommand};
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::backoff::Backoff;
use model::labels::METRIC_NAME;
use model::regex::RegexError;
use model::{MatchOp, Matcher, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROUND: Duration = Duration::from_secs(2);
/// The pause between two reviews of a workspace whose [`Inputs`] stay the same. Dashboards, pages and the keep list are found this way.
const PAUSE: Backoff = Backoff::doubling(ROUND, Duration::from_secs(60));
const CONCURRENT_REVIEWS: usize = 8;

/// Why a review was not completed. Nothing is deleted then, and a later round repeats it.
#[derive(Debug, thiserror::Error)]
enum ReviewError {
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error(transparent)]
    Readers(#[from] CallError),
    #[error(transparent)]
    Selector(#[from] RegexError),
}

/// The parts of the meta state whose change starts a review at once.
#[derive(PartialEq, Eq)]
struct Inputs {
    namespaces: Vec<Version>,
    planned_metrics: usize,
    due_rules: usize,
}

impl Inputs {
    fn of(node: &CostHandle, meta: &MetaState, workspace: &WorkspaceRecord) -> Self {
        let owners = meta
            .workspaces
            .values()
            .filter(|owner| owner.id == workspace.id || owner.service.readable_sources().contains(workspace.id.as_str()));
        let shortened: usize = workspace.service.retention_rules.iter().map(|record| record.rule.cost_plan.len()).sum();
        Self {
            namespaces: owners.flat_map(|owner| owner.service.rules.values()).map(Definition::tag).collect(),
            planned_metrics: workspace.service.ingest.cost_plan.len() + shortened,
            due_rules: due_rules(node, meta, workspace).len(),
        }
    }
}

/// The last review of a workspace.
struct Reviewed {
    inputs: Inputs,
    began: Instant,
    pause: Duration,
}

/// Reviews the workspaces that have a plan while this node leads the meta group. Runs until dropped.
pub fn run(node: Arc<CostHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut reviewed = BTreeMap::new();
        loop {
            sleep(ROUND).await;
            let reviews: Vec<_> = select(&node, &mut reviewed).into_iter().map(|id| review_and_log(Arc::clone(&node), id)).collect();
            stream::iter(reviews).buffer_unordered(CONCURRENT_REVIEWS).count().await;
        }
    })
}

/// Returns the workspaces to review now, and notes that in `reviewed`.
fn select(node: &CostHandle, reviewed: &mut BTreeMap<String, Reviewed>) -> Vec<String> {
    let (meta, mut before, mut selected) = (node.metadata.view().get(), std::mem::take(reviewed), Vec::new());
    if !node.metadata.is_leader() {
        return selected;
    }
    for workspace in meta.workspaces.values().filter(|workspace| workspace.service.has_cost_plan()) {
        let inputs = Inputs::of(node, &meta, workspace);
        let entry = match before.remove(&workspace.id).filter(|last| last.inputs == inputs) {
            Some(last) if last.began.elapsed() < last.pause => last,
            last => {
                selected.push(workspace.id.clone());
                Reviewed { inputs, began: Instant::now(), pause: last.map_or(PAUSE.first(), |last| PAUSE.after(last.pause)) }
            }
        };
        reviewed.insert(workspace.id.clone(), entry);
    }
    selected
}

fn due_rules<'a>(node: &CostHandle, meta: &MetaState, workspace: &'a WorkspaceRecord) -> Vec<&'a RetentionRecord> {
    let generated = workspace.service.retention_rules.iter().filter(|record| !record.rule.cost_plan.is_empty());
    generated.filter(|record| node.retention.is_due(meta, workspace, record)).collect()
}

fn review_and_log(node: Arc<CostHandle>, id: String) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if let Err(error) = review(&node, &id).await {
            tracing::warn!(workspace = id, %error, "cannot check the readers of a cost plan");
        }
    })
}

/// Ends the entries that have a reader. If there are none, carries out one rule, so that each delete directly follows its own check.
async fn review(node: &CostHandle, id: &str) -> Result<(), ReviewError> {
    let meta = node.metadata.newest().await?;
    let Some(workspace) = meta.workspaces.get(id) else { return Ok(()) };
    let due = due_rules(node, &meta, workspace).first().map(|record| (*record).clone());
    let usage = if due.is_some() { usage::read(node, id).await? } else { usage::read_declared(node, id).await? };
    let (record, checked, now_ms) = (workspace.clone(), due.clone(), node.metadata.time().latest());
    let find = move || (conflicts(&record, checked.as_ref(), &usage, now_ms), usage);
    let (found, usage) = node.local.compute(find).await.map_err(CallError::unavailable)?;
    if found.is_empty() {
        if let Some(due) = due.filter(|_| usage.is_observed(now_ms)) {
            node.retention.carry_out(id, &due).await;
        }
        return Ok(());
    }
    // The record comes first, so that a failure in between leaves no entry ended without a reason. The readers matter more than it does.
    if let Err(error) = ended::store(node, id, &usage.ended, &found).await {
        tracing::warn!(workspace = id, %error, "cannot record why entries of a cost plan end");
    }
    let names = |is_drop: bool| -> BTreeSet<&str> {
        found.iter().filter(|entry| entry.days.is_none() == is_drop).map(|entry| entry.metric.as_str()).collect()
    };
    let (dropped, shortened) = (names(true), names(false));
    if !dropped.is_empty() {
        let command = ServiceCommand::PutIngestRules { rules: without_drops(&workspace.service.ingest, &dropped) };
        replace(node, &meta, Part::IngestRules(id.to_owned()), command, dropped.len()).await?;
    }
    if !shortened.is_empty() {
        let command = ServiceCommand::PutRetentionRules { rules: without_retention(&workspace.service.retention_rules, &shortened)? };
        replace(node, &meta, Part::RetentionRules(id.to_owned()), command, shortened.len()).await?;
    }
    Ok(())
}

/// Returns the entries whose samples a reader needs. Queries count only against the rule that is `due`: until then they get a warning.
fn conflicts(workspace: &WorkspaceRecord, due: Option<&RetentionRecord>, usage: &Usage, now_ms: Timestamp) -> Vec<Ended> {
    let check = |metric: &String, days: Option<u32>, counts_queries: bool| {
        let mut readers = usage.family_readers(metric).into_iter().filter(|reader| counts_queries || reader.source != Source::Query);
        let reader = readers.find(|reader| reader.needs_more_than(days.unwrap_or(0)))?;
        Some(Ended { metric: metric.clone(), days, ended_ms: now_ms, source: reader.source, reader: reader.name })
    };
    let mut found: Vec<Ended> = workspace.service.ingest.cost_plan.keys().filter_map(|metric| check(metric, None, false)).collect();
    for record in &workspace.service.retention_rules {
        let is_due = due == Some(record);
        found.extend(record.rule.cost_plan.keys().filter_map(|metric| check(metric, Some(record.rule.days), is_due)));
    }
    found
}

/// Replaces a list of rules, unless it has changed since `meta`. That ends the entries of so many `metrics`.
async fn replace(node: &CostHandle, meta: &MetaState, part: Part, command: ServiceCommand, metrics: usize) -> Result<(), MetaError> {
    let (id, now_ms) = (part.workspace().unwrap_or_default().to_owned(), node.metadata.time().latest());
    let precondition = Precondition::OneOf(meta.version_of(&part).into_iter().collect());
    let command = MetaCommand::Serve { id: id.clone(), command, token: None, now_ms };
    let change = Box::new(Conditional { expectation: Expectation { part, precondition, author: None }, command, now_ms });
    if matches!(node.metadata.propose(MetaCommand::Conditional { change }).await?, MetaResponse::Workspace { .. }) {
        tracing::warn!(workspace = id, metrics, "entries of a cost plan have ended because of new readers; see `flotilla ctl cost status`");
    }
    Ok(())
}

fn without_drops(stored: &IngestRecord, ended: &BTreeSet<&str>) -> IngestRecord {
    let mut rules = stored.clone();
    rules.cost_plan.retain(|name, _| !ended.contains(name.as_str()));
    rules.write_relabel_configs.retain_mut(|rule| {
        let Some(names) = names_of(&rule.regex).filter(|_| rule.is_generated()) else { return true };
        rule.regex = alternation(names.iter().map(String::as_str).filter(|name| !ended.contains(name)));
        !rule.regex.is_empty()
    });
    rules
}

fn without_retention(stored: &[RetentionRecord], ended: &BTreeSet<&str>) -> Result<Vec<RetentionRule>, RegexError> {
    let mut rules: Vec<RetentionRule> = Vec::new();
    for record in stored {
        let mut rule = record.rule.clone();
        rule.cost_plan.retain(|name, _| !ended.contains(name.as_str()));
        if rule.cost_plan.len() < record.rule.cost_plan.len() {
            let matcher = Matcher::new(METRIC_NAME, MatchOp::Regex, alternation(rule.cost_plan.keys().map(String::as_str)))?;
            (rule.selector, rule.matchers) = (format!("{{{matcher}}}"), vec![StoredMatcher::from(&matcher)]);
            // Selectors are unique, and a rule that the user has written takes precedence.
            let is_taken = stored.iter().map(|other| &other.rule).chain(&rules).any(|other| other.matchers == rule.matchers);
            if rule.cost_plan.is_empty() || is_taken {
                continue;
            }
        }
        rules.push(rule);
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::cost_plan::PlannedMetric;
    use relabel::RelabelRule;

    #[test]
    fn only_generated_drop_rules_lose_the_ended_metrics() {
        let own = RelabelRule { replacement: "$1".to_owned(), ..RelabelRule::generated("a".to_owned()) };
        let record = |patterns: &[&str]| {
            let generated = patterns.iter().map(|pattern| RelabelRule::generated((*pattern).to_owned()));
            let write_relabel_configs = std::iter::once(own.clone()).chain(generated).collect();
            let mut record = IngestRecord { write_relabel_configs, ..IngestRecord::default() };
            record.index_generated(&IngestRecord::default(), 7).unwrap();
            record
        };
        assert_eq!(without_drops(&record(&[r"a|b\.c", "d"]), &["a", "d"].into()), record(&[r"b\.c"]));
    }

    #[test]
    fn a_generated_retention_rule_shrinks_and_never_repeats_a_selector() {
        let record = |pattern: &str, is_generated: bool| {
            let matcher = Matcher::new(METRIC_NAME, MatchOp::Regex, pattern).unwrap();
            let names = names_of(pattern).unwrap().into_iter().filter(|_| is_generated);
            let cost_plan = names.map(|name| (name, PlannedMetric::default())).collect();
            let rule = RetentionRule { selector: format!("{{{matcher}}}"), matchers: vec![(&matcher).into()], days: 7, cost_plan };
            RetentionRecord { rule, set_ms: 0, deleted_before_ms: None }
        };
        let stored = [record("a|b", true), record("c", true), record("d|e", true), record("e", false), record("a", false)];
        let expected = [record("b", true), record("e", false), record("a", false)].map(|record| record.rule);
        assert_eq!(without_retention(&stored, &["a", "c", "d"].into()).unwrap(), expected);
    }
}
