"""The outcome of a run of tests."""

import subprocess
import threading
from dataclasses import dataclass, field
from typing import TextIO

from requirements import CONFORMANCE, Requirements

from . import ROOT
from .catalog import Test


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
