"""What the Helm chart renders, checked without a cluster."""

import base64
import json
import tempfile
import tomllib
import unittest
from collections.abc import Mapping
from pathlib import Path

import yaml
from control_plane import CHART, EXAMPLES
from harness import BINARY, ROOT, run

# Turns on everything that needs no custom resource.
EVERYTHING = {
    "replicas": 5,
    "tls": {"https": True},
    "encryption": {"enabled": True},
    "backup": {"url": "s3://bucket/prefix", "endpoint": "http://127.0.0.1:1", "existingSecret": "bucket"},
    "cold": {"url": "s3://bucket/cold", "endpoint": "http://127.0.0.1:1", "existingSecret": "bucket", "after": "14d"},
    "ingress": {"enabled": True, "host": "metrics.example", "className": "example", "tlsSecret": "ingress"},
    "networkPolicy": {"clients": [{"namespaceSelector": {"matchLabels": {"team": "a"}}}]},
    "settings": {"query": {"max_samples": 100000000, "enable_feature": ["promql-experimental-functions", "promql-per-step-stats"]}},
    "extraEnv": [{"name": "FLOTILLA_LOG__FORMAT", "value": "json"}],
    "tolerations": [{"key": "dedicated", "operator": "Exists"}],
    "imagePullSecrets": [{"name": "registry"}],
    "workspaces": {"otel": {}},
    "collection": {"cluster": "test", "extraScrapeConfigs": [{"job_name": "extra", "kubernetes_sd_configs": [{"role": "service"}]}]},
    "agent": {"enabled": True, "replicas": 2},
    "collector": {"enabled": True, "workspace": "otel"},
    "monitoring": {"dashboards": {"enabled": True}},
}


def template(values, *flags, release="flotilla", **options):
    return run("helm", "template", release, CHART, "--values=-", *flags, input=json.dumps(values), **options)


def render(values, *flags, **options):
    """Returns the objects by kind and name."""
    objects = filter(None, yaml.safe_load_all(template(values, *flags, **options).stdout))
    return {(item["kind"], item["metadata"]["name"]): item for item in objects}


def pod_spec(item):
    return item["spec"]["template"]["spec"]


class Chart(unittest.TestCase):
    def test_helm_lint_passes(self):
        run("helm", "lint", "--strict", CHART)
        run("helm", "lint", "--strict", CHART, "--values", EXAMPLES / "values.yaml", "--values", EXAMPLES / "roles.yaml")
        run("helm", "lint", "--strict", CHART, "--values=-", input=json.dumps(EVERYTHING))

    def test_the_chart_has_the_version_of_the_binary(self):
        version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        self.assertEqual(yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"], version)

    def test_with_stale_reads_the_last_pod_stays_ready(self):
        for values, path in [({}, "/-/ready"), ({"settings": {"query": {"stale_reads": True}}}, "/-/ready?for=reads")]:
            container = pod_spec(render(values)["StatefulSet", "flotilla"])["containers"][0]
            self.assertEqual(container["readinessProbe"]["httpGet"]["path"], path)

    def test_invalid_values_are_refused_with_their_cause(self):
        senders = {"collection": {"cluster": "a"}, "agent": {"enabled": True}}
        for values, cause in [
            ({"replicas": 2}, "/replicas"),
            ({"replicas": 0}, "/replicas"),
            ({"replica": 3}, "'replica' not allowed"),
            ({"workspaces": {"a": {"rule": {}}}}, "'rule' not allowed"),
            ({"workspaces": {"a b": {}}}, "a b"),
            ({"ingress": {"enabled": True}}, "ingress.host is required"),
            ({"backup": {"url": "s3://a", "existingClaim": "b"}}, "only one of backup.url"),
            ({"cold": {"url": "s3://a", "existingClaim": "b"}}, "only one of cold.url"),
            ({"cold": {"existingClaim": "a"}, "backup": {"existingClaim": "a"}}, "must be different claims"),
            ({"cold": {"after": "soon"}}, "/cold/after"),
            ({"cold": {"url": "gs://a"}}, "cold.existingSecret is required"),
            ({"aws": {"credentials": "instance"}}, "/aws/credentials"),
            ({"aws": {"credentials": "keys"}}, "aws.existingSecret is required"),
            ({"aws": {"roleArn": "a"}}, "aws.credentials is required"),
            ({"backup": {"url": "gs://a"}}, "backup.existingSecret is required"),
            ({"backup": {"url": "az://a", "azure": {"account": "a"}}}, "exactly one of"),
            ({"agent": {"enabled": True}}, "collection.cluster is required"),
            (senders | {"agent": {"enabled": True, "workspace": "typo"}}, "typo, which is not listed"),
            (senders | {"collector": {"enabled": True}}, "enable only one"),
        ]:
            with self.subTest(values):
                done = template(values, check=False)
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(cause, done.stderr)

    def test_rendering_is_repeatable_and_more_replicas_restart_no_pod(self):
        self.assertEqual(template(EVERYTHING).stdout, template(EVERYTHING).stdout)
        pods = [render({"replicas": count})["StatefulSet", "flotilla"]["spec"]["template"] for count in [3, 7]]
        self.assertEqual(*pods)

    def test_the_longest_release_name_gives_valid_names(self):
        for kind, name in render(EVERYTHING, release="r" * 53):
            if not kind.startswith(("Cluster", "ValidatingAdmission")):
                self.assertLessEqual(len(name), 52 if kind == "StatefulSet" else 63, name)

    def test_scaling_is_guarded_where_kubernetes_has_admission_policies(self) -> None:
        for values, version, is_guarded in [
            ({}, "1.30.0-eks-1", True),
            ({"scaleProtection": None}, "1.34.0", True),
            ({}, "1.29.9", False),
            ({"scaleProtection": {"enabled": False}}, "1.34.0", False),
        ]:
            kinds = {kind for kind, _ in render(values, f"--kube-version={version}")}
            self.assertEqual("ValidatingAdmissionPolicy" in kinds, is_guarded, (values, version))

    def test_the_nodes_and_all_that_scrape_them_have_the_same_token(self) -> None:
        for auth, secret in [({}, "flotilla-metrics"), ({"existingMetricsSecret": "mine"}, "mine")]:
            objects = render(EVERYTHING | {"auth": auth, "monitoring": {"serviceMonitor": {"enabled": True}}})
            for key in [("StatefulSet", "flotilla"), ("Deployment", "flotilla-agent"), ("Deployment", "flotilla-collector")]:
                pod = pod_spec(objects[key])
                self.assertIn({"name": "metrics", "secret": {"secretName": secret}}, pod["volumes"])
                self.assertIn({"name": "metrics", "mountPath": "/etc/flotilla/metrics", "readOnly": True}, pod["containers"][0]["volumeMounts"])
            (endpoint,) = objects["ServiceMonitor", "flotilla"]["spec"]["endpoints"]
            self.assertEqual(endpoint["authorization"], {"credentials": {"name": secret, "key": "token"}})
            self.assertEqual(f"--metrics-secret={secret}" in pod_spec(objects["Job", "flotilla-prepare"])["containers"][0]["args"], not auth)

    def test_only_nodes_may_reach_the_rpc_port(self):
        objects = render(EVERYTHING)
        nodes = objects["StatefulSet", "flotilla"]["spec"]["selector"]
        policy = objects["NetworkPolicy", "flotilla"]["spec"]
        rpc, http = policy["ingress"]
        self.assertEqual((policy["podSelector"], rpc), (nodes, {"ports": [{"port": 9481}], "from": [{"podSelector": nodes}]}))
        own, *clients = http["from"]
        self.assertEqual(clients, EVERYTHING["networkPolicy"]["clients"])
        for (kind, _), item in objects.items():
            if kind in ["Job", "Deployment"]:
                self.assertLessEqual(own["podSelector"]["matchLabels"].items(), item["spec"]["template"]["metadata"]["labels"].items())

    def test_the_node_accepts_the_settings(self):
        for backup in [EVERYTHING["backup"], {"url": "s3://bucket/backup", "roleArn": "arn:aws:iam::000000000000:role/backup"}]:
            (container,) = pod_spec(render(EVERYTHING | {"backup": backup})["StatefulSet", "flotilla"])["containers"]
            environment = {variable["name"]: variable.get("value", "0123456789abcdef") for variable in container["env"]}
            # These name files in the pod.
            environment = {name: value for name, value in environment.items() if "__OIDC_" not in name}
            shown = run(BINARY, "serve", "--bootstrap", "--config.check", env=environment).stdout
            for expected in ["s3://bucket", 'cold.after = "14d"', "100000000", "promql-per-step-stats", "https://metrics.example"]:
                self.assertIn(expected, shown)

    def test_each_source_of_credentials_gives_valid_settings_and_mounts_its_files(self) -> None:
        topics = ["system=arn:aws:sns:eu-west-1:123456789012:a", "*=arn:aws:sns:eu-west-1:123456789012:b*"]
        bucket = {"url": "s3://a", "virtualHosted": True, "sseKmsKey": "alias/a"}
        for aws, store, expected in [
            ({"credentials": "keys", "existingSecret": "s", "snsAllow": topics}, bucket, f'sns.allow = "{",".join(topics)}"'),
            ({"credentials": "profile", "existingSecret": "s", "profile": "ops"}, bucket, 'aws.profile = "ops"'),
            ({"credentials": "web-identity", "roleArn": "role"}, bucket, 'backup.sse_kms_key = "alias/a"'),
            ({"credentials": "pod-identity"}, bucket, 'backup.virtual_hosted = "true"'),
            ({}, {"url": "gs://a", "existingSecret": "s"}, "key.json"),
            ({}, {"url": "az://a", "existingSecret": "s", "azure": {"account": "a"}}, 'backup.azure_key = "(not shown)"'),
            ({}, {"url": "az://a", "azure": {"account": "a", "clientId": "c", "tenantId": "t"}}, 'backup.azure_tenant_id = "t"'),
        ]:
            for section in ["backup", "cold"]:
                with self.subTest(expected, section=section):
                    self.assertIn(expected.replace("backup.", f"{section}."), self.checked_settings({"aws": aws, section: store}))

    def test_the_cold_tier_is_off_by_default_and_can_use_a_claim(self) -> None:
        self.assertNotIn("cold", json.dumps(render({})["StatefulSet", "flotilla"]).lower())
        values = {"cold": {"existingClaim": "days", "after": False, "readOnly": True}}
        shown = self.checked_settings(values)
        for expected in ['cold.url = "file:///cold"', 'cold.after = "false"', 'cold.read_only = "true"']:
            self.assertIn(expected, shown)
        pod = pod_spec(render(values)["StatefulSet", "flotilla"])
        self.assertIn({"name": "cold", "persistentVolumeClaim": {"claimName": "days"}}, pod["volumes"])
        self.assertIn({"name": "cold", "mountPath": "/cold"}, pod["containers"][0]["volumeMounts"])

    def checked_settings(self, values: Mapping[str, object]) -> str:
        """Checks that the files which the settings name are mounted, and returns the settings as the node reads them."""
        pod = pod_spec(render(values)["StatefulSet", "flotilla"])
        (container,) = pod["containers"]
        environment = {item["name"]: item.get("value", "0123456789abcdef") for item in container["env"] if "__OIDC_" not in item["name"]}
        volumes = {volume["name"] for volume in pod["volumes"]}
        mounted = {mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] in volumes}
        self.assertLessEqual({str(Path(value).parent) for name, value in environment.items() if name.endswith("_FILE")}, mounted)
        return str(run(BINARY, "serve", "--bootstrap", "--config.check", env=environment).stdout)

    def test_pods_and_service_accounts_take_annotations_and_labels(self) -> None:
        def metadata(owner: str) -> dict[str, object]:
            labels = {"owner": owner, "app.kubernetes.io/component": "ignored"}
            account = {"annotations": {"account": owner}, "labels": labels}
            return {"podAnnotations": {"pod": owner}, "podLabels": labels, "serviceAccount": account}

        values = EVERYTHING | metadata("node") | {"jobs": metadata("jobs")}
        values |= {name: {"enabled": True, "workspace": workspace} | metadata(name) for name, workspace in [("agent", "default"), ("collector", "otel")]}
        objects, found = render(values), []
        for (kind, _), item in objects.items():
            if kind in ["ServiceAccount", "StatefulSet", "Job", "Deployment"]:
                given, key = (item["metadata"], "account") if kind == "ServiceAccount" else (item["spec"]["template"]["metadata"], "pod")
                found.append((given["labels"]["app.kubernetes.io/component"], given["labels"]["owner"], given["annotations"][key]))
        owners = {"node": "node", "prepare": "jobs", "setup": "jobs", "agent": "agent", "collector": "collector"}
        self.assertCountEqual(found, [(component, owner, owner) for component, owner in owners.items()] * 2)
        self.assertIn("helm.sh/hook", objects["ServiceAccount", "flotilla-prepare"]["metadata"]["annotations"])
        self.assertNotIn("account", objects["Role", "flotilla-prepare"]["metadata"]["annotations"])

    def test_the_alerts_and_dashboards_are_the_shipped_files(self):
        objects = render({"monitoring": {name: {"enabled": True} for name in ["dashboards", "prometheusRule", "serviceMonitor"]}})
        self.assertEqual(objects["PrometheusRule", "flotilla"]["spec"], yaml.safe_load((CHART / "files/alerts.yml").read_text()))
        dashboards = objects["ConfigMap", "flotilla-dashboards"]
        self.assertEqual(dashboards["data"], {f"flotilla-{path.name}": path.read_text() for path in (CHART / "files/dashboards").iterdir()})
        self.assertEqual(dashboards["metadata"]["labels"]["grafana_dashboard"], "1")
        wanted = objects["ServiceMonitor", "flotilla"]["spec"]["selector"]["matchLabels"].items()
        selected = [name for (kind, name), item in objects.items() if kind == "Service" and wanted <= item["metadata"]["labels"].items()]
        self.assertEqual(selected, ["flotilla-headless"])

    def test_the_collectors_deliver_a_backlog_whole_and_in_order_within_their_memory(self):
        example = next(item for item in yaml.safe_load_all((EXAMPLES / "opentelemetry-collector.yaml").read_text()) if "data" in item)
        for config_map in [render(EVERYTHING)["ConfigMap", "flotilla-collector"], example]:
            config = yaml.safe_load(config_map["data"]["config.yml"])
            exporter = config["exporters"]["otlphttp"]
            self.assertEqual((exporter["sending_queue"]["num_consumers"], exporter["retry_on_failure"]["max_elapsed_time"]), (1, 0))
            self.assertEqual(config["service"]["pipelines"]["metrics"]["processors"][0], "memory_limiter")

    def test_the_collector_scrapes_what_the_agent_does_and_may_only_write(self):
        """No collector runs in these tests. Its receiver takes a Prometheus configuration, which promtool checks."""
        objects = render(EVERYTHING)
        agent, collector = (objects["ConfigMap", f"flotilla-{name}"]["data"]["config.yml"] for name in ["agent", "collector"])
        receiver = yaml.safe_load(collector.replace("$$", "$"))["receivers"]["prometheus"]["config"]
        self.assertEqual(receiver["scrape_configs"], yaml.safe_load(agent)["scrape_configs"])
        self.assertEqual(collector.replace("$$", "").count("$"), 1, "only the workspace ID is a variable")
        example = next(item for item in yaml.safe_load_all((EXAMPLES / "opentelemetry-collector.yaml").read_text()) if "data" in item)
        for config in [receiver, yaml.safe_load(example["data"]["config.yml"])["receivers"]["prometheus"]["config"]]:
            with tempfile.TemporaryDirectory() as folder:
                (Path(folder) / "config.yml").write_text(json.dumps(config))
                run("promtool", "check", "config", "--syntax-only", Path(folder) / "config.yml")
        manifest = yaml.safe_load(base64.b64decode(objects["Secret", "flotilla-setup"]["data"]["manifest.yml"]))
        self.assertEqual(manifest["roles"]["flotilla-collector"]["allow"], {"otel": ["aps:RemoteWrite"]})
