//! `audit`: what was asked of the control plane and what was denied.

use crate::ApiHandle;
use crate::access::recorder::now_ms;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::http::respond;
use auth::audit::{Class, Details, Record, STATUS_UNKNOWN};
use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use cluster::meta_client::propose;
use futures::stream::try_unfold;
use meta::audit::{Entry, Filter, PAGE_MAX};
use meta::command::AuditCommand;
use meta::{MetaCommand, MetaResponse};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const LIMIT_DEFAULT: usize = 100;
/// A read waits for the outcome of a change until the change is this old, and no longer than this.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(5);
const OUTCOME_POLL: Duration = Duration::from_millis(250);

/// Records by `start`, `end`, `principal`, `action`, `decision` (`allowed`, `denied`), `kind` and `workspace`: the newest `limit`, or the
/// first ones behind the number `after`. With `format=jsonl` all of them, one a line.
///
/// # Errors
/// 400 for a parameter that is none; 503 if the meta group cannot be asked.
pub async fn records(node: &Arc<ApiHandle>, params: &Params) -> Result<Response, ApiError> {
    let filter = filter(params)?;
    if (!filter.classes.is_empty() || filter.workspace.is_some()) && node.cluster().meta().get().level < meta::LEVEL_CONSOLE {
        return Err(ApiError::bad_data("the audit log can be filtered by kind and workspace once all nodes are upgraded"));
    }
    match params.get("format") {
        "" | "json" => {
            let records: Vec<Value> = page(node, filter).await?.iter().map(|entry| shown(node, entry)).collect();
            Ok(respond::json(json!({"status": "success", "data": records}).to_string().into_bytes()))
        }
        "jsonl" => lines(node, filter).await,
        other => Err(ApiError::invalid_parameter("format", format_args!("{other:?} is neither json nor jsonl"))),
    }
}

/// All records that fit, page by page as the client takes them; the first page before the answer begins, so that an error has its status.
async fn lines(node: &Arc<ApiHandle>, filter: Filter) -> Result<Response, ApiError> {
    let filter = Filter { limit: PAGE_MAX, after: Some(filter.after.unwrap_or(0)), ..filter };
    let first = page(node, filter.clone()).await?;
    let pages = try_unfold((Arc::clone(node), filter, Some(first)), |(node, mut filter, page)| async move {
        let page = match page {
            Some(page) => page,
            None => self::page(&node, filter.clone()).await.map_err(std::io::Error::other)?,
        };
        let Some(last) = page.last() else { return Ok::<_, std::io::Error>(None) };
        filter.after = Some(last.number);
        let mut text = String::new();
        for entry in &page {
            text.push_str(&shown(&node, entry).to_string());
            text.push('\n');
        }
        Ok(Some((text, (node, filter, None))))
    });
    let mut response = Response::new(Body::from_stream(pages));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    Ok(response)
}

/// Reads a page, and waits for the outcomes of its running changes: a client that follows the log with `after` sees each record only once.
async fn page(node: &ApiHandle, filter: Filter) -> Result<Vec<Entry>, ApiError> {
    let deadline = Instant::now() + OUTCOME_TIMEOUT;
    let is_running = |entry: &Entry| {
        entry.record.status == STATUS_UNKNOWN && Duration::from_millis(now_ms(node).abs_diff(entry.record.time)) < OUTCOME_TIMEOUT
    };
    let mut entries = read(node, filter.clone()).await?;
    while let Some(first) = entries.iter().position(is_running).filter(|_| Instant::now() < deadline) {
        tokio::time::sleep(OUTCOME_POLL).await;
        let rest = Filter { after: Some(entries[first].number - 1), limit: entries.len() - first, ..filter.clone() };
        entries.truncate(first);
        entries.extend(read(node, rest).await?);
    }
    Ok(entries)
}

async fn read(node: &ApiHandle, filter: Filter) -> Result<Vec<Entry>, ApiError> {
    let command = MetaCommand::Audit { command: AuditCommand::Read { filter } };
    let unavailable = |reason: String| ApiError::new(ErrorType::Unavailable, reason);
    match propose(node.cluster(), command).await.map_err(|error| unavailable(error.to_string()))? {
        MetaResponse::AuditRecords { entries } => Ok(entries),
        other => Err(unavailable(format!("unexpected response: {other}"))),
    }
}

/// A record with its number and the node that was asked, as far as it is known.
fn shown(node: &ApiHandle, entry: &Entry) -> Value {
    let mut record = json!(Record { details: Details::default(), ..entry.record.clone() });
    if let Value::Object(details) = json!(entry.record.details) {
        for (name, value) in details {
            let parent = if matches!(name.as_str(), "subject" | "issuer") { &mut record["who"] } else { &mut record };
            parent[name] = value;
        }
    }
    // A change that timed out or failed on the server may have taken effect too.
    if entry.record.class() == Class::Change && matches!(entry.record.status, STATUS_UNKNOWN | 500..) {
        record["outcome"] = json!("unknown");
    }
    record["number"] = json!(entry.number);
    let store = node.cluster().meta().get().stores.get(&entry.store).map(|store| store.report.name.clone());
    record["node"] = json!(store.unwrap_or_else(|| entry.store.to_string()));
    record
}

fn filter(params: &Params) -> Result<Filter, ApiError> {
    let text = |name: &str| Some(params.get(name)).filter(|text| !text.is_empty()).map(str::to_owned);
    let time = |name: &str| if params.get(name).is_empty() { Ok(None) } else { params.time(name).map(Some) };
    let is_allowed = match params.get("decision") {
        "" => None,
        "allowed" => Some(true),
        "denied" => Some(false),
        other => return Err(ApiError::invalid_parameter("decision", format_args!("{other:?} is neither allowed nor denied"))),
    };
    let after = match params.get("after") {
        "" => None,
        after => Some(after.parse().map_err(|_| ApiError::invalid_parameter("after", "not a record's number"))?),
    };
    let limit = params.limit("limit")?.unwrap_or(LIMIT_DEFAULT).min(PAGE_MAX);
    let class = |name| serde_json::from_value(json!(name)).map_err(|error| ApiError::invalid_parameter("kind", error));
    let (classes, workspace) = (params.all("kind").map(class).collect::<Result<_, _>>()?, text("workspace"));
    let (start_ms, end_ms) = (time("start")?, time("end")?);
    Ok(Filter { start_ms, end_ms, principal: text("principal"), action: text("action"), is_allowed, classes, workspace, after, limit })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Filter, String> {
        filter(&Params::new(query, None).unwrap()).map_err(|error| error.message)
    }

    #[test]
    fn parameters_are_read_strictly() {
        assert_eq!(read(""), Ok(Filter { limit: LIMIT_DEFAULT, ..Filter::default() }));
        let whole =
            read("start=1&end=2.5&principal=p&action=aps:CreateWorkspace&decision=denied&kind=change&workspace=w&after=7&limit=5000");
        let expected = Filter {
            start_ms: Some(1000),
            end_ms: Some(2500),
            principal: Some("p".to_owned()),
            action: Some("aps:CreateWorkspace".to_owned()),
            is_allowed: Some(false),
            classes: vec![Class::Change],
            workspace: Some("w".to_owned()),
            after: Some(7),
            limit: PAGE_MAX,
        };
        assert_eq!(whole, Ok(expected));
        for query in ["start=x", "decision=maybe", "kind=write", "after=-1", "limit=-1", "limit=x"] {
            assert!(read(query).is_err(), "{query}");
        }
    }
}
