"""A generated target, and the mutation of bytes."""

import ssl
from dataclasses import dataclass, field
from random import Random
from typing import Any

TEXT = b"text/plain; version=0.0.4"
BODY = b'a{b="c"} 1\n'


@dataclass
class Case:
    name: str
    response: bytes
    # The settings of its job.
    job: dict[str, Any] = field(default_factory=dict)
    tls: ssl.SSLContext | None = None
    # Whether it fails the test by being down, even in both servers.
    must_be_up: bool = False


@dataclass
class Outcome:
    """What one server has made of a case."""

    # None if there is no series `up`.
    is_up: bool | None = None
    series: dict[str, Any] = field(default_factory=dict)
    error: str = field(default="", compare=False)


def respond(body: bytes = BODY, content_type: bytes | None = TEXT, headers: bytes | None = None) -> bytes:
    """Returns a response. `headers` take the place of Content-Length."""
    typed = b"" if content_type is None else b"Content-Type: %s\r\n" % content_type
    others = b"Content-Length: %d" % len(body) if headers is None else headers
    return b"HTTP/1.1 200 OK\r\nConnection: close\r\n%s%s\r\n\r\n%s" % (typed, others, body)


def mutate(random: Random, original: bytes, pieces: list[bytes]) -> bytes:
    """Inserts a piece, or replaces, removes or repeats some bytes. Prefers the borders of words."""
    borders = [at for at in range(len(original) + 1) if at == len(original) or not original[at - 1 : at + 1].isalnum()]
    at = random.choice(borders) if random.random() < 0.8 else random.randrange(len(original) + 1)
    piece = random.choice(pieces)
    rest = original[at:]
    length = random.choice([1, 1, 2, 5])
    endings = [piece + rest, piece + rest[1:], rest[length:], rest[:length] + rest, b""]
    return original[:at] + random.choices(endings, [10, 4, 3, 2, 1])[0]
