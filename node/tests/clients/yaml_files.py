"""YAML that Prometheus accepts is accepted with the same values, and YAML that it rejects is rejected.

usage: yaml_files.py URL
"""
import codecs
import json
import os
import socket
import subprocess
import sys
import tempfile
import textwrap
import urllib.error
import urllib.request
from pathlib import Path

import boto3
import yaml
from botocore.exceptions import ClientError
from common import bound, eventually

RULE = "groups:\n- name: g\n  rules:\n  - alert: A\n    expr: up\n"
LABELLED = RULE + "    labels:\n      a: "
ALIASES = "".join(f"  - {{alert: A{n}, expr: up, labels: *l}}\n" for n in range(300))
BOMB = "".join(f"      l{n + 1}: &l{n + 1} [{f'*l{n}, ' * 10}]\n" for n in range(10))
VALUES = [
    "1234e567", ".inf", "-.INF", ".nan", "007", "no", "~", "", "0x", "1_0", "2001-01-01", "=", "<<", "!!str 1", "!custom b", "-x", "a#b",
    "a: b", "'a", "*unknown", "@b", "`b`", "%b", "{{ $x }}", '"\\d"', '"can\\\'t"', '"b"#comment', "|#comment\n        b", "!!int b",
    "'b\n c'", '"b\n\n  c"', "b\t# comment", "b\x01", "\tb", "|\n        b\n        \tc", ">-\n        b\n\n        c",
]  # fmt: skip
RULE_FILES = [LABELLED + value + "\n" for value in VALUES] + [
    RULE + "    labels: &l {a: b}\n" + ALIASES,
    LABELLED + "&l0 b\n" + BOMB,
    RULE + "---\n",
    RULE + "...\n",
    "---\n" + RULE + "---\n" + RULE,
    RULE + "---\n[\n",
    "%YAML 1.1\n---\n" + RULE,
    "# no rules yet\n",
    "groups:\n",
    "\ufeff" + RULE.replace("\n", "\r\n"),
    RULE + "    expr: down\n",
    RULE + "\tfor: 1m\n",
    RULE + "   for: 1m\n",
    RULE + "    labels: {\n  a: b,\n}\n",
    RULE + "    labels: &l {a: b}\n  - alert: B\n    expr: up\n    labels: {<<: *l, a: c}\n",
    RULE + "    labels: {<<: b}\n",
    RULE + "    labels: &l {a: *l}\n",
    json.dumps(yaml.safe_load(RULE), indent="\t"),
    "- a\n",
]
RELABEL_RULES = [f"- target_label: t\n  replacement: {value}\n" for value in VALUES] + [
    "- {source_labels: [a], regex: , action: drop}",
    "- {source_labels: [a, b], separator: , target_label: t, replacement: }",
    "- {source_labels: [a], regex: null, action: KEEP}",
    "- {source_labels: [no, 1e3], regex: 1.10, target_label: on}",
    "- {source_labels: , target_label: t}",
    "- {source_labels: a, target_label: t}",
    "- {target_label: t, action: }",
    "- {target_label: t, unknown: 1}",
    "- {target_label: t, target_label: u}",
    "- &a {target_label: t, regex: a}\n- {<<: *a, regex: b}\n- {regex: c, <<: *a}\n- *a",
    "- target_label: t\n-\n",
    "[]",
] + [
    f"- {{source_labels: [a], target_label: t, action: hashmod, modulus: {number}}}"
    for number in ["1e3", "0x10", "010", "1_000", "2.0", "2.5", "'5'", "-1", "", "many"]
]
DEFAULTS = {"source_labels": [], "separator": ";", "regex": "(.*)", "modulus": "0", "target_label": "", "replacement": "$1", "action": "replace"}


def send(url, method="GET", body=None):
    try:
        answer = urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/yaml"}, method=method))
    except urllib.error.HTTPError as error:
        answer = error
    return answer.status, answer.read()


def compare_rule_files(url, folder):
    """Yields the files on which promtool and the control plane disagree."""
    amp = boto3.client("amp", endpoint_url=url, region_name="us-east-1")
    amp.create_rule_groups_namespace(workspaceId="default", name="n", data=RULE.encode())
    files = [text.encode() for text in RULE_FILES] + [codecs.BOM_UTF16_LE + RULE.encode("utf-16-le"), (LABELLED + "ü").encode("latin-1")]
    verdicts = set()
    for data in files:
        (folder / "rules.yml").write_bytes(data)
        checked = subprocess.run([os.environ["PROMTOOL"], "check", "rules", folder / "rules.yml"], capture_output=True, check=False)
        try:
            amp.put_rule_groups_namespace(workspaceId="default", name="n", data=data)
            error = None
        except ClientError as refusal:
            error = refusal.response["Error"]["Message"]
        verdicts.add(error is None)
        if (checked.returncode == 0) != (error is None):
            yield data[:200], checked.stderr, error
    assert verdicts == {True, False}


def complete(rules):
    return [DEFAULTS | {name: str(value) if name == "modulus" else value for name, value in rule.items()} for rule in rules]


def restore_empty(rule):
    """Prometheus shows an empty regex as null, and leaves out a separator or replacement only if it is empty."""
    return {"separator": "", "replacement": ""} | rule | ({"regex": ""} if rule.get("regex") == "null" else {})


def compare_relabel_rules(url, prometheus, config):
    """Yields the rules that Prometheus and Flotilla read differently."""
    for text in RELABEL_RULES:
        config.write_text("scrape_configs:\n- job_name: j\n  relabel_configs:\n" + textwrap.indent(text, "    "))
        expected = None
        if send(f"{prometheus}/-/reload", "POST")[0] == 200:
            shown = json.loads(send(f"{prometheus}/api/v1/status/config")[1])["data"]["yaml"]
            expected = complete(map(restore_empty, yaml.load(shown, yaml.BaseLoader)["scrape_configs"][0].get("relabel_configs", [])))
        status, body = send(f"{url}/workspaces/default/ingest-rules", "PUT", text.encode())
        assert status in (200, 400), (text, body)
        actual = complete(json.loads(body)["data"]["write_relabel_configs"]) if status == 200 else None
        if actual != expected:
            yield text, expected, actual or body


def is_ready(prometheus):
    try:
        return send(f"{prometheus}/-/ready")[0] == 200
    except OSError:
        return False


def main(url, folder):
    differences = list(compare_rule_files(url, folder))
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    config = folder / "prometheus.yml"
    config.write_text("")
    flags = [f"--config.file={config}", f"--storage.tsdb.path={folder}/data", f"--web.listen-address={address}", "--web.enable-lifecycle"]
    with subprocess.Popen([os.environ["PROMETHEUS"], *flags], stderr=subprocess.DEVNULL) as server:
        try:
            eventually("Prometheus is ready", lambda: is_ready(f"http://{address}"))
            differences += compare_relabel_rules(url, f"http://{address}", config)
        finally:
            server.kill()
    assert not differences, "\n".join(map(repr, differences))


bound(240)
with tempfile.TemporaryDirectory() as temporary:
    main(sys.argv[1], Path(temporary))
