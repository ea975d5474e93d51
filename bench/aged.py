#!/usr/bin/env python3
"""Measures what servers cost after months in which every pod is replaced daily.

History goes in through /api/v1/import as JSON lines. A pod has 20 series with 48 samples a day, so labels and indexes dominate.
Each server is then killed and restarted, and answers the queries of dashboards and their variables. With --expire, the retention
of Flotilla is finally lowered to 7 days, to see how much disk space it frees.

Without --servers, the script runs one Flotilla node. The servers file is that of sidebyside.py.
The exit code is 1 if a server cannot be run or fails a request, or if it lists the wrong namespaces.
"""

import argparse
import contextlib
import hashlib
import http.client
import json
import os
import signal
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

from launcher import OPENER, BenchmarkError, Json, Server, run_main, running, single_node, wait_for
from sidebyside import select_servers

DAY_S = 86400
SAMPLE_INTERVAL_S = 1800
SERIES_PER_POD = 20
IMAGES = 100
NAMESPACES = 20
IDLE_S = 15
IDLE_CPU_SHARE = 0.02
IDLE_TIMEOUT_S = 1800
MEASURED_CPU_S = 0.4
RETRY_S = 60
RETENTION_DAYS = 7
RATE = "sum by (namespace) (rate(container_metric_3_total[2h]))"
REQUESTS: tuple[tuple[str, str, dict[str, str]], ...] = (
    ("metric names", "label/__name__/values", {}),
    ("namespaces of a metric", "label/namespace/values", {"match[]": "container_metric_3_total"}),
    ("labels of a job", "labels", {"match[]": '{job="kubelet"}'}),
    ("one deployment", "query_range", {"query": 'sum(rate(container_metric_5_total{pod=~"app-7-.*"}[2h]))'}),
    ("rate by namespace", "query_range", {"query": RATE}),
    ("the same again", "query_range", {"query": RATE}),
)

Figures = dict[str, float]


def call(url: str, body: bytes | None = None, method: str | None = None) -> bytes:
    """Sends JSON, and retries while the server is unavailable."""
    request, deadline = urllib.request.Request(url, body, {"Content-Type": "application/json"}, method=method), time.monotonic() + RETRY_S
    while True:
        try:
            with OPENER.open(request, timeout=300) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            if error.code != 503 or time.monotonic() > deadline:
                reason = error.read().decode(errors="replace")[:500]
                raise BenchmarkError(f"{request.get_method()} {url}: {error.code} {reason}") from error
        time.sleep(0.05)


def await_idle(server: Server) -> None:
    """Waits until compaction has ended: the server creates no files and uses little CPU."""

    def files() -> set[tuple[str, str]]:
        return {(folder, name) for folder, _, names in os.walk(server.directory) for name in names}

    def is_idle() -> bool:
        files_before = files()
        return server.is_quiet(IDLE_S, IDLE_CPU_SHARE) and files() == files_before

    if not wait_for(is_idle, IDLE_TIMEOUT_S):
        raise BenchmarkError(f"the server is still busy after {IDLE_TIMEOUT_S} s")


def request_cost(server: Server, route: str, form: Json) -> tuple[float, Json]:
    """Repeats a request on one connection, without the result cache. Returns the server's CPU milliseconds for one, and the answer."""
    api = urllib.parse.urlsplit(server.spec["api"])
    target = f"{api.path}/{route}?{urllib.parse.urlencode(form | {'nocache': 1})}"
    answer = json.loads(call(f"http://{api.netloc}{target}"))
    with contextlib.closing(http.client.HTTPConnection(api.netloc, timeout=300)) as connection:
        before = server.cpu_seconds()
        runs = 0
        while (used := server.cpu_seconds() - before) < MEASURED_CPU_S:
            for _ in range(max(3, runs // 2)):
                connection.request("GET", target)
                response = connection.getresponse()
                body = response.read()
                if response.status != 200:
                    raise BenchmarkError(f"GET {target}: {response.status} {body[:500]!r}")
                runs += 1
    return used * 1000 / runs, answer


def print_figures(title: str, rows: dict[str, Figures]) -> None:
    print(title.ljust(40) + "".join(name.rjust(18) for name in rows))
    for figure in dict.fromkeys(key for row in rows.values() for key in row):
        print(figure.ljust(40) + "".join((f"{row[figure]:.2f}" if figure in row else "-").rjust(18) for row in rows.values()))


def day_lines(day: int, pods: int) -> bytes:
    """Returns the JSON lines of one day. No series occurs on another day."""
    samples = range(DAY_S // SAMPLE_INTERVAL_S)
    times = json.dumps([(day * DAY_S + i * SAMPLE_INTERVAL_S) * 1000 for i in samples])
    values = [json.dumps([i * step + i * i % 7 for i in samples]) for step in range(10, 107)]
    lines = []
    for pod in range(pods):
        uid, app = hashlib.sha256(f"{day}/{pod}".encode()).hexdigest(), f"app-{pod % IMAGES}"
        labels = {
            "job": "kubelet",
            "cluster": "eu-1",
            "namespace": f"team-{pod % NAMESPACES}",
            "container": app,
            "pod": f"{app}-{uid[:9]}-{uid[9:14]}",
            "node": f"node-{(pod + day) % 40}.example",
            "id": f"/kubepods/burstable/pod{uid[:32]}/{uid}",
            "image": f"images.example/{app}:1.{day}",
        }
        rest = json.dumps(labels)[1:]
        for metric in range(SERIES_PER_POD):
            name, row = f"container_metric_{metric}_total", values[(pod + metric) % len(values)]
            lines.append(f'{{"metric":{{"__name__":"{name}",{rest},"timestamps":{times},"values":{row}}}')
    return "\n".join(lines).encode()


def query_times(api: str, today: int, days: int) -> Figures:
    """Returns the milliseconds of each request, over one day, one month and all days."""
    figures = {}
    for span in sorted({1, min(30, days), days}):
        step = max(1, span * DAY_S // 600 // SAMPLE_INTERVAL_S) * SAMPLE_INTERVAL_S
        for name, route, parameters in REQUESTS:
            is_query = "query" in parameters
            form = {"start": (today - span) * DAY_S, "end": today * DAY_S, **parameters, **({"step": step} if is_query else {})}
            started = time.monotonic()
            data = json.loads(call(f"{api}/{route}?{urllib.parse.urlencode(form)}"))["data"]
            figures[f"{name}, {span} d, ms"] = (time.monotonic() - started) * 1000
            if not (data["result"] if is_query else data):
                raise BenchmarkError(f'the result of "{name}" over {span} days is empty')
    return figures


def namespace_costs(server: Server, today: int, args: argparse.Namespace) -> Figures:
    """Returns the CPU milliseconds for the namespaces of a metric, over one day, one month and all days."""
    name, route, parameters = REQUESTS[1]
    figures = {}
    for span in sorted({1, min(30, args.days), args.days}):
        form = {"start": (today - span) * DAY_S, "end": today * DAY_S, **parameters}
        figures[f"{name}, {span} d, CPU ms"], answer = request_cost(server, route, form)
        if answer["data"] != sorted(f"team-{number}" for number in range(min(args.pods, NAMESPACES))):
            raise BenchmarkError(f"the {name} over {span} days are {answer['data']}")
    return figures


def expire(server: Server, args: argparse.Namespace) -> Figures:
    api = server.spec["api"]
    retention = json.dumps({"retentionPeriodInDays": RETENTION_DAYS}).encode()
    workspace = api.removesuffix("/api/v1") + "/workspaces/default"
    call(f"{workspace}/configuration", retention, "PATCH")
    # Version 0.4.0 has no such route, and removes the samples at once.
    with contextlib.suppress(BenchmarkError):
        call(f"{workspace}/{json.loads(call(f'{workspace}/undo'))['data']['removals'][0]['path']}", None, "DELETE")
    time.sleep(args.expire_seconds)
    images = json.loads(call(f"{api}/label/image/values"))["data"]
    return {"days left": len(images) / min(args.pods, IMAGES), "disk after expiry MiB": server.disk_bytes() / 2**20}


def measure(name: str, server: Server, args: argparse.Namespace) -> Figures:
    api, today = server.spec["api"], int(time.time()) // DAY_S
    marker = server.directory / "loaded"
    figures = {}
    if not marker.exists():
        for day in range(today - args.days, today):
            call(f"{api}/import", day_lines(day, args.pods))
        await_idle(server)
        marker.touch()
        figures = {"load CPU s": server.cpu_seconds(), "RSS MiB": server.memory_mib("VmRSS"), "disk MiB": server.disk_bytes() / 2**20}
    server.stop(signal.SIGKILL)
    figures["restart s"] = server.start()
    figures["RSS after restart MiB"] = server.memory_mib("VmRSS")
    figures |= query_times(api, today, args.days)
    figures["peak of queries MiB"] = server.memory_mib("VmHWM")
    await_idle(server)
    figures |= namespace_costs(server, today, args)
    if args.expire and name.startswith("flotilla"):
        figures |= expire(server, args)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flotilla", default="flotilla", help="the binary to run without --servers")
    parser.add_argument("--servers", type=Path, help="the servers file")
    parser.add_argument("--only", help="comma-separated names of the entries of --servers to run")
    parser.add_argument("--days", type=int, default=148)
    parser.add_argument("--pods", type=int, default=700)
    parser.add_argument("--expire", action="store_true", help=f"finally lower the retention to {RETENTION_DAYS} days")
    parser.add_argument("--expire-seconds", type=float, default=180, help="the time between lowering the retention and measuring")
    parser.add_argument("--out", type=Path, help="also write the figures to this file as JSON")
    parser.add_argument("--dir", type=Path, help="keep the data in this folder, for later runs with the same sizes on the same day")
    args = parser.parse_args()
    if args.dir and args.expire:
        parser.error("--expire removes the data that --dir keeps")
    if args.days < 1 or args.pods < 8:
        parser.error("the queries need at least 1 day and 8 pods")
    rows = {}
    specs = select_servers(args.servers, args.only) if args.servers else {"flotilla": single_node(args.flotilla)}
    for name, spec in specs.items():
        with running(name, spec, args.dir and args.dir / name) as server:
            rows[name] = measure(name, server, args)
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1))
    print_figures(f"{args.days * args.pods * SERIES_PER_POD:,} series", rows)


if __name__ == "__main__":
    run_main(main)
