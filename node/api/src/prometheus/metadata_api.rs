//! `series`, `labels`, `label/{name}/values` and `status/buildinfo`.

use super::delivery::buffered;
use super::gaps::marked;
use super::query_api::read_error;
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::json::{Annotations, Success, TRUNCATED, series_body, strings_body, write_string};
use crate::http::params::Params;
use crate::http::respond;
use axum::response::Response;
use model::Labels;
use query::CancelOnDrop;
use query::federation::{DISPLACED_LABEL, Federation, Member};
use query::gaps::Gaps;
use std::collections::BTreeSet;
use storage::read::fragment_service::{Found, ReadKind, ReadSpec};
use storage::read::memory::Claim;
use tokio::time::Instant;

/// Label sets that match any of `match[]`.
///
/// # Errors
/// 400 without `match[]` or with a malformed one; 503 if a shard is unavailable.
pub async fn series(node: &ApiHandle, workspaces: &Federation, params: &Params) -> Result<Response, ApiError> {
    buffered(node, |memory| read_series(node, workspaces, params, memory)).await
}

async fn read_series(node: &ApiHandle, workspaces: &Federation, params: &Params, memory: Claim) -> Result<Response, ApiError> {
    params.required_matches()?;
    let limit = params.limit("limit")?;
    let mut found: Vec<Labels> = Vec::new();
    for (member, parts) in read(node, workspaces, params, ReadKind::Series, limit, memory).await? {
        for part in parts {
            if let Found::Series(series) = part {
                found.extend(series.into_iter().map(|labels| member.labels(labels)));
            }
        }
    }
    // The stable sort only has to merge the sorted parts.
    found.sort();
    found.dedup();
    let (shown, mut warnings) = cut(found.iter().collect(), limit);
    let gaps = gaps(workspaces, params);
    warnings.extend_from_slice(&gaps);
    Ok(marked(respond::json(series_body(shown, Annotations { warnings: &warnings, infos: &[] })), &gaps))
}

/// Label names.
///
/// # Errors
/// As [`series`].
pub async fn labels(node: &ApiHandle, workspaces: &Federation, params: &Params) -> Result<Response, ApiError> {
    buffered(node, |memory| read_labels(node, workspaces, params, memory)).await
}

async fn read_labels(node: &ApiHandle, workspaces: &Federation, params: &Params, memory: Claim) -> Result<Response, ApiError> {
    let limit = params.limit("limit")?;
    let found = read(node, workspaces, params, ReadKind::LabelNames, limit, memory).await?;
    let label = found.first().and_then(|(member, _)| member.label());
    let mut names = texts_of(found);
    if let Some(label) = label.filter(|_| !names.is_empty()) {
        let added = if names.iter().any(|name| name == label) { DISPLACED_LABEL } else { label };
        if let Err(at) = names.binary_search_by(|name| name.as_str().cmp(added)) {
            names.insert(at, added.to_owned());
        }
    }
    Ok(texts(&names, limit, &gaps(workspaces, params)))
}

/// Values of one label; `U__` names are unescaped.
///
/// # Errors
/// As [`series`]; also 400 for a name that cannot be one.
pub async fn label_values(node: &ApiHandle, workspaces: &Federation, name: &str, params: &Params) -> Result<Response, ApiError> {
    buffered(node, |memory| read_label_values(node, workspaces, name, params, memory)).await
}

async fn read_label_values(
    node: &ApiHandle,
    workspaces: &Federation,
    name: &str,
    params: &Params,
    memory: Claim,
) -> Result<Response, ApiError> {
    let label = unescape(name);
    if label.is_empty() {
        return Err(ApiError::bad_data(format!("invalid label name: {}", model::labels::quote(name))));
    }
    let limit = params.limit("limit")?;
    if workspaces.members().iter().all(|member| member.stored_name(&label).is_none()) {
        // Those that have any such series.
        let found = read(node, workspaces, params, ReadKind::Series, Some(1), memory).await?;
        let has_any = |parts: &[Found]| parts.iter().any(|part| matches!(part, Found::Series(series) if !series.is_empty()));
        let ids: BTreeSet<String> = found.iter().filter(|(_, parts)| has_any(parts)).map(|(member, _)| member.id().to_owned()).collect();
        return Ok(texts(&Vec::from_iter(ids), limit, &gaps(workspaces, params)));
    }
    let found = read(node, workspaces, params, ReadKind::LabelValues { label }, limit, memory).await?;
    Ok(texts(&texts_of(found), limit, &gaps(workspaces, params)))
}

/// Returns all metric names that the workspaces store. The read is not recorded as a use of them.
pub(super) async fn metric_names(node: &ApiHandle, workspaces: &Federation, memory: Claim) -> Result<Vec<String>, ApiError> {
    let kind = ReadKind::LabelValues { label: model::labels::METRIC_NAME.to_owned() };
    Ok(texts_of(read(node, workspaces, &Params::default(), kind, None, memory).await?))
}

/// What was found in each workspace.
type Parts = Vec<(Member, Vec<Found>)>;

/// Returns the texts of all parts, sorted and distinct.
fn texts_of(found: Parts) -> Vec<String> {
    let texts = |part| if let Found::Texts(texts) = part { texts } else { Vec::new() };
    let mut all: Vec<String> = found.into_iter().flat_map(|(_, parts)| parts).flat_map(texts).collect();
    // The stable sort only has to merge the sorted parts.
    all.sort();
    all.dedup();
    all
}

/// The warnings for stale reads, and for gaps in the requested time range.
fn gaps(workspaces: &Federation, params: &Params) -> Vec<String> {
    workspaces.with_stale_warning(Gaps::find(workspaces, params.interval().ok()).warnings())
}

fn texts(found: &[String], limit: Option<usize>, gaps: &[String]) -> Response {
    let (shown, mut warnings) = cut(found.iter().map(String::as_str).collect(), limit);
    warnings.extend_from_slice(gaps);
    marked(respond::json(strings_body(&shown, Annotations { warnings: &warnings, infos: &[] })), gaps)
}

async fn read(
    node: &ApiHandle,
    workspaces: &Federation,
    params: &Params,
    kind: ReadKind,
    limit: Option<usize>,
    memory: Claim,
) -> Result<Parts, ApiError> {
    let (start_ms, end_ms) = params.interval()?;
    let mut matcher_sets = super::query_api::matcher_sets(node, &params.all("match[]").collect::<Vec<_>>()).await?;
    let workspaces = &*workspaces.for_selectors(&mut matcher_sets);
    let shown = if let ReadKind::LabelValues { label } = &kind { Some(label) } else { None };
    // A search among the metric names, as in a query editor, reads none of the metrics.
    if shown.is_none_or(|label| label != model::labels::METRIC_NAME) {
        query::usage::note_selectors(node.query(), workspaces, &matcher_sets, start_ms, shown);
    }
    // One more than asked for tells that there is more.
    let limit = limit.map(|l| l.saturating_add(1));
    let spec = ReadSpec { matcher_sets, limit, memory: Some(memory), ..ReadSpec::new(kind, start_ms, end_ms) };
    let cancel = CancelOnDrop::default();
    let deadline = Instant::now() + node.cluster().config().query.timeout;
    let found = workspaces.read(node.query(), &spec, deadline, &cancel.cancelled).await.map_err(read_error)?;
    Ok(found.into_iter().map(|(member, parts)| (member.clone(), parts)).collect())
}

fn cut<T>(mut all: Vec<T>, limit: Option<usize>) -> (Vec<T>, Vec<String>) {
    let limit = limit.unwrap_or(usize::MAX);
    if all.len() <= limit {
        return (all, Vec::new());
    }
    all.truncate(limit);
    (all, vec![TRUNCATED.to_owned()])
}

/// Undoes the `U__` escaping of names that are not plain identifiers; any other name stays as it is.
fn unescape(name: &str) -> String {
    let Some(escaped) = name.strip_prefix("U__") else { return name.to_owned() };
    let mut out = String::new();
    let mut rest = escaped;
    while let Some(at) = rest.find('_') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('_') {
            out.push('_');
            rest = after;
            continue;
        }
        let code = rest.split_once('_').and_then(|(hex, after)| Some((char::from_u32(u32::from_str_radix(hex, 16).ok()?)?, after)));
        let Some((c, after)) = code else { return name.to_owned() };
        out.push(c);
        rest = after;
    }
    out.push_str(rest);
    out
}

/// The version of this binary. `version` is that of Prometheus, by which clients choose their queries.
#[must_use]
pub fn build_info(build: super::status::Build) -> Response {
    let mut success = Success::begin();
    let fields = [
        ("version", super::compat::PROMETHEUS_VERSION),
        ("revision", build.revision),
        ("branch", ""),
        ("buildUser", ""),
        ("buildDate", build.date),
        ("goVersion", ""),
        ("application", "Flotilla"),
        ("applicationVersion", env!("CARGO_PKG_VERSION")),
    ];
    for (i, (name, value)) in fields.iter().enumerate() {
        success.out.push(if i == 0 { b'{' } else { b',' });
        write_string(&mut success.out, name);
        success.out.push(b':');
        write_string(&mut success.out, value);
    }
    // Grafana offers to edit rules and the Alertmanager configuration only if it finds these.
    success.out.extend_from_slice(br#","features":{"ruler_config_api":"true","alertmanager_config_api":"true"}}"#);
    respond::json(success.finish(Annotations { warnings: &[], infos: &[] }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_label_names_are_read_as_prometheus_reads_them() {
        assert_eq!(unescape("job"), "job");
        assert_eq!(unescape("U__http_2e_status"), "http.status");
        assert_eq!(unescape("U__a__b_3a_c"), "a_b:c");
        assert_eq!(unescape("U__bad_zz_"), "U__bad_zz_");
    }
}
