"""The unmodified OpenTelemetry SDK writes with both exporters, each time to another node; every node reads the points back."""

import json
import logging
import os
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

import grpc
from common import bound, eventually
from opentelemetry.exporter.otlp.proto.grpc.metric_exporter import OTLPMetricExporter as GrpcExporter
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter as HttpExporter
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider

bound(240)
logging.basicConfig()
NODES = sys.argv[1:]


def get(node, workspace, route, **params):
    def ask():
        try:
            return json.load(urllib.request.urlopen(f"{node}/workspaces/{workspace}/api/v1/{route}?{urllib.parse.urlencode(params)}"))
        except urllib.error.HTTPError as error:
            assert error.code == 503, error.read()
            return None

    return eventually(f"{route} is answered", ask)["data"]


def values(node, workspace, query, label="__name__"):
    result = get(node, workspace, "query", query=query, time=time.time() + 5)["result"]
    return {series["metric"].get(label, ""): float(series["value"][1]) for series in result}


def export(exporter, instance):
    """Records with every instrument and exports once. Returns the ID of the trace in which the counter was incremented."""
    resource = Resource.create({"service.namespace": "shop", "service.name": "cart", "service.instance.id": instance, "k8s.pod": "p"})
    views = [View(instrument_name="rpc.duration", aggregation=ExponentialBucketHistogramAggregation())]
    reader = PeriodicExportingMetricReader(exporter, export_interval_millis=3_600_000, export_timeout_millis=60_000)
    provider = MeterProvider([reader], resource, views=views, shutdown_on_exit=False)
    meter = provider.get_meter("test")
    with TracerProvider().get_tracer("test").start_as_current_span("order") as span:
        meter.create_counter("orders.placed", "{order}", "Orders placed").add(3, {"payment.method": "card"})
    meter.create_up_down_counter("queue.size", "By").add(-2)
    meter.create_gauge("cpu.utilization", "1").set(0.25)
    classic = meter.create_histogram("request.duration", "s", explicit_bucket_boundaries_advisory=[0.1, 1])
    native = meter.create_histogram("rpc.duration", "s")
    for seconds in (0, 0.5, 0.5, 0.5, 0.625):
        classic.record(seconds)
        native.record(seconds)
    provider.shutdown(60_000)
    return f"{span.get_span_context().trace_id:032x}"


def check(node, workspace, instance, trace_id):
    own = f'job="shop/cart", instance="{instance}"'
    floats = values(node, workspace, f'{{{own}, le="", __name__!="rpc_duration_seconds"}}')
    assert floats == {
        "orders_placed_total": 3,
        "queue_size_bytes": -2,
        "cpu_utilization_ratio": 0.25,
        "request_duration_seconds_sum": 2.125,
        "request_duration_seconds_count": 5,
        "target_info": 1,
    }, (instance, floats)
    assert values(node, workspace, f"request_duration_seconds_bucket{{{own}}}", "le") == {"0.1": 1, "1": 5, "+Inf": 5}
    assert values(node, workspace, f"histogram_count(rpc_duration_seconds{{{own}}})") == {"": 5}
    assert abs(values(node, workspace, f"histogram_quantile(0.5, rpc_duration_seconds{{{own}}})")[""] - 0.5) < 0.002
    joined = f"orders_placed_total{{{own}, payment_method='card'}} * on (job, instance) group_left (k8s_pod) target_info"
    assert values(node, workspace, joined, "k8s_pod") == {"p": 3}
    [series] = get(node, workspace, "query_exemplars", query=f"orders_placed_total{{{own}}}", start=0, end=time.time() + 5)
    assert [exemplar["labels"]["trace_id"] for exemplar in series["exemplars"]] == [trace_id]


def ctl(*args):
    return subprocess.run([os.environ["FLOTILLA"], "ctl", "--url", NODES[0], "otlp", *args], capture_output=True, text=True, check=False)


def set_settings(workspace, text):
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        return ctl(workspace, "--set", file.name)


created = urllib.request.Request(f"{NODES[0]}/workspaces", b"{}", {"content-type": "application/json"})
other = json.load(urllib.request.urlopen(created))["workspaceId"]
tenant = {"x-scope-orgid": other}
for name in ("default", other):
    values(NODES[0], name, "up")

EXPORTERS = {
    "http": ("default", lambda: HttpExporter(f"{NODES[0]}/v1/metrics", timeout=60)),
    "http-gzip": (
        other,
        lambda: HttpExporter(f"{NODES[1]}/workspaces/{other}/api/v1/otlp/v1/metrics", timeout=60, compression=Compression.Gzip),
    ),
    "grpc": ("default", lambda: GrpcExporter(NODES[2], timeout=60)),
    "grpc-gzip": (other, lambda: GrpcExporter(NODES[0], headers=tenant, timeout=60, compression=grpc.Compression.Gzip)),
    "http-deflate": (other, lambda: HttpExporter(f"{NODES[2]}/v1/metrics", headers=tenant, timeout=60, compression=Compression.Deflate)),
    "grpc-deflate": (other, lambda: GrpcExporter(NODES[1], headers=tenant, timeout=60, compression=grpc.Compression.Deflate)),
}
for instance, (workspace, exporter) in EXPORTERS.items():
    trace_id = export(exporter(), instance)
    for node in NODES:
        check(node, workspace, instance, trace_id)
assert values(NODES[1], "default", "target_info", "instance").keys() == {"http", "grpc"}
metadata = get(NODES[2], other, "metadata")
assert metadata["orders_placed_total"] == [{"type": "counter", "help": "Orders placed", "unit": ""}], metadata
assert metadata["rpc_duration_seconds"] == [{"type": "histogram", "help": "", "unit": "seconds"}], metadata

# Delta points are counters by default, and plain samples with `delta: store`.
os.environ["OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"] = "delta"
export(GrpcExporter(NODES[1], timeout=60), "delta")
assert values(NODES[2], "default", 'sum_over_time(orders_placed_total{instance="delta"}[5m])', "instance") == {"delta": 3}
assert "unknown variant `convert`" in set_settings("default", "delta: convert").stderr
shown = set_settings("default", "otlp:\n  delta: store\n  translation_strategy: NoTranslation\n  promote_resource_attributes: [k8s.pod]\n")
assert "delta: store" in shown.stdout and ctl("default").stdout == shown.stdout, shown
assert set_settings("default", shown.stdout).stdout == shown.stdout
assert "delta: auto" in ctl(other).stdout
export(HttpExporter(f"{NODES[2]}/otlp/v1/metrics", timeout=60), "stored")
assert values(NODES[1], "default", 'sum_over_time({"orders.placed"}[5m])', "k8s.pod") == {"p": 3}
assert get(NODES[0], "default", "metadata")["orders.placed"][0]["type"] == "unknown"
