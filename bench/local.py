"""The comparison of two servers' answers."""
import json, urllib.error, urllib.parse, urllib.request
from typing import Any

TOLERANCE = 1e-9


def ask(base: str, query: str, end: float, start: float | None = None, step: float | None = None) -> dict[str, Any]:
    """The answer to an instant query at `end`, or to a range query if there is a start: {labels: [[t, value], ...]} or {"error": text}."""
    form = {"query": query, "time": end} if start is None else {"query": query, "start": start, "end": end, "step": step}
    url = base + ("/api/v1/query" if start is None else "/api/v1/query_range")
    try:
        answer = json.load(urllib.request.urlopen(url, urllib.parse.urlencode(form).encode(), timeout=120))
    except urllib.error.HTTPError as error:
        return {"error": json.load(error).get("error", str(error))}
    data = answer["data"]
    if data["resultType"] in ("scalar", "string"):
        return {"": [data["result"]]}
    return {json.dumps(r["metric"], sort_keys=True): r.get("values") or [r["value"]] for r in data["result"]}


def same(x: str | float, y: str | float) -> bool:
    x, y = float(x), float(y)
    return x == y or (x != x and y != y) or abs(x - y) <= TOLERANCE * max(abs(x), abs(y))


def difference(reference: dict[str, Any], other: dict[str, Any]) -> str | None:
    """What is different, or None."""
    if "error" in reference or "error" in other:
        return None if reference == other else f"errors: {reference.get('error')} | {other.get('error')}"
    if reference.keys() != other.keys():
        only = sorted(reference.keys() ^ other.keys())
        return f"{len(only)} series in one only, such as {only[0]}"
    for series, points in reference.items():
        if [p[0] for p in points] != [p[0] for p in other[series]]:
            return f"timestamps of {series}: {len(points)} and {len(other[series])}"
        for (t, x), (_, y) in zip(points, other[series]):
            if not same(x, y):
                return f"{series} at {t}: {x} and {y}"
    return None
