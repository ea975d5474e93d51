#!/usr/bin/env python3
"""Runs the tests with cargo-nextest, and counts them. The last line is `tests: N passed, M failed, K skipped`.

The quick tier is the tests without `#[ignore]` that are in the workspace's default members and in nextest's profile `quick`. The slow
tier is all other tests, the browser tests and the documentation examples. The reason of `#[ignore]` is "slow" or "needs A, B", and a
test whose requirements cannot be set up counts as skipped. A test that is ignored for another reason is the subprocess of another test,
and is not counted.

Other arguments go to `cargo nextest run`.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import TextIO
from xml.etree import ElementTree

from requirements import CONFORMANCE, Requirements

ROOT = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.setdefault("CARGO_TARGET_DIR", str(Path.home() / ".cache/flotilla/target"))).resolve()
# `make run` selects the same features. scripts/check-features checks that for each set of packages that is built here.
BUILD = ["--locked", "--no-default-features"]
# These tests depend on no real clock, so they run beside the rest of the slow tier, in the CPU time that it leaves.
SIMULATION = "sim::it"
WHEN_IDLE = ["chrt", "--idle", "0"]


@dataclass
class Test:
    """A Rust test or a browser test."""

    program: str
    name: str
    needs: list[str]
    is_quick: bool = False

    def __str__(self) -> str:
        return f"{self.program} {self.name}"


@dataclass
class Results:
    """Counts tests, and copies the output of their runners to the terminal and a log."""

    log: TextIO
    requirements: Requirements
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    # The names of tests, by the requirement that they lack.
    skipped: dict[str, list[str]] = field(default_factory=dict)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def can_run(self, test: Test) -> bool:
        """Returns whether the test's requirements are met, and counts it as skipped if not."""
        if missing := self.requirements.first_missing(test.needs):
            self.skipped.setdefault(missing, []).append(str(test))
        return not missing

    def run(self, command: list[str]) -> tuple[int, str]:
        """Returns the exit status and the output of a command."""
        lines = []
        with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            for raw in process.stdout or []:
                lines.append(raw.decode(errors="replace"))
                self.write(lines[-1])
        return process.returncode, "".join(lines)

    def count(self, runner: str, status: int, outcomes: list[tuple[str, bool]]) -> None:
        """Adds the names of tests with whether they passed. A runner that fails without a failed test counts as one."""
        failed = [name for name, has_passed in outcomes if not has_passed]
        with self.lock:
            self.passed += len(outcomes) - len(failed)
            self.failed += failed or ([f"{runner}: exit status {status}"] if status else [])

    def write(self, text: str) -> None:
        with self.lock:
            self.log.write(text)
            print(text, end="", flush=True)

    def summarize(self, may_skip: bool) -> None:
        if not self.passed and not self.failed:
            self.failed.append("no test ran")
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


def output_of(command: list[str], failure: str) -> str:
    ran = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if ran.returncode != 0:
        sys.exit(failure)
    return ran.stdout


def build(nextest: list[str], targets: list[str], listing: Path) -> str:
    """Builds test programs, and returns the option with which nextest uses them without waiting for cargo's lock, which lints hold."""
    command = [*nextest, "list", *BUILD, *targets, "--list-type=binaries-only", "--message-format=json"]
    listing.write_text(output_of(command, "the tests could not be built"), encoding="utf-8")
    return f"--binaries-metadata={listing}"


def list_tests(nextest: list[str], programs: str) -> list[Test]:
    """Returns the tests of built programs. It marks those that the profile `quick` selects."""
    listing = json.loads(output_of([*nextest, "list", programs, "--profile=quick", "--message-format=json"], "the tests could not be listed"))
    tests = []
    for program, suite in listing["rust-suites"].items():
        cases = suite["testcases"].items()
        tests += [Test(program, name, [], case["filter-match"]["status"] == "matches") for name, case in cases if not case["ignored"]]
        ignored = [name for name, case in cases if case["ignored"]]
        # nextest does not know why a test is ignored. The program prints the reason when it skips the test.
        skipping = output_of([suite["binary-path"], "--exact", *ignored], f"{program} does not run") if ignored else ""
        reasons = dict(re.findall(r"^test (\S+) .*\.\.\. ignored, (.+)$", skipping, re.MULTILINE))
        for name in ignored:
            reason = reasons.get(name, "")
            if reason == "slow" or reason.startswith("needs "):
                tests.append(Test(program, name, [] if reason == "slow" else reason.removeprefix("needs ").split(", ")))
            elif " runs it in " not in reason:
                sys.exit(f'{program} {name}: the reason of #[ignore] must be "slow", "needs A, B" or "TEST runs it in ...", not {reason!r}')
    return tests


def check_selection(tests: list[Test]) -> None:
    """Exits if the profile `quick` names a test that has been renamed, removed or ignored."""
    names = [test.name for test in tests if test.program == "node::it" and test.is_quick]
    patterns = re.findall(r"\| test\([=#](.+?)\)", (ROOT / ".config/nextest.toml").read_text(encoding="utf-8").split("[profile.quick]")[1])
    if unmatched := [pattern for pattern in patterns if not any(fnmatchcase(name, pattern) for name in names)]:
        sys.exit(f"these names in .config/nextest.toml match no test without #[ignore]: {', '.join(unmatched)}")


def browser_tests() -> list[Test]:
    sources = "".join(path.read_text(encoding="utf-8") for path in sorted((ROOT / "ui/tests").glob("*.spec.ts")))
    found = re.findall(r'^test\("(.+?)",( \{ tag: "@conformance")?', sources, re.MULTILINE)
    return [Test("ui", title, ["Chromium", "FLOTILLA_CLIENTS", *([CONFORMANCE] if tag else [])]) for title, tag in found]


def run_nextest(command: list[str], profile: str, results: Results) -> None:
    report = ROOT / "target/nextest" / profile / "junit.xml"
    report.unlink(missing_ok=True)
    status, _ = results.run([*command, f"--profile={profile}"])
    cases = ElementTree.parse(report).iter("testcase") if report.exists() else []
    outcomes = [(f"{case.get('classname')} {case.get('name')}", {"failure", "error"}.isdisjoint(c.tag for c in case)) for case in cases]
    results.count("nextest", status, outcomes)


def run_selected(command: list[str], profile: str, tests: list[Test], results: Results) -> None:
    if tests:
        selected = [f"--filterset=binary_id(={test.program}) & test(={test.name})" for test in tests]
        run_nextest([*command, "--run-ignored=all", *selected], profile, results)


def run_browser_tests(results: Results) -> None:
    report = TARGET / "test-ui.json"
    report.unlink(missing_ok=True)
    binary = os.environ.get("FLOTILLA_BINARY", TARGET / "debug/flotilla")
    settings = ["env", f"UI_BINARY={binary}", f"PLAYWRIGHT_JSON_OUTPUT_FILE={report}", f"{CONFORMANCE}={results.requirements.conformance}"]
    status, _ = results.run([*settings, "scripts/npm-ui", "test", "--", "--reporter=list,json"])
    suites = json.loads(report.read_text(encoding="utf-8"))["suites"] if report.exists() else []
    specs = [spec for suite in suites for spec in suite["specs"]]
    statuses = {spec["title"]: [run["status"] for test in spec["tests"] for run in test["results"]] for spec in specs}
    results.count("ui", status, [(f"ui {title}", runs == ["passed"]) for title, runs in statuses.items()])


def has_examples(sources: Path) -> bool:
    """Returns whether a documentation comment has a fenced or an indented block that is not marked as text."""
    code = "".join(path.read_text(encoding="utf-8") for path in sources.rglob("*.rs"))
    code = re.sub(r"```text\n.*?```", "", code, flags=re.DOTALL)
    return bool(re.search(r"^\s*(//[/!] *(```|~~~)|//[/!]\n\s*//[/!] {5}|/\*[*!]\s|#!?\[doc = include)", code, re.MULTILINE))


def run_documentation_examples(results: Results) -> None:
    """Leaves out the crates without examples, which rustdoc would compile to find that out. `node` selects the usual features."""
    packages = json.loads(output_of(["cargo", "metadata", "--no-deps", "--format-version=1"], "the crates could not be listed"))["packages"]
    names = {"node", *(package["name"] for package in packages if has_examples(Path(package["manifest_path"]).with_name("src")))}
    status, output = results.run(["cargo", "test", *BUILD, *(f"--package={name}" for name in names), "--doc", "--no-fail-fast"])
    outcomes = re.findall(r"^test (.+) \.\.\. (ok|FAILED)$", output, re.MULTILINE)
    results.count("documentation examples", status, [(name, outcome == "ok") for name, outcome in outcomes])


def run_slow_tier(command: list[str], tests: list[Test], results: Results, *, is_whole: bool) -> None:
    """Runs Rust tests with a nextest command. The whole tier also has the browser tests and the documentation examples."""
    with ThreadPoolExecutor() as pool:
        simulated = [test for test in tests if test.program == SIMULATION]
        simulation = pool.submit(run_selected, [*WHEN_IDLE, *command], "simulation", simulated, results)
        run_selected(command, "default", [test for test in tests if test.program != SIMULATION], results)
        if is_whole:
            if [test for test in browser_tests() if results.can_run(test)]:
                run_browser_tests(results)
            run_documentation_examples(results)
        simulation.result()


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--tier", default="quick", choices=["quick", "slow", "all", "conformance"], help="conformance is part of slow")
    parser.add_argument("--names", default="", help="run only the Rust tests whose name contains one of these words")
    parser.add_argument("--service", default="", help="in the quick tier, build and run only the test target with this name")
    parser.add_argument("--no-skips", action="store_true", help="count a test that lacks anything but the conformance data as failed")
    return parser.parse_known_args()


def main(folder: Path) -> None:
    arguments, extra = parse_arguments()
    tier, names = arguments.tier, arguments.names.split()
    requirements = Requirements()
    nextest = [output_of(["scripts/nextest"], "cargo-nextest could not be installed").strip(), "nextest"]
    product = build(nextest, [f"--test={arguments.service}"] if arguments.service else [], folder / "product.json")
    tests = list_tests(nextest, product)
    if not arguments.service:
        check_selection(tests)
    quick = {str(test) for test in tests if test.is_quick}
    if tier != "quick":
        workspace = build(nextest, ["--workspace"], folder / "workspace.json")
        tests = list_tests(nextest, workspace)
    slow = [test for test in tests if str(test) not in quick and (not names or any(name in test.name for name in names))]
    run = [*nextest, "run", "--no-tests=pass", *extra]
    with open(TARGET / f"test-{tier}.log", "w", encoding="utf-8") as log:
        results = Results(log, requirements)
        if tier in ("quick", "all"):
            # Names also select the process tests that the quick tier leaves out, unless the slow tier follows.
            run_nextest([*run, product, *(["--ignore-default-filter"] if names and tier == "quick" else []), *names], "quick", results)
        if tier == "quick":
            results.write("`make test-all` also runs the slow tier\n")
        else:
            runnable = [test for test in slow if (tier != "conformance" or CONFORMANCE in test.needs) and results.can_run(test)]
            # The quick tier does not get the variable, so that none of its tests comes to depend on it.
            data = ["env", f"{CONFORMANCE}={requirements.conformance}"] if requirements.conformance else []
            run_slow_tier([*data, *run, workspace], runnable, results, is_whole=tier != "conformance" and not names)
        results.summarize(may_skip=not arguments.no_skips)
    sys.exit(1 if results.failed else 0)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
