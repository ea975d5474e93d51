"""Reads the public rules and dashboard queries from the conformance data."""

import json
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from string import Template

from launcher import BenchmarkError, Json

from .model import Site

RULE_FOLDERS = ("kube-prometheus", "kubernetes-mixin", "node-mixin")
RULE_NAME = re.compile(r"^[ -]*(?:alert|record): '?([\w:]+)", re.MULTILINE)
# The mixins' default selectors, and those of kube-prometheus-stack, whose job names the site has.
SELECTORS = {'job="cadvisor"': 'job="kubelet", metrics_path="/metrics/cadvisor"', 'job="node"': 'job="node-exporter"'}


def rule_files(conformance: Path, pending_s: int | None) -> list[str]:
    """Returns the text of each rule file. `pending_s` replaces the `for` of all alerts.

    The stack has its own rendering of most other files. Two copies would write the same series, so a file that repeats a rule is left out.
    """
    documents = (conformance / "kubernetes/kube-prometheus-stack.yaml").read_text().split("\n---\n")
    files = [textwrap.dedent(text.partition("\nspec:\n")[2]) + "\n" for text in documents if "\nkind: PrometheusRule\n" in text]
    for folder in RULE_FOLDERS:
        known = set(RULE_NAME.findall("".join(files)))
        texts = (path.read_text() for path in sorted((conformance / "rules" / folder).glob("*.yaml")))
        files += [text for text in texts if known.isdisjoint(RULE_NAME.findall(text))]
    for default, selector in SELECTORS.items():
        files = [text.replace(default, selector) for text in files]
    return files if pending_s is None else [re.sub(r"(?m)^( +for:) \w+$", rf"\1 {pending_s}s", text) for text in files]


def panel_targets(panel: Json) -> Iterator[Json]:
    yield from (target for target in panel.get("targets", []) if target.get("expr") and not target.get("hide"))
    for child in panel.get("panels", []):
        yield from panel_targets(child)


def dashboard_queries(conformance: Path, site: Site) -> list[tuple[str, bool]]:
    """Returns each query, and whether it is an instant query. The variables select all pods of a namespace that the outage affects."""
    variables = {"cluster": "", "namespace": site.crashing[0].workload.namespace, "pod": ".*", "created_by": ".*"}
    variables["__rate_interval"] = f"{4 * site.settings.interval_s}s"
    queries = []
    for path in sorted(conformance.glob("dashboards/k8s-*.json")):
        job = "kube-state-metrics" if "pods" in path.name else "node-exporter"
        for target in panel_targets(json.loads(path.read_text())):
            queries.append((Template(target["expr"]).safe_substitute(variables, job=job), bool(target.get("instant"))))
    if not queries:
        raise BenchmarkError(f"no Kubernetes dashboards in {conformance}")
    return queries
