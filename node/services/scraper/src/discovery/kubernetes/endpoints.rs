//! The targets and meta labels of Endpoints and EndpointSlices, as in Prometheus 3.

use super::groups::Related;
use super::objects::{Body, Endpoint, EndpointSlice, Endpoints, Kind, Meta, Pod, Port, Reference, Service};
use super::roles::Labels;
use scrape_config::LabelSet;
use scrape_config::discovery::TargetGroup;
use std::collections::BTreeMap;

/// The label of a slice that names its service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

pub(super) fn of_endpoints(meta: &Meta, endpoints: &Endpoints, related: &mut Related<'_>) -> TargetGroup {
    let mut labels = Labels::group("endpoints", meta, related);
    add_service(&mut labels, &meta.namespace, &meta.name, related);
    let mut backends = Backends::default();
    for subset in &endpoints.subsets {
        let ready = subset.addresses.iter().map(|address| (address, "true"));
        let addresses = ready.chain(subset.not_ready_addresses.iter().map(|address| (address, "false")));
        for port in &subset.ports {
            for (address, is_ready) in addresses.clone() {
                let (protocol, reference) = (port.protocol.as_deref().unwrap_or_default(), address.target_ref.as_ref());
                let mut target = Labels::target(&address.ip, Some(port.port.unwrap_or_default()));
                target.set("endpoint_port_name", port.name.as_deref().unwrap_or_default());
                target.set("endpoint_port_protocol", protocol);
                target.set("endpoint_ready", is_ready);
                target.set_some("endpoint_node_name", address.node_name.as_deref());
                target.set_some("endpoint_hostname", Some(address.hostname.as_str()).filter(|name| !name.is_empty()));
                add_reference(&mut target, "endpoint", reference);
                add_node(&mut target, address.node_name.as_deref().or(node_of(reference)), related);
                backends.add(target, reference, port.port, Some(protocol), related);
            }
        }
    }
    TargetGroup { targets: backends.finish(), labels: labels.0 }
}

pub(super) fn of_slice(meta: &Meta, slice: &EndpointSlice, related: &mut Related<'_>) -> Option<TargetGroup> {
    let mut labels = Labels::group("endpointslice", meta, related);
    labels.set("endpointslice_address_type", &slice.address_type);
    let service = meta.labels.get(SERVICE_NAME).and_then(|name| add_service(&mut labels, &meta.namespace, name, related));
    // A dual-stack service has slices for both families. Only those of its primary family count, or each pod would be scraped twice.
    let dual_stack = service.filter(|service| matches!(&*service.spec.ip_family_policy, "PreferDualStack" | "RequireDualStack"));
    if dual_stack.and_then(|service| service.spec.ip_families.first()).is_some_and(|primary| *primary != slice.address_type) {
        return None;
    }
    let mut backends = Backends::default();
    for endpoint in slice.endpoints.iter().flatten() {
        let reference = endpoint.target_ref.as_ref();
        for port in slice.ports.iter().flatten() {
            for address in endpoint.addresses.iter().flatten() {
                let mut target = slice_target(address, endpoint, port);
                add_node(&mut target, node_of(reference).or(endpoint.node_name.as_deref()), related);
                backends.add(target, reference, port.port, None, related);
            }
        }
    }
    Some(TargetGroup { targets: backends.finish(), labels: labels.0 })
}

fn slice_target(address: &str, endpoint: &Endpoint, port: &Port) -> Labels {
    let mut target = Labels::target(address, port.port);
    target.set_some("endpointslice_port", port.port.map(|number| number.to_string()).as_deref());
    target.set_some("endpointslice_port_name", port.name.as_deref());
    target.set_some("endpointslice_port_protocol", port.protocol.as_deref());
    target.set_some("endpointslice_port_app_protocol", port.app_protocol.as_deref());
    let conditions = &endpoint.conditions;
    for (name, value) in [("ready", conditions.ready), ("serving", conditions.serving), ("terminating", conditions.terminating)] {
        target.set_some(&format!("endpointslice_endpoint_conditions_{name}"), value.map(|value| value.to_string()).as_deref());
    }
    target.set_some("endpointslice_endpoint_hostname", endpoint.hostname.as_deref());
    target.set_some("endpointslice_endpoint_node_name", endpoint.node_name.as_deref());
    target.set_some("endpointslice_endpoint_zone", endpoint.zone.as_deref());
    for (name, value) in &endpoint.deprecated_topology {
        target.set(&format!("endpointslice_endpoint_topology_{name}"), value);
        target.set(&format!("endpointslice_endpoint_topology_present_{name}"), "true");
    }
    add_reference(&mut target, "endpointslice", endpoint.target_ref.as_ref());
    target
}

fn add_service<'a>(labels: &mut Labels, namespace: &str, name: &str, related: &mut Related<'a>) -> Option<&'a Service> {
    let object = related.get(Kind::Service, namespace, name)?;
    labels.add_object("service", &object.meta);
    if let Body::Service(service) = &object.body { Some(service) } else { None }
}

fn add_reference(target: &mut Labels, prefix: &str, reference: Option<&Reference>) {
    if let Some(reference) = reference {
        target.set(&format!("{prefix}_address_target_kind"), &reference.kind);
        target.set(&format!("{prefix}_address_target_name"), &reference.name);
    }
}

fn node_of(reference: Option<&Reference>) -> Option<&str> {
    reference.filter(|reference| reference.kind == "Node").map(|reference| reference.name.as_str())
}

fn add_node(target: &mut Labels, name: Option<&str>, related: &mut Related<'_>) {
    if let Some(node) = name.and_then(|name| related.get(Kind::Node, "", name)) {
        target.add_object("node", &node.meta);
    }
}

/// The targets of one object, and the pods behind them.
#[derive(Default)]
struct Backends<'a> {
    targets: Vec<LabelSet>,
    /// By namespace and name.
    pods: BTreeMap<(&'a str, &'a str), Backend<'a>>,
}

struct Backend<'a> {
    pod: &'a Pod,
    labels: Labels,
    /// The ports that already have a target.
    ports: Vec<i32>,
}

impl<'a> Backends<'a> {
    /// Adds a target, with the labels of its pod and container. `protocol` replaces that of the container's port.
    fn add(
        &mut self,
        mut target: Labels,
        reference: Option<&Reference>,
        port: Option<i32>,
        protocol: Option<&str>,
        related: &mut Related<'a>,
    ) {
        let reference = reference.filter(|reference| reference.kind == "Pod");
        if let Some(object) = reference.and_then(|reference| related.get(Kind::Pod, &reference.namespace, &reference.name))
            && let Body::Pod(pod) = &object.body
        {
            let backend = self.pods.entry((&object.meta.namespace, &object.meta.name)).or_insert_with(|| {
                let mut labels = Labels::default();
                labels.add_object("pod", &object.meta);
                labels.add_pod(&object.meta, pod, related);
                Backend { pod, labels, ports: Vec::new() }
            });
            backend.ports.extend(port);
            target.0.extend(backend.labels.0.clone());
            // If several containers declare the port, the last one wins.
            for (container, is_init) in pod.containers() {
                if let Some(declared) = container.ports.iter().find(|declared| Some(declared.container_port) == port) {
                    target.add_container(container, is_init, Some(declared));
                    target.set_some("pod_container_port_protocol", protocol);
                }
            }
        }
        self.targets.push(target.0);
    }

    /// Adds a target for each port of the pods that the service does not expose.
    fn finish(mut self) -> Vec<LabelSet> {
        for Backend { pod, labels, ports } in self.pods.values().filter(|backend| !backend.pod.status.pod_ip.is_empty()) {
            for (container, is_init) in pod.containers() {
                for port in container.ports.iter().filter(|port| !ports.contains(&port.container_port)) {
                    let mut target = Labels::target(&pod.status.pod_ip, Some(port.container_port));
                    target.add_container(container, is_init, Some(port));
                    target.0.extend(labels.0.clone());
                    self.targets.push(target.0);
                }
            }
        }
        self.targets
    }
}
