"""Renders series in the text and protobuf formats. A value is a function of time, so a scrape only fills in a template."""

import itertools
import math
import re
import struct
import zlib
from array import array
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import dashboards_cost as wire
from backup import varint

# The share of observations up to each bound.
BUCKETS = {"0.005": 0.1, "0.01": 0.25, "0.025": 0.5, "0.05": 0.7, "0.1": 0.85, "0.25": 0.95, "0.5": 0.98, "1.0": 0.995, "+Inf": 1}
MEAN_LATENCY_S = 0.06
NATIVE_SHARES = [math.exp(-(((bucket - 12) / 5) ** 2)) / 8.86 for bucket in range(24)]
NATIVE_FIRST_BUCKET = -45
SECONDS_PER_RADIAN = 40
# The MetricType of each kind, and the field of a Metric that holds its value.
PROTOBUF_KINDS = {"counter": (0, 3), "gauge": (1, 2), "histogram": (4, 7)}


class Curve(NamedTuple):
    """A straight line plus a sine wave."""

    base: float
    slope: float = 0
    swing: float = 0
    phase: float = 0


@dataclass
class Family:
    """The series of one metric. Each has a suffix for its name, its labels in the text format, and a value."""

    kind: str = "gauge"
    series: list[tuple[str, str, Curve]] = field(default_factory=list)


Families = defaultdict[str, Family]


def values_at(curves: Iterable[tuple[float, ...]], at_s: float) -> tuple[float, ...]:
    angle = at_s / SECONDS_PER_RADIAN
    return tuple([base + slope * at_s + swing * math.sin(angle + phase) for base, slope, swing, phase in curves])


def label_text(**labels: object) -> str:
    return "".join(f'{name}="{value}",' for name, value in labels.items())


@dataclass(frozen=True)
class Source:
    """Adds the series of one process or object to `families`. Its `identity` decides how busy it is."""

    families: Families
    identity: str
    born_s: float = 0
    labels: str = ""

    def labeled(self, **labels: object) -> "Source":
        return Source(self.families, self.identity, self.born_s, self.labels + label_text(**labels))

    @property
    def load(self) -> float:
        return 0.5 + zlib.crc32(self.identity.encode()) / 2**32

    def add(self, name: str, kind: str, curve: Curve, suffix: str = "") -> None:
        family = self.families[name]
        family.kind = kind
        family.series.append((suffix, self.labels[:-1], curve))

    def rising(self, rate: float) -> Curve:
        """Returns a curve whose slope varies by half, so it never falls."""
        slope = rate * self.load
        swing = slope * SECONDS_PER_RADIAN / 2
        return Curve(swing - slope * self.born_s, slope, swing, self.load * 100)

    def constants(self, **values: float) -> None:
        for name, value in values.items():
            self.add(name, "counter" if name.endswith("_total") else "gauge", Curve(value))

    def gauges(self, **levels: float) -> None:
        for name, level in levels.items():
            self.add(name, "gauge", Curve(level * self.load, 0, level / 50, self.load * 100))

    def counters(self, **rates: float) -> None:
        for name, rate in rates.items():
            self.add(name, "counter", self.rising(rate))

    def states(self, name: str, label: str, states: Iterable[str], current: str) -> None:
        for state in states:
            self.labeled(**{label: state}).constants(**{name: state == current})

    def histogram(self, name: str, rate: float) -> None:
        for bound, share in BUCKETS.items():
            self.labeled(le=bound).add(name, "histogram", self.rising(rate * share), "_bucket")
        self.add(name, "histogram", self.rising(rate * MEAN_LATENCY_S), "_sum")
        self.add(name, "histogram", self.rising(rate), "_count")

    def native_histogram(self, name: str, rate: float) -> None:
        """Only a ProtobufPage can hold it."""
        self.add(name, "histogram", self.rising(rate))


class TextPage:
    content_type = "text/plain; version=0.0.4"

    def __init__(self, families: Families) -> None:
        lines = []
        self.curves = array("d")
        for name, family in families.items():
            lines.append(f"# HELP {name} The {name.replace('_', ' ')}.\n# TYPE {name} {family.kind}\n")
            for suffix, labels, curve in family.series:
                value = "%.3f" if (name + suffix).endswith(("seconds_total", "_sum")) else "%d"
                if curve.slope or curve.swing:
                    self.curves.extend(curve)
                else:
                    value = f"{curve.base:.15g}"
                lines.append(f"{name}{suffix}{{{labels}}} {value}\n" if labels else f"{name}{suffix} {value}\n")
        self.template = "".join(lines).encode()

    def render(self, at_s: float) -> bytes:
        return self.template % values_at(zip(*[iter(self.curves)] * len(Curve._fields), strict=True), at_s)


def encode_native_histogram(observations: float) -> bytes:
    """Returns the Histogram message of the exposition format, whose field numbers differ from those of remote write."""
    counts = [int(observations * share) for share in NATIVE_SHARES]
    parts = [
        b"\x08" + varint(sum(counts)) + b"\x11" + struct.pack("<d", observations * MEAN_LATENCY_S),
        b"\x28" + wire.zigzag(wire.SCHEMA) + b"\x31" + struct.pack("<d", 2**-128),
        wire.field(12, b"\x08" + wire.zigzag(NATIVE_FIRST_BUCKET) + b"\x10" + varint(len(counts))),
        *(b"\x68" + wire.zigzag(count - before) for before, count in itertools.pairwise([0, *counts])),
    ]
    return b"".join(parts)


class ProtobufPage:
    content_type = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"

    def __init__(self, families: Families) -> None:
        self.families = families
        texts = {labels for family in families.values() for _, labels, _ in family.series}
        self.labels = {text: wire.encode_labels(**dict(re.findall(r'(\w+)="(.*?)"', text))) for text in texts}

    def render(self, at_s: float) -> bytes:
        messages = []
        for name, family in self.families.items():
            metric_type, value_field = PROTOBUF_KINDS[family.kind]
            message = wire.field(1, name.encode()) + b"\x18" + varint(metric_type)
            for (_, labels, _), value in zip(family.series, values_at((curve for *_, curve in family.series), at_s), strict=True):
                encoded = encode_native_histogram(value) if family.kind == "histogram" else b"\x09" + struct.pack("<d", int(value))
                message += wire.field(4, self.labels[labels] + wire.field(value_field, encoded))
            messages.append(varint(len(message)) + message)
        return b"".join(messages)


Page = TextPage | ProtobufPage
