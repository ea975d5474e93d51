"""Times each rule and panel of the Kubernetes site on a system that has stopped scraping and evaluating."""

import time
from dataclasses import dataclass

from aged import Figures
from launcher import Json, Server
from rules import get

LARGE_SERIES = 10_000
REPETITIONS = 3


@dataclass(frozen=True)
class SiteQuery:
    kind: str
    text: str
    is_instant: bool


@dataclass(frozen=True)
class QueryCost:
    cpu_s: float
    # Only Flotilla says how many series a query reads.
    series: int | None


def cpu_seconds(pids: list[int]) -> float:
    """Reads the CPU clocks of processes, which are much finer than the ticks in /proc. Linux derives their IDs in this way."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def time_queries(server: Server, url: str, queries: list[SiteQuery], window: range, *, can_explain: bool) -> list[QueryCost]:
    """Returns the least CPU time of each query. An instant query is at the end of `window`, and a range query has its steps."""
    costs, pids = [], list(server.pids())
    for query in queries:
        times = {"time": window.stop} if query.is_instant else {"start": window.start, "end": window.stop, "step": window.step}
        form: Json = {"query": query.text, "nocache": 1, **times}
        path, readings = "query" if query.is_instant else "query_range", []
        for _ in range(REPETITIONS):
            before = cpu_seconds(pids)
            get(url, path, **form)
            readings.append(cpu_seconds(pids) - before)
        shards = get(url, path, explain="analyze", **form)["explain"]["shards"] if can_explain else None
        costs.append(QueryCost(min(readings), None if shards is None else sum(shard["series"] for shard in shards)))
    return costs


def query_figures(queries: list[SiteQuery], costs: dict[str, list[QueryCost]]) -> dict[str, Figures]:
    """Adds up the costs of each system. Queries of recorded series are also left out once, because VictoriaMetrics has none."""
    large = {number for own in costs.values() for number, cost in enumerate(own) if (cost.series or 0) > LARGE_SERIES}
    groups = {}
    for kind in dict.fromkeys(query.kind for query in queries):
        numbers = {number for number, query in enumerate(queries) if query.kind == kind}
        groups[kind] = numbers
        groups[f"{kind} over {LARGE_SERIES:,} series"] = numbers & large
        groups[f"{kind} without recorded series"] = {number for number in numbers if ":" not in queries[number].text}
    return {
        system: {f"{len(numbers)} {title}: CPU (s)": sum(own[number].cpu_s for number in numbers) for title, numbers in groups.items()}
        for system, own in costs.items()
    }
