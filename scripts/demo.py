#!/usr/bin/env python3
"""Monitors this machine in the cluster of `make run`, until Ctrl-C.

Starts node_exporter, adds the job, the rules, the dashboard and the Alertmanager configuration in deploy/demo, and prints the notifications
that arrive at its webhook. At the end it removes what it has added, except for what was edited. The samples stay.
"""

import argparse
import contextlib
import http.server
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
EXAMPLE = ROOT / "deploy" / "demo"
FILES = ("jobs/demo.yml", "rules/demo.yml")
# The ports and the receiver that the example files name.
EXPORTER_PORT, WEBHOOK_PORT, RECEIVER = 9478, 9479, "make-demo"
ALERTMANAGER_PATH = "/workspaces/default/mimir/api/v1/alerts"
DASHBOARD = "machine"
# Has a result once the panels of rates have one.
FIRST_RATE = "irate(node_cpu_seconds_total[30s])"
TIMEOUT_S = 60
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class DemoError(Exception):
    """The demo cannot run. The message is for the user."""


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            alerts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]
            lines = [f"{alert['status'].upper()} {alert['labels']['alertname']}: {alert['annotations'].get('summary', '')}" for alert in alerts]
        except (AttributeError, KeyError, TypeError, ValueError):
            self.send_error(400, "expected a notification of Alertmanager")
            return
        print("\n".join(lines), flush=True)
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def send(url: str, method: str = "GET") -> tuple[int, str]:
    """Returns the status and the body of a response. The status is 0 if there is none."""
    try:
        with OPENER.open(urllib.request.Request(url, method=method), timeout=TIMEOUT_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def example(name: str, args: argparse.Namespace) -> str:
    text = (EXAMPLE / name).read_text()
    return text.replace(f":{EXPORTER_PORT}", f":{args.exporter_port}").replace(f":{WEBHOOK_PORT}", f":{args.webhook_port}")


def find_exporter(downloads: Path) -> str:
    if program := shutil.which("node_exporter") or shutil.which("prometheus-node-exporter"):
        return program
    name = "prometheus-node-exporter"
    if subprocess.run([ROOT / "scripts" / "unpack-debian", "--host-release", downloads, f"{name}:{name}"], check=False).returncode != 0:
        raise DemoError("cannot download node_exporter; put it on the PATH")
    return str(downloads / name)


@contextlib.contextmanager
def exporter(args: argparse.Namespace) -> Iterator[int]:
    """Runs node_exporter, and yields its process ID."""
    address = f"127.0.0.1:{args.exporter_port}"
    with tempfile.TemporaryFile("w+") as log:
        process = subprocess.Popen([find_exporter(args.downloads), f"--web.listen-address={address}"], stdout=log, stderr=log)
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while send(f"http://{address}/")[0] != 200:
                if process.poll() is not None or time.monotonic() > deadline:
                    log.seek(0)
                    raise DemoError(f"node_exporter did not start:\n{log.read()[-2000:]}")
                time.sleep(0.1)
            yield process.pid
        finally:
            process.kill()
            process.wait()


@contextlib.contextmanager
def alertmanager_configuration(args: argparse.Namespace) -> Iterator[None]:
    url = args.url + ALERTMANAGER_PATH
    status, stored = send(url)
    if status == 200 and RECEIVER not in stored:
        print("The workspace has its own Alertmanager configuration, so notifications go to its receivers.", flush=True)
        yield
        return
    if status not in (200, 404):
        raise DemoError(f"cannot read the Alertmanager configuration: {stored}")
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "alertmanager.yml")
        path.write_text(example(path.name, args))
        subprocess.run([args.flotilla, "ctl", "--url", args.url, "alertmanager", "load", path], check=True, stdout=subprocess.DEVNULL)
    loaded = send(url)
    try:
        yield
    finally:
        if send(url) == loaded:
            send(url, "DELETE")


@contextlib.contextmanager
def job_and_rules(args: argparse.Namespace) -> Iterator[None]:
    texts = {args.data / name: example(name, args) for name in FILES}
    try:
        for path, text in texts.items():
            if not path.exists():
                path.parent.mkdir(exist_ok=True)
                path.write_text(text)
        deadline = time.monotonic() + TIMEOUT_S
        while (response := send(f"{args.url}/-/reload", "POST"))[0] == 503 and time.monotonic() < deadline:
            time.sleep(1)
        if response[0] != 200:
            raise DemoError(response[1].strip())
        if "rules/demo.yml" not in send(f"{args.url}/api/v1/rules")[1]:
            raise DemoError(f"the cluster does not read {args.data}/rules; start it with `make run` and the same DATA")
        yield
    finally:
        for path, text in texts.items():
            if path.exists() and path.read_text() == text:
                path.unlink()
        send(f"{args.url}/-/reload", "POST")


@contextlib.contextmanager
def dashboard(args: argparse.Namespace) -> Iterator[None]:
    url, path = f"{args.url}/workspaces/default/dashboards/{DASHBOARD}", EXAMPLE / "dashboards" / f"{DASHBOARD}.json"
    ctl = [args.flotilla, "ctl", "--url", args.url, "--json", "dashboards"]
    if all(stored["name"] != DASHBOARD for stored in json.loads(subprocess.check_output(ctl))["dashboards"]):
        subprocess.run([*ctl, "load", path], check=True, stdout=subprocess.DEVNULL)
    try:
        yield
    finally:
        status, body = send(url)
        if status == 200 and json.loads(body)["data"]["dashboard"] == json.loads(path.read_text()):
            send(url, "DELETE")


def show_dashboard(url: str) -> None:
    """Waits until the dashboard has data, prints its link, and opens it on a desktop."""
    print("Waiting for the first two scrapes...", flush=True)
    deadline = time.monotonic() + TIMEOUT_S
    while '"value"' not in send(f"{url}/api/v1/query?query={urllib.parse.quote(FIRST_RATE)}")[1]:
        if time.monotonic() > deadline:
            raise DemoError(f"node_exporter is not being scraped; see {url}/ui/targets")
        time.sleep(0.5)
    link = f"{url}/ui/dashboards?name={DASHBOARD}"
    print(f"\nDashboard: {link}\n")
    if sys.stdout.isatty() and os.environ.keys() & {"DISPLAY", "WAYLAND_DISPLAY"} and shutil.which("xdg-open"):
        subprocess.Popen(["xdg-open", link], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)


def run(args: argparse.Namespace) -> None:
    if send(f"{args.url}/-/ready")[0] != 200 or not (args.data / "prometheus.yml").exists():
        raise DemoError(f"no cluster with its data in {args.data} is ready at {args.url}; start it with `make run` in another terminal")
    for flag, port in (("--exporter-port", args.exporter_port), ("--webhook-port", args.webhook_port)):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError as error:
            raise DemoError(f"port {port}: {error.strerror}; choose another with DEMO_FLAGS={flag}=PORT") from error
    webhook = http.server.ThreadingHTTPServer(("127.0.0.1", args.webhook_port), Webhook)
    with webhook, exporter(args) as pid, alertmanager_configuration(args), job_and_rules(args), dashboard(args):
        print(f"node_exporter runs as process {pid}. The job and the rules are {' and '.join(str(args.data / name) for name in FILES)}.")
        show_dashboard(args.url)
        print("Notifications appear below, the first within a minute. Ctrl-C ends the demo.\n", flush=True)
        webhook.serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--flotilla", required=True, help="the flotilla binary")
    add("--url", required=True, help="the URL of a node")
    add("--data", type=Path, required=True, help="the directory of the cluster's prometheus.yml")
    add("--downloads", type=Path, required=True, help="where node_exporter is unpacked if it is not on the PATH")
    add("--exporter-port", type=int, default=EXPORTER_PORT, help="default: %(default)s")
    add("--webhook-port", type=int, default=WEBHOOK_PORT, help="default: %(default)s")
    args = parser.parse_args()
    # Exiting by exception undoes the changes.
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, lambda _number, _frame: sys.exit(0))
    try:
        run(args)
    except (DemoError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"make demo: {error}")


if __name__ == "__main__":
    main()
