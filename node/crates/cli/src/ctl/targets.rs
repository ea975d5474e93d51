//! `flotilla ctl targets`: lists scrape targets, and explains their relabeling.

use super::alerts::show::{escaped, items, labels, text};
use super::show::aligned;
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use axum::http::Method;
use base::client::escape;
use clap::Args;
use model::labels::quote;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The targets that one command explains.
const EXPLAINED_MAX: usize = 10;

/// Arguments of `flotilla ctl targets`.
#[derive(Debug, Args)]
pub struct TargetsArgs {
    /// Show only targets that have all these words in their pool, URL, labels, node or errors. A label is written as name=value.
    pub words: Vec<String>,
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default")]
    pub workspace: String,
    /// Show only this scrape pool.
    #[arg(long, value_name = "NAME")]
    pub pool: Option<String>,
    /// Show only targets with this health.
    #[arg(long, value_parser = ["up", "down", "unknown"], conflicts_with = "dropped")]
    pub health: Option<String>,
    /// Show the targets that relabeling has dropped. The words are searched in their discovered labels.
    #[arg(long)]
    pub dropped: bool,
    /// Show each relabeling step of the targets, which may be at most 10.
    #[arg(long)]
    pub explain: bool,
}

pub(super) async fn run(args: &CtlArgs, command: &TargetsArgs) -> Result<String, CtlError> {
    let (caller, path) = (Caller::new(args)?, format!("workspaces/{}/api/v1/targets", escape(&command.workspace)));
    let (state, list) = if command.dropped { ("dropped", "droppedTargets") } else { ("active", "activeTargets") };
    let mut query = vec![("state", state.to_owned()), ("search", command.words.join(" "))];
    query.extend(command.pool.clone().map(|pool| ("scrapePool", pool)));
    query.extend(command.health.clone().map(|health| ("health", health)));
    query.extend(command.explain.then(|| ("limitPerPool", (EXPLAINED_MAX + 1).to_string())));
    let data = caller.ask(Method::GET, &path, &query).await?;
    if let Some(pool) = command.pool.as_ref().filter(|_| items(&data["pools"]).is_empty()) {
        return Err(CtlError::Refused(format!("scrape pool {} not found", quote(pool))));
    }
    if !command.explain {
        return Ok(if args.json { data.to_string() } else { show(&data, command.dropped) });
    }
    let targets = items(&data[list]);
    if targets.is_empty() {
        return Err(CtlError::Refused(format!("no {state} target matches")));
    }
    if targets.len() > EXPLAINED_MAX {
        return Err(CtlError::Refused(format!("more than {EXPLAINED_MAX} targets match; choose some with --pool or with words to search")));
    }
    let mut explained = Vec::new();
    for target in targets {
        let (pool, discovered) = (target["scrapePool"].as_str().unwrap_or_default(), &target["discoveredLabels"]);
        let query = [("scrapePool", pool.to_owned()), ("labels", discovered.to_string())];
        let answer = caller.ask(Method::GET, &format!("{path}/relabel_steps"), &query).await?;
        explained.push(json!({"scrapePool": pool, "discoveredLabels": discovered, "steps": answer["steps"], "labels": target["labels"]}));
    }
    Ok(if args.json { json!(explained).to_string() } else { explained.iter().map(explanation).collect::<Vec<_>>().join("\n\n") })
}

fn show(data: &Value, is_dropped: bool) -> String {
    let pools = items(&data["pools"]);
    if pools.is_empty() {
        return "This workspace has no scrape pools.".to_owned();
    }
    let total = |field: &str| pools.iter().filter_map(|pool| pool[field].as_u64()).sum::<u64>();
    let (header, rows, totals): (&[&str], Vec<_>, _) = if is_dropped {
        let row = |target: &Value| vec![text(&target["scrapePool"]), labels(&target["discoveredLabels"])];
        (&["POOL", "DISCOVERED LABELS"], items(&data["droppedTargets"]).iter().map(row).collect(), format!("{} dropped", total("dropped")))
    } else {
        let totals = format!("{} up, {} down, {} unknown", total("up"), total("down"), total("unknown"));
        let header = &["POOL", "INSTANCE", "HEALTH", "LAST SCRAPE", "NODE", "URL", "ERROR"];
        (header, items(&data["activeTargets"]).iter().map(active_row).collect(), totals)
    };
    let summary = format!("{} shown of {totals}.", rows.len());
    if rows.is_empty() && !is_dropped && total("dropped") > 0 {
        return format!("{summary} Relabeling has dropped {}; see --dropped --explain.", total("dropped"));
    }
    if rows.is_empty() {
        return summary;
    }
    format!("{}\n\n{summary}", aligned(&[vec![header.iter().map(|&title| title.to_owned()).collect()], rows].concat()))
}

fn active_row(target: &Value) -> Vec<String> {
    let field = |name: &str| text(&target[name]);
    let last_scrape = if target["health"] == "unknown" { "-".to_owned() } else { field("lastScrape") };
    let write_error = Some(field("lastWriteError")).filter(|error| !error.is_empty()).map(|error| format!("write: {error}"));
    let errors: Vec<_> = Some(field("lastError")).filter(|error| !error.is_empty()).into_iter().chain(write_error).collect();
    let instance = text(&target["labels"]["instance"]);
    vec![field("scrapePool"), instance, field("health"), last_scrape, field("node"), field("scrapeUrl"), errors.join("; ")]
}

fn explanation(target: &Value) -> String {
    let mut before = &target["discoveredLabels"];
    let mut lines = vec![format!("Pool {}, discovered as:", text(&target["scrapePool"]))];
    lines.extend(changes(&Value::Null, before));
    for (at, step) in items(&target["steps"]).iter().enumerate() {
        lines.push(format!("Step {}: {}", at + 1, escaped(&step["rule"].to_string())));
        if step["keep"] == false {
            lines.push("  drops the target".to_owned());
            break;
        }
        let changes = changes(before, &step["output"]);
        lines.extend(if changes.is_empty() { vec!["  no change".to_owned()] } else { changes });
        before = &step["output"];
    }
    if !target["labels"].is_null() {
        lines.push(format!("Kept as {}", labels(&target["labels"])));
    }
    lines.join("\n")
}

fn changes(before: &Value, after: &Value) -> Vec<String> {
    let names: BTreeSet<&String> = [before, after].into_iter().filter_map(Value::as_object).flat_map(|set| set.keys()).collect();
    let mut lines = Vec::new();
    for name in names.into_iter().filter(|name| before[name] != after[name]) {
        for (sign, set) in [('-', before), ('+', after)] {
            lines.extend(set[name].as_str().map(|value| escaped(&format!("  {sign} {name}={}", quote(value)))));
        }
    }
    lines
}
