#!/usr/bin/env python3
"""Measures rule evaluation, and prints one line of JSON.

cpu     Prometheus and one Flotilla node evaluate the same rule files at the same time. The data is derived from the selectors of the rules,
        so that every selector finds series. It is written beforehand, up to the end of the run, so that no ingestion is measured.
groups  Three nodes evaluate many groups of ten rules. Every series must have one sample in each slot.
alerts  Many alerts start to fire in one slot, and the Alertmanager of three nodes delivers them to a webhook.

The exit code is 1 if a slot is missed or an alert is not delivered.
"""

import argparse
import contextlib
import json
import math
import subprocess
import tempfile
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from launcher import OPENER, BenchmarkError, Json, Server, local_cluster, node_urls, run_main, running, wait_for

SCRAPE_INTERVAL_S = 30
RULES_PER_GROUP = 10
GROUP_WAIT_S = 5
FAULTY_SHARE = 0.02

# A metric name with sorted labels.
Series = tuple[str, tuple[tuple[str, str], ...]]


def send(url: str, method: str = "GET", body: str | None = None) -> bytes:
    with OPENER.open(urllib.request.Request(url, None if body is None else body.encode(), method=method), timeout=120) as response:
        return bytes(response.read())


def get(url: str, path: str, **parameters: object) -> Any:
    return json.loads(send(f"{url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]


def metric(urls: list[str], name: str) -> float:
    """Returns the sum of a metric over all its series and servers."""
    lines = (line for url in urls for line in send(f"{url}/metrics").decode().splitlines())
    return sum(float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith((name + " ", name + "{")))


@contextlib.contextmanager
def flotilla(args: argparse.Namespace, nodes: int) -> Iterator[tuple[Server, list[str]]]:
    flags = ["--self-metrics.interval=0", f"--rules.evaluation-interval={args.interval}s"]
    with running("flotilla", local_cluster(args.flotilla, nodes, args.port, *flags)) as server:
        yield server, node_urls(nodes, args.port)


def write(args: argparse.Namespace, url: str, families: list[Json], instances: int, times: range) -> None:
    with tempfile.NamedTemporaryFile("w", suffix=".json") as profile:
        json.dump({"families": families}, profile)
        profile.flush()
        flags = {"profile": profile.name, "instances": instances, "start": times.start, "steps": len(times), "interval": times.step}
        command = [args.tsload, "write", f"--url={url}/api/v1/write", *(f"--{name}={value}" for name, value in flags.items())]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise BenchmarkError(f"tsload: {result.stdout}{result.stderr}")


def selectors(node: object) -> Iterator[Json]:
    """Yields the selectors in a tree from parse_query."""
    if isinstance(node, dict) and node.get("type") in ("vectorSelector", "matrixSelector"):
        yield node
    for child in node.values() if isinstance(node, dict) else node if isinstance(node, list) else []:
        yield from selectors(child)


def series_of(selector: Json) -> Series:
    """Returns a series that the selector is likely to match, without the labels that tsload sets."""
    labels = {"job": "node"}
    for matcher in selector["matchers"]:
        example = matcher["value"].strip("^$()").split("|")[0].replace(".*", "x").replace(".+", "x").replace(".", "0")
        value = {"=": matcher["value"], "=~": example, "!=": "" if matcher["value"] else "x"}.get(matcher["type"], "")
        if value and matcher["name"] not in ("__name__", "instance", "cluster"):
            labels[matcher["name"]] = value
    return selector["name"], tuple(sorted(labels.items()))


def family(series: Series, is_zero: bool) -> Json:
    """Returns a metric of the tsload profile: a counter, a gauge of 1, or zero."""
    name, labels = series[0], [[label, [value]] for label, value in series[1]]
    if name.endswith("_bucket") and "le" not in dict(series[1]):
        labels.append(["le", ["0.1", "1", "10", "+Inf"]])
    is_counter = name.endswith(("_total", "_count", "_sum", "_bucket")) and not is_zero
    return {"name": name, "kind": "counter" if is_counter else "constant", "labels": labels, "scale": 10 if is_counter else int(not is_zero)}


def count_series(families: list[Json]) -> int:
    return sum(len(metric["labels"][-1][1]) for metric in families)


def derive_profile(args: argparse.Namespace, files: list[Path]) -> tuple[list[Json], list[Json]]:
    """Returns the metrics of all instances, and those of the faulty ones. Each selector of a series that no rule records gets a metric.

    If an alerting rule is active on this data, the metric of its first selector becomes zero. If it is still active, only the faulty
    instances export that metric. Otherwise a third of all alerts would be active for every instance.
    """
    with flotilla(args, 1) as (_, (url,)):
        load(url, files)
        rules = all_rules(url)
        recorded = {rule["name"] for rule in rules} | {"", "ALERTS"}
        trees = (get(url, "parse_query", query=rule["query"]) for rule in rules)
        read = [[series_of(selector) for selector in selectors(tree) if selector["name"] not in recorded] for tree in trees]
        everything = sorted({series for of_rule in read for series in of_rule})
        alerting = [(rule["query"], of_rule[0]) for rule, of_rule in zip(rules, read, strict=True) if of_rule and rule["type"] == "alerting"]

        def causes_of_alerts(zeros: set[Series], at: int) -> set[Series]:
            write(args, url, [family(series, series in zeros) for series in everything], 1, range(at - 300, at, SCRAPE_INTERVAL_S))
            return {first for query, first in alerting if get(url, "query", query=query, time=at)["result"]}

        zeros = causes_of_alerts(set(), int(time.time()) - 7200)
        faults = causes_of_alerts(zeros, int(time.time()))
    common, faulty = ([family(series, series in zeros) for series in everything if (series in faults) == flag] for flag in (False, True))
    return common, faulty


def load(url: str, files: list[Path]) -> None:
    for number, file in enumerate(files):
        send(f"{url}/config/v1/rules/{number}", "PUT", file.read_text())


def all_rules(url: str) -> list[Json]:
    return [rule for group in get(url, "rules", exclude_alerts="true")["groups"] for rule in group["rules"]]


def measure_cpu(args: argparse.Namespace) -> Json:
    files = sorted(path for path in args.rules.glob("*/*") if path.suffix in (".yml", ".yaml"))[: args.files]
    if not files:
        raise BenchmarkError(f"no rule files in the folders of {args.rules}")
    common, faulty = derive_profile(args, files)
    instances = max(1, round(args.series / (count_series(common) + FAULTY_SHARE * count_series(faulty))))
    profile = [(families, count) for families, count in ((common, instances), (faulty, math.ceil(FAULTY_SHARE * instances))) if families]
    theirs = f"http://127.0.0.1:{args.port + 2}"
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as config, contextlib.ExitStack() as stack:
        node, (ours,) = stack.enter_context(flotilla(args, 1))
        flags = [f"--config.file={config.name}", "--storage.tsdb.path={dir}", f"--web.listen-address=127.0.0.1:{args.port + 2}"]
        flags += ["--web.enable-remote-write-receiver", "--web.enable-lifecycle"]
        peer = stack.enter_context(running("prometheus", {"start": [[args.prometheus, *flags]], "ready": f"{theirs}/-/ready"}))
        servers = {"flotilla": (node, ours), "prometheus": (peer, theirs)}

        now = int(time.time())
        for url in (ours, theirs):
            for families, count in profile:
                write(args, url, families, count, range(now - args.history, now + 300, SCRAPE_INTERVAL_S))

        load(ours, files)
        json.dump({"global": {"evaluation_interval": f"{args.interval}s"}, "rule_files": [str(file.resolve()) for file in files]}, config)
        config.flush()
        send(f"{theirs}/-/reload", "POST", "")
        time.sleep(args.interval + 2)

        def totals(server: Server, url: str) -> Json:
            counters = ("evaluations", "evaluation_failures", "group_iterations_missed")
            return {name: metric([url], f"prometheus_rule_{name}_total") for name in counters} | {"cpu_s": server.cpu_seconds()}

        before = {name: totals(*server) for name, server in servers.items()}
        time.sleep(args.slots * args.interval)
        after = {name: totals(*server) for name, server in servers.items()}
        result: Json = {"files": len(files), "rules": len(all_rules(ours)), "series": sum(n * count_series(of) for of, n in profile)}
        for name, (_, url) in servers.items():
            result[name] = {field: round(value - before[name][field], 2) for field, value in after[name].items()}
            result[name]["alerts"] = len(get(url, "alerts")["alerts"])
        own, reference = (result[name]["cpu_s"] / max(1, result[name]["evaluations"]) for name in servers)
        return result | {"cpu_ratio": round(own / reference, 3) if reference else None, "ok": own > 0}


def measure_groups(args: argparse.Namespace) -> Json:
    def group(number: int) -> Json:
        rules = [{"record": "first", "expr": f'sum(rate(input_total{{part="{number % 100}"}}[5m]))'}]
        rules += [{"record": f"derived_{n}", "expr": f'first{{group="{number}"}} * {n}'} for n in range(RULES_PER_GROUP - 3)]
        rules += [{"alert": f"Never{n}", "expr": f'derived_{n}{{group="{number}"}} < 0'} for n in range(2)]
        return {"name": str(number), "labels": {"group": str(number)}, "rules": rules}

    with flotilla(args, 3) as (cluster, urls):
        families, now = [{"name": "input_total", "kind": "counter", "labels": [["part", list(map(str, range(100)))]]}], int(time.time())
        write(args, urls[0], families, 100, range(now - 300, now + 300, SCRAPE_INTERVAL_S))
        for first in range(0, args.groups, 100):
            groups = [group(number) for number in range(first, min(first + 100, args.groups))]
            send(f"{urls[0]}/config/v1/rules/{first}", "PUT", json.dumps({"groups": groups}))
        wait_for(lambda: metric(urls, "prometheus_rule_group_rules") == args.groups * RULES_PER_GROUP, 30)
        time.sleep(2)
        window, cpu_before = args.slots * args.interval, cluster.cpu_seconds()
        end = time.time() + window
        time.sleep(window)
        cpu = cluster.cpu_seconds() - cpu_before
        names = ["first", *(f"derived_{n}" for n in range(RULES_PER_GROUP - 3))]

        def complete_series() -> int:
            counts = (get(urls[0], "query", query=f"count(count_over_time({name}[{window}s]) == {args.slots})", time=end) for name in names)
            return sum(int(series["value"][1]) for count in counts for series in count["result"])

        wait_for(lambda: complete_series() == args.groups * len(names), 30)
        complete, lag = complete_series(), round(time.time() - end, 1)
        missed, failures = (metric(urls, f"prometheus_rule_{name}_total") for name in ("group_iterations_missed", "evaluation_failures"))
        result = {"groups": args.groups, "complete_series": complete, "expected_series": args.groups * len(names), "missed_slots": missed}
        result |= {"failures": failures, "lag_s": lag, "cores": round(cpu / window, 3)}
        return result | {"ok": complete == result["expected_series"] and not missed}


def measure_alerts(args: argparse.Namespace) -> Json:
    arrivals: dict[str, float] = {}

    class Webhook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            for alert in json.loads(self.rfile.read(int(self.headers["content-length"])))["alerts"]:
                arrivals.setdefault(alert["fingerprint"], time.time())
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    ThreadingHTTPServer.request_queue_size = 128
    with ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as sink, flotilla(args, 3) as (_, urls):
        threading.Thread(target=sink.serve_forever, daemon=True).start()
        route = {"receiver": "sink", "group_by": ["instance"], "group_wait": f"{GROUP_WAIT_S}s"}
        receiver = {"name": "sink", "webhook_configs": [{"url": f"http://127.0.0.1:{sink.server_port}/"}]}
        definition = {"alertmanager_config": json.dumps({"route": route, "receivers": [receiver]})}
        send(f"{urls[0]}/workspaces/default/mimir/api/v1/alerts", "POST", json.dumps(definition))
        instances, now = max(1, args.alerts // 10), int(time.time())
        write(args, urls[0], [{"name": "broken", "kind": "constant", "labels": [["part", list("0123456789")]]}], instances, range(now - 1, now))
        rule = {"alert": "Broken", "expr": "broken", "annotations": {"summary": "Part {{ $labels.part }} of {{ $labels.instance }} is broken."}}
        send(f"{urls[0]}/config/v1/rules/alerts", "PUT", json.dumps({"groups": [{"name": "g", "interval": "5s", "rules": [rule]}]}))
        is_complete = wait_for(lambda: len(arrivals) == instances * 10, 120)
        sink.shutdown()
        if not arrivals:
            raise BenchmarkError("no alert was delivered")
        fired = min(datetime.fromisoformat(alert["activeAt"]) for alert in get(urls[0], "alerts")["alerts"])
        last_s = round(max(arrivals.values()) - fired.timestamp(), 2)
        return {"alerts": instances * 10, "delivered": len(arrivals), "group_wait_s": GROUP_WAIT_S, "last_after_s": last_s, "ok": is_complete}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flotilla", default="flotilla", help="path of the binary")
    parser.add_argument("--tsload", default="tsload", help="path of the load generator")
    parser.add_argument("--port", type=int, default=19780, help="first of six free ports")
    parser.set_defaults(interval=60)
    commands = parser.add_subparsers(required=True)
    cpu, groups, alerts = (commands.add_parser(name) for name in ("cpu", "groups", "alerts"))
    cpu.add_argument("--prometheus", default="prometheus", help="path of Prometheus")
    cpu.add_argument("--rules", type=Path, required=True, help="folder whose subfolders hold the rule files")
    cpu.add_argument("--files", type=int, help="use only so many files")
    cpu.add_argument("--series", type=int, default=100_000)
    cpu.add_argument("--history", type=int, default=1800, help="seconds of data before the run")
    groups.add_argument("--groups", type=int, default=1000)
    alerts.add_argument("--alerts", type=int, default=10_000, help="in notification groups of ten")
    for command, interval in ((cpu, 30), (groups, 60)):
        command.add_argument("--interval", type=int, default=interval, help="evaluation interval in seconds")
        command.add_argument("--slots", type=int, default=2, help="intervals that are measured")
    for command, measure in ((cpu, measure_cpu), (groups, measure_groups), (alerts, measure_alerts)):
        command.set_defaults(measure=measure)
    args = parser.parse_args()
    result = args.measure(args)
    print(json.dumps(result))
    return 0 if result["ok"] else 1


if __name__ == "__main__":
    run_main(main)
