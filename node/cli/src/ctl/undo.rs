//! `flotilla ctl undo`: lists the removals of a workspace, undoes one, or makes one final.

use super::alerts::show::{escaped, table};
use super::answer::{decode, field};
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use api_types::undo::Removal;
use axum::http::Method;
use base::client::escape;
use clap::Args;
use serde_json::Value;

/// Arguments of `flotilla ctl undo`.
#[derive(Debug, Args)]
pub struct UndoArgs {
    /// Workspace ID.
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
        let data = list(&caller, command).await?;
        return Ok(if args.json { data.to_string() } else { show_list(&field::<Vec<_>>(&data, "removals")?) });
    };
    let path = format!("workspaces/{}/{}", escape(&command.workspace), find(&caller, command, id).await?.path);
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

async fn list(caller: &Caller, command: &UndoArgs) -> Result<Value, CtlError> {
    caller.ask_confirmed(Method::GET, &format!("workspaces/{}/undo", escape(&command.workspace)), &[]).await
}

async fn find(caller: &Caller, command: &UndoArgs, id: u64) -> Result<Removal, CtlError> {
    let removals: Vec<Removal> = field(&list(caller, command).await?, "removals")?;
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
