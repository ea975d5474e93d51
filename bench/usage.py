#!/usr/bin/env python3
"""Measures the CPU time that recording the usage of metrics adds to queries.

Two nodes hold the same series, and one of them runs with --query.usage-tracking=false. Each query goes to both in turn, so that
both see the same load on the machine. The queries are small, because the cost of recording does not grow with their size.
"""

import argparse
import contextlib
import http.client
import json
import time
import urllib.parse
from collections.abc import Callable

from launcher import BenchmarkError, Server, run_main, running, single_node

INSTANCES = 20
SAMPLES = 240
# The expression of the nth query.
WORKLOADS: dict[str, Callable[[int], str]] = {
    "one series, repeated": lambda _: 'requests_total{instance="0",code="200"}',
    "sum of rates, repeated": lambda _: "sum by (code) (rate(requests_total[5m]))",
    "sum of rates, each text new": lambda number: f'sum by (code) (rate(requests_total{{instance!="x{number}"}}[5m]))',
}


def post(connection: http.client.HTTPConnection, path: str, body: str) -> bytes:
    connection.request("POST", f"/api/v1/{path}", body, {"Content-Type": "application/x-www-form-urlencoded"})
    response = connection.getresponse()
    answer = response.read()
    if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
        raise BenchmarkError(f"{path}: {response.status} {answer[:500]!r}")
    return answer


def connect(server: Server, now: int) -> http.client.HTTPConnection:
    """Returns a connection to a server that holds an hour of samples."""
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(server.spec["api"]).netloc, timeout=60)
    samples = {"values": list(range(SAMPLES)), "timestamps": [(now - 15 * age) * 1000 for age in reversed(range(SAMPLES))]}
    labels = ({"instance": str(instance), "code": code} for instance in range(INSTANCES) for code in ("200", "404", "500"))
    post(connection, "import", "".join(json.dumps({"metric": {"__name__": "requests_total", **one}, **samples}) + "\n" for one in labels))
    return connection


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("flotilla", help="the binary")
    parser.add_argument("--queries", type=int, default=30_000, help="for each workload and node (default: %(default)s)")
    args = parser.parse_args()
    now = int(time.time())
    with contextlib.ExitStack() as stack:
        flags = ("--query.usage-tracking=false", "--query.usage-tracking=true")
        servers = [stack.enter_context(running(flag, single_node(args.flotilla, flag))) for flag in flags]
        connections = [connect(server, now) for server in servers]
        print(f"{'CPU (s)':30}{'off':>8}{'on':>8}{'ratio':>8}")
        for name, expression in WORKLOADS.items():
            before = [server.cpu_seconds() for server in servers]
            for number in range(args.queries):
                form = urllib.parse.urlencode({"query": expression(number), "time": now})
                if len({post(connection, "query", form) for connection in connections[:: 1 if number % 2 else -1]}) != 1:
                    raise BenchmarkError(f"the nodes answer {expression(number)} differently")
            off, on = (server.cpu_seconds() - start for server, start in zip(servers, before, strict=True))
            print(f"{name:30}{off:8.2f}{on:8.2f}{on / off:8.3f}", flush=True)


if __name__ == "__main__":
    run_main(main)
