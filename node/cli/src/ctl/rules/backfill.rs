//! `flotilla ctl rules backfill`: has the server backfill a group, batch by batch.

use super::namespace_path;
use crate::ctl::answer::decode;
use crate::ctl::{Caller, CtlError, read};
use api_types::rules::Backfilled;
use axum::http::{Method, StatusCode};
use base::client::escape;
use clap::Args;
use model::Clock;
use model::clock::SystemClock;
use model::time::{TimeError, format_time, parse_duration, parse_time};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;
use tokio::time::Instant;

/// How long one batch may take, and for how long it is repeated while the server is unavailable.
pub(in crate::ctl) const TIMEOUT: Duration = Duration::from_secs(900);
const PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `flotilla ctl rules backfill`.
#[derive(Debug, Args)]
pub struct BackfillArgs {
    /// Name of the namespace.
    pub namespace: String,
    /// Name of the group.
    pub group: String,
    /// Beginning of the range: an RFC 3339 time, Unix seconds, or a duration before now such as 7d.
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub start: i64,
    /// End of the range. Default: now.
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub end: Option<i64>,
    /// Evaluations per request. Lower it if a query exceeds a limit.
    #[arg(long, value_name = "N", default_value_t = 240, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batch: u32,
}

fn time_or_age(text: &str) -> Result<i64, TimeError> {
    parse_time(text).or_else(|error| parse_duration(text).map(|age_ms| SystemClock::default().now_ms() - age_ms).map_err(|_| error))
}

/// The sums of all batches.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    slots: i64,
    stored: u64,
    present: u64,
    conflicting: u64,
    refused: u64,
    examples: BTreeMap<String, String>,
}

/// Returns the [`Totals`].
pub(super) async fn run(caller: &Caller, workspace: &str, args: &BackfillArgs) -> Result<Value, CtlError> {
    let url = format!("{}/{}/{}/backfill", caller.url, namespace_path(workspace, &args.namespace), escape(&args.group));
    let (mut start_ms, end_ms) = (args.start, args.end.unwrap_or_else(|| SystemClock::default().now_ms()));
    let (mut totals, mut is_continued) = (Totals::default(), false);
    loop {
        let start = format_time(start_ms);
        let query = [
            ("start", start.clone()),
            ("end", format_time(end_ms)),
            ("slots", args.batch.to_string()),
            ("continued", is_continued.to_string()),
        ];
        let resumable = |error| if is_continued { CtlError::Refused(format!("{error}\nresume with --start {start}")) } else { error };
        let done = batch(caller, &url, &query).await.map_err(resumable)?;
        totals.slots += done.slots;
        totals.stored += done.stored;
        totals.present += done.present;
        totals.conflicting += done.conflicting;
        totals.refused += done.refused.values().sum::<u64>();
        totals.examples.extend(done.examples);
        let Some(next_ms) = done.next_start_ms else { break };
        (start_ms, is_continued) = (next_ms, true);
        if std::io::stderr().is_terminal() {
            write!(std::io::stderr().lock(), "{}\r", format_time(start_ms))?;
        }
    }
    Ok(json!(totals))
}

async fn batch(caller: &Caller, url: &str, query: &[(&str, String)]) -> Result<Backfilled, CtlError> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = caller.client.ask(Method::POST, url, query, &caller.credentials).await?;
        if response.status() != StatusCode::SERVICE_UNAVAILABLE || Instant::now() > deadline {
            return decode(&read(&response)?);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

pub(super) fn show(Totals { slots, stored, present, conflicting, refused, examples }: &Totals) -> String {
    let counts = format!("{slots} slots: {stored} samples stored, {present} already present, {conflicting} conflicting, {refused} refused");
    let examples = examples.iter().map(|(reason, example)| format!("{reason}: {example}"));
    std::iter::once(counts).chain(examples).collect::<Vec<_>>().join("\n")
}
