//! The targets of each role, for the objects in `cluster.json`.

use super::{addresses, pod};
use crate::discovery::kubernetes::groups::Builder;
use crate::discovery::kubernetes::objects::{Kind, Object, Raw, Resource};
use crate::discovery::kubernetes::watch::Snapshot;
use scrape_config::LabelSet;
use scrape_config::discovery::Attach;
use scrape_config::discovery::{Role, TargetGroup};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const ALL: Attach = Attach { node: true, namespace: true, deployment: true, job: true, cronjob: true };
const NAMESPACE: &str =
    "namespace_label_team=a namespace_labelpresent_team=true namespace_annotation_owner=b namespace_annotationpresent_owner=true";
const NODE: &str = "node_name=n1 node_label_kubernetes_io_os=linux node_labelpresent_kubernetes_io_os=true node_annotation_gr__e=9 \
    node_annotationpresent_gr__e=true";
const POD: &str = "pod_name=a-web pod_uid=u1 pod_label_app=web pod_labelpresent_app=true pod_annotation_prometheus_io_port=80 \
    pod_annotationpresent_prometheus_io_port=true pod_ip=10.0.0.1 pod_host_ip=10.1.0.1 pod_node_name=n1 pod_phase=Running pod_ready=true \
    pod_controller_kind=ReplicaSet pod_controller_name=web-1";
const MAIN: &str = "pod_container_name=main pod_container_image=web:1 pod_container_init=false";
const HTTP_PORT: &str = "pod_container_port_name=http pod_container_port_number=80";
const DNS_PORT: &str = "__address__=10.0.0.1:53 pod_container_port_name= pod_container_port_number=53 pod_container_port_protocol=UDP";
const SERVICE: &str = "namespace=shop service_name=web service_label_tier=1 service_labelpresent_tier=true service_annotation_note=2 \
    service_annotationpresent_note=true";

/// Reads `NAME=VALUE` pairs. Names are without `__meta_kubernetes_`.
fn labels(parts: &[&str]) -> LabelSet {
    let name = |name: &str| if matches!(name, "__address__" | "instance") { name.to_owned() } else { format!("__meta_kubernetes_{name}") };
    let pairs = parts.iter().flat_map(|part| part.split_whitespace()).map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(short, value)| (name(short), value.to_owned())).collect()
}

fn decode(kind: Kind, object: &Value) -> (String, Arc<Object>) {
    let raw: Raw = serde_json::from_str(&object.to_string()).unwrap();
    (raw.key(), Arc::new(raw.decode(&Resource::Known(kind)).unwrap()))
}

fn snapshots(builder: &Builder) -> Vec<Snapshot> {
    let cluster: BTreeMap<String, Vec<Value>> = serde_json::from_str(include_str!("cluster.json")).unwrap();
    let snapshot = |kind: &Kind| Arc::new(cluster[&format!("{kind:?}")].iter().map(|object| decode(*kind, object)).collect());
    builder.kinds.iter().map(snapshot).collect()
}

fn groups(role: Role, attach: Attach) -> Vec<Arc<TargetGroup>> {
    let mut builder = Builder::new(role, attach);
    builder.update(&snapshots(&builder))
}

/// Returns each target with the labels of its group.
fn targets(role: Role, attach: Attach) -> Vec<LabelSet> {
    let merge = |group: &TargetGroup, target: &LabelSet| group.labels.clone().into_iter().chain(target.clone()).collect();
    groups(role, attach).iter().flat_map(|group| group.targets.iter().map(|target| merge(group, target))).collect()
}

#[test]
fn a_node_is_reached_at_its_preferred_address() {
    let own = "__address__=[fd00::1]:10250 instance=n1 node_provider_id=aws:///i-1 node_address_Hostname=n1.local \
        node_address_InternalIP=fd00::1 node_condition_ready=true node_condition_diskpressure=false node_condition_memorypressure=unknown";
    assert_eq!(targets(Role::Node, ALL), [labels(&[NODE, own])]);
}

#[test]
fn a_pod_has_a_target_for_each_port_and_each_container_without_one() {
    let found = targets(Role::Pod, Attach::default());
    let setup =
        "__address__=10.0.0.1 pod_container_name=setup pod_container_image=setup:1 pod_container_init=true pod_container_id=cri://2";
    let wanted = [
        labels(&["namespace=shop __address__=10.0.0.1:80 pod_container_id=cri://1 pod_container_port_protocol=TCP", POD, MAIN, HTTP_PORT]),
        labels(&["namespace=shop pod_container_id=cri://1", POD, MAIN, DNS_PORT]),
        labels(&["namespace=shop", POD, setup]),
    ];
    assert_eq!(found[..3], wanted);
    assert_eq!(addresses(&groups(Role::Pod, Attach::default()))[3..], ["fd00::2", "10.0.0.3"]);
    assert_eq!(found[3]["__meta_kubernetes_pod_ready"], "unknown");
}

#[test]
fn attached_metadata_adds_labels_and_drops_pods_on_unknown_nodes() {
    let (plain, attached) = (groups(Role::Pod, Attach::default()), groups(Role::Pod, ALL));
    assert_eq!(attached.len(), 2);
    for (index, owners) in ["pod_deployment_name=web", "pod_job_name=sum-1 pod_cronjob_name=sum"].into_iter().enumerate() {
        let wanted: LabelSet = plain[index].labels.clone().into_iter().chain(labels(&[NODE, NAMESPACE, owners])).collect();
        assert_eq!(attached[index].labels, wanted);
    }
}

#[test]
fn a_service_has_a_target_for_each_port() {
    let web = "__address__=web.shop.svc:8080 service_port_name=http service_port_number=8080 service_port_protocol=TCP \
        service_type=LoadBalancer service_cluster_ip=10.2.0.1 service_loadbalancer_ip=10.3.0.1,10.3.0.2";
    let alias = "__address__=x-alias.shop.svc:5432 namespace=shop service_name=x-alias service_port_name= service_port_number=5432 \
        service_port_protocol=TCP service_type=ExternalName service_external_name=db.example";
    assert_eq!(targets(Role::Service, ALL), [labels(&[SERVICE, NAMESPACE, web]), labels(&[NAMESPACE, alias])]);
}

#[test]
fn endpoints_have_the_labels_of_their_service_and_pods_and_the_other_ports_of_those() {
    let own =
        "endpoints_name=web endpoints_label_e=1 endpoints_labelpresent_e=true endpoints_annotation_f=2 endpoints_annotationpresent_f=true";
    let port = "endpoint_port_name=web endpoint_port_protocol=SCTP";
    let ready = "__address__=10.0.0.1:80 endpoint_ready=true endpoint_hostname=w endpoint_node_name=n1 endpoint_address_target_kind=Pod \
        endpoint_address_target_name=a-web pod_container_port_protocol=SCTP";
    let node = "__address__=10.1.0.1:80 endpoint_ready=false endpoint_address_target_kind=Node endpoint_address_target_name=n1";
    let wanted = [
        labels(&[own, SERVICE, port, ready, NODE, POD, MAIN, HTTP_PORT]),
        labels(&[own, SERVICE, port, node, NODE]),
        labels(&[own, SERVICE, POD, MAIN, DNS_PORT]),
    ];
    assert_eq!(targets(Role::Endpoints, Attach { node: true, ..Attach::default() }), wanted);
}

#[test]
fn slices_of_a_dual_stack_service_count_only_for_its_primary_family() {
    let own = "endpointslice_name=web-4 endpointslice_address_type=IPv4 endpointslice_label_kubernetes_io_service_name=web \
        endpointslice_labelpresent_kubernetes_io_service_name=true endpointslice_annotation_f=2 endpointslice_annotationpresent_f=true";
    let endpoint = "__address__=10.0.0.1:80 endpointslice_port=80 endpointslice_port_name=web endpointslice_port_protocol=SCTP \
        endpointslice_port_app_protocol=http endpointslice_endpoint_conditions_ready=true endpointslice_endpoint_conditions_serving=true \
        endpointslice_endpoint_conditions_terminating=false endpointslice_endpoint_hostname=w endpointslice_endpoint_node_name=n1 \
        endpointslice_endpoint_zone=z endpointslice_endpoint_topology_kubernetes_io_hostname=n1 \
        endpointslice_endpoint_topology_present_kubernetes_io_hostname=true endpointslice_address_target_kind=Pod \
        endpointslice_address_target_name=a-web pod_container_port_protocol=TCP";
    let wanted = [
        labels(&[own, SERVICE, endpoint, NODE, POD, MAIN, HTTP_PORT]),
        labels(&[own, SERVICE, POD, MAIN, DNS_PORT]),
        labels(&["__address__=10.0.0.8 namespace=shop endpointslice_name=x-any-port endpointslice_address_type=IPv4"]),
    ];
    assert_eq!(targets(Role::EndpointSlice, Attach { node: true, ..Attach::default() }), wanted);
}

#[test]
fn an_ingress_has_a_target_for_each_path() {
    let own = "namespace=shop ingress_name=front ingress_class_name=nginx ingress_label_g=1 ingress_labelpresent_g=true \
        ingress_annotation_h=2 ingress_annotationpresent_h=true";
    let wanted = [("https", "a.example", "/api"), ("https", "a.example", "/"), ("http", "a.b.example", "/"), ("https", "exact.test", "/")];
    let target = |(scheme, host, path)| format!("__address__={host} ingress_host={host} ingress_scheme={scheme} ingress_path={path}");
    assert_eq!(targets(Role::Ingress, ALL), wanted.map(|wanted| labels(&[own, NAMESPACE, &target(wanted)])));
}

#[test]
fn a_change_rebuilds_only_the_groups_that_depend_on_it() {
    let mut builder = Builder::new(Role::Pod, Attach { node: true, ..Attach::default() });
    let mut pods: BTreeMap<_, _> = (0..10_000).map(|n| decode(Kind::Pod, &pod("a", &format!("p{n}"), "10.0.0.1"))).collect();
    let mut nodes: BTreeMap<_, _> = [decode(Kind::Node, &json!({"metadata": {"name": "n1"}}))].into();
    let mut previous = builder.update(&[Arc::new(pods.clone()), Arc::new(nodes.clone())]);
    let mut new_groups_after = |kind, object: Value| {
        if kind == Kind::Pod { &mut pods } else { &mut nodes }.extend([decode(kind, &object)]);
        let groups = builder.update(&[Arc::new(pods.clone()), Arc::new(nodes.clone())]);
        let kept: std::collections::HashSet<_> = previous.iter().map(Arc::as_ptr).collect();
        let new = groups.iter().filter(|group| !kept.contains(&Arc::as_ptr(group))).count();
        previous = groups;
        new
    };
    assert_eq!(new_groups_after(Kind::Pod, pod("a", "p7", "10.0.0.2")), 1);
    let mut moved = pod("a", "p8", "10.0.0.3");
    moved["spec"]["nodeName"] = "n2".into();
    assert_eq!(new_groups_after(Kind::Pod, moved), 0);
    assert_eq!(new_groups_after(Kind::Node, json!({"metadata": {"name": "n2"}})), 1);
    assert_eq!(new_groups_after(Kind::Node, json!({"metadata": {"name": "n2"}, "spec": {"providerID": "x"}})), 0);
    assert_eq!(new_groups_after(Kind::Node, json!({"metadata": {"name": "n1", "labels": {"a": "b"}}})), 9_999);
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
#[expect(clippy::disallowed_methods, reason = "the variable names test data")]
fn each_role_has_all_labels_that_prometheus_documents() {
    let folder = std::env::var("FLOTILLA_CONFORMANCE").expect("FLOTILLA_CONFORMANCE names the folder of conformance data");
    let text = std::fs::read_to_string(format!("{folder}/scrape-configs/kubernetes-meta-labels.json")).unwrap();
    let documented: BTreeMap<String, Vec<String>> = serde_json::from_str(&text).unwrap();
    assert_eq!(documented.len(), 6);
    for (role, names) in documented {
        let found = targets(serde_json::from_value(role.as_str().into()).unwrap(), ALL);
        for name in names {
            let matches = |label: &String| name.split_once('<').map_or(*label == name, |(prefix, _)| label.starts_with(prefix));
            assert!(found.iter().flat_map(LabelSet::keys).any(matches), "{role}: {name}");
        }
    }
}
