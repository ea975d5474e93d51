#!/usr/bin/env python3
"""Measures the cold tier of three nodes against the same nodes with all days local, and prints one line of JSON.

The store is SeaweedFS behind a proxy that delays each request. `weed` and `curl` must be on the PATH.

disk_ratio          The data directory of a node, without the cache. The target is at most 0.15.
replace_ratio       The time from the start of an empty node until it has all replicas. The target is at most 0.15.
replace_copy_ratio  The same without the time that this takes in an empty cluster, which matters only for a small history.
store_ratio         The bytes in the store, divided by the table files of one replica. The target is at most 1.1.
panel_first_extra_s How much longer the first 30-day query takes, without the result cache. The target is at most 2.
panel_cached_ratio  The same query from the disk cache. The target is at most 1.2.
p99_ratio           The write p99 while days cool. The target is at most 1.3.

The exit code is 1 if a query over cold days returns other bytes than before.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from aged import DAY_S, call
from backup import run
from launcher import BenchmarkError, Json, Process, Server, flotilla_spec, node_urls, run_main, running, serve_command, wait_for
from sidebyside import HERE

NODES = 3
KEY, SECRET = "cold-key", "cold-secret"
BODY_BYTES = 2 << 20
TIMEOUT_S = 240
# A node counts as unreachable after 5 s, and only then are its replicas replaced.
DOWNTIME_S = 6
CACHE_FOLDER = "cold-cache"
METRIC = "http_requests_total"
PANEL_DAYS = 30
PANEL = f"sum by (job) (rate({METRIC}[1h]))"
PANEL_RUNS = 5


class Proxy(ThreadingHTTPServer):
    """Delays the requests to the store, and counts them."""

    request_queue_size = 256

    def __init__(self, port: int, upstream_port: int, delay_s: float) -> None:
        super().__init__(("127.0.0.1", port), Forwarder)
        self.upstream_port = upstream_port
        self.delay_s = delay_s
        self.object_bytes: dict[str, int] = {}
        self.get_bytes: list[int] = []

    def handle_error(self, request: Any, client_address: Any) -> None:
        # A node that is killed resets its connections.
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)


class Forwarder(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def handle(self) -> None:
        self.upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream_port, timeout=60)
        with contextlib.closing(self.upstream):
            super().handle()

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(self.server.delay_s)
        self.upstream.request(self.command, self.path, body or None, dict(self.headers))
        response = self.upstream.getresponse()
        answer = response.read()
        if self.command == "GET":
            self.server.get_bytes.append(len(answer))
        elif self.command == "PUT" and response.status == 200:
            self.server.object_bytes[self.path] = len(body)
        headers = {name.lower(): value for name, value in response.getheaders() if name.lower() != "transfer-encoding"}
        self.send_response_only(response.status)
        for name, value in ({"content-length": str(len(answer))} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    def log_message(self, format: str, *args: Any) -> None:
        pass


def await_condition(what: str, condition: Callable[[], bool]) -> None:
    if not wait_for(condition, TIMEOUT_S):
        raise BenchmarkError(f"timed out after {TIMEOUT_S} s: {what}")


@contextlib.contextmanager
def delayed_store(directory: Path, port: int, delay_s: float) -> Iterator[Proxy]:
    """Runs SeaweedFS with the bucket `cold` on eight ports from `port`, and the proxy on the next."""
    directory.mkdir()
    identity = {"name": "cold", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin", "Read", "Write", "List"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = ["weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3", "-s3.config=s3.json"]
    command += ["-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]
    command += ["-master.volumeSizeLimitMB=1024", "-volume.max=32", "-volume.minFreeSpace=0"]
    for name, first in zip(("master", "volume", "filer", "s3"), itertools.count(port, 2)):
        command += [f"-{name}.port={first}", f"-{name}.port.grpc={first + 1}"]
    curl = ["curl", "-sf", "--noproxy", "*", "-m", "20", "-X", "PUT", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY}:{SECRET}"]
    curl += ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", f"http://127.0.0.1:{port + 6}/cold"]
    with Process(command, directory / "log", cwd=directory) as weed, Proxy(port + 8, port + 6, delay_s) as proxy:

        def has_bucket() -> bool:
            time.sleep(0.5)
            if not weed.is_running():
                raise BenchmarkError(f"SeaweedFS has exited: {weed.output()[-1000:]}")
            return subprocess.run(curl, capture_output=True, check=False).returncode == 0

        await_condition("the bucket exists", has_bucket)
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()


def allocated_bytes(folder: Path, pattern: str = "*") -> int:
    total = 0
    for path in folder.rglob(pattern):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512 if path.is_file() else 0
    return total


def line_prefixes(series: int, samples: int) -> list[bytes]:
    """Returns the JSON line of each series up to its timestamps. The counters restart daily, so that all days can share their values."""
    dice, prefixes = random.Random(1), []
    for number in range(series):
        labels = {"__name__": METRIC, "job": f"job-{number % 10}", "instance": f"host-{number // 10}:8080"}
        values = list(itertools.accumulate(dice.choices(range(10 ** (1 + number % 4)), k=samples)))
        prefixes.append(json.dumps({"metric": labels, "values": values}, separators=(",", ":"))[:-1].encode() + b',"timestamps":')
    return prefixes


class Benchmark:
    def __init__(self, args: argparse.Namespace, server: Server, proxy: Proxy) -> None:
        self.args = args
        self.server = server
        self.proxy = proxy
        self.urls = node_urls(NODES, args.port)
        self.today = int(time.time()) // DAY_S
        self.live_start_s = int(time.time()) - 3600
        self.answer: bytes | None = None

    def get(self, route: str) -> Any:
        return json.loads(call(f"{self.urls[0]}/{route}"))["data"]

    def configure(self, **settings: int) -> None:
        call(f"{self.urls[0]}/workspaces/default/configuration", json.dumps(settings).encode(), "PATCH")

    def import_history(self) -> int:
        """Returns the number of samples."""
        offsets = range(0, DAY_S, self.args.interval)
        prefixes = line_prefixes(self.args.series, len(offsets))

        def import_day(day: int) -> None:
            end = json.dumps([(day * DAY_S + offset) * 1000 for offset in offsets], separators=(",", ":")).encode() + b"}\n"
            count = max(1, BODY_BYTES // (2 * len(end)))
            for first in range(0, len(prefixes), count):
                call(f"{self.urls[0]}/api/v1/import", end.join(prefixes[first : first + count]) + end)

        with ThreadPoolExecutor(2) as pool:
            list(pool.map(import_day, range(self.today - self.args.days, self.today)))
        return int(self.args.days * self.args.series * len(offsets))

    def disk(self) -> Json:
        """Writes checkpoints by a restart, and waits until compaction has left the size alone for a while."""
        self.server.stop(signal.SIGTERM)
        self.server.start()
        data, size, since = self.server.directory / "node-1", 0, time.monotonic()
        while time.monotonic() - since < self.args.settle:
            time.sleep(0.5)
            if (now := allocated_bytes(data / "chunkdb", "*.sst")) != size:
                size, since = now, time.monotonic()
        return {"disk_bytes": allocated_bytes(data) - allocated_bytes(data / CACHE_FOLDER), "table_bytes": size}

    def replace_node(self) -> float:
        """Returns the seconds from the start of an empty last node until it has taken over all replicas."""
        old = {node["id"] for node in self.get("cluster/nodes")}
        self.server.processes[-1].stop(signal.SIGTERM)
        shutil.rmtree(self.server.directory / f"node-{NODES}")
        time.sleep(DOWNTIME_S)
        command = [word.replace("{dir}", str(self.server.directory)) for word in self.server.spec["start"][-1]]
        self.server.processes[-1], started = Process(command, self.server.log), time.monotonic()

        def is_replaced() -> bool:
            has_joined = any(node["id"] not in old and node["replicas"] > 0 for node in self.get("cluster/nodes"))
            return has_joined and self.get("cluster/status")["redundancy"] == "full"

        await_condition("the node is replaced", is_replaced)
        return time.monotonic() - started

    def panel(self) -> Json:
        """Runs the panel once over the oldest days."""
        start_s = (self.today - self.args.days) * DAY_S + 3600
        days = min(PANEL_DAYS, self.args.days - self.args.local_days - 1)
        form = {"query": PANEL, "start": start_s, "end": start_s + days * DAY_S - 7200, "step": 3600, "nocache": 1}
        before, started = len(self.proxy.get_bytes), time.monotonic()
        answer = call(f"{self.urls[0]}/api/v1/query_range?{urllib.parse.urlencode(form)}")
        seconds, gets = time.monotonic() - started, self.proxy.get_bytes[before:]
        self.answer = self.answer or answer
        if answer != self.answer or not json.loads(answer)["data"]["result"]:
            raise BenchmarkError(f"the panel is empty or has changed: {answer[:300]!r}")
        return {"seconds": seconds, "gets": len(gets), "bytes": sum(gets)}

    def state(self) -> Json:
        figures = self.disk()
        # The first query of a restarted node would wait for elections.
        call(f"{self.urls[0]}/api/v1/query?query=up")
        first, *later = (self.panel() for _ in range(1 + PANEL_RUNS))
        again = {"seconds": statistics.median(one["seconds"] for one in later), "gets": sum(one["gets"] for one in later)}
        return figures | {"panel_first": first, "panel_again": again, "replace_s": self.replace_node()}

    def write_p99(self) -> float:
        flags = {"url": ",".join(f"{url}/api/v1/write" for url in self.urls), "profile": HERE / "node.json", "batch": 500, "interval": 1}
        flags |= {"instances": self.args.live_instances, "start": self.live_start_s, "steps": self.args.steps, "rate": self.args.rate}
        self.live_start_s += self.args.steps
        report = run([self.args.tsload, "write", *(f"--{name}={value}" for name, value in flags.items())])
        if report["samples_failed"]:
            raise BenchmarkError(f"{report['samples_failed']} samples failed: {report['first_error']}")
        return float(report["request_ms"]["p99"])

    def cold_days(self) -> int:
        return int(sum(one["coldDays"] for one in self.get("cluster/cold")["workspaces"] if one["id"] == "default"))

    def cool(self) -> Json:
        """Writes in rounds until the days are cold. The last round lasts beyond that, so it counts only if there is no other."""
        self.configure(coldAfterDays=self.args.local_days)
        await_condition("the first day is cold", lambda: self.cold_days() > 0)
        started, rounds = time.monotonic(), [self.write_p99()]
        while self.cold_days() < self.args.days - self.args.local_days:
            if time.monotonic() - started > TIMEOUT_S:
                raise BenchmarkError(f"the days do not cool: {self.get('cluster/cold')}")
            rounds.append(self.write_p99())
        return {"cooling_s": time.monotonic() - started, "p99_ms": statistics.median(rounds[:-1] or rounds), "p99_rounds_ms": rounds}

    def measure(self) -> Json:
        self.configure(retentionPeriodInDays=self.args.days + 2)
        empty_s = self.replace_node()
        progress("importing")
        samples = self.import_history()
        progress("measuring with all days local")
        local = self.state()
        # The first round creates the series.
        local["p99_rounds_ms"] = [self.write_p99() for _ in range(4)][1:]
        local["p99_ms"] = statistics.median(local["p99_rounds_ms"])
        progress("cooling")
        cold: Json = self.cool() | {"store_bytes": sum(self.proxy.object_bytes.values()), "days": self.cold_days()}
        progress("measuring with cold days")
        cold |= self.state()
        return {
            "disk_ratio": cold["disk_bytes"] / local["disk_bytes"],
            "replace_ratio": cold["replace_s"] / local["replace_s"],
            "replace_copy_ratio": (cold["replace_s"] - empty_s) / (local["replace_s"] - empty_s),
            # The store has only the cold days.
            "store_ratio": cold["store_bytes"] / (local["table_bytes"] * cold["days"] / self.args.days),
            "panel_first_extra_s": cold["panel_first"]["seconds"] - local["panel_again"]["seconds"],
            "panel_cached_ratio": cold["panel_again"]["seconds"] / local["panel_again"]["seconds"],
            "p99_ratio": cold["p99_ms"] / local["p99_ms"],
            "samples": samples,
            "empty_replace_s": empty_s,
            "local": local,
            "cold": cold,
        }


def progress(step: str) -> None:
    print(time.strftime("%H:%M:%S"), step, file=sys.stderr, flush=True)


def cluster_spec(args: argparse.Namespace, proxy: Proxy) -> Json:
    """The nodes have no supervisor, so that one can stay down."""
    flags = ["--cold.url=s3://cold", f"--cold.endpoint=http://127.0.0.1:{proxy.server_port}", f"--cold.access-key={KEY}"]
    flags += [f"--cold.secret-key={SECRET}", "--cold.after=off", "--cold.settle=1s", "--self-metrics.interval=0", "--log.level=warn"]
    urls, rpc = node_urls(NODES, args.port), [f"127.0.0.1:{args.port + 2 * node + 1}" for node in range(NODES)]
    commands = [
        [*serve_command(args.flotilla, f"{{dir}}/node-{node + 1}", urls[node].removeprefix("http://"), rpc[node], rpc), *flags]
        for node in range(NODES)
    ]
    return flotilla_spec([], urls) | {"start": commands}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("flotilla", help="the binary")
    add("--tsload", default="tsload", help="the load generator")
    add("--port", type=int, default=19480, help="first of 15 ports (default: %(default)s)")
    add("--days", type=int, default=150, help="length of the history (default: %(default)s)")
    add("--local-days", type=int, default=7, help="coldAfterDays (default: %(default)s)")
    add("--series", type=int, default=1000, help="series in the history and in the panel (default: %(default)s)")
    add("--interval", type=int, default=60, help="seconds between the samples of the history (default: %(default)s)")
    add("--delay-ms", type=float, default=30, help="delay of each request to the store (default: %(default)s)")
    add("--settle", type=float, default=15, help="seconds for which the size on disk must stay the same (default: %(default)s)")
    add("--live-instances", type=int, default=20, help="instances in the live writes (default: %(default)s)")
    add("--rate", type=int, default=30000, help="live samples per second (default: %(default)s)")
    add("--steps", type=int, default=15, help="scrapes in each round of live writes (default: %(default)s)")
    args = parser.parse_args()
    if not 0 < args.local_days < args.days - 1 or min(args.series, args.steps) <= 0 or not 0 < args.interval <= 1800:
        parser.error("sizes must be positive, --days must exceed --local-days by 2, and --interval must be at most 1800")
    for program in (args.flotilla, args.tsload, "weed", "curl"):
        if not shutil.which(program):
            parser.error(f"{program} was not found")
    with (
        tempfile.TemporaryDirectory(prefix="cold-") as directory,
        delayed_store(Path(directory) / "store", args.port + 2 * NODES, args.delay_ms / 1000) as proxy,
        running("flotilla", cluster_spec(args, proxy), Path(directory) / "nodes") as server,
    ):
        print(json.dumps(Benchmark(args, server, proxy).measure()))


if __name__ == "__main__":
    run_main(main)
