"""The OpenTelemetry SDK sends the same events as deltas and as cumulative values, through retries, killed nodes and resharding."""

import json
import math
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request

from common import bound, eventually
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.sdk.metrics import Counter, Histogram, MeterProvider
from opentelemetry.sdk.metrics.export import AggregationTemporality, InMemoryMetricReader, MetricExportResult
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource

bound(240)
NODES = sys.argv[1:]
ROUTES = 12
exporter = OTLPMetricExporter(f"{NODES[1]}/v1/metrics", timeout=60)


def call(path, body=None, method="GET"):
    def ask():
        try:
            return json.load(urllib.request.urlopen(urllib.request.Request(f"{NODES[1]}{path}", body, method=method)))
        except urllib.error.HTTPError as error:
            assert error.code == 503, error.read()
            return None

    return eventually(f"{path} is answered", ask)


def value(query, at):
    answer = call(f"/api/v1/query?{urllib.parse.urlencode({'query': query, 'time': at})}")
    assert "warnings" not in answer, answer
    [series] = answer["data"]["result"]
    return float(series["value"][1])


def ctl(*args):
    command = [os.environ["FLOTILLA"], "ctl", "--url", NODES[1], "--json", *args]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


class Sender:
    def __init__(self, job, temporality):
        self.reader = InMemoryMetricReader({Counter: temporality, Histogram: temporality})
        views = [View(instrument_name="native", aggregation=ExponentialBucketHistogramAggregation(max_scale=3))]
        meter = MeterProvider([self.reader], Resource.create({"service.name": job}), views=views, shutdown_on_exit=False).get_meter("test")
        self.orders = meter.create_counter("orders")
        self.histograms = [meter.create_histogram(name) for name in ("classic", "native")]

    def record(self):
        for route in range(ROUTES):
            self.orders.add(3, {"route": route})
            for histogram in self.histograms:
                histogram.record(7 * route + 1, {"route": route})

    def export(self):
        data = self.reader.get_metrics_data()
        # The second request is a retry.
        for _ in range(2):
            eventually("the points are accepted", lambda: exporter.export(data) == MetricExportResult.SUCCESS)


senders = [Sender("delta", AggregationTemporality.DELTA), Sender("cumulative", AggregationTemporality.CUMULATIVE)]
intervals = 0


def send(count):
    global intervals
    for _ in range(count):
        for sender in senders:
            sender.record()
        time.sleep(0.2)
        for sender in senders:
            sender.export()
        intervals += 1


def is_resharded():
    send(1)
    [default] = [one for one in json.loads(ctl("workspaces") or "[]") if one["id"] == "default"] or [None]
    if default and default["pending"] is None and default["shards"] != 5:
        ctl("scale", "default", "--shards", "5")
        return False
    return default and default["pending"] is None and default["generations"][-1]["from_ms"] < time.time() * 1000


send(3)
os.kill(int(os.environ["FIRST_NODE_PID"]), signal.SIGKILL)
send(3)
eventually("the workspace has five shards", is_resharded, 150)
send(3)


def at_last_point(job, metric, query):
    """Evaluates when the last point was taken, so that no rate is extrapolated."""
    selector = f'{metric}{{job="{job}"}}'
    return value(query.replace("SERIES", selector), value(f"max(timestamp({selector}))", time.time() + 1))


QUERIES = [
    ("orders_total", "sum(increase(SERIES[1h]))", 3 * ROUTES * intervals),
    ("orders_total", "sum(rate(SERIES[1h]))", 3 * ROUTES * intervals / 3600),
    ("native", "histogram_count(sum(increase(SERIES[1h])))", ROUTES * intervals),
    ("native", "histogram_quantile(0.7, sum(rate(SERIES[1h])))", None),
    ("classic_bucket", "histogram_quantile(0.7, sum by (le) (rate(SERIES[1h])))", None),
]
by_default = [at_last_point("delta", metric, query) for metric, query, _ in QUERIES]
# Only this setting makes the first value of a cumulative series count in full.
call("/workspaces/default/otlp", b"delta: counter", "PUT")
for (metric, query, expected), default in zip(QUERIES, by_default, strict=True):
    delta, cumulative = (at_last_point(job, metric, query) for job in ("delta", "cumulative"))
    assert math.isclose(delta, cumulative, rel_tol=0.01), (query, delta, cumulative)
    assert math.isclose(delta, default, rel_tol=0.01), (query, delta, default)
    assert expected is None or math.isclose(delta, expected, rel_tol=0.01), (query, delta, expected)
