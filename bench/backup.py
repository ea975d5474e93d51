#!/usr/bin/env python3
"""Measures backups of three nodes into a folder, and prints one line of JSON.

size_ratio     The size of a backup, divided by the table files of one replica after compaction. The target is at most 1.1.
restore_ratio  Samples per second of a restore, divided by those of an import of the same samples as chunks. The target is at least 1.
p99_ratio      The write p99 while full backups run back to back, divided by that without. The target is at most 1.5.

The exit code is 1 if a restored sample reads back wrong.
"""

import argparse
import contextlib
import json
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from launcher import OPENER, BenchmarkError, Json, Server, local_cluster, node_urls, run_main, running
from sidebyside import HERE, bad_samples

DAY_S = 86400
NODES = 3
BODY_BYTES = 2 << 20


def run(command: list[str]) -> Any:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise BenchmarkError(f"{' '.join(command)}: {result.stdout}{result.stderr}")
    return json.loads(result.stdout.splitlines()[-1])


def post(url: str, body: bytes, headers: dict[str, str]) -> bytes:
    """Posts until the server has a final answer."""
    deadline = time.monotonic() + 120
    while True:
        try:
            with OPENER.open(urllib.request.Request(url, body, headers), timeout=120) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            if error.code != 503 or time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


def read_request(first_ms: int, last_ms: int) -> bytes:
    """Returns a streamed remote read request for all series, as one Snappy literal."""
    matcher = b"\x08\x01\x12\x08__name__"
    query = b"\x08" + varint(first_ms) + b"\x10" + varint(last_ms) + b"\x1a" + varint(len(matcher)) + matcher
    request = b"\x0a" + varint(len(query)) + query + b"\x10\x01"
    return varint(len(request)) + bytes([(len(request) - 1) << 2]) + request


def bodies(frames: bytes) -> Iterator[bytes]:
    """Cuts a stream of frames into request bodies."""
    start = at = 0
    while at < len(frames):
        length = shift = 0
        while frames[at] & 0x80:
            length, shift, at = length | (frames[at] & 0x7F) << shift, shift + 7, at + 1
        at += 1 + 4 + (length | frames[at] << shift)
        if at - start >= BODY_BYTES or at >= len(frames):
            yield frames[start:at]
            start = at


class Benchmark:
    def __init__(self, args: argparse.Namespace, store: Path) -> None:
        self.args = args
        self.store = store
        self.urls = node_urls(NODES, args.port)
        self.start_s = (int(time.time()) // DAY_S - args.days - 1) * DAY_S
        self.history = {"instances": args.instances, "start": self.start_s, "steps": args.days * DAY_S // args.interval, "interval": args.interval}

    @contextlib.contextmanager
    def cluster(self) -> Iterator[Server]:
        spec = local_cluster(self.args.flotilla, NODES, self.args.port, "--self-metrics.interval=0", f"--backup.url=file://{self.store}")
        with running("flotilla", spec | {"ready": f"{self.urls[0]}/api/v1/query?query=up"}) as server:
            # An import waits for the feature level that backups need too.
            post(f"{self.urls[0]}/api/v1/import/chunks", b"", {})
            yield server

    def ctl(self, *words: str) -> Any:
        return run([self.args.flotilla, "ctl", "--json", f"--url={self.urls[0]}", *words])

    def tsload(self, command: str, url: str, **flags: object) -> Any:
        words = [f"--{name}={value}" for name, value in flags.items()]
        return run([self.args.tsload, command, f"--url={url}", f"--profile={HERE / 'node.json'}", *words])

    def write(self, **flags: object) -> Any:
        return self.tsload("write", ",".join(f"{url}/api/v1/write" for url in self.urls), **flags)

    def replica_bytes(self, server: Server) -> int:
        """Writes checkpoints by a restart, and waits until compaction has left the size alone for a while."""
        server.stop(signal.SIGTERM)
        server.start()
        size, since = 0, time.monotonic()
        while time.monotonic() - since < self.args.settle:
            time.sleep(0.5)
            with contextlib.suppress(FileNotFoundError):
                if (now := sum(path.stat().st_size for path in server.directory.glob("data/node-1/chunkdb/rocks/*.sst"))) != size:
                    size, since = now, time.monotonic()
        return size

    def write_p99(self, start_s: int) -> float:
        steps = self.args.seconds
        report = self.write(instances=self.args.live_instances, start=start_s, steps=steps, interval=1, batch=500, rate=self.args.rate)
        return float(report["request_ms"]["p99"])

    def write_p99_during_backups(self, start_s: int) -> float:
        with ThreadPoolExecutor() as pool:
            p99 = pool.submit(self.write_p99, start_s)
            while not p99.done():
                self.ctl("backup", "forget", self.ctl("backup", "create", "--wait")["id"], "--wait")
            return p99.result()

    def measure_source(self, result: Json) -> list[bytes]:
        """Leaves a backup of the history in the store, and returns the history as bodies of an import."""
        with self.cluster() as server:
            self.ctl("windows", "default", f"--late={self.args.days + 3}d")
            result["samples"] = self.write(**self.history)["samples_acked"]
            self.ctl("windows", "default", "--late=3h")
            result["replica_bytes"] = self.replica_bytes(server)
            backup = self.ctl("backup", "create", "--wait")
            result["backup_bytes"] = backup["totalBytes"]
            # The backups below must find no day to reuse.
            kept = Path(tempfile.mkdtemp(dir=self.store.parent))
            for folder in self.store.iterdir():
                folder.rename(kept / folder.name)
            start_s = int(time.time()) - 4 * self.args.seconds
            self.write_p99(start_s)
            result["p99_ms"] = self.write_p99(start_s + self.args.seconds)
            result["p99_during_backup_ms"] = self.write_p99_during_backups(start_s + 2 * self.args.seconds)
            shutil.rmtree(self.store)
            kept.rename(self.store)
            headers = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
            days = [(self.start_s + day * DAY_S) * 1000 for day in range(self.args.days)]
            streams = [post(f"{self.urls[0]}/api/v1/read", read_request(day, day + DAY_S * 1000 - 1), headers) for day in days]
            return [body for stream in streams for body in bodies(stream)]

    def measure(self) -> Json:
        result: Json = {}
        history = self.measure_source(result)
        with self.cluster(), ThreadPoolExecutor(3) as pool:
            started = time.monotonic()
            list(pool.map(lambda body: post(f"{self.urls[0]}/api/v1/import/chunks", body, {}), history))
            result["import_samples_per_s"] = result["samples"] / (time.monotonic() - started)
        with self.cluster():
            started = time.monotonic()
            self.ctl("backup", "restore", "--wait")
            result["restore_samples_per_s"] = result["samples"] / (time.monotonic() - started)
            if bad_samples(report := self.tsload("verify", f"{self.urls[0]}/api/v1", every=97, **self.history)) != 0:
                raise BenchmarkError(f"samples read back wrong: {report}")
        result["size_ratio"] = result["backup_bytes"] / result["replica_bytes"]
        result["restore_ratio"] = result["restore_samples_per_s"] / result["import_samples_per_s"]
        result["p99_ratio"] = result["p99_during_backup_ms"] / result["p99_ms"]
        return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("flotilla", help="the binary")
    add("--tsload", default="tsload", help="the load generator")
    add("--port", type=int, default=19480, help="first of six ports (default: %(default)s)")
    add("--instances", type=int, default=4, help="instances in the history (default: %(default)s)")
    add("--interval", type=int, default=30, help="seconds between the scrapes of the history (default: %(default)s)")
    add("--days", type=int, default=3, help="length of the history (default: %(default)s)")
    add("--settle", type=float, default=15, help="seconds for which the replica's size must stay the same (default: %(default)s)")
    add("--live-instances", type=int, default=50, help="instances in the live writes (default: %(default)s)")
    add("--rate", type=int, default=50000, help="live samples per second (default: %(default)s)")
    add("--seconds", type=int, default=12, help="scrapes, one second apart, in each latency measurement (default: %(default)s)")
    with tempfile.TemporaryDirectory(prefix="backup-") as directory:
        (store := Path(directory) / "store").mkdir()
        print(json.dumps(Benchmark(parser.parse_args(), store).measure()))


if __name__ == "__main__":
    run_main(main)
