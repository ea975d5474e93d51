"""The Kubernetes objects of a site, with the fields that discovery reads."""

from collections.abc import Iterator

from launcher import Json

from .model import Change, Pod, Site, Workload
from .monitors import KUBELET, PORT_NAME, monitors
from .targets import Ports

KINDS = {kind.lower().removesuffix("s") + "s": kind for kind in ("Node", "Namespace", "Pod", "Service", "Endpoints", "ServiceMonitor")}


def api_version(kind: str) -> str:
    return "monitoring.coreos.com/v1" if kind == "ServiceMonitor" else "v1"


def manifest(kind: str, namespace: str, name: str, labels: Json, **parts: object) -> Json:
    metadata = {"name": name, "uid": f"{kind}-{namespace}-{name}", "creationTimestamp": "2025-01-01T00:00:00Z", "labels": labels}
    return {"apiVersion": api_version(kind), "kind": kind, "metadata": metadata | ({"namespace": namespace} if namespace else {}), **parts}


def port_list(port: int, key: str = "port") -> list[Json]:
    return [{"name": PORT_NAME, key: port, "protocol": "TCP"}]


def workload_labels(workload: Workload) -> Json:
    return {"app.kubernetes.io/name": workload.name} | ({"monitor": workload.monitor} if workload.monitor else {})


def pod_object(pod: Pod, ports: Ports) -> Json:
    container = {"name": pod.workload.name, "image": pod.image, "ports": port_list(ports.pod, "containerPort")}
    ready = {"type": "Ready", "status": str(not pod.has_crashed)}
    status = {"phase": "Running", "podIP": pod.ip, "hostIP": pod.node.ip, "conditions": [ready]}
    spec = {"nodeName": pod.node.name, "containers": [container]}
    result = manifest("Pod", pod.workload.namespace, pod.name, workload_labels(pod.workload), spec=spec, status=status)
    owner = {"apiVersion": "apps/v1", "kind": pod.owner_kind, "name": pod.owner, "uid": pod.owner, "controller": True}
    result["metadata"] |= {"uid": pod.uid, "ownerReferences": [owner]}
    return result


def endpoints_object(site: Site, workload: Workload, ports: Ports) -> Json:
    subset = {"ports": port_list(ports.pod)}
    for pod in site.pods[workload]:
        reference = {"kind": "Pod", "namespace": workload.namespace, "name": pod.name, "uid": pod.uid}
        address = {"ip": pod.ip, "nodeName": pod.node.name, "targetRef": reference}
        subset.setdefault("notReadyAddresses" if pod.has_crashed else "addresses", []).append(address)
    return manifest("Endpoints", workload.namespace, workload.name, workload_labels(workload), subsets=[subset])


def service_object(namespace: str, name: str, labels: Json, port: int) -> Json:
    return manifest("Service", namespace, name, labels, spec={"type": "ClusterIP", "clusterIP": "None", "ports": port_list(port)})


def initial_objects(site: Site, ports: Ports) -> Iterator[Json]:
    for name in site.namespaces:
        yield manifest("Namespace", "", name, {"kubernetes.io/metadata.name": name})
    for node in site.nodes:
        daemons = {"kubeletEndpoint": {"Port": ports.kubelet}}
        status = {"addresses": [{"type": "InternalIP", "address": node.ip}], "daemonEndpoints": daemons}
        yield manifest("Node", "", node.name, {"kubernetes.io/hostname": node.name}, status=status)
    for workload, pods in site.pods.items():
        yield from (pod_object(pod, ports) for pod in pods)
        yield service_object(workload.namespace, workload.name, workload_labels(workload), ports.pod)
        yield endpoints_object(site, workload, ports)
    labels = {"monitor": KUBELET.name}
    addresses = [{"ip": node.ip, "nodeName": node.name, "targetRef": {"kind": "Node", "name": node.name}} for node in site.nodes]
    yield service_object(KUBELET.namespace, KUBELET.name, labels, ports.kubelet)
    subset = {"addresses": addresses, "ports": port_list(ports.kubelet)}
    yield manifest("Endpoints", KUBELET.namespace, KUBELET.name, labels, subsets=[subset])
    for monitor in monitors(site):
        yield manifest("ServiceMonitor", monitor.namespace, monitor.name, {}, spec=monitor.spec(site.settings.interval_s))


def watch_events(site: Site, change: Change, ports: Ports) -> Iterator[tuple[str, Json]]:
    """Yields the type and the object of each event of a change that the site has applied."""
    yield "MODIFIED" if change.new.has_crashed else "ADDED", pod_object(change.new, ports)
    yield "MODIFIED", endpoints_object(site, change.new.workload, ports)
    if not change.new.has_crashed:
        yield "DELETED", pod_object(change.old, ports)
