//! `flotilla ctl grants`: lists grants, takes over the lapsed ones, and lists and ends the addresses that workspaces have kept.

use super::alerts::show::{escaped, table};
use super::answer::decode;
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use axum::http::Method;
use base::client::escape;
use clap::{Args, Subcommand};
use serde::Deserialize;
use std::collections::BTreeMap;

/// Arguments of `flotilla ctl grants`.
#[derive(Debug, Args)]
pub struct GrantsArgs {
    /// Workspace ID. By default, the whole cluster.
    #[arg(long, short, value_name = "ID", global = true)]
    pub workspace: Option<String>,
    /// Without one, the grants are listed.
    #[command(subcommand)]
    pub command: Option<GrantsCommand>,
}

/// What `flotilla ctl grants` does.
#[derive(Debug, Subcommand)]
pub enum GrantsCommand {
    /// Become the author of the lapsed grants, so that their rules and destinations run again.
    TakeOver,
    /// List the private addresses that workspaces have kept from before an upgrade.
    Addresses,
    /// Deny a kept address to the tenants of a workspace.
    EndAddress {
        /// The address as it is listed.
        address: String,
    },
}

#[derive(Deserialize)]
struct Grant {
    kind: String,
    #[serde(alias = "namespace", alias = "id")]
    name: Option<String>,
    workspace: String,
    source: String,
    author: Option<String>,
    lapsed: Option<String>,
}

pub(super) async fn run(args: &CtlArgs, GrantsArgs { workspace, command }: &GrantsArgs) -> Result<String, CtlError> {
    let caller = Caller::new(args)?;
    let path = workspace.as_ref().map_or_else(|| "cluster/grants".to_owned(), |id| format!("workspaces/{}/grants", escape(id)));
    let data = match command {
        None => caller.ask_confirmed(Method::GET, &path, &[]).await?,
        Some(GrantsCommand::TakeOver) => caller.ask_confirmed(Method::POST, &format!("{path}/take-over"), &[]).await?,
        Some(GrantsCommand::Addresses) => return addresses(args, &caller, workspace.as_ref()).await,
        Some(GrantsCommand::EndAddress { address }) => {
            let id = workspace.as_ref().ok_or_else(|| CtlError::Refused("name the workspace with --workspace".to_owned()))?;
            let path = format!("cluster/workspaces/{}/kept-addresses", escape(id));
            caller.ask_confirmed(Method::DELETE, &path, &[("address", address.clone())]).await?;
            return addresses(args, &caller, Some(id)).await;
        }
    };
    let grants: Vec<Grant> = decode(&data)?;
    let lapsed = grants.iter().filter(|grant| grant.lapsed.is_some());
    if command.is_some() && lapsed.clone().next().is_some() {
        return Err(CtlError::Refused(format!("you lack the permissions of these grants, so they stay lapsed:\n{}", show(lapsed))));
    }
    Ok(match (args.json, grants.is_empty()) {
        (true, _) => data.to_string(),
        (false, true) => "no grants".to_owned(),
        (false, false) => show(grants.iter()),
    })
}

fn show<'a>(grants: impl Iterator<Item = &'a Grant>) -> String {
    let row = |Grant { kind, name, workspace, source, author, lapsed }: &Grant| {
        let state = if lapsed.is_some() { "lapsed" } else { "valid" };
        [workspace, kind, name.as_deref().unwrap_or("-"), source, author.as_deref().unwrap_or("-"), state].map(escaped).to_vec()
    };
    table(&["WORKSPACE", "KIND", "NAME", "SOURCE", "AUTHOR", "STATE"], grants.map(row))
}

async fn addresses(args: &CtlArgs, caller: &Caller, only: Option<&String>) -> Result<String, CtlError> {
    let mut kept: BTreeMap<String, Vec<String>> = caller.get("cluster/grants/addresses").await?;
    kept.retain(|id, _| only.is_none_or(|only| only == id));
    let rows = kept.iter().flat_map(|(id, addresses)| addresses.iter().map(move |address| vec![id.clone(), escaped(address)]));
    Ok(match (args.json, kept.is_empty()) {
        (true, _) => serde_json::json!(kept).to_string(),
        (false, true) => "no kept addresses".to_owned(),
        (false, false) => table(&["WORKSPACE", "ADDRESS"], rows),
    })
}
