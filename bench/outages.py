#!/usr/bin/env python3
"""Compares the pages of Flotilla during an outage with those of a pair of Prometheus servers. A run takes about ten minutes.

All scrape the same targets every 15 s, and send their alerts to one Alertmanager. The outage lasts 330 s. The exit code is 1 unless
Flotilla sends the notifications of the pair, and no others, at most 60 s later. The outages of disks need root, to mount a tmpfs.
"""

import argparse
import itertools
import json
import os
import subprocess
import tempfile
import threading
import time
from collections import defaultdict
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from launcher import OPENER, BenchmarkError, Json, Process, flotilla_spec, free_address, run_main, running, serve_command
from pager import WITH_TEMPLATES, targets, write

OUTAGE_S = 330
DELAY_S_MAX = 60
MIB = 1 << 20
# The number of nodes of each outage, and for a full disk the MiB that stay free. The reserve is 1 GiB.
OUTAGES = {"disk-1": (1, 900), "disk-3": (3, 900), "reserve-3": (3, 300), "shard": (5, None), "majority": (3, None)}
# Each job has one target with a fault, which begins and ends at these times after the start of the outage.
FAULTS = {
    "throughout": ("down", -60, OUTAGE_S + 90),
    "with-outage": ("down", 0, 120),
    "within": ("down", 100, 220),
    "across-return": ("down", OUTAGE_S - 20, OUTAGE_S + 120),
    "errors-within": ("errors", 60, 150),
    "errors-across-return": ("errors", 200, OUTAGE_S + 60),
}
RULES = [
    {"alert": "TargetDown", "expr": "100 * count by (job) (up == 0) / count by (job) (up) > 10", "for": "30s"},
    {"record": "job:errors:rate45s", "expr": "sum by (job) (rate(errors_total[45s]))"},
    {"alert": "Errors", "expr": "job:errors:rate45s > 0"},
]
ROUTE = {"receiver": "hook", "group_by": ["alertname", "job", "server"], "group_wait": "1s", "group_interval": "2s"}


class World(ThreadingHTTPServer):
    """The targets and the webhook."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.start = float("inf")
        # By job and server, the time and the status of each notification.
        self.sent: dict[tuple[str, str], list[tuple[float, str]]] = defaultdict(list)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def sleep_until(self, seconds: float) -> None:
        time.sleep(max(0, self.start + seconds - time.time()))


class Handler(BaseHTTPRequestHandler):
    server: World

    def do_GET(self) -> None:
        kind, begin, end = FAULTS.get(self.path[1:], ("", 0, 0))
        now = time.time() - self.server.start
        self.send_response(503 if kind == "down" and begin <= now < end else 200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(f"errors_total {min(max(now, begin), end) if kind == 'errors' else 0}\n".encode())

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        labels = body["groupLabels"]
        if not labels["alertname"].startswith("Flotilla"):
            self.server.sent[labels["job"], labels["server"]].append((time.time() - self.server.start, body["status"]))
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def start_peers(args: argparse.Namespace, folder: Path, stack: ExitStack, world: World) -> str:
    """Starts Alertmanager and the pair, and returns the prometheus.yml of Flotilla."""
    address, alertmanager = f"127.0.0.1:{world.server_port}", free_address()
    receivers = [{"name": "hook", "webhook_configs": [{"url": f"http://{address}/"}]}]
    flags = [f"--config.file={write(folder / 'am.yml', {'route': ROUTE, 'receivers': receivers})}", "--storage.path={dir}"]
    command = [args.alertmanager, *flags, f"--web.listen-address={alertmanager}", "--cluster.listen-address="]
    namespace = ["unshare", "--map-root-user", "--mount", "sh", "-c", WITH_TEMPLATES, "/usr/share/prometheus/alertmanager"]
    stack.enter_context(running("alertmanager", {"start": [namespace + command], "ready": f"http://{alertmanager}/-/ready"}))
    config: Json = {
        "rule_files": [write(folder / "rules.yml", {"groups": [{"name": "compared", "rules": RULES}]})],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [alertmanager]}]}]},
        "scrape_configs": [{"job_name": job, "static_configs": targets(address, job, [job, "healthy"])} for job in FAULTS],
    }
    intervals = {"scrape_interval": "15s", "evaluation_interval": "15s"}
    own, plain = (write(folder / f"{name}.yml", config | {"global": intervals | {"external_labels": {"server": name}}}) for name in "fp")
    for web in (free_address(), free_address()):
        command = [args.prometheus, f"--config.file={plain}", "--storage.tsdb.path={dir}", f"--web.listen-address={web}"]
        stack.enter_context(running("prometheus", {"start": [command], "ready": f"http://{web}/-/ready"}))
    return own


def fatal_pair(web: str, rpcs: list[str]) -> list[int]:
    """Returns two of five nodes that take a shard of the workspace with them, but not its control group."""

    def get(path: str) -> list[Json]:
        with OPENER.open(f"http://{web}/cluster/{path}", timeout=30) as response:
            return list(json.load(response)["data"])

    numbers, groups = {node["id"]: rpcs.index(node["rpcAddress"]) for node in get("nodes")}, get("shards")
    for pair in itertools.combinations(numbers, 2):
        lost = {group["workspace"] for group in groups if set(pair) <= {replica["store"] for replica in group["replicas"]}}
        if "default" in lost and "(control)" not in lost:
            return [numbers[store] for store in pair]
    raise BenchmarkError("no two nodes have only a shard in common")


def run(args: argparse.Namespace, folder: Path, stack: ExitStack) -> World:
    world, (count, free_mib), disk = World(), OUTAGES[args.outage], folder / "disk"
    config = start_peers(args, folder, stack, world)
    disk.mkdir()
    if free_mib is not None:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2g", "none", disk], check=True)
        stack.callback(subprocess.call, ["umount", "--lazy", str(disk)])
    webs, rpcs = ([free_address() for _ in range(count)] for _ in range(2))
    flags = [f"--prometheus-config={config}", f"--cluster.initial-shards={count}", "--storage.min-free=1GiB"]
    commands = [serve_command(args.flotilla, disk / str(n), webs[n], rpcs[n], rpcs) + flags for n in range(count)]
    flotilla = stack.enter_context(running("flotilla", flotilla_spec([], [f"http://{web}" for web in webs]) | {"start": commands}))
    world.start = time.time() + 120
    world.sleep_until(0)
    dead = [] if free_mib is not None else fatal_pair(webs[0], rpcs) if count == 5 else [0, 1]
    if free_mib is not None:
        volume = os.statvfs(disk)
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, volume.f_bavail * volume.f_frsize - free_mib * MIB)
    for number in dead:
        flotilla.processes[number].stop()
    world.sleep_until(OUTAGE_S)
    (disk / "filler").unlink(missing_ok=True)
    for number in dead:
        flotilla.processes[number] = Process(commands[number], flotilla.log)
    world.sleep_until(OUTAGE_S + 190)
    return world


def report(world: World) -> bool:
    """Prints the seconds after the start of the outage at which each page and each "resolved" came, and returns whether they agree."""
    is_met = True
    print("| Fault | Flotilla | Prometheus pair |\n|---|---|---|")
    for job in FAULTS:
        own, plain = world.sent[job, "f"], world.sent[job, "p"]
        print(f"| {job} | " + " | ".join(", ".join(f"{status} {at:.0f}" for at, status in sent) for sent in (own, plain)) + " |")
        is_met &= len(own) == len(plain) > 0 and all(a[1] == b[1] and a[0] <= b[0] + DELAY_S_MAX for a, b in zip(own, plain, strict=False))
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("outage", choices=OUTAGES)
    parser.add_argument("--flotilla", default="flotilla")
    parser.add_argument("--prometheus", default="prometheus")
    parser.add_argument("--alertmanager", default="prometheus-alertmanager")
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        world = run(parser.parse_args(), Path(folder), stack)
    return int(not report(world))


if __name__ == "__main__":
    run_main(main)
