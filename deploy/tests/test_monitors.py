"""The objects of the Prometheus Operator and the chart's RBAC, on a real API server. Only loopback addresses are scraped."""

import base64
import http.server
import json
import threading
import unittest
import urllib.parse
from typing import Any

import yaml
from control_plane import ADDRESS, ControlPlane
from harness import Cluster, query, request, wait_for
from namespaces import SUBNET
from test_chart import render, template
from test_chart_scrape import ACCOUNT_TOKEN, files, scrape

GROUP = "monitoring.coreos.com"
PLURALS = {"ServiceMonitor": "servicemonitors", "PodMonitor": "podmonitors", "Probe": "probes", "PrometheusRule": "prometheusrules"}
# The kinds that are read only on request.
OPTIONAL = {"ScrapeConfig": "scrapeconfigs", "AlertmanagerConfig": "alertmanagerconfigs"}

plane: ControlPlane


def setUpModule() -> None:
    global plane
    plane = unittest.enterModuleContext(ControlPlane())


def add_namespace(name: str, **labels: str) -> None:
    plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    wait_for("the default service account", lambda: plane.get(name, "serviceaccounts/default"))


def install_accounts(namespace: str, values: dict[str, Any]) -> tuple[str, str]:
    """Creates the chart's accounts, roles and Secrets, but no pods. Returns the token of the nodes and the scrape token."""
    add_namespace(namespace)
    objects = filter(None, yaml.safe_load_all(template(values, f"--namespace={namespace}").stdout))
    wanted = [item for item in objects if "Role" in item["kind"] or item["kind"] in ["ServiceAccount", "Secret"]]
    plane.run("kubectl", "create", "--filename=-", input=yaml.safe_dump_all(wanted))
    secret = wait_for("the scrape token", lambda: plane.get(namespace, "secrets/flotilla-scrape-token").get("data"))
    return plane.account_token(namespace, "flotilla"), base64.b64decode(secret["token"]).decode()


def status(token: str, path: str) -> int:
    return request(f"https://{ADDRESS}{path}", headers={"Authorization": f"Bearer {token}"}, context=plane.context)[0]


def may(token: str, verb: str, resource: str, **attributes: str) -> bool:
    review = json.dumps({"spec": {"resourceAttributes": {"verb": verb, "resource": resource} | attributes}})
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    _, body = request(f"https://{ADDRESS}/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", review, "POST", headers, plane.context)
    return json.loads(body)["status"]["allowed"]


class Permissions(unittest.TestCase):
    def test_the_nodes_discover_and_the_scrape_token_reads_only_metrics(self) -> None:
        node, token = install_accounts("all", scrape(monitors={"enabled": True}))
        wait_for("the roles", lambda: status(token, "/metrics") == 200 and status(node, "/api/v1/pods") == 200)
        lists = [f"/api/v1/{resource}" for resource in ["nodes", "pods", "services", "endpoints", "namespaces"]]
        for path in [*lists, "/apis/discovery.k8s.io/v1/endpointslices", "/apis/networking.k8s.io/v1/ingresses"]:
            self.assertEqual((status(node, path), status(token, path)), (200, 403), path)
        secret = "/api/v1/namespaces/all/secrets/flotilla-scrape-files"
        self.assertEqual((status(node, secret), status(token, secret), status(node, "/api/v1/secrets")), (200, 403, 403))
        for plural in PLURALS.values():
            self.assertEqual([may(node, verb, plural, group=GROUP) for verb in ["list", "watch", "update"]], [True, True, False])
        self.assertEqual([may(node, "list", plural, group=GROUP) for plural in OPTIONAL.values()], [False, False])
        self.assertEqual([may(token, "get", "nodes", subresource=name) for name in ["metrics", "proxy"]], [True, False])

    def test_secrets_are_readable_only_where_monitors_need_them(self) -> None:
        add_namespace("listed")
        for namespace, monitors, expected in [
            ("some", {"enabled": True, "selections": [{"namespaces": ["listed"]}, {"namespaces": ["listed"], "selector": "a"}]}, True),
            ("none", {"enabled": True, "readSecrets": False}, False),
            ("off", {"enabled": False}, False),
        ]:
            node, _ = install_accounts(namespace, scrape(monitors=monitors))
            wait_for("the roles", lambda node=node: may(node, "watch", "pods"))
            for resource in ["secrets", "configmaps"]:
                self.assertEqual([may(node, "get", resource, namespace=name) for name in ["listed", namespace]], [expected, False])


class Dashboards(unittest.TestCase):
    def test_a_selection_of_only_config_maps_reads_no_secrets(self) -> None:
        node, _ = install_accounts("only", scrape(monitors={"enabled": True, "selections": [{"kinds": ["ConfigMap"]}]}))
        wait_for("the roles", lambda: may(node, "watch", "configmaps"))
        self.assertFalse(may(node, "get", "secrets"))

    def test_dashboards_follow_the_labeled_config_maps(self) -> None:
        add_namespace("boards")
        values = scrape(monitors={"enabled": True, "dashboards": True, "selections": [{"namespaces": ["boards"]}]})
        node, _ = install_accounts("viewer", values)
        wait_for("the roles", lambda: may(node, "watch", "configmaps", namespace="boards"))
        self.assertFalse(may(node, "list", "configmaps", namespace="viewer"))
        (plane.folder / "viewer.kubeconfig").write_text(plane.kubeconfig.read_text().replace(plane.token, node))
        sources = yaml.safe_load(files(render(values))["sources.yml"])
        sources["sources"][0]["kubernetes"]["kubeconfig_file"] = "viewer.kubeconfig"
        (plane.folder / "viewer.yml").write_text(json.dumps(sources))
        maps = "/api/v1/namespaces/boards/configmaps"
        for name, labels in [("labeled", {"grafana_dashboard": "1"}), ("plain", {})]:
            plane.call("POST", maps, {"metadata": {"name": name, "labels": labels}, "data": {"a.json": '{"title": "one", "panels": []}'}})
        url = self.enterContext(Cluster(flags=[f"--scrape.sources-file={plane.folder / 'viewer.yml'}"])).urls[0]

        def listed() -> tuple[list[str], list[str]]:
            data = json.loads(request(f"{url}/workspaces/default/dashboards")[1])["data"]
            return [item["title"] for item in data["dashboards"]], [item["subject"] for item in data["problems"]]

        wait_for("the dashboard", lambda: listed() == (["one"], []))
        plane.call("PATCH", f"{maps}/labeled", {"data": {"a.json": "{", "b.json": '{"title": "two", "panels": []}'}})
        wait_for("the change", lambda: listed() == (["one", "two"], ["ConfigMap boards/labeled/a.json"]))
        plane.call("PATCH", f"{maps}/labeled", {"metadata": {"labels": {"grafana_dashboard": None}}})
        wait_for("the removal", lambda: listed() == ([], []))


class Exporter(http.server.BaseHTTPRequestHandler):
    """Shows the `Authorization` header and the parameter `target` of each request as labels."""

    def do_GET(self) -> None:
        target = urllib.parse.parse_qs(urllib.parse.urlsplit(self.path).query).get("target", [""])[0]
        body = f'request{{credentials="{self.headers.get("Authorization", "")}",target="{target}"}} 1\n'.encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def version(kind: str) -> str:
    return "v1alpha1" if kind in OPTIONAL else "v1"


def install_crds() -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind, plural in (PLURALS | OPTIONAL).items():
        spec = {"group": GROUP, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
        spec["versions"] = [{"name": version(kind), "served": True, "storage": True, "schema": schema}]
        plane.call(
            "POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": f"{plural}.{GROUP}"}, "spec": spec}
        )
        wait_for(plural, lambda kind=kind: plane.call("GET", collection(kind)))


def collection(kind: str, namespace: str = "shop") -> str:
    return f"/apis/{GROUP}/{version(kind)}/namespaces/{namespace}/{(PLURALS | OPTIONAL)[kind]}"


def create(kind: str, name: str, spec: dict[str, Any], namespace: str = "shop") -> None:
    body = {"apiVersion": f"{GROUP}/{version(kind)}", "kind": kind, "metadata": {"name": name}, "spec": spec}
    plane.call("POST", collection(kind, namespace), body)


def rules(expression: str) -> dict[str, Any]:
    return {"groups": [{"name": "g", "interval": "5s", "rules": [{"record": "shop:answer", "expr": expression}]}]}


class Monitors(unittest.TestCase):
    """One node with the chart's sources file and the permissions of the chart's account. It selects namespaces with `team=a`."""

    def setUp(self) -> None:
        exporter = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Exporter))
        threading.Thread(target=exporter.serve_forever).start()
        self.addCleanup(exporter.shutdown)
        self.port = exporter.server_port
        values = scrape(monitors={"enabled": True, "networks": ["127.0.0.0/8"], "selections": [{"namespaceSelector": "team=a"}]})
        node, token = install_accounts("flotilla", values)
        (plane.folder / "node.kubeconfig").write_text(plane.kubeconfig.read_text().replace(plane.token, node))
        (plane.folder / "scrape.token").write_text(token)
        sources = yaml.safe_load(files(render(values))["sources.yml"])
        sources["sources"][0]["kubernetes"] |= {
            "kubeconfig_file": "node.kubeconfig",
            "scrape_token_file": "scrape.token",
            "ca_file": "ca.crt",
        }
        (plane.folder / "sources.yml").write_text(json.dumps(sources))
        flags = [f"--scrape.sources-file={plane.folder / 'sources.yml'}", "--egress.allow=127.0.0.0/8"]
        self.url = self.enterContext(Cluster(flags=flags)).urls[0]

    def get(self, path: str) -> str:
        code, body = request(f"{self.url}/workspaces/default/{path}")
        if code != 200:
            raise OSError(f"{path}: {code} {body}")
        return body

    def pools(self) -> list[str]:
        return sorted(json.loads(self.get("api/v1/scrape_pools"))["data"]["scrapePools"])

    def rule_namespaces(self) -> list[str]:
        return [item["name"] for item in json.loads(self.get("rulegroupsnamespaces"))["ruleGroupsNamespaces"]]

    def labels(self, expression: str) -> dict[str, str]:
        (series,) = wait_for(expression, lambda: query(self.url, expression))
        return series["metric"]

    def wait_for_problem(self, text: str) -> None:
        wait_for(f"a problem with {text}", lambda: text in self.get("api/v1/targets"))

    def add_workload(self) -> None:
        metadata = {"name": "web", "labels": {"app": "web"}}
        container = {"name": "main", "image": "unused", "ports": [{"name": "http", "containerPort": self.port}]}
        plane.call("POST", "/api/v1/namespaces/shop/pods", {"metadata": metadata, "spec": {"nodeName": "a1", "containers": [container]}})
        state = {"phase": "Running", "podIP": "127.0.0.1", "podIPs": [{"ip": "127.0.0.1"}]}
        plane.call("PATCH", "/api/v1/namespaces/shop/pods/web/status", {"status": state})
        ports = [{"name": "http", "port": self.port}]
        plane.call("POST", "/api/v1/namespaces/shop/services", {"metadata": metadata, "spec": {"ports": ports}})
        # Endpoints cannot have a loopback address, so the ServiceMonitor replaces this one. The source does not allow it.
        address = {"ip": f"{SUBNET}.200", "targetRef": {"kind": "Pod", "namespace": "shop", "name": "web"}}
        plane.call(
            "POST", "/api/v1/namespaces/shop/endpoints", {"metadata": metadata, "subsets": [{"addresses": [address], "ports": ports}]}
        )
        rule = {"host": "shop.example", "http": {"paths": [{"path": "/cart", "pathType": "Exact"}]}}
        rule["http"]["paths"][0]["backend"] = {"service": {"name": "web", "port": {"name": "http"}}}
        plane.call("POST", "/apis/networking.k8s.io/v1/namespaces/shop/ingresses", {"metadata": metadata, "spec": {"rules": [rule]}})
        plane.call("POST", "/api/v1/namespaces/shop/secrets", {"metadata": {"name": "login"}, "stringData": {"token": "one"}})

    def test_monitors_and_rules_follow_their_objects(self) -> None:
        address, selector = f"127.0.0.1:{self.port}", {"matchLabels": {"app": "web"}}
        add_namespace("shop", team="a")
        add_namespace("other")
        self.add_workload()
        wait_for("no pools without the CRDs", lambda: self.pools() == [])
        install_crds()

        endpoint = {"port": "http", "interval": "5s"}
        login = {"authorization": {"credentials": {"name": "login", "key": "token"}}}
        relabelings = [{"action": "Replace", "targetLabel": "__address__", "replacement": address}]
        probe = {"prober": {"url": address}, "interval": "5s"}
        static = probe | {"targets": {"staticConfig": {"static": ["site.example"]}}}
        create("ServiceMonitor", "web", {"selector": selector, "endpoints": [endpoint | {"relabelings": relabelings}]})
        create("PodMonitor", "web", {"selector": selector, "podMetricsEndpoints": [endpoint | login]})
        create("Probe", "static", static)
        create("Probe", "ingress", probe | {"targets": {"ingress": {"selector": selector}}})
        create("Probe", "foreign", static | login, namespace="other")
        create("PrometheusRule", "web", rules("vector(42)"))
        common = {"__name__": "request", "instance": address, "namespace": "shop", "pod": "web", "container": "main", "endpoint": "http"}
        self.assertEqual(self.labels('request{job="web"}'), common | {"job": "web", "service": "web"})
        self.assertEqual(self.labels('request{job="shop/web"}'), common | {"job": "shop/web", "credentials": "Bearer one"})
        self.assertEqual(self.labels('request{job="probe/shop/static"}')["target"], "site.example")
        self.assertEqual(self.labels('request{ingress="web"}')["target"], "http://shop.example/cart")
        self.labels("shop:answer == 42")
        pools = ["podMonitor/shop/web/0", "probe/shop/ingress", "probe/shop/static", "serviceMonitor/shop/web/0"]
        self.assertEqual((self.pools(), self.rule_namespaces()), (pools, ["kubernetes_shop_web"]))
        self.assertNotRegex(self.get("api/v1/targets"), "scrapeconfigs|alertmanagerconfigs")

        # A monitor in a newly selected namespace cannot use the Secret of another one.
        plane.call("PATCH", "/api/v1/namespaces/other", {"metadata": {"labels": {"team": "a"}}})
        self.wait_for_problem("Probe other/foreign")
        self.assertEqual(self.pools(), pools)

        # The previous versions stay in use, and follow their Secrets.
        plane.call("PATCH", f"{collection('PodMonitor')}/web", {"spec": {"scrapeClass": "special"}})
        plane.call("PATCH", f"{collection('PrometheusRule')}/web", {"spec": rules("vector(")})
        self.wait_for_problem("spec.scrapeClass is not supported")
        self.wait_for_problem("kubernetes_shop_web")
        self.assertIn("vector(42)", self.get("api/v1/rules"))
        plane.call("PATCH", "/api/v1/namespaces/shop/secrets/login", {"stringData": {"token": "two"}})
        self.labels('request{job="shop/web", credentials="Bearer two"}')

        # The exporter is not among the recipients of the scrape token.
        with_token = endpoint | {
            "bearerTokenFile": ACCOUNT_TOKEN,
            "relabelings": [*relabelings, {"targetLabel": "job", "replacement": "token"}],
        }
        create("ServiceMonitor", "token", {"selector": selector, "endpoints": [with_token]})
        self.labels('up{job="token"} == 0')
        self.assertEqual(query(self.url, 'request{job="token"}'), [])

        for kind in ["ServiceMonitor", "PodMonitor", "PrometheusRule"]:
            plane.call("DELETE", collection(kind))
        wait_for("the deletions", lambda: (self.pools(), self.rule_namespaces()) == (["probe/shop/ingress", "probe/shop/static"], []))
        wait_for("stale markers", lambda: query(self.url, 'up{job=~"web|shop/web"}') == [])
