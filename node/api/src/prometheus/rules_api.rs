//! `GET /api/v1/rules`. The definitions come from this node, and their health and alerts from the leader of the control group.

mod filter;

use super::alerts_api::{AlertJson, time_text};
use super::listing::{self, ChargedBody};
use super::ruler::{envelope, statuses, unavailable};
use crate::ApiHandle;
use crate::access::Granted;
use crate::http::error::ApiError;
use crate::http::params::Params;
use alerting::rules::{AlertState, Rule, RuleKind};
use api_types::rule_groups;
use axum::response::Response;
use cluster::view::Workspace;
use filter::{Filter, page_token};
use futures::future::try_join_all;
use query::federation::Federation;
use rule_definitions::definition::{self, CompiledRule, Group};
use rules::evaluator::GroupId;
use rules::evaluator::status::{GroupStatus, RuleStatus};
use scraper::owned_rules::OWNER_TAG;
use std::sync::Arc;
use storage::read::memory::Claim;

/// Go's zero time, which stands for never.
pub(super) const NEVER: &str = "0001-01-01T00:00:00Z";
/// The status of a rule and its fields in the answer, before they are encoded.
const RULE_BYTES: u64 = 2 << 10;

type Page<'a> = rule_groups::Page<&'a str, AlertJson<'a>>;
type GroupJson<'a> = rule_groups::Group<&'a str, AlertJson<'a>>;
type RuleJson<'a> = rule_groups::Rule<&'a str, AlertJson<'a>>;
type AlertingJson<'a> = rule_groups::Alerting<&'a str, AlertJson<'a>>;

/// A group that has rules which the filter admits by their definition.
#[derive(Debug)]
struct Selected {
    /// Its workspace, if the request names several.
    workspace: Option<Arc<str>>,
    origin: Option<String>,
    id: GroupId,
    group: Arc<Group>,
    interval_ms: i64,
}

impl Selected {
    fn page_token(&self) -> String {
        page_token(self.workspace.as_deref(), &self.id)
    }
}

/// Lists the rules of the valid namespaces, ordered by workspace, namespace and group.
pub(super) async fn rules(node: &ApiHandle, workspaces: &Federation, granted: &Granted, params: &Params) -> Result<Response, ApiError> {
    let filter = Arc::new(Filter::read(node, params).await?);
    let mut all = Vec::new();
    for member in workspaces.members() {
        let (rules, workspace) = (&member.workspace.record.service.rules, workspaces.only().is_none().then(|| Arc::from(member.id())));
        let settings = rule_definitions::settings::of(node.rule_definitions(), &member.workspace).await.map_err(unavailable)?;
        let hidden = granted.for_workspace(node, member.id()).hidden_namespaces(node, rules.keys());
        for (namespace, stored) in rules.iter().filter(|(namespace, _)| filter.admits_file(namespace) && !hidden.contains(*namespace)) {
            let Ok(loaded) = definition::load(node.rule_definitions(), member.id(), namespace, stored).await.map_err(unavailable)? else {
                continue;
            };
            all.extend(loaded.groups.iter().map(|(name, group)| Selected {
                workspace: workspace.clone(),
                origin: stored.tags.get(OWNER_TAG).cloned(),
                id: GroupId { namespace: namespace.clone(), name: name.clone() },
                group: Arc::clone(group),
                interval_ms: group.interval_ms(&settings, node.cluster().config()),
            }));
        }
    }
    let selecting = Arc::clone(&filter);
    let selected = node.cluster().compute(move || select(all, &selecting)).await.map_err(unavailable)??;
    let selected: Arc<[Selected]> = selected.into();
    listing::answer(node, |claim| list(node, workspaces, Arc::clone(&selected), Arc::clone(&filter), claim)).await
}

async fn list(
    node: &ApiHandle,
    workspaces: &Federation,
    selected: Arc<[Selected]>,
    filter: Arc<Filter>,
    claim: Claim,
) -> Result<ChargedBody, ApiError> {
    claim.hold(selected.iter().map(|selected| selected.group.compiled.len() as u64 * RULE_BYTES).sum())?;
    let asked: Vec<_> =
        workspaces.members().iter().map(|member| statuses_of(node, &member.workspace, &selected, filter.has_alerts, &claim)).collect();
    let mut statuses: Vec<GroupStatus> = try_join_all(asked).await?.into_iter().flatten().collect();
    let render = move || {
        statuses.iter_mut().for_each(GroupStatus::sort_alerts);
        let answer = envelope(page(&selected, &statuses, &filter), &[]);
        ChargedBody::of(claim, &answer)
    };
    Ok(node.cluster().compute(render).await.map_err(unavailable)??)
}

/// Returns one status for each selected group of a workspace.
async fn statuses_of(
    node: &ApiHandle,
    workspace: &Workspace,
    selected: &[Selected],
    has_alerts: bool,
    claim: &Claim,
) -> Result<Vec<GroupStatus>, ApiError> {
    let is_own = |selected: &&Selected| selected.workspace.as_deref().is_none_or(|id| id == workspace.record.id);
    let ids: Vec<GroupId> = selected.iter().filter(is_own).map(|selected| selected.id.clone()).collect();
    let count = ids.len();
    let mut statuses = statuses(node, workspace, Some(ids), has_alerts, claim).await?;
    statuses.resize_with(count, GroupStatus::default);
    Ok(statuses)
}

/// Returns the groups that can be on the page, and at least the first one behind it.
fn select(mut groups: Vec<Selected>, filter: &Filter) -> Result<Vec<Selected>, ApiError> {
    if let Some(token) = &filter.token {
        let changed = || ApiError::bad_data(format_args!("invalid group_next_token '{token}'. were rule groups changed?"));
        groups.drain(..groups.iter().position(|group| group.page_token() == *token).ok_or_else(changed)?);
    }
    groups.retain(|Selected { id, group, .. }| filter.admits_group(&id.name) && group.rules().any(|(rule, _)| filter.admits_rule(rule)));
    if !filter.depends_on_status() {
        groups.truncate(filter.limit.saturating_add(1));
    }
    Ok(groups)
}

fn page<'a>(selected: &'a [Selected], statuses: &'a [GroupStatus], filter: &Filter) -> Page<'a> {
    let mut page = Page { groups: Vec::new(), group_next_token: None };
    for (selected, status) in selected.iter().zip(statuses) {
        let (Selected { id, group, interval_ms, .. }, workspace) = (selected, selected.workspace.as_deref());
        let admitted = group.rules().filter(|(rule, _)| filter.admits_rule(rule));
        let rules = admitted.map(|(rule, compiled)| rule_json(rule, compiled, status, workspace, filter.has_alerts));
        let rules: Vec<_> = rules.filter(|rule| filter.admits_status(rule.health, rule.alerting.as_ref().map(|rule| rule.state))).collect();
        if rules.is_empty() {
            continue;
        }
        if page.groups.len() == filter.limit {
            page.group_next_token = Some(selected.page_token());
            break;
        }
        page.groups.push(GroupJson {
            name: &id.name,
            file: &id.namespace,
            workspace,
            origin: selected.origin.as_deref(),
            rules,
            interval: seconds(*interval_ms),
            limit: group.definition.limit,
            evaluation_time: status.duration.as_secs_f64(),
            last_evaluation: status.slot_ms.map_or_else(|| NEVER.to_owned(), time_text),
            waiting: status.wait_reason.as_deref(),
        });
    }
    page
}

fn rule_json<'a>(
    rule: &'a Rule,
    compiled: &CompiledRule,
    group: &'a GroupStatus,
    workspace: Option<&'a str>,
    has_alerts: bool,
) -> RuleJson<'a> {
    let status: Option<&RuleStatus> = group.rules.get(&compiled.key);
    let stats = status.and_then(|status| status.stats.as_ref());
    let last_error = group.delay_reason.as_deref().or(stats.and_then(|stats| stats.error.as_deref()));
    let alerting = (rule.kind == RuleKind::Alerting).then(|| AlertingJson {
        state: status.map_or("unknown", |status| status.state.unwrap_or(AlertState::Inactive).as_str()),
        duration: seconds(rule.for_ms),
        keep_firing_for: seconds(rule.keep_firing_for_ms),
        annotations: rule.annotations(),
        alerts: has_alerts.then(|| status.iter().flat_map(|status| &status.alerts).map(|alert| AlertJson::new(alert, workspace)).collect()),
    });
    RuleJson {
        name: &rule.name,
        query: compiled.expr.to_string(),
        labels: rule.labels(),
        r#type: if alerting.is_some() { "alerting" } else { "recording" },
        alerting,
        health: match (last_error, stats) {
            (Some(_), _) => "err",
            (None, Some(stats)) if !stats.is_skipped => "ok",
            (None, _) => "unknown",
        },
        last_error,
        skipped: stats.filter(|stats| stats.is_skipped).map(|_| "samples that this rule reads are still being imported"),
        waiting: status.and_then(|status| status.wait_reason.as_deref()),
        omitted_alerts: stats.map(|stats| stats.omissions.alerts).filter(|alerts| *alerts > 0),
        evaluation_time: stats.map_or(0.0, |stats| stats.duration.as_secs_f64()),
        last_evaluation: stats.and(status.and_then(|status| status.slot_ms).or(group.slot_ms)).map_or_else(|| NEVER.to_owned(), time_text),
        samples_read: stats.map_or(0, |stats| stats.samples_read),
        samples_written: stats.map_or(0, |stats| stats.samples_written),
    }
}

/// Whole seconds have no fraction, because some clients read them as integers.
fn seconds(duration_ms: i64) -> serde_json::Value {
    if duration_ms % 1000 == 0 { (duration_ms / 1000).into() } else { (duration_ms as f64 / 1000.0).into() }
}
