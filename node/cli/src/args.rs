//! What can be typed after `flotilla`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use base::client::Credentials;
use base::config::{FileArgs, Flags};
pub use file_tools::TrustArgs;

/// A replicated, Prometheus-compatible metrics service.
#[derive(Debug, Parser)]
#[command(name = "flotilla", version, about)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Subcommands of `flotilla`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run one node.
    Serve(ServeArgs),
    /// Run one node with the flags, the configuration file and the data of Prometheus.
    Prometheus(super::prometheus::PrometheusArgs),
    /// Run a local cluster as child processes. Ctrl-C stops all nodes.
    Up(UpArgs),
    /// Inspect and administer a cluster.
    Ctl(Box<CtlArgs>),
    /// Import and export samples, and check and test rule files.
    Tool(file_tools::ToolArgs),
    /// Print the version and exit.
    Version,
    /// Exit with 0 if a URL returns 200 within two seconds, otherwise with 1. For container health checks.
    Health(HealthArgs),
}

/// Arguments of `flotilla serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Settings given as flags.
    #[command(flatten)]
    pub flags: Flags,
    /// Where other layers are read from.
    #[command(flatten)]
    pub file: FileArgs,
    /// Process id of the `flotilla up` that started this node; the node dies with it.
    #[arg(long, value_name = "PID", hide = true)]
    pub supervisor_pid: Option<i32>,
}

/// Arguments of `flotilla up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=NODES_MAX))]
    pub nodes: u16,
    /// HTTP port of the first node. Node i uses this port plus 2(i-1) for HTTP, and the next port for RPC.
    #[arg(long, value_name = "PORT", default_value_t = 9480, value_parser = clap::value_parser!(u16).range(1..))]
    pub http_port: u16,
    /// Use TLS for all connections. Creates a CA and certificates in the subdirectory tls of the data directory.
    #[arg(long)]
    pub tls: bool,
    /// Files to load once the cluster is ready.
    #[command(flatten)]
    pub load: super::up::LoadArgs,
    /// Settings that every node gets; `--data` is the directory above the nodes' own.
    #[command(flatten)]
    pub flags: Flags,
    /// Where other layers are read from.
    #[command(flatten)]
    pub file: FileArgs,
}

/// Most nodes of one local cluster: beyond it they only fight for one machine.
const NODES_MAX: i64 = 15;

/// Arguments of `flotilla ctl`.
#[derive(Debug, Args)]
pub struct CtlArgs {
    /// URL of any node of the cluster, or its HOST:PORT for HTTP.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9480", env = "FLOTILLA_URL", global = true)]
    #[arg(value_parser = |text: &str| Ok::<_, std::convert::Infallible>(file_tools::with_scheme(text)))]
    pub url: String,
    /// Access key and secret. Default: FLOTILLA_USER, unless --token is given.
    #[arg(long, value_name = "KEY:SECRET", global = true)]
    pub user: Option<String>,
    /// API token. Default: FLOTILLA_TOKEN, unless --user or FLOTILLA_USER is given.
    #[arg(long, value_name = "TOKEN", global = true, conflicts_with = "user")]
    pub token: Option<String>,
    /// Whom to trust where the URL begins with https.
    #[command(flatten)]
    pub trust: TrustArgs,
    /// Print the response as JSON.
    #[arg(long, global = true)]
    pub json: bool,
    /// Do not ask before destroying data. Scripts and --json are never asked.
    #[arg(long, short, global = true)]
    pub yes: bool,
    /// What to do.
    #[command(subcommand)]
    pub command: CtlCommand,
    /// The workspace that the command names, which may be an alias.
    #[arg(skip)]
    pub typed_workspace: Option<String>,
}

impl CtlArgs {
    /// Who asks: by the flags, else by the environment, so that a flag of one kind wins over a variable of the other.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        self.credentials_by(|name| std::env::var_os(name))
    }

    /// The same with these variables.
    pub(crate) fn credentials_by(&self, variable: impl Fn(&str) -> Option<OsString>) -> Credentials {
        file_tools::credentials(self.user.as_deref(), self.token.as_deref(), variable)
    }
}

/// Subcommands of `flotilla ctl`. Nodes are named by their id or their name.
#[derive(Debug, Subcommand)]
pub enum CtlCommand {
    /// Show the health of the cluster.
    Status,
    /// Evaluate a PromQL expression at one time or over a range.
    Query(super::ctl::QueryArgs),
    /// List, create and expire silences.
    Silence(super::ctl::SilenceArgs),
    /// List the nodes.
    Nodes,
    /// List the shards, the meta group first.
    Shards,
    /// List operations in progress: replica changes, draining nodes and pending changes of the number of shards.
    #[command(visible_alias = "operators")]
    Operator {
        /// Or do something about it.
        #[command(subcommand)]
        command: Option<OperatorCommand>,
    },
    /// Move all leaders and then all replicas off a node.
    Drain {
        /// Node ID or name.
        node: String,
        /// Cancel the drain, so that the node can hold replicas again.
        #[arg(long)]
        cancel: bool,
    },
    /// Remove a node that holds no replicas from the cluster.
    Remove {
        /// Node ID or name.
        node: String,
    },
    /// Confirm that the clocks are right after a jump. Data that is past its retention at the new time is then deleted.
    ConfirmTime,
    /// Have every node send a test alert to its emergency webhook, and resolve it. Fails unless all deliver it.
    TestEmergencyWebhook,
    /// Move a replica of a shard to another node. Shard 0 is the meta group.
    Move {
        /// Shard ID. 0 is the meta group.
        shard: u64,
        /// ID or name of the source node.
        #[arg(long)]
        from: String,
        /// ID or name of the destination node.
        #[arg(long)]
        to: String,
    },
    /// Make a node the preferred leader of a shard.
    Leader {
        /// Shard ID.
        shard: u64,
        /// ID or name of a node that holds a replica of the shard.
        #[arg(long)]
        to: String,
    },
    /// List the workspaces, show the limits, generations and shard placement of one, or create one.
    #[command(visible_alias = "workspaces")]
    Workspace {
        /// ID of the workspace to show.
        id: Option<String>,
        /// Or create one.
        #[command(subcommand)]
        command: Option<super::ctl::WorkspaceCommand>,
    },
    /// Change the number of shards of a workspace, or cancel a pending change.
    Scale {
        /// Workspace ID.
        workspace: String,
        /// New number of shards.
        #[arg(long, required_unless_present = "cancel")]
        shards: Option<u32>,
        /// Cancel the pending change.
        #[arg(long, conflicts_with = "shards")]
        cancel: bool,
    },
    /// Create a new data key for a workspace. Existing data keeps its key.
    RotateKey {
        /// Workspace ID.
        workspace: String,
    },
    /// Rewrap the newest data key of a workspace with a key in AWS KMS or Vault, or with the key file.
    RewrapKey {
        /// Workspace ID.
        workspace: String,
        /// ARN of the wrapping key. Default: the key file.
        #[arg(long, value_name = "ARN")]
        kms_key_arn: Option<String>,
    },
    /// List scrape targets with their health, or explain how they were relabeled.
    Targets(crate::ctl::targets::TargetsArgs),
    /// Send the samples of a workspace to remote write destinations, and show their progress.
    Forward(crate::ctl::forward::ForwardArgs),
    /// List alerts, search their history, or explain why an alert was or was not notified.
    Alerts(crate::ctl::alerts::AlertsArgs),
    /// Load, show or delete the Alertmanager configuration of a workspace.
    Alertmanager(crate::ctl::alertmanager::AlertmanagerArgs),
    /// Show the cumulative and current usage of a workspace.
    Usage {
        /// Workspace ID.
        workspace: String,
    },
    /// Show what each metric costs and who reads it, and plan and apply savings.
    Cost(super::ctl::CostArgs),
    /// List, load, print or delete the Grafana dashboards that the web UI shows.
    Dashboards(super::ctl::DashboardsArgs),
    /// Show or change the limits of a workspace.
    Limits {
        /// Workspace ID.
        workspace: String,
        /// Set a limit, or remove it if the number is omitted. Can be repeated. Other limits are unchanged.
        #[arg(long, value_name = "NAME=NUMBER")]
        set: Vec<String>,
    },
    /// Show, add or remove the queries that are blocked in a workspace.
    BlockedQueries(super::ctl::BlockedArgs),
    /// Show, set or test the rules that keep some series of a workspace for a shorter time.
    Retention(super::ctl::RetentionArgs),
    /// List or undo the recent deletes, lowered retentions and new retention rules of a workspace, or its deletion.
    Undo(super::ctl::UndoArgs),
    /// List, show, compare or revert earlier versions of the rules, the Alertmanager configuration, the ingest rules and the forwarding.
    Versions(super::ctl::VersionsArgs),
    /// List the grants of rules, scrapers and destinations, take over lapsed ones, and end the addresses that workspaces have kept.
    Grants(super::ctl::GrantsArgs),
    /// Create, list, verify, remove and restore backups.
    Backup(super::ctl::backup::BackupArgs),
    /// Show, configure and verify the days in the cold store.
    Cold(super::ctl::ColdArgs),
    /// Show or change the late and out-of-order windows of a workspace.
    Windows {
        /// Workspace ID.
        workspace: String,
        /// Set the maximum age of a sample that is the newest of its series, from 1m to the retention period.
        #[arg(long, value_name = "DURATION", value_parser = model::time::parse_duration)]
        late: Option<i64>,
        /// Set the maximum age of a sample that is not the newest of its series, from 0 to 1d.
        #[arg(long, value_name = "DURATION", value_parser = model::time::parse_duration)]
        out_of_order: Option<i64>,
    },
    /// Show, set or test the relabel and drop rules of a workspace.
    IngestRules(IngestRulesArgs),
    /// Show or set how a workspace translates OpenTelemetry metrics.
    Otlp(super::ctl::OtlpArgs),
    /// List, load, delete and backfill recording and alerting rules.
    Rules(super::ctl::rules::RulesArgs),
    /// Make workspaces, their rules and Alertmanager configurations, and roles match a file.
    Apply(super::ctl::ApplyArgs),
    /// Wait until the cluster has its full redundancy, or until a node can be stopped.
    Wait(super::ctl::WaitArgs),
    /// Collect information for a bug report.
    Debug {
        /// Which.
        #[command(subcommand)]
        command: super::ctl::DebugCommand,
    },
    /// Run a step of the Helm chart inside a pod.
    Kubernetes(Box<super::ctl::KubernetesArgs>),
    /// Recover from the permanent loss of nodes that leaves Raft groups without a majority.
    Recover(super::ctl::RecoverArgs),
    /// Give a cluster that is started from disk images its own identity, or resume its scrapes and notifications.
    Clone {
        /// Which.
        #[command(subcommand)]
        command: super::ctl::CloneCommand,
    },
    /// Confirm that no other cluster uses this one's backups and cold days. It then deletes from its object stores again.
    ConfirmOriginal,
    /// Create and inspect certificates in local files.
    Certs {
        /// Which.
        #[command(subcommand)]
        command: CertsCommand,
    },
}

/// Subcommands of `flotilla ctl operator`.
#[derive(Debug, Subcommand)]
pub enum OperatorCommand {
    /// Cancel a replica change and suspend automatic changes to the shard for 15 minutes.
    Cancel {
        /// Shard ID.
        shard: u64,
    },
}

/// Arguments of `flotilla ctl ingest-rules`.
#[derive(Debug, Args)]
pub struct IngestRulesArgs {
    /// Workspace ID.
    pub workspace: String,
    /// Set the rules from a YAML file, a list like `write_relabel_configs` in prometheus.yml. An empty list removes all rules.
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    pub set: Option<PathBuf>,
    /// Show the effect of the rules in this file on the existing series, without changing anything.
    #[arg(long, value_name = "FILE")]
    pub dry_run: Option<PathBuf>,
    /// Show the series that are dropped because the elected HA replica does not send them.
    #[arg(long, conflicts_with_all = ["set", "dry_run"])]
    pub status: bool,
}

/// Subcommands of `flotilla ctl certs`.
#[derive(Debug, Subcommand)]
pub enum CertsCommand {
    /// Create the cluster CA: DIR/ca.crt for all nodes and clients, and the signing key DIR/ca.key. Do not copy the key to nodes.
    Ca {
        /// Output directory.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// Cluster name. Must match --cluster.name on the nodes.
        #[arg(long, value_name = "NAME", default_value = "flotilla", value_parser = base::config::cluster_name)]
        cluster_name: String,
        /// Validity period in days.
        #[arg(long, value_name = "N", default_value_t = 3650)]
        days: u32,
        /// Overwrite existing files.
        #[arg(long)]
        force: bool,
    },
    /// Create a node certificate for RPC and HTTPS: DIR/NAME.crt and DIR/NAME.key.
    Node {
        /// The node's name.
        name: String,
        /// Directory that contains the CA and receives the new files.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// Host names and IP addresses at which clients reach the node.
        #[arg(long = "host", value_name = "A,B,C", value_delimiter = ',', default_values_t = ["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()])]
        hosts: Vec<String>,
        /// Bind the certificate to one store ID. A node that loses its disk then needs a new certificate.
        #[arg(long, value_name = "ID")]
        store_id: Option<u64>,
        /// Validity period in days.
        #[arg(long, value_name = "N", default_value_t = 365)]
        days: u32,
        /// Overwrite existing files.
        #[arg(long)]
        force: bool,
    },
    /// Create a client certificate for the API: DIR/NAME.crt and DIR/NAME.key. It is not valid as a node certificate.
    Client {
        /// The client's name.
        name: String,
        /// Directory that contains the CA and receives the new files.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// Validity period in days.
        #[arg(long, value_name = "N", default_value_t = 365)]
        days: u32,
        /// Overwrite existing files.
        #[arg(long)]
        force: bool,
    },
    /// Show the contents of certificates.
    Show {
        /// PEM files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

/// Arguments of `flotilla health`.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// Whom to trust where the URL begins with https.
    #[command(flatten)]
    pub trust: TrustArgs,
    /// URL to check.
    #[arg(default_value = "http://127.0.0.1:9480/-/ready")]
    pub url: String,
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_consistent() {
        crate::help::command().debug_assert();
    }
}
