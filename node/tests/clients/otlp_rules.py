"""OTLP responses over protobuf, JSON and gRPC, and the access control, relabeling, HA pairs, limits and metering of OTLP requests."""

import base64
import gzip
import json
import sys
import time
import urllib.parse

import grpc
import requests
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from common import access, bound, eventually, root_key, user
from google.protobuf import json_format
from google.rpc.error_details_pb2 import RetryInfo
from google.rpc.status_pb2 import Status
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest, ExportMetricsServiceResponse

bound(240)
URL = sys.argv[1]
EXPORT = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"
PROTOBUF, JSON, GRPC = TRANSPORTS = "application/x-protobuf", "application/json", "grpc"
CODES = {200: "OK", 400: "INVALID_ARGUMENT", 403: "PERMISSION_DENIED", 404: "NOT_FOUND", 413: "RESOURCE_EXHAUSTED"}
CODES[429] = CODES[413]
http = requests.Session()
http.trust_env = False
channel = grpc.insecure_channel(URL.removeprefix("http://"), [("grpc.enable_http_proxy", 0)])


def basic(key):
    return {"authorization": "Basic " + base64.b64encode(":".join(key).encode()).decode()}


def admin(method, path, **arguments):
    def ask():
        response = http.request(method, f"{URL}/workspaces/default/{path}", headers=basic(root_key()), **arguments)
        return response.status_code != 503 and [response]

    [response] = eventually(path, ask)
    assert response.ok, response.text
    return response.json()["data"]


def stored(query):
    result = admin("GET", "api/v1/query?" + urllib.parse.urlencode({"query": query, "time": time.time() + 5}))["result"]
    return sorted(((series["metric"], float(series["value"][1])) for series in result), key=str)


def attributes(pairs):
    return [{"key": key, "value": {"stringValue": value}} for key, value in pairs.items()]


def gauge(name, value=1, points=1, **labels):
    now = time.time_ns()
    return {"name": name, "gauge": {"dataPoints": [{"asInt": value, "timeUnixNano": now, "attributes": attributes(labels)}] * points}}


def encode(transport, *metrics, resource=None):
    request = {"resourceMetrics": [{"resource": {"attributes": attributes(resource or {})}, "scopeMetrics": [{"metrics": metrics}]}]}
    text = json.dumps(request)
    return text.encode() if transport == JSON else json_format.Parse(text, ExportMetricsServiceRequest()).SerializeToString()


def send_once(transport, body, headers):
    """Returns the gRPC code, the HTTP status, the message, the rejected points and the seconds after which to retry."""
    if transport == GRPC:
        try:
            partial = ExportMetricsServiceResponse.FromString(channel.unary_unary(EXPORT)(body, metadata=list(headers.items())))
            return "OK", None, partial.partial_success.error_message, partial.partial_success.rejected_data_points, None
        except grpc.RpcError as error:
            status = Status.FromString(dict(error.trailing_metadata())["grpc-status-details-bin"])
            assert (status.code, status.message) == (error.code().value[0], error.details())
            retry = RetryInfo()
            retry_s = retry.retry_delay.seconds if any(detail.Unpack(retry) for detail in status.details) else None
            return error.code().name, None, error.details(), 0, retry_s
    response = http.post(f"{URL}/v1/metrics", body, headers={"content-type": transport, **headers})
    assert response.headers["content-type"] == transport
    kind = ExportMetricsServiceResponse if response.ok else Status
    message = json_format.Parse(response.text, kind()) if transport == JSON else kind.FromString(response.content)
    if response.ok:
        return "OK", 200, message.partial_success.error_message, message.partial_success.rejected_data_points, None
    code = next(code.name for code in grpc.StatusCode if code.value[0] == message.code)
    return code, response.status_code, message.message, 0, response.headers.get("retry-after")


def send(transport, body, headers=None):
    def ask():
        answer = send_once(transport, body, WRITER if headers is None else headers)
        return answer[0] != "UNAVAILABLE" and answer

    return eventually("a final answer", ask)


def expect(transport, body, status=200, text="", rejected=0, headers=None, code=None):
    answer = send(transport, body, headers)
    found_code, found_status, message, points, retry = answer
    assert found_code == (code or CODES[status]) and found_status in (None, status), (transport, answer)
    assert text in message and bool(message) == bool(text) and points == rejected, (transport, answer)
    assert bool(retry) == (status == 429), (transport, answer)


def check_errors(transport):
    expect(transport, encode(transport))
    expect(transport, b"\x0a\x05x", 400, "malformed OTLP")
    good = encode(transport, gauge("denied"))
    expect(transport, good, 403, "Missing Authentication Token", headers={}, code="UNAUTHENTICATED")
    expect(transport, good, 403, "aps:RemoteWrite", headers=READER)
    # The response arrives although the body is larger than the socket's buffers and is not needed.
    expect(transport, bytes(8 << 20), 404, "Workspace not found", headers={**WRITER, "x-scope-orgid": "ws-none"})
    expect(transport, good, 400, "several workspaces", headers={**WRITER, "x-scope-orgid": f"default|{OTHER}"})
    expect(transport, good, 403, "names the workspace system", headers={**WRITER, "x-scope-orgid": "system"})
    delta = {"name": "d", "sum": {"aggregationTemporality": 1, "dataPoints": [{"asInt": 1}] * 2}}
    partial = encode(transport, delta, gauge("partial", via=transport))
    expect(transport, partial, 200, "timestamp 0 is older than the retention", 2)
    # One point stands for three samples.
    point = {"timeUnixNano": time.time_ns() * 2, "explicitBounds": [1], "bucketCounts": [0, 0]}
    future = {"name": "h", "histogram": {"aggregationTemporality": 2, "dataPoints": [point]}}
    expect(transport, encode(transport, future), 200, "too far in the future", 1)


def check_sizes():
    zipped = {**WRITER, "content-encoding": "gzip"}
    for transport in (PROTOBUF, JSON):
        body = encode(transport, gauge("zipped", via=transport))
        expect(transport, gzip.compress(body[:-1]) + gzip.compress(body[-1:]), headers=zipped)
        expect(transport, body, 400, "not valid gzip", headers=zipped)
        expect(transport, body, 415, "unsupported compression", headers={**WRITER, "content-encoding": "br"}, code="UNIMPLEMENTED")
    assert len(stored("zipped")) == 2
    expect(PROTOBUF, gzip.compress(bytes(1 << 20)) * 65, 413, "decoded request is larger than 67108864 bytes", headers=zipped)
    expect(GRPC, bytes((64 << 20) + 1), 413, "larger than max")
    assert http.post(f"{URL}/v1/metrics", b"m 1", headers={**WRITER, "content-type": "text/plain"}).status_code == 415
    # Labels that outgrow the first reservation are stored; those beyond the maximum are rejected.
    admin("PUT", "otlp", json={"promote_all_resource_attributes": True})
    resource = {f"k{i}": "v" * 2000 for i in range(15)}
    expect(GRPC, encode(GRPC, *(gauge("wide", i=str(i)) for i in range(40)), resource=resource))
    assert stored("count(wide)") == [({}, 40)]
    expect(GRPC, encode(GRPC, gauge("wider", points=5000), resource=resource), 413, "send smaller batches")
    admin("PUT", "otlp", json={})


def signed(path, body):
    request = AWSRequest("POST", URL + path, data=body)
    SigV4Auth(Credentials(*WRITER_KEY), "aps", "us-east-1").add_auth(request)
    return {name.lower(): value for name, value in request.headers.items()}


def check_signatures():
    body, other = encode(PROTOBUF, gauge("signed", via="http")), encode(PROTOBUF, gauge("denied"))
    expect(PROTOBUF, body, headers=signed("/v1/metrics", body))
    expect(PROTOBUF, other, 403, "signature", headers=signed("/v1/metrics", body), code="UNAUTHENTICATED")
    body = encode(GRPC, gauge("signed", via="grpc"))
    headers = signed(EXPORT, b"\0" + len(body).to_bytes(4, "big") + body)
    expect(GRPC, body, headers=headers)
    expect(GRPC, other, 403, "signature", headers=headers, code="UNAUTHENTICATED")
    # A signed body is read before its sender is known. Field 15 is unknown, and holds 17 MiB.
    body = encode(PROTOBUF, gauge("signed", via="large")) + b"\x7a\x80\x80\xc0\x08" + bytes(17 << 20)
    expect(PROTOBUF, body, headers=signed("/v1/metrics", body))
    assert len(stored("signed")) == 3


def check_label_policy():
    team = basic(user(URL, "team", []))
    condition = {"StringEquals": {"aps:RequiredLabels": '{team="a"}'}}
    policy = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "aps:RemoteWrite", "Resource": "*", "Condition": condition}}
    access(URL, "put-inline-policy", holder={"kind": "user", "name": "team"}, name="own", document=json.dumps(policy))
    resource = {"service.name": "policy", "zone": "z"}
    expect(GRPC, encode(GRPC, gauge("owned", 1, team="a"), resource=resource), headers=team)
    assert stored("target_info") == []
    # The series of the other team is in the series cache afterwards.
    expect(GRPC, encode(GRPC, gauge("owned", 1, team="b"), resource=resource))
    for transport in TRANSPORTS:
        body = encode(transport, gauge("owned", 2, team="a"), gauge("owned", 2, team="b"), resource=resource)
        expect(transport, body, 403, 'team="b"', headers=team)
    assert [value for _, value in stored("owned")] == [1, 1]
    denials = http.get(f"{URL}/api/v1/audit", headers=basic(root_key()))
    assert denials.ok, denials.text
    eventually("the denial is audited", lambda: "user/team" in http.get(denials.url, headers=basic(root_key())).text)


def check_rules_and_pairs():
    rules = [{"source_labels": ["__name__"], "regex": "go_gc", "action": "drop"}, {"regex": "k8s_pod", "action": "labeldrop"}]
    admin("PUT", "ingest-rules", json={"write_relabel_configs": rules, "ha_failover_timeout": "1h"})
    admin("PUT", "otlp", json={"promote_resource_attributes": ["cluster", "__replica__"]})
    for transport in TRANSPORTS:
        for value, replica in enumerate("ab"):
            time.sleep(0.002)
            metrics = gauge("go.gc"), gauge("paired", value, **{"k8s.pod": replica})
            expect(transport, encode(transport, *metrics, resource={"cluster": "eu", "__replica__": replica}))
    assert stored("go_gc") == []
    assert stored("max_over_time(paired[5m])") == [({"cluster": "eu"}, 0)]


def check_limits():
    admin("PUT", "limits", json={"max_label_names_per_series": 2})
    body = encode(GRPC, gauge("limited", a="1"), gauge("limited", a="1", b="2"))
    eventually("the label limit applies", lambda: "too many labels" in send(GRPC, body)[2])
    admin("PUT", "limits", json={"max_series": 1})
    names = (f"new{i}" for i in range(10_000))
    eventually("the series limit applies", lambda: "series limit" in send(GRPC, encode(GRPC, gauge(next(names))))[2])
    admin("PUT", "limits", json={"ingestion_rate": 1})
    for transport in TRANSPORTS:
        body = encode(transport, gauge("limited", points=500, a="1"))
        eventually("the rate limit applies", lambda transport=transport, body=body: send(transport, body)[0] == CODES[429])
        expect(transport, body, 429, "ingestion rate limit")


WRITER_KEY = user(URL, "writer", ["AmazonPrometheusRemoteWriteAccess"])
WRITER, READER = basic(WRITER_KEY), basic(user(URL, "reader", ["AmazonPrometheusQueryAccess"]))
OTHER = http.post(f"{URL}/workspaces", headers=basic(root_key()), json={}).json()["workspaceId"]
for name in TRANSPORTS:
    check_errors(name)
assert len(stored("partial")) == 3
check_sizes()
check_signatures()
check_label_policy()
check_rules_and_pairs()
assert stored('{__name__=~"denied|wider"}') == []
metrics = http.get(f"{URL}/metrics", headers=basic(root_key())).text
assert 'flotilla_discarded_samples_total{workspace="default",reason="greater_than_max_sample_age"} 6\n' in metrics
assert 'flotilla_discarded_samples_total{workspace="default",reason="relabel"} 6\n' in metrics
assert 'flotilla_ha_deduplicated_samples_total{workspace="default"} 3\n' in metrics
check_limits()
eventually("usage is metered", lambda: "greater_than_max_sample_age" in json.dumps(admin("GET", "usage")))
