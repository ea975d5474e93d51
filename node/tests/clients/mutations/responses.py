"""Status lines, headers, framing and encodings."""

import gzip
import itertools
import zlib
from collections.abc import Iterator
from random import Random

from .case import BODY, TEXT, Case, mutate, respond

PIECES = [bytes([byte]) for byte in b' \t\r\n\0\x01\x7f\xff:;,="+-012aA('] + [b"\r\n", b"\r\n ", b"  "]
CHUNKED = b"Transfer-Encoding: chunked"
CHUNKS = b"4;x=y\r\n%s\r\n7\r\n%s\r\n0\r\nT: v\r\n\r\n" % (BODY[:4], BODY[4:])
STATUS = b"HTTP/1.1 200 OK\r\n"


def heads(random: Random) -> Iterator[Case]:
    interim = [b"HTTP/1.1 %d X\r\n\r\n" % status + STATUS for status in [100, 101, 103]]
    others = [b"", b"HTTP/1.1 200\n", b"HTTP/1.1  200 OK\r\n", b"HTTP/1.1 200 OK\r\r\n", b"HTTP/2 200\r\n", b"HTTP/1.1 204 X\r\n"]
    for line in interim + others + [mutate(random, STATUS, PIECES) for _ in range(60)]:
        yield Case(f"status {line!r}", respond().replace(STATUS, line))
    for original in [b"Content-Length: 11", b"X-Served-By: a b"]:
        for header in [mutate(random, original, PIECES) for _ in range(40)]:
            yield Case(f"header {header!r}", respond(headers=header))
    yield Case("header with spaces in its name", respond(headers=b"Served By: a\r\n b"))
    yield Case("header lines without CR", respond().replace(b"\r", b""))
    for count, size in [(400, 1), (600, 1), (1, 30_000), (1, 100_000)]:
        yield Case(f"head of {count} x {size} bytes", respond(headers=b"\r\n".join([b"X: " + b"x" * size] * count)))
    for status, location in itertools.product([300, 302, 308], [b"/0", b"0?a b", b"/0?\xc3\xa4", b"/0?\xe4", b"/x/../0#y", b""]):
        yield Case(f"redirect {status} {location!r}", respond(headers=b"Location: " + location).replace(b"200", b"%d" % status))


def content_types(random: Random) -> Iterator[Case]:
    yield Case("empty body without a type", respond(b"", None), must_be_up=True)
    kinds = [None, b"", b"text/html", b"TEXT/PLAIN", b"application/openmetrics-text", TEXT + b"\r\nContent-Type: text/html"]
    for kind, body, job in itertools.product(kinds, [b"", b"\n", BODY], [{}, {"fallback_scrape_protocol": "PrometheusText0.0.4"}]):
        yield Case(f"type {kind!r} {body!r} {job}", respond(body, kind), job)
    for kind in [mutate(random, TEXT, PIECES) for _ in range(30)]:
        yield Case(f"type {kind!r}", respond(BODY, kind))


def framing(random: Random) -> Iterator[Case]:
    lengths = [b"Content-Length: 11\r\nContent-Length: 11", b"Content-Length: 12", CHUNKED + b"\r\nContent-Length: 11"]
    headers = [b"X: y", CHUNKED, b"Transfer-Encoding: identity", *lengths]
    for version, header, body in itertools.product([b"0.9", b"1.0", b"1.1", b"2.0"], headers, [BODY, CHUNKS]):
        yield Case(f"framing {version!r} {header!r} {body!r}", respond(body, headers=header).replace(b"1.1", version))
    for header in [mutate(random, CHUNKED, PIECES) for _ in range(20)]:
        yield Case(f"header {header!r}", respond(CHUNKS, headers=header))
    for chunks in [mutate(random, CHUNKS, PIECES) for _ in range(70)]:
        yield Case(f"chunks {chunks!r}", respond(chunks, headers=CHUNKED))


def encodings(random: Random) -> Iterator[Case]:
    packed = gzip.compress(BODY, mtime=0)
    empty = gzip.compress(b"", mtime=0)
    bodies = {"plain": BODY, "gzip": packed, "members": empty + packed, "zlib": zlib.compress(BODY), "none": b"", "padded": packed + b"\0"}
    for encoding, name in itertools.product([b"gzip", b"GZIP", b"x-gzip", b"deflate", b"utf-8"], bodies):
        yield Case(f"encoding {encoding!r} of {name}", respond(bodies[name], headers=b"Content-Encoding: " + encoding))
    for body in [mutate(random, packed, PIECES) for _ in range(30)]:
        yield Case(f"gzip {body.hex()}", respond(body, headers=b"Content-Encoding: gzip"))


def cases(random: Random) -> Iterator[Case]:
    for generate in [heads, content_types, framing, encodings]:
        yield from generate(random)
