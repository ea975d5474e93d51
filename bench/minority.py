#!/usr/bin/env python3
"""Kills two of three nodes that hold many workspaces, and prints one line of JSON about the third. A run takes over ten minutes.

Each workspace scrapes a target every minute. It fails during the outage and recovers after it. The exit code is 1 unless each workspace
gets one page during the outage and one "resolved" after it, and the node stays within its memory limit.
"""

import argparse
import base64
import json
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from backup import post
from launcher import Json, Process, flotilla_spec, free_address, prepared, read_proc, run_main, serve_command

OUTAGE_S = 180
SETTLE_S = 150
METRICS = "".join(f'requests_total{{path="/{n}"}} 1\n' for n in range(20)).encode()
SOURCE = {"eksConfiguration": {"clusterArn": "arn:aws:eks:us-east-1:000000000000:cluster/lab", "subnetIds": ["subnet-1"]}}
RULES = {"name": "g", "interval": "1m", "rules": [{"alert": "Down", "expr": "up == 0"}]}


class World(ThreadingHTTPServer):
    """The target and the webhook."""

    request_queue_size = 1024

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.is_down = False
        self.phase = "before"
        # By workspace, the status and the phase of each notification.
        self.sent: dict[str, list[str]] = defaultdict(list)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def run_phase(self, phase: str, seconds: float, *, is_down: bool) -> None:
        self.phase, self.is_down = phase, is_down
        time.sleep(seconds)


class Handler(BaseHTTPRequestHandler):
    server: World

    def do_GET(self) -> None:
        self.send_response(503 if self.server.is_down else 200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(METRICS)

    def do_POST(self) -> None:
        status = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["status"]
        self.server.sent[self.path].append(f"{status} {self.server.phase}")
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def send(web: str, path: str, body: Json) -> bytes:
    return post(f"http://{web}{path}", json.dumps(body).encode(), {"Content-Type": "application/json"})


def create_workspace(web: str, address: str, number: int) -> str:
    """Returns its ARN."""
    workspace = json.loads(send(web, "/workspaces", {"clientToken": str(number)}))
    route = {"receiver": "hook", "group_wait": "1s", "group_interval": "5s"}
    config = {"route": route, "receivers": [{"name": "hook", "webhook_configs": [{"url": f"http://{address}/{number}"}]}]}
    send(web, f"/workspaces/{workspace['workspaceId']}/mimir/api/v1/alerts", {"alertmanager_config": json.dumps(config)})
    send(web, f"/workspaces/{workspace['workspaceId']}/config/v1/rules/main", RULES)
    return str(workspace["arn"])


def create_scraper(web: str, address: str, number: int, arn: str) -> None:
    job = {"job_name": "a", "scrape_interval": "1m", "static_configs": [{"targets": [address]}]}
    blob = base64.b64encode(json.dumps({"scrape_configs": [job]}).encode()).decode()
    scraper = {"scrapeConfiguration": {"configurationBlob": blob}, "destination": {"ampConfiguration": {"workspaceArn": arn}}}
    send(web, "/scrapers", scraper | {"clientToken": str(number), "source": SOURCE})


def memory_mib(node: Process, field: str) -> int:
    return int(read_proc(node.child.pid, "status").partition(f"{field}:")[2].split()[0]) // 1024


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("flotilla", help="the binary")
    parser.add_argument("--workspaces", type=int, default=1000, help="their number (default: %(default)s)")
    parser.add_argument("--memory", type=int, default=512, help="the memory limit of each node in MiB (default: %(default)s)")
    args, world = parser.parse_args(), World()
    webs, rpcs = ([free_address() for _ in range(3)] for _ in range(2))
    limited = ["bash", "-c", f'ulimit -m {1024 * args.memory} && exec "$@"', "bash"]
    flags = ["--scrape.sources-file={dir}/sources.yml", "--egress.allow=127.0.0.1"]
    commands = [limited + serve_command(args.flotilla, f"{{dir}}/{n}", webs[n], rpcs[n], rpcs) + flags for n in range(3)]
    with prepared("flotilla", flotilla_spec([], [f"http://{web}" for web in webs]) | {"start": commands}) as server:
        (server.directory / "sources.yml").write_text("sources: [{name: lab, networks: [127.0.0.1]}]")
        server.start()
        survivor = server.processes[2]
        with ThreadPoolExecutor(8) as clients:
            # The scrapers come last, because each change of the metadata wakes all of them.
            address, numbers = f"127.0.0.1:{world.server_port}", range(args.workspaces)
            arns = list(clients.map(partial(create_workspace, webs[2], address), numbers))
            list(clients.map(partial(create_scraper, webs[2], address), numbers, arns))
        world.run_phase("before", SETTLE_S, is_down=False)
        memory = {"before": memory_mib(survivor, "VmRSS")}
        for node in server.processes[:2]:
            node.stop()
        world.run_phase("in the outage", OUTAGE_S, is_down=True)
        memory["outage"] = memory_mib(survivor, "VmRSS")
        for n in range(2):
            server.processes[n] = Process((word.replace("{dir}", str(server.directory)) for word in commands[n]), server.log)
        world.run_phase("after the return", SETTLE_S, is_down=True)
        world.run_phase("after the recovery", SETTLE_S, is_down=False)
        memory["peak"] = memory_mib(survivor, "VmHWM")
    courses = Counter(", ".join(world.sent[f"/{number}"]) for number in range(args.workspaces))
    print(json.dumps({"memory_mib": memory, "notifications": courses}))
    return int(list(courses) != ["firing in the outage, resolved after the recovery"] or memory["peak"] > args.memory)


if __name__ == "__main__":
    run_main(main)
