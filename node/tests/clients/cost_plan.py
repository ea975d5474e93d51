"""Two clusters scrape one node_exporter and evaluate the node mixin. One applies its cost plan, and no panel or rule may notice.

All samples from before the plan are deleted in both, so that the comparison sees only what was scraped under it.

usage: cost_plan.py URL; CONTROL is the URL of the other cluster, FLOTILLA the program, and both clusters scrape PORT
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from common import bound, eventually

DATA = Path(os.environ["FLOTILLA_CONFORMANCE"])
DASHBOARDS = sorted((DATA / "dashboards").glob("*.json"))
PLANNED, CONTROL = sys.argv[1], os.environ["CONTROL"]
EXPORTER = f"127.0.0.1:{os.environ['PORT']}"
COLLECTORS = ["cpu", "diskstats", "entropy", "filefd", "filesystem", "loadavg", "meminfo", "netdev", "netstat", "sockstat", "softnet"]
COLLECTORS += ["stat", "time", "uname", "vmstat"]
VARIABLES = {"__rate_interval": "1m", "resolution": "1s", "job": "node", "node": EXPORTER, "cluster": "c"}
Series = frozenset[tuple[str, str]]


def ctl(*arguments: object, url: str = PLANNED) -> str:
    done = subprocess.run([os.environ["FLOTILLA"], "ctl", "--url", url, *map(str, arguments)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, (arguments, done.stderr)
    return done.stdout


def post(url: str, path: str, parameters: dict[str, object]) -> Any:
    with urllib.request.urlopen(f"{url}/api/v1/{path}", urllib.parse.urlencode(parameters).encode()) as response:
        return json.loads(response.read() or "null")


def series(url: str, query: str) -> set[Series]:
    body = post(url, "query", {"query": query})
    assert not any("cost plan" in warning for warning in body.get("warnings", [])), (query, body["warnings"])
    return {frozenset(one["metric"].items()) for one in body["data"]["result"]} if body["data"]["resultType"] != "scalar" else set()


def expressions(value: object) -> Iterator[str]:
    """Yields the `expr` fields of a dashboard or a rule file."""
    if isinstance(value, dict) and value.get("expr"):
        yield re.sub(r"\$(\w+)|\$\{(\w+)[^}]*\}", lambda found: VARIABLES.get(found[1] or found[2], "x"), value["expr"])
    for child in value.values() if isinstance(value, dict) else value if isinstance(value, list) else []:
        yield from expressions(child)


def agreed(query: str) -> int:
    """Returns the number of series that both clusters give. They scrape at different moments, so a threshold can need a second look."""
    for _ in range(100):
        planned, control = series(PLANNED, query), series(CONTROL, query)
        if planned == control:
            return len(control)
        time.sleep(0.3)
    raise AssertionError((query, planned ^ control))


def scraped(url: str) -> set[Series]:
    return series(url, '{__name__=~"[^:]+", __name__!~"ALERTS.*"}')


def wait_for_scrapes(count: int) -> None:
    """Waits for successful scrapes. Those before the exporter has started do not make its metrics older than the observation period."""
    query = f"sum_over_time(up[1m]) >= {count} and up == 1"
    eventually(f"{count} scrapes", lambda: series(PLANNED, query) and series(CONTROL, query))


def prove(folder: Path) -> None:
    mixin = [yaml.safe_load((DATA / "rules/node-mixin" / name).read_text()) for name in ("rules.yaml", "alerts.yaml")]
    groups = [group | {"interval": "2s"} for file in mixin for group in file["groups"]]
    (folder / "mixin.yml").write_text(yaml.safe_dump({"groups": groups}))
    for url in (PLANNED, CONTROL):
        ctl("rules", "load", folder / "mixin.yml", url=url)
    uploaded = json.loads(ctl("--json", "cost", "dashboards", *DASHBOARDS))
    assert len(uploaded) == len(DASHBOARDS) > 0 and not any(one["unparsed"] for one in uploaded), uploaded
    wait_for_scrapes(3)

    text = eventually("the observation period ends", lambda: (text := ctl("cost", "plan")) and yaml.safe_load(text)["drop"] and text)
    (folder / "plan.yml").write_text(text)
    plan = yaml.safe_load(text)
    predicted = sum(entry["saves"]["series"] for entry in plan["drop"])
    assert json.loads(ctl("--json", "cost", "apply", folder / "plan.yml", "--acknowledge"))["predictedSeries"] == predicted

    # A scrape that began before the plan has ended by then.
    time.sleep(3)
    end = time.time()
    for url in (PLANNED, CONTROL):
        post(url, "admin/tsdb/delete_series", {"match[]": '{__name__=~".+"}', "end": end})
    wait_for_scrapes(4)
    saved = scraped(CONTROL) - scraped(PLANNED)
    assert len(saved) == predicted > 50 and scraped(PLANNED) <= scraped(CONTROL), (len(saved), predicted)
    assert {dict(one)["__name__"] for one in saved} == {name for entry in plan["drop"] for name in entry["metrics"]}

    recorded = {rule["record"] for group in groups for rule in group["rules"] if "record" in rule}
    queries = recorded | set(expressions([groups, [json.loads(path.read_text()) for path in DASHBOARDS]]))
    with_data = sum(agreed(query) > 0 for query in sorted(queries))
    assert with_data > 100, with_data

    sender = {"remote_write": [{"url": f"{PLANNED}/api/v1/write", "write_relabel_configs": plan["write_relabel_configs"]}]}
    (folder / "prometheus.yml").write_text(yaml.safe_dump(sender))
    subprocess.run([os.environ["PROMTOOL"], "check", "config", folder / "prometheus.yml"], check=True)
    print(f"{predicted} of {len(scraped(CONTROL))} series saved; {len(queries)} expressions agree, {with_data} of them with data")


def main() -> None:
    program = Path(os.environ["PROMETHEUS"]).with_name("prometheus-node-exporter")
    flags = [f"--web.listen-address={EXPORTER}", "--collector.disable-defaults", *(f"--collector.{name}" for name in COLLECTORS)]
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen([program, *flags], stderr=subprocess.DEVNULL) as exporter:
        try:
            prove(Path(folder))
        finally:
            exporter.kill()


bound(400)
main()
