//! What `flotilla prometheus` asks of a node beyond its settings.

use super::Address;
use std::path::PathBuf;

/// The flags of Prometheus that no setting stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replacement {
    /// `--storage.tsdb.path`, whose samples are imported.
    pub tsdb_path: PathBuf,
    /// The retention that the workspace gets at each start, if one is configured.
    pub retention_ms: Option<i64>,
    /// The out-of-order window of `prometheus.yml`, if it has one. It applies at each start.
    pub out_of_order_window_ms: Option<i64>,
    /// `--web.route-prefix`, with a slash only at its start, or empty.
    pub route_prefix: String,
    /// The path of `--web.external-url`, in the same form.
    pub external_path: String,
    /// Each `--web.listen-address`. Empty if only the setting gives the address.
    pub listen_addresses: Vec<Address>,
    /// What clients may change. `None` leaves that to access control, or to the decision to run without it.
    pub changes: Option<Changes>,
    /// The host name of the machine, for links.
    pub host_name: String,
    /// How the alerts of Prometheus are continued.
    pub alert_restore: AlertRestore,
    /// `--storage.tsdb.retention.size`, or its equivalent in `prometheus.yml`.
    pub size_limit: Option<SizeLimit>,
    /// `--web.config.file`. A TLS setting that names this file stands for the file's own value.
    pub web_file: Option<PathBuf>,
    /// `--web.enable-quit`, without which `/-/quit` does not exist.
    pub may_quit: bool,
    /// `--alertmanager.label-metrics`, with which notifications are counted as in Prometheus.
    pub labels_alertmanagers: bool,
    /// The default RPC address, if the node has no other and joins no cluster. It takes a free port while this one is in use.
    pub default_rpc_address: Option<Address>,
    /// `--trial`.
    pub trial: Option<Trial>,
}

/// A node that runs beside its Prometheus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trial {
    /// The most that its samples may take.
    pub disk_bytes: u64,
}

impl Trial {
    /// The file that marks the data directory of a trial.
    pub const MARK: &str = "trial";
}

/// The limit of the size of the stored samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SizeLimit {
    /// Above this, the oldest days are deleted.
    pub bytes: u64,
    /// `--confirm-retention-size`.
    pub is_confirmed: bool,
    /// Whether no retention time is given. Prometheus then has none.
    pub is_only_limit: bool,
}

impl SizeLimit {
    /// The file that marks a data directory to which the limit applies. Version 0.3.0 ignored the limit, and did not write the file.
    pub const MARK: &str = "size-retention";
}

/// How alerts are restored from `ALERTS_FOR_STATE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AlertRestore {
    /// `--rules.alert.for-outage-tolerance`.
    pub outage_tolerance_ms: i64,
    /// `--rules.alert.for-grace-period`.
    pub grace_period_ms: i64,
}

impl Default for AlertRestore {
    /// The defaults of Prometheus.
    fn default() -> Self {
        Self { outage_tolerance_ms: 3_600_000, grace_period_ms: 600_000 }
    }
}

/// The requests other than reads that Prometheus has, each behind a flag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Changes {
    /// `--web.enable-remote-write-receiver`.
    pub remote_write: bool,
    /// `--web.enable-otlp-receiver`.
    pub otlp: bool,
    /// `--web.enable-lifecycle`.
    pub reload: bool,
}
