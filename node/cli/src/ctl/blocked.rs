//! `flotilla ctl blocked-queries`: shows the list of a workspace, adds to it and removes from it.

use super::answer::field;
use super::{Caller, CtlError};
use axum::http::Method;
use base::client::escape;
use serde_json::{Value, json};

/// The arguments of the command.
#[derive(Clone, Debug, clap::Args)]
pub struct BlockedArgs {
    /// Workspace ID.
    workspace: String,
    /// Block this query. Replaces an entry with the same pattern.
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true, conflicts_with = "remove")]
    add: Option<String>,
    /// Treat the pattern as a regular expression for the whole query.
    #[arg(long, requires = "add")]
    regex: bool,
    /// Text for the error message that clients get.
    #[arg(long, requires = "add")]
    reason: Option<String>,
    /// Remove the entry with this pattern.
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    remove: Option<String>,
}

/// Returns the path of a workspace's list.
pub(super) fn path(workspace: &str) -> String {
    format!("cluster/workspaces/{}/blocked-queries", escape(workspace))
}

/// Makes the change, if any, and returns the list.
pub(super) async fn ask(caller: &Caller, args: &BlockedArgs) -> Result<Value, CtlError> {
    let path = path(&args.workspace);
    let current = caller.ask_confirmed(Method::GET, &path, &[]).await?;
    // The entries stay JSON, so that the fields of a newer node are written back.
    let entries: Vec<Value> = field(&current, "blocked_queries")?;
    let Some(pattern) = args.add.as_ref().or(args.remove.as_ref()) else { return Ok(current) };
    let (same, mut rules): (Vec<Value>, Vec<Value>) = entries.into_iter().partition(|rule| rule["pattern"] == *pattern);
    if args.add.is_some() {
        rules.push(json!({"pattern": pattern, "regex": args.regex, "reason": args.reason.as_deref().unwrap_or_default()}));
    } else if same.is_empty() {
        return Err(CtlError::Refused(format!("workspace {} has no blocked query with the pattern {pattern:?}", args.workspace)));
    }
    caller.put(&path, &json!({"blocked_queries": rules})).await
}
