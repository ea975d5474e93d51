#!/usr/bin/env python3
"""Upgrades a cluster whose tenants rely on an address inside the network, and on the grant of a deleted user.

    rolling_authors.py FLOTILLA FLOTILLA_0_5_0

Loopback stands for the network: the nodes allow it until the upgrade is done, and then only the kept address remains.
"""

import json
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from release import ROOT, Cluster, ask

ALLOW = "--egress.allow=127.0.0.1"
KEPT = "/cluster/grants/addresses"
received: list[bytes] = []


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        received.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Scenario:
    def __init__(self, cluster: Cluster, binary: str) -> None:
        self.cluster = cluster
        self.binary = binary
        self.port = cluster.port(1)

    def ctl(self, *arguments: str) -> str:
        result = self.cluster.ctl(self.binary, 1, *arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def tenant(self, name: str) -> str:
        policy = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "aps:*", "Resource": "*"}}
        ask(self.port, "/access/create-user", ROOT, {"name": name})
        ask(self.port, "/access/put-inline-policy", ROOT, {"holder": {"kind": "user", "name": name}, "name": "p", "document": json.dumps(policy)})
        return "Bearer " + str(ask(self.port, "/access/create-token", ROOT, {"user": name})[1]["data"]["token"])

    def define(self, user: str, port: int) -> int:
        config = {"route": {"receiver": "r", "group_by": ["alertname"], "group_wait": "0s"}}
        config["receivers"] = [{"name": "r", "webhook_configs": [{"url": f"http://127.0.0.1:{port}/"}]}]
        return ask(self.port, "/workspaces/default/mimir/api/v1/alerts", user, {"alertmanager_config": json.dumps(config)})[0]

    def has_paged(self, name: str) -> None:
        self.cluster.until(f"{name} pages", lambda: any(name.encode() in body for body in received))

    def pages(self, name: str) -> None:
        group = {"name": name, "interval": "1s", "rules": [{"alert": name, "expr": "vector(1)"}]}
        self.cluster.until(f"{name} is stored", lambda: ask(self.port, "/workspaces/default/config/v1/rules/n", ROOT, group)[0] == 202)
        self.has_paged(name)

    def restart(self, number: int) -> None:
        self.cluster.kill(number)
        self.cluster.start(self.binary, number)
        self.cluster.until_ready(number)


def upgrade(cluster: Cluster, new: str, last: str, own: int, other: int) -> None:
    scenario = Scenario(cluster, new)
    cluster.start(last, 1, 2, 3)
    cluster.until_ready(1, 2, 3)
    tenant, gone = scenario.tenant("tenant"), scenario.tenant("gone")
    assert scenario.define(tenant, own) == 201
    reader = {"name": "reader", "interval": "1s", "source_tenants": ["system"], "rules": [{"record": "r", "expr": "vector(1)"}]}
    assert ask(scenario.port, "/workspaces/default/config/v1/rules/lapsed", gone, reader)[0] == 202
    ask(scenario.port, "/access/delete-user", ROOT, {"name": "gone"})
    assert cluster.ctl(last, 1, "backup", "create", "--wait").returncode == 0
    for number in [1, 2]:
        scenario.restart(number)
        assert scenario.define(tenant, own) == 201, "the old nodes can apply what a new one stores"
        scenario.pages(f"Mixed{number}")
    assert not any(b"FlotillaRuleAccessLost" in body for body in received)
    scenario.restart(3)
    cluster.until("the address is kept", lambda: ask(scenario.port, KEPT)[1]["data"] == {"default": [f"127.0.0.1:{own}"]})
    scenario.has_paged("FlotillaRuleAccessLost")
    assert "valid" in scenario.ctl("grants", "take-over")

    cluster.recorded["flags"].remove(ALLOW)
    for number in cluster.numbers:
        scenario.restart(number)
    scenario.pages("Upgraded")
    assert [scenario.define(tenant, port) for port in [other, own]] == [400, 201]
    scenario.pages("Edited")
    assert scenario.ctl("grants", "end-address", "--workspace=default", f"127.0.0.1:{own}").strip() == "no kept addresses"
    assert scenario.define(tenant, own) == 400
    assert "denied" in str(ask(scenario.port, "/workspaces/default/alertmanager/api/v2/receivers/test?receiver=r", tenant, {"": ""}))


def restore(cluster: Cluster, new: str, own: int) -> None:
    """The backup of the last release has no authors either."""
    cluster.kill(*cluster.numbers)
    cluster.recorded["flags"].append(ALLOW)
    cluster.start(new, 4, initial=[4])
    cluster.until_ready(4)
    restored = cluster.ctl(new, 4, "backup", "restore", "--wait")
    assert restored.returncode == 0, restored.stderr
    cluster.until("the address is kept again", lambda: ask(cluster.port(4), KEPT)[1]["data"] == {"default": [f"127.0.0.1:{own}"]})


def main() -> None:
    new, last = (str(Path(binary).resolve()) for binary in sys.argv[1:])
    servers = [ThreadingHTTPServer(("127.0.0.1", 0), Receiver) for _ in range(2)]
    for server in servers:
        threading.Thread(target=server.serve_forever, daemon=True).start()
    access_key, secret_key = ROOT.split(":")
    flags = ["--auth", f"--root-access-key={access_key}", f"--root-secret-key={secret_key}", "--storage.min-free=64MiB", ALLOW]
    with tempfile.TemporaryDirectory() as folder:
        flags += ["--root-may-write=true", "--self-metrics.alerts=false", f"--backup.url=file://{tempfile.mkdtemp(dir=folder)}"]
        cluster = Cluster({"nodes": 3, "port": 22440, "flags": flags}, Path(folder))
        try:
            upgrade(cluster, new, last, servers[0].server_port, servers[1].server_port)
            restore(cluster, new, servers[0].server_port)
        finally:
            cluster.kill(*cluster.running)
    print("no page was lost")


if __name__ == "__main__":
    main()
