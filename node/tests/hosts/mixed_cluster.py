#!/usr/bin/env python3
"""mixed_cluster.py FIRST SECOND runs one cluster with two binaries, and checks that its replicas and its answers are identical.

Each node leads each shard once. Then the nodes exchange their binaries, so that each reads what the other has stored.
"""

import contextlib
import json
import random
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

NODES = range(3)
SERIES, STEPS = 100, 130
QUERIES = [
    "sum(count_over_time(value[1h]))",
    "sum by (kind) (rate(value[5m]))",
    "avg_over_time(value[1h])",
    "stddev_over_time(value[1h])",
    "quantile(0.9, deriv(value[10m]))",
    "histogram_sum(sum(rate(latency[5m])))",
    "histogram_quantile(0.9, sum by (kind) (rate(latency[5m])))",
    "topk(7, value)",
]


def request(port, path, body=None):
    data = body and json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json"})) as reply:
        return reply.read()


def wait_for(what, probe):
    deadline = time.monotonic() + 120
    error = None
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except (OSError, subprocess.CalledProcessError) as failure:
            error = failure
        time.sleep(0.2)
    sys.exit(f"timed out waiting for {what}: {error}")


def free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Cluster:
    def __init__(self, folder, client):
        ports = free_ports(2 * len(NODES))
        self.folder, self.client, self.http, self.rpc = folder, client, ports[::2], ports[1::2]

    @contextlib.contextmanager
    def running(self, binaries):
        common = ["serve", "--log.level=error", "--self-metrics.interval=0", "--cluster.initial-shards=2"]
        common += ["--limits.late-window=2h", "--initial-nodes=" + ",".join(f"127.0.0.1:{port}" for port in self.rpc)]
        processes = []
        try:
            for node, binary in enumerate(binaries):
                own = [f"--node-name=n{node}", f"--data={self.folder}/{node}", f"--web.listen-address=127.0.0.1:{self.http[node]}"]
                processes.append(subprocess.Popen([binary, *common, *own, f"--rpc.listen-address=127.0.0.1:{self.rpc[node]}"]))
            wait_for("readiness", lambda: all(request(port, "/-/ready") for port in self.http))
            yield
        finally:
            for process in processes:
                process.terminate()
            statuses = [process.wait(120) for process in processes]
        assert not any(statuses), statuses

    def ctl(self, *arguments):
        command = [self.client, "ctl", f"--url=http://127.0.0.1:{self.http[0]}", "--json", *map(str, arguments)]
        return json.loads(subprocess.run(command, capture_output=True, check=True).stdout)

    def leaders(self):
        return {shard["id"]: shard["leader"] for shard in self.ctl("shards") if shard["workspace"] == "default"}

    def shards(self):
        return sorted(wait_for("the shards", self.leaders))

    def lead(self, node):
        store = next(found["id"] for found in self.ctl("nodes") if found["name"] == f"n{node}")
        for shard in self.shards():
            wait_for("the preference", lambda shard=shard: [self.ctl("leader", shard, f"--to={store}")])
        wait_for("the transfer of leadership", lambda: set(self.leaders().values()) == {store})

    def digest(self, shard):
        def at_one_index():
            found = [json.loads(request(port, f"/cluster/shards/{shard}/digest"))["data"] for port in self.http]
            return len({replica["applied"] for replica in found}) == 1 and {replica["digest"] for replica in found}

        digests = wait_for("the replicas", at_one_index)
        assert len(digests) == 1, f"the replicas of shard {shard} differ: {digests}"
        return digests.pop()

    def answers(self, node, at):
        paths = ("/api/v1/query?" + urllib.parse.urlencode({"query": query, "time": at}) for query in QUERIES)
        results = [json.loads(request(self.http[node], path))["data"]["result"] for path in paths]
        return [sorted(map(json.dumps, result)) for result in results]


def samples(part, start):
    """Returns an OTLP request with integers, decimals, floats of all sizes and exponential histograms."""
    generator = random.Random(part)
    kinds = [lambda step: step * 7, lambda _: round(generator.uniform(-9, 9), 2), lambda _: generator.gauss(0, 10 ** generator.randint(-99, 99))]
    gauges, histograms = [], []
    for number in range(SERIES):
        labels = {"part": part, "number": f"é{number}", "kind": number % 3}
        attributes = [{"key": key, "value": {"stringValue": str(value)}} for key, value in labels.items()]
        for step in range(STEPS):
            point = {"attributes": attributes, "timeUnixNano": str((start + step * 10) * 10**9)}
            gauges.append(point | {"asDouble": kinds[number % 3](step)})
            if number < SERIES // 10:
                counts = [step * (bucket + number) for bucket in range(9)]
                histograms.append(point | {"scale": 3, "count": sum(counts), "sum": step / 3, "positive": {"offset": -4, "bucketCounts": counts}})
    latency = {"aggregationTemporality": 2, "dataPoints": histograms}
    metrics = [{"name": "value", "gauge": {"dataPoints": gauges}}, {"name": "latency", "exponentialHistogram": latency}]
    return {"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}


def main(first, second):
    end = int(time.time())
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder), first)
        states = []
        for binaries in [first, second, first], [second, first, second]:
            with cluster.running(binaries):
                answers = []
                for node in NODES if not states else ():
                    cluster.lead(node)
                    body = samples(node, end - STEPS * 10)
                    wait_for("the write", lambda node=node, body=body: [request(cluster.http[node], "/otlp/v1/metrics", body)])
                for node in NODES:
                    cluster.lead(node)
                    answers.append(wait_for("the answers", lambda node=node: cluster.answers(node, end)))
                cluster.digest(0)
                states.append({"digests": [cluster.digest(shard) for shard in cluster.shards()], "answers": answers})
    expected = states[0]["answers"][0]
    assert json.loads(expected[0][0])["value"][1] == str(len(NODES) * SERIES * STEPS), expected[0]
    for answers in (answers for state in states for answers in state["answers"]):
        for query, answer, wanted in zip(QUERIES, answers, expected, strict=True):
            assert answer, f"{query} is empty"
            assert answer == wanted, f"{query}: {sorted(set(answer) ^ set(wanted))[:4]}"
    assert states[0]["digests"] == states[1]["digests"], "the exchange of the binaries has changed the data"
    print(f"{len(states[0]['digests'])} shards on {len(NODES)} nodes have equal digests, and {len(QUERIES)} queries equal answers")


if __name__ == "__main__":
    main(*sys.argv[1:])
