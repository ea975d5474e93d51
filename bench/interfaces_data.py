"""The samples and request bodies of interfaces.py: game servers that live ten minutes, beside a few hosts that stay."""

import json
import struct
import time
from collections.abc import Iterator

import otlp
from backup import varint
from dashboards_cost import encode_labels, field, snappy_literal

PODS = 250
LIFE_S = 600
INTERVAL_S = 15
METRICS = 8
DEPLOYMENTS = 25
HOSTS = 60


def samples(first_s: int, end_s: int, rate: int) -> bytes:
    times = range(first_s, end_s, INTERVAL_S)
    return b"".join(field(2, b"\x09" + struct.pack("<d", t % 86400 * rate + t * t % 7) + b"\x10" + varint(t * 1000)) for t in times)


def pod_series(number: int, first_s: int, end_s: int) -> bytes:
    pod = {"namespace": "games", "deployment": f"d{number % DEPLOYMENTS}", "pod": f"game-{number}", "node": f"host-{number % HOSTS}"}
    exemplar = field(3, field(1, field(1, b"trace_id") + field(2, b"%032x" % number)) + b"\x18" + varint(first_s * 1000))
    values = samples(first_s, end_s, number % 9 + 1)
    return b"".join(field(1, encode_labels(__name__=f"game_{m}", **pod) + values + (b"" if m else exemplar)) for m in range(METRICS))


def history(hours: int, end_s: int) -> Iterator[bytes]:
    """Yields remote write requests in time order. The pods that are alive at `end_s` have the numbers from 0 to PODS."""
    count = PODS * hours * 3600 // LIFE_S
    for first in range(count - PODS, -1, -PODS):
        starts = {number: end_s - INTERVAL_S - number * LIFE_S // PODS for number in range(first, first + PODS)}
        pods = [pod_series(number, start_s, min(end_s, start_s + LIFE_S)) for number, start_s in starts.items()]
        until_s = end_s - first * LIFE_S // PODS
        values = [samples(until_s - LIFE_S, until_s, m + 1) for m in range(METRICS)]
        hosts = (field(1, encode_labels(__name__=f"host_{m}", node=f"host-{n}") + values[m]) for n in range(HOSTS) for m in range(METRICS))
        yield snappy_literal(b"".join([*pods, *hosts]))


def remote_write(series: int) -> bytes:
    time.sleep(0.002)
    sample = field(2, b"\x09" + struct.pack("<d", time.time() % 1000) + b"\x10" + varint(time.time_ns() // 10**6))
    labels = (encode_labels(__name__=f"pushed_{n % METRICS}", job="push", instance=f"sender-{n // METRICS}") for n in range(series))
    return snappy_literal(b"".join(field(1, one + sample) for one in labels))


def otlp_export(instances: int) -> bytes:
    """Without instances, the export has a single point."""
    time.sleep(0.002)
    times = struct.pack("<BQ", 0x19, time.time_ns())
    if instances:
        return b"".join(otlp.export(instance, time.time_ns() // 10**7 % 10**6, times) for instance in range(instances))
    metric = otlp.metric("bench.single", "By", 5, [times + struct.pack("<Bd", 0x21, 1.0)])
    return field(1, field(1, otlp.attributes(1, {"service.name": "shop"})) + field(2, metric))


def json_lines(series: int, length: int) -> bytes:
    """Returns new series of the past."""
    name, end_ms = f"imported_{time.time_ns()}", time.time_ns() // 10**6 - 86_400_000
    times = [end_ms - INTERVAL_S * 1000 * (length - step) for step in range(length)]
    lines = ({"metric": {"__name__": name, "n": str(n)}, "values": [n + t * t % 97 for t in range(length)], "timestamps": times} for n in range(series))
    return "".join(json.dumps(line) + "\n" for line in lines).encode()


def remote_read(labels: dict[str, str], first_s: int, end_s: int, *, is_streamed: bool) -> bytes:
    """The values of `labels` are regular expressions."""
    matchers = b"".join(field(3, b"\x08\x02" + field(2, name.encode()) + field(3, value.encode())) for name, value in labels.items())
    query = b"\x08" + varint(first_s * 1000) + b"\x10" + varint(end_s * 1000) + matchers
    return snappy_literal(field(1, query) + (b"\x10\x01" if is_streamed else b""))
