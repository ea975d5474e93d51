//! `flotilla ctl recover`: recovers a running cluster, or the data directory of its last node, from the permanent loss of nodes.

use super::answer::decode;
use super::{Caller, CtlError, text};
use crate::args::CtlArgs;
use axum::http::Method;
use clap::Args;
use meta::recovery::report::Report;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Longer than the node waits for the recovered groups.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Arguments of `flotilla ctl recover`.
#[derive(Clone, Debug, Args)]
pub struct RecoverArgs {
    /// IDs or names of the nodes whose disks are permanently lost. All other nodes must be running.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    pub lost: Vec<String>,
    /// Continue from this data directory of a stopped node alone, and give up all other nodes. Runs locally and ignores --url.
    #[arg(long, value_name = "DIR", conflicts_with = "lost")]
    pub data: Option<PathBuf>,
    /// Key file for --data, if the node uses encryption at rest.
    #[arg(long = "storage.encryption-key-file", value_name = "PATH", requires = "data")]
    pub key_file: Option<PathBuf>,
    /// Perform the recovery. Without this flag, only show what would be lost.
    #[arg(long)]
    pub accept_loss: bool,
}

/// Carries out `recover --data` on a directory, and returns the text to print. The binary supplies it, because it needs the crate `node`.
pub type RecoverData = fn(&CtlArgs, &RecoverArgs, &Path) -> Result<String, RecoverDataError>;

/// Why a data directory was not recovered.
pub type RecoverDataError = Box<dyn std::error::Error + Send + Sync>;

/// Runs the command and returns the text to print. Blocks.
pub(super) fn run(args: &CtlArgs, command: &RecoverArgs, recover_data: RecoverData) -> Result<String, CtlError> {
    if let Some(data) = &command.data {
        return recover_data(args, command, data).map_err(CtlError::Recover);
    }
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(ask(args, command))
}

/// Returns the plan of a recovery that is to be carried out. Changes nothing. Blocks.
pub(super) fn loss(args: &CtlArgs, command: &RecoverArgs, recover_data: RecoverData) -> Result<Option<String>, CtlError> {
    if !command.accept_loss {
        return Ok(None);
    }
    let dry_run = RecoverArgs { accept_loss: false, ..command.clone() };
    Ok(Some(format!("{}\nThe recovery cannot be undone.", run(args, &dry_run, recover_data)?)))
}

async fn ask(args: &CtlArgs, command: &RecoverArgs) -> Result<String, CtlError> {
    let caller = Caller::of(&args.url, &args.trust.trust(), args.credentials(), TIMEOUT)?;
    let mut query: Vec<(&str, String)> = command.lost.iter().map(|node| ("lost", node.clone())).collect();
    query.extend(command.accept_loss.then(|| ("acceptLoss", true.to_string())));
    let data = caller.ask(if command.accept_loss { Method::POST } else { Method::GET }, "cluster/recovery", &query).await?;
    Ok(text(args, &decode::<Report>(&data)?))
}
