"""Flotilla and Prometheus scrape generated targets, and must agree on `up` and the series, except where the manual says otherwise.

usage: scrape_mutations.py URL; CONFIG is the file that Flotilla scrapes by. PROMETHEUS names the program, which listens on PORT.
SCRAPE_SEED selects other mutations.
"""

import itertools
import json
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from common import bound, eventually
from mutations import bodies, certificates, responses
from mutations.case import Case, Outcome, respond
from mutations.deliberate import explain
from scraping import get, values

INTERVAL_SECONDS = 12


def serve(cases: list[Case]) -> list[int]:
    """Serves each case at the path of its number, and returns their ports."""

    def answer(listener: socket.socket, context: ssl.SSLContext | None) -> None:
        while True:
            with suppress(OSError), listener.accept()[0] as plain:
                plain.settimeout(INTERVAL_SECONDS)
                with context.wrap_socket(plain, server_side=True) if context else plain as stream, stream.makefile("rb") as lines:
                    if head := list(itertools.takewhile(bytes.strip, lines)):
                        stream.sendall(cases[int(head[0].split()[1][1:].split(b"?")[0])].response)

    listeners = {context: socket.create_server(("127.0.0.1", 0), backlog=1024) for context in {case.tls for case in cases}}
    for context, listener in listeners.items():
        for _ in range(2 if context else 32):
            threading.Thread(target=answer, args=(listener, context), daemon=True).start()
    return [listeners[case.tls].getsockname()[1] for case in cases]


def jobs(cases: list[Case], ports: list[int]) -> list[dict[str, Any]]:
    groups = defaultdict(list)
    for number, (case, port) in enumerate(zip(cases, ports, strict=True)):
        labels = {"case": str(number), "__metrics_path__": f"/{number}"}
        groups[json.dumps(case.job)].append({"targets": [f"127.0.0.1:{port}"], "labels": labels})
    return [json.loads(job) | {"job_name": f"j{number}", "static_configs": groups[job]} for number, job in enumerate(groups)]


def reload(url: str) -> bool:
    """Returns False while the workspace has no leader."""
    try:
        urllib.request.urlopen(f"{url}/-/reload", b"").close()
    except urllib.error.HTTPError as error:
        assert error.code == 503, error.read()
        return False
    return True


def outcomes(url: str, count: int) -> dict[int, Outcome]:
    """Waits for the second scrape of each target, which takes the path for known series."""
    deadline = time.monotonic() + 8 * INTERVAL_SECONDS
    while time.monotonic() < deadline and values(url, "count(count_over_time(up[5m]) > 1)").get("{}") != str(count):
        time.sleep(2)
    found: dict[int, Outcome] = defaultdict(Outcome)
    for text, value in values(url, '{case!="", __name__!~"scrape_.*"}').items():
        labels = json.loads(text)
        outcome = found[int(labels.pop("case"))]
        if labels["__name__"] == "up":
            outcome.is_up = value == "1"
        else:
            outcome.series[json.dumps(labels)] = value
    for target in get(url, "targets", state="active")["activeTargets"]:
        found[int(target["labels"]["case"])].error = target["lastError"] or target.get("lastWriteError", "")
    return found


def compare(cases: list[Case], flotilla: dict[int, Outcome], prometheus: dict[int, Outcome]) -> None:
    counts: Counter[str] = Counter()
    for number, case in enumerate(cases):
        ours = flotilla[number]
        theirs = prometheus[number]
        result = f"both {'up' if ours.is_up else 'down'}" if ours == theirs else explain(case, ours, theirs)
        if None in (result, ours.is_up, theirs.is_up) or (case.must_be_up and result != "both up"):
            print(f"{case.name}\n  Flotilla: {ours}\n  Prometheus: {theirs}")
            result = "unexplained"
        counts[result] += 1
    print(f"{len(cases)} cases: {dict(counts)}")
    assert not counts["unexplained"]


def main(url: str, config: Path) -> None:
    random = Random(int(os.environ.get("SCRAPE_SEED", "1")))
    # Redirects lead to the first case.
    generated = [Case("ordinary", respond(), must_be_up=True), *responses.cases(random), *bodies.cases(random)]
    cases = list({case.name: case for case in [*generated, *certificates.cases(random, config.parent)]}.values())
    scraped = jobs(cases, serve(cases))
    settings = {"scrape_interval": f"{INTERVAL_SECONDS}s"}
    config.write_text(json.dumps({"global": settings | {"scrape_native_histograms": True}, "scrape_configs": scraped}, indent=1))
    # Prometheus 3.5 has a feature flag in place of that setting.
    config.with_name("reference.yml").write_text(json.dumps({"global": settings, "scrape_configs": scraped}, indent=1))
    address = f"127.0.0.1:{os.environ['PORT']}"
    command = [os.environ["PROMETHEUS"], f"--web.listen-address={address}", "--config.file=reference.yml", "--storage.tsdb.path=reference"]
    command += ["--enable-feature=native-histograms", "--scrape.discovery-reload-interval=1s", "--log.level=error"]
    with subprocess.Popen(command, cwd=config.parent) as prometheus:
        try:
            eventually("Flotilla has the jobs", lambda: reload(url))
            compare(cases, outcomes(url, len(cases)), outcomes(f"http://{address}", len(cases)))
        finally:
            prometheus.kill()


bound(240)
main(sys.argv[1], Path(os.environ["CONFIG"]))
