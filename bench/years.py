#!/usr/bin/env python3
"""Runs one Flotilla node for two years under a moved clock, and compares its cost in the last month with that in month 3.

The clock advances five days at a time, and each jump is confirmed. Retention is 30 days. Each step imports its days with pods that
are replaced daily, writes live samples and a metric with a new name, posts alerts and a silence, changes a rule file, creates a token
and a workspace, and deletes an older workspace. Rules, notifications, scheduled backups and the node's own metrics run throughout.

The script needs `cc` to build the library that moves the clock. The exit code is 1 if a figure grows by more than the target, if a
collection does not level off, or if a part of the workload did not run.
"""

import argparse
import base64
import contextlib
import json
import re
import secrets
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from collections import Counter, deque
from collections.abc import Callable
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from aged import DAY_S, IMAGES, Figures, call, day_lines
from launcher import BenchmarkError, Server, run_main, running, single_node, wait_for
from sidebyside import HERE

MONTH_DAYS = 30
STEP_DAYS = 5
RETENTION_DAYS = 30
BASE_MONTH = 3
RATIO_MAX = 1.2
GUEST_WORKSPACES = 3
GUEST_PODS = 2
LIVE_SERIES = 200
ALERTS = 20
RESTARTS = 3
TIMEOUT_S = 60
SHIFT_SOURCE = HERE.parent / "jepsen/src/cluster/clock/shift.c"
# The property `rocksdb.column.family.name` shares 22 bytes with the key before it.
FAMILY_PROPERTY = re.compile(rb"\x16\x04(.)name", re.DOTALL)
SIZES = ("disk MiB", "meta state KiB")
TARGETS = (*SIZES, "memory MiB", "restart s")
# Small collections vary by more than the target, depending on when they were last cleaned up.
COLLECTION_SLACK = 4
COLLECTION = "kept: "
FLAGS = (
    "--auth=off",
    "--root-access-key=ROOT",
    f"--audit.retention={RETENTION_DAYS}d",
    f"--storage.retention={RETENTION_DAYS}d",
    # Caches grow until they are full. Small ones are full by month 3.
    "--storage.memory=128MiB",
    "--rules.evaluation-interval=1s",
    "--self-metrics.interval=2s",
    "--backup.interval=1d",
    "--backup.keep=3",
    "--backup.keep-deleted=0s",
    "--egress.allow=127.0.0.1/32",
)
RULES = """groups:
- name: step-{step}
  rules:
  - {{record: "step:live:sum", expr: "sum by (step) (live)"}}
  - {{alert: Live, expr: 'live{{number=~"1."}}', labels: {{rules: "{step}"}}}}
"""
ALERTMANAGER = """alertmanager_config: |
  route: {{receiver: hook, group_by: [alertname, step], group_wait: 0s, group_interval: 1s}}
  receivers: [{{name: hook, webhook_configs: [{{url: "{url}"}}]}}]
"""


class Webhook(BaseHTTPRequestHandler):
    """Counts notifications."""

    received = 0

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        Webhook.received += 1
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:
        pass


def rfc3339(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat()


def file_kind(path: Path, data: Path) -> str:
    """Names the database and the column family of a table, or the kind of any other file."""
    folder = path.relative_to(data).parts[0] if path.parent != data else "other"
    if path.suffix != ".sst":
        return f"{folder}: " + ("write-ahead log" if path.suffix == ".log" else re.sub(r"[-.\d]+$", "", path.name))
    with path.open("rb") as table:
        table.seek(max(0, path.stat().st_size - 8192))
        tail = table.read()
    found = FAMILY_PROPERTY.search(tail)
    return f"{folder}: " + (f"family {tail[found.end() :][: found[1][0]].decode()}" if found else "ingested parts")


def disk_usage(folder: Path, kind: Callable[[Path], str]) -> Counter[str]:
    """Returns the allocated bytes by kind of file. The node deletes files meanwhile."""
    usage: Counter[str] = Counter()
    with contextlib.suppress(FileNotFoundError):
        for path in folder.rglob("*"):
            with contextlib.suppress(FileNotFoundError):
                if path.is_file():
                    usage[kind(path)] += path.stat().st_blocks * 512
    return usage


class Site:
    """A node, its clock and its workload."""

    def __init__(self, server: Server, folder: Path, webhook_url: str, args: argparse.Namespace) -> None:
        self.server, self.folder, self.webhook_url, self.args = server, folder, webhook_url, args
        self.url = server.spec["api"].removesuffix("/api/v1")
        self.step = 0
        self.guests: deque[str] = deque()
        self.notified = 0

    def now(self) -> float:
        return time.time() + self.step * STEP_DAYS * DAY_S

    def request(self, path: str, body: object = None, method: str | None = None) -> Any:
        response = call(self.url + path, None if body is None else json.dumps(body).encode(), method)
        return json.loads(response) if response else None

    def query(self, query: str) -> Any:
        return self.request("/api/v1/query?" + urllib.parse.urlencode({"query": query}))["data"]["result"]

    def await_true(self, what: str, condition: Callable[[], bool]) -> None:
        if not wait_for(condition, TIMEOUT_S):
            raise BenchmarkError(f"day {self.step * STEP_DAYS}: {what} after {TIMEOUT_S} s; the log ends with\n{self.server.log_tail()}")

    def move_clock(self) -> None:
        self.step += 1
        with (self.folder / "shift").open("r+b") as shift:
            shift.write(struct.pack("q", self.step * STEP_DAYS * DAY_S * 1000))

        def is_confirmed() -> bool:
            confirmed = self.request("/cluster/time/confirm", method="POST")["data"]["time"]
            return datetime.fromisoformat(confirmed).timestamp() > self.now() - DAY_S

        self.await_true("cluster time has not followed the clock", is_confirmed)

    def configure_alertmanager(self, workspace: str) -> None:
        definition = base64.b64encode(ALERTMANAGER.format(url=self.webhook_url).encode()).decode()
        self.request(f"/workspaces/{workspace}/alertmanager/definition", {"data": definition})

    def use(self, workspace: str, pods: int) -> None:
        """Gives a workspace the samples, rules, alerts and silence of one step."""
        base, now, step = f"/workspaces/{workspace}", self.now(), str(self.step)
        call(f"{self.url}{base}/config/v1/rules/main", RULES.format(step=step).encode(), "PUT")
        labels = ({"step": step, "number": str(number)} for number in range(LIVE_SERIES))
        attributes = ([{"key": key, "value": {"stringValue": value}} for key, value in one.items()] for one in labels)
        points = [{"attributes": one, "timeUnixNano": str(int(now * 1e9)), "asDouble": 1} for one in attributes]
        metrics = [{"name": "live", "gauge": {"dataPoints": points}}]
        metrics.append({"name": f"feature_{step}", "description": "Is never sent again.", "gauge": {"dataPoints": points[:1]}})
        outcome = self.request(f"{base}/api/v1/otlp/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]})
        if outcome and outcome.get("partialSuccess"):
            raise BenchmarkError(f"live samples were rejected: {outcome}")
        today = int(now) // DAY_S
        call(f"{self.url}{base}/api/v1/import", b"\n".join(day_lines(day, pods) for day in range(today - STEP_DAYS, today)))
        # A jump of the clock looks like an outage, which extends all alerts. So each step resolves those of the one before.
        for posted_step, ends in ((str(self.step - 1), now), (step, now + DAY_S)):
            posted = ({"alertname": "Posted", "step": posted_step, "number": str(number)} for number in range(ALERTS))
            self.request(f"{base}/alertmanager/api/v2/alerts", [{"labels": one, "endsAt": rfc3339(ends)} for one in posted])
        matchers = [{"name": "number", "value": str(self.step % ALERTS), "isRegex": False}]
        silence = {"matchers": matchers, "startsAt": rfc3339(now), "endsAt": rfc3339(now + DAY_S), "createdBy": "years", "comment": step}
        self.request(f"{base}/alertmanager/api/v2/silences", silence)

    def advance(self) -> None:
        started = time.monotonic()
        self.move_clock()
        guest = self.request("/workspaces", {"alias": f"guest-{self.step:04}", "clientToken": f"create-{self.step:04}"})["workspaceId"]
        self.request("/access/create-token", {"user": "agent", "description": f"step {self.step}", "expires_s": DAY_S})
        self.configure_alertmanager(guest)
        self.guests.append(guest)
        self.use("default", self.args.pods)
        self.use(guest, GUEST_PODS)
        if len(self.guests) > GUEST_WORKSPACES:
            oldest = self.guests.popleft()
            self.request(f"/workspaces/{oldest}", method="DELETE")
            self.request(f"/cluster/workspaces/{oldest}/undo/1", method="DELETE")
        self.query(f"sum by (namespace) (increase(container_metric_3_total[{RETENTION_DAYS}d]))")
        time.sleep(max(0, started + self.args.step_seconds - time.monotonic()))

    def check_workload(self) -> None:
        """Fails unless rules, notifications, backups and retention work at the current time."""
        self.await_true("the recording rule has no result", lambda: bool(self.query(f'step:live:sum{{step="{self.step}"}}')))
        self.await_true("no notification has arrived", lambda: Webhook.received > self.notified)
        self.notified = Webhook.received
        self.await_true("there is no recent backup", lambda: bool(self.system_query(f"flotilla_backup_age_seconds < {DAY_S}")))
        expected = min(RETENTION_DAYS, self.step * STEP_DAYS)

        def has_retained_days() -> bool:
            days = len(self.request("/api/v1/label/image/values")["data"]) / min(self.args.pods, IMAGES)
            return bool(abs(days - expected) <= 1)

        self.await_true(f"the node does not hold {expected} days", has_retained_days)

    def system_query(self, query: str) -> Any:
        return self.request("/workspaces/system/api/v1/query?" + urllib.parse.urlencode({"query": query}))["data"]["result"]

    def restart_seconds(self) -> float:
        self.server.stop(signal.SIGKILL)
        started = time.monotonic()
        self.server.start()
        self.query("count(live)")
        return time.monotonic() - started

    def sizes(self) -> str:
        """Describes the current use of disk and memory, which shows whether it levels off between the measurements."""
        data = self.server.directory / "data"
        folders = disk_usage(data, lambda path: path.relative_to(data).parts[0])
        sizes = {name: folders[name] / 2**20 for name in ("chunkdb", "raftdb")} | {"memory": self.server.memory_mib("VmRSS")}
        return ", ".join(f"{name} {size:.1f} MiB" for name, size in sizes.items())

    def collections(self, page: list[str]) -> Figures:
        """Returns the size of each collection that the API or the ledger of the memory shows."""
        lists = {
            "API tokens": self.request("/access")["data"]["tokens"],
            "metric names": self.request("/api/v1/label/__name__/values")["data"],
            "metric metadata": self.request("/api/v1/metadata")["data"],
            "silences": self.request("/alertmanager/api/v2/silences"),
            "alerts": self.request("/alertmanager/api/v2/alerts"),
            "workspaces": self.request("/cluster/workspaces")["data"],
            "shards": self.request("/cluster/shards")["data"],
            "series in /metrics": [line for line in page if line and not line.startswith("#")],
            "open files": [file for pid in self.server.pids() for file in Path(f"/proc/{pid}/fd").iterdir()],
        }
        sizes: Figures = {name: len(items) for name, items in lists.items()}
        for line in page:
            if found := re.fullmatch(r'flotilla_memory_charged_bytes\{class="(series|alerts|exemplars|audit_log)"\} (\S+)', line):
                sizes[f"{found[1]}, KiB"] = float(found[2]) / 2**10
        return {COLLECTION + name: size for name, size in sizes.items()}

    def measure(self) -> Figures:
        started = time.monotonic()
        self.check_workload()
        time.sleep(max(0, started + self.args.settle - time.monotonic()))
        data = self.server.directory / "data"
        files = disk_usage(data, lambda path: file_kind(path, data))
        page = call(f"{self.url}/metrics").decode().splitlines()
        figures = {
            "disk MiB": files.total() / 2**20,
            "memory MiB": self.server.memory_mib("VmRSS"),
            "meta state KiB": self.request("/cluster/shards/0/digest")["data"]["bytes"] / 2**10,
            "backup store MiB": disk_usage(self.folder / "backups", lambda _: "").total() / 2**20,
        } | self.collections(page)
        for line in page:
            if found := re.fullmatch(r'flotilla_storage_memory_used_bytes\{share="(\w+)"\} (\S+)', line):
                figures[f"memory pool {found[1]}, KiB"] = float(found[2]) / 2**10
        figures |= {f"{kind}, KiB": size / 2**10 for kind, size in files.items()}
        return figures | {"restart s": statistics.median(self.restart_seconds() for _ in range(RESTARTS))}


def run(args: argparse.Namespace, folder: Path, webhook_url: str) -> dict[int, Figures]:
    """Returns the figures of month 3 and of the last month."""
    subprocess.run(["cc", "-shared", "-fPIC", str(SHIFT_SOURCE), "-o", str(folder / "shift.so")], check=True)
    (folder / "shift").write_bytes(bytes(16))
    (folder / "backups").mkdir()
    (folder / "secret").write_text(secrets.token_hex(20))
    spec = single_node(args.flotilla, *FLAGS, f"--backup.url=file://{folder / 'backups'}", f"--root-secret-key-file={folder / 'secret'}")
    spec["start"][0][:0] = ["env", f"LD_PRELOAD={folder / 'shift.so'}", f"CLOCK_SHIFT_FILE={folder / 'shift'}"]
    results = {}
    with running("flotilla", spec) as server:
        site = Site(server, folder, webhook_url, args)
        site.configure_alertmanager("default")
        site.request("/access/create-user", {"name": "agent"})
        for month in range(1, args.months + 1):
            for _ in range(MONTH_DAYS // STEP_DAYS):
                site.advance()
            print(f"month {month}: {site.sizes()}", file=sys.stderr, flush=True)
            if month in (BASE_MONTH, args.months):
                results[month] = site.measure()
    return results


def report(base: Figures, last: Figures, months: int, targets: tuple[str, ...]) -> list[str]:
    """Prints the figures, and returns those that miss the target."""

    def print_row(name: str) -> None:
        before, after = base.get(name, 0), last.get(name, 0)
        print(f"{name:44}{before:12.2f}{after:12.2f}" + (f"{after / before:8.2f}" if before else f"{'-':>8}"))

    print(f"{'':44}{f'month {BASE_MONTH}':>12}{f'month {months}':>12}{'ratio':>8}")
    for name in TARGETS:
        print_row(name)
    print("\nDetails, those that grew most first:")
    for name in sorted((base.keys() | last.keys()) - set(TARGETS), key=lambda name: (base.get(name, 0) - last.get(name, 0), name)):
        print_row(name)
    grown = [name for name in last if name.startswith(COLLECTION) and last[name] > RATIO_MAX * base[name] + COLLECTION_SLACK]
    return grown + [name for name in targets if last[name] > RATIO_MAX * base[name]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--flotilla", default="flotilla", help="the binary")
    add("--months", type=int, default=24, help="months of 30 days to run (default: %(default)s)")
    add("--pods", type=int, default=300, help="pods with 20 series that are replaced daily (default: %(default)s)")
    add("--step-seconds", type=float, default=1.5, help="the least real time for five days (default: %(default)s)")
    add("--settle", type=float, default=25, help="seconds without load before a measurement (default: %(default)s)")
    add("--sizes-only", action="store_true", help="do not fail for the memory of the process or the time of a restart")
    add("--out", type=Path, help="also write the figures to this file as JSON")
    args = parser.parse_args()
    if args.months <= BASE_MONTH or args.pods < 1:
        parser.error(f"--months must be more than {BASE_MONTH}, and --pods at least 1")
    with tempfile.TemporaryDirectory(prefix="years-") as folder, ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as webhook:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        results = run(args, Path(folder), f"http://127.0.0.1:{webhook.server_port}/")
    if args.out:
        args.out.write_text(json.dumps(results, indent=1))
    if missed := report(results[BASE_MONTH], results[args.months], args.months, SIZES if args.sizes_only else TARGETS):
        sys.exit(f"years.py: more than {RATIO_MAX} times month {BASE_MONTH}: {', '.join(missed)}")


if __name__ == "__main__":
    run_main(main)
