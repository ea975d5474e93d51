"""What the Helm chart renders for `scrape`, checked without a cluster."""

import base64
import json
import tempfile
import unittest
from pathlib import Path
from typing import Any

import yaml
from control_plane import CHART
from harness import BINARY, run
from test_chart import pod_spec, render, template

Objects = dict[tuple[str, str], Any]

ACCOUNT_TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"
SCRAPE_TOKEN = "/etc/flotilla/scrape-token/token"
METRICS_TOKEN = "/etc/flotilla/metrics/token"
RULES = {"groups": [{"name": "up", "rules": [{"record": "job:up:sum", "expr": "sum by (job) (up)"}]}]}
SELECTIONS = [{"namespaces": ["shop"]}, {"workspace": "team", "namespaceSelector": "team=a", "selector": "tier in (web)"}]
RECIPIENTS = [{"networks": ["10.0.0.0/20"], "ports": [10250]}]
MONITORS = {"enabled": True, "selections": SELECTIONS, "ports": [80, "9000-9999"], "tokenRecipients": RECIPIENTS}
FULL = {
    "workspaces": {"team": {"id": "team-id"}},
    "collection": {"cluster": "eu", "extraScrapeConfigs": [{"job_name": "extra", "sample_limit": 1000000}]},
    "scrape": {"enabled": True, "ruleFiles": {"main": RULES}, "monitors": MONITORS},
}


def scrape(**values: object) -> dict[str, Any]:
    return {"scrape": {"enabled": True} | values}


def files(objects: Objects) -> dict[str, str]:
    return {name: base64.b64decode(data).decode() for name, data in objects["Secret", "flotilla-scrape-files"]["data"].items()}


class Scrape(unittest.TestCase):
    def test_helm_lint_passes_and_rendering_is_repeatable(self) -> None:
        run("helm", "lint", "--strict", CHART, "--values=-", input=json.dumps(FULL))
        self.assertEqual(template(FULL).stdout, template(FULL).stdout)
        self.assertEqual([name for (kind, name) in render(FULL, release="r" * 53) if not kind.startswith(("Cluster", "Validating")) and len(name) > 63], [])

    def test_scraping_is_off_by_default_and_for_values_that_lack_it(self) -> None:
        default = template({}).stdout
        self.assertNotIn("scrape", default.lower())
        self.assertEqual(template({"scrape": None}).stdout, default)
        self.assertEqual(template({"scrape": FULL["scrape"] | {"enabled": False}}).stdout, default)

    def test_the_settings_name_mounted_files_and_the_id_of_the_workspace(self) -> None:
        objects = render(FULL | scrape(workspace="team"))
        pod = pod_spec(objects["StatefulSet", "flotilla"])
        (container,) = pod["containers"]
        settings = {item["name"].removeprefix("FLOTILLA_SCRAPE__"): item["value"] for item in container["env"] if "SCRAPE" in item["name"]}
        secrets = {volume["name"]: volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume}
        mounts = {mount["mountPath"]: secrets.get(mount["name"]) for mount in container["volumeMounts"] if "subPath" not in mount}
        for path in [Path(settings.pop("CONFIG_FILE")), Path(settings.pop("SOURCES_FILE"))]:
            self.assertIn(path.name, objects["Secret", mounts[str(path.parent)]]["data"])
        self.assertEqual(settings, {"WORKSPACE": "team-id", "ADD_EXTERNAL_LABELS": "true"})
        self.assertEqual(objects["Secret", mounts[str(Path(SCRAPE_TOKEN).parent)]]["type"], "kubernetes.io/service-account-token")

    def test_a_change_of_the_configuration_restarts_no_pod(self) -> None:
        changed = FULL | {"scrape": FULL["scrape"] | {"config": "rule_files: []", "files": {"targets.yml": [{"targets": []}]}}}
        pods = [render(values)["StatefulSet", "flotilla"] for values in [FULL | scrape(), FULL, changed]]
        self.assertEqual(pods, [pods[0]] * 3)

    def test_the_default_jobs_send_only_the_scrape_token(self) -> None:
        jobs = yaml.safe_load(files(render(FULL))["kubernetes.yml"])["scrape_configs"]
        tokens = {job["job_name"]: job.get("authorization", {}).get("credentials_file") for job in jobs}
        annotated = [job + kind for job in ["pods", "services"] for kind in ["", "-kube-state-metrics"]]
        expected = dict.fromkeys(["apiserver", "kubelet", "cadvisor"], SCRAPE_TOKEN) | dict.fromkeys([*annotated, "extra"])
        self.assertEqual(tokens, expected | {"flotilla": METRICS_TOKEN})

    def test_further_annotations_and_sidecars_need_a_value(self) -> None:
        for collection in [{}, {"extendedAnnotations": True}]:
            jobs = files(render(FULL | {"collection": collection}))["kubernetes.yml"]
            for text in ["pods-honor-labels", "services-honor-labels", "replacement: honor-labels", "__param_", "true;.*metrics"]:
                self.assertEqual(text in jobs, bool(collection), text)

    def test_a_configuration_of_the_user_stays_as_written_except_for_the_token(self) -> None:
        config = f"# Mine\nscrape_configs:\n  - {{job_name: 007, bearer_token_file: {ACCOUNT_TOKEN}, sample_limit: 1000000}}\n"
        self.assertEqual(files(render(scrape(config=config)))["prometheus.yml"], config.replace(ACCOUNT_TOKEN, SCRAPE_TOKEN))
        mapping = {"scrape_configs": [{"job_name": "a", "sample_limit": 1000000}]}
        done = template(scrape(config=mapping))
        self.assertEqual((yaml.safe_load(files(render(scrape(config=mapping)))["prometheus.yml"]), done.stderr), (mapping, ""))

    def test_the_sources_file_has_the_selections_with_the_ids_of_their_workspaces(self) -> None:
        (source,) = yaml.safe_load(files(render(FULL))["sources.yml"])["sources"]
        expected = [
            {"workspace": "default", "namespaces": ["shop"]},
            {"workspace": "team-id", "namespace_selector": "team=a", "selector": "tier in (web)"},
        ]
        self.assertEqual((source["kubernetes"]["monitors"], source["kubernetes"]["token_recipients"]), (expected, RECIPIENTS))
        self.assertEqual((source["ports"], source["kubernetes"]["scrape_token_file"]), (MONITORS["ports"], SCRAPE_TOKEN))
        existing = render(scrape(workspace="ws-1234", monitors={"enabled": True}))
        self.assertEqual(yaml.safe_load(files(existing)["sources.yml"])["sources"][0]["kubernetes"]["monitors"], [{"workspace": "ws-1234"}])
        extra = [{"name": "lab", "networks": ["192.168.0.0/24"]}]
        self.assertEqual(yaml.safe_load(files(render(scrape(extraSources=extra)))["sources.yml"]), {"sources": extra})

    def test_the_preset_leaves_kubernetes_to_the_monitors_and_reads_all_kinds(self) -> None:
        def parts(scrape: dict[str, Any]) -> tuple[list[str], dict[str, Any], list[str]]:
            objects = render({"collection": FULL["collection"], "scrape": scrape})
            jobs = [job["job_name"] for job in yaml.safe_load(files(objects)["kubernetes.yml"])["scrape_configs"]]
            rules = [rule for (kind, _), item in objects.items() if kind == "ClusterRole" for rule in item["rules"]]
            (plurals,) = [rule["resources"] for rule in rules if rule.get("apiGroups") == ["monitoring.coreos.com"]]
            return jobs, yaml.safe_load(files(objects)["sources.yml"])["sources"][0]["kubernetes"], plurals

        preset = {"preset": "kube-prometheus-stack"}
        jobs, cluster, plurals = parts(preset)
        (selection,) = cluster["monitors"]
        self.assertEqual((jobs, selection["external_labels"]), (["flotilla", "extra"], {"cluster": "eu"}))
        self.assertEqual((len(plurals), cluster["token_recipients"]), (6, [{"nodes": True, "ports": [10250, 10257, 10259]}]))
        _, cluster, plurals = parts(preset | {"monitors": {"tokenRecipients": RECIPIENTS, "selections": [{"kinds": ["Probe"]}]}})
        self.assertEqual((plurals, cluster["token_recipients"]), (["probes"], RECIPIENTS))
        _, cluster, plurals = parts({"enabled": True, "monitors": {"enabled": True}})
        self.assertEqual((len(plurals), cluster["monitors"]), (4, [{"workspace": "default"}]))
        self.assertEqual(cluster.keys(), {"monitors", "token_recipients", "scrape_token_file", "ca_file"})

    def test_the_nodes_may_scrape_each_other_under_the_network_policy(self) -> None:
        objects = render(scrape() | {"networkPolicy": {"clients": [{"podSelector": {"matchLabels": {"a": "b"}}}]}})
        policy = objects["NetworkPolicy", "flotilla"]["spec"]
        labels = objects["StatefulSet", "flotilla"]["spec"]["template"]["metadata"]["labels"]
        self.assertEqual(policy["policyTypes"], ["Ingress"])
        self.assertLessEqual(policy["ingress"][1]["from"][0]["podSelector"]["matchLabels"].items(), labels.items())

    def test_invalid_values_are_refused_with_their_cause(self) -> None:
        for values, cause in [
            (scrape(workspace="typo"), "typo, which is not listed"),
            (scrape(workspace="team") | {"workspaces": {"team": {}}}, "needs workspaces.team.id"),
            (scrape(monitors={"enabled": True, "selections": [{"workspace": "typo"}]}), "typo, which is not listed"),
            (scrape(monitors={"selections": [{"namespace": "a"}]}), "'namespace' not allowed"),
            (scrape(monitors={"networks": ["internal"]}), "/scrape/monitors/networks"),
            (scrape(config="scrape_configs: []", ruleFiles={"main": RULES}), "scrape.ruleFiles has no effect"),
            (scrape(monitors={"dashboards": True}), "scrape.monitors.dashboards has no effect"),
            (scrape(preset="typo"), "/scrape/preset"),
            (scrape(files={"sources.yml": ""}), "cannot replace sources.yml"),
            (scrape() | {"collection": {"cluster": "a"}, "agent": {"enabled": True}}, "would both scrape"),
        ]:
            with self.subTest(cause):
                done = template(values, check=False)
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(cause, done.stderr)

    def write_files(self) -> Path:
        """Writes the files of `FULL` into a folder, with the paths in a pod replaced by paths in it."""
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        run(BINARY, "ctl", "certs", "ca", "--dir", folder)
        (folder / "token").write_text("token")
        for name, text in files(render(FULL)).items():
            for path in [SCRAPE_TOKEN, ACCOUNT_TOKEN, METRICS_TOKEN]:
                text = text.replace(str(Path(path).parent), str(folder))
            (folder / name).write_text(text)
        return folder

    def test_promtool_accepts_the_files(self) -> None:
        self.assertIn("1 rules found", run("promtool", "check", "config", self.write_files() / "prometheus.yml").stdout)

    def test_flotilla_accepts_the_files(self) -> None:
        run(BINARY, "tool", "check-config", self.write_files() / "prometheus.yml")
