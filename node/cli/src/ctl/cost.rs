//! `flotilla ctl cost`: shows what metrics cost and who reads them, and writes, applies and undoes plans that lower the cost.

mod apply;
mod check;
pub(super) mod dashboards;
mod plan;
mod readers;
pub(super) mod report;
mod status;
mod stored;

use super::{Caller, CtlError};
use crate::args::CtlArgs;
use base::client::escape;
use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

/// The first report of a day reads the directories of all its samples.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long a node may take to show that it answers at all.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Arguments of `flotilla ctl cost`.
#[derive(Debug, Args)]
pub struct CostArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    workspace: String,
    #[command(flatten)]
    filter: report::Filter,
    #[command(subcommand)]
    command: Option<CostCommand>,
}

#[derive(Debug, Subcommand)]
enum CostCommand {
    /// Upload Grafana dashboards, so that their metrics count as used, or list or delete them.
    Dashboards(readers::DashboardsArgs),
    /// Show or change the patterns of the metrics that always count as used.
    Keep(readers::KeepArgs),
    /// Print the recommended drop, retention and recording rules as a file to review. Changes nothing.
    Plan,
    /// Check a plan against the current readers, and add its rules to the workspace.
    Apply(apply::ApplyArgs),
    /// Show the applied rules with their predicted and achieved savings.
    Status {
        /// Print only the `write_relabel_configs` that drop the same metrics in a sender.
        #[arg(long)]
        sender_rules: bool,
    },
    /// Remove applied rules, which also cancels pending retention rules.
    Undo(apply::UndoArgs),
}

/// Why a plan was not applied or undone.
#[derive(Debug, thiserror::Error)]
pub enum CostError {
    /// The plan was written for another workspace.
    #[error("the plan is for workspace {planned:?}, not for {given:?}; choose the workspace with --workspace")]
    OtherWorkspace {
        /// The workspace in the file.
        planned: String,
        /// The workspace of the command.
        given: String,
    },
    /// The plan does not fit the current report.
    #[error("the plan was not applied:\n  {}", reasons.join("\n  "))]
    Unsafe {
        /// One line for each entry.
        reasons: Vec<String>,
    },
    /// The workspace has no room for the rules.
    #[error("the workspace would have {count} {kind} rules, which exceeds the limit of {count_max}; remove some entries from the plan")]
    TooManyRules {
        /// The kind of the rules.
        kind: &'static str,
        /// The user's and the generated ones.
        count: usize,
        /// The limit.
        count_max: usize,
    },
    /// No generated rule names the metric.
    #[error("no applied plan has the metric {name:?}; `flotilla ctl cost status` lists them")]
    NotApplied {
        /// The name.
        name: String,
    },
    /// A step failed after others had succeeded.
    #[error("only partly done: {source}\nAlready changed: {}. Run the command again to finish.", done.join(", "))]
    Partial {
        /// The lists and rules that were changed.
        done: Vec<String>,
        /// The cause.
        source: Box<CtlError>,
    },
    /// The server is of another version.
    #[error("cannot read the server's response: {0}")]
    Response(String),
}

/// A client for one workspace.
struct Workspace<'a> {
    caller: Caller,
    id: &'a str,
}

impl<'a> Workspace<'a> {
    /// Fails early if the node does not answer, because [`TIMEOUT`] is long. Any status counts as an answer.
    async fn connect(args: &CtlArgs, id: &'a str) -> Result<Self, CtlError> {
        let probe = Caller::of(&args.url, &args.trust.trust(), args.credentials(), PROBE_TIMEOUT)?;
        let no_query: [(&str, String); 0] = [];
        probe.client.ask(super::Method::GET, &format!("{}/-/healthy", probe.url), &no_query, &probe.credentials).await?;
        Ok(Self { caller: Caller::of(&args.url, &args.trust.trust(), args.credentials(), TIMEOUT)?, id })
    }

    fn path(&self, route: &str) -> String {
        format!("workspaces/{}/{route}", escape(self.id))
    }
}

/// The result of a command, for `--json` and for people.
struct Output {
    data: Value,
    text: String,
}

pub(super) async fn run(args: &CtlArgs, command: &CostArgs) -> Result<String, CtlError> {
    if command.command.is_some() && command.filter.is_set() {
        return Err(CtlError::Refused("--match, --state and --limit apply only to `ctl cost` without a subcommand".to_owned()));
    }
    let workspace = Workspace::connect(args, &command.workspace).await?;
    let Output { data, text } = match &command.command {
        None => report::run(&workspace, &command.filter).await,
        Some(CostCommand::Dashboards(dashboards)) => readers::dashboards(&workspace, dashboards).await,
        Some(CostCommand::Keep(keep)) => readers::keep(&workspace, keep).await,
        Some(CostCommand::Plan) => plan::run(&workspace).await,
        Some(CostCommand::Apply(apply)) => apply::apply(&workspace, apply).await,
        Some(CostCommand::Status { sender_rules: false }) => status::run(&workspace).await,
        Some(CostCommand::Status { sender_rules: true }) => status::sender_rules(&workspace).await,
        Some(CostCommand::Undo(undo)) => apply::undo(&workspace, undo).await,
    }?;
    Ok(if args.json { data.to_string() } else { text })
}

/// Describes the samples that the command would discard.
pub(super) async fn loss(args: &CtlArgs, command: &CostArgs) -> Result<Option<String>, CtlError> {
    let Some(CostCommand::Apply(apply)) = &command.command else { return Ok(None) };
    apply::loss(&Workspace::connect(args, &command.workspace).await?, apply).await
}

fn decode<T: DeserializeOwned>(data: &Value) -> Result<T, CostError> {
    T::deserialize(data).map_err(|error| CostError::Response(error.to_string()))
}

fn read_file(path: &Path) -> Result<Vec<u8>, CtlError> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read.map_err(|error| super::rules::in_file(path, error))? as u64 {
        ..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(super::rules::in_file(path, format_args!("the file is larger than {FILE_BYTES_MAX} bytes"))),
    }
}

/// Formats a number of bytes with a binary unit.
fn size(bytes: u64) -> String {
    let unit = [(40u32, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> *shift > 0);
    unit.map_or_else(|| format!("{bytes}B"), |(shift, unit)| format!("{:.1}{unit}", bytes as f64 / (1u64 << shift) as f64))
}
