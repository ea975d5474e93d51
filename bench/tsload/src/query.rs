//! The query timer.
//!
//! A query file has one query per line, `instant|EXPR` or `range|SECONDS|STEP|EXPR`, optionally after `NAME: `. Empty lines and lines
//! that start with `#` are skipped.

use crate::client::{ClientArgs, parse_url};
use crate::error::Error;
use clap::Args;
use reqwest::Client;
use serde_json::{Value, json};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio::time::Instant;

/// How much of a response that is not JSON is reported.
const EXCERPT_BYTES_MAX: usize = 200;

#[derive(Args)]
pub(crate) struct QueryArgs {
    /// Base URL of the API, including /api/v1
    #[arg(long, value_parser = parse_url)]
    url: String,
    /// File with one query per line: "NAME: instant|EXPR" or "NAME: range|SECONDS|STEP|EXPR"
    #[arg(long)]
    file: PathBuf,
    /// Evaluation time of instant queries and end of range queries, in seconds since the epoch
    #[arg(long)]
    time: i64,
    /// Runs of each query; the first is reported as cold, and the median of the others as warm
    #[arg(long, default_value = "5")]
    repeat: NonZeroUsize,
    #[command(flatten)]
    client: ClientArgs,
    /// Directory in which to store each result, sorted by labels, as NAME.json
    #[arg(long)]
    keep: Option<PathBuf>,
}

#[derive(Debug, PartialEq)]
struct Query {
    name: String,
    endpoint: &'static str,
    form: Vec<(&'static str, String)>,
}

pub(crate) async fn run(args: QueryArgs) -> Result<ExitCode, Error> {
    let text = std::fs::read_to_string(&args.file).map_err(Error::file(&args.file))?;
    let client = args.client.builder().build()?;
    for query in parse_file(&args.file, &text, args.time)? {
        crate::print(&measure(&client, &args, &query).await?)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a query repeatedly and returns its line of the output.
async fn measure(client: &Client, args: &QueryArgs, query: &Query) -> Result<Value, Error> {
    let mut latencies_ms = Vec::new();
    let mut body = Vec::new();
    for _ in 0..args.repeat.get() {
        let request = client.post(format!("{}/{}", args.url, query.endpoint)).form(&query.form);
        let started = Instant::now();
        let bytes = request.send().await?.bytes().await?;
        latencies_ms.push(started.elapsed().as_secs_f64() * 1000.0);
        body = bytes.into();
    }
    let cold_ms = latencies_ms.remove(0);
    latencies_ms.sort_by(f64::total_cmp);
    let warm_ms = latencies_ms.get(latencies_ms.len() / 2).unwrap_or(&cold_ms);

    let mut response: Value = serde_json::from_slice(&body)
        .unwrap_or_else(|_| json!({"status": "not json", "error": String::from_utf8_lossy(&body[..body.len().min(EXCERPT_BYTES_MAX)])}));
    let mut result = response.pointer_mut("/data/result").map(Value::take).unwrap_or_default();
    if let Some(rows) = result.as_array_mut() {
        rows.sort_by_cached_key(|row| row["metric"].to_string());
    }
    if let Some(directory) = &args.keep {
        std::fs::create_dir_all(directory).map_err(Error::file(directory))?;
        let path = directory.join(format!("{}.json", query.name));
        std::fs::write(&path, result.to_string()).map_err(Error::file(&path))?;
    }
    Ok(json!({
        "name": query.name,
        "status": response["status"],
        "error": response["error"],
        "rows": result.as_array().map_or(0, Vec::len),
        "bytes": body.len(),
        "cold_ms": cold_ms,
        "warm_ms": warm_ms,
    }))
}

fn parse_file(path: &Path, text: &str, time: i64) -> Result<Vec<Query>, Error> {
    let lines = text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let invalid = |line| Error::Syntax { path: path.to_owned(), line, expected: "instant|EXPR or range|SECONDS|STEP|EXPR" };
    lines.map(|(index, line)| parse_line(index, line, time).ok_or_else(|| invalid(index + 1))).collect()
}

fn parse_line(index: usize, line: &str, time: i64) -> Option<Query> {
    let (name, rest) = match line.split_once(": ") {
        Some((name, rest)) if !name.contains('|') => (name.to_owned(), rest),
        _ => (format!("q{index}"), line),
    };
    match rest.split_once('|')? {
        ("instant", expr) => Some(Query { name, endpoint: "query", form: vec![("query", expr.into()), ("time", time.to_string())] }),
        ("range", rest) => {
            let (seconds, rest) = rest.split_once('|')?;
            let (step, expr) = rest.split_once('|')?;
            let start = time.checked_sub(seconds.parse().ok()?)?;
            let form = vec![("query", expr.into()), ("start", start.to_string()), ("end", time.to_string()), ("step", step.into())];
            Some(Query { name, endpoint: "query_range", form })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<Query>, String> {
        parse_file(Path::new("queries.txt"), text, 1000).map_err(|error| error.to_string())
    }

    #[test]
    fn expressions_may_contain_the_separators() {
        let expr = r#"up{job=~"a|b: c"}"#;
        let range = vec![("query", expr.into()), ("start", "400".into()), ("end", "1000".into()), ("step", "15".into())];
        let expected = vec![
            Query { name: "jobs".into(), endpoint: "query_range", form: range },
            Query { name: "q3".into(), endpoint: "query", form: vec![("query", expr.into()), ("time", "1000".into())] },
        ];
        assert_eq!(parse(&format!("# comment\njobs: range|600|15|{expr}\n\ninstant|{expr}\n")), Ok(expected));
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number() {
        for line in ["up", "name: table|up", "range|600|up", "range|10m|15|up"] {
            let message = parse(&format!("instant|up\n{line}")).unwrap_err();
            assert!(message.starts_with("queries.txt:2: expected"), "{message}");
        }
    }

    #[test]
    fn the_benchmark_queries_are_valid() {
        assert_eq!(parse(include_str!("../../queries.txt")).unwrap().len(), 15);
    }
}
