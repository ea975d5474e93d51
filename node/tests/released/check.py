#!/usr/bin/env python3
"""Compares a binary with what released versions stored and offered.

    check.py FLOTILLA [DIRECTORY ...]        (by default every directory beside this file)

The binary must start on the data of each release, give every recorded answer on every node, and still have every flag, default, command
and metric. It may add fields, flags and metrics. If the release made a backup, one empty node must restore it and give the answers marked
`restored`. The last line counts the differences, and the exit status is 0 if there are none.
"""

import base64
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

READY_TIMEOUT_SECONDS = 90
Json = dict[str, Any]


def get(port: int, path: str, user: str | None = None) -> tuple[int, Any]:
    """Returns the status of a response, and its JSON or text."""
    headers = {"Authorization": user if user.startswith("Bearer ") else "Basic " + base64.b64encode(user.encode()).decode()} if user else {}
    try:
        response = urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers), timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    text = response.read().decode()
    try:
        return response.status, json.loads(text)
    except ValueError:
        return response.status, text


def is_ready(port: int) -> bool:
    try:
        return get(port, "/-/ready")[0] == 200
    except OSError:
        return False


@contextmanager
def cluster(binary: str, folder: Path, ports: range, flags: list[str]) -> Iterator[None]:
    """Runs `flotilla up` in `folder`. Enters when every node is ready, and kills them on exit."""
    command = [binary, "up", "--nodes", str(len(ports)), "--data", "data", "--http-port", str(ports[0])]
    command += [flag.replace("{folder}", str(folder)) for flag in flags]
    log_path = folder / "up.log"
    with log_path.open("a") as log:
        up = subprocess.Popen(command, cwd=folder, stdout=log, stderr=subprocess.STDOUT, start_new_session=True)
    try:
        deadline = time.monotonic() + READY_TIMEOUT_SECONDS
        for port in ports:
            while not is_ready(port):
                if time.monotonic() > deadline or up.poll() is not None:
                    sys.exit(f"{log_path.read_text()[-2000:]}\nthe node on port {port} did not get ready")
                time.sleep(0.2)
        yield
    finally:
        with suppress(ProcessLookupError):
            os.killpg(up.pid, signal.SIGKILL)
        up.wait(60)


def help_of(binary: str, command: str) -> str:
    return subprocess.run([binary, *command.split(), "--help"], capture_output=True, text=True, check=False).stdout


def words(binary: str, command: str) -> set[str]:
    """Returns the flags and subcommands that the help of a command names."""
    text = help_of(binary, command)
    listed = text.partition("Commands:")[2].partition("\n\n")[0]
    return {*re.findall(r"^\s+(?:-\w, )?(--[\w.-]+)", text, re.MULTILINE), *re.findall(r"^  ([a-z][\w-]+)", listed, re.MULTILINE)}


def defaults(binary: str) -> dict[str, str]:
    """Returns the default of each flag of `serve` whose help gives one."""
    options = re.split(r"^ {2,6}(?:-\w, )?(?=--)", help_of(binary, "serve"), flags=re.MULTILINE)[1:]
    return {re.split(r"[^\w.-]", option)[0]: found[1] for option in options if (found := re.search(r"\[default: (.*)\]", option))}


def contains(new: object, old: object) -> bool:
    """Returns whether `new` equals `old`, except that its objects may have more fields."""
    if isinstance(old, dict):
        return isinstance(new, dict) and all(key in new and contains(new[key], value) for key, value in old.items())
    if isinstance(old, list):
        return isinstance(new, list) and len(old) == len(new) and all(map(contains, new, old))
    return old == new


def differing_answers(port: int, cases: list[Json]) -> Iterator[str]:
    for case in cases:
        status, body = get(port, case["path"], case["user"])
        if status != case["status"] or not contains(body, case["body"]):
            yield f"port {port} {case['path']}: {status} {json.dumps(body)[:200]}"


def differences_of_command_line(binary: str, recorded: Json) -> Iterator[str]:
    for command, old in recorded["commands"].items():
        yield from (f"`flotilla {command}` lost {word}" for word in sorted(set(old) - words(binary, command)))
    now = defaults(binary)
    for flag, old in recorded.get("defaults", {}).items():
        if now.get(flag) != old:
            yield f"the default of {flag} was {old}, and is {now.get(flag)}"


def differences_after_restore(binary: str, folder: Path, recorded: Json, cases: list[Json]) -> list[str]:
    shutil.rmtree(folder / "data")
    port = recorded["port"] + 2 * recorded["nodes"]
    with cluster(binary, folder, range(port, port + 1), recorded["flags"]):
        command = [binary, "ctl", "--url", f"http://127.0.0.1:{port}", "backup", "restore", "--wait"]
        environment = os.environ | {"FLOTILLA_USER": recorded["root"]}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
        if done.returncode:
            return [f"the backup is not restored: {done.stderr[-300:]}"]
        return [f"after a restore, {difference}" for difference in differing_answers(port, cases)]


def check(binary: str, release: Path) -> tuple[list[str], int]:
    """Returns the differences from one release, and the number of answers that were compared."""
    recorded = json.loads((release / "recorded.json").read_text(encoding="utf-8"))
    differences = list(differences_of_command_line(binary, recorded))
    ports = range(recorded["port"], recorded["port"] + 2 * recorded["nodes"], 2)
    restored = [case for case in recorded["answers"] if case.get("restored")]
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        with tarfile.open(release / "data.tar.gz") as archive:
            archive.extractall(folder)
        metrics = set()
        with cluster(binary, folder, ports, recorded["flags"]):
            for port in ports:
                differences += differing_answers(port, recorded["answers"])
                metrics.update(re.findall(r"^# TYPE (\S+)", get(port, "/metrics")[1], re.MULTILINE))
        differences += [f"metric {name} is gone" for name in recorded["metrics"] if name not in metrics]
        if restored:
            # The killed nodes release their files.
            time.sleep(1)
            differences += differences_after_restore(binary, folder, recorded, restored)
    return [f"{release.name}: {difference}" for difference in differences], len(recorded["answers"]) * len(ports) + len(restored)


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    binary = os.path.abspath(sys.argv[1])
    releases = [Path(name) for name in sys.argv[2:]] or sorted(path.parent for path in Path(__file__).parent.glob("*/recorded.json"))
    for needed in [Path(binary), *(release / "recorded.json" for release in releases)]:
        if not needed.is_file():
            sys.exit(f"there is no file {needed}")
    results = [check(binary, release) for release in releases]
    differences = [difference for found, _ in results for difference in found]
    for difference in differences[:30]:
        print(difference)
    print(f"{len(releases)} stored clusters, {sum(count for _, count in results)} answers, {len(differences)} differ")
    sys.exit(1 if differences or not releases else 0)


if __name__ == "__main__":
    main()
