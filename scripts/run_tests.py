#!/usr/bin/env python3
"""Builds and runs the tests of the workspace. The last line is `tests: N passed, M failed, K skipped`.

A test that needs something is marked `#[ignore = "needs A, B"]`. It runs if all of that is available and counts as skipped otherwise.
A test that is ignored for another reason is the subprocess of another test, and is not counted.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import TextIO

from requirements import CONFORMANCE, Requirements

ROOT = Path(__file__).resolve().parent.parent
CARGO_TEST = ["cargo", "test", "--release", "--locked", "--workspace"]
# The tests of these codecs are integration tests, which scripts/rustc-test-flags does not cover.
CARGO_TEST_OVERFLOW = ["cargo", "test", "--profile", "overflow-checks", "--locked", "--package", "exchange", "--test", "it"]
# Packages whose integration tests start processes and take most of the time.
SLOW_PACKAGES = {"node", "jepsen", "sim"}


@dataclass
class Program:
    """A compiled test program."""

    path: str
    package: Path
    is_integration: bool
    has_overflow_checks: bool

    def __str__(self) -> str:
        kind = "integration" if self.is_integration else "unit"
        return f"{self.package.name} ({kind}{', overflow checks' if self.has_overflow_checks else ''})"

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
    requirements: Requirements
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    # The names of tests, by the requirement that they lack.
    skipped: dict[str, list[str]] = field(default_factory=dict)

    def can_run(self, tests: list[str], needs: list[str]) -> bool:
        """Returns whether the requirements are met, and counts the tests as skipped if not."""
        if missing := self.requirements.first_missing(needs):
            self.skipped.setdefault(missing, []).extend(tests)
        return not missing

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

    def summarize(self, may_skip: bool) -> None:
        if not self.passed:
            self.failed.append("no test passed")
        for name, versions in self.requirements.versions.items():
            if versions:
                self.write(f"versions of {name}: {', '.join(versions)}\n")
        skipped = 0
        for name, tests in self.skipped.items():
            is_failure = not may_skip and name != CONFORMANCE
            if is_failure:
                self.failed += [f"{test} (needs {name})" for test in tests]
            else:
                skipped += len(tests)
                self.log.writelines(f"skipped: {test} (needs {name})\n" for test in tests)
            count = "1 test that needs" if len(tests) == 1 else f"{len(tests)} tests that need"
            self.write(f"{'cannot run' if is_failure else 'skipped'} {count} {name}: {self.requirements.advice[name]}\n")
        self.write("".join(f"FAILED: {name}\n" for name in self.failed))
        if self.failed or skipped:
            print(f"the whole output is in {self.log.name}")
        self.write(f"tests: {self.passed} passed, {len(self.failed)} failed, {skipped} skipped\n")


def build(command: list[str]) -> list[Program]:
    built = subprocess.run([*command, "--no-run", "--message-format=json-render-diagnostics"], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if built.returncode != 0:
        sys.exit("the tests could not be built")
    artifacts = [message for message in map(json.loads, built.stdout.splitlines()) if message.get("executable")]
    programs = [
        Program(
            artifact["executable"],
            Path(artifact["manifest_path"]).parent,
            artifact["target"]["kind"] == ["test"],
            artifact["profile"]["overflow_checks"],
        )
        for artifact in artifacts
        if artifact["profile"]["test"]
    ]
    return sorted(programs, key=lambda program: (program.is_integration, program.package))


def run_program(program: Program, selection: str, results: Results) -> None:
    if selection == "fast" and program.is_integration and program.package.name in SLOW_PACKAGES:
        return
    plain: list[str] = []
    with_data: list[str] = []
    for name, reason in program.tests().items():
        if reason and not reason.startswith("needs "):
            continue
        needs = reason.removeprefix("needs ").split(", ") if reason else []
        if (selection != "conformance" or CONFORMANCE in needs) and results.can_run([f"{program}: {name}"], needs):
            (with_data if CONFORMANCE in needs else plain).append(name)
    # The tests of `node` mostly wait for clusters. Those of `jepsen` measure recovery times, so they keep one core each.
    is_waiting = program.is_integration and program.package.name == "node"
    threads = [f"--test-threads={2 * len(os.sched_getaffinity(0))}"] if is_waiting else []
    command = [program.path, *threads, "--include-ignored", "--exact"]
    if plain:
        results.run(str(program), [*command, *plain], program.package)
    if with_data:
        data = f"{CONFORMANCE}={results.requirements.conformance}"
        results.run(f"{program}, conformance", ["env", data, *command, *with_data], program.package)


def browser_tests(report: Path) -> dict[str, list[str]]:
    """Returns the title of each test in a JSON report of Playwright with the statuses of its runs."""
    suites = json.loads(report.read_text(encoding="utf-8"))["suites"] if report.exists() else []
    specs = [spec for suite in suites for spec in suite["specs"]]
    return {spec["title"]: [run["status"] for test in spec["tests"] for run in test["results"]] for spec in specs}


def run_browser_tests(target: Path, results: Results) -> None:
    sources = "".join(path.read_text(encoding="utf-8") for path in sorted((ROOT / "ui/tests").glob("*.spec.ts")))
    titles = [f"ui: {title}" for title in re.findall(r'^test\("(.+?)",', sources, re.MULTILINE)]
    if not results.can_run(titles, ["Chromium", "FLOTILLA_CLIENTS"]):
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
    parser.add_argument("--no-skips", action="store_true", help="count a test that lacks anything but the conformance data as failed")
    arguments = parser.parse_args()
    selection = arguments.selection
    target = Path(os.environ.setdefault("CARGO_TARGET_DIR", str(Path.home() / ".cache/flotilla/target")))
    programs = build(CARGO_TEST) + (build(CARGO_TEST_OVERFLOW) if selection == "all" else [])
    with open(target / f"test-{selection}.log", "w", encoding="utf-8") as log:
        results = Results(log, Requirements())
        for program in programs:
            run_program(program, selection, results)
        if selection == "all":
            run_browser_tests(target, results)
            results.run("documentation examples", [*CARGO_TEST, "--doc", "--no-fail-fast"], ROOT)
        results.summarize(may_skip=not arguments.no_skips)
    sys.exit(1 if results.failed else 0)


if __name__ == "__main__":
    main()
