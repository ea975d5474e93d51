"""The production example, with loopback addresses and a folder in place of its hosts and its bucket."""

import base64
import contextlib
import json
import os
import secrets
import shutil
import signal
import ssl
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import grpc
from harness import BINARY, ROOT, Process, free_address, request, run, wait_for

EXAMPLE = ROOT / "deploy/production"
NODES = ["n1", "n2", "n3"]


class Production(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="flotilla-production-")))
        self.web, self.rpc = ({name: free_address() for name in NODES} for _ in range(2))
        self.balancer = free_address()
        self.secret = secrets.token_hex(24)
        self.authorization = "Basic " + base64.b64encode(f"ROOT:{self.secret}".encode()).decode()
        self.certs = self.folder / "certs"
        self.nodes = {}
        run(BINARY, "ctl", "certs", "ca", "--dir", self.certs, "--cluster-name=prod")
        for name in [*NODES, "metrics"]:
            run(BINARY, "ctl", "certs", "node", name, "--dir", self.certs, f"--host={name}.example,127.0.0.1")
        (self.folder / "backups").mkdir()
        key = secrets.token_hex(32)
        for name in NODES:
            self.install(name, {"root.key": "ROOT", "root.secret": self.secret, "encryption.key": key})
            self.start(name)
        self.start_balancer()

    def install(self, name, files):
        folder = self.folder / name
        folder.mkdir()
        for source, target in {"ca.crt": "ca.crt", f"{name}.crt": "node.crt", f"{name}.key": "node.key"}.items():
            shutil.copy(self.certs / source, folder / target)
        config = (EXAMPLE / "flotilla.yml").read_text().replace("/etc/flotilla", str(folder))
        for file, text in {**files, "flotilla.yml": config}.items():
            (folder / file).write_text(text)

    def start(self, name):
        flags = {
            "config.file": self.folder / name / "flotilla.yml",
            "node-name": name,
            "zone": name,
            "data": self.folder / name / "data",
            "initial-nodes": ",".join(self.rpc.values()),
            "web.listen-address": self.web[name],
            "rpc.listen-address": self.rpc[name],
            "backup.url": f"file://{self.folder}/backups",
            "emergency.webhook-url": "http://127.0.0.1:1/",
        }
        command = [BINARY, "serve", *(f"--{flag}={value}" for flag, value in flags.items())]
        self.nodes[name] = Process(command, self.folder / f"{name}.log", env={"PATH": os.environ["PATH"]})
        self.addCleanup(self.nodes[name].stop)

    def start_balancer(self):
        (self.folder / "metrics.pem").write_text("".join((self.certs / f"metrics.{kind}").read_text() for kind in ["crt", "key"]))
        config = (EXAMPLE / "haproxy.cfg").read_text().replace(":443", self.balancer)
        config = config.replace("/etc/haproxy", str(self.folder)).replace("/etc/flotilla", str(self.certs))
        for name in NODES:
            config = config.replace(f"{name}.example:9480", self.web[name])
        (self.folder / "haproxy.cfg").write_text(config)
        self.addCleanup(Process(["haproxy", "-db", "-f", str(self.folder / "haproxy.cfg")], self.folder / "haproxy.log").stop)

    def ctl(self, address, *arguments, **options):
        trust = [f"--ca={self.certs}/ca.crt", f"--user=ROOT:{self.secret}"]
        return run(BINARY, "ctl", f"--url=https://{address}", *trust, *arguments, **options).stdout

    def send_queries(self, done):
        """Returns the response to each query, or the error of its connection."""
        context = ssl.create_default_context(cafile=self.certs / "ca.crt")
        headers = {"Authorization": self.authorization}
        outcomes = []
        while not done.wait(0.2):
            try:
                outcomes.append(request(f"https://{self.balancer}/api/v1/query?query=up", headers=headers, context=context))
            except OSError as error:
                outcomes.append((0, str(error)))
        return outcomes

    def wait_healthy(self, address):
        wait_for("a healthy cluster", lambda: self.ctl(address, "status", check=False).startswith("The cluster is healthy."))

    def test_grpc_and_unescaped_queries_work_through_the_balancer_and_at_a_node(self):
        trust = ssl.create_default_context(cafile=self.certs / "ca.crt")

        def change(command, **fields):
            url = f"https://{self.balancer}/access/{command}"
            return json.loads(request(url, json.dumps(fields), headers={"Authorization": self.authorization}, context=trust)[1])

        self.wait_healthy(self.balancer)
        change("create-user", name="sdk")
        change("attach-policy", holder={"kind": "user", "name": "sdk"}, policy="AmazonPrometheusFullAccess")
        bearer = "Bearer " + change("create-token", user="sdk")["data"]["token"]
        for address in [self.balancer, self.web["n1"]]:
            channel = self.enterContext(grpc.secure_channel(address, grpc.ssl_channel_credentials((self.certs / "ca.crt").read_bytes())))
            export = channel.unary_unary("/opentelemetry.proto.collector.metrics.v1.MetricsService/Export")
            self.assertEqual(export(b"", metadata=[("authorization", bearer)], timeout=30), b"")
            with self.assertRaises(grpc.RpcError) as refusal:
                export(b"", timeout=30)
            self.assertEqual(refusal.exception.code(), grpc.StatusCode.UNAUTHENTICATED)
            url = f'https://{address}/api/v1/query?query=absent(none{{a="b"}})>0'
            answer = run("curl", "--globoff", "--noproxy", "*", "--cacert", self.certs / "ca.crt", "-H", f"Authorization: {bearer}", url)
            self.assertEqual(json.loads(answer.stdout)["data"]["result"][0]["metric"], {"a": "b"})

    def test_the_checklist_passes_and_no_query_fails_during_a_rolling_restart(self):
        for address in [*self.web.values(), self.balancer]:
            self.wait_healthy(address)
        self.assertNotIn("NOTE", self.ctl(self.balancer, "status"))
        # The first scheduled backup may still be running.
        wait_for("a backup", lambda: self.ctl(self.balancer, "backup", "create", "--wait", check=False))
        wait_for("its verification", lambda: self.ctl(self.balancer, "backup", "verify", "--wait", check=False))

        done = Event()
        with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
            stack.callback(done.set)
            queries = pool.submit(self.send_queries, done)
            for name in NODES:
                self.ctl(self.web[name], "wait", "safe-to-stop", "--timeout=2m")
                self.assertEqual(self.nodes[name].stop(signal.SIGTERM), 0)
                self.start(name)
                self.wait_healthy(self.web[name])
        outcomes = queries.result()
        self.assertEqual([outcome for outcome in outcomes if outcome[0] != 200], [], f"of {len(outcomes)} queries")
        self.assertGreater(len(outcomes), len(NODES))
