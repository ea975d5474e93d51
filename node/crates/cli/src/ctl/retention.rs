//! `flotilla ctl retention`: shows, sets and tries the retention rules of a workspace.

use super::versioned::Tag;
use super::{Caller, CtlError, read};
use axum::http::Method;
use base::client::escape;
use clap::Args;
use meta::retention::DAY_MS;
use model::time::parse_duration;
use serde_json::{Value, json};
use std::fmt::Write;

/// Arguments of `flotilla ctl retention`.
#[derive(Debug, Args)]
pub struct RetentionArgs {
    /// Workspace ID.
    pub workspace: String,
    /// Keep the series that match SELECTOR only for DURATION, a whole number of days such as 7d. Repeat it for each rule. The given rules
    /// replace all existing ones.
    #[arg(long, num_args = 2, value_names = ["DURATION", "SELECTOR"])]
    pub keep: Vec<String>,
    /// Remove all rules.
    #[arg(long, conflicts_with = "keep")]
    pub clear: bool,
    /// Show which series the given rules would delete samples of, without changing anything.
    #[arg(long, requires = "keep")]
    pub dry_run: bool,
}

pub(super) async fn ask(caller: &Caller, args: &RetentionArgs, tag: &Tag) -> Result<Value, CtlError> {
    let path = format!("workspaces/{}/retention-rules", escape(&args.workspace));
    if args.keep.is_empty() && !args.clear {
        return caller.ask(Method::GET, &path, &[]).await;
    }
    let rules = args.keep.as_chunks().0.iter().map(|[duration, selector]| match parse_duration(duration) {
        Ok(ms) if ms % DAY_MS == 0 => Ok(json!({"selector": selector, "days": ms / DAY_MS})),
        _ => Err(CtlError::Refused(format!("--keep takes a whole number of days such as 7d, then a selector; got {duration:?}"))),
    });
    let body = json!({"rules": rules.collect::<Result<Vec<_>, _>>()?});
    if args.dry_run {
        read(&caller.send_json(Method::POST, &format!("{path}/dry-run"), &body).await?)
    } else {
        caller.put_tagged(&path, &body, tag).await
    }
}

/// Describes what the given rules would delete, and which rules they would replace.
pub(super) async fn loss(caller: &Caller, args: &RetentionArgs) -> Result<Option<String>, CtlError> {
    if args.keep.is_empty() || args.dry_run {
        return Ok(None);
    }
    let workspace = &args.workspace;
    let with = |keep: &[String], dry_run| RetentionArgs { workspace: workspace.clone(), keep: keep.to_vec(), clear: false, dry_run };
    let (new, old) = (show(&ask(caller, &with(&args.keep, true), &None).await?), ask(caller, &with(&[], false), &None).await?);
    let replaced = if old["rules"][0].is_null() { String::new() } else { format!("\nThey replace these rules:\n{}", show(&old)) };
    Ok(Some(format!("These rules will delete samples of workspace {workspace} permanently, now and every day:\n{new}{replaced}")))
}

/// One line for each rule, and the examples of a dry run.
pub(super) fn show(data: &Value) -> String {
    let mut out = String::new();
    for rule in data["rules"].as_array().into_iter().flatten() {
        let state = match (rule["deletesBefore"].as_str(), rule["deletedBefore"].as_str()) {
            (Some(before), _) => {
                let more = if rule["hasMoreSeries"] == true { "more than " } else { "" };
                format!("would delete the samples before {before} of {more}{} series", rule["series"])
            }
            (None, Some(before)) => format!("deleted before {before}"),
            (None, None) => {
                rule["notBefore"].as_str().map_or_else(|| "nothing deleted yet".to_owned(), |time| format!("pending until {time}"))
            }
        };
        let _ = writeln!(out, "keep {}d {}: {state}", rule["days"], rule["selector"].as_str().unwrap_or_default());
        if let Some(note) = rule["note"].as_str() {
            let _ = writeln!(out, "  note: {note}");
        }
        for example in rule["examples"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let _ = writeln!(out, "  {example}");
        }
    }
    if out.is_empty() { "no retention rules".to_owned() } else { out.trim_end().to_owned() }
}
