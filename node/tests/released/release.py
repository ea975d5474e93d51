"""The stored cluster of a release, and the nodes that run on it."""

import base64
import json
import os
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 90
ROOT = "ROOT:example-only-secret"
# Answers show these values where nobody has chosen one. They are defaults, and not stored data.
UNCHOSEN = [("outOfOrderTimeWindowInSeconds", 3600), ("ha_keep_unmatched", False), ("delta", "reject")]
Json = dict[str, Any]


def releases(names: list[str]) -> list[Path]:
    """Returns the directories with these names or paths, or else all."""
    here = Path(__file__).parent
    found = [here / name if (here / name).is_dir() else Path(name) for name in names] or sorted(
        path.parent for path in here.glob("*/recorded.json")
    )
    for release in found:
        if not (release / "recorded.json").is_file():
            sys.exit(f"there is no file {release / 'recorded.json'}")
    return found


def ask(port: int, path: str, user: str | None = ROOT, body: Json | None = None) -> tuple[int, Any]:
    """Returns the status of a response, and its JSON or text. The status is 0 if nothing listens."""
    headers = {"Content-Type": "application/json"} if body else {}
    if user:
        headers["Authorization"] = user if user.startswith("Bearer ") else "Basic " + base64.b64encode(user.encode()).decode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", json.dumps(body).encode() if body else None, headers)
    try:
        response = urllib.request.urlopen(request, timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    except OSError as error:
        return 0, str(error)
    text = response.read().decode()
    try:
        return response.status, json.loads(text)
    except ValueError:
        return response.status, text


def contains(new: object, old: object) -> bool:
    """Returns whether `new` equals `old`, except that its objects may have more fields."""
    if isinstance(old, dict):
        return isinstance(new, dict) and all(
            (key, value) in UNCHOSEN or (key in new and contains(new[key], value)) for key, value in old.items()
        )
    if isinstance(old, list):
        return isinstance(new, list) and len(old) == len(new) and all(map(contains, new, old))
    return old == new


class Cluster:
    """Runs nodes on the data in `folder`, with the addresses and flags that `flotilla up` gave them. They are numbered from 1."""

    def __init__(self, recorded: Json, folder: Path) -> None:
        self.recorded = recorded
        self.folder = folder
        self.numbers = list(range(1, recorded["nodes"] + 1))
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def port(self, number: int) -> int:
        return int(self.recorded["port"]) + 2 * (number - 1)

    def data(self, number: int) -> Path:
        return self.folder / "data" / f"node-{number}"

    def log(self, number: int) -> Path:
        return self.folder / f"node-{number}.log"

    def start(self, binary: str, *numbers: int, initial: list[int] | None = None) -> None:
        """Starts nodes, and does not wait for them. `initial` replaces the recorded initial nodes."""
        initial = initial or self.numbers
        for number in numbers:
            rpc = f"127.0.0.1:{self.port(number) + 1}"
            command = [binary, "serve", f"--data={self.data(number)}", f"--node-name=node-{number}"]
            command += [f"--web.listen-address=127.0.0.1:{self.port(number)}", f"--rpc.advertise-address={rpc}"]
            command += [f"--rpc.listen-address={self.recorded.get('rpc_host', '127.0.0.1')}:{self.port(number) + 1}"]
            command += ["--initial-nodes=" + ",".join(f"127.0.0.1:{self.port(other) + 1}" for other in initial)]
            command += ["--bootstrap"] if len(initial) == 1 else []
            # Without a schedule, the backup of the release stays the newest.
            command += ["--backup.interval=0"] if any(flag.startswith("--backup.") for flag in self.recorded["flags"]) else []
            command += [flag.replace("{folder}", str(self.folder)) for flag in self.recorded["flags"]]
            with self.log(number).open("w") as log:
                self.running[number] = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=subprocess.STDOUT)

    def kill(self, *numbers: int) -> None:
        for number in numbers:
            process = self.running.pop(number)
            process.kill()
            process.wait()

    def until(self, what: str, is_so: Callable[[], object]) -> None:
        """Waits for a condition. Exits with the logs of the nodes if it does not come about."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_so():
            if time.monotonic() > deadline or any(process.poll() is not None for process in self.running.values()):
                logs = "".join(f"node-{number}:\n{self.log(number).read_text()[-2000:]}\n" for number in self.running)
                sys.exit(f"{logs}waited in vain until {what}")
            time.sleep(0.2)

    def until_ready(self, *numbers: int) -> None:
        self.until(f"nodes {numbers} are ready", lambda: all(ask(self.port(number), "/-/ready", None)[0] == 200 for number in numbers))

    def ctl(self, binary: str, number: int, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [binary, "ctl", "--url", f"http://127.0.0.1:{self.port(number)}", *arguments]
        environment = os.environ | {"FLOTILLA_USER": ROOT}
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, timeout=180, check=False)

    def differing_answers(self, number: int, cases: list[Json]) -> Iterator[str]:
        for case in cases:
            status, body = ask(self.port(number), case["path"], case["user"])
            if status != case["status"] or not contains(body, case["body"]):
                yield f"node-{number} {case['path']}: {status} {json.dumps(body)[:200]}"


@contextmanager
def unpacked(release: Path) -> Iterator[Cluster]:
    """Unpacks the data of a release. On exit, kills its nodes and removes it."""
    with tempfile.TemporaryDirectory() as temporary:
        with tarfile.open(release / "data.tar.gz") as archive:
            archive.extractall(temporary)
        cluster = Cluster(json.loads((release / "recorded.json").read_text(encoding="utf-8")), Path(temporary))
        try:
            yield cluster
        finally:
            cluster.kill(*cluster.running)
