"""The rows of interfaces.py. Each names the routes and tools that it covers, which a test compares with those of the binary."""

import contextlib
import gzip
import http.client
import itertools
import json
import shutil
import subprocess
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, TypeVar

import interfaces_data as data
from dashboards_cost import WRITE_HEADERS
from launcher import BenchmarkError, Server

Kind = Literal["prometheus", "victoria-metrics", "flotilla"]
T = TypeVar("T")
PROTOBUF = {"Content-Type": "application/x-protobuf"}
# Debian builds Prometheus without its OTLP receiver.
OTLP_PATHS = {"flotilla": "/api/v1/otlp/v1/metrics", "victoria-metrics": "/opentelemetry/v1/metrics"}
RULES = "groups: [{name: g, interval: 1m, rules: [{record: NAME, expr: 'sum by (deployment) (rate(game_0[5m]))'}]}]"


class Client:
    """Calls one server with the small or the large input of a row."""

    def __init__(self, server: Server, kind: Kind, end_s: int, hours: int) -> None:
        self.server, self.kind, self.end_s, self.first_s = server, kind, end_s, end_s - hours * 3600
        self.address = urllib.parse.urlsplit(server.spec["api"]).netloc
        self.url = f"http://{self.address}"
        self.connection = http.client.HTTPConnection(self.address, timeout=600)
        self.numbers, self.deletes = itertools.count(), itertools.count()
        self.is_large = False

    def size(self, small: T, large: T) -> T:
        return large if self.is_large else small

    def send(self, method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> bytes:
        self.connection.request(method, path, body, headers or {})
        response = self.connection.getresponse()
        answer = response.read()
        if response.status >= 300:
            raise BenchmarkError(f"{method} {path}: {response.status} {answer[:500]!r}")
        return answer

    def get(self, route: str, match: str | None = None, **form: object) -> None:
        query = urllib.parse.urlencode(form | {"nocache": 1} | ({"match[]": match} if match else {}))
        answer = self.send("GET", f"{route if route.startswith('/') else '/api/v1/' + route}?{query}")
        if not answer or answer.endswith((b'"data":[]}', b'"result":[]}}')):
            raise BenchmarkError(f"GET {route}?{query} has found nothing")

    def last(self, seconds: int) -> dict[str, int]:
        return {"start": max(self.first_s, self.end_s - seconds), "end": self.end_s}

    def run(self, *words: object, stdin: bytes = b"") -> None:
        done = subprocess.run([str(word) for word in words], input=stdin, capture_output=True, check=False, cwd=self.server.directory)
        if done.returncode:
            raise BenchmarkError(f"{words[0]} {words[1]} exited with {done.returncode}: {done.stderr[-500:]!r} {done.stdout[-500:]!r}")

    def ctl(self, *words: object) -> None:
        self.run("flotilla", "ctl", f"--url={self.url}", *words)

    def fresh(self, name: str) -> Path:
        """Returns a path at which nothing is."""
        path = self.server.directory / name
        shutil.rmtree(path, ignore_errors=True)
        with contextlib.suppress(FileNotFoundError):
            path.unlink()
        return path


@dataclass(frozen=True)
class Row:
    """`peer` is the server to compare with, and `ratio_max` the target for the large input. That for the small one is 1."""

    title: str
    covers: str
    call: Callable[[Client], object]
    peer: Kind | None = "prometheus"
    ratio_max: float = 0.5
    has_small_input: bool = True
    # Whether it runs a program, whose CPU time counts too.
    is_tool: bool = False


POD, GAMES, HOUR_S, ALWAYS_S = '{pod="game-100"}', '{namespace="games"}', 3600, 10**9


def query_present(c: Client) -> None:
    c.get("query", query=c.size('sum(rate(game_0{deployment="d7"}[2m]))', "sum by (pod) (rate(game_0[5m]))"), time=c.end_s)


def query_past(c: Client) -> None:
    c.get("query", query=c.size('max_over_time(host_0{node="host-1"}[6h])', "sum by (deployment) (increase(game_0[6h]))"), time=c.end_s)


def query_range(c: Client) -> None:
    query = c.size(f"rate(game_0{POD}[1m])", "sum by (deployment) (rate(game_0[5m]))")
    c.get("query_range", None, query=query, step=60, **c.last(c.size(HOUR_S, 6 * HOUR_S)))


def remote_read(c: Client, *, is_streamed: bool, encoding: str = "identity") -> None:
    labels = c.size({"pod": "game-100"}, {"__name__": "game_0|host_.*"})
    body = data.remote_read(labels, c.end_s - c.size(HOUR_S, 6 * HOUR_S), c.end_s, is_streamed=is_streamed)
    if len(c.send("POST", "/api/v1/read", body, WRITE_HEADERS | {"Accept-Encoding": encoding})) < 100:
        raise BenchmarkError("remote read has found nothing")


def cardinality(c: Client, route: str) -> None:
    selector = c.size(POD, GAMES)
    if c.kind == "flotilla":
        c.get(f"cardinality/{route}", None, selector=selector, **{"label_names[]": "pod"})
    elif route == "active_series":
        c.get("series", selector, **c.last(600))
    else:
        c.get("status/tsdb", selector, focusLabel="pod")


def otlp_http(c: Client) -> None:
    c.send("POST", OTLP_PATHS[c.kind], data.otlp_export(c.size(0, 10)), PROTOBUF)


def otlp_grpc(c: Client) -> None:
    """Both servers get a new connection for each export."""
    body = gzip.compress(data.otlp_export(c.size(0, 10)), 1)
    if c.kind == "flotilla":
        headers = ["--http2-prior-knowledge", "-HContent-Type: application/grpc", "-Hgrpc-encoding: gzip"]
        path, body = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export", b"\x01" + len(body).to_bytes(4) + body
    else:
        headers, path = ["-HContent-Type: application/x-protobuf", "-HContent-Encoding: gzip"], OTLP_PATHS[c.kind]
    c.run("curl", "--fail", "--noproxy", "*", *headers, "--data-binary", "@-", c.url + path, stdin=body)


def export(c: Client, form: str, output: Path) -> None:
    selector, times = c.size(POD, '{__name__=~"game_0|host_.*"}'), c.last(6 * HOUR_S)
    if c.kind == "flotilla":
        flags = [f"--{name}={value}" for name, value in times.items()]
        c.run("flotilla", "tool", "export", f"--url={c.url}", f"--match={selector}", f"--format={form}", f"--output={output}", *flags)
    else:
        route = {"blocks": "export/native", "json-lines": "export", "openmetrics": "export"}[form]
        query = urllib.parse.urlencode({"match[]": selector, "format": "prometheus" if form == "openmetrics" else "", **times})
        c.run("curl", "--fail", "--noproxy", "*", "--output", output, f"{c.url}/api/v1/{route}?{query}")


def import_blocks(c: Client) -> None:
    blocks, copy = c.server.directory.parent / c.size("small-blocks", "large-blocks"), next(c.numbers)
    if c.kind == "victoria-metrics":
        flags = [f"--prom-snapshot={blocks}", f"--vm-addr={c.url}", f"--vm-extra-label=copy={copy}"]
        c.run("vmctl", "prometheus", "-s", "--disable-progress-bar", *flags)
        c.send("GET", "/internal/force_flush")
        return
    if not blocks.exists():
        export(c, "blocks", blocks)
    c.run("flotilla", "tool", "import", f"--url={c.url}", f"--label=copy={copy}", f"--state-dir={c.fresh('state')}", blocks)


def import_lines(c: Client) -> None:
    c.send("POST", "/api/v1/import", data.json_lines(*c.size((1, 10), (1000, 240))))


def backfill(c: Client, *flags: str) -> None:
    name, times = f"recorded_{next(c.numbers)}", c.last(c.size(600, 6 * HOUR_S))
    rules, range_flags = RULES.replace("NAME", name), [f"--{name}={value}" for name, value in times.items()]
    if c.kind == "flotilla":
        c.send("PUT", "/config/v1/rules/bench", rules.encode())
        c.ctl("rules", "backfill", "bench", *range_flags, *flags)
        c.send("DELETE", "/config/v1/rules/bench")
    else:
        (file := c.fresh("rules.yml")).write_text(rules)
        c.run("promtool", "tsdb", "create-blocks-from", "rules", f"--url={c.url}", f"--output-dir={c.fresh('backfill')}", *range_flags, file)


def backup(c: Client) -> None:
    """Makes a full backup, and restores it beside the original."""
    if c.kind == "flotilla":
        c.ctl("backup", "create", "--workspace=default", "--wait")
        c.ctl("backup", "restore", "--workspace=default", f"--as=restored-{next(c.numbers)}", "--wait")
        backup_id = json.loads(c.send("GET", "/cluster/backups"))["data"][-1]["id"]
        c.ctl("backup", "forget", backup_id, "--wait")
    else:
        store = f"fs://{c.fresh('backups')}"
        c.run("vmbackup", f"-storageDataPath={c.server.directory}/data", f"-snapshot.createURL={c.url}/snapshot/create", f"-dst={store}")
        c.run("vmrestore", f"-src={store}", f"-storageDataPath={c.fresh('restored')}")


def delete(c: Client) -> None:
    number = next(c.deletes)
    selector = c.size(f'{{pod="game-{1000 + number}"}}', f'game_{1 + number // 25 % 7}{{deployment="d{number % 25}"}}')
    c.send("POST", f"/api/v1/admin/tsdb/delete_series?{urllib.parse.urlencode({'match[]': selector})}")


def delete_and_clean(c: Client) -> None:
    delete(c)
    c.send("POST", "/api/v1/admin/tsdb/clean_tombstones")


def dry_runs(c: Client) -> None:
    label, value = c.size(("pod", "game-100"), ("namespace", "games"))
    rules = {"write_relabel_configs": [{"action": "drop", "source_labels": [label], "regex": value}]}
    c.send("POST", "/workspaces/default/ingest-rules/dry-run", json.dumps(rules).encode())
    retention = {"rules": [{"selector": c.size(POD, GAMES), "days": 1}]}
    c.send("POST", "/workspaces/default/retention-rules/dry-run", json.dumps(retention).encode())


def digest(c: Client) -> None:
    shards = json.loads(c.send("GET", "/cluster/workspaces/default"))["data"]["generations"][-1]["shards"]
    c.send("GET", f"/cluster/shards/{shards[0]}/digest")


VM: Kind = "victoria-metrics"
# Reads come first, because the others change the data. Federation needs samples of the last five minutes.
ROWS = [
    Row("`federate`", "Federate", lambda c: c.get("/federate", c.size(POD, '{node=~".+"}'))),
    Row("`query` of the present", "Query", query_present),
    Row("`query` over 6 hours", "Query", query_past),
    Row("`query_range`", "QueryRange", query_range),
    Row("`series` of the last minute", "Series", lambda c: c.get("series", c.size(POD, GAMES), **c.last(60))),
    Row("`series` of 6 hours", "Series", lambda c: c.get("series", c.size(POD, "game_0"), **c.last(6 * HOUR_S))),
    Row("`labels`", "Labels", lambda c: c.get("labels", c.size(POD, GAMES), **c.last(c.size(300, ALWAYS_S)))),
    Row("Label values of 5 minutes", "LabelValues", lambda c: c.get(f"label/{c.size('deployment', 'pod')}/values", None, **c.last(300))),
    Row("Label values of all time", "LabelValues", lambda c: c.get(f"label/{c.size('deployment', 'pod')}/values")),
    Row("`query_exemplars`", "QueryExemplars", lambda c: c.get("query_exemplars", None, query=c.size(POD, "game_0"), **c.last(6 * HOUR_S))),
    # Prometheus would answer a call with the same limit from a cache, for 30 s.
    Row("`status/tsdb`", "TsdbStatus", lambda c: c.get("status/tsdb", limit=c.size(10, 10_000) - next(c.numbers) % 2)),
    Row("Cardinality of names", "LabelNamesCardinality", lambda c: cardinality(c, "label_names"), VM),
    Row("Cardinality of values", "LabelValuesCardinality", lambda c: cardinality(c, "label_values"), VM),
    Row("Active series", "ActiveSeries", lambda c: cardinality(c, "active_series"), VM),
    Row("`metric_names_stats`", "MetricNamesStats", lambda c: c.get("status/metric_names_stats", limit=c.size(1, 1000)), VM),
    Row("Cost report", "ShowCostReport", lambda c: c.get("/workspaces/default/cost"), None, has_small_input=False),
    Row("Dry runs of ingest and retention rules", "TryIngestRules DryRun", dry_runs, None),
    Row("Digest of a shard", "ShardDigest", digest, None, has_small_input=False),
    Row("Remote read of samples", "RemoteRead", lambda c: remote_read(c, is_streamed=False)),
    Row("Streamed remote read", "RemoteRead", lambda c: remote_read(c, is_streamed=True), ratio_max=2),
    Row("The same, accepting gzip", "RemoteRead", lambda c: remote_read(c, is_streamed=True, encoding="gzip"), ratio_max=2),
    Row("`tool export`, blocks", "export", lambda c: export(c, "blocks", c.fresh("out")), VM, is_tool=True),
    Row("`tool export`, JSON lines", "export", lambda c: export(c, "json-lines", c.fresh("out")), VM, is_tool=True),
    Row("`tool export`, OpenMetrics", "export", lambda c: export(c, "openmetrics", c.fresh("out")), VM, is_tool=True),
    Row("`tool compare`", "compare", lambda c: c.run("flotilla", "tool", "compare", c.url, c.url), None, has_small_input=False, is_tool=True),
    Row("`ctl rules backfill`", "Backfill", backfill, is_tool=True),
    Row("The same with `--replace`", "PlanBackfill", lambda c: backfill(c, "--replace"), is_tool=True),
    Row("`tool import`", "import Chunks", import_blocks, VM, is_tool=True),
    Row("Import of JSON lines", "Lines", import_lines, VM),
    Row("Remote write", "RemoteWrite", lambda c: c.send("POST", "/api/v1/write", data.remote_write(c.size(10, 2000)), WRITE_HEADERS)),
    Row("OTLP over HTTP", "Http", otlp_http, VM),
    Row("OTLP over gRPC", "Grpc", otlp_grpc, VM),
    Row("`delete_series`", "DeleteSeries", delete),
    Row("The same and `clean_tombstones`", "CleanTombstones", delete_and_clean, has_small_input=False),
    Row("Backup and restore", "Create Restore", backup, VM, has_small_input=False, is_tool=True),
]
