//! Sources: what the operator lets tenants reach, from the file that `--scrape.sources-file` names.

use crate::discovery::KubernetesApi;
use crate::monitor::Options;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// In a tenant's configuration, this path stands for the token of the source.
pub const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// In a tenant's configuration, this path stands for the CA of the source.
pub const CA_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

/// The kinds of objects that a selection can name. `ConfigMap` stands for those that hold dashboards.
pub const KINDS: [&str; 7] = ["ServiceMonitor", "PodMonitor", "Probe", "PrometheusRule", "ScrapeConfig", "AlertmanagerConfig", "ConfigMap"];
/// The kinds of a selection that names none. An account that was set up for these may not be able to list the others.
const DEFAULT_KINDS: &[&str] = KINDS.split_at(4).0;

/// What the requests of a job may reach.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Access {
    /// Any address and file.
    Operator,
    /// What both the egress policy and the source of this name allow.
    Source(String),
}

/// All sources of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// The sources. Their names differ.
    pub sources: Vec<Source>,
}

/// One source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The name. A scraper selects it as the name of an EKS cluster or as its first subnet ID.
    pub name: String,
    /// The networks that targets may be in.
    pub networks: Vec<IpNet>,
    /// The ports that targets may have. Empty means all.
    pub ports: Vec<RangeInclusive<u16>>,
    /// The directory for file discovery.
    pub file_directory: Option<PathBuf>,
    /// The Kubernetes cluster.
    pub kubernetes: Option<KubernetesSource>,
}

/// The Kubernetes cluster of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesSource {
    /// The account that discovers targets and reads monitors and their Secrets. Tenants never send its token.
    pub api: KubernetesApi,
    /// The file that [`TOKEN_PATH`] stands for. Its account must not be able to read Secrets.
    pub scrape_token_file: Option<PathBuf>,
    /// The file that [`CA_PATH`] stands for.
    pub ca_file: Option<PathBuf>,
    /// The addresses that may be sent the token, in addition to the API server: networks and their ports.
    pub token_recipients: Vec<(IpNet, RangeInclusive<u16>)>,
    /// The ports that may be sent the token on the addresses of the Kubernetes nodes.
    pub token_node_ports: Vec<RangeInclusive<u16>>,
    /// If not empty, a server at any address may be sent the token if it has a certificate from the CA for this name.
    pub api_server_name: String,
    /// Whether a job that names the token scrapes `http` targets without it. Otherwise those scrapes fail.
    pub omits_token_over_http: bool,
    /// The objects of the Prometheus Operator that are read.
    pub monitors: Vec<MonitorSelection>,
}

/// Assigns objects of the Prometheus Operator to a workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MonitorSelection {
    /// The ID of the workspace.
    pub workspace: String,
    /// The namespaces of the objects. Empty means all.
    pub namespaces: Vec<String>,
    /// A label selector for those namespaces, or empty.
    pub namespace_selector: String,
    /// A label selector for the objects, or empty.
    pub selector: String,
    /// The kinds of the objects, from [`KINDS`]. Empty means the first four.
    pub kinds: Vec<String>,
    /// How the monitors are translated.
    pub options: Options,
}

impl MonitorSelection {
    /// Returns whether objects of this kind are selected.
    #[must_use]
    pub fn has_kind(&self, kind: &str) -> bool {
        if self.kinds.is_empty() { DEFAULT_KINDS.contains(&kind) } else { self.kinds.iter().any(|own| own == kind) }
    }
}

impl Sources {
    /// Reads a sources file. Paths are relative to `directory`.
    ///
    /// # Errors
    /// The file is invalid.
    pub fn parse(bytes: &[u8], directory: &Path) -> Result<Self, crate::config::ConfigError> {
        crate::config::sources::parse(bytes, directory)
    }

    /// Returns the selections of all sources.
    pub fn selections(&self) -> impl Iterator<Item = &MonitorSelection> {
        self.sources.iter().filter_map(|source| source.kubernetes.as_ref()).flat_map(|cluster| &cluster.monitors)
    }

    /// Returns the source of this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Source> {
        self.sources.iter().find(|source| source.name == name)
    }
}
