//! Mimir's cardinality API: which labels make so many series. Its answers have no envelope.

use super::delivery::buffered;
use super::gaps::marked;
use super::query_api::read_error;
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::json::{write_labels, write_list, write_string};
use crate::http::params::Params;
use crate::http::respond;
use axum::response::Response;
use meta::state::WorkspaceRecord;
use model::labels::METRIC_NAME;
use model::{Labels, MatchOp, Matcher, Timestamp};
use query::CancelOnDrop;
use query::gaps::Gaps;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use storage::read::fragment_service::{Found, ReadKind, ReadSpec};
use storage::read::memory::Claim;
use storage::read::scatter::{scatter, shards_in_range};
use storage::shard::desk::ACTIVE_MS;
use tokio::time::Instant;
use tsdb::cardinality::{Cardinality, Count};

const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: usize = 500;
/// Labels that one request may ask about.
const LABELS_MAX: usize = 50;

/// Which series are counted, and how many of the largest are told.
struct Asked {
    matchers: Vec<Matcher>,
    since_ms: Timestamp,
    limit: usize,
}

impl Asked {
    fn read(node: &ApiHandle, params: &Params) -> Result<Self, ApiError> {
        let since_ms = match params.get("count_method") {
            "" | "inmemory" => Timestamp::MIN,
            "active" => node.cluster().time().latest().saturating_sub(ACTIVE_MS),
            other => return Err(ApiError::invalid_parameter("count_method", format_args!("{other:?} is neither inmemory nor active"))),
        };
        let limit = match params.get("limit") {
            "" => LIMIT_DEFAULT,
            text => {
                let limit = text.parse::<usize>().ok().filter(|limit| *limit <= LIMIT_MAX);
                limit.ok_or_else(|| ApiError::invalid_parameter("limit", "0 to 500"))?
            }
        };
        Ok(Self { matchers: selector(node, params)?, since_ms, limit })
    }

    /// Counts over all shards; of one label, only the series that have it.
    async fn count(&self, node: &ApiHandle, workspace: &WorkspaceRecord, label: Option<&str>) -> Result<Cardinality, ApiError> {
        let mut matchers = self.matchers.clone();
        if let Some(label) = label {
            matchers.push(Matcher::new(label, MatchOp::NotEqual, "").map_err(ApiError::bad_data)?);
        }
        let shards = shards_in_range(workspace, i64::MIN, i64::MAX).len();
        let kind = ReadKind::Cardinality { shards, label: label.map(str::to_owned) };
        let spec = ReadSpec { matcher_sets: vec![matchers], limit: Some(self.limit), ..ReadSpec::new(kind, self.since_ms, i64::MAX) };
        super::tsdb_api::count_series(node, workspace, spec).await
    }
}

fn selector(node: &ApiHandle, params: &Params) -> Result<Vec<Matcher>, ApiError> {
    match params.get("selector") {
        "" => Ok(Vec::new()),
        text => promql::parse_selectors(&[text], node.cluster().config().query.lengths)
            .map(|sets| sets.concat())
            .map_err(|e| ApiError::invalid_parameter("selector", e)),
    }
}

/// How many values each label has, those with most first.
///
/// # Errors
/// 400 for a malformed parameter; 503 if a shard is unavailable.
pub async fn label_names(node: &ApiHandle, workspace: &WorkspaceRecord, params: &Params) -> Result<Response, ApiError> {
    let asked = Asked::read(node, params)?;
    let counted = asked.count(node, workspace, None).await?;
    let name = |Count { name, count }: &Count| json!({"label_name": name, "label_values_count": count});
    let body = json!({
        "label_values_count_total": counted.label_pairs,
        "label_names_count": counted.label_names,
        "cardinality": counted.values_by_name.iter().map(name).collect::<Vec<_>>(),
    });
    Ok(answer(workspace, asked.since_ms, body.to_string().into_bytes()))
}

/// How many series each value of some labels has, those with most first.
///
/// # Errors
/// As [`label_names`]; also 400 without `label_names[]`.
pub async fn label_values(node: &ApiHandle, workspace: &WorkspaceRecord, params: &Params) -> Result<Response, ApiError> {
    let asked = Asked::read(node, params)?;
    let names: BTreeSet<&str> = params.all("label_names[]").filter(|name| !name.is_empty()).collect();
    if names.is_empty() {
        return Err(ApiError::bad_data("'label_names[]' param is required"));
    }
    if names.len() > LABELS_MAX {
        return Err(ApiError::invalid_parameter("label_names[]", format_args!("at most {LABELS_MAX} labels")));
    }
    // Every series has a metric.
    let all = Asked { matchers: Vec::new(), since_ms: asked.since_ms, limit: 0 }.count(node, workspace, Some(METRIC_NAME)).await?;
    let mut labels = Vec::with_capacity(names.len());
    for name in names {
        labels.push((name, asked.count(node, workspace, Some(name)).await?));
    }
    labels.sort_by_key(|(_, counted)| Reverse(counted.series));
    let labels = labels.iter().map(|(name, counted)| of_label(name, counted)).collect::<Vec<_>>();
    Ok(answer(workspace, asked.since_ms, json!({"series_count_total": all.series, "labels": labels}).to_string().into_bytes()))
}

fn of_label(label: &str, counted: &Cardinality) -> Value {
    // Pairs are told as `name=value`.
    let value = |Count { name, count }: &Count| json!({"label_value": name.get(label.len() + 1..), "series_count": count});
    json!({
        "label_name": label,
        "label_values_count": counted.label_pairs,
        "series_count": counted.series,
        "cardinality": counted.series_by_pair.iter().map(value).collect::<Vec<_>>(),
    })
}

/// Returns the JSON object `body`, with the member `warnings` if the workspace has gaps from `since_ms` on.
fn answer(workspace: &WorkspaceRecord, since_ms: Timestamp, mut body: Vec<u8>) -> Response {
    let warnings = Gaps::of([workspace], [(since_ms, Timestamp::MAX)]).warnings();
    if !warnings.is_empty() {
        body.pop();
        body.extend_from_slice(b",\"warnings\":");
        write_list(&mut body, &warnings, |out, warning| write_string(out, warning));
        body.push(b'}');
    }
    marked(respond::json(body), &warnings)
}

/// The label sets of active series that match `selector`.
///
/// # Errors
/// As [`label_names`]; also 400 without `selector`.
pub async fn active_series(node: &ApiHandle, workspace: &WorkspaceRecord, params: &Params) -> Result<Response, ApiError> {
    buffered(node, |memory| read_active_series(node, workspace, params, memory)).await
}

async fn read_active_series(node: &ApiHandle, workspace: &WorkspaceRecord, params: &Params, memory: Claim) -> Result<Response, ApiError> {
    let matchers = selector(node, params)?;
    if matchers.is_empty() {
        return Err(ApiError::bad_data("missing 'selector' parameter"));
    }
    // A read of series tells also of those that ended earlier on the same day.
    let since_ms = node.cluster().time().latest().saturating_sub(ACTIVE_MS);
    let spec = ReadSpec { matcher_sets: vec![matchers], memory: Some(memory), ..ReadSpec::new(ReadKind::SeriesSample, since_ms, i64::MAX) };
    let mut series: BTreeSet<Labels> = BTreeSet::new();
    let cancel = CancelOnDrop::default();
    let deadline = Instant::now() + node.cluster().config().query.timeout;
    for found in scatter(node.storage(), workspace, spec, deadline, &cancel.cancelled).await.map_err(read_error)? {
        if let Found::SeriesSample { series: found, .. } = found {
            series.extend(found);
        }
    }
    let mut body = b"{\"data\":".to_vec();
    write_list(&mut body, &series, write_labels);
    body.push(b'}');
    Ok(answer(workspace, since_ms, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stand_without_their_label() {
        let pairs = [("job=a=b", 3), ("job=", 1)].map(|(name, count)| Count { name: name.to_owned(), count });
        let counted = Cardinality { series: 4, label_pairs: 2, series_by_pair: pairs.into(), ..Cardinality::default() };
        let expected = json!({
            "label_name": "job",
            "label_values_count": 2,
            "series_count": 4,
            "cardinality": [{"label_value": "a=b", "series_count": 3}, {"label_value": "", "series_count": 1}],
        });
        assert_eq!(of_label("job", &counted), expected);
    }
}
