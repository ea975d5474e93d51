"""Installs the Helm chart across five Kubernetes nodes in three zones, under Pod Security `restricted`.

The control plane is real, and the pods run as local processes. test_real_node has the tests for which one Kubernetes node is enough.
"""

import contextlib
import json
import os
import tempfile
import threading
import time
import unittest
from pathlib import Path
from typing import ClassVar

import boto3
import botocore
import yaml
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from control_plane import CHART, EXAMPLES, ZONES, ControlPlane
from harness import request, run
from kubelet import Kubelet
from release import Release
from test_chart import EVERYTHING, pod_spec, render

plane = kubelet = None
NODES = [f"flotilla-{ordinal}" for ordinal in range(3)]


def setUpModule():
    global plane, kubelet
    plane = unittest.enterModuleContext(ControlPlane())
    kubelet = unittest.enterModuleContext(Kubelet(plane))


def point(name, number):
    """An OTLP request with one sample of a series of its own."""
    data = {"timeUnixNano": str(time.time_ns()), "asDouble": 1, "attributes": [{"key": "n", "value": {"intValue": str(number)}}]}
    return json.dumps({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": name, "gauge": {"dataPoints": [data]}}]}]}]})


class OnStandIn(Release):
    @classmethod
    def setUpClass(cls):
        cls.plane, cls.logs = plane, kubelet.logs

    def tearDown(self):
        self.assertEqual(kubelet.errors, [])

    def pod(self, prefix):
        return kubelet.pod(self.namespace, prefix)

    def url(self):
        addresses = kubelet.names.get(f"flotilla.{self.namespace}.svc")
        if not addresses:
            raise OSError("the Service has no ready pod")
        return f"{self.scheme}://{addresses[0]}:9480"

    def ctl(self, *arguments):
        """Runs `flotilla ctl` in the first pod, with the credentials in its environment."""
        process = self.pod("flotilla-0").execute("flotilla", "ctl", *arguments)
        self.assertEqual(process.child.wait(timeout=300), 0, process.output())
        return process.output()

    def job_output(self, job):
        return self.pod(job).process.output()

    def assume(self, role, token):
        config = Config(signature_version=botocore.UNSIGNED, proxies={})
        sts = boto3.client("sts", endpoint_url=self.url(), region_name="us-east-1", config=config)
        with contextlib.closing(sts):
            arn = f"arn:aws:iam::000000000000:role/{role}"
            session = sts.assume_role_with_web_identity(RoleArn=arn, RoleSessionName="test", WebIdentityToken=token)["Credentials"]
        return Credentials(session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"])

    def signed(self, credentials, path, body=None):
        prepared = AWSRequest("POST" if body else "GET", self.url() + path, {"Content-Type": "application/json"}, body)
        SigV4Auth(credentials, "aps", "us-east-1").add_auth(prepared)
        return request(prepared.url, body, headers=dict(prepared.headers))[0]

    def write_steadily(self):
        """Starts a writer. Returns its acknowledged samples, and a function that ends it and checks that they are stored."""
        credentials = self.assume("flotilla-agent", plane.account_token(self.namespace, "flotilla-agent", "flotilla"))
        path = f"/workspaces/{self.workspace('kubernetes')}/api/v1/otlp/v1/metrics"
        acknowledged, done = set(), threading.Event()

        def write():
            while not done.wait(0.2):
                with contextlib.suppress(OSError):
                    number = time.time_ns()
                    if self.signed(credentials, path, point("during_update", number)) == 200:
                        acknowledged.add(str(number))

        writer = threading.Thread(target=write)
        writer.start()
        self.addCleanup(writer.join)
        self.addCleanup(done.set)

        def verify():
            done.set()
            writer.join()
            stored = {series["metric"]["n"] for series in self.series("last_over_time(during_update[1h])", "kubernetes")}
            self.assertLessEqual(acknowledged, stored)

        return acknowledged, verify


class FromLastRelease(OnStandIn):
    namespace = "flotilla"
    values: ClassVar = {"collection": {"kubelet": {"enabled": False}}, "settings": {"storage": {"memory": "256MiB"}}}

    def test_an_upgrade_of_chart_and_image_loses_nothing(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        root = CHART.parents[2]
        run("git", "-C", root, "archive", f"--output={folder}/old.tar", os.environ["PREVIOUS_COMMIT"], "deploy")
        run("tar", "--extract", f"--file={folder}/old.tar", f"--directory={folder}")
        type(self).files = [folder / EXAMPLES.relative_to(root) / name for name in ["values.yaml", "roles.yaml"]]
        for namespace in [self.namespace, "monitoring"]:
            plane.add_namespace(namespace)
        self.addCleanup(self.kubectl, "delete", "persistentvolumeclaims,secrets,configmaps", "--all")
        self.addCleanup(plane.run, "helm", "uninstall", "flotilla", "--namespace", self.namespace, "--wait")
        self.upgrade("--set=image.repository=previous/flotilla", chart=folder / CHART.relative_to(root))
        self.ctl("wait", "redundant", "--timeout=2m")
        acknowledged, verify = self.write_steadily()
        self.eventually("writes", lambda: len(acknowledged) > 10)

        self.upgrade()
        self.kubectl("rollout", "status", "statefulset/flotilla", "--timeout=5m")
        self.assertEqual({self.pod(name).container["image"].split(":")[0] for name in NODES}, {"flotilla"})
        self.eventually("a healthy cluster", lambda: self.ctl("status").startswith("The cluster is healthy."))
        count = len(acknowledged)
        self.eventually("writes after the upgrade", lambda: len(acknowledged) > count + 10)
        verify()


class ThreeNodes(OnStandIn):
    """The values of the manual. Each test leaves three healthy nodes."""

    namespace = "flotilla"
    files = (EXAMPLES / "values.yaml", EXAMPLES / "roles.yaml")
    values: ClassVar = {"collection": {"kubelet": {"enabled": False}}, "settings": {"storage": {"memory": "256MiB"}}}

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for namespace in [cls.namespace, "monitoring"]:
            plane.add_namespace(namespace)
        cls.addClassCleanup(plane.run, "helm", "uninstall", "flotilla", "--namespace", cls.namespace, "--wait")
        cls.upgrade()

    def setUp(self):
        self.eventually("three ready pods", lambda: all(self.pod(name).is_ready for name in NODES))
        self.ctl("wait", "redundant", "--timeout=2m")

    def test_the_cluster_is_healthy_spread_over_zones_and_closed(self):
        self.eventually("a healthy cluster", lambda: self.ctl("status").startswith("The cluster is healthy."))
        zones = {name: node["zone"] for name, node in self.nodes().items()}
        self.assertEqual(zones, {name: ZONES[self.pod(name).spec["nodeName"]] for name in NODES})
        self.assertEqual(sorted(zones.values()), ["a", "b", "c"])
        self.assertEqual(request(f"{self.url()}/api/v1/query?query=up")[0], 403)
        handshake = run("openssl", "s_client", "-ign_eof", "-alpn", "h2", f"{self.pod('flotilla-0').address}:9481", input="", check=False)
        self.assertIn("certificate required", handshake.stderr)
        budget = "/apis/policy/v1/namespaces/flotilla/poddisruptionbudgets/flotilla"
        self.eventually("one allowed disruption", lambda: plane.call("GET", budget)["status"]["disruptionsAllowed"] == 1)

    def test_the_api_server_accepts_every_option_and_the_examples(self):
        objects = list(render(EVERYTHING, "--namespace=monitoring").values())
        for name in ["prometheus-agent", "opentelemetry-collector"]:
            objects += yaml.safe_load_all((EXAMPLES / f"{name}.yaml").read_text())
        dry_run = ["kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
        plane.run(*dry_run, input=yaml.safe_dump_all(objects))
        deployment = objects[-1]
        del pod_spec(deployment)["securityContext"]
        self.assertIn("PodSecurity", plane.run(*dry_run, input=json.dumps(deployment), check=False).stderr)

    def test_a_service_account_token_writes_to_one_workspace_and_cannot_query(self):
        token = plane.account_token("flotilla", "flotilla-agent", "flotilla")
        credentials = self.assume("flotilla-agent", token)
        own = f"/workspaces/{self.workspace('kubernetes')}"
        self.assertEqual(self.signed(credentials, f"{own}/api/v1/otlp/v1/metrics", point("by_token", 1)), 200)
        self.assertEqual(len(self.series("by_token", "kubernetes")), 1)
        for path in [f"{own}/api/v1/query?query=by_token", f"{own}/api/v1/labels", "/cluster/status"]:
            self.assertEqual(self.signed(credentials, path), 403, path)
        self.assertEqual(self.signed(credentials, "/workspaces/default/api/v1/otlp/v1/metrics", point("by_token", 1)), 403)
        for account, audience, code in [("default", "flotilla", "AccessDenied"), ("flotilla-agent", None, "InvalidIdentityToken")]:
            with self.assertRaisesRegex(botocore.exceptions.ClientError, code):
                self.assume("flotilla-agent", plane.account_token("flotilla", account, audience))

    def test_an_upgrade_applies_workspaces_and_keeps_the_secrets(self):
        secrets = [plane.secret("flotilla", name) for name in ["flotilla-root", "flotilla-tls"]]
        workspace, pods = self.workspace("kubernetes"), [self.pod(name) for name in NODES]

        def rules():
            return sorted(group["file"] for group in self.get(f"/workspaces/{workspace}/api/v1/rules")["data"]["groups"])

        self.assertEqual(self.get(f"/workspaces/{workspace}/configuration")["workspaceConfiguration"]["retentionPeriodInDays"], 30)
        self.assertEqual(self.get(f"/workspaces/{workspace}/limits")["data"]["max_series"], 200000)
        self.assertIn("nobody", self.ctl("alertmanager", "show", "--workspace", workspace))
        extra = "groups: [{name: extra, rules: [{record: one, expr: %s}]}]"
        self.upgrade(values={"workspaces": {"kubernetes": {"rules": {"extra": extra % "vector(1)"}}}})
        self.eventually("the new rules", lambda: rules() == ["extra", "targets"])
        plane.run("helm", "rollback", "flotilla", "--namespace=flotilla", "--wait", "--wait-for-jobs")
        self.eventually("the old rules", lambda: rules() == ["targets"])
        self.assert_refused("set the value issuer.url", "--set=issuer.url=https://issuer.example")
        self.assertEqual(secrets, [plane.secret("flotilla", name) for name in ["flotilla-root", "flotilla-tls"]])
        self.assertEqual((workspace, pods), (self.workspace("kubernetes"), [self.pod(name) for name in NODES]))

    def test_a_rolling_update_waits_for_full_redundancy_and_loses_nothing(self):
        acknowledged, verify = self.write_steadily()
        self.addCleanup(kubelet.held.clear)
        kubelet.held.add("flotilla-0")
        self.pod("flotilla-0").process.stop()
        self.eventually("the failure to show", lambda: self.get("/cluster/status")["data"]["silentNodes"])
        last, first_event = self.pod("flotilla-2"), len(kubelet.events)
        self.kubectl("rollout", "restart", "statefulset/flotilla")
        self.eventually("the preStop hook to wait", lambda: last.pre_stop and "under-replicated" in last.pre_stop.output())
        count = len(acknowledged)
        self.eventually("writes while it waits", lambda: len(acknowledged) > count + 10)
        self.assertTrue(last.process.is_running())
        kubelet.held.clear()
        self.kubectl("rollout", "status", "statefulset/flotilla", "--timeout=5m")
        events = [event for event in kubelet.events[first_event:] if event != ("ready", "flotilla-0")]
        expected = [("started", "flotilla-0")] + [(event, name) for name in reversed(NODES) for event in ["stopped", "started", "ready"]]
        self.assertEqual(events, expected[:-1])
        verify()

    def test_a_pod_that_lost_its_volume_is_ready_only_with_its_replicas(self):
        old, store = self.pod("flotilla-1"), self.nodes()["flotilla-1"]["id"]
        self.kubectl("delete", "persistentvolumeclaim/data-flotilla-1", "pod/flotilla-1", "--wait=false")
        self.eventually("the new pod", lambda: self.pod("flotilla-1") is not old and self.pod("flotilla-1").is_ready)
        shards = json.loads(request(f"http://{self.pod('flotilla-1').address}:9480/cluster/shards", headers=self.root())[1])["data"]
        for shard in shards:
            voters = [replica["store"] for replica in shard["replicas"] if replica["role"].lower() == "voter"]
            self.assertEqual((len(voters), store in voters), (3, False), shard)
        self.eventually(
            "the old store to be empty", lambda: all(n["replicas"] == 0 for n in self.get("/cluster/nodes")["data"] if n["id"] == store)
        )
        self.ctl("remove", str(store))

    def test_replicas_grow_the_cluster_and_drain_before_they_shrink_it(self):
        self.upgrade("--set=replicas=5")
        self.eventually("replicas on the new nodes", lambda: all(self.nodes()[f"flotilla-{ordinal}"]["replicas"] for ordinal in [3, 4]))
        self.assert_refused("would not survive the failure of one", "--set=replicas=1")
        self.assert_refused("still draining: flotilla-", "--set=drainTimeout=0s")
        self.assertTrue(self.pod("flotilla-4").process.is_running())
        self.upgrade()
        self.eventually("three nodes", lambda: sorted(self.nodes()) == NODES)
        self.assertEqual(plane.get(self.namespace, "persistentvolumeclaims/data-flotilla-4")["metadata"]["annotations"]["flotilla/removed"], "true")
        self.assertIn("full redundancy", self.ctl("wait", "redundant", "--timeout=1m"))
        self.assert_refused("kubectl delete pvc data-flotilla-3", "--set=replicas=4")
        self.kubectl("delete", "pvc", "data-flotilla-3", "data-flotilla-4")
        self.upgrade()

    def test_scaling_by_hand_is_refused_or_can_be_undone(self):
        def scale(replicas, *flags):
            return self.kubectl("scale", "statefulset/flotilla", f"--replicas={replicas}", *flags, check=False)

        self.eventually("the policy", lambda: "without draining them" in scale(2, "--dry-run=server").stderr)
        self.assertEqual([scale(replicas, "--dry-run=server").returncode for replicas in [0, 3, 4]], [0, 0, 0])
        self.upgrade("--set=scaleProtection.enabled=false")
        self.eventually("the policy to go", lambda: scale(2).returncode == 0)
        self.eventually("the node to stop", lambda: self.get("/cluster/status")["data"]["silentNodes"])
        self.upgrade("--force-conflicts")
