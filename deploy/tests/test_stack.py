"""The preset for kube-prometheus-stack with the unmodified objects of that chart, on a real API server in a private network.

The API server is scraped itself. The other targets are mocks at the addresses of their pods.
"""

import http.server
import json
import os
import ssl
import threading
import unittest
from pathlib import Path
from typing import Any

import test_monitors
import yaml
from control_plane import ADDRESS, API_NAME, API_SERVICE, KUBELET_PORT, ZONES
from harness import BINARY, Cluster, query, request, run, wait_for
from test_chart import render
from test_chart_scrape import ACCOUNT_TOKEN, files
from test_monitors import add_namespace, create, install_accounts, install_crds

VALUES = {"scrape": {"preset": "kube-prometheus-stack"}, "collection": {"cluster": "eu"}}
PREFIX = "kps-kube-prometheus-stack"
POD_NETWORK = "10.97.0"
NAMED_PORTS = {"http": 8080, "https": 8443, "reloader-web": 8080}
TOKEN_PORTS = [KUBELET_PORT, 10257, 10259]
VOLUME = 'namespace="shop",persistentvolumeclaim="data"'
METRICS = {
    "kubelet": "".join(
        f"kubelet_volume_stats_{name}_bytes{{{VOLUME}}} {n}\n" for name, n in [("capacity", 100), ("used", 99), ("available", 1)]
    ),
    "kps-kube-state-metrics": 'kube_node_info{node="a1"} 1\n',
    "kps-prometheus-node-exporter": "node_memory_MemTotal_bytes 1000\n",
}


class Mock(http.server.ThreadingHTTPServer):
    """Serves `metrics` at `/metrics` and records requests. With a `token`, it requires that."""

    def __init__(self, address: tuple[str, int], metrics: str, token: str | None) -> None:
        super().__init__(address, Handler)
        self.metrics, self.token = metrics, token
        self.credentials: set[str | None] = set()
        self.notifications: list[dict[str, Any]] = []


class Handler(http.server.BaseHTTPRequestHandler):
    server: Mock

    def answer(self, status: int, body: str = "") -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def do_GET(self) -> None:
        self.server.credentials.add(self.headers["Authorization"])
        is_allowed = self.server.token is None or self.headers["Authorization"] == f"Bearer {self.server.token}"
        self.answer(200 if is_allowed else 401, self.server.metrics if self.path == "/metrics" else "")

    def do_POST(self) -> None:
        self.server.notifications.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.answer(200)

    def log_message(self, *_: object) -> None:
        pass


@unittest.skipUnless(os.environ.get("FLOTILLA_CONFORMANCE"), "needs FLOTILLA_CONFORMANCE")
class Stack(unittest.TestCase):
    """One node with the files and the accounts that the chart renders."""

    def setUp(self) -> None:
        path = Path(os.environ["FLOTILLA_CONFORMANCE"]) / "kubernetes/kube-prometheus-stack.yaml"
        self.objects = list(filter(None, yaml.safe_load_all(path.read_text())))
        test_monitors.setUpModule()
        self.plane = test_monitors.plane
        self.plain: list[Mock] = []
        for network in [API_SERVICE, f"{POD_NETWORK}.0/24"]:
            run("ip", "address", "add", network, "dev", "lo")
        for name in ZONES.keys() - {"a1"}:
            self.plane.call("DELETE", f"/api/v1/nodes/{name}")
        for name in ["monitoring", "shop"]:
            add_namespace(name)
        install_crds()
        node_token, self.token = install_accounts("flotilla", VALUES)
        self.add_workloads()
        self.cluster = self.enterContext(Cluster(flags=[*self.write_files(node_token), "--egress.allow=127.0.0.0/8"]))
        self.url = self.cluster.urls[0]

    def write_files(self, node_token: str) -> list[str]:
        """Writes the chart's files, with a kubeconfig in place of the pod's account. Returns the flags that name them."""
        folder = self.plane.folder
        kubeconfig = json.loads(self.plane.kubeconfig.read_text().replace(self.plane.token, node_token))
        kubeconfig["clusters"][0]["cluster"] |= {"server": f"https://{API_SERVICE}", "tls-server-name": API_NAME}
        texts = {name: yaml.safe_load(text) for name, text in files(render(VALUES)).items()}
        account = {"kubeconfig_file": "node.kubeconfig"}
        texts["sources.yml"]["sources"][0]["kubernetes"] |= account | {"scrape_token_file": "scrape.token", "ca_file": "ca.crt"}
        for job in texts["kubernetes.yml"]["scrape_configs"]:
            job["kubernetes_sd_configs"][0] |= account
        for name, content in (texts | {"node.kubeconfig": kubeconfig}).items():
            (folder / name).write_text(json.dumps(content))
        (folder / "scrape.token").write_text(self.token)
        return [
            f"--scrape.config-file={folder}/prometheus.yml",
            f"--scrape.sources-file={folder}/sources.yml",
            "--scrape.add-external-labels",
        ]

    def serve(self, address: str, port: int, name: str = "") -> Mock:
        mock = self.enterContext(Mock((address, port), METRICS.get(name, ""), self.token if port in TOKEN_PORTS else None))
        if port in [*TOKEN_PORTS, NAMED_PORTS["https"]]:
            mock.socket = self.tls.wrap_socket(mock.socket, server_side=True)
        else:
            self.plain.append(mock)
        threading.Thread(target=mock.serve_forever).start()
        self.addCleanup(mock.shutdown)
        return mock

    def post(self, namespace: str, resource: str, body: dict[str, Any]) -> None:
        self.plane.call("POST", f"/api/v1/namespaces/{namespace}/{resource}", body)

    def add_workloads(self) -> None:
        """Runs a kubelet, and a pod for each Service. Their certificate is not from the CA of the cluster."""
        folder = self.plane.folder / "workloads"
        run(BINARY, "ctl", "certs", "ca", "--dir", folder)
        run(BINARY, "ctl", "certs", "node", "pod", "--dir", folder, "--host", f"{PREFIX}-operator")
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(folder / "pod.crt", folder / "pod.key")
        self.post(
            "monitoring", "secrets", {"metadata": {"name": f"{PREFIX}-admission"}, "stringData": {"ca": (folder / "ca.crt").read_text()}}
        )
        self.serve(ADDRESS, KUBELET_PORT, "kubelet")
        for number, service in enumerate(self.of_kind("Service"), 1):
            namespace, name, address = service["metadata"]["namespace"], service["metadata"]["name"], f"{POD_NETWORK}.{number}"
            ports = {port["name"]: NAMED_PORTS.get(port["targetPort"], port["targetPort"]) for port in service["spec"]["ports"]}
            # The controller manager and the scheduler use the network of their node.
            address = ADDRESS if set(ports.values()) & set(TOKEN_PORTS) else address
            container = {"name": "main", "image": "unused", "ports": [{"name": key, "containerPort": port} for key, port in ports.items()]}
            metadata = {"name": name, "labels": service["spec"]["selector"]}
            self.post(namespace, "pods", {"metadata": metadata, "spec": {"nodeName": "a1", "containers": [container]}})
            state = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
            self.plane.call("PATCH", f"/api/v1/namespaces/{namespace}/pods/{name}/status", {"status": state})
            self.add_service(service, {"ip": address, "targetRef": {"kind": "Pod", "namespace": namespace, "name": name}}, ports)
            for port in ports.values():
                self.serve(address, port, name)

    def add_service(self, service: dict[str, Any], address: dict[str, Any], ports: dict[str, int]) -> None:
        subset = {"addresses": [address], "ports": [{"name": name, "port": port} for name, port in ports.items()]}
        self.post(service["metadata"]["namespace"], "services", service)
        self.post(service["metadata"]["namespace"], "endpoints", {"metadata": service["metadata"], "subsets": [subset]})

    def of_kind(self, kind: str) -> list[dict[str, Any]]:
        return [item for item in self.objects if item["kind"] == kind]

    def create_all(self, kind: str) -> None:
        for item in self.of_kind(kind):
            create(kind, item["metadata"]["name"], item["spec"], item["metadata"]["namespace"])

    def get(self, path: str) -> Any:
        status, body = request(f"{self.url}/workspaces/default/{path}")
        if status != 200:
            raise OSError(f"{path}: {status} {body}")
        return json.loads(body)

    def assert_up_once(self, pools: list[str]) -> None:
        def states() -> list[tuple[str, str, str]]:
            targets = self.get("api/v1/targets")["data"]["activeTargets"]
            return sorted((target["scrapePool"], target["health"], target["lastError"]) for target in targets)

        wait_for("a scrape of each pool", lambda: {pool for pool, health, _ in states() if health != "unknown"} >= set(pools))
        self.assertEqual(states(), [(pool, "up", "") for pool in sorted(pools)])
        wait_for("the samples", lambda: len(query(self.url, 'up{cluster="eu"} == 1')) == len(pools))

    def add_receivers(self) -> Mock:
        """Stores a definition with the receiver `stored`, and creates AlertmanagerConfig objects in two namespaces."""
        pager = self.serve("127.0.0.1", 0)
        url = f"http://127.0.0.1:{pager.server_port}/hunter2"
        route = {"receiver": "stored", "group_by": ["alertname"], "group_wait": "1s"}
        config = self.cluster.folder / "alertmanager.yml"
        config.write_text(json.dumps({"route": route, "receivers": [{"name": "stored", "webhook_configs": [{"url": url}]}]}))
        self.cluster.ctl("alertmanager", "load", config)
        receiver = {"name": "team", "webhookConfigs": [{"urlSecret": {"name": "pager", "key": "url"}}]}
        for namespace in ["shop", "default"]:
            self.post(namespace, "secrets", {"metadata": {"name": "pager"}, "stringData": {"url": f"{url}\n"}})
            create("AlertmanagerConfig", "pages", {"route": {"receiver": "team"}, "receivers": [receiver]}, namespace)
        return pager

    def test_all_endpoints_are_up_once_and_a_full_volume_pages(self) -> None:
        monitors = {item["metadata"]["name"]: item["spec"]["endpoints"] for item in self.of_kind("ServiceMonitor")}
        pools = [f"serviceMonitor/monitoring/{name}/{index}" for name, endpoints in monitors.items() for index in range(len(endpoints))]
        self.assertEqual(len(pools), 16)
        self.create_all("ServiceMonitor")
        self.assert_up_once(pools)
        (kubelet,) = query(self.url, 'up{job="kubelet", metrics_path="/metrics"}')
        expected = {
            "__name__": "up",
            "cluster": "eu",
            "job": "kubelet",
            "metrics_path": "/metrics",
            "namespace": "kube-system",
            "node": "a1",
        }
        expected |= {"service": f"{PREFIX}-kubelet", "endpoint": "https-metrics", "instance": f"{ADDRESS}:{KUBELET_PORT}"}
        self.assertEqual(kubelet["metric"], expected)
        self.assertEqual([series["value"][1] for series in query(self.url, "sum(node_memory_MemTotal_bytes)")], ["1000"])

        # The Service of a running Operator adds no target.
        labels = {"k8s-app": "kubelet", "app.kubernetes.io/name": "kubelet"}
        metadata = {"namespace": "kube-system", "name": f"{PREFIX}-kubelet", "labels": labels}
        service = {"metadata": metadata, "spec": {"clusterIP": "None", "ports": [{"name": "https-metrics", "port": KUBELET_PORT}]}}
        self.add_service(service, {"ip": ADDRESS, "targetRef": {"kind": "Node", "name": "a1"}}, {"https-metrics": KUBELET_PORT})
        create(
            "ScrapeConfig",
            "site",
            {"staticConfigs": [{"targets": [f"{POD_NETWORK}.200:{self.serve(f'{POD_NETWORK}.200', 0).server_port}"]}]},
        )
        pager = self.add_receivers()
        self.create_all("PrometheusRule")

        def paged() -> set[str]:
            return {
                sent["receiver"] for sent in pager.notifications if sent["groupLabels"] == {"alertname": "KubePersistentVolumeFillingUp"}
            }

        wait_for("the pages for the volume", lambda: paged() >= {"stored", "shop/pages/team"}, timeout=300)
        self.assertEqual({sent["receiver"] for sent in pager.notifications}, {"stored", "shop/pages/team"})
        self.assert_up_once([*pools, "scrapeConfig/shop/site"])
        self.assertEqual({value for mock in self.plain for value in mock.credentials}, {None})
        self.assertEqual(self.get("api/v1/targets")["data"].get("problems", []), [])

        # These alerts wait for up to 20 minutes, so a pending one counts too.
        rules = [rule for group in self.get("api/v1/rules")["data"]["groups"] for rule in group["rules"]]
        missing = [rule for rule in rules if rule["name"].endswith(("Down", "Unreachable", "InsufficientMembers"))]
        self.assertLessEqual({"KubeletDown", "KubeAPIDown", "KubeProxyDown", "TargetDown"}, {rule["name"] for rule in missing})
        self.assertEqual([rule["name"] for rule in missing if (rule["health"], rule["state"]) != ("ok", "inactive")], [])
        self.assertEqual([(rule["name"], rule["lastError"]) for rule in rules if rule["health"] == "err"], [])

        receivers = [receiver["name"] for receiver in self.get("alertmanager/api/v2/receivers")]
        self.assertEqual(sorted(receivers), ["default/pages/team", "shop/pages/team", "stored"])
        self.assertNotIn("hunter2", json.dumps(self.get("alertmanager/api/v2/status")))
        spec = {"receivers": [{"name": "team", "webhookConfigs": [{"url": "http://a", "httpConfig": {"proxyURL": "http://b"}}]}]}
        create("AlertmanagerConfig", "proxied", spec)
        wait_for("the problem", lambda: "httpConfig.proxyURL is not supported" in json.dumps(self.get("api/v1/targets")))

        # A pod does not get the token by listening on the port of the kubelet.
        pod = self.serve(f"{POD_NETWORK}.201", KUBELET_PORT)
        endpoint = {"scheme": "https", "bearerTokenFile": ACCOUNT_TOKEN, "tlsConfig": {"insecureSkipVerify": True}, "port": "https-metrics"}
        endpoint["relabelings"] = [{"targetLabel": "__address__", "replacement": f"{POD_NETWORK}.201:{KUBELET_PORT}"}]
        kubelets = {"selector": {"matchLabels": {"k8s-app": "kubelet"}}, "namespaceSelector": {"any": True}}
        create("ServiceMonitor", "pod", kubelets | {"endpoints": [endpoint]})
        wait_for("the refusal", lambda: "token_recipients" in json.dumps(self.get("api/v1/targets")))
        self.assertFalse(pod.credentials)

        # The objects need no stored definition. An old alert does not wait for its group.
        base = f"{self.url}/workspaces/default/alertmanager"
        self.assertEqual(request(f"{base}/definition", method="DELETE")[0], 202)
        alert = {"labels": {"alertname": "Posted", "namespace": "default"}, "startsAt": "2020-01-01T00:00:00Z"}
        self.assertEqual(request(f"{base}/api/v2/alerts", json.dumps([alert]), headers={"Content-Type": "application/json"})[0], 200)
        wait_for("the page without a definition", lambda: any(sent["receiver"] == "default/pages/team" for sent in pager.notifications))
