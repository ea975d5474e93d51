#!/usr/bin/env python3
"""Measures the CPU time of every route and tool that reads or writes samples, with a small and a large input, and prints a table.

Each server in turn gets the same history of short-lived pods. One node is compared with Prometheus, or with VictoriaMetrics where
Prometheus lacks the interface. A ratio that misses its target is bold. The exit code is 1 if a call fails or finds nothing.
"""

import argparse
import contextlib
import re
import resource
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import interfaces_data as data
import scrape
from backup import post
from dashboards_cost import WRITE_HEADERS
from interfaces_rows import ROWS, Client, Kind, Row
from launcher import BenchmarkError, Server, run_main, running, wait_for
from sidebyside import HERE, select_servers

SERVERS = ("flotilla-1", "flotilla-3", "prometheus", "victoria-metrics")
FLAGS: dict[Kind, list[str]] = {
    "flotilla": ["--web.enable-admin-api=true", "--backup.url=file://{dir}/backups", "--self-metrics.interval=0"],
    "prometheus": ["--web.enable-admin-api", "--enable-feature=exemplar-storage"],
    "victoria-metrics": ["-search.disableCache", "-search.maxSeries=1000000"],
}
# A call is repeated until it has taken this much CPU time, or has run so often.
MEASURED_CPU_S = 0.3
CALLS_MAX = 400
QUIET_TIMEOUT_S = 240
SCRAPES = Row("Scrapes every 100 ms", "", lambda _: None)
# The targets, and the series of each.
SCRAPE_SIZES = {False: (5, 10), True: (40, 300)}
SCRAPE_SECONDS = 8

# CPU milliseconds by title, size and server.
Costs = dict[tuple[str, bool, str], float]


def kind_of(name: str) -> Kind:
    return next(kind for kind in FLAGS if name.startswith(kind))


def await_quiet(server: Server, seconds: float) -> None:
    if not wait_for(lambda: server.is_quiet(seconds, 0.1), QUIET_TIMEOUT_S):
        raise BenchmarkError(f"the server is still busy after {QUIET_TIMEOUT_S} s")


def cost_ms(client: Client, row: Row) -> float:
    """Includes the work that the calls leave to the background, but not the first call."""

    def used() -> float:
        tools = resource.getrusage(resource.RUSAGE_CHILDREN)
        return client.server.cpu_seconds() + (tools.ru_utime + tools.ru_stime if row.is_tool else 0)

    client.connection.close()
    row.call(client)
    await_quiet(client.server, 0.1)
    client.connection.close()
    before, calls = used(), 0
    while used() - before < MEASURED_CPU_S and calls < CALLS_MAX:
        for _ in range(max(1, calls // 2)):
            row.call(client)
            calls += 1
    await_quiet(client.server, 0.1)
    return (used() - before) * 1000 / calls


def measure(client: Client, row: Row, name: str, costs: Costs) -> None:
    for is_large in (False, True) if row.has_small_input else (True,):
        client.is_large = is_large
        costs[row.title, is_large, name] = ms = cost_ms(client, row)
        print(f"{name}: {row.title}, {client.size('small', 'large')}: {ms:.2f} ms", file=sys.stderr)


@contextlib.contextmanager
def loaded(name: str, directory: Path, hours: int) -> Iterator[Client]:
    spec, kind = select_servers(HERE / "servers.json", name)[name], kind_of(name)
    spec["start"][0] += FLAGS[kind]
    (directory / name / "backups").mkdir(parents=True)
    with running(name, spec, directory / name) as server:
        client = Client(server, kind, int(time.time()), hours)
        for request in data.history(hours, client.end_s):
            post(spec["write"].split(",")[0], request, WRITE_HEADERS)
        if kind == "victoria-metrics":
            client.send("GET", "/internal/force_flush")
        await_quiet(server, 15)
        yield client


def measure_scrapes(names: list[str], directory: Path, costs: Costs) -> None:
    """All servers scrape at the same time. The cost is that of one scrape."""
    for is_large, (targets, series) in SCRAPE_SIZES.items():
        shape = argparse.Namespace(targets=targets, interval=1, warm_up=0, seconds=0)
        addresses = scrape.serve_targets(shape, scrape.choose_families(series))
        config = directory / "prometheus.yml"
        config.write_text(f"scrape_configs: [{{job_name: fast, scrape_interval: 100ms, static_configs: [{{targets: {addresses}}}]}}]")
        with contextlib.ExitStack() as stack:
            servers = {name: stack.enter_context(running(name, scrape.server_spec(name, config))) for name in names}
            time.sleep(SCRAPE_SECONDS)
            before = {name: server.cpu_seconds() for name, server in servers.items()}
            time.sleep(SCRAPE_SECONDS)
            used, end_s = {name: server.cpu_seconds() - before[name] for name, server in servers.items()}, int(time.time())
            for name, server in servers.items():
                scrapes = float(scrape.query(server, f"sum(sum_over_time(up[{SCRAPE_SECONDS}s]))", end_s - 1)[0]["value"][1])
                costs[SCRAPES.title, is_large, name] = used[name] * 1000 / scrapes


def cells(row: Row, is_large: bool, costs: Costs) -> list[str]:
    peer, one, three = (costs.get((row.title, is_large, str(name))) for name in (row.peer, "flotilla-1", "flotilla-3"))
    shown = ["" if ms is None else f"{ms:,.0f}" if ms >= 10 else f"{ms:.2f}" for ms in (peer, one, three)]
    if peer is None or one is None:
        return [*shown, ""]
    is_missed = one / peer > (row.ratio_max if is_large else max(1, row.ratio_max))
    return [*shown, f"**{one / peer:.2f}**" if is_missed else f"{one / peer:.2f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--only", default=",".join(SERVERS), help="the servers to run (default: %(default)s)")
    add("--rows", default="", help="a regular expression for the titles of the rows to run")
    add("--hours", type=int, default=12, help="the length of the history (default: %(default)s)")
    add("--list", action="store_true", help="print the routes and tools that the rows cover")
    args = parser.parse_args()
    if args.list:
        print(" ".join(row.covers for row in ROWS))
        return
    rows, names = [row for row in [*ROWS, SCRAPES] if re.search(args.rows, row.title)], args.only.split(",")
    costs: Costs = {}
    with tempfile.TemporaryDirectory(prefix="flotilla-bench-") as directory:
        for name in names:
            if own := [row for row in rows if row is not SCRAPES and kind_of(name) in ("flotilla", row.peer)]:
                with loaded(name, Path(directory), args.hours) as client:
                    for row in own:
                        measure(client, row, name, costs)
        if SCRAPES in rows:
            measure_scrapes([name for name in names if name != "victoria-metrics"], Path(directory), costs)
    print("| CPU (ms) | Peer | Small: peer | 1 node | 3 nodes | Ratio | Large: peer | 1 node | 3 nodes | Ratio |\n|---|---|" + "--:|" * 8)
    for row in rows:
        print("|", " | ".join([row.title, (row.peer or "")[:1].upper(), *cells(row, False, costs), *cells(row, True, costs)]), "|")


if __name__ == "__main__":
    run_main(main)
