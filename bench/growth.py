#!/usr/bin/env python3
"""Measures how the cost of a sample grows with the cluster, on one machine.

Each cluster gets the same light load per node, and has one shard per node. With --layout=workspaces, each shard is a workspace,
whose requests go to three nodes. With --layout=shards, all shards belong to one workspace, so each request is split
among all of them. After a warm-up, CPU time, disk writes and the bytes between nodes are divided by the accepted samples.

The exit code is 1 if a cluster cannot be run or falls behind, or if a figure of the last cluster exceeds --goal times that of the first.
"""

import argparse
import contextlib
import http.client
import json
import math
import shutil
import sys
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from launcher import OPENER, BenchmarkError, Process, Server, local_cluster, node_urls, run_main, running, wait_for
from live import DELIVERED_MIN, PEER_BYTES, sum_metric
from sidebyside import HERE

PROFILE = HERE / "node.json"
SERIES_PER_INSTANCE = 613
# The samples of a series are one second apart and end before now, whatever the rate, so a shard accepts them all.
STEPS_MAX = 3000
WARM_UP_TIMEOUT_S = 120
# tsload sends one request of 2,000 samples on each connection and then pauses, so a measurement can miss that many per node.
BURST_SAMPLES = 3 * 2000
# A node routes a series with its labels, then with its hashes, and then with its ID.
WARM_UP_STEPS = 3
RETRY_S = 60


def call(url: str, body: dict[str, str] | None = None) -> Any:
    """Sends a GET, or a POST if there is a body, and repeats it while the cluster is unavailable."""
    data = None if body is None else json.dumps(body).encode()
    deadline = time.monotonic() + RETRY_S
    while True:
        try:
            with OPENER.open(urllib.request.Request(url, data, {"Content-Type": "application/json"}), timeout=RETRY_S) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code < http.client.INTERNAL_SERVER_ERROR or time.monotonic() > deadline:
                raise SystemExit(f"{url}: {error.code} {error.read().decode()}") from error
        time.sleep(0.2)


@dataclass(frozen=True)
class Totals:
    """The counters of a cluster at one time."""

    at: float
    samples: float
    cpu_seconds: float
    written_bytes: int
    peer_bytes: float


def read_totals(server: Server, urls: list[str]) -> Totals:
    server.check_running()
    samples = sum_metric(urls, "flotilla_ingest_samples_total", without='workspace="system"')
    return Totals(time.monotonic(), samples, server.cpu_seconds(), server.written_bytes(), sum_metric(urls, PEER_BYTES))


def start_load(args: argparse.Namespace, server: Server, urls: list[str], stack: contextlib.ExitStack) -> list[Process]:
    """Starts one sender for each workspace, with one connection for each node that receives its requests."""
    if args.layout == "shards":
        senders = [[f"{url}/api/v1/write" for url in urls]]
    else:
        ids = [call(f"{url}/workspaces", {"clientToken": f"growth-{number}"})["workspaceId"] for number, url in enumerate(urls)]
        # Node N receives the requests for the workspaces N, N - 1 and N - 2.
        senders = [[f"{url}/workspaces/{name}/api/v1/write" for url in (urls * 2)[first : first + 3]] for first, name in enumerate(ids)]
    processes = []
    for number, targets in enumerate(senders):
        share = len(urls) // len(senders)
        command: list[object] = [args.tsload, "write", f"--profile={PROFILE}", f"--instances={args.instances * share}", "--interval=1"]
        command += [f"--start={int(time.time()) - STEPS_MAX}", f"--steps={STEPS_MAX}", f"--rate={args.rate * share}"]
        command += [f"--seed={number + 1}", f"--connections={len(targets)}", f"--url={','.join(targets)}"]
        processes.append(stack.enter_context(Process(command, server.directory / f"tsload-{number}.log")))
    return processes


def measure(args: argparse.Namespace, nodes: int) -> dict[str, float]:
    print(f"running {nodes} nodes", file=sys.stderr, flush=True)
    urls = node_urls(nodes, args.port)
    shards = nodes if args.layout == "shards" else 1
    spec = local_cluster(args.flotilla, nodes, args.port, f"--cluster.initial-shards={shards}", "--log.level=warn")
    with running(f"{nodes} nodes", spec) as server, contextlib.ExitStack() as stack:
        senders = start_load(args, server, urls, stack)

        def is_warm() -> bool:
            for sender in senders:
                if not sender.is_running():
                    raise BenchmarkError(f"tsload has ended: {sender.output()}")
            time.sleep(1)
            is_moving = bool(call(f"{urls[0]}/cluster/operators")["data"])
            return not is_moving and read_totals(server, urls).samples >= WARM_UP_STEPS * nodes * args.instances * SERIES_PER_INSTANCE

        time.sleep(args.warm_up)
        if not wait_for(is_warm, WARM_UP_TIMEOUT_S):
            raise BenchmarkError(f"{nodes} nodes still move replicas, or lack {WARM_UP_STEPS} samples of each series")
        before = read_totals(server, urls)
        time.sleep(args.seconds)
        after = read_totals(server, urls)
        samples, seconds = after.samples - before.samples, after.at - before.at
        if samples < max(1, nodes * (args.rate * seconds * DELIVERED_MIN - BURST_SAMPLES)):
            raise BenchmarkError(f"{nodes} nodes accepted {samples / seconds:.0f} of {nodes * args.rate} samples per second")
    return {
        "CPU (s per million samples)": (after.cpu_seconds - before.cpu_seconds) / samples * 1e6,
        "Written to disk (bytes per sample)": (after.written_bytes - before.written_bytes) / samples,
        "Between nodes (bytes per sample)": (after.peer_bytes - before.peer_bytes) / samples,
    }


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--flotilla", default="flotilla", help="the binary (default: %(default)s)")
    add("--tsload", default="tsload", help="the load generator (default: %(default)s)")
    add("--nodes", type=int, nargs="+", default=[3, 9, 15], help="the sizes of the clusters (default: %(default)s)")
    add("--layout", choices=["workspaces", "shards"], default="workspaces", help="see above (default: %(default)s)")
    add("--rate", type=int, default=10_000, help="samples per second and node (default: %(default)s)")
    add("--instances", type=int, default=29, help=f"instances per node, of {SERIES_PER_INSTANCE} series each (default: %(default)s)")
    add("--warm-up", type=int, default=15, help="the least seconds before each measurement (default: %(default)s)")
    add("--seconds", type=int, default=30, help="length of each measurement (default: %(default)s)")
    add("--goal", type=float, default=1.3, help="the highest ratio that passes (default: %(default)s)")
    add("--port", type=int, default=19700, help="the first of two ports per node (default: %(default)s)")
    add("--out", type=Path, help="a file for the figures as JSON")
    args = parser.parse_args()
    for flag in ("rate", "instances", "warm_up", "seconds"):
        if getattr(args, flag) <= 0:
            parser.error(f"--{flag.replace('_', '-')} must be a positive number")
    if min(args.nodes) < 3:
        parser.error("--nodes must be at least 3, so that all clusters keep three copies")
    for program in (args.flotilla, args.tsload):
        if not shutil.which(program):
            parser.error(f"{program} is not on the PATH; `make build tsload` builds it")
    return args


def main() -> int:
    args = parse_arguments()
    rows = {nodes: measure(args, nodes) for nodes in args.nodes}
    first, last = rows[args.nodes[0]], rows[args.nodes[-1]]
    # Older versions do not count the bytes between nodes.
    ratios = {figure: last[figure] / first[figure] if first[figure] else math.nan for figure in first}
    print(f"{args.rate} samples per second and node, layout {args.layout}\n")
    print("Measurement".ljust(36) + "".join(f"{nodes} nodes".rjust(12) for nodes in rows) + "Ratio".rjust(12))
    for figure, ratio in ratios.items():
        print(figure.ljust(36) + "".join(f"{value:12.2f}" for value in [*(row[figure] for row in rows.values()), ratio]))
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1))
    return int(any(ratio > args.goal for ratio in ratios.values()))


if __name__ == "__main__":
    run_main(main)
