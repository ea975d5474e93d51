//! The queries of rules, of dashboards and of a query log.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use exchange::lines::without_byte_order_mark;
use metric_usage::variables;
use model::Timestamp;
use model::time::parse_time;
use serde_json::Value;

use super::state::ListedRule;
use crate::transfer::{TransferError, io_error};

const DASHBOARD_RANGE_MS: i64 = 3_600_000;
const DASHBOARD_STEP_MS: i64 = 60_000;
/// The size of a dashboard, and of a line of a log.
const TEXT_BYTES_MAX: u64 = 32 << 20;
/// The size of the distinct queries of a log.
const LOG_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub(super) struct Query {
    /// Names it in the report.
    pub(super) origin: String,
    pub(super) text: String,
    pub(super) start_ms: Timestamp,
    pub(super) end_ms: Timestamp,
    /// 0 for an instant query.
    pub(super) step_ms: i64,
    /// Why it cannot be sent.
    pub(super) obstacle: Option<String>,
}

impl Query {
    pub(super) fn instant(origin: String, text: String, time_ms: Timestamp) -> Self {
        Self { origin, text, start_ms: time_ms, end_ms: time_ms, step_ms: 0, obstacle: None }
    }
}

pub(super) fn of_rules(rules: &[ListedRule], time_ms: Timestamp) -> Vec<Query> {
    rules.iter().map(|rule| Query::instant(format!("rule {}", rule.name), rule.query.clone(), time_ms)).collect()
}

/// Returns each distinct expression once.
pub(super) fn of_dashboards(files: &[PathBuf], time_ms: Timestamp) -> Result<Vec<Query>, TransferError> {
    let mut queries = BTreeMap::new();
    for path in files {
        let invalid = |cause: String| TransferError::QueryFile { path: path.clone(), cause };
        let mut bytes = Vec::new();
        File::open(path).and_then(|file| file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)).map_err(io_error(path))?;
        let text = yaml::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
        let dashboard: Value = serde_json::from_str(&text).map_err(|error| invalid(format!("not valid JSON: {error}")))?;
        let objects = objects(&dashboard);
        let values: BTreeMap<&str, &str> = objects.iter().copied().filter_map(fixed_variable).collect();
        let is_promql = |object: &&&Value| !object["datasource"]["type"].as_str().is_some_and(|kind| kind.contains("loki"));
        let expressions = objects.iter().filter(is_promql).filter_map(|object| object["expr"].as_str());
        let expressions: BTreeSet<&str> = expressions.filter(|text| !text.trim().is_empty()).collect();
        if expressions.is_empty() {
            return Err(invalid("the file has no PromQL query; expected the JSON of a Grafana dashboard".to_owned()));
        }
        for written in expressions {
            let text = variables::widen(written, |name| values.get(name).copied());
            let obstacle = match promql::parse_with(&text, promql::Options::ALL) {
                Err(error) if text != written => Some(format!("it is not valid without its variables: {error}")),
                _ => text.contains(variables::MARK).then(|| "a variable in it has no fixed value".to_owned()),
            };
            let instant = Query::instant(format!("{}: {written}", path.display()), text.clone(), time_ms);
            queries.entry(text).or_insert(Query {
                start_ms: time_ms - DASHBOARD_RANGE_MS,
                step_ms: DASHBOARD_STEP_MS,
                obstacle,
                ..instant
            });
        }
    }
    Ok(queries.into_values().collect())
}

fn objects(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(objects).collect(),
        Value::Object(fields) => fields.values().flat_map(objects).chain([value]).collect(),
        _ => Vec::new(),
    }
}

/// Returns the name and the value of a variable that does not come from the data.
fn fixed_variable(object: &Value) -> Option<(&str, &str)> {
    let is_fixed = matches!(object["type"].as_str()?, "constant" | "custom" | "interval" | "textbox");
    let value = object["current"]["value"].as_str().or_else(|| object["query"].as_str()?.split(',').next())?.trim();
    Some((object["name"].as_str()?, value)).filter(|_| is_fixed && !value.is_empty() && !value.starts_with('$'))
}

/// Returns the last run of each query. A line that Prometheus is still writing is left out.
pub(super) fn of_log(path: &Path) -> Result<Vec<Query>, TransferError> {
    let invalid = |cause: String| TransferError::QueryFile { path: path.to_owned(), cause };
    let mut input = BufReader::new(File::open(path).map_err(io_error(path))?);
    let mut queries = BTreeMap::new();
    let mut bytes = 0;
    for number in 1.. {
        let mut line = Vec::new();
        let length = input.by_ref().take(TEXT_BYTES_MAX).read_until(b'\n', &mut line).map_err(io_error(path))?;
        let is_last = !line.ends_with(b"\n") && (length as u64) < TEXT_BYTES_MAX;
        let text = without_byte_order_mark(&line).trim_ascii();
        match serde_json::from_slice(text).ok().as_ref().and_then(logged_query) {
            Some(query) => {
                let size = 2 * query.text.len() + size_of::<Query>();
                bytes += if queries.insert((query.text.clone(), query.step_ms == 0), query).is_none() { size } else { 0 };
            }
            None if is_last || text.is_empty() => {}
            None => return Err(invalid(format!("line {number} is not an entry of the query log of Prometheus"))),
        }
        if bytes > LOG_BYTES_MAX {
            return Err(invalid(format!(
                "by line {number}, its distinct queries exceed {LOG_BYTES_MAX} bytes; compare a part of the file"
            )));
        }
        if is_last {
            break;
        }
    }
    if queries.is_empty() {
        return Err(invalid("the file has no query; expected the query_log_file of Prometheus".to_owned()));
    }
    Ok(queries.into_values().collect())
}

fn logged_query(entry: &Value) -> Option<Query> {
    let params = &entry["params"];
    let text = params["query"].as_str()?;
    let time = |name: &str| parse_time(params[name].as_str()?).ok();
    let instant = Query::instant(format!("query {text}"), text.to_owned(), time("end")?);
    Some(Query { start_ms: time("start")?, step_ms: (params["step"].as_f64().unwrap_or(0.0) * 1e3) as i64, ..instant })
}
