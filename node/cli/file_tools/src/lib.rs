//! The commands of `flotilla tool`, which run outside a cluster.

mod check_config;
mod check_rules;
mod compare;
mod export;
mod import;
mod test_rules;
mod transfer;

pub use exchange::block::Meta as BlockMeta;
pub use import::DataDirectory;
pub use transfer::{EXIT_INCOMPLETE, TrustArgs, credentials, with_scheme};

use clap::{Args, Subcommand};
use std::io::{stderr, stdout};
use std::process::ExitCode;

/// Arguments of `flotilla tool`.
#[derive(Debug, Args)]
pub struct ToolArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check a prometheus.yml and the files that it names, as `promtool check config` does.
    CheckConfig(check_config::CheckConfigArgs),
    /// Check rule files, as `promtool check rules` does.
    CheckRules(check_rules::CheckRulesArgs),
    /// Run unit tests of rules, as `promtool test rules` does.
    TestRules(test_rules::TestRulesArgs),
    /// Import history from TSDB blocks, a write-ahead log, text files, a cold store or a running server.
    Import(Box<import::ImportArgs>),
    /// Export samples as TSDB blocks, OpenMetrics or JSON lines.
    Export(Box<export::ExportArgs>),
    /// Compare the targets, alerts, series and query results of two servers, such as a Prometheus and a trial beside it.
    Compare(Box<compare::CompareArgs>),
}

/// Runs a command, which prints its results and errors.
#[must_use]
pub fn run(args: &ToolArgs) -> ExitCode {
    match &args.command {
        Command::CheckConfig(args) => check_config::run(args, &mut stdout(), &mut stderr()).map_or(ExitCode::FAILURE, ExitCode::from),
        Command::CheckRules(args) => check_rules::run(args, &mut stdout(), &mut stderr()).map_or(ExitCode::FAILURE, ExitCode::from),
        Command::TestRules(args) => test_rules::run(args, &mut stdout(), &mut stderr()).map_or(ExitCode::FAILURE, ExitCode::from),
        Command::Import(args) => import::run(args),
        Command::Export(args) => export::run(args),
        Command::Compare(args) => compare::run(args),
    }
}
