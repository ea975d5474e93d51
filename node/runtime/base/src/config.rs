//! The configuration: one plain typed struct, made from four layers.
//!
//! Defaults < YAML file (`--config.file`) < environment (`FLOTILLA_SECTION__NAME`) < flags. Every setting stands once, in
//! the table of `settings`; each layer gives texts, which are read and checked together, so that all problems are
//! reported at once and each with the place it was given at. Unknown keys are problems.
//!
//! Only this module reads the environment. What can change at run time (limits of a workspace, workspaces, rules) goes
//! through Raft: of such things a setting only says what a new cluster begins with.

mod address;
mod aws;
mod backup;
mod cgroup;
mod cold;
mod dashboards;
mod egress;
mod error;
mod features;
mod issuers;
mod keys;
mod layers;
mod machine;
mod redacted;
mod replacement;
mod resolve;
mod rules;
mod scrape;
pub mod settings;
mod shared;
mod spans;
mod store;
mod tls;
mod value;
mod variables;
mod web_file;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

pub use address::{Address, AddressError};
pub use aws::{CredentialSource, SnsConfig, TopicGrant, WebIdentity, topic_region};
pub use backup::BackupConfig;
pub use cold::{ColdConfig, ColdStoreFlags};
pub use dashboards::DashboardsConfig;
pub use egress::{EgressConfig, EmergencyConfig, HostPattern, ProxyConfig};
pub use error::{ConfigError, Fact, Origin, Problem};
pub use features::{FeatureError, QueryFeatures};
pub use issuers::{ClientAuthMethod, IssuerConfig, KeySource, SsoConfig};
pub use keys::{KeysConfig, KmsConfig, VaultConfig, VaultToken};
pub use machine::Machine;
pub use redacted::RedactedSettings;
pub use replacement::{AlertRestore, Changes, Replacement, SizeLimit, Trial};
pub use resolve::Effective;
pub use rules::RulesConfig;
pub use scrape::{ScrapeConfig, ScrapeEnvironment};
pub use settings::{Agreement, Flags, Setting};
pub use shared::{Fingerprints, SharedSettings};
pub use spans::TracingConfig;
pub use store::{AzureConfig, AzureCredentials, BackupLocation, BucketService, S3Config, StoreConfig};
pub use tls::{ClientAuth, RpcTls, TlsMode, WebTls};
pub use value::{CorsOrigin, ValueError, cluster_name, read_text};
pub use variables::CredentialVariables;
pub use web_file::{ClientPolicy, PemSource, RateLimit, WebFile, WebFileError, WebFileTls};

/// Everything that a node is told at its start.
#[derive(Debug, Clone)]
pub struct Config {
    /// Who this node is and where it keeps its data.
    pub node: NodeConfig,
    /// The HTTP side.
    pub web: WebConfig,
    /// The side that other nodes talk to.
    pub rpc: RpcConfig,
    /// How a cluster is founded.
    pub cluster: ClusterConfig,
    /// Disk and memory.
    pub storage: StorageConfig,
    /// Who wraps the keys under which things are stored.
    pub keys: KeysConfig,
    /// What a new cluster's workspaces accept.
    pub limits: LimitsConfig,
    /// The write path.
    pub ingest: IngestConfig,
    /// Bounds of queries on this node.
    pub query: QueryConfig,
    /// The evaluation of rules.
    pub rules: RulesConfig,
    /// Scraping.
    pub scrape: ScrapeConfig,
    /// The directory of dashboards.
    pub dashboards: DashboardsConfig,
    /// Who may do what.
    pub auth: AuthConfig,
    /// The audit log.
    pub audit: AuditConfig,
    /// The backup store and schedule.
    pub backup: BackupConfig,
    /// The cold tier.
    pub cold: ColdConfig,
    /// The names that AWS clients see, and the node's own AWS credentials.
    pub aws: AwsConfig,
    /// The addresses that receivers may connect to.
    pub egress: EgressConfig,
    /// The notification about groups without a leader.
    pub emergency: EmergencyConfig,
    /// Own metrics in the workspace `system`.
    pub self_metrics: SelfMetricsConfig,
    /// What the memory budgets are derived from.
    pub memory: MemoryConfig,
    /// Set if the node runs with the command line of Prometheus.
    pub replacement: Option<Replacement>,
    /// Log lines.
    pub log: LogConfig,
    /// The slow log and the export of spans.
    pub tracing: TracingConfig,
    /// All settings, for bug reports.
    pub redacted: RedactedSettings,
    /// The values that this node compares with the others.
    pub shared: SharedSettings,
}

/// Who this node is and where it keeps its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Directory of everything that this node stores; made at start if it is missing.
    pub data: PathBuf,
    /// Name in metrics, logs and status; 1 to 128 bytes without white space.
    pub name: String,
    /// Failure zone; empty when there is none.
    pub zone: String,
}

/// The HTTP side.
#[derive(Debug, Clone)]
pub struct WebConfig {
    /// Where HTTP is served; port 0 lets the system choose.
    pub listen_address: Address,
    /// Origins that browsers may call from.
    pub cors_origin: CorsOrigin,
    /// The host names that browsers may use without access control, including the node's own; `*` is any.
    pub allowed_hosts: Vec<String>,
    /// Whether clients may delete series.
    pub enable_admin_api: bool,
    /// Whether and how it is encrypted.
    pub tls: WebTls,
    /// Where users reach the cluster, without a slash at the end; none if that is where this node listens.
    pub external_url: Option<String>,
    /// How long a node that is told to stop is not ready, but goes on serving.
    pub shutdown_delay: Duration,
}

/// Who may do what.
#[derive(Debug, Clone)]
pub struct AuthConfig {
    /// Whether every request must tell who sends it.
    pub is_on: bool,
    /// The one who sets the cluster up.
    pub root: Option<RootKey>,
    /// Whether it may write samples.
    pub may_root_write: bool,
    /// The bearer token for the full `/metrics`.
    pub metrics_token: Option<SecretText>,
    /// Whose web identities can take on roles.
    pub issuers: Vec<IssuerConfig>,
    /// Single sign-on to the web UI. Its issuer is among `issuers`.
    pub sso: Option<SsoConfig>,
    /// How long a session of the web UI lasts at most.
    pub session_duration: Duration,
    /// How long a node that is cut off accepts credentials other than root's. `None` is without a limit.
    pub max_staleness: Option<Duration>,
    /// How much longer than `max_staleness` it accepts them for reads.
    pub read_grace: Duration,
}

/// The audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditConfig {
    /// How long records are kept.
    pub retention: Duration,
}

impl AuditConfig {
    /// The retention in milliseconds.
    #[must_use]
    pub fn retention_ms(&self) -> i64 {
        i64::try_from(self.retention.as_millis()).unwrap_or(i64::MAX)
    }
}

/// The root's access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootKey {
    /// The key.
    pub access_key: String,
    /// Its secret.
    pub secret_key: SecretText,
}

/// A text that is not printed.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretText(String);

impl SecretText {
    /// Takes a secret.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// The secret.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for SecretText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretText")
    }
}

/// The parts of the ARNs that AWS clients see, and the node's own AWS credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsConfig {
    /// The region.
    pub region: String,
    /// The account: twelve digits.
    pub account_id: String,
    /// The node's credentials, if it has any.
    pub credentials: Option<CredentialSource>,
    /// The URL of STS, or `None` for that of each region.
    pub sts_endpoint: Option<String>,
    /// The topics to which workspaces may publish with them, if there are any.
    pub sns: Option<SnsConfig>,
}

impl Config {
    /// Whether the node runs beside a Prometheus, and so sends nothing but scrapes and discovery requests.
    #[must_use]
    pub fn is_trial(&self) -> bool {
        self.replacement.as_ref().is_some_and(|replacement| replacement.trial.is_some())
    }

    /// Where users reach the cluster, without a slash at the end. By default that is this node's HTTP address, with the advertised
    /// host in place of a wildcard. In the place of a Prometheus it is the host name, since a single node advertises loopback.
    #[must_use]
    pub fn external_url(&self) -> String {
        let scheme = if self.web.tls.mode == TlsMode::Required { "https" } else { "http" };
        let listen = &self.web.listen_address;
        let own_host = self.replacement.as_ref().map_or(self.rpc.advertise_address.host(), |replacement| &replacement.host_name);
        let host = if listen.is_wildcard() { own_host } else { listen.host() };
        self.web.external_url.clone().unwrap_or_else(|| format!("{scheme}://{}", Address::new(host, listen.port())))
    }
}

/// The side that other nodes talk to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcConfig {
    /// Where other nodes' connections are taken.
    pub listen_address: Address,
    /// What other nodes dial; always names a host and a port.
    pub advertise_address: Address,
    /// Whether and how it is encrypted.
    pub tls: RpcTls,
    /// Whether the operator has declared that only nodes can reach the listener.
    pub is_network_trusted: bool,
}

/// How a cluster is founded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Its name in its nodes' certificates.
    pub name: String,
    /// Advertised RPC addresses of the founding nodes, no two alike; empty when none were named.
    pub initial_nodes: Vec<Address>,
    /// Found a cluster of this node alone if its disk is empty; never with several `initial_nodes`.
    pub bootstrap: bool,
    /// Silence after which a node's replicas are put elsewhere; none if that never happens.
    pub replace_after: Option<Duration>,
    /// Bytes per second of each snapshot that this node sends.
    pub transfer_rate: u64,
    /// Interval of leaders' heartbeats; a group elects a new leader after six to eight of them.
    pub heartbeat: Duration,
    /// Time without use after which a group's timers stop; none if that never happens.
    pub hibernate_after: Option<Duration>,
    /// Shards that a new workspace begins with.
    pub initial_shards: u32,
    /// A write creates its missing workspace while the cluster has fewer than this many, without `default` and `system`.
    pub create_on_write_max: u64,
    /// Samples a second on one shard from which its workspace gets more shards; 0 if that never happens.
    pub scale_samples: u64,
    /// Series in one shard's memory from which its workspace gets more shards; 0 if that never happens.
    pub scale_series: u64,
    /// Series IDs that a shard may assign before it is replaced.
    pub scale_series_ids: u64,
    /// Time from the decision on a new number of shards until it holds.
    pub scale_lead: Duration,
}

impl ClusterConfig {
    /// Groups that a node takes part in at most.
    #[must_use]
    pub fn groups_max(&self) -> u32 {
        if self.hibernate_after.is_some() { 1200 } else { self.awake_groups_max() }
    }

    /// The limit without hibernation: each group costs its heartbeats, and with too many of them elections never end.
    fn awake_groups_max(&self) -> u32 {
        match self.heartbeat.as_millis() {
            1000.. => 1000,
            500.. => 256,
            _ => 64,
        }
    }
}

/// What the memory budgets are derived from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryConfig {
    /// See [`Machine::memory_bytes`].
    pub limit_bytes: u64,
    /// Whether the operator has set `storage.memory`.
    pub is_storage_set: bool,
    /// Whether the operator has set `query.memory`.
    pub is_query_set: bool,
}

/// Disk and memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageConfig {
    /// How long samples are kept; more than 0, and no shorter than the windows of [`LimitsConfig`].
    pub retention: Duration,
    /// How long a removal of samples can be undone.
    pub undo_window: Duration,
    /// Budget of all storage memory of the process, in bytes.
    pub memory_bytes: u64,
    /// File of the key under which everything is encrypted; without one nothing is.
    pub encryption_key_file: Option<PathBuf>,
    /// Free bytes on the data directory's disk below which writes are refused; 0 never refuses.
    pub min_free_bytes: u64,
    /// Time in which everything stored is read once to find damage; none if it is not.
    pub scrub_period: Option<Duration>,
    /// Exemplars that each shard of a new workspace keeps.
    pub exemplars_max: u32,
}

/// What a new cluster's workspaces accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitsConfig {
    /// How old a sample may be that is newer than everything its series has.
    pub late_window: Duration,
    /// How old a sample may be that is not newer than everything its series has.
    pub out_of_order_window: Duration,
}

/// The write path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngestConfig {
    /// Whether small writes may wait for others, to share log entries, messages and syncs.
    pub batch_wait: bool,
}

/// Bounds of queries on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryConfig {
    /// Time after which a query is given up; more than 0.
    pub timeout: Duration,
    /// How old the newest sample of a series may be for an instant selector to return it; more than 0.
    pub lookback_delta: Duration,
    /// Queries evaluated at once; at least 1.
    pub max_concurrency: usize,
    /// Samples that one query may hold in memory; at least 1.
    pub max_samples: usize,
    /// Time without a response after which a second replica is asked; zero if that never happens.
    pub hedge_after: Duration,
    /// Bytes that all readers on this node may hold together.
    pub memory_bytes: u64,
    /// The longest query and regular expression that requests to this node may hold. Replicated data is not subject to them.
    pub lengths: model::parser::Limits,
    /// Bytes of results that are kept; 0 keeps none.
    pub cache_bytes: u64,
    /// Results of queries whose evaluation took less than this are not kept.
    pub cache_min_time: Duration,
    /// Whether this node records which metrics are queried.
    pub tracks_usage: bool,
    /// Whether queries without `partial_response` accept stale reads.
    pub allows_stale_reads: bool,
    /// How long queries must be recorded before a metric without readers counts as unused; more than 0.
    pub usage_observation: Duration,
    /// Experimental parts of the language that are turned on.
    pub features: QueryFeatures,
}

impl QueryConfig {
    /// What the parser accepts.
    #[must_use]
    pub fn parser_options(&self) -> model::parser::Options {
        model::parser::Options { limits: self.lengths, ..self.features.parser_options() }
    }
}

/// Own metrics in the workspace `system`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelfMetricsConfig {
    /// Time between two writes, at least one second; `None` writes nothing.
    pub interval: Option<Duration>,
    /// Whether the workspace `system` gets the built-in alert rules.
    pub has_alerts: bool,
}

/// Log lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// Least severe level that is logged.
    pub level: LogLevel,
    /// How a line looks.
    pub format: LogFormat,
}

/// Severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// What only a developer wants to know.
    Debug,
    /// State changes.
    Info,
    /// Odd, but the node goes on.
    Warn,
    /// A human must look.
    Error,
}

impl LogLevel {
    fn parse(text: &str) -> Result<Self, ValueError> {
        match text.to_ascii_lowercase().as_str() {
            "debug" => Ok(LogLevel::Debug),
            "info" => Ok(LogLevel::Info),
            "warn" => Ok(LogLevel::Warn),
            "error" => Ok(LogLevel::Error),
            _ => Err(ValueError::Word { text: text.to_owned(), expected: "debug, info, warn, error" }),
        }
    }
}

/// How a log line looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// `key=value` pairs.
    Logfmt,
    /// One JSON object.
    Json,
}

impl LogFormat {
    fn parse(text: &str) -> Result<Self, ValueError> {
        match text.to_ascii_lowercase().as_str() {
            "logfmt" => Ok(LogFormat::Logfmt),
            "json" => Ok(LogFormat::Json),
            _ => Err(ValueError::Word { text: text.to_owned(), expected: "logfmt, json" }),
        }
    }
}

/// Where the allocator looks for its options.
pub const ALLOCATOR_VARIABLE: &str = "MALLOC_CONF";

/// Whether the environment has options for the allocator, set by an operator or by the node before it restarted itself.
#[must_use]
pub fn is_allocator_told() -> bool {
    std::env::var_os(ALLOCATOR_VARIABLE).is_some()
}

/// Arguments about the configuration itself.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct FileArgs {
    /// YAML configuration file. Environment variables and flags override it.
    #[arg(id = "config_file", long = "config.file", value_name = "FILE")]
    pub path: Option<PathBuf>,
    /// Validate the configuration, print the effective settings and exit.
    #[arg(id = "config_check", long = "config.check")]
    pub check: bool,
}

impl Config {
    /// Reads the file, the process's environment and the flags, and puts them together. Returns as well what each
    /// setting came to and from which layer.
    ///
    /// # Errors
    /// Every problem of every layer.
    pub fn load(flags: &Flags, file: &FileArgs) -> Result<(Config, Effective), ConfigError> {
        let mut layers = layers::Layers::default();
        if let Some(path) = &file.path {
            layers.add_file(path);
        }
        layers.add_env(std::env::vars_os());
        layers.add_flags(flags);
        resolve::resolve(layers, &Machine::read())
    }
}
