#!/usr/bin/env python3
"""Measures what servers cost in steady state, with a real Prometheus as the sender.

Prometheus scrapes targets that replay a recording of a node_exporter. It sends the same samples to all servers at once, with its
default queue settings. After a warm-up, each server's CPU time, disk writes and bytes between nodes are divided by the
samples that it received. The sender writes to the first node of a cluster, which routes the samples unless it leads their shard.
sidebyside.py shows the cost at full speed; this shows it at an everyday rate, where the fixed cost of each request matters.

The servers file is that of sidebyside.py. If the recording does not exist, it is first made from a node_exporter on loopback.

The exit code is 1 if a server cannot be run, rejects a sample or falls behind.
"""

import argparse
import contextlib
import gzip
import http.server
import json
import math
import os
import re
import shutil
import sys
import tempfile
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from launcher import OPENER, BenchmarkError, Json, Server, free_address, run_main, running
from sidebyside import HERE, select_servers

LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
SAMPLE = re.compile(r"^([a-zA-Z_:][\w:]*)(\{.*\})? (\S+)$", re.MULTILINE)
# The share of the scraped samples that each server must receive for its figures to count.
DELIVERED_MIN = 0.9
RSS_READINGS = 50
CHECKPOINT_SECONDS = "flotilla_checkpoint_seconds_sum"
PEER_BYTES = "flotilla_peer_sent_bytes_total"


def scrape(url: str) -> dict[tuple[str, str], str]:
    """Returns the values of a metrics page by metric name and label text."""
    with OPENER.open(url, timeout=30) as response:
        return {(name, labels): value for name, labels, value in SAMPLE.findall(response.read().decode())}


def sum_metric(urls: list[str], metric: str, without: str | None = None) -> float:
    """Adds up a metric on the servers at these base URLs, except for the series whose labels contain `without`."""
    series = (each for url in urls for each in scrape(f"{url}/metrics").items())
    return sum(float(value) for (name, labels), value in series if name == metric and not (without and without in labels))


def parse_labels(text: str) -> dict[str, str]:
    return {name: json.loads(f'"{value}"', strict=False) for name, value in LABEL.findall(text)}


def record(exporter: str, seconds: int, path: Path) -> None:
    """Scrapes a node_exporter once a second, and saves the series that were in every scrape."""
    print(f"recording {exporter} for {seconds} s", file=sys.stderr, flush=True)
    address = free_address()
    url = f"http://{address}/metrics"
    scrapes = []
    with running(exporter, {"start": [[exporter, f"--web.listen-address={address}"]], "ready": url}):
        started = time.monotonic()
        for step in range(seconds):
            time.sleep(max(0, started + step - time.monotonic()))
            scrapes.append(scrape(url))
    recorded = [
        {"labels": {"__name__": name} | parse_labels(labels), "values": [each[name, labels] for each in scrapes]}
        for name, labels in scrapes[0]
        if all((name, labels) in each for each in scrapes)
    ]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(gzip.compress(json.dumps({"recorded": recorded}).encode()))


def series_text(labels: dict[str, str]) -> str:
    """Returns a series as a target exposes it. The sender adds job and instance."""
    own = {"source" if name == "job" else name: value for name, value in labels.items() if name not in ("__name__", "instance")}
    return labels["__name__"] + "{" + ",".join(f"{name}={json.dumps(value, ensure_ascii=False)}" for name, value in own.items()) + "}"


def read_recording(path: Path) -> list[bytes]:
    """Returns one metrics page for each step of a recording, which may be compressed with gzip."""
    data = path.read_bytes()
    try:
        recorded = json.loads(gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data)["recorded"]
        lines = ([f"{series_text(series['labels'])} {value}\n" for value in series["values"]] for series in recorded)
        pages = ["".join(step).encode() for step in zip(*lines, strict=False)]
    except (AttributeError, EOFError, KeyError, TypeError, ValueError, gzip.BadGzipFile) as error:
        shape = '{"recorded": [{"labels": {"__name__": ...}, "values": [...]}]}'
        raise BenchmarkError(f"{path} is not a recording of the form {shape}: {error!r}") from error
    if not pages:
        raise BenchmarkError(f"{path} has no series, or a series without values")
    return pages


def serve_targets(pages: list[bytes]) -> str:
    """Serves /metrics/N until the process exits, and returns the address. Each target replays the recording from a different step."""
    started = time.monotonic()

    class Target(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            page = pages[(int(self.path.rpartition("/")[2]) * 37 + int(time.monotonic() - started)) % len(pages)]
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.send_header("Content-Length", str(len(page)))
            self.end_headers()
            self.wfile.write(page)

        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):
                super().handle()

        def log_message(self, *_: object) -> None:
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Target)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


def sender_config(address: str, targets: int, interval: int, specs: dict[str, Json]) -> Json:
    def labels(number: int) -> dict[str, str]:
        pod = f"exporter-{number * 2654435761 % 2**32:08x}"
        instance = f"node-{number:05}.example:9100"
        return {"__metrics_path__": f"/metrics/{number}", "instance": instance, "namespace": f"team-{number % 12}", "pod": pod}

    return {
        "global": {"scrape_interval": f"{interval}s", "external_labels": {"cluster": "eu-1"}},
        "scrape_configs": [{"job_name": "node", "static_configs": [{"targets": [address], "labels": labels(n)} for n in range(targets)]}],
        "remote_write": [{"name": name, "url": spec["write"].split(",")[0]} for name, spec in specs.items()],
    }


@dataclass(frozen=True)
class Totals:
    """The counters of one server at one time."""

    at: float
    samples: float
    failed: float
    cpu_seconds: float
    written_bytes: int
    peer_bytes: float
    checkpoint_seconds: float


def read_totals(sender_url: str, servers: dict[str, Server]) -> dict[str, Totals]:
    queues = {(name, parse_labels(labels).get("remote_name")): float(value) for (name, labels), value in scrape(sender_url).items()}
    totals = {}
    for name, server in servers.items():
        try:
            server.check_running()
        except BenchmarkError as error:
            raise BenchmarkError(f"{name}: {error}\nend of its log:\n{server.log_tail()}") from error
        # The first counter includes every attempt.
        sent, retried, failed = (
            queues.get((f"prometheus_remote_storage_samples{kind}_total", name), 0) for kind in ("", "_retried", "_failed")
        )
        nodes = [url.removesuffix("/api/v1/write") for url in server.spec["write"].split(",")]
        peer_bytes = sum_metric(nodes, PEER_BYTES) if len(nodes) > 1 else 0
        checkpoint_seconds = sum_metric(nodes, CHECKPOINT_SECONDS)
        totals[name] = Totals(
            time.monotonic(), sent - retried - failed, failed, server.cpu_seconds(), server.written_bytes(), peer_bytes, checkpoint_seconds
        )
    return totals


def mean_rss_mib(servers: dict[str, Server], seconds: int) -> dict[str, float]:
    """Waits for `seconds`. A single reading would depend on the phase of a garbage collector."""
    means = dict.fromkeys(servers, 0.0)
    for _ in range(RSS_READINGS):
        time.sleep(seconds / RSS_READINGS)
        for name, server in servers.items():
            means[name] += server.memory_mib("VmRSS") / RSS_READINGS
    return means


def figures(name: str, rss_mib: float, before: Totals, after: Totals, expected_rate: float) -> dict[str, float]:
    samples, seconds, cpu = after.samples - before.samples, after.at - before.at, after.cpu_seconds - before.cpu_seconds
    if after.failed:
        raise BenchmarkError(f"{name} rejected {after.failed:.0f} samples")
    if samples / seconds < expected_rate * DELIVERED_MIN:
        raise BenchmarkError(f"{name} received {samples / seconds:.0f} of {expected_rate:.0f} samples per second")
    return {
        "Samples per second": samples / seconds,
        "CPU (s per million samples)": cpu / samples * 1e6,
        "CPU (% of a core)": cpu / seconds * 100,
        "Mean RSS (MiB)": rss_mib,
        "Written to disk (bytes per sample)": (after.written_bytes - before.written_bytes) / samples,
        "Between nodes (bytes per sample)": (after.peer_bytes - before.peer_bytes) / samples,
        "Time in checkpoints (s)": after.checkpoint_seconds - before.checkpoint_seconds,
    }


def measure(args: argparse.Namespace, specs: dict[str, Json], config: Json, series: int) -> dict[str, dict[str, float]]:
    with contextlib.ExitStack() as stack:
        servers = {name: stack.enter_context(running(name, spec)) for name, spec in specs.items()}
        config_file = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="live-"))) / "sender.yml"
        config_file.write_text(json.dumps(config))
        address = free_address()
        command = [args.sender, f"--config.file={config_file}", "--storage.tsdb.path={dir}/data", f"--web.listen-address={address}"]
        stack.enter_context(running("the sender", {"start": [command], "ready": f"http://{address}/-/ready"}))
        print(f"warming up for {args.warm_up} s, then measuring for {args.seconds} s", file=sys.stderr, flush=True)
        time.sleep(args.warm_up)
        before = read_totals(f"http://{address}/metrics", servers)
        rss_mib = mean_rss_mib(servers, args.seconds)
        after = read_totals(f"http://{address}/metrics", servers)
        return {name: figures(name, rss_mib[name], before[name], after[name], series / args.interval) for name in servers}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--servers", type=Path, default=HERE / "servers.json", help="the servers file")
    add("--only", metavar="NAME,NAME", help="run only these servers")
    add("--sender", default="prometheus", help="the Prometheus that sends (default: %(default)s)")
    add("--exporter", default="prometheus-node-exporter", help="the node_exporter to record (default: %(default)s)")
    add("--recording", type=Path, default=Path("live-out/recording.json.gz"), help="made if it does not exist (default: %(default)s)")
    add("--record-seconds", type=int, default=120, help="length of a new recording (default: %(default)s)")
    add("--series", type=int, default=280_000, help="series in total, rounded up to whole targets (default: %(default)s)")
    add("--interval", type=int, default=15, help="seconds between scrapes (default: %(default)s)")
    add("--warm-up", type=int, default=60, help="seconds before the measurement (default: %(default)s)")
    add("--seconds", type=int, default=240, help="length of the measurement (default: %(default)s)")
    add("--out", type=Path, help="a file for the figures as JSON")
    args = parser.parse_args()
    for flag in ("record_seconds", "series", "interval", "warm_up", "seconds"):
        if getattr(args, flag) <= 0:
            parser.error(f"--{flag.replace('_', '-')} must be a positive number")
    for program in [args.sender] if args.recording.exists() else [args.sender, args.exporter]:
        if not shutil.which(program):
            parser.error(f"{program} is not on the PATH; `make live` installs it")
    return args


def compare(args: argparse.Namespace) -> None:
    specs = select_servers(args.servers, args.only)
    if not args.recording.exists():
        record(args.exporter, args.record_seconds, args.recording)
    pages = read_recording(args.recording)
    per_target = pages[0].count(b"\n")
    targets = math.ceil(args.series / per_target)
    rows = measure(args, specs, sender_config(serve_targets(pages), targets, args.interval, specs), targets * per_target)
    print(f"{targets} targets of {per_target} series every {args.interval} s, {os.cpu_count()} CPUs\n")
    print("Measurement".ljust(36) + "".join(name.rjust(18) for name in rows))
    for figure in next(iter(rows.values())):
        print(figure.ljust(36) + "".join(f"{row[figure]:18.2f}" for row in rows.values()))
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1))


def main() -> None:
    compare(parse_arguments())


if __name__ == "__main__":
    run_main(main)
