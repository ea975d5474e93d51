"""What the comparisons of scrapes share: the protobuf encoding, and queries."""

import json
import struct
import urllib.error
import urllib.parse
import urllib.request
from typing import Any

PROTOBUF = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def message(*fields: tuple[int, int | float | bytes]) -> bytes:
    """Encodes protobuf. Signed integers must be in zigzag encoding already."""
    encoded = b""
    for number, value in fields:
        if isinstance(value, bytes):
            encoded += varint(number << 3 | 2) + varint(len(value)) + value
        elif isinstance(value, float):
            encoded += varint(number << 3 | 1) + struct.pack("<d", value)
        else:
            encoded += varint(number << 3) + varint(value)
    return encoded


def get(url: str, path: str, **parameters: str) -> Any:
    try:
        with urllib.request.urlopen(f"{url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}") as response:
            return json.load(response)["data"]
    except (urllib.error.URLError, ConnectionError):
        return None


def values(url: str, query: str) -> dict[str, Any]:
    result = (get(url, "query", query=query) or {"result": []})["result"]
    return {json.dumps(series["metric"], sort_keys=True): (series.get("value") or series["histogram"])[1] for series in result}
