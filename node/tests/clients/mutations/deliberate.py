"""The deliberate differences. docs/reference/scraping.md lists them under the same names."""

import re
from dataclasses import dataclass

from .case import Case, Outcome


@dataclass
class Difference:
    name: str
    # Patterns for the name of the case, and for the error of each server. Without a pattern, the target must be up in that server.
    case: str
    flotilla: str | None = None
    prometheus: str | None = None


DIFFERENCES = [
    Difference("weak TLS", r"^tls .*(rsa1024|AES128\+SHA1)", flotilla="TLS"),
    Difference("large heads", "^head of (600 x|1 x 100000)", flotilla="."),
    Difference("wrong headers", r"^encoding b'GZIP'|^header b'Content-Length: *'", flotilla="."),
    Difference("wrong headers", r"^chunks .*\\r\\n0\\r\\n.*(?<!\\r)\\n", flotilla="."),
    Difference("wrong headers", r"^chunks .*\\r\\n0\\r\\n.*\\r\\n( |\\t)", flotilla="."),
    Difference("stray bytes", r'^(text|openmetrics) .*(["=]|(TYPE|HELP) )\\x00', flotilla="expected"),
    Difference("stray bytes", r"^text .*TYPE \S+(gauge|summary|histogram)", flotilla="expected a metric type"),
    Difference("stray bytes", r"^text .*#[^\\]*\\x00"),
    Difference("indentation", r"^text (b'|.*\\n)( |\\t)+[a-z]"),
    Difference("split messages", r"^protobuf .*\((\d+), \[.*\]\), \(\1, \[\]\)"),
    Difference("tolerated headers", "^(type|framing|header) ", prometheus="invalid media parameter|unsupported transfer encoding"),
    Difference("tolerated headers", "^encoding b'GZIP'", prometheus="expected a valid start token"),
    Difference("tolerated text", r'^(text|openmetrics) .*"[a-z.]*\\x00', prometheus="expected (label|metric) name"),
    Difference("tolerated text", "^text ", prometheus=r'invalid metric type "( |\\t)'),
    Difference("tolerated exemplars", r"^openmetrics .* # \{[^}]*\\x00", prometheus="expected label value"),
    # Only the counter, whose type is encoded as 1800, has an exemplar.
    Difference("tolerated exemplars", "^protobuf [0-9a-f]{18}1800", prometheus="proto: (LabelPair|Exemplar)"),
    # Prometheus 3.14 does not have this check of version 3.5.
    Difference("older reference", "^protobuf ", prometheus="not a suffix"),
]


def matches(pattern: str | None, outcome: Outcome) -> bool:
    return bool(outcome.is_up) if pattern is None else not outcome.is_up and re.search(pattern, outcome.error) is not None


def explain(case: Case, flotilla: Outcome, prometheus: Outcome) -> str | None:
    """Returns the name of the difference, if it is deliberate."""
    for known in DIFFERENCES:
        if re.search(known.case, case.name) and matches(known.flotilla, flotilla) and matches(known.prometheus, prometheus):
            return known.name
    return None
