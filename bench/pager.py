#!/usr/bin/env python3
"""Compares when Flotilla and Prometheus page, if both have the same restarts and stalls. A run takes about 13 minutes.

Both scrape the same targets and evaluate the same rules every 15 s, and send their alerts to one Alertmanager. The table has the seconds
from each fault to its page. The exit code is 1 if Flotilla loses a page of Prometheus, is later than the guarantee allows, pages falsely,
or skips a rule. Alertmanager is Debian's, and runs in a user namespace that provides its templates.
"""

import argparse
import json
import signal
import tempfile
import threading
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from launcher import OPENER, Json, Server, flotilla_spec, free_address, run_main, running, serve_command

GRACE_S = 30
SILENCE_S = 90
INTERVAL_S = 15
SERVERS = ("flotilla", "prometheus")
RULES = [
    {"alert": "MaxOverTime", "expr": 'max_over_time(fault{instance="a"}[5m]) > 0'},
    {"alert": "Inhibited", "expr": 'fault{instance="a"} > 0'},
    {"alert": "AvgOverTime", "expr": 'avg_over_time(up{instance="b"}[10m]) < 1'},
    {"alert": "BesideRarePush", "expr": 'up{instance="b"} == 0 or pushed == 0', "for": "1m"},
    {"alert": "InCrashLoop", "expr": 'fault{job="pods"} > 0'},
    {"alert": "EndedInWait", "expr": 'max(brief{job="pods"}) > 0'},
    {"alert": "Hangs", "expr": 'up{instance="c"} == 0'},
]
ALERTMANAGER = {
    "route": {"receiver": "hook", "group_by": ["alertname", "server"], "group_wait": "5s", "group_interval": "5s"},
    "inhibit_rules": [{"source_matchers": ["alertname=MaxOverTime"], "target_matchers": ["alertname=Inhibited"], "equal": ["server"]}],
}
WITH_TEMPLATES = 'mount -t tmpfs none /usr/share && mkdir -p "$0" && touch "$0/default.tmpl" "$0/email.tmpl" && exec "$@"'


@dataclass
class World:
    """The state of the targets, and the pages that were received."""

    # The targets that are "faulty", "brief", "down" or "hanging".
    states: dict[str, str] = field(default_factory=dict)
    # When each server first paged for each alert, and when each fault began.
    pages: dict[tuple[str, str], float] = field(default_factory=dict)
    faults: dict[str, float] = field(default_factory=dict)
    began: float = field(default_factory=time.time)

    def exposition(self, target: str) -> str:
        if target == "push":
            # Three pushes, five minutes apart. The fourth is due in the first restart, and never comes.
            number = min(2, int((time.time() - self.began) // 30))
            return f"pushed 1 {int((self.began - 790 + 300 * number) * 1000)}\n"
        return "".join(f"{name} {int(self.states.get(target) == state)}\n" for name, state in (("fault", "faulty"), ("brief", "brief")))

    def begin(self, states: dict[str, str], *alerts: str) -> None:
        self.states = states
        self.faults |= dict.fromkeys(alerts, time.time())


def serve(world: World) -> str:
    """Starts the targets and the webhook, and returns their address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            state = world.states.get(self.path[1:])
            if state == "hanging":
                time.sleep(INTERVAL_S)
                return
            self.send_response(503 if state == "down" else 200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(world.exposition(self.path[1:]).encode())

        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if body["status"] == "firing" and not body["groupLabels"]["alertname"].startswith("Flotilla"):
                world.pages.setdefault((body["groupLabels"]["server"], body["groupLabels"]["alertname"]), time.time())
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


def write(path: Path, content: object) -> str:
    path.write_text(json.dumps(content), encoding="utf-8")
    return str(path)


def targets(address: str, job: str, names: list[str]) -> list[Json]:
    return [{"targets": [address], "labels": {"job": job, "instance": name, "__metrics_path__": f"/{name}"}} for name in names]


class Comparison:
    """The two servers, which fail together."""

    def __init__(self, args: argparse.Namespace, folder: Path, stack: ExitStack) -> None:
        self.world = World()
        self.address = serve(self.world)
        self.pods = folder / "pods.json"
        self.set_pods("old", "kept")
        alertmanager = free_address()
        receivers = [{"name": "hook", "webhook_configs": [{"url": f"http://{self.address}/"}]}]
        flags = [f"--config.file={write(folder / 'am.yml', ALERTMANAGER | {'receivers': receivers})}", "--storage.path={dir}"]
        command = [args.alertmanager, *flags, f"--web.listen-address={alertmanager}", "--cluster.listen-address="]
        namespace = ["unshare", "--map-root-user", "--mount", "sh", "-c", WITH_TEMPLATES, "/usr/share/prometheus/alertmanager"]
        stack.enter_context(running("alertmanager", {"start": [namespace + command], "ready": f"http://{alertmanager}/-/ready"}))
        rules = write(folder / "rules.yml", {"groups": [{"name": "compared", "rules": RULES}]})
        static = targets(self.address, "web", ["a", "b", "c"]) + targets(self.address, "backup", ["push"])
        config: Json = {
            "rule_files": [rules, *(str(path.resolve()) for path in args.rules)],
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": [alertmanager]}]}]},
            "scrape_configs": [{"job_name": "all", "static_configs": static, "file_sd_configs": [{"files": [str(self.pods)]}]}],
        }
        intervals = {"scrape_interval": f"{INTERVAL_S}s", "evaluation_interval": f"{INTERVAL_S}s"}
        files = [write(folder / f"{name}.yml", config | {"global": intervals | {"external_labels": {"server": name}}}) for name in SERVERS]
        webs, rpcs = ([free_address() for _ in range(args.nodes)] for _ in range(2))
        nodes = [serve_command(args.flotilla, f"{{dir}}/{n}", webs[n], rpcs[n], rpcs) for n in range(args.nodes)]
        flotilla = flotilla_spec([], [f"http://{web}" for web in webs]) | {"start": [[*n, f"--prometheus-config={files[0]}"] for n in nodes]}
        web = free_address()
        command = [args.prometheus, f"--config.file={files[1]}", "--storage.tsdb.path={dir}", f"--web.listen-address={web}"]
        prometheus = {"start": [command], "ready": f"http://{web}/-/ready"}
        self.servers: list[Server] = [stack.enter_context(running(*named)) for named in zip(SERVERS, (flotilla, prometheus), strict=True)]

    def set_pods(self, *names: str) -> None:
        write(self.pods, targets(self.address, "pods", list(names)))

    def stop(self) -> None:
        for server in self.servers:
            server.stop(signal.SIGKILL)

    def start(self) -> None:
        for server in reversed(self.servers):
            server.start()

    def stall(self, seconds: float) -> None:
        for signal_number, pause in ((signal.SIGSTOP, seconds), (signal.SIGCONT, 0)):
            for process in (process for server in self.servers for process in server.processes):
                process.signal_group(signal_number)
            time.sleep(pause)

    def count_rules(self, field_name: str) -> tuple[int, int]:
        """Returns how many of Flotilla's rules have a field, and how many rules there are."""
        with OPENER.open(f"{self.servers[0].spec['api']}/rules", timeout=60) as response:
            rules = [rule for group in json.load(response)["data"]["groups"] for rule in group["rules"]]
        return sum(field_name in rule for rule in rules), len(rules)


def run(comparison: Comparison) -> int:
    """Runs the faults, and returns the number of rules that were skipped or still waited after the first restart."""
    world = comparison.world
    time.sleep(100)
    comparison.stop()
    time.sleep(20)
    comparison.start()
    time.sleep(20)
    world.begin({"a": "faulty", "b": "down"}, "MaxOverTime", "AvgOverTime", "BesideRarePush")
    time.sleep(30)
    (skipped, total), (waiting, _) = comparison.count_rules("skipped"), comparison.count_rules("waiting")
    print(f"50 s after a restart, {skipped} of {total} rules are skipped and {waiting} wait")
    time.sleep(120)
    for cycle in range(3):
        comparison.stop()
        comparison.set_pods("new", "kept")
        time.sleep(30)
        comparison.start()
        if cycle == 0:
            world.begin({"new": "faulty", "kept": "brief"}, "InCrashLoop", "EndedInWait")
        time.sleep(45)
        world.begin({"new": "faulty"})
        time.sleep(15)
    time.sleep(30)
    for cycle in range(10):
        if cycle == 2:
            world.begin({"c": "hanging"}, "Hangs")
        comparison.stall(1.3)
        time.sleep(7.7)
    return skipped + waiting


def report(world: World) -> bool:
    """Prints the table, and returns whether Flotilla has met its guarantee."""
    is_met = True
    print("| Alert | Flotilla | Prometheus |\n|---|--:|--:|")
    for name in (str(rule["alert"]) for rule in RULES):
        own, plain = (world.pages.get((server, name)) for server in SERVERS)
        began = world.faults.get(name, world.faults["MaxOverTime"])
        print(f"| {name} | " + " | ".join("none" if paged is None else f"{paged - began:.0f}" for paged in (own, plain)) + " |")
        # The replaced pod is an input of this alert, which therefore waits.
        allowed = GRACE_S + (SILENCE_S if name == "EndedInWait" else 0)
        is_met &= own is None if name == "Inhibited" else own is not None and plain is not None and began <= own <= plain + allowed
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flotilla", default="flotilla")
    parser.add_argument("--prometheus", default="prometheus")
    parser.add_argument("--alertmanager", default="prometheus-alertmanager")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--rules", type=Path, nargs="*", default=[], help="further rule files, such as those of kube-prometheus")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        comparison = Comparison(args, Path(folder), stack)
        held = run(comparison)
    return int(not report(comparison.world) or held > 0)


if __name__ == "__main__":
    run_main(main)
