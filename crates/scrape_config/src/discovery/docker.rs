//! The requests of Docker discovery, and the targets in their responses.

use super::response::{Meta, TextMap, from_json, host_port};
use super::{Filter, ResponseError, TargetGroup};
use crate::LabelSet;
use crate::http::HttpClient;
use http_config::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The path that lists the networks.
pub const NETWORKS_PATH: &str = "/networks";
const PREFIX: &str = "__meta_docker_";
/// Labels are repeated for each container, network and port, so the size of the responses does not bound them.
const LABELS_BYTES_MAX: usize = 256 << 20;
/// What a label is assumed to cost in addition to its text.
const LABEL_BYTES: usize = 128;
/// The longest chain of containers that use each other's network. It ends a cycle.
const SHARING_DEPTH_MAX: usize = 16;

/// An entry of `docker_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Docker {
    /// `host`.
    pub daemon: Daemon,
    /// `filters`.
    pub filters: Vec<Filter>,
    /// `port`, for containers without a TCP port.
    pub port: u16,
    /// `host_networking_host`.
    pub host_networking_host: String,
    /// `match_first_network`.
    pub match_first_network: bool,
    /// `refresh_interval`.
    pub refresh_ms: i64,
}

/// How a Docker daemon is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Daemon {
    /// The path of its Unix socket.
    Socket(PathBuf),
    /// An HTTP server.
    Server {
        /// The URL, without a slash at the end.
        url: Secret,
        /// The credentials and TLS settings.
        http: Box<HttpClient>,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    id: String,
    names: Option<Vec<String>>,
    #[serde(default)]
    image: String,
    #[serde(default, rename = "ImageID")]
    image_id: String,
    labels: TextMap,
    ports: Option<Vec<Port>>,
    #[serde(default)]
    host_config: HostConfig,
    network_settings: Option<NetworkSettings>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    network_mode: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NetworkSettings {
    networks: Option<Endpoints>,
}

/// The endpoints of a container, by the name of their network.
type Endpoints = BTreeMap<String, Option<Endpoint>>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Endpoint {
    #[serde(rename = "NetworkID")]
    network_id: String,
    #[serde(rename = "IPAddress")]
    ipv4: String,
    #[serde(rename = "GlobalIPv6Address")]
    ipv6: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Port {
    #[serde(rename = "IP")]
    public_ip: String,
    private_port: u16,
    public_port: u16,
    #[serde(rename = "Type")]
    protocol: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Network {
    id: String,
    name: String,
    scope: String,
    internal: bool,
    ingress: bool,
    labels: TextMap,
}

impl Docker {
    /// Returns the path and query that list the running containers.
    #[must_use]
    pub fn containers_path(&self) -> String {
        let mut filters = serde_json::Value::Null;
        for filter in &self.filters {
            filter.values.iter().for_each(|value| filters[&filter.name][value] = true.into());
        }
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        query.extend_pairs((!filters.is_null()).then(|| ("filters", filters.to_string())));
        format!("/containers/json?{}", query.finish())
    }

    /// Returns a group for each container and network, with a target for each TCP port.
    ///
    /// # Errors
    /// A response is not the expected list, or the targets are too large.
    pub fn groups(&self, containers: &[u8], networks: &[u8]) -> Result<Vec<TargetGroup>, ResponseError> {
        let containers: Vec<Container> = from_json(containers)?;
        let networks: Vec<Network> = from_json(networks)?;
        let by_id = containers.iter().map(|container| (container.id.as_str(), container)).collect();
        let networks: BTreeMap<&str, &Network> = networks.iter().map(|network| (network.id.as_str(), network)).collect();
        let mut groups = Vec::new();
        let mut bytes = 0;
        for container in &containers {
            let Some(name) = container.names.iter().flatten().next() else { continue };
            let endpoints = endpoints(container, &by_id).into_iter().flat_map(BTreeMap::values).flatten();
            for endpoint in endpoints.take(if self.match_first_network { 1 } else { usize::MAX }) {
                let ip = if endpoint.ipv4.is_empty() { &endpoint.ipv6 } else { &endpoint.ipv4 };
                let labels = shared_labels(container, name, ip, networks.get(endpoint.network_id.as_str()).copied());
                bytes += size(&labels);
                let mut targets = Vec::new();
                for target in self.targets(container, ip) {
                    bytes += size(&target);
                    if bytes > LABELS_BYTES_MAX {
                        return Err(ResponseError::TooLarge { bytes_max: LABELS_BYTES_MAX });
                    }
                    targets.push(target);
                }
                groups.push(TargetGroup { targets, labels });
            }
        }
        Ok(groups)
    }

    /// Yields at least one target.
    fn targets(&self, container: &Container, ip: &str) -> impl Iterator<Item = LabelSet> {
        let mut ports = container.ports.iter().flatten().filter(|port| port.protocol == "tcp").peekable();
        let fallback = ports.peek().is_none().then(|| {
            let is_on_host = container.host_config.network_mode == "host";
            Meta::new(PREFIX).at(if is_on_host { self.host_networking_host.clone() } else { host_port(ip, self.port) })
        });
        let target = move |port: &Port| {
            let mut meta = Meta::new(PREFIX);
            meta.set("port_private", &port.private_port.to_string());
            if port.public_port > 0 {
                meta.set("port_public", &port.public_port.to_string());
                meta.set("port_public_ip", &port.public_ip);
            }
            meta.at(host_port(ip, port.private_port))
        };
        ports.map(target).chain(fallback)
    }
}

/// Returns the endpoints of a container, or those of the container whose network it uses.
fn endpoints<'a>(container: &'a Container, by_id: &BTreeMap<&str, &'a Container>) -> Option<&'a Endpoints> {
    let owner = |user: &&'a Container| by_id.get(user.host_config.network_mode.strip_prefix("container:")?).copied();
    let own = |container: &'a Container| container.network_settings.as_ref()?.networks.as_ref().filter(|all| !all.is_empty());
    std::iter::successors(Some(container), owner).take(SHARING_DEPTH_MAX).find_map(own)
}

fn shared_labels(container: &Container, name: &str, ip: &str, network: Option<&Network>) -> LabelSet {
    let mut meta = Meta::new(PREFIX);
    meta.set("container_id", &container.id);
    meta.set("container_name", name);
    meta.set("container_image", &container.image);
    meta.set("container_image_id", &container.image_id);
    meta.set("container_network_mode", &container.host_config.network_mode);
    meta.set_keys("container_label", &container.labels);
    meta.set("network_ip", ip);
    if let Some(network) = network {
        meta.set("network_id", &network.id);
        meta.set("network_name", &network.name);
        meta.set("network_scope", &network.scope);
        meta.set("network_internal", &network.internal.to_string());
        meta.set("network_ingress", &network.ingress.to_string());
        meta.set_keys("network_label", &network.labels);
    }
    meta.labels
}

fn size(labels: &LabelSet) -> usize {
    labels.iter().map(|(name, value)| LABEL_BYTES + name.len() + value.len()).sum()
}
