#!/usr/bin/env python3
"""Upgrades three nodes one at a time. What the last release stored is stored throughout, and deltas and backlogs from the end on.

    rolling_ingest.py FLOTILLA FLOTILLA_0_5_0
"""

import os
import sys
import tempfile
import time
import urllib.parse
from pathlib import Path

from full_stop import level
from release import Cluster, ask

HOUR_NS = 3600 * 10**9


def export(cluster: Cluster, number: int, name: str, age_ns: int, temporality: int, /, **labels: str) -> bool:
    """Sends one point, and returns whether it was stored."""
    end_ns = time.time_ns() - age_ns
    point = {"startTimeUnixNano": str(end_ns - 10**9), "timeUnixNano": str(end_ns), "asInt": 7}
    point |= {"attributes": [{"key": key, "value": {"stringValue": text}} for key, text in labels.items()]}
    metric = {"name": name, "sum": {"aggregationTemporality": temporality, "isMonotonic": True, "dataPoints": [point]}}
    request = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}
    status, body = ask(cluster.port(number), "/api/v1/otlp/v1/metrics", None, request)
    assert status == 200, body
    return not body


def value(cluster: Cluster, number: int, query: str) -> float:
    body = ask(cluster.port(number), "/api/v1/query?" + urllib.parse.urlencode({"query": query}), None)[1]
    return float(body["data"]["result"][0]["value"][1])


def export_pair(cluster: Cluster, number: int) -> None:
    for replica in ["k8s-0", "k8s-1"]:
        assert export(cluster, number, "paired", 0, 2, cluster="eu", __replica__=replica, prometheus_replica=replica)


def upgrade(cluster: Cluster, new: str, last: str) -> None:
    cluster.start(last, *cluster.numbers)
    for upgraded in cluster.numbers:
        cluster.until_ready(*cluster.numbers)
        for number in cluster.numbers:
            assert export(cluster, number, "current", 0, 2) and export(cluster, number, "late", 2 * HOUR_NS, 2)
            assert not export(cluster, number, "delta", 0, 1), "an older node would give it a wrong rate"
            export_pair(cluster, number)
        cluster.kill(upgraded)
        cluster.start(new, upgraded)
    cluster.until("the level has risen", lambda: all(level(cluster, number) == 13 for number in cluster.numbers))
    cluster.until_ready(*cluster.numbers)
    for number in cluster.numbers:
        assert export(cluster, number, f"delta{number}", 0, 1) and export(cluster, number, "current", 6 * HOUR_NS, 2)
        assert value(cluster, 1, f"increase(delta{number}_total[5m])") == 7
        export_pair(cluster, number)
    # All nodes stop storing the second replica label together.
    assert [value(cluster, 3, f'sum(count_over_time(paired_total{{prometheus_replica="{name}"}}[1h]))') for name in ["k8s-0", ""]] == [9, 3]
    assert value(cluster, 3, "count(paired_total)") == 2
    assert [value(cluster, 2, f"count_over_time({name}_total[1d])") for name in ["current", "late"]] == [12, 9]


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster({"nodes": 3, "port": 22440, "flags": ["--storage.min-free=64MiB"]}, Path(folder))
        try:
            upgrade(cluster, *map(os.path.abspath, sys.argv[1:]))
        finally:
            cluster.kill(*cluster.running)


if __name__ == "__main__":
    main()
