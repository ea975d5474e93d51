"""Installs the Helm chart on a real kubelet, under Pod Security `restricted`."""

import shutil
import ssl
import unittest
from pathlib import Path
from typing import ClassVar

import test_monitors
import yaml
from control_plane import CHART, EXAMPLES
from harness import BINARY, query, run, wait_for
from real_node import NAME, ZONE, RealNode
from release import Release

DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
VERSION = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
EXPORTER_IMAGE = "exporter:test"
# All pods must fit on two cores.
FEW_REQUESTS = {"requests": {"cpu": "100m", "memory": "64Mi"}}
SMALL = {"resources": FEW_REQUESTS, "settings": {"storage": {"memory": "256MiB"}}}

plane = host_before = None


def host_state():
    """What a kubelet and kube-proxy would change on their machine."""
    settings = ["vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys"]
    folders = ["/var/lib/kubelet", "/var/lib/cni", "/var/log/pods", "/run/containerd", "/etc/cni", "/opt/containerd"]
    return {
        "settings": [Path("/proc/sys", setting).read_text() for setting in [*settings, "kernel/hostname"]],
        "folders": [folder for folder in folders if Path(folder).exists()],
        "cgroups": sorted(Path("/sys/fs/cgroup").glob("*/kubepods")),
        "mounts": Path("/proc/self/mountinfo").read_text(),
    }


def setUpModule():
    global plane, host_before
    host_before = host_state()
    images = {f"flotilla:{VERSION}": BINARY, DEFAULTS["agent"]["image"]: shutil.which("prometheus")}
    plane = unittest.enterModuleContext(RealNode(images | {EXPORTER_IMAGE: shutil.which("prometheus-node-exporter")}))


class OnRealNode(Release):
    files = ()

    @classmethod
    def setUpClass(cls):
        cls.plane = plane
        plane.add_namespace(cls.namespace)
        cls.addClassCleanup(cls.uninstall)

    @classmethod
    def uninstall(cls, timeout=120):
        def is_empty():
            return not plane.get(cls.namespace, "pods?fieldSelector=status.phase=Running")["items"]

        plane.run("helm", "uninstall", "flotilla", "--namespace", cls.namespace, "--ignore-not-found")
        wait_for("the pods to stop", is_empty, timeout)

    @classmethod
    def logs(cls):
        commands = ["get pods", "events --types=Warning", "logs --selector=app.kubernetes.io/name=flotilla --prefix --ignore-errors"]
        return "\n".join(plane.run("kubectl", "--namespace", cls.namespace, *words.split(), check=False).stdout for words in commands)

    def url(self):
        return f"{self.scheme}://{plane.get(self.namespace, 'services/flotilla')['spec']['clusterIP']}:9480"

    def ctl(self, *arguments):
        return self.kubectl("exec", "flotilla-0", "--", "flotilla", "ctl", *arguments).stdout

    def job_output(self, job):
        return self.kubectl("logs", f"job/{job}").stdout


class Encrypted(OnRealNode):
    """One node with HTTPS, encryption at rest, backups and an HA pair of agents."""

    namespace = "encrypted"
    scheme = "https"
    values: ClassVar = SMALL | {
        "replicas": 1,
        "tls": {"https": True},
        "encryption": {"enabled": True},
        "backup": {"existingClaim": "backups"},
        "zone": {"label": ""},
        "settings": SMALL["settings"] | {"aws": {"region": "eu-west-1", "account_id": "012345678901"}},
        "collection": {"cluster": "pair", "interval": "5s", "kubelet": {"enabled": False}},
        "agent": {"enabled": True, "replicas": 2, "resources": FEW_REQUESTS},
    }

    def test_the_data_survives_growing_and_reinstalling(self):
        claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        plane.call("POST", f"/api/v1/namespaces/{self.namespace}/persistentvolumeclaims", {"metadata": {"name": "backups"}, "spec": claim})
        self.upgrade()
        self.context = ssl.create_default_context(cadata=plane.secret(self.namespace, "flotilla-tls")["ca.crt"])
        # The test connects by address. The agents and the setup Job verify the name.
        self.context.check_hostname = False
        (up,) = self.series('up{job="flotilla"} == 1')
        self.assertEqual((up["metric"]["cluster"], "__replica__" in up["metric"]), ("pair", False))
        self.assertEqual(self.get("/cluster/workspaces/default")["data"]["keys"], 1)
        self.assertIn("succeeded", self.ctl("backup", "create", "--wait"))

        self.upgrade("--set=replicas=3", "--set=agent.enabled=false")
        self.ctl("wait", "redundant", "--timeout=2m")
        status = self.eventually("the status", lambda: self.get("/cluster/status")["data"])
        self.assertEqual(status["replicationTarget"], 3)
        self.assertEqual(self.get("/access")["data"]["roles"], {})

        self.uninstall()
        self.assert_refused("their nodes were not drained; use replicas=3", "--set=agent.enabled=false")
        self.uninstall()
        self.upgrade("--set=replicas=3", "--set=agent.enabled=false")
        self.assertEqual(self.eventually("the status", lambda: self.get("/cluster/status")["data"])["clusterId"], status["clusterId"])
        self.series('last_over_time(up{job="flotilla"}[1h])')


class Examples(OnRealNode):
    """The values of the manual."""

    namespace = "flotilla"
    files = (EXAMPLES / "values.yaml", EXAMPLES / "roles.yaml")
    values: ClassVar = SMALL | {"collection": {"interval": "10s"}}

    def setUp(self):
        self.upgrade()

    def test_the_agents_discover_pods_and_write_with_their_service_accounts(self):
        plane.add_namespace("monitoring")
        example = EXAMPLES / "prometheus-agent.yaml"
        plane.run("kubectl", "apply", "--filename", example)
        self.addCleanup(plane.run, "kubectl", "delete", "--filename", example)
        self.series('count(up{cluster="example", job="flotilla"} == 1) == 3', "kubernetes")
        self.series('sum by (pod) (container_memory_working_set_bytes{namespace="flotilla", container!=""})', "kubernetes")
        for workspace in ["default", "kubernetes"]:
            self.series('up{cluster="example", job="pods", namespace="monitoring"} == 1', workspace)

    def test_uninstalling_while_a_pod_is_down_ends_the_others_within_a_minute(self):
        self.ctl("wait", "redundant", "--timeout=2m")
        self.assertEqual([node["zone"] for node in self.nodes().values()], [ZONE] * 3)
        self.kubectl("cordon", NAME)
        self.addCleanup(self.kubectl, "uncordon", NAME)
        self.kubectl("delete", "pod", "flotilla-2")
        self.eventually("the failure to show", lambda: self.get("/cluster/status")["data"]["silentNodes"])
        self.uninstall(timeout=60)


class Scraping(OnRealNode):
    """The nodes and the agent scrape the same targets into two workspaces. node_exporter plays each exporter, from a text file."""

    namespace = "scraping"
    values: ClassVar = SMALL | {
        "replicas": 1,
        "collection": {"cluster": "one", "interval": "10s", "extendedAnnotations": True},
        "scrape": {"enabled": True, "monitors": {"enabled": True}},
        "agent": {"enabled": True, "workspace": "agent"},
        "workspaces": {"agent": {}},
    }
    # Pairs of a workspace and a job.
    senders = (("default", "pods"), ("default", "services"), ("agent", "pods"))

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": "exporters"}})
        test_monitors.plane = plane
        test_monitors.install_crds()
        cls.notes = cls.upgrade().stdout

    def add_exporter(self, name, metrics, labels=None, **annotations):
        """Creates a pod and its Service, which both ask to be scraped."""
        annotations = {f"prometheus.io/{key}": value for key, value in ({"scrape": "true", "port": "9100"} | annotations).items()}
        metadata = {"name": name, "labels": {"exporter": name} | (labels or {}), "annotations": annotations}
        container = {"name": "main", "image": EXPORTER_IMAGE, "volumeMounts": [{"name": "metrics", "mountPath": "/metrics"}]}
        container["args"] = ["--collector.disable-defaults", "--collector.textfile", "--collector.textfile.directory=/metrics"]
        for resource, body in {
            "configmaps": {"data": {"all.prom": "".join(f"{series} 1\n" for series in metrics)}},
            "pods": {"spec": {"containers": [container], "volumes": [{"name": "metrics", "configMap": {"name": name}}]}},
            "services": {"spec": {"selector": {"exporter": name}, "ports": [{"port": 9100}]}},
        }.items():
            plane.call("POST", f"/api/v1/namespaces/exporters/{resource}", {"metadata": metadata} | body)

    def labels(self, selector, workspace):
        """Returns the labels of the one series, without those that every series has."""
        (series,) = self.series(selector, workspace)
        return {name: value for name, value in series["metric"].items() if name not in ["__name__", "cluster", "job", "instance"]}

    def own_labels(self, name, job):
        return {"namespace": "exporters", "pod": name, "node": NAME} | ({"service": name} if job == "services" else {})

    def test_every_job_is_up_and_the_host_is_untouched(self):
        for workspace, jobs in {"default": "apiserver|cadvisor|flotilla|kubelet", "agent": "cadvisor|flotilla|kubelet"}.items():
            self.series(f'count(up{{job=~"{jobs}"}} == 1) == {jobs.count("|") + 1}', workspace)
        self.assertEqual(host_state(), host_before)
        self.assertEqual(run("ip", "route", "show", "default").stdout, "")

    def test_the_series_of_kube_state_metrics_have_only_their_own_labels(self):
        expected = {
            "kube_pod_info": {"namespace": "shop", "pod": "web", "node": "other"},
            "kube_pod_status_unschedulable": {"namespace": "shop", "pod": "waiting"},
            "kube_service_info": {"namespace": "shop", "service": "web"},
            "kube_node_info": {"node": "other"},
        }
        metrics = [name + "{" + ",".join(f'{key}="{value}"' for key, value in labels.items()) + "}" for name, labels in expected.items()]
        self.add_exporter("state", metrics, {"app.kubernetes.io/name": "kube-state-metrics"})
        for workspace, job in self.senders:
            with self.subTest(workspace=workspace, job=job):
                self.assertEqual({name: self.labels(f'{name}{{job="{job}"}}', workspace) for name in expected}, expected)
                self.assertEqual(self.labels(f'up{{job="{job}", pod="state"}}', workspace), self.own_labels("state", job))

    def test_other_targets_keep_their_labels_only_with_the_annotation(self):
        self.add_exporter("plain", ['plain{namespace="shop"}'])
        self.add_exporter("declined", ['declined{namespace="shop"}'], {"k8s-app": "kube-state-metrics"}, honor_labels="false")
        self.add_exporter("honored", ['honored{namespace="shop"}'], honor_labels="true", param_format="text")
        for name, label in {"plain": "exported_namespace", "declined": "exported_namespace", "honored": "namespace"}.items():
            for workspace, job in self.senders:
                with self.subTest(name, workspace=workspace, job=job):
                    self.assertEqual(self.labels(f'{name}{{job="{job}"}}', workspace), self.own_labels(name, job) | {label: "shop"})
        urls = [target["scrapeUrl"] for target in self.get("/api/v1/targets")["data"]["activeTargets"]]
        self.assertEqual(sum(url.endswith(":9100/metrics?format=text") for url in urls), 2, urls)

    def test_only_the_metrics_port_of_a_native_sidecar_is_scraped(self) -> None:
        def exporter(name: str, port: int) -> dict[str, object]:
            arguments = ["--collector.disable-defaults", f"--web.listen-address=:{port}"]
            return {"name": name, "image": EXPORTER_IMAGE, "args": arguments, "ports": [{"name": name, "containerPort": port}]}

        ended = {"name": "ended", "image": EXPORTER_IMAGE, "args": ["--version"]}
        sidecars = [exporter(name, port) | {"restartPolicy": "Always"} for name, port in [("http-metrics", 9101), ("proxy", 9102)]]
        metadata = {"name": "sidecars", "annotations": {"prometheus.io/scrape": "true"}}
        spec = {"initContainers": [ended, *sidecars], "containers": [exporter("main", 9100)]}
        self.plane.call("POST", "/api/v1/namespaces/exporters/pods", {"metadata": metadata, "spec": spec})
        for workspace in ["default", "agent"]:
            with self.subTest(workspace):
                # After two scrapes of these, any other target of the pod has had its first.
                self.series('count(sum_over_time(up{pod="sidecars", instance=~".+:910[01]"}[5m]) >= 2) == 2', workspace)
                ports = [series["metric"]["instance"].partition(":")[2] for series in self.series('up{pod="sidecars"}', workspace)]
                self.assertCountEqual(ports, ["9100", "9101"])

    def test_a_deleted_pod_leaves_the_sums_of_cadvisor(self):
        selector = 'container_memory_working_set_bytes{pod="brief", container="main"}'
        self.add_exporter("brief", [], scrape="false")
        for workspace in ["default", "agent"]:
            self.series(selector, workspace)
        plane.run("kubectl", "delete", "pod", "brief", "--namespace=exporters")
        # Without stale markers, the series would stay for five minutes.
        for workspace in map(self.workspace, ["default", "agent"]):
            wait_for(f"its end in {workspace}", lambda name=workspace: not query(self.url(), selector, name, headers=self.root()), 100)

    def test_running_containers_have_no_gaps(self):
        """cAdvisor measures less often than it is scraped here, so it repeats samples."""
        selector = 'container_memory_working_set_bytes{container=~"flotilla|agent"}'
        for workspace in ["default", "agent"]:
            with self.subTest(workspace):
                self.series(f"count({selector} offset 80s) == 2", workspace)
                seconds = self.series(f"count_over_time({selector}[1m:1s] offset 15s)", workspace)
                self.assertEqual([series["value"][1] for series in seconds], ["60"] * 2)

    def test_helm_names_the_kinds_that_no_selection_reads(self):
        def notes(scrape):
            return self.upgrade("--dry-run=server", values={"scrape": scrape}, wait=False).stdout.split("NOTES:")[1]

        self.assertIn("ignores the objects of these kinds: ScrapeConfig, AlertmanagerConfig.", self.notes)
        self.assertIn("these kinds: ServiceMonitor, PodMonitor,", notes({"enabled": True}))
        for scrape in [{"enabled": False}, {"preset": "kube-prometheus-stack"}]:
            self.assertNotIn("WARNING", notes(scrape))
