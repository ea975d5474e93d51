#!/usr/bin/env python3
"""Measures what scraping and storing the same targets costs in Prometheus, VictoriaMetrics, one Flotilla node and three.

All servers run at the same time and read the same prometheus.yml. Each target has its own loopback address, and serves pages that are
rendered and compressed in advance. After a warm-up, the script measures CPU time and memory. It then counts the slots that each server
missed, and checks that it has stored every sample of every successful scrape.

The exit code is 1 if a server cannot be run or has lost samples, or if Flotilla has missed a slot.
"""

import argparse
import asyncio
import contextlib
import gzip
import itertools
import json
import math
import multiprocessing
import os
import random
import resource
import shutil
import socket
import sys
import tempfile
import time
import urllib.error
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import cast

from launcher import OPENER, BenchmarkError, Json, Server, free_address, local_cluster, run_main, running, single_node
from live import mean_rss_mib

SERVERS = ("prometheus", "victoria-metrics", "flotilla-1", "flotilla-3")
# `up` and the four `scrape_*` series that all servers write.
REPORT_SERIES = 5
# Targets with different values. The others repeat these under their own `instance`.
VARIANTS = 32
# The time for the last scrapes to be stored, and to become visible in VictoriaMetrics.
SETTLE_S = 12
FLOTILLA_3_PORT = 19490
BUCKETS = ("0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1.0", "2.5", "5.0", "10.0", "+Inf")

# The plain and the compressed response of one target, for each step.
Responses = list[tuple[bytes, bytes]]


@dataclass(frozen=True)
class Family:
    """A metric family. `behavior` says how its values change."""

    name: str
    behavior: str
    label_sets: tuple[str, ...]

    @property
    def series(self) -> int:
        return len(self.label_sets) * (len(BUCKETS) + 2 if self.behavior == "histogram" else 1)

    @property
    def sample_names(self) -> list[str]:
        return [self.name + suffix for suffix in (("_bucket", "_sum", "_count") if self.behavior == "histogram" else ("",))]


def machine_families() -> Iterator[Family]:
    """Yields the families of a machine with 16 CPUs and an HTTP service, and then single counters and gauges without end."""
    modes = ("idle", "iowait", "irq", "nice", "softirq", "steal", "system", "user")
    yield Family("node_cpu_seconds_total", "seconds", tuple(f'cpu="{cpu}",mode="{mode}"' for cpu in range(16) for mode in modes))
    routes = tuple(f'code="{code}",handler="/api/v1/{route}"' for code in (200, 404, 500) for route in ("cart", "items", "login", "users"))
    yield Family("http_request_duration_seconds", "histogram", routes)
    interfaces = tuple(f'device="{name}"' for name in ("lo", "eth0", "eth1", "cni0", "veth3f1a9c2e", "veth8b07d451"))
    for way, what in itertools.product(("receive", "transmit"), ("bytes", "packets", "errs", "drop", "fifo", "multicast", "compressed")):
        yield Family(f"node_network_{way}_{what}_total", "counter" if what in ("bytes", "packets") else "constant", interfaces)
    disks = tuple(f'device="nvme{number}n1"' for number in range(6))
    for way, what in itertools.product(("read", "write", "discard", "flush"), ("bytes", "completed", "merged", "time_seconds")):
        yield Family(f"node_disk_{way}_{what}_total", "seconds" if what == "time_seconds" else "counter", disks)
    mounts = tuple(f'device="/dev/nvme{number}n1p1",fstype="ext4",mountpoint="/var/lib/volume-{number}"' for number in range(8))
    for what in ("avail_bytes", "free_bytes", "files_free", "size_bytes", "files", "readonly", "device_error"):
        yield Family(f"node_filesystem_{what}", "gauge" if "free" in what or "avail" in what else "constant", mounts)
    for number in itertools.count():
        yield Family(f"node_memory_pool{number}_bytes", "gauge" if number % 2 else "constant", ("",))
        yield Family(f"node_netstat_events{number}_total", "constant" if number % 2 else "counter", ("",))


def choose_families(series: int) -> list[Family]:
    chosen = []
    for family in machine_families():
        if family.series <= series:
            chosen.append(family)
            series -= family.series
        if not series:
            break
    return chosen


def sample_lines(family: Family, labels: str, dice: random.Random) -> Iterator[str]:
    """Yields the lines of one label set for each step."""
    braces = f"{{{labels}}}" if labels else ""
    rate = 10 ** dice.uniform(0, 6)
    value = rate * dice.uniform(1e3, 1e5)
    counts = [dice.randrange(10_000) for _ in BUCKETS]
    while True:
        if family.behavior == "histogram":
            counts = [count + int(dice.expovariate(1) * 200 / 2**bucket) for bucket, count in enumerate(counts)]
            value += dice.expovariate(0.1)
            totals = zip(BUCKETS, itertools.accumulate(counts), strict=True)
            buckets = "".join(f'{family.name}_bucket{{{labels},le="{bound}"}} {total}\n' for bound, total in totals)
            yield f"{buckets}{family.name}_sum{braces} {value!r}\n{family.name}_count{braces} {sum(counts)}\n"
        elif family.behavior == "seconds":
            value += dice.uniform(0, math.log10(rate) * 2)
            yield f"{family.name}{braces} {value:.2f}\n"
        else:
            value += {"counter": rate * dice.expovariate(1), "gauge": rate * dice.gauss(0, 10), "constant": 0}[family.behavior]
            yield f"{family.name}{braces} {value:.0f}\n"


def render(families: list[Family], variant: int, steps: int) -> Responses:
    def response(body: bytes, encoding: str) -> bytes:
        head = f"HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n{encoding}Content-Length: {len(body)}\r\n\r\n"
        return head.encode() + body

    dice = random.Random(variant)
    parts: list[Iterator[str]] = []
    for family in families:
        kind = "histogram" if family.behavior == "histogram" else "counter" if family.name.endswith("_total") else "gauge"
        parts.append(itertools.repeat(f"# HELP {family.name} The {family.name.replace('_', ' ')}.\n# TYPE {family.name} {kind}\n"))
        parts += [sample_lines(family, labels, dice) for labels in family.label_sets]
    pages = ("".join(map(next, parts)).encode() for _ in range(steps))
    return [(response(page, ""), response(gzip.compress(page, 6), "Content-Encoding: gzip\r\n")) for page in pages]


class Target(asyncio.Protocol):
    """One connection to one target."""

    def __init__(self, responses: Responses, started: float, interval: int) -> None:
        self.responses, self.started, self.interval = responses, started, interval
        self.received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        *requests, self.received = (self.received + data).split(b"\r\n\r\n")
        step = int((time.monotonic() - self.started) / self.interval) % len(self.responses)
        for request in requests:
            self.transport.write(self.responses[step][b"gzip" in request])


def serve(listeners: list[tuple[socket.socket, Responses]], interval: int) -> None:
    loop, started = asyncio.new_event_loop(), time.monotonic()
    for listener, responses in listeners:
        loop.run_until_complete(loop.create_server(partial(Target, responses, started, interval), sock=listener))
    loop.run_forever()


def serve_targets(args: argparse.Namespace, families: list[Family]) -> list[str]:
    """Serves the targets from child processes until this one exits, and returns their addresses."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # A target has a listener and a connection from each node.
    per_process = max(1, files_max // 8)
    steps = (args.warm_up + args.seconds + 60) // args.interval + 1
    variants = itertools.cycle([render(families, variant, steps) for variant in range(min(VARIANTS, args.targets))])
    port = int(free_address().rpartition(":")[2])
    hosts = [f"127.1.{number // 250}.{number % 250 + 1}" for number in range(args.targets)]
    for first in range(0, len(hosts), per_process):
        with contextlib.ExitStack() as stack:
            listeners = [(stack.enter_context(socket.create_server((host, port))), next(variants)) for host in hosts[first:][:per_process]]
            multiprocessing.get_context("fork").Process(target=serve, args=(listeners, args.interval), daemon=True).start()
    return [f"{host}:{port}" for host in hosts]


def server_spec(name: str, config: Path) -> Json:
    if name == "flotilla-1":
        return single_node("flotilla", f"--prometheus-config={config}")
    if name == "flotilla-3":
        return local_cluster("flotilla", 3, FLOTILLA_3_PORT, f"--prometheus-config={config}", "--log.level=warn")
    address = free_address()
    if name == "prometheus":
        flags = [f"--config.file={config}", "--storage.tsdb.path={dir}/data", f"--web.listen-address={address}"]
    else:
        flags = [f"-promscrape.config={config}", "-storageDataPath={dir}/data", f"-httpListenAddr={address}", "-loggerLevel=ERROR"]
        flags += ["-search.latencyOffset=0s", "-search.disableCache"]
    return {"start": [[name, *flags]], "api": f"http://{address}/api/v1", "ready": f"http://{address}/-/ready"}


def query(server: Server, expression: str, at: int) -> list[Json]:
    form = urllib.parse.urlencode({"query": expression, "time": at}).encode()
    try:
        with OPENER.open(f"{server.spec['api']}/query", form, timeout=120) as response:
            return list(json.load(response)["data"]["result"])
    except urllib.error.HTTPError as error:
        raise BenchmarkError(f"{expression}: {error.code} {error.read().decode()[:500]}") from error


def missed_slots(times: list[float], start: int, end: int, interval: int) -> int:
    """Counts the gaps between the successful scrapes of one target. A scrape that is somewhat late is not missed."""
    if not times:
        return (end - start) // interval
    edges = (max(0, math.floor(gap / interval - 0.25)) for gap in (times[0] - start, end - times[-1]))
    return sum(edges) + sum(max(0, round((later - earlier) / interval) - 1) for earlier, later in itertools.pairwise(times))


def check(server: Server, args: argparse.Namespace, families: list[Family], end: int) -> dict[str, float]:
    def total(expression: str) -> float:
        return sum(float(row["value"][1]) for row in query(server, f"sum({expression}[{args.seconds}s]))", end))

    scrapes = [[float(at) for at, up in row["values"] if up == "1"] for row in query(server, f"up[{args.seconds}s]", end)]
    scrapes += [[]] * (args.targets - len(scrapes))
    stored = sum(total(f"count_over_time({name}") for family in families for name in family.sample_names)
    return {
        "Missed or failed slots": sum(missed_slots(times, end - args.seconds, end, args.interval) for times in scrapes),
        "Scraped samples stored": stored,
        "Scraped samples lost": total("sum_over_time(up") * sum(family.series for family in families) - stored,
    }


def measure(args: argparse.Namespace, families: list[Family], config: Path) -> dict[str, dict[str, float]]:
    with contextlib.ExitStack() as stack:
        servers = {name: stack.enter_context(running(name, server_spec(name, config))) for name in args.only}
        print(f"warming up for {args.warm_up} s, then measuring for {args.seconds} s", file=sys.stderr, flush=True)
        time.sleep(args.warm_up)
        started, before = time.monotonic(), {name: server.cpu_seconds() for name, server in servers.items()}
        rss_mib = mean_rss_mib(servers, args.seconds)
        elapsed, end = time.monotonic() - started, int(time.time())
        rows = {}
        for name, server in servers.items():
            server.check_running()
            cpu = (server.cpu_seconds() - before[name]) / elapsed
            rows[name] = {"CPU (s)": cpu * args.seconds, "CPU (% of a core)": cpu * 100, "Mean RSS (MiB)": rss_mib[name]}
            rows[name]["Peak RSS (MiB)"] = server.memory_mib("VmHWM")
        time.sleep(SETTLE_S)
        return {name: rows[name] | check(server, args, families, end) for name, server in servers.items()}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--small", action="store_true", help="change the defaults to 10,000 targets with 150,000 series")
    add("--only", metavar="NAME,NAME", type=lambda text: text.split(","), default=list(SERVERS), help=f"some of {', '.join(SERVERS)}")
    add("--targets", type=int, default=300, help="default: %(default)s")
    add("--series", type=int, default=280_000, help="series in total, with up and the scrape_* series (default: %(default)s)")
    add("--interval", type=int, default=15, help="seconds between scrapes (default: %(default)s)")
    add("--warm-up", type=int, default=60, help="seconds before the measurement (default: %(default)s)")
    add("--seconds", type=int, default=240, help="length of the measurement (default: %(default)s)")
    add("--out", type=Path, help="a file for the figures as JSON")
    if parser.parse_args().small:
        parser.set_defaults(targets=10_000, series=150_000)
    args = parser.parse_args()
    for flag in ("targets", "interval", "warm_up", "seconds"):
        if getattr(args, flag) <= 0:
            parser.error(f"--{flag.replace('_', '-')} must be a positive number")
    if args.targets > 60_000 or args.series < args.targets * (REPORT_SERIES + 1) or args.seconds < args.interval:
        parser.error(f"at most 60000 targets are possible, with at least {REPORT_SERIES + 1} series each, for at least one interval")
    for name in args.only:
        if name not in SERVERS:
            parser.error(f"there is no server {name!r}")
        if not shutil.which(program := "flotilla" if name.startswith("flotilla") else name):
            parser.error(f"{program} is not on the PATH; `make bench-scrape` installs it")
    return args


def main() -> int:
    args = parse_arguments()
    per_target = math.ceil(args.series / args.targets)
    families = choose_families(per_target - REPORT_SERIES)
    job = {"job_name": "node", "static_configs": [{"targets": serve_targets(args, families)}]}
    timing = {"scrape_interval": f"{args.interval}s", "scrape_timeout": f"{min(args.interval, 10)}s"}
    with tempfile.TemporaryDirectory(prefix="scrape-") as directory:
        config = Path(directory, "prometheus.yml")
        config.write_text(json.dumps({"global": timing, "scrape_configs": [job]}))
        rows = measure(args, families, config)
    print(f"{args.targets} targets of {per_target} series every {args.interval} s, for {args.seconds} s, {os.cpu_count()} CPUs\n")
    print("Measurement".ljust(28) + "".join(name.rjust(18) for name in rows))
    for figure in next(iter(rows.values())):
        print(figure.ljust(28) + "".join(f"{row[figure]:18.{2 if 'CPU' in figure else 0}f}" for row in rows.values()))
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1))
    has_lost = any(row["Scraped samples lost"] or not row["Scraped samples stored"] for row in rows.values())
    return int(has_lost or any(row["Missed or failed slots"] for name, row in rows.items() if name.startswith("flotilla")))


if __name__ == "__main__":
    run_main(main)
