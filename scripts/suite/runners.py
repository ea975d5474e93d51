"""Runs selected tests with nextest, with Playwright, with rustdoc, or once for each seed."""

import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from requirements import CONFORMANCE

from . import ROOT, TARGET
from .catalog import BROWSER, BUILD, SIMULATION, Catalog, Test, metadata
from .results import Results

WHEN_IDLE = ["chrt", "--idle", "0"]
# As for the profile `simulation` of nextest.
SEED_TIMEOUT_SECONDS = 3600


@dataclass
class SeededTest:
    """A test of the simulation, and the values of `SIM_SEED` to run it with."""

    test: Test
    seeds: list[int]

    def __str__(self) -> str:
        is_range = len(self.seeds) > 2 and all(seed == self.seeds[0] + index for index, seed in enumerate(self.seeds))
        return f"{self.test} with seeds " + (f"{self.seeds[0]} to {self.seeds[-1]}" if is_range else ", ".join(map(str, self.seeds)))


def binary() -> str:
    """Returns the path of the `flotilla` under test."""
    return os.environ.get("FLOTILLA_BINARY") or str(TARGET / "debug/flotilla")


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


def run_seeds(program: list[str], seeded: list[SeededTest], results: Results) -> None:
    """Runs one seed on each core. The name of a failed run has the command that repeats it."""

    def run(test: Test, seed: int) -> None:
        command = ["env", f"SIM_SEED={seed}", "timeout", str(SEED_TIMEOUT_SECONDS), *program, "--exact", test.name, "--include-ignored"]
        ran = subprocess.run(command, cwd=ROOT / "sim", stdin=subprocess.DEVNULL, capture_output=True, check=False)
        output = (ran.stdout + ran.stderr).decode(errors="replace")
        has_passed = ran.returncode == 0 and "test result: ok. 1 passed" in output
        results.write(f"        PASS seed {seed} {test}\n" if has_passed else f"        FAIL seed {seed} {test}\n{output}")
        results.count("seeds", 0, [(f"SIM_SEED={seed} make test-all TESTS={test.name}", has_passed)])

    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        runs = [pool.submit(run, one.test, seed) for one in seeded for seed in one.seeds]
        try:
            for future in runs:
                future.result()
        finally:
            # After Ctrl-C, the pool would otherwise start the remaining seeds.
            pool.shutdown(cancel_futures=True)


def run_browser_tests(tests: list[Test], results: Results) -> None:
    """Runs the whole files of these tests, because the tests of a file build on each other."""
    if not tests:
        return
    report = TARGET / "test-ui.json"
    report.unlink(missing_ok=True)
    files = sorted({f"tests/{test.name.partition('::')[0]}.spec.ts" for test in tests})
    settings = [
        "env",
        f"UI_BINARY={binary()}",
        f"PLAYWRIGHT_JSON_OUTPUT_FILE={report}",
        f"{CONFORMANCE}={results.requirements.conformance}",
    ]
    status, _ = results.run([*settings, "scripts/npm-ui", "test", "--", "--reporter=list,json", *files])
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
    names = {package["name"] for package in metadata()["packages"] if has_examples(Path(package["manifest_path"]).with_name("src"))}
    status, output = results.run(["cargo", "test", *BUILD, *(f"--package={name}" for name in {"node", *names}), "--doc", "--no-fail-fast"])
    outcomes = re.findall(r"^test (.+) \.\.\. (ok|FAILED)$", output, re.MULTILINE)
    results.count("documentation examples", status, [(name, outcome == "ok") for name, outcome in outcomes])


@dataclass
class Runner:
    """Runs the tests that `make test` leaves out."""

    catalog: Catalog
    nextest_flags: list[str]
    results: Results

    def run(self, tests: list[Test], seeded: list[SeededTest]) -> None:
        """The simulation depends on no real clock, so it runs beside the other tests, in the CPU time that they leave."""
        runnable = [test for test in tests if self.results.can_run(test)]
        seeded = [one for one in seeded if self.results.can_run(one.test)]
        simulated = [test for test in runnable if test.program == SIMULATION]
        policy = WHEN_IDLE if len(simulated) < len(runnable) else []
        # The quick tier does not get the variable, so that none of its tests comes to depend on it.
        conformance = self.results.requirements.conformance
        with_data = ["env", *([f"{CONFORMANCE}={conformance}"] if conformance else [])]
        nextest = [*with_data, *self.catalog.nextest_run, *self.nextest_flags]

        def run_others() -> None:
            run_selected(nextest, "default", [test for test in runnable if test.program not in (SIMULATION, BROWSER)], self.results)
            run_browser_tests([test for test in runnable if test.program == BROWSER], self.results)

        with ThreadPoolExecutor() as pool:
            others = pool.submit(run_others)
            run_selected([*policy, *nextest], "simulation", simulated, self.results)
            if seeded:
                run_seeds([*policy, *with_data, self.catalog.paths[SIMULATION]], seeded, self.results)
            others.result()
