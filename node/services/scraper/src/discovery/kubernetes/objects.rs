//! The fields of Kubernetes objects that discovery keeps.
//!
//! The types of `k8s-openapi` would hold whole objects, and their deserializers take long to compile.

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ObjectMeta, TypeMeta};
use scrape_config::LabelSet;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::sync::Arc;

/// The resources from which targets and their labels are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Node,
    Pod,
    Service,
    Endpoints,
    EndpointSlice,
    Ingress,
    Namespace,
    ReplicaSet,
    Job,
}

/// What a watch lists.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Resource {
    /// Only the fields for targets are kept.
    Known(Kind),
    /// Objects are kept whole.
    Dynamic(ApiResource),
}

impl Resource {
    pub(super) fn api_resource(&self) -> ApiResource {
        let (group, kind, plural) = match self {
            Self::Dynamic(resource) => return resource.clone(),
            Self::Known(Kind::Node) => ("", "Node", "nodes"),
            Self::Known(Kind::Pod) => ("", "Pod", "pods"),
            Self::Known(Kind::Service) => ("", "Service", "services"),
            Self::Known(Kind::Endpoints) => ("", "Endpoints", "endpoints"),
            Self::Known(Kind::EndpointSlice) => ("discovery.k8s.io", "EndpointSlice", "endpointslices"),
            Self::Known(Kind::Ingress) => ("networking.k8s.io", "Ingress", "ingresses"),
            Self::Known(Kind::Namespace) => ("", "Namespace", "namespaces"),
            Self::Known(Kind::ReplicaSet) => ("apps", "ReplicaSet", "replicasets"),
            Self::Known(Kind::Job) => ("batch", "Job", "jobs"),
        };
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, "v1", kind), plural)
    }
}

/// An object of any resource as the API server sent it. With this one type, the library's watcher is compiled once.
#[derive(Clone, Debug)]
pub(super) struct Raw {
    /// Has only the resource version, which the watcher needs.
    version: ObjectMeta,
    meta: Meta,
    json: Box<RawValue>,
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Header {
            metadata: Meta,
        }
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let Header { metadata: mut meta } = serde_json::from_str(json.get()).map_err(serde::de::Error::custom)?;
        Ok(Self { version: ObjectMeta { resource_version: meta.resource_version.take(), ..ObjectMeta::default() }, meta, json })
    }
}

impl kube::Resource for Raw {
    type DynamicType = ApiResource;
    type Scope = kube::core::DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.kind)
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.group)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.version)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        Cow::Borrowed(&resource.plural)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.version
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.version
    }
}

/// Identifies an object among those of its resource. `namespace` is empty for nodes and namespaces.
pub(super) fn key(namespace: &str, name: &str) -> String {
    [namespace, "/", name].concat()
}

impl Raw {
    pub(super) fn key(&self) -> String {
        key(&self.meta.namespace, &self.meta.name)
    }

    pub(super) fn decode(self, resource: &Resource) -> serde_json::Result<Object> {
        let (json, mut meta) = (self.json.get(), self.meta);
        let body = match resource {
            Resource::Known(Kind::Node) => Body::Node(serde_json::from_str(json)?),
            Resource::Known(Kind::Pod) => Body::Pod(serde_json::from_str(json)?),
            Resource::Known(Kind::Service) => Body::Service(serde_json::from_str(json)?),
            Resource::Known(Kind::Endpoints) => Body::Endpoints(serde_json::from_str(json)?),
            Resource::Known(Kind::EndpointSlice) => Body::EndpointSlice(serde_json::from_str(json)?),
            Resource::Known(Kind::Ingress) => Body::Ingress(serde_json::from_str(json)?),
            Resource::Known(Kind::Namespace) => Body::None,
            Resource::Known(Kind::ReplicaSet | Kind::Job) => {
                meta = Meta { owner_references: meta.owner_references, ..Meta::default() };
                Body::None
            }
            Resource::Dynamic(resource) => {
                let mut whole: DynamicObject = serde_json::from_str(json)?;
                whole.metadata.managed_fields = None;
                // The items of a list may lack the type that events have.
                whole.types = Some(TypeMeta { api_version: resource.api_version.clone(), kind: resource.kind.clone() });
                meta = Meta::default();
                Body::Dynamic(Arc::new(whole))
            }
        };
        Ok(Object { meta, body })
    }
}

/// What is kept of an object. Two versions are equal if they differ only in fields that nothing reads.
#[derive(Debug, PartialEq)]
pub(super) struct Object {
    pub(super) meta: Meta,
    pub(super) body: Body,
}

#[derive(Debug, PartialEq)]
pub(super) enum Body {
    None,
    Node(Node),
    Pod(Pod),
    Service(Service),
    Endpoints(Endpoints),
    EndpointSlice(EndpointSlice),
    Ingress(Ingress),
    Dynamic(Arc<DynamicObject>),
}

/// Declares structs for JSON objects with keys in camel case, all of them optional.
macro_rules! fields {
    ($($name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(super) struct $name {
            $($(#[$attribute])* pub(super) $field: $type),*
        }
    )*};
}

// The API server writes `null` for an empty list where the type is `Option<Vec<_>>`.
fields! {
    Meta {
        name: String,
        namespace: String,
        uid: String,
        resource_version: Option<String>,
        labels: LabelSet,
        annotations: LabelSet,
        owner_references: Vec<Owner>,
    }
    Owner { kind: String, name: String, controller: Option<bool> }
    Condition { #[serde(rename = "type")] kind: String, status: String }
    Reference { kind: String, namespace: String, name: String }
    Port { name: Option<String>, port: Option<i32>, protocol: Option<String>, app_protocol: Option<String> }

    Node { spec: NodeSpec, status: NodeStatus }
    NodeSpec { #[serde(rename = "providerID")] provider_id: String }
    NodeStatus { conditions: Vec<Condition>, addresses: Vec<NodeAddress>, daemon_endpoints: Daemons }
    NodeAddress { #[serde(rename = "type")] kind: String, address: String }
    Daemons { kubelet_endpoint: Daemon }
    Daemon { #[serde(rename = "Port")] port: i32 }

    Pod { spec: PodSpec, status: PodStatus }
    PodSpec { node_name: String, containers: Option<Vec<Container>>, init_containers: Vec<Container> }
    Container { name: String, image: String, ports: Vec<ContainerPort> }
    ContainerPort { name: String, container_port: i32, protocol: String }
    PodStatus {
        phase: String,
        #[serde(rename = "podIP")] pod_ip: String,
        #[serde(rename = "hostIP")] host_ip: String,
        conditions: Vec<Condition>,
        container_statuses: Vec<ContainerStatus>,
        init_container_statuses: Vec<ContainerStatus>,
    }
    ContainerStatus { name: String, #[serde(rename = "containerID")] container_id: String }

    Service { spec: ServiceSpec, status: ServiceStatus }
    ServiceSpec {
        #[serde(rename = "type")] kind: String,
        ports: Vec<Port>,
        #[serde(rename = "clusterIP")] cluster_ip: String,
        external_name: String,
        #[serde(rename = "loadBalancerIP")] load_balancer_ip: String,
        ip_family_policy: String,
        ip_families: Vec<String>,
    }
    ServiceStatus { load_balancer: LoadBalancer }
    LoadBalancer { ingress: Vec<LoadBalancerAddress> }
    LoadBalancerAddress { ip: String }

    Endpoints { subsets: Vec<Subset> }
    Subset { addresses: Vec<EndpointAddress>, not_ready_addresses: Vec<EndpointAddress>, ports: Vec<Port> }
    EndpointAddress { ip: String, hostname: String, node_name: Option<String>, target_ref: Option<Reference> }

    EndpointSlice { address_type: String, endpoints: Option<Vec<Endpoint>>, ports: Option<Vec<Port>> }
    Endpoint {
        addresses: Option<Vec<String>>,
        conditions: EndpointConditions,
        hostname: Option<String>,
        node_name: Option<String>,
        zone: Option<String>,
        target_ref: Option<Reference>,
        deprecated_topology: LabelSet,
    }
    EndpointConditions { ready: Option<bool>, serving: Option<bool>, terminating: Option<bool> }

    Ingress { spec: IngressSpec }
    IngressSpec { ingress_class_name: Option<String>, tls: Vec<IngressTls>, rules: Vec<IngressRule> }
    IngressTls { hosts: Vec<String> }
    IngressRule { host: String, http: Option<IngressPaths> }
    IngressPaths { paths: Option<Vec<IngressPath>> }
    IngressPath { path: String }
}

impl Meta {
    pub(super) fn controller(&self) -> Option<&Owner> {
        self.owner_references.iter().find(|owner| owner.controller == Some(true))
    }
}

impl Pod {
    /// Returns each container, and whether it is an init container.
    pub(super) fn containers(&self) -> impl Iterator<Item = (&Container, bool)> {
        let regular = self.spec.containers.iter().flatten().map(|container| (container, false));
        regular.chain(self.spec.init_containers.iter().map(|container| (container, true)))
    }
}
