#!/usr/bin/env python3
"""Upgrades clusters node by node whose prometheus.yml has a loopback target and an entry of remote_write.

    rolling_prometheus_yml.py FLOTILLA FLOTILLA_0_5_0

An entry that had no effect must stay silent until it is resumed, and one that was in use must go on.
"""

import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from full_stop import FLOOR, level
from release import Cluster, ask

CONFIG = """
scrape_configs: [{job_name: a, scrape_interval: 1s, static_configs: [targets: ['127.0.0.1:PORT']]}]
remote_write: [{name: central, url: 'http://127.0.0.1:PORT/write', queue_config: {batch_send_deadline: 1s}}]
"""


class Peer(BaseHTTPRequestHandler):
    """The target and the destination."""

    writes = 0

    def do_GET(self) -> None:
        self.answer(b"answer 42\n")

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        Peer.writes += 1
        self.answer(b"")

    def answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def data(cluster: Cluster, path: str) -> dict[str, Any]:
    status, body = ask(cluster.port(1), path, None)
    return body["data"] if status == 200 else {}


def destination(cluster: Cluster) -> dict[str, Any]:
    return next(iter(data(cluster, "/workspaces/default/forwarding/status").get("destinations", [])), {})


def is_always_up(cluster: Cluster) -> bool:
    return [series["value"][1] for series in data(cluster, "/api/v1/query?query=min_over_time(up[1h])").get("result", [])] == ["1"]


def upgrade(cluster: Cluster, new: str, last: str, was_in_use: bool) -> None:
    flags = cluster.recorded["flags"]
    cluster.recorded["flags"] = [*flags, f"--prometheus-compat={str(was_in_use).lower()}"]
    cluster.start(last, *cluster.numbers)
    cluster.until("the target is scraped", lambda: is_always_up(cluster))
    cluster.until("the old cluster sends", lambda: not was_in_use or destination(cluster).get("sent"))
    cluster.recorded["flags"] = flags
    for number in cluster.numbers:
        cluster.kill(number)
        cluster.start(new, number)
        cluster.until_ready(number)
    cluster.until("the level rises", lambda: (level(cluster, 1) or 0) > FLOOR)
    cluster.until("the target has a host", lambda: any("host" in target for target in data(cluster, "/api/v1/targets").get("activeTargets", [])))
    cluster.until("the destination is known", lambda: destination(cluster))
    assert destination(cluster)["isPaused"] != was_in_use
    if not was_in_use:
        cluster.until("the cluster is healthy", lambda: data(cluster, "/cluster/status").get("verdict") == "healthy")
        assert "flotilla ctl forward resume central" in str(data(cluster, "/cluster/status")["notes"])
        assert Peer.writes == 0 and not any("flotilla_forward_lag_seconds{" in ask(cluster.port(n), "/metrics", None)[1] for n in cluster.numbers)
        assert ask(cluster.port(1), "/workspaces/default/forwarding/destinations/central/resume", None, {"": ""})[0] == 200
    sent = destination(cluster)["sent"]
    cluster.until("samples are sent", lambda: destination(cluster).get("sent", 0) > sent)
    assert destination(cluster)["losses"] == [] and is_always_up(cluster)


def main(new: str, last: str) -> None:
    peer = ThreadingHTTPServer(("127.0.0.1", 0), Peer)
    threading.Thread(target=peer.serve_forever, daemon=True).start()
    for was_in_use in [False, True]:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "prometheus.yml").write_text(CONFIG.replace("PORT", str(peer.server_port)), encoding="utf-8")
            flags = ["--scrape.config-file={folder}/prometheus.yml", "--self-metrics.interval=0", "--storage.min-free=64MiB"]
            cluster = Cluster({"nodes": 3, "port": 22440, "flags": flags}, Path(folder))
            try:
                upgrade(cluster, new, last, was_in_use)
            finally:
                cluster.kill(*cluster.running)
        print("ok: an entry that", "was in use goes on" if was_in_use else "had no effect waits until it is resumed")


if __name__ == "__main__":
    main(*(str(Path(binary).resolve()) for binary in sys.argv[1:]))
