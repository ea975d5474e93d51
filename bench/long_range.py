#!/usr/bin/env python3
"""Measures queries over a year of a few series, without the result cache.

Each server of the servers file of sidebyside.py imports the gauges `g` and the counters `c` through /api/v1/import. The servers
then take turns at each query. The script prints the CPU time of a query, and a hash of its result for comparing builds.

With --cold, a copy of each server named flotilla* then moves its days to a folder. The script prints what a query of one series and
a query of all series fetch from there with an empty cache. Use it with single nodes.

The exit code is 1 if a request fails, a sample is missing, or the result of a query changes on one server.
"""

import argparse
import contextlib
import hashlib
import itertools
import json
import random
import shutil
import signal
import time
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from aged import DAY_S, await_idle, call
from cold import allocated_bytes, progress
from launcher import BenchmarkError, Server, prepared, run_main, running, wait_for
from sidebyside import HERE, select_servers

INTERVAL_S = 30
DAY_SAMPLES = DAY_S // INTERVAL_S
STEP_S = 12 * 3600
# The history ends this many days ago, so that all of it can become cold.
AGE_DAYS = 2
RESTART_DAYS = 7
TIMEOUT_S = 1800
QUERIES = ("avg(avg_over_time(g[12h]))", "sum(rate(c[5m]))", "max(g)")
COLD_QUERIES = {"one series": 'avg_over_time(g{instance="host-0"}[12h])', "all series": QUERIES[0]}

Row = dict[str, str]


def line_prefixes(series: int) -> Iterator[list[bytes]]:
    """Yields the JSON lines of each series up to their timestamps, one for each day until its values repeat."""
    dice = random.Random(1)
    for name, number in itertools.product("gc", range(series)):
        changes = dice.choices(range(-150, 151) if name == "g" else range(300), k=RESTART_DAYS * DAY_SAMPLES)
        values = [(50_000 + total) / 100 if name == "g" else total for total in itertools.accumulate(changes)]
        labels = {"__name__": name, "instance": f"host-{number}"}
        lines = ({"metric": labels, "values": values[first : first + DAY_SAMPLES]} for first in range(0, len(values), DAY_SAMPLES))
        yield [json.dumps(line, separators=(",", ":"))[:-1].encode() + b',"timestamps":' for line in lines]


def configure(server: Server, **settings: int) -> None:
    call(server.spec["api"].removesuffix("/api/v1") + "/workspaces/default/configuration", json.dumps(settings).encode(), "PATCH")


def restart(server: Server) -> None:
    server.stop(signal.SIGTERM)
    server.start()


def query(server: Server, text: str, days: range) -> Any:
    form = {"query": text, "start": days.start * DAY_S, "end": days.stop * DAY_S, "step": STEP_S, "nocache": 1, "stats": "true"}
    data = json.loads(call(f"{server.spec['api']}/query_range?{urllib.parse.urlencode(form)}"))["data"]
    if not data["result"]:
        raise BenchmarkError(f"the result of {text} is empty")
    return data


def load(name: str, server: Server, series: int, days: range) -> None:
    """Imports the history unless the directory has it, and checks that it is complete."""
    marker = server.directory / "loaded"
    if not marker.exists():
        progress(f"loading {name}")
        if name.startswith("flotilla"):
            configure(server, retentionPeriodInDays=len(days) + 30)
        prefixes = list(line_prefixes(series))
        for day in days:
            times = list(range(day * DAY_S * 1000, (day + 1) * DAY_S * 1000, INTERVAL_S * 1000))
            end = json.dumps(times, separators=(",", ":")).encode() + b"}\n"
            call(f"{server.spec['api']}/import", end.join(one[day % RESTART_DAYS] for one in prefixes) + end)
        restart(server)
        await_idle(server)
        marker.touch()
    for metric in "gc":
        counts = query(server, f"sum(count_over_time({metric}[{STEP_S}s]))", days)["result"][0]["values"]
        if (found := sum(int(count) for _, count in counts)) != (expected := series * len(days) * DAY_SAMPLES):
            raise BenchmarkError(f"{name} has {found} samples of {metric} in {server.directory}, not {expected}")


def measure_cpu(servers: dict[str, Server], text: str, days: range, runs: int) -> dict[str, Row]:
    results = {name: query(server, text, days)["result"] for name, server in servers.items()}
    before = {name: server.cpu_seconds() for name, server in servers.items()}
    for _, (name, server) in itertools.product(range(runs), servers.items()):
        # The last bits of a sum in VictoriaMetrics depend on its threads.
        if query(server, text, days)["result"] != results[name] and name.startswith("flotilla"):
            raise BenchmarkError(f"the result of {text} has changed on {name}")
    return {
        f"{text}, CPU ms": {name: f"{(server.cpu_seconds() - before[name]) * 1000 / runs:.0f}" for name, server in servers.items()},
        f"{text}, result": {name: hashlib.sha256(json.dumps(result).encode()).hexdigest()[:8] for name, result in results.items()},
    }


def measure_cold(name: str, local: Server, days: range) -> Iterator[tuple[str, str]]:
    """Stops a server, cools a copy of it, and yields the figures."""
    progress(f"cooling {name}")
    expected = {text: query(local, text, days)["result"] for text in COLD_QUERIES.values()}
    local.stop(signal.SIGTERM)
    flags = ["--cold.url=file://{dir}/store", "--cold.after=1d", "--cold.settle=1s"]
    with prepared(name, local.spec | {"start": [command + flags for command in local.spec["start"]]}) as server:
        shutil.copytree(local.directory, server.directory, dirs_exist_ok=True)
        (server.directory / "store").mkdir()
        server.start()

        def is_cold() -> bool:
            time.sleep(1)
            status = json.loads(call(server.spec["api"].removesuffix("/api/v1") + "/cluster/cold"))["data"]
            return any(one["id"] == "default" and one["coldDays"] == len(days) for one in status["workspaces"])

        if not wait_for(is_cold, TIMEOUT_S):
            raise BenchmarkError(f"the days are not cold after {TIMEOUT_S} s")
        yield "cold store, MB", f"{allocated_bytes(server.directory / 'store') / 1e6:.1f}"
        for title, text in COLD_QUERIES.items():
            # This empties the cache.
            restart(server)
            await_idle(server)
            before = server.cpu_seconds()
            data = query(server, text, days)
            if data["result"] != expected[text]:
                raise BenchmarkError(f"the result of {text} has changed on {name}")
            yield f"cold, {title}, CPU ms", f"{(server.cpu_seconds() - before) * 1000:.0f}"
            yield f"cold, {title}, MB", f"{data['stats']['cold']['bytes'] / 1e6:.1f}"
            yield f"cold, {title}, requests", str(data["stats"]["cold"]["requests"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--servers", type=Path, default=HERE / "servers.json", help="the servers file")
    add("--only", default="victoria-metrics,flotilla-1", help="the entries of --servers to run (default: %(default)s)")
    add("--series", type=int, default=50, help="series of each metric (default: %(default)s)")
    add("--days", type=int, default=365, help="length of the history (default: %(default)s)")
    add("--runs", type=int, default=10, help="repetitions of each query (default: %(default)s)")
    add("--cold", action="store_true", help="also measure the cold tier")
    add("--dir", type=Path, help="keep the data in this folder, for later runs with the same sizes on the same day")
    args = parser.parse_args()
    if min(args.series, args.days, args.runs) < 1:
        parser.error("--series, --days and --runs must be at least 1")
    end = int(time.time()) // DAY_S - AGE_DAYS
    days, servers = range(end - args.days, end), {}
    table: dict[str, Row] = {}
    with contextlib.ExitStack() as stack:
        for name, spec in select_servers(args.servers, args.only).items():
            servers[name] = stack.enter_context(running(name, spec, args.dir and args.dir / name))
            load(name, servers[name], args.series, days)
        for text in QUERIES:
            table |= measure_cpu(servers, text, days, args.runs)
        for name, server in servers.items():
            if args.cold and name.startswith("flotilla"):
                for title, figure in measure_cold(name, server, days):
                    table.setdefault(title, {})[name] = figure
    for title, row in {"": {name: name for name in servers}, **table}.items():
        print(title.ljust(36) + "".join(row.get(name, "-").rjust(18) for name in servers))


if __name__ == "__main__":
    run_main(main)
