//! The targets of each kind of monitor: their discovery and relabeling.

use super::relabel::{Relabeling, copy, copy_label, extract, filter, label_name, save_pool_name, set};
use super::selector::{LabelSelector, NamespaceSelector};
use super::settings::{self, Fields, Reader};
use super::{ENDPOINTS_MAX, Kind, MONITOR_BYTES_MAX, Monitor, MonitorError, invalid, read};
use crate::LabelSet;
use serde::Deserialize;
use serde_json::{Value, json};

/// The `spec` of a ServiceMonitor or PodMonitor.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    #[serde(alias = "podMetricsEndpoints")]
    endpoints: Vec<Value>,
    selector: LabelSelector,
    selector_mechanism: Mechanism,
    namespace_selector: NamespaceSelector,
    service_discovery_role: EndpointRole,
    attach_metadata: AttachMetadata,
    job_label: String,
    target_labels: Vec<String>,
    pod_target_labels: Vec<String>,
    #[serde(flatten)]
    other: Fields,
}

#[derive(Debug, Default, Deserialize, PartialEq, Eq)]
enum Mechanism {
    #[default]
    RelabelConfig,
    RoleSelector,
}

#[derive(Debug, Default, Deserialize)]
enum EndpointRole {
    #[default]
    Endpoints,
    EndpointSlice,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AttachMetadata {
    node: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Endpoint {
    port: String,
    port_number: u16,
    target_port: Option<Port>,
    filter_running: Option<bool>,
    relabelings: Vec<Relabeling>,
    #[serde(flatten)]
    other: Fields,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "targetPort must be the name or number of a port")]
enum Port {
    Number(u16),
    Name(String),
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ProbeSpec {
    job_name: String,
    module: String,
    params: Vec<Parameter>,
    prober: Prober,
    targets: ProbeTargets,
    #[serde(flatten)]
    other: Fields,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Parameter {
    name: String,
    values: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Prober {
    url: String,
    #[serde(flatten)]
    other: Fields,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ProbeTargets {
    static_config: Option<StaticTargets>,
    ingress: Option<IngressTargets>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct StaticTargets {
    r#static: Vec<String>,
    labels: LabelSet,
    relabeling_configs: Vec<Relabeling>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct IngressTargets {
    selector: LabelSelector,
    namespace_selector: NamespaceSelector,
    relabeling_configs: Vec<Relabeling>,
}

const CONTAINER_PORT_NAME: &str = "__meta_kubernetes_pod_container_port_name";
const CONTAINER_PORT_NUMBER: &str = "__meta_kubernetes_pod_container_port_number";
/// The labels and the ports of the Service that the Operator maintains for the kubelets.
const KUBELET_LABELS: [&str; 2] = ["k8s-app", "app.kubernetes.io/name"];
const KUBELET_PORTS: [(&str, u16); 3] = [("https-metrics", 10250), ("http-metrics", 10255), ("cadvisor", 4194)];

/// Returns a job for each endpoint of a ServiceMonitor or PodMonitor.
pub(super) fn endpoint_jobs(monitor: &Monitor<'_>, reader: &mut Reader<'_>) -> Result<Vec<Value>, MonitorError> {
    let spec: Spec = read("spec", monitor.spec)?;
    spec.selector.check("spec.selector")?;
    if spec.endpoints.len() > ENDPOINTS_MAX {
        return Err(MonitorError::TooManyEndpoints { count: spec.endpoints.len() });
    }
    let is_service = monitor.kind == Kind::ServiceMonitor;
    let (prefix, list) = (monitor.kind.prefix(), if is_service { "endpoints" } else { "podMetricsEndpoints" });
    let mut shared = json!({"kubernetes_sd_configs": [spec.discovery(monitor)?]});
    reader.apply("spec", &spec.other, &mut shared)?;
    let (mut jobs, mut bytes) = (Vec::new(), 0);
    for (index, endpoint) in spec.endpoints.iter().enumerate() {
        let field = format!("spec.{list}[{index}]");
        let endpoint: Endpoint = read(&field, endpoint)?;
        let mut job = shared.clone();
        job["job_name"] = json!(format!("{prefix}/{}/{}/{index}", monitor.namespace, monitor.name));
        reader.apply(&field, &endpoint.other, &mut job)?;
        let mut rules = match spec.kubelet_rules(monitor, &endpoint) {
            Some(as_service) => {
                job["kubernetes_sd_configs"] = json!([{"role": "node"}]);
                spec.service_rules(&endpoint, as_service)
            }
            None if is_service => spec.service_rules(&endpoint, spec.selector_rules("service")),
            None => spec.pod_rules(monitor, &endpoint),
        };
        rules.extend(endpoint.label_rule());
        rules.extend(endpoint.relabelings.iter().map(|rule| json!(rule)));
        job["relabel_configs"] = Value::Array(rules);
        // Each job repeats the selector and may repeat a Secret, so a small object could otherwise take much memory.
        bytes += job.to_string().len();
        if bytes > MONITOR_BYTES_MAX {
            return Err(MonitorError::TooLarge);
        }
        jobs.push(job);
    }
    Ok(jobs)
}

impl Spec {
    fn discovery(&self, monitor: &Monitor<'_>) -> Result<Value, MonitorError> {
        let roles: &[&str] = match (monitor.kind, &self.service_discovery_role) {
            (Kind::ServiceMonitor, EndpointRole::Endpoints) => &["endpoints", "service"],
            (Kind::ServiceMonitor, EndpointRole::EndpointSlice) => &["endpointslice", "service"],
            _ => &["pod"],
        };
        let mut discovery = self.namespace_selector.discovery("spec.namespaceSelector", roles[0], monitor.namespace)?;
        if self.attach_metadata.node {
            discovery["attach_metadata"] = json!({"node": true});
        }
        if self.selector_mechanism == Mechanism::RoleSelector {
            discovery["selectors"] = roles.iter().map(|role| json!({"role": role, "label": self.selector.text()})).collect();
        }
        Ok(discovery)
    }

    fn selector_rules(&self, role: &str) -> Vec<Value> {
        if self.selector_mechanism == Mechanism::RelabelConfig { self.selector.rules(role) } else { Vec::new() }
    }

    fn job_label_rule(&self, role: &str) -> Option<Value> {
        (!self.job_label.is_empty()).then(|| copy_label(role, &self.job_label, "job"))
    }

    fn endpoint_prefix(&self) -> &'static str {
        match self.service_discovery_role {
            EndpointRole::Endpoints => "__meta_kubernetes_endpoint",
            EndpointRole::EndpointSlice => "__meta_kubernetes_endpointslice",
        }
    }

    /// For an endpoint of the kubelets, returns the rules that make a node look like a target of the Operator's Service.
    ///
    /// That Service is not read: it is missing without the Operator, and out of date once the Operator is removed. It has the name of
    /// the monitor in both kube-prometheus and kube-prometheus-stack.
    fn kubelet_rules(&self, monitor: &Monitor<'_>, endpoint: &Endpoint) -> Option<Vec<Value>> {
        let is_wanted = monitor.options.discovers_kubelets && monitor.kind == Kind::ServiceMonitor;
        let is_kubelet = is_wanted && KUBELET_LABELS.iter().any(|key| self.selector.requires(key, "kubelet"));
        let (port_name, port) = KUBELET_PORTS.iter().find(|(name, _)| is_kubelet && *name == endpoint.port)?;
        let prefix = self.endpoint_prefix();
        let mut rules = vec![
            json!({"source_labels": ["__address__"], "regex": "(.+):\\d+", "target_label": "__address__", "replacement": format!("${{1}}:{port}")}),
            set("instance", ""),
            set("__meta_kubernetes_namespace", self.namespace_selector.first_name().unwrap_or("kube-system")),
            set("__meta_kubernetes_service_name", monitor.name),
            set(&format!("{prefix}_port_name"), port_name),
            set(&format!("{prefix}_address_target_kind"), "Node"),
        ];
        let names = [&format!("{prefix}_address_target_name"), "__meta_kubernetes_endpoint_node_name"];
        rules.extend(names.map(|name| copy("__meta_kubernetes_node_name", name)));
        rules.extend(KUBELET_LABELS.map(|key| set(&format!("__meta_kubernetes_service_label_{}", label_name(key)), "kubelet")));
        Some(rules)
    }

    /// `selection` has the rules that leave the targets of the selected services.
    fn service_rules(&self, endpoint: &Endpoint, selection: Vec<Value>) -> Vec<Value> {
        let prefix = self.endpoint_prefix();
        let (kind, name) = (format!("{prefix}_address_target_kind"), format!("{prefix}_address_target_name"));
        let mut rules = vec![save_pool_name()];
        rules.extend(selection);
        rules.extend(endpoint.port_rule(&format!("{prefix}_port_name")));
        rules.extend([
            extract(&[&kind, &name], "Node;(.*)", "node"),
            extract(&[&kind, &name], "Pod;(.*)", "pod"),
            copy("__meta_kubernetes_namespace", "namespace"),
            copy("__meta_kubernetes_service_name", "service"),
            copy("__meta_kubernetes_pod_name", "pod"),
            copy("__meta_kubernetes_pod_container_name", "container"),
        ]);
        rules.extend(endpoint.running_rule());
        rules.extend(self.target_labels.iter().map(|key| copy_label("service", key, &label_name(key))));
        rules.extend(self.pod_target_labels.iter().map(|key| copy_label("pod", key, &label_name(key))));
        rules.push(copy("__meta_kubernetes_service_name", "job"));
        rules.extend(self.job_label_rule("service"));
        rules
    }

    fn pod_rules(&self, monitor: &Monitor<'_>, endpoint: &Endpoint) -> Vec<Value> {
        let mut rules = vec![save_pool_name()];
        rules.extend(endpoint.running_rule());
        rules.extend(self.selector_rules("pod"));
        rules.extend(endpoint.port_rule(CONTAINER_PORT_NAME));
        rules.extend([
            copy("__meta_kubernetes_namespace", "namespace"),
            copy("__meta_kubernetes_pod_container_name", "container"),
            copy("__meta_kubernetes_pod_name", "pod"),
        ]);
        rules.extend(self.pod_target_labels.iter().map(|key| copy_label("pod", key, &label_name(key))));
        rules.push(set("job", &format!("{}/{}", monitor.namespace, monitor.name)));
        rules.extend(self.job_label_rule("pod"));
        rules
    }
}

impl Endpoint {
    /// Keeps the targets of the port. `port` is compared with the label `port_name`.
    fn port_rule(&self, port_name: &str) -> Option<Value> {
        let (label, value) = match &self.target_port {
            _ if !self.port.is_empty() => (port_name, self.port.clone()),
            _ if self.port_number != 0 => (CONTAINER_PORT_NUMBER, self.port_number.to_string()),
            Some(Port::Name(name)) if !name.is_empty() => (CONTAINER_PORT_NAME, name.clone()),
            Some(Port::Number(number @ 1..)) => (CONTAINER_PORT_NUMBER, number.to_string()),
            _ => return None,
        };
        Some(filter("keep", &[label], &value))
    }

    /// Sets the label `endpoint`. The Operator sets none for `portNumber`.
    fn label_rule(&self) -> Option<Value> {
        match &self.target_port {
            _ if !self.port.is_empty() => Some(set("endpoint", &self.port)),
            Some(Port::Name(name)) if !name.is_empty() => Some(set("endpoint", name)),
            Some(Port::Number(number)) => Some(set("endpoint", &number.to_string())),
            _ => None,
        }
    }

    fn running_rule(&self) -> Option<Value> {
        self.filter_running.unwrap_or(true).then(|| filter("drop", &["__meta_kubernetes_pod_phase"], "(Failed|Succeeded)"))
    }
}

/// Returns the job of a Probe. Static targets take precedence over ingresses.
pub(super) fn probe_job(monitor: &Monitor<'_>, reader: &mut Reader<'_>) -> Result<Value, MonitorError> {
    let spec: ProbeSpec = read("spec", monitor.spec)?;
    let address = &spec.prober.url;
    if address.contains(['/', '@', '?', '#', '$']) || url::Url::parse(&format!("http://{address}")).is_err() {
        return Err(invalid("spec.prober.url", "HOST or HOST:PORT"));
    }
    let mut job =
        json!({"job_name": format!("{}/{}/{}", monitor.kind.prefix(), monitor.namespace, monitor.name), "metrics_path": "/probe"});
    reader.apply("spec", &spec.other, &mut job)?;
    settings::prober(&spec.prober.other, &mut job)?;
    for Parameter { name, values } in &spec.params {
        job["params"][name] = json!(values);
    }
    if !spec.module.is_empty() {
        job["params"]["module"] = json!([spec.module]);
    }
    let mut rules = vec![save_pool_name()];
    rules.extend((!spec.job_name.is_empty()).then(|| set("job", &spec.job_name)));
    let own_rules = match (spec.targets.static_config, spec.targets.ingress) {
        (Some(mut targets), _) => {
            targets.labels.entry("namespace".to_owned()).or_insert_with(|| monitor.namespace.to_owned());
            job["static_configs"] = json!([{"targets": targets.r#static, "labels": targets.labels}]);
            rules.push(copy("__address__", "__param_target"));
            targets.relabeling_configs
        }
        (None, Some(targets)) => {
            targets.selector.check("spec.targets.ingress.selector")?;
            let discovery = targets.namespace_selector.discovery("spec.targets.ingress.namespaceSelector", "ingress", monitor.namespace)?;
            job["kubernetes_sd_configs"] = json!([discovery]);
            rules.extend(targets.selector.rules("ingress"));
            let parts = ["__meta_kubernetes_ingress_scheme", "__address__", "__meta_kubernetes_ingress_path"];
            rules.extend([
                json!({"source_labels": parts, "regex": "(.+);(.+);(.+)", "target_label": "__param_target", "replacement": "${1}://${2}${3}"}),
                copy("__meta_kubernetes_namespace", "namespace"),
                copy("__meta_kubernetes_ingress_name", "ingress"),
                copy("__address__", "__tmp_ingress_address"),
            ]);
            targets.relabeling_configs
        }
        (None, None) => return Err(invalid("spec.targets", "staticConfig or ingress")),
    };
    rules.extend([copy("__param_target", "instance"), set("__address__", address)]);
    rules.extend(own_rules.iter().map(|rule| json!(rule)));
    job["relabel_configs"] = Value::Array(rules);
    Ok(job)
}
