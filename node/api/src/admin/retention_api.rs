//! `retention-rules` of a workspace: shows, replaces and tries the rules that keep some series for a shorter time.

use super::rule_lists;
use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::http::error::{ApiError, ErrorType};
use crate::http::etag;
use crate::http::extract::{ReadLimits, read_body};
use crate::http::user_json;
use crate::prometheus::query_api::read_error;
use crate::routes::RetentionEndpoint;
use api_types::rules::{self as answers, RetentionEffect};
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use cluster::meta_client::newest;
use meta::conditional::Part;
use meta::cost_plan::{PlannedMetrics, names_of};
use meta::retention::{self, DAY_MS, RULES_MAX, RetentionRecord, RetentionRule, SELECTOR_BYTES_MAX, StoredMatcher};
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use model::labels::METRIC_NAME;
use model::time::{format_duration, format_time};
use model::{MatchOp, Matcher};
use query::CancelOnDrop;
use query::admit::Reads;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Display;
use storage::read::fragment_service::{Found, ReadKind, ReadSpec};
use storage::read::scatter::scatter;
use tokio::time::Instant;

/// Series that a dry run counts for each rule.
const SERIES_MAX: usize = 10_000;
const EXAMPLES_MAX: usize = 5;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    rules: Vec<WrittenRule>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenRule {
    selector: String,
    days: u32,
    /// Ignored, so that the response of a `GET` can be sent back.
    #[serde(default, rename = "deletedBefore")]
    _deleted_before: Option<String>,
    /// Ignored too.
    #[serde(default, rename = "notBefore")]
    _not_before: Option<String>,
    #[serde(default, rename = "costPlan")]
    cost_plan: PlannedMetrics,
}

/// Answers a request about the retention rules of workspace `id`.
///
/// # Errors
/// 400 for an invalid rule; 404 without the workspace; 412 if the precondition fails; 503 if the cluster cannot decide or read now.
pub async fn answer(
    node: &ApiHandle,
    endpoint: RetentionEndpoint,
    id: &str,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let missing = || ApiError::new(ErrorType::NotFound, format!("there is no workspace {id}"));
    let (head, body) = request.into_parts();
    let body = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let workspace = meta.workspaces.get(id).ok_or_else(missing)?;
    if endpoint == RetentionEndpoint::Get {
        return Ok(shown(&workspace.service.retention_rules, None));
    }
    let rules = parse(node, workspace, user_json::parse(&body).map_err(ApiError::bad_data)?).await?;
    let now_ms = node.cluster().time().now().map_err(unavailable)?;
    if endpoint == RetentionEndpoint::DryRun {
        return Ok(rule_lists::success(json!({"rules": dry_run(node, workspace, &rules, now_ms).await?}), None));
    }
    let expectation = condition::expect(node, granted, etag::precondition(&head.headers), Part::RetentionRules(id.to_owned()));
    let removed = workspace.service.retention_rules.iter().filter(|stored| rules.iter().all(|rule| rule.matchers != stored.rule.matchers));
    let is_undone = |name: &&String| rules.iter().all(|rule| !rule.cost_plan.contains_key(*name));
    let undone =
        rule_lists::undo_warning(expectation.as_ref(), removed.flat_map(|stored| stored.rule.cost_plan.keys()).filter(is_undone).count());
    let workspace = rule_lists::replace(node, id, expectation, ServiceCommand::PutRetentionRules { rules }, now_ms).await?;
    Ok(shown(&workspace.service.retention_rules, undone))
}

async fn parse(node: &ApiHandle, workspace: &WorkspaceRecord, written: Written) -> Result<Vec<RetentionRule>, ApiError> {
    if written.rules.len() > RULES_MAX {
        return Err(ApiError::bad_data(format_args!("a workspace has at most {RULES_MAX} retention rules, got {}", written.rules.len())));
    }
    let retention_ms = workspace.limits.retention_ms;
    let mut rules: Vec<RetentionRule> = Vec::new();
    for (number, WrittenRule { selector, days, cost_plan, .. }) in (1..).zip(written.rules) {
        let invalid = |cause: String| ApiError::bad_data(format_args!("rule {number}: {cause}"));
        if days == 0 || i64::from(days) * DAY_MS >= retention_ms {
            let retention = format_duration(retention_ms);
            return Err(invalid(format!("days must be at least 1 and less than the workspace's retention of {retention}, got {days}")));
        }
        if selector.len() > SELECTOR_BYTES_MAX {
            return Err(invalid(format!("the selector is longer than {SELECTOR_BYTES_MAX} bytes")));
        }
        let parsed = query::parse::selectors(node.query(), &[selector.as_str()]).await.map_err(|error| invalid(error.to_string()))?;
        let matchers: Vec<StoredMatcher> = parsed.iter().flatten().map(StoredMatcher::from).collect();
        if let Some(same) = rules.iter().position(|rule| rule.matchers == matchers) {
            return Err(invalid(format!("rule {} has the same selector", same + 1)));
        }
        if !cost_plan.is_empty() && !selects_exactly(&parsed.concat(), &cost_plan) {
            return Err(invalid(format!("the selector must be {{{METRIC_NAME}=~\"A|B\"}} with exactly the metrics of costPlan")));
        }
        rules.push(RetentionRule { selector, matchers, days, cost_plan });
    }
    Ok(rules)
}

fn selects_exactly(matchers: &[Matcher], metrics: &PlannedMetrics) -> bool {
    let [only] = matchers else { return false };
    let names = names_of(&only.value).filter(|_| only.name == METRIC_NAME && only.op == MatchOp::Regex);
    names.is_some_and(|names| names.iter().collect::<BTreeSet<_>>().into_iter().eq(metrics.keys()))
}

/// Lists, for each rule, the series that have samples which it would delete now.
async fn dry_run(
    node: &ApiHandle,
    workspace: &WorkspaceRecord,
    rules: &[RetentionRule],
    now_ms: i64,
) -> Result<Vec<RetentionEffect>, ApiError> {
    let deadline = Instant::now() + node.cluster().config().query.timeout;
    let slot = tokio::time::timeout_at(deadline, node.query().slots().acquire([Reads::of(workspace)].into())).await;
    let _slot = slot
        .map_err(|_| ApiError::new(ErrorType::Timeout, "no query slot became free in time"))?
        .map_err(|error| ApiError::new(ErrorType::TooManyRequests, error))?;
    let (cancel, mut results) = (CancelOnDrop::default(), Vec::new());
    for rule in rules {
        let (before_ms, matchers) = (rule.expired_before_ms(now_ms), rule.compile().map_err(ApiError::bad_data)?);
        let spec =
            ReadSpec { matcher_sets: vec![matchers], limit: Some(SERIES_MAX + 1), ..ReadSpec::new(ReadKind::Series, 0, before_ms - 1) };
        let mut series = BTreeSet::new();
        for found in scatter(node.storage(), workspace, spec, deadline, &cancel.cancelled).await.map_err(read_error)? {
            if let Found::Series(found) = found {
                series.extend(found);
            }
        }
        results.push(RetentionEffect {
            selector: rule.selector.clone(),
            days: rule.days,
            deletes_before: format_time(before_ms),
            series: series.len().min(SERIES_MAX),
            has_more_series: series.len() > SERIES_MAX,
            examples: series.iter().take(EXAMPLES_MAX).map(ToString::to_string).collect(),
            note: cold_note(node, &workspace.id, rule.days),
        });
    }
    Ok(results)
}

/// Says what a rule costs if the days that it deletes from are cold by then.
fn cold_note(node: &ApiHandle, id: &str, days: u32) -> Option<String> {
    let after_ms = i64::try_from(storage::cold::after(node.storage(), &*node.cluster().meta().workspace(id)?)?.as_millis()).ok()?;
    (i64::from(days) * DAY_MS >= after_ms).then(|| {
        let after = format_duration(after_ms);
        format!("days move to the cold store after {after}, so this rule rewrites one object per shard there every day")
    })
}

fn shown(records: &[RetentionRecord], warning: Option<String>) -> Response {
    let show = |RetentionRecord { rule, deleted_before_ms, .. }: &RetentionRecord| answers::RetentionRule {
        selector: rule.selector.clone(),
        days: rule.days,
        deleted_before: deleted_before_ms.map(format_time),
        not_before: rule.not_before_ms().map(format_time),
        cost_plan: rule.not_before_ms().map(|_| json!(rule.cost_plan)),
    };
    let data = json!({"rules": records.iter().map(show).collect::<Vec<_>>()});
    etag::tagged(rule_lists::success(data, warning), retention::version(records))
}

fn unavailable(reason: impl Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, reason)
}
