#!/usr/bin/env python3
"""Restores the workspace `default` into a new cluster, and prints one line of JSON.

cpu_shares      Each node's part of the CPU time of the restore. The target for six nodes is at most a third.
history_shards  The shards that hold the oldest samples. The target is the number that the workspace had.

The exit code is 1 if the restored workspace has another number of samples.
"""

import argparse
import contextlib
import json
import random
import subprocess
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from backup import DAY_S, post
from launcher import BenchmarkError, Json, Server, cpu_seconds, local_cluster, node_urls, run_main, running

SERIES_PER_REQUEST = 100


class Benchmark:
    def __init__(self, args: argparse.Namespace, store: str) -> None:
        self.args = args
        self.store = store
        self.url = node_urls(1, args.port)[0]
        self.end_s = (int(time.time()) // DAY_S - 1) * DAY_S
        self.times_ms = [1000 * t for t in range(self.end_s - args.days * DAY_S, self.end_s, args.interval)]

    @contextlib.contextmanager
    def cluster(self, nodes: int, *flags: str) -> Iterator[Server]:
        flags += ("--self-metrics.interval=0", f"--backup.url=file://{self.store}")
        with running("flotilla", local_cluster(self.args.flotilla, nodes, self.args.port, *flags)) as server:
            post(f"{self.url}/api/v1/import/chunks", b"", {})
            yield server

    def ctl(self, *words: str) -> Any:
        command = [self.args.flotilla, "ctl", "--json", f"--url={self.url}", *words]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)

    def back_up(self) -> None:
        values = random.Random(1)
        with self.cluster(1, f"--cluster.initial-shards={self.args.shards}"):
            for first in range(0, self.args.series, SERIES_PER_REQUEST):
                lines = []
                for number in range(first, min(first + SERIES_PER_REQUEST, self.args.series)):
                    samples = {"timestamps": self.times_ms, "values": list(values.randbytes(len(self.times_ms)))}
                    lines.append(json.dumps({"metric": {"__name__": "restored", "n": str(number)}} | samples))
                post(f"{self.url}/api/v1/import", "\n".join(lines).encode(), {})
            self.ctl("backup", "create", "--wait")

    def measure(self) -> Json:
        self.back_up()
        samples = self.args.series * len(self.times_ms)
        with self.cluster(self.args.nodes) as server:
            pids = [server.node_pid(number + 1) for number in range(self.args.nodes)]
            before, started = list(map(cpu_seconds, pids)), time.monotonic()
            self.ctl("backup", "restore", "--wait")
            seconds, spent = time.monotonic() - started, [cpu_seconds(pid) - earlier for pid, earlier in zip(pids, before)]
            query = f"query=sum(count_over_time(restored[{self.args.days + 1}d]))&time={self.end_s}"
            counted = json.loads(post(f"{self.url}/api/v1/query", query.encode(), {}))["data"]["result"][0]["value"][1]
            if float(counted) != samples:
                raise BenchmarkError(f"{counted} samples instead of {samples}")
            shards = len(self.ctl("workspace", "default")["generations"][0]["shards"])
        shares = [round(one / sum(spent), 2) for one in spent]
        return {"samples": samples, "seconds": seconds, "cpu_seconds": sum(spent), "cpu_shares": shares, "history_shards": shards}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("flotilla", help="the binary")
    add("--port", type=int, default=19480, help="first of two ports for each node (default: %(default)s)")
    add("--nodes", type=int, default=6, help="nodes of the new cluster (default: %(default)s)")
    add("--shards", type=int, default=12, help="shards of the workspace (default: %(default)s)")
    add("--series", type=int, default=2000, help="series in the history (default: %(default)s)")
    add("--interval", type=int, default=30, help="seconds between their samples (default: %(default)s)")
    add("--days", type=int, default=3, help="length of the history (default: %(default)s)")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="restore-") as store:
        print(json.dumps(Benchmark(args, store).measure()))


if __name__ == "__main__":
    run_main(main)
