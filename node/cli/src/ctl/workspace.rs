//! `flotilla ctl workspace create`.

use super::session::Session;
use super::{Caller, CtlError, TIMEOUT};
use crate::args::CtlArgs;
use axum::http::Method;
use base::client::escape;
use clap::Subcommand;
use model::limits::SHARDS_PER_WORKSPACE_MAX;
use serde_json::{Value, json};
use std::io::Write as _;

/// Subcommands of `flotilla ctl workspace`.
#[derive(Debug, Subcommand)]
pub enum WorkspaceCommand {
    /// Create a workspace.
    Create {
        /// Its ID, such as a tenant ID from Mimir or a workspace ID from AMP. Needs flotilla:ChangeCluster. Default: a generated ID.
        #[arg(long, value_parser = chosen_id)]
        id: Option<String>,
        /// A name for people.
        #[arg(long)]
        alias: Option<String>,
        /// Number of shards, which an import of history needs from the start. Needs flotilla:ChangeCluster. Default: --cluster.initial-shards.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(SHARDS_PER_WORKSPACE_MAX)))]
        shards: Option<u32>,
    },
}

fn chosen_id(text: &str) -> Result<String, meta::chosen::InvalidId> {
    meta::chosen::check_explicit(text).map(|()| text.to_owned())
}

pub(super) async fn run(args: &CtlArgs, WorkspaceCommand::Create { id, alias, shards }: &WorkspaceCommand) -> Result<Value, CtlError> {
    create(&Session { caller: Caller::new(args)?, retry_for: TIMEOUT }, id.as_deref(), alias.as_deref(), *shards).await
}

/// Creates a workspace, and returns it as [`api_types::amp::Workspace`].
pub(super) async fn create(session: &Session, id: Option<&str>, alias: Option<&str>, shards: Option<u32>) -> Result<Value, CtlError> {
    let created = request(session, id, alias, shards).await?;
    if shards.is_some() && created["shards"].is_null() {
        let id = created["workspaceId"].as_str().unwrap_or_default();
        return Err(CtlError::Refused(format!(
            "the node is too old for --shards, and has created workspace {id} without; use `flotilla ctl scale`"
        )));
    }
    let policies: Vec<&str> = created["matchingPolicies"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if let Some(id) = id.filter(|_| !policies.is_empty()) {
        writeln!(std::io::stderr().lock(), "warning: existing policies apply to workspace {id}: {}", policies.join(", "))?;
    }
    Ok(created)
}

async fn request(session: &Session, id: Option<&str>, alias: Option<&str>, shards: Option<u32>) -> Result<Value, CtlError> {
    // With the token, a retried request does not create a second workspace.
    let token = format!("{:032x}", rand::RngExt::random::<u128>(&mut rand::rng()));
    let body = json!({"alias": alias, "clientToken": token});
    // Only the route for operators takes a number of shards, and it needs an ID.
    let generated = shards.map(|_| format!("{}{}", meta::chosen::GENERATED_PREFIX, uuid::Uuid::new_v4()));
    let query = shards.map(|shards| format!("?shards={shards}")).unwrap_or_default();
    let created = match id.or(generated.as_deref()) {
        Some(id) => session.json(Method::PUT, &format!("cluster/workspaces/{}{query}", escape(id)), &body).await?,
        None => session.json(Method::POST, "workspaces", &body).await?,
    };
    super::answer::checked::<api_types::amp::Workspace>(created)
}
