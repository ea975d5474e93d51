//! `flotilla ctl targets`: lists scrape targets, and explains their relabeling.

use super::alerts::show::{escaped, labels};
use super::answer::{decode, field};
use super::show::aligned;
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use api_types::targets::{Active, Counts, Dropped, Health, Step, Targets};
use axum::http::Method;
use base::client::escape;
use clap::Args;
use model::labels::quote;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The targets that one command explains.
const EXPLAINED_MAX: usize = 10;

type LabelSet = BTreeMap<String, String>;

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
    let state = if command.dropped { "dropped" } else { "active" };
    let mut query = vec![("state", state.to_owned()), ("search", command.words.join(" "))];
    query.extend(command.pool.clone().map(|pool| ("scrapePool", pool)));
    query.extend(command.health.clone().map(|health| ("health", health)));
    query.extend(command.explain.then(|| ("limitPerPool", (EXPLAINED_MAX + 1).to_string())));
    let data = caller.ask(Method::GET, &path, &query).await?;
    let found: Targets = decode(&data)?;
    if let Some(pool) = command.pool.as_ref().filter(|_| found.pools.is_empty()) {
        return Err(CtlError::Refused(format!("scrape pool {} not found", quote(pool))));
    }
    if !command.explain {
        return Ok(if args.json { data.to_string() } else { show(&found, command.dropped) });
    }
    let targets: Vec<_> = if command.dropped {
        found.dropped_targets.iter().map(|target| (&target.scrape_pool, &target.discovered_labels, None)).collect()
    } else {
        found.active_targets.iter().map(|target| (&target.scrape_pool, &target.discovered_labels, Some(&target.labels))).collect()
    };
    if targets.is_empty() {
        return Err(CtlError::Refused(format!("no {state} target matches")));
    }
    if targets.len() > EXPLAINED_MAX {
        return Err(CtlError::Refused(format!("more than {EXPLAINED_MAX} targets match; choose some with --pool or with words to search")));
    }
    let (mut explained, mut texts) = (Vec::new(), Vec::new());
    for (pool, discovered, kept) in targets {
        let query = [("scrapePool", pool.clone()), ("labels", json!(discovered).to_string())];
        let answer = caller.ask(Method::GET, &format!("{path}/relabel_steps"), &query).await?;
        texts.push(explanation(pool, discovered, &field::<Vec<_>>(&answer, "steps")?, kept));
        explained.push(json!({"scrapePool": pool, "discoveredLabels": discovered, "steps": answer["steps"], "labels": kept}));
    }
    Ok(if args.json { Value::from(explained).to_string() } else { texts.join("\n\n") })
}

fn show(found: &Targets, is_dropped: bool) -> String {
    if found.pools.is_empty() {
        return "This workspace has no scrape pools.".to_owned();
    }
    let total = |count: fn(&Counts) -> usize| found.pools.iter().map(count).sum::<usize>();
    let dropped: u64 = found.pools.iter().map(|pool| pool.dropped).sum();
    let (header, rows, totals): (&[&str], Vec<_>, _) = if is_dropped {
        let row = |target: &Dropped| vec![escaped(&target.scrape_pool), labels(&target.discovered_labels)];
        (&["POOL", "DISCOVERED LABELS"], found.dropped_targets.iter().map(row).collect(), format!("{dropped} dropped"))
    } else {
        let totals = format!("{} up, {} down, {} unknown", total(|pool| pool.up), total(|pool| pool.down), total(|pool| pool.unknown));
        let header = &["POOL", "INSTANCE", "HEALTH", "LAST SCRAPE", "NODE", "HOST", "URL", "ERROR"];
        (header, found.active_targets.iter().map(active_row).collect(), totals)
    };
    let summary = format!("{} shown of {totals}.", rows.len());
    if rows.is_empty() && !is_dropped && dropped > 0 {
        return format!("{summary} Relabeling has dropped {dropped}; see --dropped --explain.");
    }
    if rows.is_empty() {
        return summary;
    }
    format!("{}\n\n{summary}", aligned(&[vec![header.iter().map(|&title| title.to_owned()).collect()], rows].concat()))
}

fn active_row(target: &Active) -> Vec<String> {
    let last_scrape = if target.health == Health::Unknown { "-" } else { target.last_scrape.as_str() };
    let write_error = (!target.last_write_error.is_empty()).then(|| format!("write: {}", target.last_write_error));
    let errors: Vec<_> = (!target.last_error.is_empty()).then(|| target.last_error.clone()).into_iter().chain(write_error).collect();
    let (instance, health) = (target.labels.get("instance").map_or("", String::as_str), target.health.to_string());
    [
        target.scrape_pool.as_str(),
        instance,
        &health,
        last_scrape,
        &target.node,
        target.host.as_deref().unwrap_or("-"),
        &target.scrape_url,
        &errors.join("; "),
    ]
    .map(escaped)
    .to_vec()
}

fn explanation(pool: &str, discovered: &LabelSet, steps: &[Step], kept: Option<&LabelSet>) -> String {
    let mut before = discovered;
    let mut lines = vec![format!("Pool {}, discovered as:", escaped(pool))];
    lines.extend(changes(&LabelSet::new(), before));
    for (at, step) in steps.iter().enumerate() {
        lines.push(format!("Step {}: {}", at + 1, escaped(&step.rule.to_string())));
        if !step.keep {
            lines.push("  drops the target".to_owned());
            break;
        }
        let changes = changes(before, &step.output);
        lines.extend(if changes.is_empty() { vec!["  no change".to_owned()] } else { changes });
        before = &step.output;
    }
    lines.extend(kept.map(|kept| format!("Kept as {}", labels(kept))));
    lines.join("\n")
}

fn changes(before: &LabelSet, after: &LabelSet) -> Vec<String> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let mut lines = Vec::new();
    for name in names.into_iter().filter(|name| before.get(*name) != after.get(*name)) {
        for (sign, set) in [('-', before), ('+', after)] {
            lines.extend(set.get(name).map(|value| escaped(&format!("  {sign} {name}={}", quote(value)))));
        }
    }
    lines
}
