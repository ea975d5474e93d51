//! `metadata`: type, help and unit of metric families.

use super::delivery::buffered;
use super::gaps;
use super::query_api::read_error;
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::json::{Annotations, Success, write_list, write_string};
use crate::http::params::Params;
use crate::http::respond;
use axum::response::Response;
use query::CancelOnDrop;
use query::federation::Federation;
use std::collections::BTreeMap;
use storage::read::fragment_service::{Found, ReadKind, ReadSpec};
use storage::read::memory::Claim;
use tokio::time::Instant;
use tsdb::metadata::Known;

/// What is known about the families, or about the one that `metric` names: one entry each, the last written; of several workspaces each
/// entry that differs.
///
/// # Errors
/// 400 for a `limit` or `limit_per_metric` that is no number; 503 if a shard is unavailable.
pub async fn metadata(node: &ApiHandle, workspaces: &Federation, params: &Params) -> Result<Response, ApiError> {
    buffered(node, |memory| read_metadata(node, workspaces, params, memory)).await
}

async fn read_metadata(node: &ApiHandle, workspaces: &Federation, params: &Params, memory: Claim) -> Result<Response, ApiError> {
    let limit = limit(params, "limit")?;
    // 0 and less are no limit of the entries of a family.
    let limit_per_family = self::limit(params, "limit_per_metric")?.filter(|limit| *limit > 0);
    let family = Some(params.get("metric")).filter(|family| !family.is_empty()).map(str::to_owned);
    let spec = ReadSpec { memory: Some(memory), ..ReadSpec::new(ReadKind::Metadata { family }, i64::MIN, i64::MAX) };
    let warnings = gaps::of_extras(node, workspaces, (i64::MIN, i64::MAX));
    let cancel = CancelOnDrop::default();
    let deadline = Instant::now() + node.cluster().config().query.timeout;
    let found = workspaces.read(node.query(), &spec, deadline, &cancel.cancelled).await.map_err(read_error)?;
    let warnings = workspaces.with_stale_warning(warnings);
    let mut families: BTreeMap<String, Vec<Known>> = BTreeMap::new();
    for (family, known) in found.into_iter().flat_map(|(_, parts)| newest(parts)) {
        let entries = families.entry(family).or_default();
        let says_the_same = |other: &Known| (other.kind, &other.unit, &other.help) == (known.kind, &known.unit, &known.help);
        if !entries.iter().any(says_the_same) {
            entries.push(known);
        }
    }
    let shown = families.iter().take(limit.unwrap_or(usize::MAX));
    let mut success = Success::begin();
    success.out.push(b'{');
    for (i, (family, entries)) in shown.enumerate() {
        if i > 0 {
            success.out.push(b',');
        }
        write_string(&mut success.out, family);
        success.out.push(b':');
        write_list(&mut success.out, entries.iter().take(limit_per_family.unwrap_or(usize::MAX)), write_known);
    }
    success.out.push(b'}');
    Ok(gaps::marked(respond::json(success.finish(Annotations { warnings: &warnings, infos: &[] })), &warnings))
}

/// The last written entry of each family in one workspace: shards of several generations may know it.
fn newest(parts: Vec<Found>) -> BTreeMap<String, Known> {
    let mut families: BTreeMap<String, Known> = BTreeMap::new();
    for (family, known) in parts.into_iter().filter_map(|part| if let Found::Metadata(found) = part { Some(found) } else { None }).flatten()
    {
        match families.get(&family) {
            Some(other) if other.since_ms >= known.since_ms => {}
            _ => drop(families.insert(family, known)),
        }
    }
    families
}

fn write_known(out: &mut Vec<u8>, known: &Known) {
    for (before, text) in [("{\"type\":", known.kind.name()), (",\"unit\":", &known.unit), (",\"help\":", &known.help)] {
        out.extend_from_slice(before.as_bytes());
        write_string(out, text);
    }
    out.push(b'}');
}

/// A number of families; none below 0. As in Prometheus, 0 shows nothing.
fn limit(params: &Params, name: &str) -> Result<Option<usize>, ApiError> {
    let text = params.get(name);
    if text.is_empty() {
        return Ok(None);
    }
    let number: i64 = text.parse().map_err(|_| ApiError::bad_data(format_args!("{name} must be a number")))?;
    Ok(usize::try_from(number).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_prometheus_reads_them() {
        let read = |query: &str| limit(&Params::new(query, None).unwrap(), "limit").map_err(|error| error.message);
        assert_eq!(read("limit=0"), Ok(Some(0)));
        assert_eq!(read("limit=12"), Ok(Some(12)));
        assert_eq!((read("limit=-1"), read("limit="), read("")), (Ok(None), Ok(None), Ok(None)));
        assert_eq!(read("limit=x"), Err("limit must be a number".to_owned()));
    }
}
