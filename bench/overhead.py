#!/usr/bin/env python3
"""Measures the costs that do not follow from the number of samples.

shards   Clusters of three nodes with 1, 8 and 32 shards get 100 requests of 500 samples per second from 12 connections. Then the writes
         stop, and they evaluate small recording rules in groups of ten. The CPU time of an idle cluster is subtracted for those.
late     VictoriaMetrics and one node store 130 samples of 61,300 series and restart. Then they get 40 of these samples again, 40 that lie
         between them, and 40 from six hours earlier.
cache    A node without replicas routes all writes, with a series cache that holds all series and with one that holds about 39 %.
idle     Three nodes get no requests.
pauses   Four and eight connections pause 12 ms between their requests, to nodes with and without the wait for a batch.
senders  VictoriaMetrics, one node and three nodes get one request of 50 samples per second from each of 500 connections.

The exit code is 1 if a server cannot be run or falls behind.
"""

import argparse
import contextlib
import http.client
import json
import os
import signal
import subprocess
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from backup import varint
from dashboards_cost import WRITE_HEADERS, encode_labels, field, snappy_literal
from growth import PROFILE, SERIES_PER_INSTANCE
from launcher import BenchmarkError, Json, Process, Server, free_address, local_cluster, read_proc, run_main, running, single_node
from live import DELIVERED_MIN, sum_metric
from rules import RULES_PER_GROUP, send
from sidebyside import HERE

RULE_GROUPS = 5
IDLE_S = 8
PAUSE_S = 0.012
# The samples of a series are one second apart and begin this long ago, so that the rules find them.
HISTORY_S = 120
STEPS_MAX = 3000
WIDE_RATE = 50_000
LATE_RATE = 200_000
PROPOSALS = "flotilla_raft_propose_seconds_count"
CPU = "CPU (µs per sample)"
RATE = "Samples per second"
VICTORIA_METRICS = json.loads((HERE / "servers.json").read_text())["victoria-metrics"]

Figures = dict[str, dict[str, float]]


@dataclass(frozen=True)
class Rates:
    """What a server does and uses in a second."""

    count: float
    cpu_seconds: float
    written_bytes: float


def urls(server: Server) -> list[str]:
    return [url.removesuffix("/api/v1/write") for url in server.spec["write"].split(",")]


def samples(server: Server) -> float:
    name = "vm_rows_inserted_total" if server.spec["start"][0][0] == "victoria-metrics" else "flotilla_ingest_samples_total"
    return sum_metric(urls(server), name, without='workspace="system"')


def evaluations(server: Server) -> float:
    total, failed = (
        sum_metric(urls(server), f"prometheus_rule_{name}_total", without='workspace="system"')
        for name in ("evaluations", "evaluation_failures")
    )
    return total - failed


def measure(servers: dict[str, Server], seconds: int, count: Callable[[Server], float], expected: int) -> dict[str, Rates]:
    """Watches the servers for `seconds`, in each of which `count` must rise by `expected`."""

    def totals(server: Server) -> list[float]:
        server.check_running()
        return [count(server), server.cpu_seconds(), server.written_bytes(), time.monotonic()]

    before, rates = {name: totals(server) for name, server in servers.items()}, {}
    time.sleep(seconds)
    for name, server in servers.items():
        *changes, elapsed = (end - start for start, end in zip(before[name], totals(server), strict=True))
        rates[name] = Rates(*(change / elapsed for change in changes))
        if rates[name].count < expected * DELIVERED_MIN:
            raise BenchmarkError(f"{name} handled {rates[name].count:.0f} of {expected} {count.__name__} per second")
    return rates


@contextlib.contextmanager
def all_running(specs: dict[str, Json]) -> Iterator[dict[str, Server]]:
    with contextlib.ExitStack() as stack:
        yield {name: stack.enter_context(running(name, spec)) for name, spec in specs.items()}


def measure_writes(args: argparse.Namespace, servers: dict[str, Server], connections: int, batch: int, rate: int) -> Figures:
    flags = {"instances": connections * batch // SERIES_PER_INSTANCE, "connections": connections, "batch": batch, "rate": rate}
    flags |= {"start": int(time.time()) - HISTORY_S, "steps": STEPS_MAX, "interval": 1}
    command = [args.tsload, "write", f"--profile={PROFILE}", *(f"--{name}={value}" for name, value in flags.items())]
    with contextlib.ExitStack() as stack:
        for server in servers.values():
            stack.enter_context(Process([*command, f"--url={server.spec['write']}"], server.directory / "tsload.log"))
        time.sleep(args.warm_up)
        rates = measure(servers, args.seconds, samples, rate).items()
    return {
        CPU: {name: each.cpu_seconds / each.count * 1e6 for name, each in rates},
        "Written to disk (bytes per sample)": {name: each.written_bytes / each.count for name, each in rates},
    }


def measure_rules(args: argparse.Namespace, servers: dict[str, Server]) -> Figures:
    def group(number: int) -> Json:
        rules = [{"record": f"load:sum_{number}_{rule}", "expr": "sum(node_load1)"} for rule in range(RULES_PER_GROUP)]
        return {"name": str(number), "interval": "1s", "rules": rules}

    idle = measure(servers, IDLE_S, evaluations, 0)
    for server in servers.values():
        send(f"{urls(server)[0]}/config/v1/rules/small", "PUT", json.dumps({"groups": [group(number) for number in range(RULE_GROUPS)]}))
    time.sleep(args.warm_up / 2)
    rates = measure(servers, args.seconds, evaluations, RULE_GROUPS * RULES_PER_GROUP).items()
    return {"CPU of a small rule (ms)": {name: (each.cpu_seconds - idle[name].cpu_seconds) / each.count * 1e3 for name, each in rates}}


def write_all(args: argparse.Namespace, server: Server, settle_s: int = 0, **flags: int) -> dict[str, float]:
    """Runs tsload to its end. The CPU time includes the `settle_s` seconds after that."""
    command = [args.tsload, "write", f"--profile={PROFILE}", f"--url={server.spec['write']}"]
    cpu_seconds = server.cpu_seconds()
    written_bytes = server.written_bytes()
    result = json.loads(subprocess.check_output([*command, *(f"--{name}={value}" for name, value in flags.items())]))
    time.sleep(settle_s)
    return {
        CPU: (server.cpu_seconds() - cpu_seconds) / result["samples_acked"] * 1e6,
        "Written to disk (bytes per sample)": (server.written_bytes() - written_bytes) / result["samples_acked"],
        "Median latency (ms)": result["request_ms"]["p50"],
        RATE: result["samples_per_s"],
    }


def by_figure(columns: Figures) -> Figures:
    return {figure: {name: column[figure] for name, column in columns.items()} for figure in next(iter(columns.values()))}


def wide_writes(args: argparse.Namespace, server: Server) -> dict[str, float]:
    # Each connection has four requests in a step, and a second has about two steps.
    load = {"instances": 39, "connections": 12, "batch": 500, "interval": 1}
    steps = 2 * args.seconds
    # Old samples would count as a backlog, which is not batched.
    start = int(time.time()) + 2 * args.warm_up
    write_all(args, server, start=start - 2 * args.warm_up, steps=2 * args.warm_up, rate=WIDE_RATE, **load)
    proposals = sum_metric(urls(server), PROPOSALS)
    column = write_all(args, server, start=start, steps=steps, rate=WIDE_RATE, **load)
    if column.pop(RATE) < WIDE_RATE * DELIVERED_MIN:
        raise BenchmarkError("the cluster fell behind")
    column["Entries per request"] = (sum_metric(urls(server), PROPOSALS) - proposals) / (steps * 4 * load["connections"])
    column["Backlog (1,000 samples per second)"] = write_all(args, server, start=start + steps, steps=steps, **load)[RATE] / 1000
    return column


def shards(args: argparse.Namespace) -> Figures:
    columns = {}
    for count in args.shards:
        name = f"{count} shards"
        with running(name, local_cluster(args.flotilla, 3, args.port, f"--cluster.initial-shards={count}", "--log.level=warn")) as server:
            columns[name] = wide_writes(args, server)
            if args.rules:
                columns[name] |= by_figure(measure_rules(args, {name: server}))[name]
    return by_figure(columns)


def late(args: argparse.Namespace) -> Figures:
    start = int(time.time()) - 2400
    with all_running({"VictoriaMetrics": VICTORIA_METRICS, "1 node": single_node(args.flotilla)}) as servers, ThreadPoolExecutor() as pool:

        def write(**flags: int) -> dict[str, float]:
            """Writes to both servers at once and at one rate, so that both meet the same speed of the machine."""
            results = pool.map(lambda server: write_all(args, server, rate=LATE_RATE, **flags), servers.values())
            return {name: result[CPU] for name, result in zip(servers, results, strict=True)}

        for server in servers.values():
            write_all(args, server, start=start, steps=130)
            server.stop(signal.SIGTERM)
            server.start()
        # This fills the series caches again.
        write(start=start + 130 * 15, steps=2)
        shifts_s = {"Repeated": 0, "Late": 907, "Backlog": -6 * 3600}
        return {f"{kind}: {CPU}": write(settle_s=5, start=start + shift_s, steps=40) for kind, shift_s in shifts_s.items()}


def cache(args: argparse.Namespace) -> Figures:
    columns = {}
    for name, memory in {"Full cache": "2GiB", "Small cache": "64MiB"}.items():
        spec = single_node(args.flotilla, port=args.port)
        web = free_address()
        router = [args.flotilla, "serve", "--data={dir}/router", f"--web.listen-address={web}", f"--rpc.listen-address={free_address()}"]
        spec["start"].append([*router, f"--initial-nodes=127.0.0.1:{args.port + 1}", f"--storage.memory={memory}", "--log.level=warn"])
        spec |= {"write": f"http://{web}/api/v1/write", "ready": f"{spec['ready']},http://{web}/-/ready"}
        with running(name, spec) as server:
            start = int(time.time()) - 600
            write_all(args, server, instances=args.instances, start=start, steps=3)
            cpu = write_all(args, server, instances=args.instances, start=start + 45, steps=12)[CPU]
            cached = sum_metric(urls(server), "flotilla_ingest_known_series") / (args.instances * SERIES_PER_INSTANCE)
            columns[name] = {CPU: cpu, "Cached series (%)": 100 * cached}
    return by_figure(columns)


def wake_ups(server: Server) -> float:
    statuses = (read_proc(pid, f"task/{thread}/status") for pid in server.pids() for thread in os.listdir(f"/proc/{pid}/task"))
    return sum(int(line.split()[1]) for status in statuses for line in status.splitlines() if line.startswith("voluntary_ctxt_switches"))


def idle(args: argparse.Namespace) -> Figures:
    with all_running({"3 nodes": local_cluster(args.flotilla, 3, args.port, "--log.level=warn")}) as servers:
        time.sleep(args.warm_up)
        rates = measure(servers, args.seconds, wake_ups, 0).items()
    return by_figure({name: {"CPU (% of a core)": 100 * each.cpu_seconds, "Wake-ups per second": each.count} for name, each in rates})


def senders(args: argparse.Namespace) -> Figures:
    specs = {
        "VictoriaMetrics": VICTORIA_METRICS,
        "1 node": single_node(args.flotilla),
        "3 nodes": local_cluster(args.flotilla, 3, args.port, "--log.level=warn"),
    }
    with all_running(specs) as servers:
        return measure_writes(args, servers, connections=500, batch=50, rate=25_000)


def pausing_sender(server: Server, number: int, seconds: int) -> float:
    """Returns the requests per second."""
    url = urllib.parse.urlsplit(server.spec["write"])
    labels = encode_labels(__name__="paused", sender=str(number))
    requests = 0
    end = time.monotonic() + seconds
    with contextlib.closing(http.client.HTTPConnection(url.netloc, timeout=30)) as connection:
        while time.monotonic() < end:
            request = field(1, labels + field(2, b"\x10" + varint(time.time_ns() // 1_000_000)))
            connection.request("POST", url.path, snappy_literal(request), WRITE_HEADERS)
            response = connection.getresponse()
            if response.read() or response.status != 204:
                raise BenchmarkError(f"a write got the status {response.status}")
            requests += 1
            time.sleep(PAUSE_S)
    return requests / seconds


def pauses(args: argparse.Namespace) -> Figures:
    columns: Figures = {}
    for name, waits in {"No wait": "false", "Default": "true"}.items():
        with running(name, single_node(args.flotilla, f"--ingest.batch-wait={waits}")) as server, ThreadPoolExecutor(8) as pool:
            send_all = partial(pool.map, partial(pausing_sender, server, seconds=args.seconds))
            columns[name] = {f"Requests per second, {count} senders": sum(send_all(range(count))) for count in (4, 8)}
    return by_figure(columns)


def report(figures: Figures) -> None:
    print("".ljust(36) + "".join(name.rjust(20) for name in next(iter(figures.values()))))
    for figure, row in figures.items():
        first = next(iter(row.values()))
        print(figure.ljust(36) + "".join(f"{value:.2f} ({value / first if first else 0:.2f} x)".rjust(20) for value in row.values()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    benchmarks = {benchmark.__name__: benchmark for benchmark in (shards, late, cache, idle, pauses, senders)}
    add("what", choices=benchmarks)
    add("--shards", type=int, nargs="+", default=[1, 8, 32], help="the numbers of shards to compare (default: %(default)s)")
    add("--rules", action=argparse.BooleanOptionalAction, default=True, help="whether `shards` also measures rules")
    add("--instances", type=int, default=1180, help="instances of 613 series, for `cache` (default: %(default)s)")
    add("--flotilla", default="flotilla", help="the binary (default: %(default)s)")
    add("--tsload", default="tsload", help="the load generator (default: %(default)s)")
    add("--warm-up", type=int, default=20, help="seconds before the measurement (default: %(default)s)")
    add("--seconds", type=int, default=30, help="length of each measurement (default: %(default)s)")
    add("--port", type=int, default=19750, help="the first of six ports (default: %(default)s)")
    args = parser.parse_args()
    report(benchmarks[args.what](args))


if __name__ == "__main__":
    run_main(main)
