"""Builds the test programs, and lists the Rust tests and the browser tests."""

import json
import re
import subprocess
import sys
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Any

from requirements import CONFORMANCE

from . import ROOT

# `make run` selects the same features. scripts/check-features checks that for each set of packages that is built here.
BUILD = ["--locked", "--no-default-features"]
SIMULATION = "sim::it"
BROWSER = "ui"


@dataclass
class Test:
    """A Rust test, or a browser test with the name `FILE::TITLE`."""

    program: str
    name: str
    needs: list[str] = field(default_factory=list)
    is_slow: bool = False
    is_quick: bool = False

    def __str__(self) -> str:
        return f"{self.program} {self.name}"

    @property
    def takes_seed(self) -> bool:
        """Whether `SIM_SEED` selects the faults of the test, and not only its timing."""
        return self.program == SIMULATION and ("generated_" in self.name or self.name.endswith("_in_every_seed"))


@dataclass
class Catalog:
    """Built test programs and their tests."""

    # Starts `cargo nextest run` on the programs without waiting for cargo's lock.
    nextest_run: list[str]
    paths: dict[str, str]
    tests: list[Test]


def output_of(command: list[str], failure: str) -> str:
    ran = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if ran.returncode != 0:
        sys.exit(failure)
    return ran.stdout


@cache
def metadata() -> dict[str, Any]:
    """Returns cargo's description of the workspace."""
    return dict(json.loads(output_of(["cargo", "metadata", "--no-deps", "--format-version=1"], "the crates could not be listed")))


def build(targets: list[str], listing: Path) -> Catalog:
    """Builds the test programs that cargo's options select. The catalog refers to `listing`, which this writes."""
    nextest = [output_of(["scripts/nextest"], "cargo-nextest could not be installed").strip(), "nextest"]
    command = [*nextest, "list", *BUILD, *targets, "--list-type=binaries-only", "--message-format=json"]
    listing.write_text(output_of(command, "the tests could not be built"), encoding="utf-8")
    programs = f"--binaries-metadata={listing}"
    command = [*nextest, "list", programs, "--profile=quick", "--message-format=json"]
    suites = json.loads(output_of(command, "the tests could not be listed"))["rust-suites"]
    default_members = metadata()["workspace_default_members"]
    tests = [test for program, suite in suites.items() for test in tests_of(program, suite, suite["package-id"] in default_members)]
    paths = {program: suite["binary-path"] for program, suite in suites.items()}
    return Catalog([*nextest, "run", "--no-tests=pass", programs], paths, tests)


def tests_of(program: str, suite: dict[str, Any], is_product: bool) -> list[Test]:
    """Returns the tests of one program in nextest's listing for the profile `quick`."""
    cases = suite["testcases"].items()
    tests = [
        Test(program, name, is_quick=is_product and case["filter-match"]["status"] == "matches")
        for name, case in cases
        if not case["ignored"]
    ]
    ignored = [name for name, case in cases if case["ignored"]]
    # nextest does not know why a test is ignored. The program prints the reason when it skips the test.
    skipping = output_of([suite["binary-path"], "--exact", *ignored], f"{program} does not run") if ignored else ""
    reasons = dict(re.findall(r"^test (\S+) .*\.\.\. ignored, (.+)$", skipping, re.MULTILINE))
    for name in ignored:
        reason = reasons.get(name, "")
        if reason == "slow":
            tests.append(Test(program, name, is_slow=True))
        elif reason.startswith("needs "):
            tests.append(Test(program, name, reason.removeprefix("needs ").split(", ")))
        elif " runs it in " not in reason:
            sys.exit(f'{program} {name}: the reason of #[ignore] must be "slow", "needs A, B" or "TEST runs it in ...", not {reason!r}')
    return tests


def browser_tests() -> list[Test]:
    tests = []
    for path in sorted((ROOT / "ui/tests").glob("*.spec.ts")):
        found = re.findall(r'^test\("(.+?)",( \{ tag: "@conformance")?', path.read_text(encoding="utf-8"), re.MULTILINE)
        if not found:
            sys.exit(f'{path} has no line that starts with test("TITLE", so no tier would run it')
        for title, tag in found:
            needs = ["Chromium", "FLOTILLA_CLIENTS", *([CONFORMANCE] if tag else [])]
            tests.append(Test(BROWSER, f"{path.name.removesuffix('.spec.ts')}::{title}", needs))
    return tests


def check_quick_names(tests: list[Test]) -> None:
    """Exits if the profile `quick` names a test that has been renamed, removed or ignored."""
    names = [test.name for test in tests if test.program == "node::it" and test.is_quick]
    patterns = re.findall(r"\| test\([=#](.+?)\)", (ROOT / ".config/nextest.toml").read_text(encoding="utf-8").split("[profile.quick]")[1])
    if unmatched := [pattern for pattern in patterns if not any(fnmatchcase(name, pattern) for name in names)]:
        sys.exit(f"these names in .config/nextest.toml match no test without #[ignore]: {', '.join(unmatched)}")


def check_untested_crates() -> None:
    """Exits if a crate for which cargo builds no test program has a test."""
    for package in metadata()["packages"]:
        sources = Path(package["manifest_path"]).with_name("src")
        if not any(target["test"] for target in package["targets"] if target["kind"] in (["lib"], ["bin"])):
            for path in sources.rglob("*.rs"):
                if re.search(r"^\s*#\[(tokio::)?test\b", path.read_text(encoding="utf-8"), re.MULTILINE):
                    sys.exit(f"{path} has a test that never runs: remove `test = false` from {package['manifest_path']}")
