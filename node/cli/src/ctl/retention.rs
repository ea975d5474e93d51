//! `flotilla ctl retention`: shows, sets and tries the retention rules of a workspace.

use super::answer::field;
use super::versioned::Tag;
use super::{Caller, CtlError, read_confirmed};
use api_types::rules::{RetentionEffect, RetentionRule};
use axum::http::Method;
use base::client::escape;
use clap::Args;
use meta::retention::DAY_MS;
use model::time::parse_duration;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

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
        return with_rules::<RetentionRule>(caller.ask_confirmed(Method::GET, &path, &[]).await?);
    }
    let rules = args.keep.as_chunks().0.iter().map(|[duration, selector]| match parse_duration(duration) {
        Ok(ms) if ms % DAY_MS == 0 => Ok(json!({"selector": selector, "days": ms / DAY_MS})),
        _ => Err(CtlError::Refused(format!("--keep takes a whole number of days such as 7d, then a selector; got {duration:?}"))),
    });
    let body = json!({"rules": rules.collect::<Result<Vec<_>, _>>()?});
    if args.dry_run {
        with_rules::<RetentionEffect>(read_confirmed(&caller.send_json(Method::POST, &format!("{path}/dry-run"), &body).await?)?)
    } else {
        with_rules::<RetentionRule>(caller.put_tagged(&path, &body, tag).await?)
    }
}

fn with_rules<T: DeserializeOwned>(data: Value) -> Result<Value, CtlError> {
    field::<Vec<T>>(&data, "rules").map(|_| data)
}

/// Describes what the given rules would delete, and which rules they would replace.
pub(super) async fn loss(caller: &Caller, args: &RetentionArgs) -> Result<Option<String>, CtlError> {
    if args.keep.is_empty() || args.dry_run {
        return Ok(None);
    }
    let workspace = &args.workspace;
    let with = |keep: &[String], dry_run| RetentionArgs { workspace: workspace.clone(), keep: keep.to_vec(), clear: false, dry_run };
    let new = effects(&field::<Vec<_>>(&ask(caller, &with(&args.keep, true), &None).await?, "rules")?);
    let old: Vec<RetentionRule> = field(&ask(caller, &with(&[], false), &None).await?, "rules")?;
    let replaced = if old.is_empty() { String::new() } else { format!("\nThey replace these rules:\n{}", rules(&old)) };
    Ok(Some(format!("These rules will delete samples of workspace {workspace} permanently, now and every day:\n{new}{replaced}")))
}

/// One line for each rule, and the examples of a dry run.
pub(super) fn show(args: &RetentionArgs, data: &Value) -> Result<String, CtlError> {
    let text = if args.dry_run { effects(&field::<Vec<_>>(data, "rules")?) } else { rules(&field::<Vec<_>>(data, "rules")?) };
    Ok(if text.is_empty() { "no retention rules".to_owned() } else { text })
}

fn rules(rules: &[RetentionRule]) -> String {
    let line = |rule: &RetentionRule| {
        let state = match (&rule.deleted_before, &rule.not_before) {
            (Some(before), _) => format!("deleted before {before}"),
            (None, Some(time)) => format!("pending until {time}"),
            (None, None) => "nothing deleted yet".to_owned(),
        };
        format!("keep {}d {}: {state}", rule.days, rule.selector)
    };
    rules.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn effects(effects: &[RetentionEffect]) -> String {
    let mut lines = Vec::new();
    for RetentionEffect { selector, days, deletes_before, series, has_more_series, examples, note } in effects {
        let more = if *has_more_series { "more than " } else { "" };
        lines.push(format!("keep {days}d {selector}: would delete the samples before {deletes_before} of {more}{series} series"));
        lines.extend(note.iter().map(|note| format!("  note: {note}")));
        lines.extend(examples.iter().map(|example| format!("  {example}")));
    }
    lines.join("\n")
}
