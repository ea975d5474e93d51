//! `flotilla ctl versions`: lists, shows, compares, reverts and purges earlier versions of the configuration of a workspace.

use super::alertmanager::{AlertmanagerArgs, AlertmanagerCommand};
use super::alerts::show::{escaped, table};
use super::answer::{decode, field};
use super::rules::{RulesArgs, RulesCommand};
use super::{Caller, CtlError, confirm};
use crate::args::{CtlArgs, CtlCommand};
use api_types::undo::{Version, VersionDetails};
use axum::http::Method;
use base::client::escape;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::io::Write;

/// Arguments of `flotilla ctl versions`.
#[derive(Debug, Args)]
pub struct VersionsArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    pub workspace: String,
    /// What to do.
    #[command(subcommand)]
    pub command: VersionsCommand,
}

/// Subcommands of `flotilla ctl versions`.
#[derive(Debug, Subcommand)]
pub enum VersionsCommand {
    /// List the versions that changes have replaced or deleted, newest first.
    List,
    /// Show a version, with its secrets hidden.
    Show {
        /// ID of the version.
        #[arg(value_name = "VERSION")]
        id: u64,
    },
    /// Show what a revert to a version would change.
    Diff {
        /// ID of the version.
        #[arg(value_name = "VERSION")]
        id: u64,
    },
    /// Store a version again, with its secrets. What it replaces becomes a version too.
    Revert {
        /// ID of the version.
        #[arg(value_name = "VERSION")]
        id: u64,
    },
    /// Remove a version at once, as when it has a leaked secret.
    Purge {
        /// ID of the version.
        #[arg(value_name = "VERSION")]
        id: u64,
    },
}

pub(super) async fn run(args: &CtlArgs, VersionsArgs { workspace, command }: &VersionsArgs) -> Result<String, CtlError> {
    let caller = Caller::new(args)?;
    let (VersionsCommand::Show { id } | VersionsCommand::Diff { id } | VersionsCommand::Revert { id } | VersionsCommand::Purge { id }) =
        *command
    else {
        let data = list(&caller, workspace).await?;
        return Ok(if args.json { data.to_string() } else { show_list(&field::<Vec<_>>(&data, "versions")?) });
    };
    let details = details(&caller, workspace, id).await?;
    let own_path = format!("workspaces/{}/{}", escape(workspace), details.version.revert_path);
    let text = match command {
        VersionsCommand::Revert { .. } => {
            caller.ask_confirmed(Method::POST, &own_path, &[]).await?;
            format!("reverted {} to version {id}", name(&details.version))
        }
        VersionsCommand::Purge { .. } => {
            caller.ask_confirmed(Method::DELETE, &own_path, &[]).await?;
            format!("purged version {id} of {}", name(&details.version))
        }
        VersionsCommand::Diff { .. } if details.diff.is_empty() => "no difference, unless in secrets".to_owned(),
        VersionsCommand::Diff { .. } => details.diff.clone(),
        _ => details.text.clone(),
    };
    let line = |line: &str| line.split('\t').map(escaped).collect::<Vec<_>>().join("\t");
    Ok(if args.json { json!(details).to_string() } else { text.lines().map(line).collect::<Vec<_>>().join("\n") })
}

/// Runs `load`. At a terminal, it then names the groups or receivers that a load has removed, and the command that brings them back.
pub(super) async fn reporting_removed<T>(args: &CtlArgs, load: impl Future<Output = T>) -> T {
    let (CtlCommand::Rules(RulesArgs { workspace, command: RulesCommand::Load { .. } })
    | CtlCommand::Alertmanager(AlertmanagerArgs { workspace, command: AlertmanagerCommand::Load { .. } })) = &args.command
    else {
        return load.await;
    };
    let Some(caller) = Caller::new(args).ok().filter(|_| !args.json && confirm::is_typed_at_a_terminal()) else { return load.await };
    // A caller who may not list versions gets no report.
    let ids = async || {
        let response =
            caller.client.ask(Method::GET, &format!("{}/{}", caller.url, path(workspace)), &[], &caller.credentials).await.ok()?;
        let versions: Vec<Version> = field(&serde_json::from_slice::<Value>(response.body()).ok()?["data"], "versions").ok()?;
        Some(versions.into_iter().map(|version| version.id).collect::<Vec<_>>())
    };
    let Some(before) = ids().await else { return load.await };
    let result = load.await;
    for id in ids().await.into_iter().flatten().filter(|id| !before.contains(id)) {
        let Ok(VersionDetails { version, removed, .. }) = details(&caller, workspace, id).await else { continue };
        if !removed.is_empty() {
            let what = if version.namespace.is_some() { "groups" } else { "receivers" };
            let _ = writeln!(
                std::io::stderr().lock(),
                "warning: this has removed {what} from {}: {}\nTo bring them back: flotilla ctl versions -w {workspace} revert {id}",
                name(&version),
                escaped(&removed.join(", ")),
            );
        }
    }
    result
}

fn path(workspace: &str) -> String {
    format!("workspaces/{}/versions", escape(workspace))
}

async fn list(caller: &Caller, workspace: &str) -> Result<Value, CtlError> {
    caller.ask_confirmed(Method::GET, &path(workspace), &[]).await
}

async fn details(caller: &Caller, workspace: &str, id: u64) -> Result<VersionDetails, CtlError> {
    decode(&caller.ask_confirmed(Method::GET, &format!("{}/{id}", path(workspace)), &[]).await?)
}

fn name(version: &Version) -> String {
    version.namespace.as_ref().map_or_else(|| version.kind.clone(), |namespace| format!("{} {namespace:?}", version.kind))
}

fn show_list(versions: &[Version]) -> String {
    if versions.is_empty() {
        return "no earlier versions".to_owned();
    }
    let row = |version: &Version| {
        vec![version.id.to_string(), name(version), version.replaced_at.clone(), escaped(version.replaced_by.as_deref().unwrap_or("-"))]
    };
    table(&["VERSION", "OF", "REPLACED", "BY"], versions.iter().map(row))
}
