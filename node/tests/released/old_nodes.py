#!/usr/bin/env python3
"""Runs a binary beside real binaries of older releases, on the stored cluster of version 0.4.0.

    old_nodes.py FLOTILLA FLOTILLA_0_5_0 FLOTILLA_0_4_0
"""

import os
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from full_stop import FLOOR, assert_restarts, assert_serves, level
from release import TIMEOUT_SECONDS, Cluster, ask, releases, unpacked

RELEASE = "a16a81d"


@dataclass
class Binaries:
    new: str
    last: str
    old: str


def files(folder: Path) -> dict[Path, tuple[int, bytes]]:
    return {path: (path.stat().st_mtime_ns, path.read_bytes() if path.is_file() else b"") for path in [folder, *folder.rglob("*")]}


def refusal(cluster: Cluster, binary: str, number: int) -> str:
    """Starts a node that must exit, and returns its output."""
    cluster.start(binary, number)
    assert cluster.running[number].wait(TIMEOUT_SECONDS) != 0
    del cluster.running[number]
    output = cluster.log(number).read_text()
    assert "Stop all nodes" in output and "remove the dead nodes" in output, output
    return output


def status(cluster: Cluster, number: int) -> dict:
    return ask(cluster.port(number), "/cluster/status")[1]["data"]


def a_rolling_upgrade_is_refused_and_changes_nothing(binaries: Binaries, cluster: Cluster) -> None:
    # With the last release, the node that is being upgraded holds the level down.
    for others in [binaries.old, binaries.last]:
        cluster.start(others, 1, 2)
        cluster.until_ready(1, 2)
        before = files(cluster.data(3))
        output = refusal(cluster, binaries.new, 3)
        assert all(f"node-{number} at 127.0.0.1:{cluster.port(number) + 1}" in output for number in [1, 2]), output
        assert files(cluster.data(3)) == before
        refusal(cluster, binaries.new, 4)
        assert len(ask(cluster.port(1), "/cluster/nodes")[1]["data"]) == 3, "the empty node has not joined"
        assert level(cluster, 1) == FLOOR - 1
        cluster.kill(1, 2)
    cluster.start(binaries.old, 1, 2, 3)
    cluster.until_ready(1, 2, 3)


def removing_the_dead_node_allows_a_rolling_upgrade(binaries: Binaries, cluster: Cluster) -> None:
    cluster.start(binaries.last, 1, 2, 4)
    cluster.until_ready(1, 2, 4)
    cluster.until("node 3 is removed", lambda: cluster.ctl(binaries.last, 1, "recover", "--lost=node-3", "--accept-loss").returncode == 0)
    cluster.until("the level rises", lambda: all(level(cluster, number) == FLOOR for number in [1, 2, 4]))
    # A node can return to the last release until all are upgraded.
    steps = [(1, binaries.new), (2, binaries.new), (1, binaries.last), (4, binaries.new), (1, binaries.new)]
    for value, (number, binary) in enumerate(steps, 1):
        cluster.kill(number)
        cluster.start(binary, number)
        assert_serves(cluster, [1, 2, 4], value)


def a_stray_node_blocks_nothing_and_counts_as_unreachable(binaries: Binaries, cluster: Cluster) -> None:
    cluster.start(binaries.new, 1, 2)
    assert_serves(cluster, [1, 2], 1)
    for value, stray in [(2, binaries.old), (3, binaries.last)]:
        cluster.start(stray, 3)
        cluster.until("the stray node runs", lambda: level(cluster, 3) is not None)
        assert_restarts(binaries.new, cluster, [1, 2], value)
        cluster.until("the status names it", lambda: any("node-3 is not upgraded" in line for line in status(cluster, 1)["warnings"]))
        assert status(cluster, 1)["silentNodes"] == [3]
        assert ask(cluster.port(3), "/-/ready")[0] == 503
        cluster.kill(3)
    cluster.start(binaries.new, 3)
    assert_serves(cluster, [1, 2, 3], 4)
    cluster.until("the warning is gone", lambda: not any("not upgraded" in line for line in status(cluster, 1)["warnings"]))


def old_nodes_that_start_later_keep_their_level(binaries: Binaries, cluster: Cluster) -> None:
    cluster.start(binaries.new, 3)
    cluster.until("the new node runs", lambda: level(cluster, 3) is not None)
    cluster.start(binaries.old, 1, 2)
    cluster.until_ready(1, 2)
    cluster.until("they miss the new node", lambda: status(cluster, 1)["silentNodes"] == [3])
    assert [level(cluster, number) for number in [1, 2, 3]] == [FLOOR - 1] * 3
    assert ask(cluster.port(3), "/-/ready")[0] == 503
    cluster.kill(1, 2)
    cluster.start(binaries.new, 1, 2)
    assert_serves(cluster, [1, 2, 3], 1)


def no_cluster_is_founded_with_an_older_binary(binaries: Binaries, cluster: Cluster) -> None:
    shutil.rmtree(cluster.folder / "data")
    cluster.start(binaries.last, 1, 2)
    assert f"127.0.0.1:{cluster.port(1) + 1}" in refusal(cluster, binaries.new, 3)


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    binaries = Binaries(*map(os.path.abspath, sys.argv[1:]))
    for scenario in [
        a_rolling_upgrade_is_refused_and_changes_nothing,
        removing_the_dead_node_allows_a_rolling_upgrade,
        a_stray_node_blocks_nothing_and_counts_as_unreachable,
        old_nodes_that_start_later_keep_their_level,
        no_cluster_is_founded_with_an_older_binary,
    ]:
        print(scenario.__name__, flush=True)
        with unpacked(releases([RELEASE])[0]) as cluster:
            scenario(binaries, cluster)


if __name__ == "__main__":
    main()
