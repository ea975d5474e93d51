//! The requests of Consul discovery, and the targets in their responses.

use super::response::{Meta, TextMap, enclosed, from_json, host_port};
use super::{ResponseError, TargetGroup};
use crate::LabelSet;
use crate::http::{HttpClient, Value};
use http_config::Secret;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The path that describes the agent.
pub const AGENT_PATH: &str = "/v1/agent/self";
pub(crate) const TOKEN_HEADER: &str = "x-consul-token";
const PREFIX: &str = "__meta_consul_";
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// An entry of `consul_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Consul {
    /// `scheme`, `server` and `path_prefix` as a URL without a slash at the end.
    pub url: Secret,
    /// How it is reached, with `token`, `username` and `password`.
    pub http: HttpClient,
    /// `datacenter`, or empty for that of the agent.
    pub datacenter: String,
    /// `namespace`.
    pub namespace: String,
    /// `partition`.
    pub partition: String,
    /// `services`. Empty means all.
    pub services: BTreeSet<String>,
    /// `tags`, all of which an instance must have.
    pub tags: Vec<String>,
    /// `node_meta`.
    pub node_meta: BTreeMap<String, String>,
    /// `filter`, for the catalog.
    pub filter: String,
    /// `health_filter`, for the instances of a service.
    pub health_filter: String,
    /// `tag_separator`.
    pub tag_separator: String,
    /// `allow_stale`.
    pub allow_stale: bool,
    /// `refresh_interval`.
    pub refresh_ms: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
    checks: Option<Vec<Check>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Node {
    node: String,
    address: String,
    meta: TextMap,
    tagged_addresses: TextMap,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    address: String,
    port: i64,
    tags: Option<Vec<String>>,
    meta: TextMap,
    namespace: String,
    partition: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    status: String,
}

/// Returns the datacenter in the response to [`AGENT_PATH`].
///
/// # Errors
/// The response names none.
pub fn datacenter(body: &[u8]) -> Result<String, ResponseError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Agent {
        config: Config,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Config {
        datacenter: String,
    }
    from_json::<Agent>(body).map(|agent| agent.config.datacenter)
}

impl Consul {
    /// Takes the token, the namespace and the partition from the environment, unless the entry sets them.
    ///
    /// Prometheus gives its Consul client an address, a scheme and a transport, so the other `CONSUL_*` variables have no effect.
    pub fn apply_environment(&mut self, variable: impl Fn(&str) -> Option<String>) {
        for (setting, name) in [(&mut self.namespace, "CONSUL_NAMESPACE"), (&mut self.partition, "CONSUL_PARTITION")] {
            if setting.is_empty() {
                *setting = variable(name).unwrap_or_default();
            }
        }
        if !self.http.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(TOKEN_HEADER)) {
            let file = variable("CONSUL_HTTP_TOKEN_FILE").map(|path| Value::File(path.into()));
            let token = file.or_else(|| variable("CONSUL_HTTP_TOKEN").map(|token| Value::Inline(token.into())));
            self.http.headers.extend(token.map(|token| (TOKEN_HEADER.to_owned(), token)));
        }
    }

    /// Returns the path and query that list the services, or `None` if [`Self::services`] already is that list.
    #[must_use]
    pub fn catalog_path(&self) -> Option<String> {
        let is_needed = self.services.is_empty() || !self.tags.is_empty() || !self.filter.is_empty();
        is_needed.then(|| format!("/v1/catalog/services?{}", self.query(&self.filter, &[])))
    }

    /// Returns the path and query that list the instances of a service.
    #[must_use]
    pub fn health_path(&self, service: &str) -> String {
        format!("/v1/health/service/{}?{}", utf8_percent_encode(service, SEGMENT), self.query(&self.health_filter, &self.tags))
    }

    fn query(&self, filter: &str, tags: &[String]) -> String {
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        let optional = [("dc", self.datacenter.as_str()), ("ns", &self.namespace), ("partition", &self.partition), ("filter", filter)];
        query.extend_pairs(optional.into_iter().filter(|(_, value)| !value.is_empty()));
        query.extend_pairs(self.node_meta.iter().map(|(key, value)| ("node-meta", format!("{key}:{value}"))));
        query.extend_pairs(tags.iter().map(|tag| ("tag", tag)));
        query.extend_pairs(self.allow_stale.then_some(("stale", "")));
        query.finish()
    }

    /// Returns the services of the catalog that have a wanted name and all wanted tags.
    ///
    /// # Errors
    /// The response is not a catalog.
    pub fn select(&self, catalog: &[u8]) -> Result<BTreeSet<String>, ResponseError> {
        let catalog: BTreeMap<String, Option<Vec<String>>> = from_json(catalog)?;
        let is_named = |name: &String| self.services.is_empty() || self.services.contains(name);
        let is_tagged = |tags: &[String]| self.tags.iter().all(|tag| tags.contains(tag));
        let selected = catalog.into_iter().filter(|(name, tags)| is_named(name) && is_tagged(tags.as_deref().unwrap_or_default()));
        Ok(selected.map(|(name, _)| name).collect())
    }

    /// Returns one target for each instance of a service, whatever its health.
    ///
    /// # Errors
    /// The response is not a list of instances.
    pub fn group(&self, datacenter: &str, service: &str, health: &[u8]) -> Result<TargetGroup, ResponseError> {
        let instances: Vec<Instance> = from_json(health)?;
        let mut shared = Meta::new(PREFIX);
        shared.set("dc", datacenter);
        shared.set("service", service);
        Ok(TargetGroup { targets: instances.into_iter().map(|instance| self.target(instance)).collect(), labels: shared.labels })
    }

    fn target(&self, Instance { node, service, checks }: Instance) -> LabelSet {
        let mut meta = Meta::new(PREFIX);
        meta.set("node", &node.node);
        meta.set("address", &node.address);
        meta.set_keys("metadata", &node.meta);
        meta.set_keys("tagged_address", &node.tagged_addresses);
        meta.set("service_id", &service.id);
        meta.set("service_address", &service.address);
        meta.set("service_port", &service.port.to_string());
        meta.set_keys("service_metadata", &service.meta);
        meta.set("namespace", &service.namespace);
        meta.set("partition", &service.partition);
        meta.set("tags", &enclosed(&service.tags.unwrap_or_default(), &self.tag_separator));
        meta.set("health", health(&checks.unwrap_or_default()));
        meta.at(host_port(if service.address.is_empty() { &node.address } else { &service.address }, service.port))
    }
}

/// Returns the worst state of the checks. It is empty if one has an unknown status.
fn health(checks: &[Check]) -> &'static str {
    const STATES: [&str; 5] = ["passing", "warning", "critical", "maintenance", ""];
    let rank = |check: &Check| match check.status.as_str() {
        _ if check.id == "_node_maintenance" || check.id.starts_with("_service_maintenance:") => 3,
        "passing" => 0,
        "warning" => 1,
        "critical" => 2,
        _ => 4,
    };
    STATES[checks.iter().map(rank).max().unwrap_or(0)]
}
