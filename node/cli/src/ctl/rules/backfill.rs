//! `flotilla ctl rules backfill`: has the server backfill groups, batch by batch.

use super::namespace_path;
use crate::ctl::answer::decode;
use crate::ctl::{Caller, CtlError, read};
use api_types::rules::{BackfillPlan, Backfilled};
use axum::http::{Method, StatusCode};
use base::client::escape;
use clap::Args;
use model::Clock;
use model::clock::SystemClock;
use model::time::{TimeError, format_time, parse_duration, parse_time};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;
use tokio::time::Instant;

/// How long one batch may take, and for how long it is repeated while the server is unavailable.
pub(in crate::ctl) const TIMEOUT: Duration = Duration::from_secs(900);
const PAUSE: Duration = Duration::from_secs(1);
const CAUTION: &str = "Until the backfill ends, rules that read these series see the gap, and can record wrong values or alert. \
                       An undo of the delete cannot restore the values that the backfill replaces.";

/// Arguments of `flotilla ctl rules backfill`.
#[derive(Debug, Args)]
pub struct BackfillArgs {
    /// Name of the namespace.
    pub namespace: String,
    /// Name of the group. Default: all groups of the namespace, in the order of their file.
    pub group: Option<String>,
    /// Beginning of the range: an RFC 3339 time, Unix seconds, or a duration before now such as 7d.
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub start: i64,
    /// End of the range. Default: now.
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    pub end: Option<i64>,
    /// Evaluations per request. Lower it if a query exceeds a limit.
    #[arg(long, value_name = "N", default_value_t = 240, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batch: u32,
    /// First delete the series with the name and the labels of each rule in the range. An undo cannot restore replaced values.
    #[arg(long)]
    pub replace: bool,
}

fn time_or_age(text: &str) -> Result<i64, TimeError> {
    parse_time(text).or_else(|error| parse_duration(text).map(|age_ms| SystemClock::default().now_ms() - age_ms).map_err(|_| error))
}

/// The sums of all batches.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::ctl) struct Totals {
    slots: i64,
    stored: u64,
    present: u64,
    conflicting: u64,
    refused: u64,
    examples: BTreeMap<String, String>,
}

impl Totals {
    /// Whether the stored series differ from what the rules give.
    pub(in crate::ctl) fn is_incomplete(&self) -> bool {
        self.conflicting + self.refused > 0
    }

    fn add(&mut self, done: Backfilled) {
        self.slots += done.slots;
        self.stored += done.stored;
        self.present += done.present;
        self.conflicting += done.conflicting;
        self.refused += done.refused.values().sum::<u64>();
        self.examples.extend(done.examples);
    }
}

/// Describes what `--replace` deletes.
pub(in crate::ctl) async fn loss(caller: &Caller, workspace: &str, args: &BackfillArgs) -> Result<Option<String>, CtlError> {
    let BackfillPlan { start_ms, end_ms, selectors, .. } = plan(caller, workspace, args).await?;
    let (start, end) = (format_time(start_ms), format_time(end_ms));
    Ok((!selectors.is_empty()).then(|| format!("This will delete from {start} to {end}:\n  {}\n{CAUTION}", selectors.join("\n  "))))
}

/// Returns the [`Totals`].
pub(super) async fn run(caller: &Caller, workspace: &str, args: &BackfillArgs) -> Result<Value, CtlError> {
    let plan = plan(caller, workspace, args).await?;
    if !plan.selectors.is_empty() {
        delete(caller, workspace, &plan).await?;
        writeln!(std::io::stderr().lock(), "Deleted the results of {} rule(s) in the range. {CAUTION}", plan.selectors.len())?;
    }
    let mut totals = Totals::default();
    for (at, group) in plan.groups.iter().enumerate() {
        let url = format!("{}/{}/{}/backfill", caller.url, namespace_path(workspace, &args.namespace), escape(group));
        let (mut next_ms, mut is_continued) = (Some(plan.start_ms), false);
        while let Some(start) = next_ms.map(format_time) {
            let query = [
                ("start", start.clone()),
                ("end", format_time(plan.end_ms)),
                ("slots", args.batch.to_string()),
                ("continued", is_continued.to_string()),
            ];
            let done: Backfilled = ask(caller, Method::POST, &url, &query).await.map_err(|error| {
                let resume = match &plan.groups[at + 1..] {
                    _ if !is_continued && at == 0 && !args.replace => return error,
                    [] => format!("resume with the group {group:?} and --start {start}"),
                    _ => format!("resume with --start {}", format_time(plan.start_ms)),
                };
                let undo = format!(", without --replace, or undo the delete, which `flotilla ctl undo --workspace {workspace}` lists");
                let deleted = if args.replace { undo.as_str() } else { "" };
                CtlError::Refused(format!("{error}\n{resume}{deleted}"))
            })?;
            (next_ms, is_continued) = (done.next_start_ms, true);
            totals.add(done);
            if std::io::stderr().is_terminal() {
                write!(std::io::stderr().lock(), "{start}\r")?;
            }
        }
    }
    Ok(json!(totals))
}

async fn plan(caller: &Caller, workspace: &str, args: &BackfillArgs) -> Result<BackfillPlan, CtlError> {
    let (start_ms, end_ms) = (args.start, args.end.unwrap_or_else(|| SystemClock::default().now_ms()));
    if let Some(group) = args.group.as_ref().filter(|_| !args.replace) {
        return Ok(BackfillPlan { groups: vec![group.clone()], start_ms, end_ms, selectors: Vec::new() });
    }
    let url = format!("{}/workspaces/{}/config/v1/backfill/{}", caller.url, escape(workspace), escape(&args.namespace));
    let mut query = vec![("start", format_time(start_ms)), ("end", format_time(end_ms)), ("replace", args.replace.to_string())];
    query.extend(args.group.clone().map(|group| ("group", group)));
    ask(caller, Method::GET, &url, &query).await
}

async fn delete(caller: &Caller, workspace: &str, plan: &BackfillPlan) -> Result<(), CtlError> {
    let path = format!("workspaces/{}/api/v1/admin/tsdb/delete_series", escape(workspace));
    let selectors: String = plan.selectors.iter().flat_map(|selector| ["&match%5B%5D=".to_owned(), escape(selector)]).collect();
    let form = format!("start={}&end={}{selectors}", escape(&format_time(plan.start_ms)), escape(&format_time(plan.end_ms)));
    let response = caller.send(Method::POST, &path, "application/x-www-form-urlencoded", form.into()).await?;
    let hint = "--replace needs the permission aps:DeleteSeries, and a node with --web.enable-admin-api=true";
    read(&response).map(drop).map_err(|error| CtlError::Refused(format!("cannot delete the results: {error}\n{hint}")))
}

/// Repeats a request while the server is unavailable.
async fn ask<T: DeserializeOwned>(caller: &Caller, method: Method, url: &str, query: &[(&str, String)]) -> Result<T, CtlError> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = caller.client.ask(method.clone(), url, query, &caller.credentials).await?;
        if response.status() != StatusCode::SERVICE_UNAVAILABLE || Instant::now() > deadline {
            return decode(&read(&response)?);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

pub(super) fn show(Totals { slots, stored, present, conflicting, refused, examples }: &Totals) -> String {
    let counts = format!("{slots} slots: {stored} samples stored, {present} already present, {conflicting} conflicting, {refused} refused");
    let examples = examples.iter().map(|(reason, example)| format!("{reason}: {example}"));
    let hint = (*conflicting > 0).then(|| "The conflicting samples keep their old values. --replace deletes them first.".to_owned());
    std::iter::once(counts).chain(examples).chain(hint).collect::<Vec<_>>().join("\n")
}
