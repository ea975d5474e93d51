#!/usr/bin/env python3
"""Measures `flotilla tool import` of Prometheus blocks, and prints a table.

A Prometheus server receives the history from tsload and makes the blocks. They are then imported into VictoriaMetrics with vmctl,
into one Flotilla node and into three. Three nodes also take live writes from tsload, for comparison. One more node imports only
the first days, which shows whether memory grows with the length of the history.

prometheus, victoria-metrics and vmctl must be on the PATH. The exit code is 1 if a sample is not stored or reads back wrong.
"""

import argparse
import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from launcher import OPENER, BenchmarkError, Json, Server, run_main, running
from sidebyside import HERE, Workload, bad_samples, select_servers

DAY_S = 86400
VERIFY_EVERY = 97


@dataclass
class Row:
    name: str
    samples: int
    seconds: float
    server_cpu_s: float
    server_peak_mib: float
    client_cpu_s: float | None = None
    client_peak_mib: float | None = None

    @property
    def rate(self) -> float:
        return self.samples / self.seconds

    def cells(self) -> list[str]:
        cpu = ["-" if seconds is None else f"{seconds / self.samples * 1e6:.3f}" for seconds in (self.server_cpu_s, self.client_cpu_s)]
        memory = ["-" if mib is None else f"{mib:.0f}" for mib in (self.server_peak_mib, self.client_peak_mib)]
        return [self.name, f"{self.samples:,}", f"{self.rate:,.0f}", *cpu, *memory]


def post(url: str) -> bytes:
    with OPENER.open(url, data=b"", timeout=120) as response:
        return bytes(response.read())


class Benchmark:
    def __init__(self, args: argparse.Namespace, directory: Path) -> None:
        self.args = args
        self.directory = directory
        self.specs = json.loads((HERE / "servers.json").read_bytes())
        self.specs["prometheus"]["start"][0] += [
            "--web.enable-admin-api",
            "--storage.tsdb.min-block-duration=24h",
            "--storage.tsdb.max-block-duration=24h",
        ]
        for name in ("flotilla-1", "flotilla-3"):
            self.specs[name]["start"][0][0] = args.flotilla
            self.specs[name]["start"][0].append(f"--storage.memory={args.memory}")
        (directory / "servers.json").write_text(json.dumps(self.specs))
        select_servers(directory / "servers.json", None)
        self.start_s = (int(time.time()) // DAY_S - args.days - 1) * DAY_S
        self.history = self.workload(args.instances, args.interval, args.days * 24)
        self.history.data["start"] = self.start_s
        self.blocks = directory / "blocks"
        self.samples = 0

    def workload(self, instances: int, interval: int, hours: float) -> Workload:
        shape = {"instances": instances, "interval": interval, "hours": hours, "profile": HERE / "node.json", "seed": 1}
        load = {"tsload": self.args.tsload, "connections": 4, "batch": 2000, "verify_every": VERIFY_EVERY}
        return Workload(argparse.Namespace(**shape, **load, jitter_ms=0, churn=0))

    def running(self, name: str) -> contextlib.AbstractContextManager[Server]:
        print(f"running {name}", file=sys.stderr, flush=True)
        # Every node must answer a query, so that no measurement includes the first elections.
        ready = ",".join(f"{url.removesuffix('/write')}/query?query=up" for url in self.specs[name]["write"].split(","))
        return running(name, self.specs[name] | {"ready": ready})

    @staticmethod
    def write(workload: Workload, server: Server) -> Json:
        report = workload.write(server.spec["write"])
        if report["samples_failed"]:
            raise BenchmarkError(f"{report['samples_failed']} samples failed: {report['first_error']}")
        return report

    def make_blocks(self) -> None:
        with self.running("prometheus") as server:
            self.samples = self.write(self.history, server)["samples_acked"]
            name = json.loads(post(f"{server.spec['api']}/admin/tsdb/snapshot"))["data"]["name"]
            (server.directory / "data" / "snapshots" / name).rename(self.blocks)

    def run_client(self, name: str, server: Server, command: list[str], samples: int) -> tuple[Row, str]:
        """Returns the figures of an import and the standard output of its command."""
        output, errors = self.directory / "stdout", self.directory / "stderr"
        cpu_before, started = server.cpu_seconds(), time.monotonic()
        with output.open("wb") as stdout, errors.open("wb") as stderr:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
        try:
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        finally:
            process.kill()
        seconds = time.monotonic() - started
        if process.returncode != 0:
            raise BenchmarkError(f"{command[0]} ended with status {process.returncode}: {errors.read_text()} {output.read_text()}")
        row = Row(name, samples, seconds, server.cpu_seconds() - cpu_before, server.memory_mib("VmHWM"))
        row.client_cpu_s, row.client_peak_mib = usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024
        return row, output.read_text()

    def victoria_metrics(self) -> Row:
        with self.running("victoria-metrics") as server:
            flags = [f"--prom-snapshot={self.blocks}", "--prom-concurrency=2", f"--vm-addr={server.spec['api'].removesuffix('/api/v1')}"]
            command = ["vmctl", "prometheus", "-s", "--disable-progress-bar", *flags]
            return self.run_client("vmctl into VictoriaMetrics", server, command, self.samples)[0]

    def flotilla(self, nodes: int, days: int) -> Row:
        with self.running(f"flotilla-{nodes}") as server:
            url = server.spec["api"].removesuffix("/api/v1")
            flags = [f"--url={url}", f"--end={self.start_s + days * DAY_S - 1}", f"--state-dir={server.directory}", "--json"]
            command = [self.args.flotilla, "tool", "import", *flags, str(self.blocks)]
            row, summary = self.run_client(f"Import, {nodes} node(s), {days} days", server, command, self.samples // self.args.days * days)
            if json.loads(summary)["stored"] + json.loads(summary)["present"] != row.samples:
                raise BenchmarkError(f"expected {row.samples} samples: {summary}")
            if days == self.args.days and bad_samples(report := self.history.verify(server.spec["api"])) != 0:
                raise BenchmarkError(f"samples read back wrong: {report}")
            return row

    def live_writes(self) -> Row:
        with self.running("flotilla-3") as server:
            cpu_before = server.cpu_seconds()
            report = self.write(self.workload(self.args.live_instances, 15, self.args.live_hours), server)
            samples, cpu_s = report["samples_acked"], server.cpu_seconds() - cpu_before
            return Row("Remote write, 3 nodes", samples, samples / report["samples_per_s"], cpu_s, server.memory_mib("VmHWM"))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("flotilla", help="the binary")
    add("--tsload", default="tsload", help="the load generator")
    add("--instances", type=int, default=4, help="instances in the history (default: %(default)s)")
    add("--interval", type=int, default=60, help="seconds between the scrapes of the history (default: %(default)s)")
    add("--days", type=int, default=12, help="length of the history (default: %(default)s)")
    add("--few-days", type=int, default=3, help="length of the short import (default: %(default)s)")
    add("--live-instances", type=int, default=50, help="instances in the live writes (default: %(default)s)")
    add("--live-hours", type=float, default=1, help="time range of the live writes (default: %(default)s)")
    add("--memory", default="512MiB", help="--storage.memory of each node (default: %(default)s)")
    args = parser.parse_args()
    if min(args.instances, args.interval, args.live_instances, args.live_hours) <= 0 or DAY_S % args.interval:
        parser.error("sizes must be positive, and --interval must divide a day")
    if not 0 < args.few_days < args.days < 149:
        parser.error("--few-days must be less than --days, and --days less than 149")
    for program in (args.flotilla, args.tsload, "vmctl"):
        if not shutil.which(program):
            parser.error(f"{program} was not found")
    return args


def compare(args: argparse.Namespace, directory: Path) -> None:
    benchmark = Benchmark(args, directory)
    benchmark.make_blocks()
    victoria, few, one = benchmark.victoria_metrics(), benchmark.flotilla(1, args.few_days), benchmark.flotilla(1, args.days)
    three, live = benchmark.flotilla(3, args.days), benchmark.live_writes()

    header = ["", "Samples", "Samples/s", "Server CPU µs", "Client CPU µs", "Server peak MiB", "Client peak MiB"]
    for cells in [header, *(row.cells() for row in (victoria, few, one, three, live))]:
        print(cells[0].ljust(28) + "".join(cell.rjust(17) for cell in cells[1:]))
    print(f"\nCPU is per sample, on {os.cpu_count()} CPUs.")
    print(f"One node imports {one.rate / victoria.rate:.2f} times as fast as VictoriaMetrics with vmctl.")
    print(f"Three nodes import {three.rate / live.rate:.2f} times as fast as they take remote write.")


def main() -> None:
    args = parse_arguments()
    with tempfile.TemporaryDirectory(prefix="import-history-") as directory:
        compare(args, Path(directory))


if __name__ == "__main__":
    run_main(main)
