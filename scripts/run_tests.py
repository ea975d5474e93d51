#!/usr/bin/env python3
"""Builds and runs the tests of the workspace. The last line is `tests: N passed, M failed, K skipped`.

A test that needs something is marked `#[ignore = "needs ..."]`. It runs if that is available and counts as skipped otherwise.
A test that is ignored for another reason is the subprocess of another test, and is not counted.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import TextIO

ROOT = Path(__file__).resolve().parent.parent
CARGO_TEST = ["cargo", "test", "--release", "--locked", "--workspace"]
CONFORMANCE = "needs FLOTILLA_CONFORMANCE"
# The exit status of scripts/seaweedfs on a machine without a conda client.
NO_CONDA_CLIENT = 3
# Packages whose integration tests start processes and take most of the time.
SLOW_PACKAGES = {"node", "jepsen", "sim"}


@dataclass
class Program:
    """A compiled test program."""

    path: str
    package: Path
    is_integration: bool

    def __str__(self) -> str:
        return f"{self.package.name} ({'integration' if self.is_integration else 'unit'})"

    def output(self, *arguments: str) -> str:
        return subprocess.run([self.path, *arguments], cwd=self.package, check=True, capture_output=True, text=True).stdout

    def tests(self) -> dict[str, str | None]:
        """Returns each test with the reason for which it is ignored, if it is."""

        def listed(*flags: str) -> list[str]:
            return re.findall(r"^(.+): test$", self.output("--list", *flags), re.MULTILINE)

        # The harness prints a reason only when it skips the test.
        ignored = listed("--ignored")
        skipping = self.output("--exact", *ignored) if ignored else ""
        reasons = dict(re.findall(r"^test (\S+) .*\.\.\. ignored, (.+)$", skipping, re.MULTILINE))
        if unexplained := set(ignored) - set(reasons):
            sys.exit(f"{self}: ignored without a reason: {sorted(unexplained)}")
        return {name: reasons.get(name) for name in listed()}


@dataclass
class Results:
    """Counts tests, and copies their output to the terminal and a log."""

    log: TextIO
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)

    def run(self, title: str, command: list[str], directory: Path) -> None:
        self.write(f"== {title}\n")
        failed_before = len(self.failed)
        pipes = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        with pipes as process:
            for line in (raw.decode(errors="replace") for raw in process.stdout or []):
                self.write(line)
                if summary := re.match(r"test result: \w+\. (\d+) passed;", line):
                    self.passed += int(summary[1])
                elif failure := re.match(r"test (.+) \.\.\. FAILED", line):
                    self.failed.append(f"{title}: {failure[1]}")
        if process.returncode != 0 and len(self.failed) == failed_before:
            self.failed.append(f"{title}: exit status {process.returncode}")

    def write(self, text: str) -> None:
        self.log.write(text)
        print(text, end="", flush=True)


def set_up_clients() -> bool:
    python = subprocess.run([ROOT / "scripts/clients"], stdout=subprocess.PIPE, text=True, check=False)
    if python.returncode != 0:
        sys.exit("the clients for tests could not be set up")
    os.environ |= {"FLOTILLA_CLIENTS": python.stdout.strip(), "AWS_EC2_METADATA_DISABLED": "true"}
    return True


def set_up_seaweedfs() -> bool:
    weed = subprocess.run([ROOT / "scripts/seaweedfs"], stdout=subprocess.PIPE, text=True, check=False)
    if weed.returncode not in (0, NO_CONDA_CLIENT):
        sys.exit("SeaweedFS could not be set up")
    os.environ["SEAWEEDFS_PROGRAM"] = weed.stdout.strip()
    return weed.returncode == 0


REQUIREMENTS: dict[str, Callable[[], bool]] = {
    # Some of these tests also run a real client over the data.
    CONFORMANCE: lambda: bool(os.environ.get("FLOTILLA_CONFORMANCE")) and set_up_clients(),
    "needs FLOTILLA_CLIENTS": set_up_clients,
    "needs SeaweedFS": set_up_seaweedfs,
    "needs Azurite": lambda: bool(os.environ.get("AZURITE_PROGRAM")),
    "needs loop devices": lambda: subprocess.run([ROOT / "scripts/probe-loop-devices"], capture_output=True, check=False).returncode == 0,
}


@cache
def is_available(reason: str) -> bool:
    if reason not in REQUIREMENTS:
        sys.exit(f"a test is ignored with {reason!r}; the known requirements are {sorted(REQUIREMENTS)}")
    return REQUIREMENTS[reason]()


def build() -> list[Program]:
    built = subprocess.run([*CARGO_TEST, "--no-run", "--message-format=json-render-diagnostics"], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if built.returncode != 0:
        sys.exit("the tests could not be built")
    artifacts = [message for message in map(json.loads, built.stdout.splitlines()) if message.get("executable")]
    programs = [
        Program(artifact["executable"], Path(artifact["manifest_path"]).parent, artifact["target"]["kind"] == ["test"])
        for artifact in artifacts
        if artifact["profile"]["test"]
    ]
    return sorted(programs, key=lambda program: (program.is_integration, program.package))


def run_program(program: Program, selection: str, results: Results) -> None:
    if selection == "fast" and program.is_integration and program.package.name in SLOW_PACKAGES:
        return
    runnable = []
    for name, reason in program.tests().items():
        if (selection == "conformance" and reason != CONFORMANCE) or (reason and not reason.startswith("needs ")):
            continue
        if reason is None or is_available(reason):
            runnable.append(name)
        else:
            results.skipped.append(f"{program}: {name} ({reason})")
    if runnable:
        # The tests of `node` mostly wait for clusters. Those of `jepsen` measure recovery times, so they keep one core each.
        is_waiting = program.is_integration and program.package.name == "node"
        threads = [f"--test-threads={2 * len(os.sched_getaffinity(0))}"] if is_waiting else []
        results.run(str(program), [program.path, *threads, "--include-ignored", "--exact", *runnable], program.package)


def browser_tests(report: Path) -> dict[str, list[str]]:
    """Returns the title of each test in a JSON report of Playwright with the statuses of its runs."""
    suites = json.loads(report.read_text(encoding="utf-8"))["suites"] if report.exists() else []
    specs = [spec for suite in suites for spec in suite["specs"]]
    return {spec["title"]: [run["status"] for test in spec["tests"] for run in test["results"]] for spec in specs}


def run_browser_tests(target: Path, results: Results) -> None:
    if os.environ.get("UI_ASSETS") and not shutil.which("chromium"):
        subprocess.run([ROOT / "scripts/packages", "chromium"], check=False)
    if not (os.environ.get("UI_ASSETS") and shutil.which("chromium") and is_available("needs FLOTILLA_CLIENTS")):
        sources = "".join(path.read_text(encoding="utf-8") for path in sorted((ROOT / "ui/tests").glob("*.spec.ts")))
        results.skipped += [f"ui: {title} (needs Node.js and Chromium)" for title in re.findall(r'^test\("(.+?)",', sources, re.MULTILINE)]
        return
    report = target.resolve() / "test-ui.json"
    report.unlink(missing_ok=True)
    settings = ["env", f"UI_BINARY={target.resolve() / 'release/flotilla'}", f"PLAYWRIGHT_JSON_OUTPUT_FILE={report}"]
    results.run("ui", [*settings, str(ROOT / "scripts/npm-ui"), "test", "--", "--reporter=list,json"], ROOT)
    tests = browser_tests(report)
    results.passed += sum(statuses == ["passed"] for statuses in tests.values())
    if failed := [f"ui: {title}" for title, statuses in tests.items() if statuses != ["passed"]]:
        results.failed = [name for name in results.failed if not name.startswith("ui: exit status")] + failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    explanation = "fast: without the tests that start clusters; conformance: only the tests that read FLOTILLA_CONFORMANCE"
    parser.add_argument("selection", nargs="?", default="all", choices=["all", "fast", "conformance"], help=explanation)
    selection = parser.parse_args().selection
    target = Path(os.environ.setdefault("CARGO_TARGET_DIR", str(Path.home() / ".cache/flotilla/target")))
    programs = build()
    with open(target / f"test-{selection}.log", "w", encoding="utf-8") as log:
        results = Results(log)
        for program in programs:
            run_program(program, selection, results)
        if selection == "all":
            run_browser_tests(target, results)
            results.run("documentation examples", [*CARGO_TEST, "--doc", "--no-fail-fast"], ROOT)
        if not results.passed:
            results.failed.append("no test passed")
        results.write("".join(f"skipped: {name}\n" for name in results.skipped) + "".join(f"FAILED: {name}\n" for name in results.failed))
        if results.failed:
            print(f"the whole output is in {log.name}")
        results.write(f"tests: {results.passed} passed, {len(results.failed)} failed, {len(results.skipped)} skipped\n")
    sys.exit(1 if results.failed else 0)


if __name__ == "__main__":
    main()
