//! Warns a query about the samples that it lacks because of a cost plan.

use crate::federation::{Federation, Member};
use meta::cost_plan::{PlannedMetric, PlannedMetrics};
use model::labels::{METRIC_NAME, quote};
use model::time::format_time;
use model::{MatchOp, Matcher, Timestamp};
use promql::Select;
use std::collections::BTreeSet;
use std::ops::Bound;

const WARNINGS_MAX: usize = 5;
/// The names of one rule that a regular expression is tried on.
const CANDIDATES_MAX: usize = 256;

/// Returns a warning for each metric that a selector names and that a plan drops, or keeps for less time than the selector reads.
pub(crate) fn warnings(workspaces: &Federation, selects: &[Select], now_ms: Timestamp) -> Vec<String> {
    let mut warnings = BTreeSet::new();
    for (member, select) in workspaces.members().iter().flat_map(|member| selects.iter().map(move |select| (member, select))) {
        let service = &member.workspace.record.service;
        let subject = |name: &str| format!("metric {} of workspace {}", quote(name), member.id());
        for (name, metric) in named(member, select, &service.ingest.cost_plan) {
            let since = format_time(metric.since_ms);
            warnings.insert(format!("{} has no new samples since {since}, because a cost plan drops it", subject(name)));
        }
        let rules = service.retention_rules.iter().map(|record| &record.rule);
        for rule in rules.filter(|rule| select.start_ms.saturating_add(1) < rule.expired_before_ms(now_ms)) {
            for (name, metric) in named(member, select, &rule.cost_plan) {
                let start_ms = meta::retention::start_ms(metric);
                let verb = if now_ms < start_ms { format!("will, from {} on, be", format_time(start_ms)) } else { "is".to_owned() };
                warnings.insert(format!(
                    "{} {verb} kept for only {}d by a cost plan, and the query reads older samples",
                    subject(name),
                    rule.days
                ));
            }
        }
        if warnings.len() >= WARNINGS_MAX {
            break;
        }
    }
    warnings.into_iter().take(WARNINGS_MAX).collect()
}

/// Returns the first of `metrics` that a selector names.
fn named<'m>(member: &Member, select: &Select, metrics: &'m PlannedMetrics) -> Vec<(&'m String, &'m PlannedMetric)> {
    if metrics.is_empty() {
        return Vec::new();
    }
    let on_name = || select.matchers.iter().filter(|matcher| matcher.name == METRIC_NAME);
    let mut found = on_name().find_map(|matcher| candidates(matcher, metrics, member.reads().is_all())).unwrap_or_default();
    found.retain(|(name, _)| on_name().all(|matcher| matcher.matches(name)));
    found.truncate(WARNINGS_MAX);
    if found.is_empty() || member.selectors(std::slice::from_ref(&select.matchers)).is_some() { found } else { Vec::new() }
}

/// Returns the metrics that a matcher can match, or `None` if it fixes neither the name nor its beginning.
///
/// A caller who may read only some series learns no names that are not in the query.
fn candidates<'m>(matcher: &Matcher, metrics: &'m PlannedMetrics, may_list: bool) -> Option<Vec<(&'m String, &'m PlannedMetric)>> {
    if matcher.op == MatchOp::Equal {
        return Some(metrics.get_key_value(&matcher.value).into_iter().collect());
    }
    let regex = matcher.regex().filter(|_| matcher.op == MatchOp::Regex)?;
    if let Some(names) = regex.set_matches() {
        return Some(names.iter().filter_map(|name| metrics.get_key_value(name)).collect());
    }
    let prefix = Some(regex.prefix()).filter(|prefix| may_list && !prefix.is_empty())?;
    let from_prefix = metrics.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    Some(from_prefix.take_while(|(name, _)| name.starts_with(prefix)).take(CANDIDATES_MAX).collect())
}
