//! `flotilla ctl query`: evaluates PromQL, and prints one line for each sample.

use super::alerts::show::{escaped, labels, table};
use super::answer::decode;
use super::session::{Session, duration};
use super::{Caller, CtlError, TIMEOUT, read_confirmed};
use crate::args::CtlArgs;
use axum::http::Method;
use base::client::escape;
use clap::Args;
use model::clock::SystemClock;
use model::labels::METRIC_NAME;
use model::time::{format_time, parse_duration, parse_duration_or_seconds, parse_time};
use model::{Clock, Timestamp};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The steps of a range query without `--step`.
const STEPS: i64 = 60;
/// The last millisecond of the year 9999. It catches times that were typed in milliseconds.
pub(super) const TIME_MAX: Timestamp = 253_402_300_799_999;

/// Arguments of `flotilla ctl query`.
#[derive(Debug, Args)]
pub struct QueryArgs {
    /// PromQL expression.
    expression: String,
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default")]
    workspace: String,
    /// Evaluation time: RFC 3339, Unix seconds, or a duration before now such as 2h. Default: now.
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with_all = ["start", "end", "step"])]
    time: Option<Timestamp>,
    /// Run a range query from this time, in the same forms.
    #[arg(long, value_name = "TIME", value_parser = time)]
    start: Option<Timestamp>,
    /// End of the range. Default: now.
    #[arg(long, value_name = "TIME", value_parser = time, requires = "start")]
    end: Option<Timestamp>,
    /// Time between the points of the range. Default: a sixtieth of it, in whole seconds.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_or_seconds, requires = "start")]
    step: Option<i64>,
    /// Maximum duration of the query. The node's --query.timeout also applies.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2m")]
    timeout: Duration,
}

fn time(text: &str) -> Result<Timestamp, &'static str> {
    let parsed = parse_time(text).or_else(|_| parse_duration(text).map(|ago_ms| SystemClock::default().now_ms() - ago_ms));
    let expected = "expected a time such as 2026-01-31T12:00:00Z, 1769860800 (seconds) or 2h, in the years 1970 to 9999";
    parsed.ok().filter(|time_ms| (0..=TIME_MAX).contains(time_ms)).ok_or(expected)
}

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum Answer {
    Scalar((f64, String)),
    String((f64, String)),
    Vector(Vec<Series>),
    Matrix(Vec<Series>),
}

#[derive(Deserialize)]
struct Series {
    metric: BTreeMap<String, String>,
    #[serde(alias = "histogram")]
    value: Option<(f64, Sample)>,
    #[serde(default)]
    values: Vec<(f64, Sample)>,
    #[serde(default)]
    histograms: Vec<(f64, Sample)>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Sample {
    Float(String),
    Histogram { count: String, sum: String },
}

pub(super) async fn run(args: &CtlArgs, command: &QueryArgs) -> Result<String, CtlError> {
    let mut form = vec![("query", command.expression.clone()), ("timeout", format!("{}ms", command.timeout.as_millis()))];
    form.extend(command.time.map(|time_ms| ("time", format_time(time_ms))));
    if let Some(start_ms) = command.start {
        let end_ms = command.end.unwrap_or_else(|| SystemClock::default().now_ms());
        let step_ms = command.step.unwrap_or(((end_ms - start_ms) / STEPS / 1000).max(1) * 1000);
        form.extend([("start", format_time(start_ms)), ("end", format_time(end_ms)), ("step", format!("{step_ms}ms"))]);
    }
    let form: Vec<String> = form.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect();
    let path = format!("workspaces/{}/api/v1/{}", escape(&command.workspace), command.start.map_or("query", |_| "query_range"));
    let caller = Caller::of(&args.url, &args.trust.trust(), args.credentials(), command.timeout + TIMEOUT)?;
    let session = Session { caller, retry_for: Duration::ZERO };
    let data = read_confirmed(&session.send(Method::POST, &path, "application/x-www-form-urlencoded", form.join("&").into()).await?)?;
    let answer = decode(&data)?;
    Ok(if args.json { data.to_string() } else { show(&answer) })
}

fn show(answer: &Answer) -> String {
    match answer {
        Answer::Scalar((_, value)) | Answer::String((_, value)) => escaped(value),
        Answer::Vector(all) | Answer::Matrix(all) if all.is_empty() => "no series match".to_owned(),
        Answer::Vector(all) => table(&["SERIES", "VALUE"], all.iter().flat_map(rows).map(|[series, _, value]| vec![series, value])),
        Answer::Matrix(all) => table(&["SERIES", "TIME", "VALUE"], all.iter().flat_map(rows).map(Vec::from)),
    }
}

/// Returns the series, the time and the value of each sample, oldest first.
fn rows(series: &Series) -> impl Iterator<Item = [String; 3]> {
    let name = series.metric.get(METRIC_NAME).map(|name| escaped(name)).unwrap_or_default();
    let name = name + &labels(series.metric.iter().filter(|(name, _)| *name != METRIC_NAME));
    let mut samples: Vec<_> = series.value.iter().chain(&series.values).chain(&series.histograms).collect();
    samples.sort_by(|a, b| a.0.total_cmp(&b.0));
    samples.into_iter().map(move |(seconds, sample)| {
        let value = match sample {
            Sample::Float(value) => escaped(value),
            Sample::Histogram { count, sum } => escaped(&format!("histogram count={count} sum={sum}")),
        };
        [name.clone(), format_time((seconds * 1000.0).round() as i64), value]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn histograms_are_shown_among_floats_and_names_stay_text() {
        let shown = |kind: &str, series| show(&decode(&json!({"resultType": kind, "result": [series]})).unwrap());
        let (metric, histogram) = (json!({"__name__": "m\u{1b}", "a": "\n"}), json!([2, {"count": "3", "sum": "4"}]));
        let text = shown("matrix", json!({"metric": metric, "values": [[1, "NaN"], [3, "+Inf"]], "histograms": [histogram]}));
        assert!(text.lines().filter_map(|line| line.split_whitespace().last()).eq(["VALUE", "NaN", "sum=4", "+Inf"]), "{text}");
        let text = shown("vector", json!({"metric": metric, "histogram": histogram}));
        assert!(text.contains("histogram count=3 sum=4") && !text.contains('\u{1b}'), "{text}");
    }
}
