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
//! | `history` | A sample of the older samples |
//! | `report` | The summary |

mod answer;
mod history;
mod pair;
mod queries;
mod report;
mod samples;
mod side;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use model::Clock;
use model::clock::SystemClock;
use model::time::format_time;
use reqwest::Url;
use tokio::runtime::Runtime;

use crate::transfer::{
    self, Access, FirstAccessArgs, HISTORY_MS, Progress, SecondAccessArgs, TimeArgument, TransferError, TrustArgs, io_error, parse_server,
    parse_time_argument, slices_back,
};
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
    /// Time from which samples are compared, in the same forms. Default: ten years before --time.
    #[arg(long, value_name = "TIME", value_parser = parse_time_argument)]
    start: Option<TimeArgument>,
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
    #[command(flatten, next_help_heading = "First server")]
    first_access: FirstAccessArgs,
    #[command(flatten, next_help_heading = "Second server")]
    second_access: SecondAccessArgs,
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
    let now_ms = SystemClock::default().now_ms();
    let time_ms = args.time.resolve(now_ms, 0);
    let start_ms = args.start.map_or((time_ms - HISTORY_MS).max(0), |start| start.resolve(now_ms, 0));
    if start_ms > time_ms {
        return Err(TransferError::EmptyRange { start: format_time(start_ms), end: format_time(time_ms) });
    }
    let of_dashboards = queries::of_dashboards(&args.dashboards, time_ms)?;
    let of_log = args.query_log.as_deref().map(queries::of_log).transpose()?.unwrap_or_default();
    let connect = |url: &Url, access: Access| Side::connect(url, &access, time_ms, runtime, progress);
    let first = connect(&args.first, args.first_access.access(args.trust.trust()))?;
    let sides = [first, connect(&args.second, args.second_access.access(args.trust.trust()))?];
    let mut report = Report::new(sides.each_ref().map(Side::name));
    for side in sides.iter().filter(|side| !side.has_remote_read()) {
        report.notes.push(format!("{} offers no remote read, so stale markers are not compared.", side.name()));
    }
    progress.start(runtime);

    let rules = state::compare(&sides, Duration::from_millis(args.wait.unsigned_abs()), &mut report, progress)?;
    let of_rules = queries::of_rules(&rules, time_ms);
    let pair = ServerPair::new(sides, &rules, start_ms..=time_ms)?;
    report.separate_ms = pair.separation().from_ms;
    let names = pair.metric_names()?.unwrap_or_else(|refusal| {
        report.record(report::METRICS, "metrics", &Outcome::Unknown(refusal));
        BTreeSet::new()
    });
    let slices = slices_back(&pair.history());
    progress.restart(0, Some((names.len() + slices.len() + of_rules.len() + of_dashboards.len() + of_log.len()) as u64));
    progress.set_step("series".to_owned());
    for name in &names {
        report.record(report::METRICS, name, &pair.compare_metric(name)?);
        progress.add(1);
    }
    progress.set_step("history".to_owned());
    history::compare(&pair, &slices, &mut report, progress)?;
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
