#!/usr/bin/env python3
"""Stores many definitions in a local cluster, measures what its idle nodes write, and prints one line of JSON.

The rule files are all different. Each has one rule that is evaluated once an hour, and is filled up with comments, so that the figures
are the cost of holding definitions and not that of evaluating them. Every file is read back from another node.

The written bytes are the larger of two counts: the nodes' write calls (`wchar`), and their disk writes plus all traffic on the loopback
interface. The exit code is 1 if a file is refused or differs, or if the nodes write more than the goal.

The loopback count covers the whole interface, so any other local traffic on the machine spoils it. To avoid that, give the benchmark
a network namespace of its own. As root, -r is not needed:

    unshare -n -r sh -c 'ip link set lo up && exec bench/meta_state.py'
"""

import argparse
import base64
import http.client
import json
import random
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from launcher import OPENER, Server, local_cluster, node_urls, run_main, running

# The limit of a workspace allows 41 files of 600 kB.
LARGE_FILES_PER_WORKSPACE = 25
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


def rule_file(seed: str, size: int) -> str:
    """Returns a rule file of about `size` bytes, in base64."""
    generator = random.Random(seed)
    comments = "".join(f"# {generator.randbytes(48).hex()}\n" for _ in range(size // 99))
    text = f"groups:\n- name: g\n  interval: 1h\n  rules:\n  - record: r\n    expr: absent_metric\n{comments}"
    return base64.b64encode(text.encode()).decode()


def fill_workspace(urls: list[str], number: int, sizes: list[int]) -> None:
    writer, reader = urls[number % len(urls)], urls[(number + 1) % len(urls)]
    workspace = call(f"{writer}/workspaces", {"clientToken": f"workspace-{number}"})["workspaceId"]
    path = f"/workspaces/{workspace}/rulegroupsnamespaces"
    for index, size in enumerate(sizes):
        name = f"file-{number}-{index}"
        data = rule_file(name, size)
        call(writer + path, {"name": name, "data": data, "clientToken": name})
        if call(f"{reader}{path}/{name}")["ruleGroupsNamespace"]["data"] != data:
            raise SystemExit(f"{reader} returns another {name}")


def proc_field(pid: int, file: str, name: str) -> int:
    lines = Path(f"/proc/{pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def counters(pids: list[int]) -> dict[str, int]:
    loopback = next(line for line in Path("/proc/net/dev").read_text().splitlines() if line.strip().startswith("lo:"))
    return {
        "write_calls": sum(proc_field(pid, "io", "wchar") for pid in pids),
        "disk": sum(proc_field(pid, "io", "write_bytes") for pid in pids),
        "loopback": int(loopback.split(":")[1].split()[0]),
    }


def measure(args: argparse.Namespace, urls: list[str], server: Server) -> dict[str, Any]:
    large = [args.file_bytes] * args.files
    plan = [large[start : start + LARGE_FILES_PER_WORKSPACE] for start in range(0, args.files, LARGE_FILES_PER_WORKSPACE)]
    plan += [[args.workspace_bytes]] * args.workspaces
    began = time.monotonic()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: fill_workspace(urls, number, plan[number]), range(len(plan))))
    load_s = time.monotonic() - began
    time.sleep(args.settle)
    pids = [server.node_pid(node + 1) for node in range(args.nodes)]
    before = counters(pids)
    time.sleep(args.seconds)
    rates = {name: (value - before[name]) / args.seconds / 1e6 for name, value in counters(pids).items()}
    return {
        "definitions_mb": round(sum(map(sum, plan)) / 1e6, 1),
        "load_s": round(load_s, 1),
        "idle_mb_per_s": round(max(rates["write_calls"], rates["disk"] + rates["loopback"]), 3),
        **{f"{name}_mb_per_s": round(rate, 3) for name, rate in rates.items()},
        "resident_mib": [proc_field(pid, "status", "VmRSS") // 1024 for pid in pids],
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flotilla", default="flotilla", help="the binary")
    parser.add_argument("--port", type=int, default=23400, help="the first of two ports for each node")
    parser.add_argument("--nodes", type=int, default=7)
    parser.add_argument("--files", type=int, default=100, help="the number of large rule files")
    parser.add_argument("--file-bytes", type=int, default=600_000)
    parser.add_argument("--workspaces", type=int, default=1000, help="the number of workspaces with one small rule file")
    parser.add_argument("--workspace-bytes", type=int, default=100_000)
    parser.add_argument("--settle", type=float, default=20, help="seconds before the measurement, in which idle shards hibernate")
    parser.add_argument("--seconds", type=float, default=60, help="the length of the measurement; nodes report their time once a minute")
    parser.add_argument("--goal", type=float, default=1.0, help="in MB/s for all nodes together")
    args = parser.parse_args()
    flags = ["--self-metrics.interval=0", "--cluster.initial-shards=1", "--log.level=error"]
    with running("flotilla", local_cluster(args.flotilla, args.nodes, args.port, *flags)) as server:
        result = measure(args, node_urls(args.nodes, args.port), server)
        sys.stderr.write(server.log.read_text(errors="replace"))
    print(json.dumps(result))
    return int(result["idle_mb_per_s"] >= args.goal)


if __name__ == "__main__":
    run_main(main)
