"""Unmodified Prometheus servers send exemplars, native histograms, metadata and stale markers with remote write 1.0 and 2.0.

Each protocol version writes to three workspaces: in batches, with one TimeSeries in each request, and as an HA pair with relabel rules.

usage: prometheus_exemplars.py URL URL URL; PROMETHEUS names the program, PORT and the next port are where the two servers listen
"""
import http.server
import json
import os
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request

import common

PROTOCOLS = ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"]
SELECTOR = '{__name__=~"app_.*"}'
RULES = [
    {"source_labels": ["__name__"], "regex": "app_noise_total", "action": "drop"},
    {"source_labels": ["job"], "target_label": "team"},
    {"regex": "job", "action": "labeldrop"},
]


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def field(number, value):
    """Encodes a protobuf field: a float as a double, an int as a varint, bytes with their length."""
    if isinstance(value, float):
        return varint(number << 3 | 1) + struct.pack("<d", value)
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


class Target(http.server.BaseHTTPRequestHandler):
    """Exposes new exemplars and one new series for each entry of `steps`, which holds their timestamps in seconds."""

    steps = ()
    is_empty = False

    def do_GET(self):
        if self.path == "/native":
            kind = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
            body = b"" if self.is_empty else self.native(self.steps)
        else:
            kind = "application/openmetrics-text; version=1.0.0"
            body = (("" if self.is_empty else self.text(self.steps)) + "# EOF\n").encode()
        self.send_response(200)
        self.send_header("content-type", kind)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass

    @staticmethod
    def text(steps):
        def exemplar(name, step=None):
            step = step or len(steps)
            return f' # {{trace_id="{name}-{step}"}} 0.5 {steps[step - 1]}' if steps else ""

        count = len(steps)
        lines = ["# TYPE app_requests counter", "# HELP app_requests Requests.", f"app_requests_total {count}{exemplar('counter')}"]
        lines += [f'app_requests_total{{step="{step}"}} 1{exemplar("new", step)}' for step in range(1, count + 1)]
        lines += ["# TYPE app_noise counter", f"app_noise_total {count}{exemplar('noise')}", "# TYPE app_classic histogram"]
        lines += [f'app_classic_bucket{{le="1.0"}} {count}{exemplar("bucket")}', f'app_classic_bucket{{le="+Inf"}} {count}']
        return "\n".join([*lines, f"app_classic_count {count}", f"app_classic_sum {count}", ""])

    @staticmethod
    def native(steps):
        """An io.prometheus.client.MetricFamily with a native histogram of one bucket and two exemplars."""
        count = len(steps) + 1
        histogram = field(1, count) + field(2, float(count)) + field(5, 0) + field(6, 0.001)
        histogram += field(12, field(1, 0) + field(2, 1)) + field(13, 2 * count)
        for name, value in [("low", 0.6), ("high", 0.9)] if steps else []:
            label = field(1, b"trace_id") + field(2, f"{name}-{len(steps)}".encode())
            histogram += field(16, field(1, label) + field(2, value) + field(3, field(1, steps[-1])))
        family = field(1, b"app_native") + field(2, b"Latency.") + field(3, 4) + field(4, field(7, histogram))
        return varint(len(family)) + family


def call(url, body=None, method=None):
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data, {"content-type": "application/json"}, method=method)) as answer:
        return json.load(answer)


def read(url, endpoint, **parameters):
    return call(f"{url}/api/v1/{endpoint}?{urllib.parse.urlencode(parameters)}")["data"]


def query(url, expression):
    return read(url, "query", query=expression)["result"]


def total(url, metric):
    with urllib.request.urlopen(f"{url}/metrics") as answer:
        return sum(float(line.split()[-1]) for line in answer.read().decode().splitlines() if line.startswith(metric + "{"))


def exemplars(url, relabel=lambda labels: labels):
    """The exemplars of each series, by its labels without the external ones."""
    found = {}
    for series in read(url, "query_exemplars", query=SELECTOR):
        labels = relabel({name: value for name, value in series["seriesLabels"].items() if name != "cluster"})
        if labels:
            found[json.dumps(labels, sort_keys=True)] = series["exemplars"]
    return found


def as_the_rules_do(labels):
    labels["team"] = labels.pop("job")
    return labels["__name__"] != "app_noise_total" and labels


def remote_write(url, protocol, mode):
    rules = [{"source_labels": ["__name__"], "regex": "app_.*", "action": "keep"}]
    if mode != "pair":
        rules.append({"regex": "__replica__", "action": "labeldrop"})
    return {
        "url": f"{url}/api/v1/remote_write",
        "protobuf_message": protocol,
        "send_exemplars": True,
        "send_native_histograms": True,
        "write_relabel_configs": rules,
        "metadata_config": {"send_interval": "1s"},
        "queue_config": {"batch_send_deadline": "200ms", "max_shards": 1, "max_samples_per_send": 1 if mode == "single" else 500},
    }


def start(home, replica, port, target_port, workspaces):
    def job(name, protocol):
        targets = [{"targets": [f"127.0.0.1:{target_port}"]}]
        return {"job_name": name, "metrics_path": f"/{name}", "scrape_protocols": [protocol], "static_configs": targets}

    config = {
        "global": {"scrape_interval": "1s", "external_labels": {"cluster": "eu", "__replica__": replica}},
        "scrape_configs": [job("text", "OpenMetricsText1.0.0"), job("native", "PrometheusProto")],
        "remote_write": [remote_write(url, *kind) for kind, url in workspaces.items()],
    }
    path = os.path.join(home, replica)
    with open(path + ".yml", "w") as out:
        json.dump(config, out)
    line = [os.environ["PROMETHEUS"], f"--config.file={path}.yml", f"--storage.tsdb.path={path}", f"--web.listen-address=127.0.0.1:{port}"]
    line += ["--enable-feature=exemplar-storage,native-histograms,metadata-wal-records", "--log.level=error"]
    # By default the first scrape waits 5 s for service discovery.
    line += ["--scrape.discovery-reload-interval=200ms"]
    return subprocess.Popen(line, env={"HOME": home, "PATH": "/usr/bin:/bin"})


def expose_next_exemplars(prometheus, workspaces):
    """Waits until every workspace has exactly the exemplars that Prometheus has stored itself."""
    Target.steps = (*Target.steps, max([int(time.time()), *[at + 1 for at in Target.steps]]))
    count = 6 * len(Target.steps)
    common.eventually("Prometheus scrapes the exemplars", lambda: sum(map(len, exemplars(prometheus).values())) == count)
    for (protocol, mode), url in workspaces.items():
        expected = exemplars(prometheus, as_the_rules_do) if mode == "pair" else exemplars(prometheus)
        common.eventually(f"{protocol} {mode} has {expected}", lambda url=url, expected=expected: exemplars(url) == expected)


def assert_nothing_failed(prometheus):
    for kind in ["samples", "exemplars", "histograms", "metadata"]:
        assert total(prometheus, f"prometheus_remote_storage_{kind}_failed_total") == 0, kind


def check(nodes, servers, prometheus, workspaces, pairs):
    for _ in range(2):
        expose_next_exemplars(prometheus[0], workspaces)
        # The next step replaces the exposed exemplars, so b must have scraped these first.
        common.eventually("b has the exemplars too", lambda: exemplars(prometheus[1]) == exemplars(prometheus[0]))
    for kind, url in workspaces.items():
        common.eventually(f"{kind} has the histogram", lambda url=url: query(url, "histogram_count(app_native) == 3"))
        metadata = common.eventually(f"{kind} has metadata", lambda url=url: read(url, "metadata", metric="app_native"))
        assert metadata == {"app_native": [{"type": "histogram", "unit": "", "help": "Latency."}]}, (kind, metadata)
    assert_nothing_failed(prometheus[0])

    servers[0].kill()
    servers[0].wait()
    killed = time.time()
    for url in pairs.values():
        call(f"{url}/ingest-rules", {"write_relabel_configs": RULES, "ha_failover_timeout": "1s"}, "PUT")
    for url in pairs.values():
        common.eventually("b takes over", lambda url=url: query(url, f"timestamp(app_native) > {killed + 2}"))
    expose_next_exemplars(prometheus[1], pairs)

    Target.is_empty = True
    for kind, url in pairs.items():
        common.eventually(f"{kind} has the stale markers", lambda url=url: not query(url, SELECTOR))
    assert_nothing_failed(prometheus[1])
    assert [total(node, "flotilla_dropped_exemplars_total") for node in nodes] == [0] * len(nodes)


def main():
    common.bound(300)
    nodes, port = sys.argv[1:], int(os.environ["PORT"])
    workspaces = {}
    for at, kind in enumerate((protocol, mode) for protocol in PROTOCOLS for mode in ["batched", "single", "pair"]):
        node = nodes[at % len(nodes)]
        workspaces[kind] = f"{node}/workspaces/{call(f'{node}/workspaces', {})['workspaceId']}"
    pairs = {kind: url for kind, url in workspaces.items() if kind[1] == "pair"}
    for url in pairs.values():
        call(f"{url}/ingest-rules", RULES, "PUT")
    target = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Target)
    threading.Thread(target=target.serve_forever, daemon=True).start()
    prometheus, servers = [f"http://127.0.0.1:{port + at}" for at in range(2)], []
    with tempfile.TemporaryDirectory() as home:
        try:
            servers.append(start(home, "a", port, target.server_port, workspaces))
            for kind, url in workspaces.items():
                common.eventually(f"{kind} gets samples", lambda url=url: query(url, "app_native") and query(url, "app_requests_total"))
            servers.append(start(home, "b", port + 1, target.server_port, pairs))
            common.eventually("b writes", lambda: sum(total(node, "flotilla_ha_deduplicated_samples_total") for node in nodes) > 20)
            check(nodes, servers, prometheus, workspaces, pairs)
        finally:
            for server in servers:
                server.kill()
                server.wait()
    print("ok")


main()
