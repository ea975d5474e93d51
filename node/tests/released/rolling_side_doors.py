#!/usr/bin/env python3
"""Upgrades clusters that relied on an open RPC port, readable files or two initial nodes, while a sender writes.

    rolling_side_doors.py FLOTILLA FLOTILLA_0_5_0
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from release import TIMEOUT_SECONDS, Cluster, ask

AUTH = ["--root-access-key=ROOT", "--root-secret-key=example-only-secret", "--root-may-write", "--storage.min-free=64MiB"]


@contextmanager
def started(binary: str, nodes: int, flags: list[str], rpc_host: str = "127.0.0.1") -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "backups").mkdir()
        cluster = Cluster({"nodes": nodes, "port": 22520, "flags": [*AUTH, *flags], "rpc_host": rpc_host}, Path(folder))
        try:
            cluster.start(binary, *cluster.numbers)
            cluster.until_ready(*cluster.numbers)
            yield cluster
        finally:
            cluster.kill(*cluster.running)


def write(cluster: Cluster, number: int, written: list[int]) -> None:
    """Stores a sample of a new series through a node."""
    labels = [{"key": "n", "value": {"stringValue": str(len(written))}}]
    metric = {"name": "kept", "gauge": {"dataPoints": [{"timeUnixNano": str(time.time_ns()), "asDouble": 1, "attributes": labels}]}}
    body = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}
    cluster.until("a write succeeds", lambda: ask(cluster.port(number), "/api/v1/otlp/v1/metrics", body=body)[0] == 200)
    written.append(number)


def roll(cluster: Cluster, binary: str, written: list[int]) -> None:
    for number in cluster.numbers:
        write(cluster, number, written)
        cluster.kill(number)
        if len(cluster.numbers) > 2:
            write(cluster, number % len(cluster.numbers) + 1, written)
        cluster.start(binary, number)
        cluster.until_ready(*cluster.numbers)
    path = "/api/v1/query?query=count(last_over_time(kept[1h]))"
    cluster.until("all samples are read", lambda: f"'{len(written)}'" in str(ask(cluster.port(1), path)[1]))


def an_open_rpc_port_is_declared_and_then_closed(new: str, last: str) -> None:
    with started(last, 3, [], "0.0.0.0") as cluster:
        cluster.kill(1)
        cluster.start(new, 1)
        assert cluster.running[1].wait(TIMEOUT_SECONDS) == 2
        assert "--rpc.trusted-network" in cluster.log(1).read_text()
        cluster.start(last, 1)
        cluster.until_ready(1)

        for command in [["ca"], ["node", "all"]]:
            subprocess.run([new, "ctl", "certs", *command, "--dir=certs"], cwd=cluster.folder, check=True, capture_output=True)
        files = ["--rpc.tls-ca-file=certs/ca.crt", "--rpc.tls-cert-file=certs/all.crt", "--rpc.tls-key-file=certs/all.key"]
        written: list[int] = []
        for flags in [["--rpc.tls=optional", "--rpc.trusted-network"], ["--rpc.tls=required"]]:
            cluster.recorded["flags"] = [*AUTH, *files, *flags]
            roll(cluster, new, written)


def two_nodes_go_on_and_their_files_are_closed(new: str, last: str) -> None:
    with started(last, 2, ["--backup.url=file://{folder}/backups"]) as cluster:
        cluster.until("a backup is made", lambda: cluster.ctl(last, 1, "backup", "create", "--wait").returncode == 0)
        folders = [*(cluster.folder / "backups").iterdir(), *(cluster.data(n) / name for n in [1, 2] for name in ["raftdb", "chunkdb"])]
        assert all(folder.stat().st_mode & 0o004 for folder in folders)
        roll(cluster, new, [])
        cluster.until("the folders are closed", lambda: all(folder.stat().st_mode & 0o077 == 0 for folder in folders))
        assert cluster.ctl(new, 2, "backup", "verify", "--wait").returncode == 0
        write(cluster, 1, [])
        assert 'flotilla_ingest_samples_total{workspace="(all)"}' in ask(cluster.port(1), "/metrics", None)[1]


if __name__ == "__main__":
    os.umask(0o022)
    for scenario in [an_open_rpc_port_is_declared_and_then_closed, two_nodes_go_on_and_their_files_are_closed]:
        scenario(*(str(Path(binary).resolve()) for binary in sys.argv[1:3]))
        print(f"ok: {scenario.__name__}")
