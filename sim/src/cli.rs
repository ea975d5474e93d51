//! The command line.

use clap::{Args, Parser, Subcommand};
use sim::many::{self, Many};
use sim::plan::Plan;
use sim::{groups, mutants, nodes, process};
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Longest time of one seed by the machine's clock, however busy it is.
const PATIENCE: Duration = Duration::from_secs(1800);

#[derive(Debug, Parser)]
#[command(name = "sim", about = "Runs simulated clusters from seeds.")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one seed
    Run(Run),
    /// Run many seeds, a process each
    Many(ManySeeds),
    /// Run seeds against each planted bug, until one finds it
    Mutants(Mutants),
}

#[derive(Debug, Args)]
struct Scene {
    /// Seconds of simulated time with faults
    #[arg(long, default_value_t = 20)]
    storm: u64,
    /// Run whole nodes instead of Raft groups
    #[arg(long)]
    nodes: bool,
    /// With whole nodes: drain, remove and add them too, and cancel what was begun
    #[arg(long, requires = "nodes")]
    exits: bool,
    /// With whole nodes: evaluate rules, add silences and send notifications too
    #[arg(long, requires = "nodes")]
    alerts: bool,
    /// With whole nodes: scrape targets too, and kill one node after the faults
    #[arg(long, requires = "nodes")]
    scrapes: bool,
    /// With whole nodes: move old days to an object store that fails too
    #[arg(long, requires = "nodes")]
    cold: bool,
    /// With whole nodes: instead of random faults, fail one node at one step of a bootstrap or a move, which the seed selects
    #[arg(long, requires = "nodes", conflicts_with_all = ["exits", "alerts", "scrapes", "cold"])]
    steps: bool,
}

#[derive(Debug, Args)]
struct Run {
    /// The seed
    #[arg(long)]
    seed: u64,
    #[command(flatten)]
    scene: Scene,
    /// Write the trace into this file
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Show what the simulated nodes log, as RUST_LOG would say it
    #[arg(long)]
    log: Option<String>,
}

#[derive(Debug, Args)]
struct ManySeeds {
    /// How many
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Processes at a time
    #[arg(long)]
    jobs: Option<usize>,
    #[command(flatten)]
    scene: Scene,
    /// Where traces of failed seeds go
    #[arg(long, default_value = ".")]
    traces: PathBuf,
    /// Keep the line of each seed in this file, and run no seed again that it tells to be well: a long run can be stopped and go on
    #[arg(long)]
    journal: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Mutants {
    /// Seeds against each bug at most
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Processes at a time
    #[arg(long)]
    jobs: Option<usize>,
    /// Only these bugs
    #[arg(long)]
    only: Vec<String>,
}

pub(crate) fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Run(options) => return run(&options),
        Command::Many(options) => many_seeds(&options),
        Command::Mutants(options) => mutants(&options),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(io::stderr(), "{error}");
            ExitCode::from(2)
        }
    }
}

/// What every process is told beside its seed.
fn arguments(scene: &Scene) -> Vec<String> {
    let flags = [
        (scene.nodes, "--nodes"),
        (scene.exits, "--exits"),
        (scene.alerts, "--alerts"),
        (scene.scrapes, "--scrapes"),
        (scene.cold, "--cold"),
        (scene.steps, "--steps"),
    ];
    let flags = flags.into_iter().filter(|(is_on, _)| *is_on);
    ["--storm".to_owned(), scene.storm.to_string()].into_iter().chain(flags.map(|(_, name)| name.to_owned())).collect()
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn many_seeds(options: &ManySeeds) -> io::Result<bool> {
    let many = Many {
        program: std::env::current_exe()?,
        first: options.first,
        seeds: options.seeds,
        jobs: options.jobs.unwrap_or_else(cores),
        arguments: arguments(&options.scene),
        planted: None,
        stop_at_first: false,
        patience: PATIENCE,
        journal: options.journal.clone(),
    };
    many::report(&many, &options.traces, &mut io::stdout().lock())
}

fn mutants(options: &Mutants) -> io::Result<bool> {
    if !cfg!(feature = "planted-bugs") {
        return Err(io::Error::other("this binary has no planted bugs: build it with --features sim/planted-bugs"));
    }
    let many = Many {
        program: std::env::current_exe()?,
        first: options.first,
        seeds: options.seeds,
        jobs: options.jobs.unwrap_or_else(cores),
        arguments: Vec::new(),
        planted: None,
        stop_at_first: true,
        patience: PATIENCE,
        journal: None,
    };
    let hunts = mutants::hunt(&many, &options.only, &mut io::stdout().lock())?;
    Ok(hunts.iter().all(|hunt| hunt.found.is_some()))
}

fn run(options: &Run) -> ExitCode {
    let mut out = io::stdout().lock();
    if let Err(error) = process::enter(options.seed, options.log.as_deref()) {
        let _ = writeln!(out, "{error}");
        return ExitCode::from(2);
    }
    let (scene, storm) = (&options.scene, Duration::from_secs(options.scene.storm));
    let mut plan = match (scene.nodes, scene.steps) {
        (true, true) => Plan::of_steps(options.seed),
        (true, false) if scene.cold => Plan::of_cold(options.seed, storm),
        (true, false) => Plan::of_nodes(options.seed, storm),
        (false, _) => Plan::new(options.seed, storm),
    };
    plan.has_exits = scene.exits;
    plan.has_alerts = scene.alerts;
    plan.has_scrapes = scene.scrapes;
    let keep_trace = options.trace.is_some();
    let report = if scene.nodes { nodes::run(plan.clone(), keep_trace) } else { groups::run(plan.clone(), keep_trace) };
    let cpu = process::cpu_time();
    if let Some(path) = &options.trace {
        let text = format!("{plan:?}\n{}\n", report.lines.join("\n"));
        if let Err(error) = std::fs::write(path, text) {
            let _ = writeln!(out, "{}: {error}", path.display());
        }
    }
    let _ = writeln!(out, "{} cpu {:.2} s", report.line(), cpu.as_secs_f64());
    let _ = out.flush();
    // Nothing that is left has anything to say any more.
    std::process::exit(i32::from(report.violation.is_some()))
}
