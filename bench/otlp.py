#!/usr/bin/env python3
"""Sends the same OTLP requests to VictoriaMetrics and to one Flotilla node, and prints their CPU seconds per million samples.

The requests are built beforehand, in protobuf. Each instance is a resource with counters, gauges and histograms with explicit
bounds, and exports every 15 s. The time includes the creation of the series and the pause after the last request.

The exit code is 1 if a server cannot be run, rejects a point, or does not return every sample.
"""

import argparse
import gzip
import http.client
import json
import struct
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from launcher import BenchmarkError, Json, run_main, running
from sidebyside import HERE

INTERVAL_S = 15
COUNTERS, GAUGES, HISTOGRAMS = 20, 20, 4
POINTS_PER_METRIC = 5
BOUNDS = (0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)
SAMPLES_PER_EXPORT = POINTS_PER_METRIC * (COUNTERS + GAUGES + HISTOGRAMS * (len(BOUNDS) + 3))
INSTANCES_PER_REQUEST = 10
CONNECTIONS = 2
CUMULATIVE, MONOTONIC = b"\x10\x02", b"\x18\x01"
PATHS = {"victoria-metrics": "/opentelemetry/v1/metrics", "flotilla-1": "/v1/metrics"}


def field(number: int, payload: bytes) -> bytes:
    """Encodes a length-delimited protobuf field."""
    head, length = [number << 3 | 2], len(payload)
    while length > 0x7F:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*head, length]) + payload


def attributes(number: int, pairs: dict[str, str]) -> bytes:
    return b"".join(field(number, field(1, key.encode()) + field(2, field(1, value.encode()))) for key, value in pairs.items())


def point_attributes(number: int) -> list[bytes]:
    pairs = ({"http.request.method": "GET", "http.route": f"/api/v1/items/{i}", "status": "200"} for i in range(POINTS_PER_METRIC))
    return [attributes(number, one) for one in pairs]


NUMBER_ATTRIBUTES, HISTOGRAM_ATTRIBUTES = point_attributes(7), point_attributes(9)
PACKED_BOUNDS = field(7, struct.pack(f"<{len(BOUNDS)}d", *BOUNDS))


def metric(name: str, unit: str, data_field: int, points: list[bytes], options: bytes = b"") -> bytes:
    data = b"".join(field(1, point) for point in points) + options
    return field(2, field(1, name.encode()) + field(2, b"A generated metric.") + field(3, unit.encode()) + field(data_field, data))


def export(instance: int, step: int, times: bytes) -> bytes:
    """Returns the ResourceMetrics of one instance at one step. `times` holds the encoded timestamps of its points."""
    metrics = []
    for m in range(COUNTERS):
        values = ((step + 1) * (instance + m + i) + (step * 7 + m) % (instance + m + i + 1) for i in range(POINTS_PER_METRIC))
        points = [times + struct.pack("<Bq", 0x31, value) + labels for value, labels in zip(values, NUMBER_ATTRIBUTES, strict=True)]
        metrics.append(metric(f"bench.requests.c{m}", "{request}", 7, points, CUMULATIVE + MONOTONIC))
    for m in range(GAUGES):
        points = [
            times + struct.pack("<Bd", 0x21, (instance * 31 + step * step * (m + i)) % 1000 / 4) + labels
            for i, labels in enumerate(NUMBER_ATTRIBUTES)
        ]
        metrics.append(metric(f"bench.memory.g{m}", "By", 5, points))
    for m in range(HISTOGRAMS):
        counts = [(step + 1) * ((instance + m + bucket) % 5) for bucket in range(len(BOUNDS) + 1)]
        fields = struct.pack("<BQBd", 0x21, sum(counts), 0x29, sum(counts) * 0.37) + field(6, struct.pack(f"<{len(counts)}Q", *counts))
        points = [times + fields + PACKED_BOUNDS + labels for labels in HISTOGRAM_ATTRIBUTES]
        metrics.append(metric(f"bench.duration.h{m}", "s", 9, points, CUMULATIVE))
    resource = {"service.name": "shop", "service.instance.id": f"i-{instance}", "host.name": f"host-{instance}", "cloud.region": "eu-1"}
    return field(1, field(1, attributes(1, resource)) + field(2, b"".join(metrics)))


def build_requests(args: argparse.Namespace, first_s: int) -> list[list[bytes]]:
    """Returns the bodies that each connection sends. An instance always uses the same connection, so its samples stay in order."""
    bodies: list[list[bytes]] = [[] for _ in range(CONNECTIONS)]
    start = b"" if args.no_start_times else struct.pack("<BQ", 0x11, (first_s - INTERVAL_S) * 10**9)
    for step in range(args.steps):
        times = start + struct.pack("<BQ", 0x19, (first_s + step * INTERVAL_S) * 10**9)
        for batch, first in enumerate(range(0, args.instances, INSTANCES_PER_REQUEST)):
            body = b"".join(export(instance, step, times) for instance in range(first, min(first + INSTANCES_PER_REQUEST, args.instances)))
            bodies[batch % CONNECTIONS].append(gzip.compress(body, 1) if args.gzip else body)
    return bodies


def send(url: str, bodies: list[bytes], is_gzip: bool) -> None:
    target = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection(target.netloc, timeout=60)
    headers = {"Content-Type": "application/x-protobuf"} | ({"Content-Encoding": "gzip"} if is_gzip else {})
    for body in bodies:
        for _ in range(30):
            connection.request("POST", target.path, body, headers)
            response = connection.getresponse()
            answer = response.read()
            if response.status != 503:
                break
            time.sleep(1)
        if response.status != 200 or answer:
            raise BenchmarkError(f"{url} answered {response.status}: {answer[:300]!r}")


def stored_samples(api: str, first_s: int, last_s: int) -> int:
    """Counts samples one metric at a time, because count_over_time drops the name that tells series apart."""

    def get(route: str, **params: object) -> Json:
        url = f"{api}/{route}?{urllib.parse.urlencode(params)}"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=120) as response:
            return dict(json.load(response))

    names = [name for name in get("label/__name__/values", start=first_s, end=last_s)["data"] if name.startswith("bench")]
    counts = (get("query", query=f"sum(count_over_time({name}[{last_s - first_s + INTERVAL_S}s]))", time=last_s + 1) for name in names)
    return sum(int(float(series["value"][1])) for count in counts for series in count["data"]["result"])


def measure(name: str, spec: Json, bodies: list[list[bytes]], args: argparse.Namespace, first_s: int) -> float:
    """Returns the CPU seconds per million samples."""
    samples: int = args.instances * args.steps * SAMPLES_PER_EXPORT
    url = spec["api"].removesuffix("/api/v1") + PATHS[name]
    with running(name, spec) as server:
        try:
            cpu_before, started = server.cpu_seconds(), time.monotonic()
            with ThreadPoolExecutor(CONNECTIONS) as pool:
                list(pool.map(lambda own: send(url, own, args.gzip), bodies))
            seconds = time.monotonic() - started
            time.sleep(args.settle)
            cost, peak = (server.cpu_seconds() - cpu_before) / samples * 1e6, server.memory_mib("VmHWM")
            if (found := stored_samples(spec["api"], first_s, first_s + (args.steps - 1) * INTERVAL_S)) != samples:
                raise BenchmarkError(f"{found} of {samples} samples were read back")
        except OSError as error:
            raise BenchmarkError(str(error)) from error
    print(f"{name}: {cost:.3f} CPU s per million samples, {samples / seconds:,.0f} samples/s, peak memory {peak:.0f} MiB")
    return cost


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flotilla", default="flotilla", help="path of the binary")
    parser.add_argument("--victoria-metrics", default="victoria-metrics", help="path of the binary")
    parser.add_argument("--instances", type=int, default=100, help=f"instances, each with {SAMPLES_PER_EXPORT} series (default 100)")
    parser.add_argument("--steps", type=int, default=240, help="exports per instance (default 240)")
    parser.add_argument("--gzip", action="store_true", help="compress the requests, as the OpenTelemetry Collector does")
    parser.add_argument("--no-start-times", action="store_true", help="omit start times, which only Flotilla stores")
    parser.add_argument("--settle", type=float, default=15, help="seconds to wait after the last request (default 15)")
    args = parser.parse_args()
    if args.instances < 1 or args.steps < 1:
        parser.error("--instances and --steps must be positive")

    servers = json.loads((HERE / "servers.json").read_text())
    servers["flotilla-1"]["start"][0][0] = args.flotilla
    servers["victoria-metrics"]["start"][0][0] = args.victoria_metrics
    servers["victoria-metrics"]["start"][0].append("-opentelemetry.usePrometheusNaming")
    first_s = int(time.time()) - 60 - args.steps * INTERVAL_S
    bodies = build_requests(args, first_s)
    print(f"{args.instances * args.steps * SAMPLES_PER_EXPORT:,} samples in {sum(map(len, bodies)):,} requests")
    peer, own = (measure(name, servers[name], bodies, args, first_s) for name in PATHS)
    if peer > 0:
        print(f"flotilla-1 / victoria-metrics: {own / peer:.2f}")
    return 0


if __name__ == "__main__":
    run_main(main)
