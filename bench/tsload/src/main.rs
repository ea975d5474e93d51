//! A deterministic load generator for any server that supports Prometheus remote write 1.0 and the Prometheus query API.
//!
//! Every sample is a function of the profile, the seed, the series and the step. `verify` can therefore recompute what `write` sent
//! and compare it bit for bit after any fault.
//!
//! Results are lines of JSON on standard output. The exit code is 1 if samples were rejected or differ, and 2 if the command could
//! not run.

mod client;
mod data;
mod error;
mod profile;
mod query;
mod verify;
mod wire;
mod write;

use clap::{Parser, Subcommand};
use error::Error;
use std::io::Write;
use std::process::ExitCode;

/// Deterministic load generator and read-back verifier for Prometheus-compatible servers
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write the profile's series over a time range, as fast as the server accepts them or at --rate
    Write(write::WriteArgs),
    /// Run a list of instant and range queries, and print the latency and result size of each
    Query(query::QueryArgs),
    /// Read the series back and compare each sample with what `write` sent
    Verify(verify::VerifyArgs),
}

#[tokio::main]
async fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Write(args) => write::run(args).await,
        Command::Query(args) => query::run(args).await,
        Command::Verify(args) => verify::run(args).await,
    };
    result.unwrap_or_else(|error| {
        let _closed = writeln!(std::io::stderr(), "tsload: {}", error::with_causes(&error));
        ExitCode::from(2)
    })
}

/// Prints one line of the result.
fn print(line: &serde_json::Value) -> Result<(), Error> {
    writeln!(std::io::stdout(), "{line}").map_err(Error::Output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_flags_are_rejected_by_name() {
        let parse = |flag: &str| {
            let valid = "tsload write --profile p --start 0 --steps 1 --url http://127.0.0.1/a,http://127.0.0.1/b --header A:b";
            Cli::try_parse_from(valid.split(' ').chain([flag])).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(parse("--churn=0.5"), Ok(()));
        for flag in ["--connections=0", "--batch=0", "--interval=0", "--churn=1.5", "--churn=NaN", "--header=no-colon", "--url=9090"] {
            let (name, value) = flag.split_once('=').unwrap();
            let message = parse(flag).unwrap_err();
            assert!(message.contains(&format!("invalid value '{value}' for '{name} ")), "{message}");
        }
    }
}
