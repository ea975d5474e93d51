//! What can be typed after `flotilla`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::Flags;
use crate::client::{Credentials, Trust};

/// A Prometheus-compatible metrics service that loses nothing.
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
    /// Run a whole local cluster as child processes; one Ctrl-C stops it.
    Up(UpArgs),
    /// Look at a cluster and ask changes of it.
    Ctl(CtlArgs),
    /// Print the version and exit.
    Version,
    /// Exit 0 if a URL answers 200 within two seconds, else 1. Meant for container health checks.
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
    /// HTTP port of the first node. Node i takes this plus 2(i-1), and the port above for RPC.
    #[arg(long, value_name = "PORT", default_value_t = 9480, value_parser = clap::value_parser!(u16).range(1..))]
    pub http_port: u16,
    /// Encrypt all connections, with certificates of an authority that is made below the data directory: in DIR/tls.
    #[arg(long)]
    pub tls: bool,
    /// Settings that every node gets; `--data` is the directory above the nodes' own.
    #[command(flatten)]
    pub flags: Flags,
    /// Where other layers are read from.
    #[command(flatten)]
    pub file: FileArgs,
}

/// Most nodes of one local cluster: beyond it they only fight for one machine.
const NODES_MAX: i64 = 15;

/// Arguments about the configuration itself.
#[derive(Debug, Clone, Default, Args)]
pub struct FileArgs {
    /// YAML file with settings; environment and flags win over it.
    #[arg(id = "config_file", long = "config.file", value_name = "FILE")]
    pub path: Option<PathBuf>,
    /// Check the configuration, print what it comes to, and exit.
    #[arg(id = "config_check", long = "config.check")]
    pub check: bool,
}

/// Arguments of `flotilla ctl`.
#[derive(Debug, Args)]
pub struct CtlArgs {
    /// Any node of the cluster.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9480", env = "FLOTILLA_URL", global = true)]
    pub url: String,
    /// Access key and secret, where access is controlled. Without this and a token: FLOTILLA_USER.
    #[arg(long, value_name = "KEY:SECRET", global = true)]
    pub user: Option<String>,
    /// An API token instead. Without this and a user: FLOTILLA_TOKEN.
    #[arg(long, value_name = "TOKEN", global = true, conflicts_with = "user")]
    pub token: Option<String>,
    /// Whom to trust where the URL begins with https.
    #[command(flatten)]
    pub trust: TrustArgs,
    /// Print the answer as JSON.
    #[arg(long, global = true)]
    pub json: bool,
    /// What to do.
    #[command(subcommand)]
    pub command: CtlCommand,
}

impl CtlArgs {
    /// Who asks: by the flags, else by the environment, so that a flag of one kind wins over a variable of the other.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        self.credentials_by(|name| std::env::var_os(name))
    }

    /// The same with these variables.
    pub(crate) fn credentials_by(&self, variable: impl Fn(&str) -> Option<OsString>) -> Credentials {
        let variable = |name| variable(name).and_then(|value| value.into_string().ok());
        let given = match (self.user.clone(), self.token.clone()) {
            (None, None) => (variable("FLOTILLA_USER"), variable("FLOTILLA_TOKEN")),
            given => given,
        };
        match given {
            (Some(user), _) => Credentials::Basic(user),
            (None, Some(token)) => Credentials::Bearer(token),
            (None, None) => Credentials::None,
        }
    }
}

/// Whom to trust, and who to be.
#[derive(Debug, Clone, Default, Args)]
pub struct TrustArgs {
    /// Authorities that the server's certificate may come from, PEM. Default: the system's.
    #[arg(long = "ca", value_name = "FILE", env = "FLOTILLA_CA", global = true)]
    pub ca: Option<PathBuf>,
    /// Own certificate, where servers ask for one, PEM.
    #[arg(long = "cert", value_name = "FILE", env = "FLOTILLA_CERT", global = true, requires = "key")]
    pub cert: Option<PathBuf>,
    /// Its private key, PEM.
    #[arg(long = "key", value_name = "FILE", env = "FLOTILLA_KEY", global = true, requires = "cert")]
    pub key: Option<PathBuf>,
}

impl TrustArgs {
    /// The same as a client takes it.
    #[must_use]
    pub fn trust(&self) -> Trust {
        Trust { ca_file: self.ca.clone(), certificate: self.cert.clone().zip(self.key.clone()) }
    }
}

/// Subcommands of `flotilla ctl`. Nodes are named by their id or their name.
#[derive(Debug, Subcommand)]
pub enum CtlCommand {
    /// Show whether all is well.
    Status,
    /// List the nodes.
    Nodes,
    /// List the shards, the meta group first.
    Shards,
    /// List what is under way: changes of replicas, nodes that are being emptied, workspaces whose number of shards is about to change.
    #[command(visible_alias = "operators")]
    Operator {
        /// Or do something about it.
        #[command(subcommand)]
        command: Option<OperatorCommand>,
    },
    /// Have a node emptied: leaders go first, then replicas.
    Drain {
        /// Which node.
        node: String,
        /// Take it back: the node may hold replicas again.
        #[arg(long)]
        cancel: bool,
    },
    /// Forget a node that holds no replica any more.
    Remove {
        /// Which node.
        node: String,
    },
    /// Move a replica of a shard to another node.
    Move {
        /// Which shard; 0 is the meta group.
        shard: u64,
        /// The node that has it.
        #[arg(long)]
        from: String,
        /// The node that gets it.
        #[arg(long)]
        to: String,
    },
    /// Make a node the preferred leader of a shard.
    Leader {
        /// Which shard.
        shard: u64,
        /// A node that holds a replica of it.
        #[arg(long)]
        to: String,
    },
    /// List the workspaces; or show one with its limits, its generations and where its shards are.
    #[command(visible_alias = "workspaces")]
    Workspace {
        /// Which one to show.
        id: Option<String>,
    },
    /// Give a workspace another number of shards, or have that undone while it is pending.
    Scale {
        /// Which workspace.
        workspace: String,
        /// How many shards.
        #[arg(long, required_unless_present = "cancel")]
        shards: Option<u32>,
        /// Undo the change that is pending.
        #[arg(long, conflicts_with = "shards")]
        cancel: bool,
    },
    /// Give a workspace another data key, for what is written from now on.
    RotateKey {
        /// Which workspace.
        workspace: String,
    },
    /// Have a workspace's newest data key wrapped anew: by a key of AWS KMS or Vault, or by that of the key file.
    RewrapKey {
        /// Which workspace.
        workspace: String,
        /// The key; without it that of the key file.
        #[arg(long, value_name = "ARN")]
        kms_key_arn: Option<String>,
    },
    /// Show what a workspace took since it was created, and holds now.
    Usage {
        /// Which workspace.
        workspace: String,
    },
    /// Show or change what a workspace may take.
    Limits {
        /// Which workspace.
        workspace: String,
        /// Sets a limit, or takes it away where no number follows; may be given several times. The others stay.
        #[arg(long, value_name = "NAME=NUMBER")]
        set: Vec<String>,
    },
    /// Show or change how old the samples that a workspace accepts may be.
    Windows {
        /// Which workspace.
        workspace: String,
        /// Set how old a sample may be that is newer than all others of its series: 1m up to the retention.
        #[arg(long, value_name = "DURATION", value_parser = model::time::parse_duration)]
        late: Option<i64>,
        /// Set how old any sample may be, also one that is older than the newest of its series: 0 to 1d.
        #[arg(long, value_name = "DURATION", value_parser = model::time::parse_duration)]
        out_of_order: Option<i64>,
    },
    /// Show, set or try the relabel and drop rules of a workspace.
    IngestRules(IngestRulesArgs),
    /// Go on with one stopped node's disk after a majority was lost for good. Works on this machine, not on --url.
    Recover {
        /// The node's data directory.
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// The key file, if the node encrypts what it stores.
        #[arg(long = "storage.encryption-key-file", value_name = "PATH")]
        key_file: Option<PathBuf>,
        /// Do it: what only the other nodes have is lost. Without it, only show how far each log reaches.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Make a cluster's own certificates, as files on this machine.
    Certs {
        /// Which.
        #[command(subcommand)]
        command: CertsCommand,
    },
    /// The same as `operator cancel`.
    #[command(hide = true)]
    Cancel {
        /// Of which shard.
        shard: u64,
    },
}

/// Subcommands of `flotilla ctl operator`.
#[derive(Debug, Subcommand)]
pub enum OperatorCommand {
    /// Have a change of replicas undone, and leave the shard as it is for 15 minutes unless another is asked for.
    Cancel {
        /// Of which shard.
        shard: u64,
    },
}

/// Arguments of `flotilla ctl ingest-rules`.
#[derive(Debug, Args)]
pub struct IngestRulesArgs {
    /// Which workspace.
    pub workspace: String,
    /// Set the rules of this YAML file: a list as under `write_relabel_configs` of prometheus.yml. An empty list removes all.
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    pub set: Option<PathBuf>,
    /// Change nothing, but show what the rules of this file would do to the series that are there.
    #[arg(long, value_name = "FILE")]
    pub dry_run: Option<PathBuf>,
}

/// Subcommands of `flotilla ctl certs`.
#[derive(Debug, Subcommand)]
pub enum CertsCommand {
    /// Make the cluster's authority: DIR/ca.crt for every node and client, DIR/ca.key to sign with. Keep the key off the nodes.
    Ca {
        /// Where the files go.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// The cluster's name, as --cluster.name of its nodes.
        #[arg(long, value_name = "NAME", default_value = "flotilla", value_parser = super::value::cluster_name)]
        cluster_name: String,
        /// Days until it ends.
        #[arg(long, value_name = "N", default_value_t = 3650)]
        days: u32,
        /// Replace files that are there.
        #[arg(long)]
        force: bool,
    },
    /// Make a node's certificate, for other nodes and for HTTPS: DIR/NAME.crt and DIR/NAME.key.
    Node {
        /// The node's name.
        name: String,
        /// Where the authority is and the files go.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// Names and IP addresses under which clients reach it.
        #[arg(long = "host", value_name = "A,B,C", value_delimiter = ',', default_values_t = ["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()])]
        hosts: Vec<String>,
        /// Bind it to one store id: a node that lost its disk then needs another certificate.
        #[arg(long, value_name = "ID")]
        store_id: Option<u64>,
        /// Days until it ends.
        #[arg(long, value_name = "N", default_value_t = 365)]
        days: u32,
        /// Replace files that are there.
        #[arg(long)]
        force: bool,
    },
    /// Make a certificate of someone who asks the API: DIR/NAME.crt and DIR/NAME.key. No node takes it for a node's.
    Client {
        /// Its name.
        name: String,
        /// Where the authority is and the files go.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// Days until it ends.
        #[arg(long, value_name = "N", default_value_t = 365)]
        days: u32,
        /// Replace files that are there.
        #[arg(long)]
        force: bool,
    },
    /// Show what certificates say.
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
    /// URL to ask, for example `http://127.0.0.1:9480/-/ready`.
    #[arg(default_value = "http://127.0.0.1:9480/-/ready")]
    pub url: String,
}
