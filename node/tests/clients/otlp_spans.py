"""Receives the spans of a node with the official OTLP classes."""

import os
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import requests
from common import bound, eventually
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

bound(120)
URL = f"{sys.argv[1]}/workspaces/default"
PARENT = "00f067aa0ba902b7"
spans: list[Span] = []
http = requests.Session()
http.trust_env = False


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        assert (self.path, self.headers["content-type"], self.headers["x-key"]) == ("/v1/traces", "application/x-protobuf", "a b")
        body = self.rfile.read(int(self.headers["content-length"]))
        request = ExportTraceServiceRequest.FromString(body)
        request.DiscardUnknownFields()
        assert request.ByteSize() == len(body)
        [of_node] = request.resource_spans
        assert of_node.resource.attributes[0].value.string_value == "flotilla"
        spans.extend(list(of_node.scope_spans[0].spans))
        self.send_response(200)
        self.end_headers()


def attributes(span: Span) -> dict[str, str]:
    return {item.key: item.value.string_value for item in span.attributes}


def stages(root: Span) -> dict[str, Span]:
    children = [span for span in spans if (span.trace_id, span.parent_span_id) == (root.trace_id, root.span_id)]
    for span in children:
        assert root.start_time_unix_nano <= span.start_time_unix_nano <= span.end_time_unix_nano <= root.end_time_unix_nano, span
    return {span.name: span for span in children}


def traced(path: str, body: object = None) -> Span:
    trace = os.urandom(16)
    http.post(URL + path, json=body, headers={"traceparent": f"00-{trace.hex()}-{PARENT}-01"})
    [root] = eventually(path, lambda: [span for span in spans if (span.trace_id, span.parent_span_id.hex()) == (trace, PARENT)])
    assert root.kind == Span.SPAN_KIND_SERVER and abs(root.end_time_unix_nano / 1e9 - time.time()) < 120, root
    return root


threading.Thread(target=HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Receiver).serve_forever, daemon=True).start()
group = "{name: g, interval: 1s, rules: [{record: r, expr: vector(1)}]}"
eventually("the rule is stored", lambda: http.post(f"{URL}/config/v1/rules/n", data=group).ok)

metric = {"name": "m", "gauge": {"dataPoints": [{"timeUnixNano": str(time.time_ns()), "asDouble": 1}]}}
write = traced("/api/v1/otlp/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
assert (write.name, write.status.code) == ("write", Status.STATUS_CODE_UNSET), write
assert stages(write).keys() >= {"authorize", "receive", "split", "replicate"}, stages(write)

query = traced("/api/v1/query?query=sum(m)")
assert attributes(query) == {"flotilla.workspace": "default", "flotilla.detail": "sum(m)"}, query
assert stages(query).keys() >= {"parse", "query_queue", "read_barrier", "evaluate"}, stages(query)
assert attributes(stages(query)["shard_evaluate"])["flotilla.node"] == "1"
assert traced("/api/v1/query?query=(").status.code == Status.STATUS_CODE_ERROR

rules = eventually("a rule", lambda: [span for span in spans if attributes(span).get("flotilla.detail") == "n/g" and not span.status.code])
assert rules[0].name == "rule_group" and stages(rules[0]).keys() >= {"evaluate", "replicate"}, rules[0]
