//! The settings of service discovery, and the groups of targets that it finds.

pub mod consul;
pub mod docker;
pub mod ec2;
pub(crate) mod groups;
mod response;
#[cfg(test)]
mod tests;

pub use groups::{GroupsError, parse_groups};
pub use response::ResponseError;

use crate::LabelSet;
use crate::http::HttpClient;
use http_config::Secret;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Targets that share labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TargetGroup {
    /// The labels of each target, with `__address__`. They take precedence over those of the group.
    pub targets: Vec<LabelSet>,
    /// The labels of all targets.
    pub labels: LabelSet,
}

/// One origin of the targets of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Discovery {
    /// `static_configs`.
    Static(Vec<TargetGroup>),
    /// An entry of `file_sd_configs`.
    File {
        /// Paths whose last element may have a `*`. They are absolute for the operator, and relative to the source's directory for a tenant.
        patterns: Vec<PathBuf>,
        /// `refresh_interval`.
        refresh_ms: i64,
    },
    /// An entry of `http_sd_configs`.
    Http {
        /// `url`.
        url: Secret,
        /// `refresh_interval`.
        refresh_ms: i64,
        /// How the URL is fetched.
        http: Box<HttpClient>,
    },
    /// An entry of `dns_sd_configs`.
    Dns(Dns),
    /// An entry of `kubernetes_sd_configs`.
    Kubernetes(Box<Kubernetes>),
    /// An entry of `consul_sd_configs`.
    Consul(Box<consul::Consul>),
    /// An entry of `ec2_sd_configs`.
    Ec2(Box<ec2::Ec2>),
    /// An entry of `docker_sd_configs`.
    Docker(Box<docker::Docker>),
    /// A mechanism of Prometheus that Flotilla lacks, or a setting without which the job cannot run. The job reports it as an error.
    Unsupported {
        /// Its key, such as `azure_sd_configs`.
        key: String,
    },
}

/// An item of `filters`, which EC2 or Docker applies.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Filter {
    /// `name`.
    pub name: String,
    /// `values`.
    pub values: Vec<String>,
}

/// An entry of `dns_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Dns {
    /// `names`.
    pub names: Vec<String>,
    /// `type`.
    pub record: RecordType,
    /// `port`, for all types but SRV.
    pub port: u16,
    /// `refresh_interval`.
    pub refresh_ms: i64,
}

/// A type of DNS record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum RecordType {
    /// Services, with their ports.
    Srv,
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// Mail servers.
    Mx,
    /// Name servers.
    Ns,
}

/// An entry of `kubernetes_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Kubernetes {
    /// The API server.
    pub api: KubernetesApi,
    /// `role`.
    pub role: Role,
    /// `namespaces.names`. Empty means all, unless `own_namespace` is set.
    pub namespaces: Vec<String>,
    /// `namespaces.own_namespace`.
    pub own_namespace: bool,
    /// `selectors`, at most one for each role.
    pub selectors: Vec<Selector>,
    /// `attach_metadata`.
    pub attach: Attach,
}

/// The objects whose metadata is added to targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attach {
    /// The node of a pod.
    pub node: bool,
    /// The namespace.
    pub namespace: bool,
    /// The deployment of a pod.
    pub deployment: bool,
    /// The job of a pod.
    pub job: bool,
    /// The cron job of a pod.
    pub cronjob: bool,
}

/// How a Kubernetes API server is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KubernetesApi {
    /// For the operator, the cluster that the node runs in. For a tenant, the API of the source.
    InCluster,
    /// `kubeconfig_file`.
    Kubeconfig(PathBuf),
    /// `api_server`.
    Server {
        /// The URL.
        url: String,
        /// The credentials and TLS settings.
        http: Box<HttpClient>,
    },
}

/// The kind of Kubernetes object from which targets are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// One target for each node.
    Node,
    /// One for each port of a pod.
    Pod,
    /// One for each port of a service.
    Service,
    /// One for each address and port of an Endpoints object.
    Endpoints,
    /// One for each address and port of an EndpointSlice.
    EndpointSlice,
    /// One for each path of an ingress.
    Ingress,
}

/// Restricts the objects of one role that are watched.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Selector {
    /// The role.
    pub role: Role,
    /// A label selector, or empty.
    pub label: String,
    /// A field selector, or empty.
    pub field: String,
}
