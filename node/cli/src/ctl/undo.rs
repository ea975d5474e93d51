//! `flotilla ctl undo`: lists the removals and deletions of a workspace, undoes one, or makes one final.

use super::alerts::show::{escaped, table};
use super::answer::{decode, field};
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use api_types::undo::{Removal, WORKSPACE_KIND};
use axum::http::Method;
use base::client::escape;
use clap::Args;
use model::WorkspaceId;
use serde_json::json;
use std::cmp::Reverse;

/// Arguments of `flotilla ctl undo`.
#[derive(Debug, Args)]
pub struct UndoArgs {
    /// Workspace ID, also of a deleted workspace.
    #[arg(long, short, value_name = "ID", default_value = "default")]
    pub workspace: String,
    /// The removal to undo. Without it, all are listed.
    pub removal: Option<u64>,
    /// Make the removal final instead.
    #[arg(long, requires = "removal")]
    pub purge: bool,
}

pub(super) async fn run(args: &CtlArgs, command: &UndoArgs) -> Result<String, CtlError> {
    let caller = Caller::new(args)?;
    let Some(id) = command.removal else {
        let removals = list(&caller, command).await?;
        return Ok(if args.json { json!({"removals": removals}).to_string() } else { show_list(&removals) });
    };
    let removal = find(&caller, command, id).await?;
    let prefix = if removal.kind == WORKSPACE_KIND { "cluster/" } else { "" };
    let path = format!("{prefix}workspaces/{}/{}", escape(&command.workspace), removal.path);
    let data = caller.ask_confirmed(if command.purge { Method::DELETE } else { Method::POST }, &path, &[]).await?;
    let Removal { state, description, .. } = decode(&data)?;
    Ok(if args.json { data.to_string() } else { format!("{state}: {}", escaped(&description)) })
}

/// Describes what a purge would destroy.
pub(super) async fn loss(caller: &Caller, command: &UndoArgs) -> Result<Option<String>, CtlError> {
    let Some(id) = command.removal.filter(|_| command.purge) else { return Ok(None) };
    let Removal { description, state, .. } = find(caller, command, id).await?;
    Ok((state == "pending").then(|| format!("This can no longer be undone afterwards: {}", escaped(&description))))
}

/// Returns the removals of the workspace and the deletions of those with its ID, newest first. Either list needs its own permission.
async fn list(caller: &Caller, command: &UndoArgs) -> Result<Vec<Removal>, CtlError> {
    let ask = async |prefix: &str| -> Result<Vec<Removal>, CtlError> {
        let path = format!("{prefix}workspaces/{}/undo", escape(&command.workspace));
        field(&caller.ask_confirmed(Method::GET, &path, &[]).await?, "removals")
    };
    let own = ask("").await;
    let is_built_in = [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM].contains(&command.workspace.as_str());
    if is_built_in || own.as_ref().is_err_and(|error| !matches!(error, CtlError::Refused(_))) {
        return own;
    }
    match (own, ask("cluster/").await) {
        (own, Ok(mut removals)) if !removals.is_empty() => {
            removals.extend(own.unwrap_or_default());
            removals.sort_by_key(|removal| Reverse(removal.id));
            Ok(removals)
        }
        (Err(own), Err(error)) => Err(CtlError::Refused(format!("{own}; cannot list its deletions either: {error}"))),
        (own, _) => own,
    }
}

async fn find(caller: &Caller, command: &UndoArgs, id: u64) -> Result<Removal, CtlError> {
    let removals = list(caller, command).await?;
    let missing = || CtlError::Refused(format!("workspace {} lists no removal {id}", command.workspace));
    removals.into_iter().find(|removal| removal.id == id).ok_or_else(missing)
}

fn show_list(removals: &[Removal]) -> String {
    if removals.is_empty() {
        return "nothing to undo".to_owned();
    }
    let row = |removal: &Removal| {
        let state = match &removal.cause {
            Some(cause) => format!("{}, because {cause}", removal.state),
            None if removal.state == "pending" => format!("can be undone until {}", removal.until),
            None => removal.state.clone(),
        };
        let author = escaped(removal.author.as_deref().unwrap_or("-"));
        vec![removal.id.to_string(), removal.time.clone(), author, state, escaped(&removal.description)]
    };
    table(&["ID", "TIME", "BY", "STATE", "CHANGE"], removals.iter().map(row))
}
