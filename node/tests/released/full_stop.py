#!/usr/bin/env python3
"""Upgrades the stored cluster of each release by starting a binary on its stopped nodes.

    full_stop.py FLOTILLA [RELEASE ...]        (by default every directory beside this file)

The cluster must reach the feature level of the binary, keep its samples, take a write, and restart again: with all nodes, with one that is
absent and returns later, and by both kinds of recovery from one node.
"""

import os
import sys
import time
import urllib.parse

from release import Cluster, ask, releases, unpacked

FLOOR = 12


def level(cluster: Cluster, number: int) -> int | None:
    status, body = ask(cluster.port(number), "/cluster/status")
    return body["data"]["level"] if status == 200 else None


def write(cluster: Cluster, number: int, value: int) -> int:
    """Writes one sample with this value to a series of its own, and returns the status."""
    point = {"timeUnixNano": str(time.time_ns()), "asDouble": value, "attributes": [{"key": "n", "value": {"intValue": value}}]}
    body = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "after_upgrade", "gauge": {"dataPoints": [point]}}]}]}]}
    return ask(cluster.port(number), "/workspaces/default/api/v1/otlp/v1/metrics", body=body)[0]


def assert_serves(cluster: Cluster, numbers: list[int], value: int) -> None:
    """Writes `value`. All nodes must then have it, the lower values that earlier calls have written, and the samples of the release."""
    cluster.until_ready(*numbers)
    cluster.until(f"node {numbers[-1]} takes a write", lambda: write(cluster, numbers[-1], value) == 200)
    query = "/workspaces/default/api/v1/query?" + urllib.parse.urlencode({"query": "last_over_time(after_upgrade[1h])"})
    queries = [case for case in cluster.recorded["answers"] if "/api/v1/query" in case["path"]]
    assert queries
    for number in numbers:
        assert (level(cluster, number) or 0) >= FLOOR
        status, body = ask(cluster.port(number), query)
        assert status == 200 and sorted(int(series["value"][1]) for series in body["data"]["result"]) == list(range(1, value + 1)), body
        differences = list(cluster.differing_answers(number, queries))
        assert not differences, differences


def assert_restarts(binary: str, cluster: Cluster, numbers: list[int], value: int) -> None:
    cluster.kill(*numbers)
    cluster.start(binary, *numbers)
    assert_serves(cluster, numbers, value)


def all_nodes(binary: str, cluster: Cluster) -> None:
    cluster.start(binary, 1, 2, 3)
    assert_serves(cluster, [1, 2, 3], 1)
    assert_restarts(binary, cluster, [1, 2, 3], 2)


def one_node_returns_later(binary: str, cluster: Cluster) -> None:
    cluster.start(binary, 2, 3)
    assert_serves(cluster, [2, 3], 1)
    cluster.start(binary, 1)
    assert_serves(cluster, [2, 3, 1], 2)
    # The node that has returned is needed for every majority.
    cluster.kill(3)
    assert_serves(cluster, [1, 2], 3)
    assert_restarts(binary, cluster, [1, 2], 4)


def recovery_of_a_running_node(binary: str, cluster: Cluster) -> None:
    cluster.start(binary, 2)
    cluster.until("the node has a status", lambda: level(cluster, 2) is not None)
    if (level(cluster, 2) or 0) < FLOOR:
        assert [ask(cluster.port(2), path)[0] for path in ["/-/healthy", "/metrics", "/cluster/nodes"]] == [200] * 3
        assert write(cluster, 2, 1) == 503
        for path in ["/-/ready", "/-/ready?for=reads", "/workspaces", "/workspaces/default/api/v1/query?query=1"]:
            status, text = ask(cluster.port(2), path)
            assert status == 503 and ("feature level" in text or "for=reads" in path), (path, status, text)
    done = cluster.ctl(binary, 2, "recover", "--lost", "node-1,node-3", "--accept-loss")
    assert done.returncode == 0, done.stderr
    assert_serves(cluster, [2], 1)
    assert_restarts(binary, cluster, [2], 2)


def recovery_of_a_data_directory(binary: str, cluster: Cluster) -> None:
    done = cluster.ctl(binary, 3, "recover", f"--data={cluster.data(3)}", "--storage.encryption-key-file=key", "--accept-loss")
    assert done.returncode == 0, done.stderr
    cluster.start(binary, 3)
    assert_serves(cluster, [3], 1)
    assert_restarts(binary, cluster, [3], 2)


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    for release in releases(sys.argv[2:]):
        for scenario in [all_nodes, one_node_returns_later, recovery_of_a_running_node, recovery_of_a_data_directory]:
            print(f"{release.name}: {scenario.__name__}", flush=True)
            with unpacked(release) as cluster:
                scenario(os.path.abspath(sys.argv[1]), cluster)


if __name__ == "__main__":
    main()
