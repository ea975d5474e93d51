//! The targets and meta labels of nodes, pods, services and ingresses, as in Prometheus 3.

use super::endpoints;
use super::groups::Related;
use super::objects::{Body, Container, ContainerPort, Ingress, Kind, Meta, Node, Object, Pod, Service};
use scrape_config::LabelSet;
use scrape_config::discovery::TargetGroup;

/// The types of a node's address, the preferred one first.
const NODE_ADDRESS_TYPES: [&str; 6] = ["InternalIP", "InternalDNS", "ExternalIP", "ExternalDNS", "LegacyHostIP", "Hostname"];

/// The labels of a target or a group.
#[derive(Clone, Default)]
pub(super) struct Labels(pub(super) LabelSet);

impl Labels {
    pub(super) fn target(host: &str, port: Option<i32>) -> Self {
        let address = match port {
            Some(port) if host.contains(':') => format!("[{host}]:{port}"),
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        Self([("__address__".to_owned(), address)].into())
    }

    /// The labels that the targets of a namespaced object share.
    pub(super) fn group(role: &str, meta: &Meta, related: &mut Related<'_>) -> Self {
        let mut labels = Self::default();
        labels.set("namespace", &meta.namespace);
        labels.add_object(role, meta);
        if let Some(namespace) = related.get(Kind::Namespace, "", &meta.namespace) {
            labels.add_metadata("namespace", &namespace.meta);
        }
        labels
    }

    /// Sets `__meta_kubernetes_NAME`, with `_` for each character that is not a letter or a digit.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        const PREFIX: &str = "__meta_kubernetes_";
        let mut full = String::with_capacity(PREFIX.len() + name.len());
        full.push_str(PREFIX);
        full.extend(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
        self.0.insert(full, value.to_owned());
    }

    pub(super) fn set_some(&mut self, name: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.set(name, value);
        }
    }

    pub(super) fn add_object(&mut self, role: &str, meta: &Meta) {
        self.set(&format!("{role}_name"), &meta.name);
        self.add_metadata(role, meta);
    }

    fn add_metadata(&mut self, role: &str, meta: &Meta) {
        for (kind, pairs) in [("label", &meta.labels), ("annotation", &meta.annotations)] {
            for (name, value) in pairs {
                self.set(&format!("{role}_{kind}_{name}"), value);
                self.set(&format!("{role}_{kind}present_{name}"), "true");
            }
        }
    }

    /// Adds the labels that describe a pod, apart from its name, labels and annotations.
    pub(super) fn add_pod(&mut self, meta: &Meta, pod: &Pod, related: &mut Related<'_>) {
        let ready = pod.status.conditions.iter().find(|condition| condition.kind == "Ready");
        self.set("pod_ready", &ready.map_or("unknown", |condition| &condition.status).to_lowercase());
        self.set("pod_ip", &pod.status.pod_ip);
        self.set("pod_phase", &pod.status.phase);
        self.set("pod_node_name", &pod.spec.node_name);
        self.set("pod_host_ip", &pod.status.host_ip);
        self.set("pod_uid", &meta.uid);
        let Some(controller) = meta.controller() else { return };
        self.set("pod_controller_kind", &controller.kind);
        self.set("pod_controller_name", &controller.name);
        let (kind, owner_kind, label) = match controller.kind.as_str() {
            "ReplicaSet" => (Kind::ReplicaSet, "Deployment", "pod_deployment_name"),
            "Job" => (Kind::Job, "CronJob", "pod_cronjob_name"),
            _ => return,
        };
        if kind == Kind::Job && related.attach.job {
            self.set("pod_job_name", &controller.name);
        }
        let owner = related.get(kind, &meta.namespace, &controller.name).and_then(|object| object.meta.controller());
        self.set_some(label, owner.filter(|owner| owner.kind == owner_kind).map(|owner| owner.name.as_str()));
    }

    pub(super) fn add_container(&mut self, container: &Container, is_init: bool, port: Option<&ContainerPort>) {
        self.set("pod_container_name", &container.name);
        self.set("pod_container_image", &container.image);
        self.set("pod_container_init", &is_init.to_string());
        if let Some(port) = port {
            self.set("pod_container_port_name", &port.name);
            self.set("pod_container_port_number", &port.container_port.to_string());
            self.set("pod_container_port_protocol", &port.protocol);
        }
    }
}

/// Returns the group of an object. It may have no targets.
pub(super) fn group(object: &Object, related: &mut Related<'_>) -> TargetGroup {
    let meta = &object.meta;
    let group = match &object.body {
        Body::Node(node) => of_node(meta, node),
        Body::Pod(pod) => of_pod(meta, pod, related),
        Body::Service(service) => Some(of_service(meta, service, related)),
        Body::Endpoints(body) => Some(endpoints::of_endpoints(meta, body, related)),
        Body::EndpointSlice(slice) => endpoints::of_slice(meta, slice, related),
        Body::Ingress(ingress) => Some(of_ingress(meta, ingress, related)),
        Body::None | Body::Dynamic(_) => None,
    };
    group.filter(|group| !group.targets.is_empty()).unwrap_or_default()
}

fn of_node(meta: &Meta, node: &Node) -> Option<TargetGroup> {
    let addresses = &node.status.addresses;
    let preferred = NODE_ADDRESS_TYPES.iter().find_map(|kind| addresses.iter().find(|address| address.kind == *kind))?;
    let mut target = Labels::target(&preferred.address, Some(node.status.daemon_endpoints.kubelet_endpoint.port));
    target.0.insert("instance".to_owned(), meta.name.clone());
    // The first address of each type wins.
    for address in addresses.iter().rev() {
        target.set(&format!("node_address_{}", address.kind), &address.address);
    }
    let mut labels = Labels::default();
    labels.add_object("node", meta);
    labels.set("node_provider_id", &node.spec.provider_id);
    for condition in &node.status.conditions {
        labels.set(&format!("node_condition_{}", condition.kind.to_lowercase()), &condition.status.to_lowercase());
    }
    Some(TargetGroup { targets: vec![target.0], labels: labels.0 })
}

fn of_pod(meta: &Meta, pod: &Pod, related: &mut Related<'_>) -> Option<TargetGroup> {
    if pod.status.pod_ip.is_empty() {
        return None;
    }
    let mut labels = Labels::group("pod", meta, related);
    labels.add_pod(meta, pod, related);
    if related.attach.node {
        // A selector for nodes thereby also selects their pods.
        labels.add_object("node", &related.get(Kind::Node, "", &pod.spec.node_name)?.meta);
    }
    let mut targets = Vec::new();
    for (container, is_init) in pod.containers() {
        let statuses = if is_init { &pod.status.init_container_statuses } else { &pod.status.container_statuses };
        let id = statuses.iter().find(|status| status.name == container.name).map_or("", |status| &status.container_id);
        // A container without ports has one target, to which relabeling can add a port.
        for port in container.ports.iter().map(Some).chain(container.ports.is_empty().then_some(None)) {
            let mut target = Labels::target(&pod.status.pod_ip, port.map(|port| port.container_port));
            target.add_container(container, is_init, port);
            target.set("pod_container_id", id);
            targets.push(target.0);
        }
    }
    Some(TargetGroup { targets, labels: labels.0 })
}

fn of_service(meta: &Meta, service: &Service, related: &mut Related<'_>) -> TargetGroup {
    let spec = &service.spec;
    let balancers: Vec<_> = service.status.load_balancer.ingress.iter().map(|address| &*address.ip).filter(|ip| !ip.is_empty()).collect();
    let balancers = if balancers.is_empty() { spec.load_balancer_ip.clone() } else { balancers.join(",") };
    let targets = spec.ports.iter().map(|port| {
        let number = port.port.unwrap_or_default();
        let mut target = Labels::target(&format!("{}.{}.svc", meta.name, meta.namespace), Some(number));
        target.set("service_port_name", port.name.as_deref().unwrap_or_default());
        target.set("service_port_number", &number.to_string());
        target.set("service_port_protocol", port.protocol.as_deref().unwrap_or_default());
        target.set("service_type", &spec.kind);
        if spec.kind == "ExternalName" {
            target.set("service_external_name", &spec.external_name);
        } else {
            target.set("service_cluster_ip", &spec.cluster_ip);
        }
        if spec.kind == "LoadBalancer" {
            target.set("service_loadbalancer_ip", &balancers);
        }
        target.0
    });
    TargetGroup { targets: targets.collect(), labels: Labels::group("service", meta, related).0 }
}

fn of_ingress(meta: &Meta, ingress: &Ingress, related: &mut Related<'_>) -> TargetGroup {
    let mut labels = Labels::group("ingress", meta, related);
    labels.set_some("ingress_class_name", ingress.spec.ingress_class_name.as_deref());
    let mut targets = Vec::new();
    for rule in &ingress.spec.rules {
        let is_tls = ingress.spec.tls.iter().flat_map(|tls| &tls.hosts).any(|pattern| matches_host(pattern, &rule.host));
        let paths = rule.http.iter().flat_map(|http| http.paths.iter().flatten()).map(|path| path.path.as_str());
        for path in paths.chain(rule.http.is_none().then_some("")) {
            let mut target = Labels::target(&rule.host, None);
            target.set("ingress_scheme", if is_tls { "https" } else { "http" });
            target.set("ingress_host", &rule.host);
            target.set("ingress_path", if path.is_empty() { "/" } else { path });
            targets.push(target.0);
        }
    }
    TargetGroup { targets, labels: labels.0 }
}

/// A leading `*` stands for exactly one part of the name.
fn matches_host(pattern: &str, host: &str) -> bool {
    let mut parts = pattern.split('.');
    pattern == host || parts.next() == Some("*") && parts.eq(host.split('.').skip(1))
}
