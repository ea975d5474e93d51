#!/usr/bin/env python3
"""Runs the same workload against several Prometheus-compatible servers, one after another, and prints a table.

The servers file maps each name to its commands and URLs:

    {"NAME": {"start": [["PROGRAM", "--data={dir}", ...], ...], "write": "URL[,URL...]", "api": "http://.../api/v1", "ready": "URL[,URL...]"}}

Each command in "start" is one process, and {dir} is a new directory in $TMPDIR. CPU time and memory are totals over these
processes and their descendants. Query results are compared with those of the first server.

The exit code is 1 if a server cannot be run, rejects a sample or fails a query.
"""

import argparse
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from launcher import BenchmarkError, Json, Server, is_free, prepared, run_main, wait_for

HERE = Path(__file__).resolve().parent
RELATIVE_TOLERANCE = 1e-9
QUIET_CPU_SHARE = 0.25
QUIET_TIMEOUT_S = 300


class Workload:
    """Runs tsload with one data set, which ends shortly before now."""

    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.steps = int(args.hours * 3600 / args.interval)
        if self.steps < 1:
            raise BenchmarkError(f"--hours {args.hours} is shorter than one interval")
        end = int(time.time()) // 60 * 60 - 60
        self.query_time = end - args.interval
        # The offset keeps samples off the left edge of query windows, where Prometheus 2 and 3 differ.
        start = end - self.steps * args.interval + 7
        self.data = {name: getattr(args, name) for name in ("profile", "instances", "interval", "seed", "jitter_ms", "churn")}
        self.data |= {"start": start, "steps": self.steps}

    def tsload(self, command: str, **flags: object) -> list[Json]:
        words = [self.args.tsload, command, *(f"--{name.replace('_', '-')}={value}" for name, value in flags.items())]
        result = subprocess.run(words, capture_output=True, text=True, check=False)
        # Status 1 comes with a report of rejected or differing samples.
        if result.returncode not in (0, 1) or not result.stdout:
            raise BenchmarkError(f"tsload {command} ended with status {result.returncode}: {result.stderr.strip() or 'no output'}")
        return [json.loads(line) for line in result.stdout.splitlines()]

    def write(self, url: str) -> Json:
        return self.tsload("write", **self.data, url=url, connections=self.args.connections, batch=self.args.batch)[0]

    def query(self, url: str, results: Path) -> dict[str, Json]:
        lines = self.tsload("query", url=url, file=self.args.queries, time=self.query_time, repeat=self.args.repeat, keep=results)
        return {line.pop("name"): line for line in lines}

    def verify(self, url: str) -> Json | None:
        return self.tsload("verify", **self.data, url=url, every=self.args.verify_every)[0] if self.args.verify_every else None


def measure(name: str, server: Server, workload: Workload) -> Json:
    """Returns the server's entry in rows.json."""
    api = server.spec["api"]
    row: Json = {"server": name, "start_s": server.start()}

    cpu_before = server.cpu_seconds()
    row["write"] = workload.write(server.spec["write"])
    server.check_running()
    samples = row["write"]["samples_acked"]
    if samples == 0:
        raise BenchmarkError(f"no sample was acknowledged: {row['write']['first_error'] or 'the profile has no series'}")
    row["write_cpu_s_per_M"] = (server.cpu_seconds() - cpu_before) / samples * 1e6
    row["rss_after_write_MiB"] = server.memory_mib("VmRSS")
    row["rss_peak_MiB"] = server.memory_mib("VmHWM")
    time.sleep(workload.args.settle)
    # A checkpoint or a merge that is still running belongs to the cost of writes, not of queries.
    if not wait_for(lambda: server.is_quiet(1, QUIET_CPU_SHARE), QUIET_TIMEOUT_S):
        raise BenchmarkError(f"the server is still busy {QUIET_TIMEOUT_S} s after the writes")
    row["settled_cpu_s_per_M"] = (server.cpu_seconds() - cpu_before) / samples * 1e6

    cpu_before = server.cpu_seconds()
    row["queries"] = workload.query(api, workload.args.out / name)
    row["query_cpu_s"] = server.cpu_seconds() - cpu_before
    row["verify"] = workload.verify(api)

    server.stop(signal.SIGKILL)
    row["restart_after_kill_s"] = server.start()
    row["verify_after_kill"] = workload.verify(api)
    row["rss_after_restart_MiB"] = server.memory_mib("VmRSS")
    server.stop(signal.SIGTERM)
    row["disk_bytes_per_sample"] = server.disk_bytes() / samples
    return row


def run_server(name: str, spec: Json, workload: Workload) -> Json:
    """Measures a server in a new directory, and stops it in every case."""
    kept = Path(tempfile.mkdtemp(prefix="sidebyside-")) if workload.args.keep_data else None
    if kept:
        print(f"the data of {name} is in {kept}", file=sys.stderr)
    with prepared(name, spec, kept) as server:
        return measure(name, server, workload)


def check_spec(name: str, spec: Any) -> None:
    """Checks that an entry of the servers file is complete, that its programs exist and that its ports are free."""
    if not isinstance(spec, dict) or spec.keys() != {"start", "write", "api", "ready"}:
        raise BenchmarkError(f"{name}: an entry must have exactly the keys start, write, api and ready")
    commands = spec["start"] if isinstance(spec["start"], list) and spec["start"] else [None]
    for command in commands:
        if not (isinstance(command, list) and command and all(isinstance(word, str) for word in command)):
            raise BenchmarkError(f"{name}: start must be a list of commands, each a list of strings")
        if not shutil.which(command[0]):
            raise BenchmarkError(f"{name}: {command[0]} is not on the PATH; use `make compare`, or choose other servers with --only")
    for url in [*str(spec["ready"]).split(","), spec["api"], *str(spec["write"]).split(",")]:
        try:
            address = urllib.parse.urlsplit(str(url))
            if address.scheme != "http" or not address.hostname:
                raise ValueError("expected http://HOST:PORT/PATH")
            if is_free(url):
                continue
        except ValueError as error:
            raise BenchmarkError(f"{name}: invalid URL {url!r}: {error}") from error
        # The load would go to whatever listens there.
        raise BenchmarkError(f"{name}: {address.netloc} is already in use")


def select_servers(path: Path, only: str | None) -> dict[str, Json]:
    try:
        servers = json.loads(path.read_bytes())
    except ValueError as error:
        raise BenchmarkError(f"{path} is not valid JSON: {error}") from error
    if not isinstance(servers, dict) or not servers:
        raise BenchmarkError(f"{path} must be a JSON object with at least one server")
    names = only.split(",") if only else list(servers)
    for name in names:
        if name not in servers:
            raise BenchmarkError(f"{path} has no server {name!r}; it has {', '.join(servers)}")
        check_spec(name, servers[name])
    return {name: servers[name] for name in names}


def results_match(left: Any, right: Any) -> bool:
    """Compares query results: labels exactly, and the numbers in samples within the tolerance."""
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(results_match, left, right))
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(
            left[key] == right[key] if key == "metric" else results_match(left[key], right[key]) for key in left
        )
    try:
        x, y = float(left), float(right)
    except (TypeError, ValueError):
        return bool(left == right)
    return math.isclose(x, y, rel_tol=RELATIVE_TOLERANCE) or (math.isnan(x) and math.isnan(y))


def bad_samples(report: Json | None) -> object:
    return report["missing"] + report["wrong"] + report["phantom"] if report else "-"


FIGURES: dict[str, Callable[[Json], object]] = {
    "Samples acknowledged": lambda row: row["write"]["samples_acked"],
    "Samples failed": lambda row: row["write"]["samples_failed"],
    "Samples per second": lambda row: round(row["write"]["samples_per_s"]),
    "Write latency, p99 (ms)": lambda row: row["write"]["request_ms"]["p99"],
    "Write CPU (µs per sample)": lambda row: row["write_cpu_s_per_M"],
    "Settled CPU (µs per sample)": lambda row: row["settled_cpu_s_per_M"],
    "RSS after writing (MiB)": lambda row: row["rss_after_write_MiB"],
    "Peak RSS (MiB)": lambda row: row["rss_peak_MiB"],
    "RSS after restart (MiB)": lambda row: row["rss_after_restart_MiB"],
    "Disk (bytes per sample)": lambda row: row["disk_bytes_per_sample"],
    "Restart after SIGKILL (s)": lambda row: row["restart_after_kill_s"],
    "CPU for all queries (s)": lambda row: row["query_cpu_s"],
    "Samples not read back bit for bit": lambda row: bad_samples(row["verify"]),
    "The same after SIGKILL": lambda row: bad_samples(row["verify_after_kill"]),
}


def query_cell(query: str, row: Json, reference: Json, out: Path) -> str:
    timing = row["queries"][query]
    if timing["status"] != "success":
        return "error"
    results = (json.loads((out / each["server"] / f"{query}.json").read_bytes()) for each in (reference, row))
    return f"{timing['cold_ms']:.0f} / {timing['warm_ms']:.1f}" + ("" if results_match(*results) else " ≠")


def print_table(rows: list[Json], out: Path) -> None:
    names = [row["server"] for row in rows]
    table = [["Measurement", *names]]
    for label, figure in FIGURES.items():
        table.append([label, *(f"{value:.4g}" if isinstance(value, float) else str(value) for value in map(figure, rows))])
    table += [[], ["Query (ms, first / repeated)", *names]]
    table += [[query, *(query_cell(query, row, rows[0], out) for row in rows)] for query in rows[0]["queries"]]
    label_width = max(len(line[0]) for line in table if line)
    width = max(len(cell) for line in table for cell in line[1:]) + 2
    for line in table:
        print(line[0].ljust(label_width) + "".join(cell.rjust(width) for cell in line[1:]) if line else "")
    if len(rows) > 1:
        print(f"≠ marks a result that differs from that of {names[0]}.")


def failures(row: Json) -> list[str]:
    found = [f"query {name} failed: {query['error']}" for name, query in row["queries"].items() if query["status"] != "success"]
    if row["write"]["samples_failed"]:
        found.append(f"{row['write']['samples_failed']} samples failed; the first error was {row['write']['first_error']}")
    return [f"{row['server']}: {failure}" for failure in found]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--servers", type=Path, default=HERE / "servers.json", help="the servers file")
    add("--only", metavar="NAME,NAME", help="run only these servers, in this order")
    add("--tsload", default="tsload", help="the load generator")
    add("--profile", type=Path, default=HERE / "node.json", help="the metrics of one instance")
    add("--queries", type=Path, default=HERE / "queries.txt", help="the queries to time")
    add("--instances", type=int, default=50, help="number of instances (default: %(default)s)")
    add("--hours", type=float, default=4, help="time range of the samples (default: %(default)s)")
    add("--interval", type=int, default=15, help="seconds between scrapes (default: %(default)s)")
    add("--seed", type=int, default=1, help="seed of the values and the jitter (default: %(default)s)")
    add("--jitter-ms", type=int, default=0, help="delay each scrape by less than this")
    add("--churn", type=float, default=0, help="fraction of the instances that is replaced every 240 scrapes")
    add("--connections", type=int, default=4, help="parallel write connections (default: %(default)s)")
    add("--batch", type=int, default=2000, help="samples per request (default: %(default)s)")
    add("--settle", type=float, default=15, help="least seconds between writing and querying (default: %(default)s)")
    add("--repeat", type=int, default=5, help="runs of each query (default: %(default)s)")
    add("--verify-every", type=int, default=97, metavar="N", help="read back every Nth series, or none with 0 (default: %(default)s)")
    add("--out", type=Path, default=Path("sidebyside-out"), help="directory for rows.json and query results (default: %(default)s)")
    add("--keep-data", action="store_true", help="keep the data directories and logs of the servers")
    args = parser.parse_args()
    for flag in ("instances", "hours", "interval", "connections", "batch", "repeat"):
        if not 0 < getattr(args, flag) < math.inf:
            parser.error(f"--{flag} must be a positive number")
    if not (0 <= args.settle < math.inf and args.verify_every >= 0):
        parser.error("--settle and --verify-every must be 0 or a positive number")
    for path in (args.servers, args.profile, args.queries):
        if not path.is_file():
            parser.error(f"{path} is not a file")
    if not shutil.which(args.tsload):
        parser.error(f"{args.tsload} was not found; `make tsload` builds it, and --tsload gives its path")
    return args


def compare(args: argparse.Namespace) -> None:
    servers = select_servers(args.servers, args.only)
    workload = Workload(args)
    args.out.mkdir(parents=True, exist_ok=True)
    rows = []
    for name, spec in servers.items():
        print(f"measuring {name}", file=sys.stderr, flush=True)
        rows.append(run_server(name, spec, workload))
        (args.out / "rows.json").write_text(json.dumps(rows, indent=1))
    print(f"{rows[0]['write']['series']} series, {workload.steps} steps, {os.cpu_count()} CPUs\n")
    print_table(rows, args.out)
    if failed := [failure for row in rows for failure in failures(row)]:
        raise BenchmarkError("\n".join(failed))


def main() -> None:
    compare(parse_arguments())


if __name__ == "__main__":
    run_main(main)
