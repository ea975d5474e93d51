#!/usr/bin/env python3
"""Measures the costs that grow with the number of shards or requests, and not with the samples. All servers of a run work at once.

shards   Clusters of three nodes with 1, 8 and 32 shards get 10,000 samples per second in requests of 2,000. Then the writes stop, and
         they evaluate small recording rules in groups of ten. The CPU time of an idle cluster is subtracted from that of the rules.
senders  VictoriaMetrics, one node and three nodes get one request of 50 samples per second from each of 500 connections.

The exit code is 1 if a server cannot be run or falls behind.
"""

import argparse
import contextlib
import json
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from growth import PROFILE, SERIES_PER_INSTANCE
from launcher import BenchmarkError, Json, Process, Server, local_cluster, run_main, running, single_node
from live import DELIVERED_MIN, sum_metric
from rules import RULES_PER_GROUP, send
from sidebyside import HERE

RULE_GROUPS = 5
IDLE_S = 8
# The samples of a series are one second apart and begin this long ago, so that the rules find them.
HISTORY_S = 120
STEPS_MAX = 3000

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
        "CPU (µs per sample)": {name: each.cpu_seconds / each.count * 1e6 for name, each in rates},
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


def shards(args: argparse.Namespace) -> Figures:
    specs = {
        f"{count} shards": local_cluster(args.flotilla, 3, args.port + 6 * number, f"--cluster.initial-shards={count}", "--log.level=warn")
        for number, count in enumerate((1, 8, 32))
    }
    with all_running(specs) as servers:
        return measure_writes(args, servers, connections=9, batch=2000, rate=10_000) | measure_rules(args, servers)


def senders(args: argparse.Namespace) -> Figures:
    specs = {
        "VictoriaMetrics": json.loads((HERE / "servers.json").read_text())["victoria-metrics"],
        "1 node": single_node(args.flotilla),
        "3 nodes": local_cluster(args.flotilla, 3, args.port, "--log.level=warn"),
    }
    with all_running(specs) as servers:
        return measure_writes(args, servers, connections=500, batch=50, rate=25_000)


def report(figures: Figures) -> None:
    print("".ljust(36) + "".join(name.rjust(20) for name in next(iter(figures.values()))))
    for figure, row in figures.items():
        first = next(iter(row.values()))
        print(figure.ljust(36) + "".join(f"{value:.2f} ({value / first if first else 0:.2f} x)".rjust(20) for value in row.values()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("what", choices=["shards", "senders"])
    add("--flotilla", default="flotilla", help="the binary (default: %(default)s)")
    add("--tsload", default="tsload", help="the load generator (default: %(default)s)")
    add("--warm-up", type=int, default=20, help="seconds before the measurement (default: %(default)s)")
    add("--seconds", type=int, default=30, help="length of each measurement (default: %(default)s)")
    add("--port", type=int, default=19750, help="the first of 18 ports (default: %(default)s)")
    args = parser.parse_args()
    report(shards(args) if args.what == "shards" else senders(args))


if __name__ == "__main__":
    run_main(main)
