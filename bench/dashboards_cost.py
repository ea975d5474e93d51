#!/usr/bin/env python3
"""Measures the server CPU time of dashboard requests, without result caches, and compares the answers.

histograms  Quantiles and heat maps over two hours of native histograms. VictoriaMetrics does not store them and is left out.
rule        An instant query for a quantile over such histograms, which are 30 s apart.
labels      The label and series calls of variables and query editors, on Kubernetes-like labels with 100 series a pod.

The servers file is that of sidebyside.py. The exit code is 1 if a request fails or two servers answer differently.
"""

import argparse
import hashlib
import itertools
import json
import math
import random
import struct
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from aged import Figures, await_idle, print_figures, request_cost
from backup import post, varint
from launcher import BenchmarkError, Json, Server, run_main, running
from sidebyside import HERE, results_match, select_servers

INTERVALS_S = {"histograms": 15, "rule": 30}
HISTORY_S = 7200
SCHEMA = 3
DISTINCT_HISTORIES = 20
SERIES_PER_POD = 100
DEFAULT_SERIES = {"histograms": 500, "rule": 1000, "labels": 500_000}
WRITE_HEADERS = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
RATE = "rate(request_seconds[5m])"
METRIC = "container_metric_3_total"
REQUESTS: dict[str, dict[str, tuple[str, Json]]] = {
    "histograms": {
        "quantile": ("query_range", {"query": f"histogram_quantile(0.99, sum({RATE}))", "step": 15}),
        "quantile by namespace": ("query_range", {"query": f"histogram_quantile(0.9, sum by (namespace) ({RATE}))", "step": 60}),
        "quantile of each pod": ("query_range", {"query": f"histogram_quantile(0.9, {RATE})", "step": 60}),
        "heat map": ("query_range", {"query": "sum(increase(request_seconds[1m]))", "step": 60}),
        "request rate": ("query_range", {"query": f"histogram_count(sum({RATE}))", "step": 60}),
    },
    "rule": {"quantile by namespace": ("query", {"query": f"histogram_quantile(0.9, sum by (namespace) ({RATE}))"})},
    "labels": {
        "metric names": ("label/__name__/values", {}),
        "metrics of a namespace": ("label/__name__/values", {"match[]": '{namespace="team-7"}'}),
        "all pods": ("label/pod/values", {}),
        "namespaces of a metric": ("label/namespace/values", {"match[]": METRIC}),
        "pods of a metric": ("label/pod/values", {"match[]": METRIC}),
        "pods of a namespace": ("label/pod/values", {"match[]": '{namespace="team-7"}'}),
        "pods of both": ("label/pod/values", {"match[]": METRIC + '{namespace=~"team-(3|7)"}'}),
        "labels of a metric": ("labels", {"match[]": METRIC}),
        "labels of a job": ("labels", {"match[]": '{job="app-7"}'}),
        "series of a metric": ("series", {"match[]": METRIC}),
        "series of a deployment": ("series", {"match[]": '{pod=~"app-7-.*"}'}),
    },
}


def field(number: int, payload: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(payload)) + payload


def snappy_literal(request: bytes) -> bytes:
    return varint(len(request)) + b"\xfc" + struct.pack("<I", len(request) - 1) + request


def zigzag(value: int) -> bytes:
    return varint(value << 1 ^ value >> 63)


def encode_labels(**labels: str) -> bytes:
    return b"".join(field(1, field(1, name.encode()) + field(2, value.encode())) for name, value in sorted(labels.items()))


def encode_histogram(buckets: Counter[int], total: float, time_s: int) -> bytes:
    indices = sorted(buckets)
    spans: list[list[int]] = []
    following = 0
    for index in indices:
        if not spans or index != following:
            spans.append([index - following, 0])
        spans[-1][1] += 1
        following = index + 1
    counts = [0, *(buckets[index] for index in indices)]
    parts = [
        b"\x08" + varint(buckets.total()) + b"\x19" + struct.pack("<d", total),
        b"\x20" + zigzag(SCHEMA) + b"\x29" + struct.pack("<d", 2**-128) + b"\x30\x00",
        *(field(11, b"\x08" + zigzag(offset) + b"\x10" + varint(length)) for offset, length in spans),
        field(12, b"".join(zigzag(count - before) for before, count in itertools.pairwise(counts))),
        b"\x78" + varint(time_s * 1000),
    ]
    return field(4, b"".join(parts))


def latency_history(seed: int, end_s: int, interval_s: int) -> Iterator[bytes]:
    """Yields the samples of a process with log-normal latencies. New buckets appear now and then, and one process in ten restarts."""
    dice = random.Random(seed)
    buckets: Counter[int] = Counter()
    total = 0.0
    for number, time_s in enumerate(range(end_s - HISTORY_S + 7, end_s, interval_s)):
        if seed % 10 == 0 and number == 200 + seed:
            buckets.clear()
            total = 0.0
        latencies = [dice.lognormvariate(seed / 20 - 3, 0.6) for _ in range(10 + 10 * seed if number else 20_000)]
        buckets.update(math.ceil(math.log2(latency) * 2**SCHEMA) for latency in latencies)
        total += sum(latencies)
        yield encode_histogram(buckets, total, time_s)


def histogram_writes(series: int, end_s: int, interval_s: int) -> Iterator[bytes]:
    histories = [latency_history(seed, end_s, interval_s) for seed in range(DISTINCT_HISTORIES)]
    pods = [encode_labels(__name__="request_seconds", namespace=f"team-{pod // 7 % 10}", pod=f"app-{pod}") for pod in range(series)]
    for samples in zip(*histories, strict=True):
        yield b"".join(field(1, labels + sample) for labels, sample in zip(pods, itertools.cycle(samples)))


def pod_series(pod: int) -> Iterator[bytes]:
    """Yields the labels of a pod's series from the kubelet, from kube-state-metrics and from the pod itself."""
    uid = hashlib.sha256(str(pod).encode()).hexdigest()
    app = f"app-{pod % 250}"
    node = f"node-{pod // 30}.example"
    common = {"cluster": "eu-1", "namespace": f"team-{pod % 50}", "container": app, "pod": f"{app}-{uid[:9]}-{uid[9:14]}"}
    cgroup = f"/kubepods/burstable/pod{uid[:32]}/{uid}"
    sources = (
        ("container", 40, encode_labels(**common, job="kubelet", instance=node, node=node, id=cgroup, image=f"images.example/{app}:1")),
        ("kube_pod", 20, encode_labels(**common, job="kube-state-metrics", instance="state.example:8080", uid=uid[:32])),
        (f"service_{pod % 40}", 40, encode_labels(**common, job=app, instance=f"pod-{pod}.example:8080")),
    )
    for prefix, metrics, labels in sources:
        yield from (encode_labels(__name__=f"{prefix}_metric_{metric}_total") + labels for metric in range(metrics))


def label_writes(series: int, end_s: int) -> Iterator[bytes]:
    sample = field(2, b"\x09" + struct.pack("<d", 1) + b"\x10" + varint((end_s - 7) * 1000))
    rows = (field(1, labels + sample) for pod in range(series // SERIES_PER_POD) for labels in pod_series(pod))
    while request := b"".join(itertools.islice(rows, 2000)):
        yield request


def load(server: Server, args: argparse.Namespace) -> int:
    """Writes the samples unless the directory has them, and returns the time at which they end."""
    marker = server.directory / "loaded"
    if not marker.exists():
        end_s = int(time.time()) // 60 * 60
        series = args.series or DEFAULT_SERIES[args.suite]
        for request in label_writes(series, end_s) if args.suite == "labels" else histogram_writes(series, end_s, INTERVALS_S[args.suite]):
            post(server.spec["write"].split(",")[0], snappy_literal(request), WRITE_HEADERS)
        marker.write_text(str(end_s))
    await_idle(server)
    return int(marker.read_text())


def comparable(answer: Json, end_s: int) -> Any:
    """Returns the data in a fixed order, with annotations and with times relative to the end."""
    if isinstance(answer["data"], list):
        return sorted(json.dumps(item, sort_keys=True) for item in answer["data"])
    result = sorted(answer["data"]["result"], key=lambda series: sorted(series["metric"].items()))
    for series in result:
        for point in series.get("values", []) + series.get("histograms", []) + [series.get("value", [0])]:
            point[0] -= end_s
    return result and [result, answer.get("warnings"), answer.get("infos")]


def measure(server: Server, args: argparse.Namespace, expected: Json) -> Figures:
    """Returns the cost of each request. The first server's answers go into `expected`."""
    end_s = load(server, args)
    figures = {}
    for title, (route, parameters) in REQUESTS[args.suite].items():
        form = {"start": end_s - HISTORY_S + 600, "end": end_s, "time": end_s, **parameters}
        figures[f"{title}, CPU ms"], answer = request_cost(server, route, form)
        found = comparable(answer, end_s)
        if not found or not results_match(expected.setdefault(title, found), found):
            raise BenchmarkError(f'the answer to "{title}" is empty or differs from that of the first server')
    return figures | {"total, CPU ms": sum(figures.values())}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("suite", choices=REQUESTS)
    add("--servers", type=Path, default=HERE / "servers.json", help="the servers file")
    add("--only", default="prometheus,victoria-metrics,flotilla-1", help="the entries of --servers to run (default: %(default)s)")
    add("--series", type=int, help=f"the number of series (default: {DEFAULT_SERIES})")
    add("--dir", type=Path, help="keep the data in this folder, for later runs with the same number of series")
    args = parser.parse_args()
    rows = {}
    expected: Json = {}
    for name, spec in select_servers(args.servers, args.only).items():
        if name.startswith("victoria-metrics") and args.suite != "labels":
            continue
        if name.startswith("prometheus"):
            spec["start"][0].append("--enable-feature=native-histograms")
        with running(name, spec, args.dir and args.dir / args.suite / name) as server:
            rows[name] = measure(server, args, expected)
    print_figures(args.suite, rows)


if __name__ == "__main__":
    run_main(main)
