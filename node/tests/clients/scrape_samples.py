"""Flotilla and Prometheus scrape the same exporters, and must store the same series, values, exemplars and metadata.

usage: scrape_samples.py URL; CONFIG is the file that Flotilla scrapes by. PROMETHEUS names the program, which listens on PORT.
The node exporter, the blackbox exporter and this script listen on the next three ports.
"""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Any

import prometheus_client as client
from common import bound, eventually
from scraping import PROTOBUF, get, message, values, varint

FIXED_JOBS = 'job=~"python.*|protobuf.*"'
JOBS = 10


def protobuf_body() -> bytes:
    label = message((1, b"trace_id"), (2, b"abc"))
    exemplar = message((1, label), (2, 1.25), (3, message((1, int(time.time())))))
    bucket = message((1, 3), (2, 1.5))
    common = message((2, 17.5), (3, bucket), (5, 4), (6, 0.001), (12, message((1, 2), (2, 4))))
    integers = common + message((1, 10), (7, 1), (13, bytes([2, 2, 0, 2])), (9, message((2, 1))), (10, bytes([2])), (16, exemplar))
    floats = common + message((4, 7.0), (8, 0.5), (14, 1.5), (14, 0.0), (14, 2.0), (14, 3.0))
    summary = message((1, 2), (2, 3.0), (3, message((1, 1.0), (2, 2.5))))
    body = b""
    for name, kind, field, data in [
        (b"integer_seconds", 4, 7, integers),
        (b"float_seconds", 4, 7, floats),
        (b"gauge_seconds", 5, 7, floats),
        (b"classic_seconds", 4, 7, message((1, 4), (2, 9.0), (3, bucket))),
        (b"summary_seconds", 2, 4, summary),
    ]:
        metric = message((1, message((1, b"a"), (2, b"b"))), (field, data))
        family = message((1, name), (2, b"Fixed."), (3, kind), (4, metric))
        body += varint(len(family)) + family
    return body


class Exporter(client.MetricsHandler):
    registry = client.CollectorRegistry()
    protobuf = protobuf_body()

    def do_GET(self) -> None:
        if self.path != "/protobuf":
            super().do_GET()
            return
        self.send_response(200)
        self.send_header("Content-Type", PROTOBUF)
        self.end_headers()
        self.wfile.write(self.protobuf)


def instrument(registry: client.CollectorRegistry) -> client.Gauge:
    """Returns a gauge with the series `kept` and `ending`."""
    requests = client.Counter("requests", 'With "quotes"\nand a line feed.', ["path", "job", "instance"], registry=registry)
    requests.labels('/ü"\\\n', "inner", "").inc(3, exemplar={"trace_id": "def"})
    latency = client.Histogram("latency", "Latency.", unit="seconds", buckets=[0.5, 1, 1e6], registry=registry)
    latency.observe(0.75, exemplar={"trace_id": "ghi"})
    client.Summary("size", "Size.", registry=registry).observe(2)
    client.Info("build", "Build.", registry=registry).info({"version": "1"})
    client.Enum("phase", "Phase.", states=["on", "off"], registry=registry)
    gauge = client.Gauge("level", "Level.", ["name"], registry=registry)
    gauge.labels("kept").set(float("nan"))
    gauge.labels("ending").set(float("-inf"))
    return gauge


def exemplars(url: str) -> dict[str, Any]:
    found = get(url, "query_exemplars", query=f"{{{FIXED_JOBS}}}", start=str(int(time.time()) - 600), end=str(int(time.time()) + 60))
    return {json.dumps(series["seriesLabels"], sort_keys=True): series["exemplars"] for series in found or []}


def metadata(url: str) -> dict[str, Any]:
    # The Python client describes the other families differently in its two formats, and Flotilla keeps one description.
    return {name: found for name, found in (get(url, "metadata") or {}).items() if name.startswith(("node_", "probe_", "float_"))}


def agree(what: str, urls: tuple[str, str], read: Callable[[str], dict[str, Any]], count_min: int) -> None:
    """The slots of the two servers differ in phase, so they agree only once both have scraped the current state."""
    for _ in range(100):
        ours, theirs = map(read, urls)
        if ours == theirs and len(ours) >= count_min:
            print(f"{what}: {len(ours)} agree")
            return
        time.sleep(0.3)
    differences = {key: (ours.get(key), theirs.get(key)) for key in ours.keys() | theirs.keys() if ours.get(key) != theirs.get(key)}
    raise AssertionError(f"{what}: {len(ours)} in Flotilla and {len(theirs)} in Prometheus: {differences}")


def compare(urls: tuple[str, str], gauge: client.Gauge, server: ThreadingHTTPServer) -> None:
    def series(url: str) -> dict[str, Any]:
        return dict.fromkeys(values(url, '{job!=""}'), True)

    def fixed(url: str) -> dict[str, Any]:
        return values(url, f'{{{FIXED_JOBS}, __name__!="scrape_duration_seconds"}} or {{job="inner"}} or probe_success')

    eventually("the targets are up", lambda: all(len(values(url, "up == 1")) == JOBS - 1 for url in urls))
    agree("series", urls, series, 300)
    agree("values", urls, fixed, 100)
    agree("exemplars", urls, exemplars, 5)
    agree("metadata", urls, metadata, 20)
    gauge.remove("ending")
    eventually("the series has ended", lambda: all(len(values(url, "level")) == 3 for url in urls), seconds=20)
    agree("values after a series has ended", urls, fixed, 100)
    server.shutdown()
    server.server_close()
    eventually("the targets are down", lambda: all(len(values(url, "up == 1")) == 3 for url in urls), seconds=20)
    agree("values after the exporter has stopped", urls, fixed, 28)


def main(url: str, folder: Path) -> None:
    port, program = int(os.environ["PORT"]), Path(os.environ["PROMETHEUS"])
    prometheus, node, blackbox = (f"--web.listen-address=127.0.0.1:{port + n}" for n in range(3))
    # Prometheus 3.5 has a feature flag in place of this setting.
    (folder / "prometheus.yml").write_text(Path(os.environ["CONFIG"]).read_text().replace("scrape_native_histograms: true, ", ""))
    (folder / "blackbox.yml").write_text("modules: {http: {prober: http, http: {preferred_ip_protocol: ip4}}}")
    collectors = ["--collector.disable-defaults", *(f"--collector.{name}" for name in ["cpu", "loadavg", "meminfo", "stat", "uname"])]
    features = "--enable-feature=native-histograms,exemplar-storage"
    gauge, server = instrument(Exporter.registry), ThreadingHTTPServer(("127.0.0.1", port + 3), Exporter)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with ExitStack() as stack:
        for command in [
            [program.with_name("prometheus-node-exporter"), node, *collectors],
            [program.with_name("prometheus-blackbox-exporter"), blackbox, f"--config.file={folder}/blackbox.yml"],
            [program, prometheus, features, f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"],
        ]:
            stack.callback(stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL)).kill)
        compare((url, f"http://127.0.0.1:{port}"), gauge, server)


bound(240)
with tempfile.TemporaryDirectory() as temporary:
    main(sys.argv[1], Path(temporary))
