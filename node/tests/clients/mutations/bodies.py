"""Bodies in the text format, in OpenMetrics and in protobuf."""

import math
import time
from collections.abc import Iterator
from random import Random
from typing import Any

from scraping import PROTOBUF, message, varint

from .case import BODY, TEXT, Case, mutate, respond

OPENMETRICS = b"application/openmetrics-text; version=1.0.0"
PIECES = [bytes([byte]) for byte in b'  \t\r\n\n\0\0\xff"\\{},=#:.-+_e0'] + ["ä".encode(), b"\xef\xbb\xbf", b"\\n", b'b="",', b'b="d",']
DOCUMENTS = [
    b"a 1\nb 2.5\n",
    b'a{b="c d",job="e"} 1\n',
    b'{"a.b","c.d"="e"} -1e3\n',
    b"# HELP a b c\n# TYPE a gauge\na 1\n",
    b'# TYPE "a.b" summary\n{"a.b",quantile="1"} NaN\n',
    b'# TYPE a histogram\na_bucket{le="1"} +Inf\n',
]
NUMBERS = b"0x10 0x1p2 1_0 .5 5. +1 -0 1E3 1e 1e999 1e-999 inf -Infinity nan +NaN 1,5 1f 007 18446744073709551616".split()
# The fields of a protobuf message. A list is a nested message.
Fields = list[tuple[int, Any]]
NATIVE: Fields = [(5, 2), (6, 0.001), (12, [(1, 2), (2, 2)])]
# The type of a family, and the field of its metric.
METRICS: list[tuple[int, tuple[int, Fields]]] = [
    (0, (3, [(1, 1.5), (2, [(1, [(1, b"t"), (2, b"u")]), (2, 1.0)])])),
    (1, (2, [(1, 1.5)])),
    (2, (4, [(1, 2), (2, 3.0), (3, [(1, 0.5), (2, 2.5)])])),
    (4, (7, [(1, 4), (2, 9.0), (3, [(1, 3), (2, 1.0)])])),
    (4, (7, [(1, 3), (2, 9.0), *NATIVE, (13, 2), (13, 2)])),
    (5, (7, [(4, 3.0), (2, 9.0), *NATIVE, (14, 1.0), (14, 2.0)])),
]


def texts(random: Random) -> Iterator[Case]:
    yield Case("line break in a label value", respond(b'# HELP a b\na{b="c\n# HELP d\n"} 1\ne 2\n'), must_be_up=True)
    yield Case("final NUL", respond(BODY + b"\0"), must_be_up=True)
    for rule in [{"action": "labeldrop", "regex": "b"}, {"action": "drop", "source_labels": ["__name__"], "regex": "a"}]:
        yield Case(f"repeated label with {rule}", respond(b'a{b="c",b="d"} 1\ne 2\n'), {"metric_relabel_configs": [rule]})
    for number in NUMBERS:
        for body in [b"a %s\n" % number, b'# TYPE a histogram\na_bucket{le="%s"} 1\n' % number]:
            yield Case(f"text {body!r}", respond(body))
    now = int(time.time())
    for form in [b"a 1 %d000\n", b"a 1 +%d000\n", b"a 1 %d000 \n", b"a 1 %d.5\n", b"a 1 %d000000\n"]:
        yield Case(f"text {form!r}", respond(form % now))
        yield Case(f"openmetrics {form!r}", respond(form % now + b"# EOF", OPENMETRICS))
    complete = [body + b"# EOF\n" for body in [*DOCUMENTS, b'# UNIT a_s s\na_s 1 # {b="c"} 2 3\n']]
    for name, kind, documents in [("text", TEXT, [*DOCUMENTS, b"# a b\n\n#c\na 1\n"]), ("openmetrics", OPENMETRICS, complete)]:
        for document in documents:
            for body in [document] + [mutate(random, document, PIECES) for _ in range(50 if kind == TEXT else 25)]:
                yield Case(f"{name} {body!r}", respond(body, kind))


def encode(fields: Fields) -> bytes:
    return message(*((number, encode(value) if isinstance(value, list) else value) for number, value in fields))


def mutate_fields(random: Random, fields: Fields) -> Fields:
    """Removes, repeats, renumbers or changes one field at any depth."""
    at = random.choices(range(len(fields)), [len(repr(field)) for field in fields])[0]
    number, value = fields[at]
    others = {int: [0, 1, 3, 7, 20], float: [0.0, -0.0, -1.0, 1e21, math.inf, math.nan], bytes: [b"", b"\xff", b"le", b"a\n"], list: [[]]}
    changed = (number, random.choice(others[type(value)]))
    choices = [[], [fields[at]] * 2, [changed], [changed], [fields[at], changed], [(random.randrange(20), value)]]
    if isinstance(value, list) and random.random() < 0.8:
        choices = [[(number, mutate_fields(random, value))]]
    return fields[:at] + random.choice(choices) + fields[at + 1 :]


def delimited(fields: Fields) -> bytes:
    return varint(len(encode(fields))) + encode(fields)


def protobufs(random: Random) -> Iterator[Case]:
    for kind, data in METRICS:
        family: Fields = [(1, b"a_s"), (2, b"h"), (3, kind), (5, b"s"), (4, [(1, [(1, b"b"), (2, b"c")]), data])]
        for fields in [family] + [mutate_fields(random, family) for _ in range(30)]:
            yield Case(f"protobuf {fields}", respond(delimited(fields), PROTOBUF.encode()))
        for body in [mutate(random, delimited(family), PIECES) for _ in range(5)]:
            yield Case(f"protobuf {body.hex()}", respond(body, PROTOBUF.encode()))


def cases(random: Random) -> Iterator[Case]:
    yield from texts(random)
    yield from protobufs(random)
