"""Commands, requests and local clusters for the deployment tests. Everything listens on loopback addresses only."""

import contextlib
import json
import os
import shlex
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))
from launcher import Process, free_address, serve_command

ROOT = Path(__file__).resolve().parents[2]
BINARY = os.environ["FLOTILLA_BINARY"]
# The conda prefix. Terraform's providers are in its folder `plugins`.
TOOLS = Path(os.environ["FLOTILLA_DEPLOY_TOOLS"])
# The exit status of a script on a machine that it does not support.
UNSUPPORTED = 3


def wait_for(what, condition, timeout=120):
    """Returns the first true result of `condition`. Connection and HTTP errors count as false."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            if last := condition():
                return last
        except OSError as error:
            last = error
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting for {what}; last result: {last!r}")
        time.sleep(0.25)


def run(*command, check=True, timeout=300, **options):
    """Runs a command and captures its output as text. With `check`, a failure raises an error that shows the output."""
    command = [str(word) for word in command]
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False, **options)
    if check and done.returncode != 0:
        raise AssertionError(f"{shlex.join(command)} exited with {done.returncode}\n{done.stdout}\n{done.stderr}")
    return done


def prepare_tools(script):
    """Runs a script that installs programs, and returns their folder. Skips the test if the script does not support this machine."""
    prepared = run(ROOT / "scripts" / script, check=False, timeout=1200)
    if prepared.returncode == UNSUPPORTED:
        raise unittest.SkipTest(prepared.stderr.strip())
    if prepared.returncode != 0:
        raise AssertionError(prepared.stderr)
    return Path(prepared.stdout.strip())


def request(url, data=None, method=None, headers=None, context=None):
    """Sends one request without a proxy, and returns the status and the body as text."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    body = data.encode() if isinstance(data, str) else data
    try:
        with opener.open(urllib.request.Request(url, body, headers or {}, method=method), timeout=30) as response:
            return response.status, response.read().decode(errors="replace")
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def query(url, expression, workspace="default", **options):
    """Returns the result of an instant query. Raises OSError, which `wait_for` tolerates, unless the status is 200."""
    status, body = request(f"{url}/workspaces/{workspace}/api/v1/query?{urllib.parse.urlencode({'query': expression})}", **options)
    if status != 200:
        raise OSError(f"{expression}: {status} {body}")
    return json.loads(body)["data"]["result"]


class Cluster(contextlib.AbstractContextManager):
    """Nodes n1, n2, ... without access control, each with the `serve` flags in `flags`. Entering waits until all are ready."""

    def __init__(self, nodes=1, flags=()):
        self._temporary = tempfile.TemporaryDirectory(prefix="flotilla-deploy-")
        self.folder = Path(self._temporary.name)
        self.flags = list(flags)
        self.urls = [f"http://{free_address()}" for _ in range(nodes)]
        self.rpc_addresses = [free_address() for _ in range(nodes)]
        self.processes = {}

    def __enter__(self):
        try:
            for index in range(len(self.urls)):
                self.start(index)
            for url in self.urls:
                wait_for(f"{url} to be ready", lambda url=url: request(f"{url}/-/ready")[0] == 200)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.stop()
        self._temporary.cleanup()

    def start(self, index, flags=()):
        """Starts the node with this zero-based index, on the data that it had before."""
        name = f"n{index + 1}"
        web, rpc = self.urls[index].removeprefix("http://"), self.rpc_addresses[index]
        command = [*serve_command(BINARY, self.folder / name, web, rpc, self.rpc_addresses), f"--node-name={name}"]
        environment = {"PATH": os.environ["PATH"]}
        self.processes[index] = Process([*command, *self.flags, *flags], self.folder / f"{name}.log", env=environment)

    def kill(self, index):
        self.processes[index].stop()

    def ctl(self, *arguments, index=0, **options):
        return run(BINARY, "ctl", "--url", self.urls[index], *arguments, **options)
