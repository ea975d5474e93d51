//! `flotilla tool compare`: finds the differences between two servers with the API of Prometheus. It sends one request at a time.
//!
//! Two servers that scrape the same targets have different samples, and so give different answers. Such an answer counts as a difference of
//! scrape times only if each server has computed it correctly from its own samples, and scrape times explain the differences of those.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `side` | The requests to one server |
//! | `state` | Targets, rules and firing alerts |
//! | `queries` | The queries of rules, dashboards and query logs |
//! | `answer`, `samples` | Comparing two query results, and two sets of stored samples |
//! | `pair` | The outcome of one metric or query |
//! | `report` | The summary |

mod answer;
mod pair;
mod queries;
mod report;
mod samples;
mod side;
mod state;

use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use model::Clock;
use model::clock::SystemClock;
use reqwest::Url;
use tokio::runtime::Runtime;

use crate::transfer::{self, Progress, TimeArgument, TransferError, TrustArgs, io_error, parse_server, parse_time_argument};
use pair::ServerPair;
use report::{Outcome, Report};
use side::Side;

/// Arguments of `flotilla tool compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// The server whose rules are run, as HOST:PORT or as a URL, which may have a path and USER:PASSWORD@.
    #[arg(value_name = "URL", value_parser = parse_server)]
    first: Url,
    /// The other server.
    #[arg(value_name = "URL", value_parser = parse_server)]
    second: Url,
    /// Time at which series, rules and dashboards are compared: RFC 3339, a date in UTC, Unix seconds, or a duration before now.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse_time_argument)]
    time: TimeArgument,
    /// Also run the queries of these Grafana dashboards, over one hour.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    dashboards: Vec<PathBuf>,
    /// Also run the queries in this `query_log_file` of Prometheus, each at its last logged time.
    #[arg(long, value_name = "FILE")]
    query_log: Option<PathBuf>,
    /// How long a difference of targets, rules or alerts must last to count. It should cover a scrape and an evaluation.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = model::time::parse_duration)]
    wait: i64,
    #[command(flatten)]
    trust: TrustArgs,
}

/// Runs the comparison and prints its report.
pub(crate) fn run(args: &CompareArgs) -> ExitCode {
    transfer::run_with(Progress::counting("checks"), |runtime, progress| {
        let report = compare(args, runtime, progress)?;
        progress.finish();
        write!(stdout(), "{report}").map_err(io_error(Path::new("standard output")))?;
        report.conclusion()
    })
}

fn compare(args: &CompareArgs, runtime: &Runtime, progress: &Progress) -> Result<Report, TransferError> {
    let time_ms = args.time.resolve(SystemClock::default().now_ms(), 0);
    let of_dashboards = queries::of_dashboards(&args.dashboards, time_ms)?;
    let of_log = args.query_log.as_deref().map(queries::of_log).transpose()?.unwrap_or_default();
    let connect = |url: &Url| Side::connect(url, &args.trust.trust(), runtime, progress);
    let sides = [connect(&args.first)?, connect(&args.second)?];
    let mut report = Report::new(sides.each_ref().map(Side::name));
    progress.start(runtime);

    let rules = state::compare(&sides, Duration::from_millis(args.wait.unsigned_abs()), &mut report, progress)?;
    let of_rules = queries::of_rules(&rules, time_ms);
    let pair = ServerPair::new(sides, &rules, time_ms)?;
    report.separate_ms = pair.separate_ms();
    let names = pair.metric_names(time_ms)?;
    progress.restart(0, Some((names.len() + of_rules.len() + of_dashboards.len() + of_log.len()) as u64));
    progress.set_step("series".to_owned());
    for name in &names {
        report.record(report::METRICS, name, &pair.compare_metric(name, time_ms)?);
        progress.add(1);
    }
    for (section, queries) in [("rule queries", of_rules), ("dashboards", of_dashboards), ("query log", of_log)] {
        progress.set_step(section.to_owned());
        for query in &queries {
            let outcome = match &query.obstacle {
                Some(obstacle) => Outcome::Unknown(obstacle.clone()),
                None => pair.compare_query(query, report.times_of(section))?,
            };
            report.record(section, &query.origin, &outcome);
            progress.add(1);
        }
    }
    Ok(report)
}
