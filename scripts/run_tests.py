#!/usr/bin/env python3
"""Runs a tier of the tests, and counts them. The last line is `tests: N passed, M failed, K skipped`.

The quick tier is the tests without `#[ignore]` that are in the workspace's default members and in nextest's profile `quick`.
.config/tiers.toml divides the other tests among the stages of the gate and the parts of the deep run. The reason of `#[ignore]` is "slow"
or "needs A, B", and a test whose requirements cannot be set up counts as skipped. A test that is ignored for another reason is the
subprocess of another test, and is not counted.

Other arguments go to `cargo nextest run`.
"""

import argparse
import os
import random
import shlex
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from requirements import CONFORMANCE, Requirements
from suite import ROOT, TARGET, catalog
from suite.catalog import BROWSER, SIMULATION, Catalog, Test
from suite.costs import Costs
from suite.results import Results
from suite.runners import Runner, SeededTest, binary, run_documentation_examples, run_nextest
from suite.tiers import Part, TierError, Tiers

RULES = ".config/tiers.toml"


@dataclass
class Plan:
    """What one stage of the gate or one part of the deep run does."""

    name: str
    tests: list[Test]
    seeded: list[SeededTest]
    commands: list[str]


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False, formatter_class=argparse.RawDescriptionHelpFormatter)
    tiers = ["quick", "gate", "deep", "all", "conformance", "examples"]
    parser.add_argument("--tier", default="quick", choices=tiers, help="gate: its stages after the quick tier; examples: those of rustdoc")
    parser.add_argument("--parts", default="", help="run only these stages of the gate or parts of the deep run, separated by spaces")
    parser.add_argument("--names", default="", help="run only the Rust tests whose name contains one of these words")
    parser.add_argument("--service", default="", help="in the quick tier, build and run only the test target with this name")
    parser.add_argument("--seed", type=positive, default=random.randrange(10**6, 10**9), help="the first seed of the deep run")
    parser.add_argument("--seeds", type=positive, help="the number of seeds of each test in the deep run")
    parser.add_argument("--list", action="store_true", help="print the tests and commands of the gate or the deep run, and run none")
    parser.add_argument("--check-arguments", action="store_true", help="check the other arguments, and build and run nothing")
    parser.add_argument("--no-skips", action="store_true", help="count a test that lacks anything but the conformance data as failed")
    arguments, nextest_flags = parser.parse_known_args()
    if arguments.tier not in ("gate", "deep") and (arguments.list or arguments.parts):
        parser.error("--list and --parts need --tier=gate or --tier=deep")
    arguments.names = arguments.names.split()
    arguments.parts = arguments.parts.split()
    return arguments, nextest_flags


def named(tests: list[Test], names: list[str]) -> list[Test]:
    return [test for test in tests if not names or (test.program != BROWSER and any(name in test.name for name in names))]


def plan(part: Part, tiers: Tiers, tests: list[Test], arguments: argparse.Namespace) -> Plan:
    tests = named(tests, arguments.names)
    own = tiers.tests_of(part, tests)
    seeded = []
    if arguments.tier == "deep":
        seeded = [SeededTest(test, tiers.seeds.in_deep_run(test, arguments.seed, arguments.seeds)) for test in own if test.takes_seed]
    elif part.name == "simulation":
        seeded = [SeededTest(test, seeds) for test in tests if test.program == SIMULATION and (seeds := tiers.seeds.in_gate(test))]
    values = {"binary": shlex.quote(binary()), "jepsen": shlex.quote(str(TARGET / "debug/jepsen")), "seed": arguments.seed}
    values["conformance"] = shlex.quote(os.environ.get(CONFORMANCE, ""))
    commands = [] if arguments.names else [command.format(**values) for command in part.commands]
    return Plan(part.name, [test for test in own if not test.takes_seed], seeded, commands)


def plans_of(arguments: argparse.Namespace, tiers: Tiers, built: Catalog) -> list[Plan]:
    tests = [*built.tests, *catalog.browser_tests()]
    try:
        tiers.check(tests)
    except TierError as error:
        sys.exit(f"{error}\ncorrect {RULES}")
    if arguments.tier == "all":
        return [Plan("all", [test for test in named(tests, arguments.names) if not test.is_quick], [], [])]
    parts = tiers.gate if arguments.tier == "gate" else tiers.deep
    return [plan(parts[name], tiers, tests, arguments) for name in arguments.parts or parts]


def run(plans: list[Plan], runner: Runner) -> None:
    for one in plans:
        runner.results.write("".join(f"{line}\n" for line in [f"running {one.name} on {binary()}", *one.seeded]))
        runner.run(one.tests, one.seeded)
        for command in one.commands:
            runner.results.write(f"$ {command}\n")
            status, _ = runner.results.run(shlex.split(command))
            runner.results.count(command, status, [(command, status == 0)])


def main(folder: Path) -> None:
    arguments, nextest_flags = parse_arguments()
    tier, names = arguments.tier, arguments.names
    tiers = Tiers((ROOT / RULES).read_text(encoding="utf-8"))
    known = tiers.gate if tier == "gate" else tiers.deep
    if unknown := [name for name in arguments.parts if name not in known]:
        sys.exit(f"there is no part {unknown[0]}; give some of these, separated by spaces: {' '.join(known)}")
    if arguments.check_arguments:
        return
    if (binary := os.environ.get("FLOTILLA_BINARY")) and not os.access(binary, os.X_OK):
        sys.exit(f"FLOTILLA_BINARY is no program: {binary}")
    catalog.check_untested_crates()
    needs_workspace = tier in ("gate", "deep", "all")
    service = [f"--test={arguments.service}"] if arguments.service else []
    built = catalog.build(["--workspace"] if needs_workspace else service, folder / "programs.json")
    if not service:
        catalog.check_quick_names(built.tests)
    plans = plans_of(arguments, tiers, built) if needs_workspace else []
    if tier == "conformance":
        plans = [Plan(tier, [test for test in named(built.tests, names) if CONFORMANCE in test.needs], [], [])]
    if arguments.list:
        for one in plans:
            sys.stdout.writelines(f"{one.name}: {item}\n" for item in [*one.tests, *one.seeded, *(f"$ {line}" for line in one.commands)])
        return
    stem = "-".join(["test", tier, *arguments.parts])
    with open(TARGET / f"{stem}.log", "w", encoding="utf-8") as log:
        results = Results(log, Requirements())
        with Costs({path: program for program, path in built.paths.items()}) as costs:
            if tier in ("quick", "all"):
                product = catalog.build([], folder / "product.json") if tier == "all" else built
                # Names also select the process tests that the quick tier leaves out, unless they follow.
                more = ["--ignore-default-filter"] if names and tier == "quick" else []
                run_nextest([*product.nextest_run, *nextest_flags, *more, *names], "quick", results)
            run(plans, Runner(built, nextest_flags, results))
            if tier == "examples" or (tier == "all" and not names):
                run_documentation_examples(results)
        (TARGET / f"{stem}.costs").write_text("".join(f"{seconds:7.1f}  {test}\n" for test, seconds in costs.seconds()), encoding="utf-8")
        if tier == "quick":
            results.write("`make test-all` also runs the slow tests\n")
        results.summarize(may_skip=not arguments.no_skips)
    sys.exit(1 if results.failed else 0)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
