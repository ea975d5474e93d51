//! Commands that operate a healthy cluster as its operator or its users might: restarts, overload, many idle workspaces.

use super::{binary_inside, interrupted, parse_time, say};
use crate::bench::cost;
use crate::bench::idle;
use crate::bench::neighbours;
use crate::bench::overload;
use crate::bench::repair;
use crate::bench::workspaces;
use crate::cluster::Setup;
use crate::cluster::process::panics;
use crate::report::property::Verdict;
use crate::run::RunError;
use crate::run::roll::{self, scratch};
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

/// What these commands share.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// How many nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// The node's binary; built from this workspace when not given.
    #[arg(long)]
    pub binary: Option<PathBuf>,
    /// A flag for every node, as `--flag=--cluster.heartbeat=1s`; may be given several times.
    #[arg(long, allow_hyphen_values = true)]
    pub flag: Vec<String>,
    /// Fixes the data.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Where data and logs go; a temporary directory, removed after success, when not given.
    #[arg(long)]
    pub out: Option<PathBuf>,
}

/// Flags of `jepsen rolling`.
#[derive(Debug, Args)]
pub struct RollingArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Another version of the binary: each round of restarts puts it in place of the other.
    #[arg(long)]
    pub new_binary: Option<PathBuf>,
    /// How long load and rounds of restarts go on; the last round is finished.
    #[arg(long, default_value = "60s", value_parser = parse_time)]
    pub time: Duration,
    /// Samples written a second.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(50..=1_000_000))]
    pub rate: u64,
}

/// Flags of `jepsen overload`.
#[derive(Debug, Args)]
pub struct OverloadArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How long capacity, overload and recovery are each measured, and the load before them lasts. In less than a minute no checkpoint may be due, and
    /// the capacity is then one that no cluster keeps up.
    #[arg(long, default_value = "60s", value_parser = parse_time)]
    pub time: Duration,
}

/// Flags of `jepsen idle` and `jepsen workspaces`.
#[derive(Debug, Args)]
pub struct IdleArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How many workspaces.
    #[arg(long, default_value_t = 256)]
    pub workspaces: u32,
    /// How long idleness is measured.
    #[arg(long, default_value = "60s", value_parser = parse_time)]
    pub time: Duration,
}

/// Flags of `jepsen neighbours`.
#[derive(Debug, Args)]
pub struct NeighboursArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How long the quiet workspace is measured alone, and again beside the loud one.
    #[arg(long, default_value = "20s", value_parser = parse_time)]
    pub time: Duration,
    /// Samples a second that the loud workspace may be sent; it is offered ten times as many.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..=1_000_000))]
    pub limit: u64,
}

/// Flags of `jepsen repair`.
#[derive(Debug, Args)]
pub struct RepairArgs {
    /// The cluster, which needs at least four nodes.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How long writes are measured before a node dies.
    #[arg(long, default_value = "20s", value_parser = parse_time)]
    pub time: Duration,
    /// MiB that each node stores.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=32_768))]
    pub mib: u64,
    /// Doubles the cluster, instead of killing a node.
    #[arg(long)]
    pub grow: bool,
}

/// Flags of `jepsen cost`.
#[derive(Debug, Args)]
pub struct CostArgs {
    /// Each of the two clusters.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How long each cluster is written to.
    #[arg(long, default_value = "20s", value_parser = parse_time)]
    pub time: Duration,
    /// Samples written a second.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1000..=10_000_000))]
    pub rate: u64,
}

/// Restarts under load.
pub(super) async fn rolling(args: RollingArgs, is_inside: bool) -> Result<u8, RunError> {
    let new_binary = args.new_binary.map(|path| path.canonicalize().map_err(|source| RunError::File { path, source })).transpose()?;
    let (setup, is_scratch) = setup(args.cluster, "rolling", is_inside).await?;
    let plan = roll::Plan { setup: Setup { new_binary, ..setup }, time: args.time, rate: args.rate };
    conclude(roll::roll(&plan), &plan.setup, is_scratch).await
}

/// Three times what the cluster can take.
pub(super) async fn overloaded(args: OverloadArgs, is_inside: bool) -> Result<u8, RunError> {
    let (setup, is_scratch) = setup(args.cluster, "overload", is_inside).await?;
    let plan = overload::Plan { setup, time: args.time };
    conclude(overload::overload(&plan), &plan.setup, is_scratch).await
}

/// Many idle workspaces.
pub(super) async fn idle(args: IdleArgs, is_inside: bool) -> Result<u8, RunError> {
    let (setup, is_scratch) = setup(args.cluster, "idle", is_inside).await?;
    let plan = idle::Plan { setup, workspaces: args.workspaces, time: args.time };
    conclude(idle::idle(&plan), &plan.setup, is_scratch).await
}

/// Many small workspaces, idle and busy.
pub(super) async fn workspaces(args: IdleArgs, is_inside: bool) -> Result<u8, RunError> {
    let (setup, is_scratch) = setup(args.cluster, "workspaces", is_inside).await?;
    let plan = idle::Plan { setup, workspaces: args.workspaces, time: args.time };
    conclude(workspaces::workspaces(&plan), &plan.setup, is_scratch).await
}

/// One workspace beside another that is flooded.
pub(super) async fn neighbours(args: NeighboursArgs, is_inside: bool) -> Result<u8, RunError> {
    let (setup, is_scratch) = setup(args.cluster, "neighbours", is_inside).await?;
    let plan = neighbours::Plan { setup, time: args.time, limit: args.limit };
    conclude(neighbours::neighbours(&plan), &plan.setup, is_scratch).await
}

/// The replacement of a dead node's replicas.
pub(super) async fn repair(args: RepairArgs, is_inside: bool) -> Result<u8, RunError> {
    let (setup, is_scratch) = setup(args.cluster, "repair", is_inside).await?;
    let plan = repair::Plan { setup, time: args.time, node_bytes: args.mib << 20, grows: args.grow };
    conclude(repair::repair(&plan), &plan.setup, is_scratch).await
}

/// Access control and TLS.
pub(super) async fn cost(args: CostArgs, is_inside: bool) -> Result<u8, RunError> {
    let (setup, is_scratch) = setup(args.cluster, "cost", is_inside).await?;
    let plan = cost::Plan { setup, time: args.time, rate: args.rate };
    conclude(cost::cost(&plan), &plan.setup, is_scratch).await
}

/// What the nodes stand on, inside the sandbox where there is one, and whether it may be removed.
async fn setup(args: ClusterArgs, name: &str, is_inside: bool) -> Result<(Setup, bool), RunError> {
    let (binary, _machine) = binary_inside(args.binary, is_inside).await?;
    let is_scratch = args.out.is_none();
    let out = args.out.unwrap_or_else(|| scratch(name));
    std::fs::create_dir_all(&out).map_err(|source| RunError::File { path: out.clone(), source })?;
    let out = out.canonicalize().map_err(|source| RunError::File { path: out, source })?;
    Ok((Setup { nodes: usize::from(args.nodes), binary, out, seed: args.seed, flags: args.flag, ..Setup::default() }, is_scratch))
}

/// Prints the report; the last line is the verdict, which a panic of any node overrides. What is left of a success that nobody asked to keep is removed.
async fn conclude<V: Into<Verdict>>(
    work: impl Future<Output = Result<(String, V), RunError>>,
    setup: &Setup,
    is_scratch: bool,
) -> Result<u8, RunError> {
    let done = tokio::select! {
        done = work => done,
        signal = interrupted() => Err(signal),
    };
    let (mut text, verdict) = done.inspect_err(|_| say(&format!("logs are in {}", setup.out.display())))?;
    let (mut verdict, panics) = (verdict.into(), panics(&setup.out));
    if verdict != Verdict::Failed && !panics.is_empty() {
        verdict = Verdict::Failed;
        text = format!("{}\n{}\n{verdict} panics={}", text.trim_end(), panics.join("\n"), panics.len());
    }
    if verdict == Verdict::Ok && is_scratch {
        let _left = std::fs::remove_dir_all(&setup.out);
    } else {
        say(&format!("logs and data are in {}", setup.out.display()));
    }
    say(text.trim_end());
    Ok(verdict as u8)
}
