"""Kubernetes discovery against a real API server, beside Prometheus 2.34. Only targets at 127.0.0.2 are scraped."""

import contextlib
import http.client
import json
import re
import socket
import threading
import time
import unittest
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import yaml
from control_plane import ADDRESS, ControlPlane
from harness import TOOLS, Cluster, Process, free_address, query, request, wait_for
from namespaces import SUBNET
from test_chart import render
from test_chart_scrape import files

Json = dict[str, Any]
Labels = dict[str, str]

META = "__meta_kubernetes_"
POD_IP = "127.0.0.2"
# The labels that Prometheus has added since 2.34, by role.
NEWER = {
    "node": "node_provider_id|node_condition_.+",
    "pod": "pod_container_id|pod_container_image",
    "service": "service_port_number|service_loadbalancer_ip",
    "endpoints": "endpoints_annotation.+|pod_container_image|pod_container_init",
    "ingress": "",
}
# The usual rules for `prometheus.io` annotations, and one that keeps only the test's exporter.
ANNOTATION_RULES = [
    {"action": "keep", "source_labels": [f"{META}pod_annotation_prometheus_io_scrape"], "regex": "true"},
    {"source_labels": [f"{META}pod_annotation_prometheus_io_path"], "regex": "(.+)", "target_label": "__metrics_path__"},
    {
        "source_labels": ["__address__", f"{META}pod_annotation_prometheus_io_port"],
        "regex": r"([^:]+)(?::\d+)?;(\d+)",
        "replacement": "$1:$2",
        "target_label": "__address__",
    },
    {"action": "labelmap", "regex": f"{META}pod_label_(.+)"},
    {"source_labels": [f"{META}pod_name"], "target_label": "pod"},
    {"action": "keep", "source_labels": ["__address__"], "regex": rf"{re.escape(POD_IP)}:\d+"},
]

plane: ControlPlane
exporter: ThreadingHTTPServer


class QuietHandler(BaseHTTPRequestHandler):
    def log_message(self, *_: Any) -> None:
        pass


class Exporter(QuietHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path == "/custom" else 404)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(b"answer 42\n")


class Relay(ThreadingHTTPServer):
    """Forwards requests to the API server, and can keep its clients waiting, so that they miss changes."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), RelayHandler)
        self.watches: list[socket.socket] = []
        self.is_open = threading.Event()
        self.is_open.set()
        self.expirations = 0

    def interrupt(self) -> None:
        """Ends the watches without an error. Further requests wait for `is_open`."""
        self.is_open.clear()
        while self.watches:
            with contextlib.suppress(OSError):
                self.watches.pop().shutdown(socket.SHUT_RDWR)


class RelayHandler(QuietHandler):
    server: Relay

    def do_GET(self) -> None:
        self.server.is_open.wait(600)
        upstream = http.client.HTTPSConnection(ADDRESS, context=plane.context, timeout=300)
        with contextlib.closing(upstream), contextlib.suppress(OSError, http.client.HTTPException):
            upstream.request("GET", self.path, headers={"Authorization": self.headers["Authorization"], "Accept": "application/json"})
            response = upstream.getresponse()
            self.send_response(response.status)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            if "watch=true" in self.path:
                self.server.watches.append(self.connection)
            for line in response:
                self.server.expirations += b'"code":410' in line
                self.wfile.write(line)


def serve(server: ThreadingHTTPServer) -> None:
    threading.Thread(target=server.serve_forever, daemon=True).start()
    unittest.addModuleCleanup(server.server_close)
    unittest.addModuleCleanup(server.shutdown)


def setUpModule() -> None:
    global plane, exporter
    plane = unittest.enterModuleContext(ControlPlane())
    exporter = ThreadingHTTPServer((POD_IP, 0), Exporter)
    serve(exporter)


def add_namespace(name: str) -> None:
    plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": {"team": "a"}}})
    wait_for("the default service account", lambda: plane.get(name, "serviceaccounts/default"))


def add_pod(namespace: str, metadata: Json, ip: str, containers: list[Json]) -> None:
    pods = f"/api/v1/namespaces/{namespace}/pods"
    plane.call("POST", pods, {"metadata": metadata, "spec": {"nodeName": "a1", "containers": containers}})
    status = {"phase": "Running", "podIP": ip, "hostIP": ADDRESS, "conditions": [{"type": "Ready", "status": "True"}]}
    plane.call("PATCH", f"{pods}/{metadata['name']}/status", {"status": status})


def add_exporter(namespace: str, name: str, scrape: str = "true") -> None:
    settings = {"scrape": scrape, "port": str(exporter.server_port), "path": "/custom"}
    annotations = {f"prometheus.io/{key}": value for key, value in settings.items()}
    add_pod(namespace, {"name": name, "labels": {"app": "demo"}, "annotations": annotations}, POD_IP, [{"name": "main", "image": "demo"}])


def delete_pod(namespace: str, name: str) -> None:
    plane.call("DELETE", f"/api/v1/namespaces/{namespace}/pods/{name}?gracePeriodSeconds=0")


def add_shop() -> None:
    """Creates objects of all roles in the namespace `shop`."""
    add_namespace("shop")
    metadata = {"name": "web", "labels": {"app.kubernetes.io/name": "web"}, "annotations": {"example.com/note": "größe 1"}}
    ports = [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]
    services = "/api/v1/namespaces/shop/services"
    service = plane.call("POST", services, {"metadata": metadata, "spec": {"type": "LoadBalancer", "ports": ports}})
    plane.call("POST", services, {"metadata": {"name": "alias"}, "spec": {"type": "ExternalName", "externalName": "db", "ports": ports}})
    owner = {"apiVersion": "v1", "kind": "Service", "name": "web", "uid": service["metadata"]["uid"], "controller": True}
    main = {"name": "main", "image": "web:1", "ports": [{"name": "http", "containerPort": 8080}, {"containerPort": 9090}]}
    ip, other = f"{SUBNET}.50", f"{SUBNET}.51"
    add_pod("shop", metadata | {"ownerReferences": [owner]}, ip, [main, {"name": "side", "image": "side:1"}])
    reference, port = {"kind": "Pod", "namespace": "shop", "name": "web"}, {"name": "http", "port": 8080}
    ready = {"ip": ip, "hostname": "w", "nodeName": "a1", "targetRef": reference}
    subset = {"addresses": [ready], "notReadyAddresses": [{"ip": other}], "ports": [port]}
    plane.call("POST", "/api/v1/namespaces/shop/endpoints", {"metadata": metadata, "subsets": [subset]})
    slices = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
    endpoint = {"addresses": [ip], "conditions": {"ready": True}, "nodeName": "a1", "zone": "a", "targetRef": reference}
    of_service = {"name": "web-1", "labels": {"kubernetes.io/service-name": "web"}}
    plane.call("POST", slices, {"metadata": of_service, "addressType": "IPv4", "endpoints": [endpoint], "ports": [port]})
    plane.call("POST", slices, {"metadata": {"name": "empty"}, "addressType": "IPv4"})
    path = {"path": "/api", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}}
    rules = [{"host": "a.shop.test", "http": {"paths": [path]}}, {"host": "other.test"}]
    spec = {"ingressClassName": "nginx", "tls": [{"hosts": ["*.shop.test"]}], "rules": rules}
    plane.call("POST", "/apis/networking.k8s.io/v1/namespaces/shop/ingresses", {"metadata": metadata, "spec": spec})


def job(name: str, discovery: Json, rules: list[Json] | None = None) -> Json:
    """Without `rules`, the job drops all its targets."""
    api = {} if "api_server" in discovery else {"kubeconfig_file": str(plane.kubeconfig)}
    drop = [{"action": "drop", "source_labels": ["__address__"], "regex": ".*"}]
    return {"job_name": name, "scrape_interval": "1s", "kubernetes_sd_configs": [discovery | api], "relabel_configs": rules or drop}


def get(url: str, path: str, **parameters: object) -> Json:
    status, body = request(f"{url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
    if status != 200:
        raise OSError(f"{path}: {status} {body}")
    return json.loads(body)["data"]


def dropped(url: str, name: str) -> list[Labels]:
    """Returns the labels that discovery has given the dropped targets of a job, by address and without the prefix of meta labels."""
    found = [target["discoveredLabels"] for target in get(url, "targets")["droppedTargets"] if target["discoveredLabels"]["job"] == name]
    wanted = (META, "__address__", "instance")
    targets = [{key.removeprefix(META): value for key, value in labels.items() if value and key.startswith(wanted)} for labels in found]
    return sorted(targets, key=lambda labels: (labels["__address__"], labels.get("instance", ""), labels.get("pod_container_name", "")))


class Case(unittest.TestCase):
    maxDiff = None

    def configure(self, name: str, jobs: list[Json]) -> str:
        path = plane.folder / f"{self.id()}-{name}.yml"
        path.write_text(json.dumps({"scrape_configs": jobs}))
        return str(path)

    def start_flotilla(self, jobs: list[Json]) -> str:
        return self.enterContext(Cluster(flags=[f"--scrape.config-file={self.configure('flotilla', jobs)}"])).urls[0]

    def start_prometheus(self, jobs: list[Json]) -> str:
        address, data = free_address(), plane.folder / f"prometheus-{time.time_ns()}"
        flags = [f"--config.file={self.configure('prometheus', jobs)}", f"--web.listen-address={address}", f"--storage.tsdb.path={data}"]
        self.enterContext(Process([f"{TOOLS}-prometheus/bin/prometheus", *flags], data.with_suffix(".log"), env={}))
        return f"http://{address}"


class Roles(Case):
    @classmethod
    def setUpClass(cls) -> None:
        add_shop()

    def test_targets_are_those_of_prometheus(self) -> None:
        jobs = [job(role, {"role": role, "namespaces": {"names": ["shop"]}}) for role in NEWER]
        ours, theirs = self.start_flotilla(jobs), self.start_prometheus(jobs)
        for role, count in {"node": 5, "pod": 3, "service": 4, "endpoints": 3, "ingress": 2}.items():
            with self.subTest(role):
                found = wait_for(role, lambda role=role: dropped(ours, role))
                # Prometheus also publishes incomplete lists.
                wait_for(role, lambda role=role, count=count: len(dropped(theirs, role)) == count)
                older = [{name: value for name, value in labels.items() if not re.fullmatch(NEWER[role], name)} for labels in found]
                self.assertEqual(older, dropped(theirs, role))

    def test_slices_and_attached_metadata(self) -> None:
        """Prometheus 2.34 has no `attach_metadata`, and needs a version of EndpointSlices that the API server no longer has."""
        discovery = {"role": "endpointslice", "namespaces": {"names": ["shop"]}, "attach_metadata": {"node": True, "namespace": True}}
        url = self.start_flotilla([job("slices", discovery)])
        exposed, other = wait_for("the targets", lambda: dropped(url, "slices"))
        shared = {"endpointslice_name": "web-1", "service_name": "web", "pod_name": "web", "namespace_label_team": "a"}
        own = {
            "__address__": f"{SUBNET}.50:8080",
            "endpointslice_port_name": "http",
            "endpointslice_endpoint_conditions_ready": "true",
            "endpointslice_endpoint_zone": "a",
            "node_label_topology_kubernetes_io_zone": "a",
            "pod_container_image": "web:1",
        }
        self.assertEqual(exposed, exposed | shared | own)
        self.assertEqual(other, other | shared | {"__address__": f"{SUBNET}.50:9090"})

    def test_selectors_and_the_settings_of_api_server(self) -> None:
        selectors = [{"role": "node", "label": "topology.kubernetes.io/zone in (a,c)", "field": "metadata.name!=a2"}]
        settings = {"authorization": {"credentials": plane.token}, "tls_config": {"ca_file": str(plane.folder / "ca.crt")}}
        url = self.start_flotilla([job("some", {"role": "node", "selectors": selectors, "api_server": f"https://{ADDRESS}"} | settings)])
        self.assertEqual([labels["instance"] for labels in wait_for("the targets", lambda: dropped(url, "some"))], ["a1", "c1"])


class Gateway(QuietHandler):
    """Answers as a Pushgateway does, and at /probe as a blackbox exporter that shows its parameters."""

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        parameters = ",".join(f'{name}="{value}"' for name, value in urllib.parse.parse_qsl(url.query))
        pushed = 'pushed{job="a",instance=""} 1\npushed{job="b",instance="c",namespace="d"} 2\n'
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write((f"probe_success{{{parameters}}} 1\n" if url.path == "/probe" else pushed).encode())


class ChartJobs(Case):
    """The community chart has two jobs for services with the annotation `probe`. The chart's reference names their substitutes."""

    def series(self, url: str) -> list[Labels]:
        wait_for("all series", lambda: len(get(url, "query", query="pushed or probe_success")["result"]) >= 3)
        found = get(url, "query", query="pushed or probe_success")["result"]
        return sorted((series["metric"] | {"value": series["value"][1]} for series in found), key=lambda labels: labels["job"])

    def test_pushed_and_probed_series_are_those_of_jobs_for_the_annotation_probe(self) -> None:
        gateway = ThreadingHTTPServer((POD_IP, 0), Gateway)
        serve(gateway)
        add_namespace("probed")
        settings = {"scrape": "true", "honor_labels": "true", "port": str(gateway.server_port)}
        annotations = {f"prometheus.io/{key}": value for key, value in settings.items()}
        add_pod("probed", {"name": "gateway", "annotations": annotations}, POD_IP, [{"name": "main", "image": "demo"}])
        for name, probe in {"gateway": "pushgateway", "site": "true"}.items():
            metadata = {"name": name, "annotations": {"prometheus.io/probe": probe}}
            plane.call("POST", "/api/v1/namespaces/probed/services", {"metadata": metadata, "spec": {"ports": [{"port": 80}]}})
        scope = {"namespaces": {"names": ["probed"]}}

        def service_job(name: str, probe: str, rules: list[Json]) -> Json:
            keep = {"action": "keep", "source_labels": [f"{META}service_annotation_prometheus_io_probe"], "regex": probe}
            address = {"target_label": "__address__", "replacement": f"{POD_IP}:{gateway.server_port}"}
            return job(name, {"role": "service"} | scope, [keep, *rules, address]) | {"honor_labels": True}

        def local(config: Json) -> list[Json]:
            wanted = [one for one in config["scrape_configs"] if one["job_name"].startswith(("pods", "probes"))]
            return [one | job(one["job_name"], one["kubernetes_sd_configs"][0] | scope, one["relabel_configs"]) for one in wanted]

        copies = [{"source_labels": ["__address__"], "target_label": name, "replacement": "$1"} for name in ["__param_target", "instance"]]
        probes = service_job("probes", "true", copies) | {"metrics_path": "/probe", "params": {"module": ["http_2xx"]}}
        values = {"collection": {"cluster": "test", "extendedAnnotations": True, "extraScrapeConfigs": [probes]}}
        nodes = yaml.safe_load(files(render(values | {"scrape": {"enabled": True}}))["kubernetes.yml"])
        collector = render(values | {"collector": {"enabled": True}})["ConfigMap", "flotilla-collector"]["data"]["config.yml"]
        # Prometheus stands in for the collector, whose receiver scrapes with its code.
        receiver = yaml.safe_load(collector.replace("$$", "$"))["receivers"]["prometheus"]["config"]
        urls = {"nodes": self.start_flotilla(local(nodes)), "collector": self.start_prometheus(local(receiver))}
        wait_for("Prometheus to read its file", lambda: request(f"{urls['collector']}/-/ready")[0] == 200)
        *pushed, probed = self.series(self.start_prometheus([service_job("pushgateway", "pushgateway", []), probes]))
        expected = [{"namespace": "probed", "pod": "gateway", "node": "a1"} | labels for labels in pushed] + [probed]
        for name, url in urls.items():
            with self.subTest(name):
                self.assertEqual(self.series(url), expected)


class Scrapes(Case):
    def start(self, namespace: str, pods: list[str], api: Json | None = None) -> None:
        add_namespace(namespace)
        add_exporter(namespace, "unwanted", scrape="false")
        for name in pods:
            add_exporter(namespace, name)
        self.url = self.start_flotilla([job("pods", {"role": "pod", "namespaces": {"names": [namespace]}} | (api or {}), ANNOTATION_RULES)])
        self.wait_for_pods(pods)
        self.since = time.time()

    def wait_for_pods(self, names: list[str]) -> None:
        wait_for(f"samples of exactly {names}", lambda: sorted(series["metric"]["pod"] for series in query(self.url, "answer")) == names)

    def assert_never_stale(self, pod: str) -> None:
        """A stale marker would hide the series until the next scrape, which is several steps later."""
        start, end = int(self.since) + 1, int(time.time()) + 1
        wait_for("later scrapes", lambda: query(self.url, f'timestamp(up{{pod="{pod}"}}) > {end + 3}'))
        [series] = get(self.url, "query_range", query=f'answer{{pod="{pod}"}}', start=start, end=end + 2, step="250ms")["result"]
        self.assertEqual(len(series["values"]), (end + 2 - start) * 4 + 1)

    def test_pods_with_annotations_are_scraped_until_they_are_deleted(self) -> None:
        self.start("annotations", ["first"])
        [series] = query(self.url, "answer")
        labels = {"__name__": "answer", "job": "pods", "instance": f"{POD_IP}:{exporter.server_port}", "app": "demo", "pod": "first"}
        self.assertEqual((series["metric"], series["value"][1]), (labels, "42"))
        add_exporter("annotations", "second")
        delete_pod("annotations", "first")
        self.wait_for_pods(["second"])

    def test_changes_that_an_expired_watch_has_missed_are_found(self) -> None:
        relay = Relay()
        serve(relay)
        api = {"api_server": f"http://127.0.0.1:{relay.server_port}", "authorization": {"credentials": plane.token}}
        self.start("expired", ["goes", "stays"], api)
        wait_for("the watch", lambda: relay.watches)
        relay.interrupt()
        delete_pod("expired", "goes")
        add_exporter("expired", "comes")
        # A new API server has no events from before its start.
        plane.api_server.stop()
        plane.start_api_server()
        wait_for("the watch cache", lambda: plane.send("GET", "/api/v1/pods?watch=true&timeoutSeconds=1")[0] == 200)
        relay.is_open.set()
        self.wait_for_pods(["comes", "stays"])
        self.assertEqual(relay.expirations, 1)
        self.assert_never_stale("stays")

    def test_an_outage_of_the_api_writes_no_stale_marker(self) -> None:
        self.start("outage", ["stays"])
        failures = re.compile(r"^prometheus_sd_kubernetes_failures_total (\d+)", re.MULTILINE)
        plane.api_server.stop()
        try:
            wait_for("several failures", lambda: sum(map(int, failures.findall(request(f"{self.url}/metrics")[1]))) >= 4)
            now = time.time()
            wait_for("a scrape during the outage", lambda: query(self.url, f"timestamp(answer) > {now}"))
        finally:
            plane.start_api_server()
        add_exporter("outage", "comes")
        self.wait_for_pods(["comes", "stays"])
        self.assert_never_stale("stays")
