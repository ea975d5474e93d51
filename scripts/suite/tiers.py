"""Assigns each test that `make test` leaves out to a stage of the gate or to one part of the deep run, by .config/tiers.toml."""

import tomllib
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from requirements import CONFORMANCE

from .catalog import BROWSER, SIMULATION, Test


class TierError(Exception):
    """The rules do not fit the tests. The message has a line for each problem."""


def selects(selector: str, test: Test) -> bool:
    return fnmatchcase(test.name, selector) or fnmatchcase(test.name, f"{selector}::*")


@dataclass
class Part:
    """A stage of the gate, or a part of the deep run."""

    name: str
    # Selectors by test program.
    tests: dict[str, list[str]] = field(default_factory=dict)
    without: dict[str, list[str]] = field(default_factory=dict)
    commands: list[str] = field(default_factory=list)

    def has(self, test: Test) -> bool:
        is_left_out = any(selects(selector, test) for selector in self.without.get(test.program, []))
        return not is_left_out and any(selects(selector, test) for selector in self.tests.get(test.program, []))


@dataclass
class Seeds:
    """The seeds of the tests that take one."""

    # The fixed seeds of the gate, by selector.
    gate: dict[str, list[int]]
    # The number of fresh seeds in the deep run, by selector.
    deep: dict[str, int]
    # The seeds that once failed, by selector.
    failed: dict[str, list[int]]

    def in_gate(self, test: Test) -> list[int]:
        return next((seeds for selector, seeds in self.gate.items() if test.takes_seed and selects(selector, test)), [])

    def in_deep_run(self, test: Test, first: int, count: int | None) -> list[int]:
        """Returns `count` fresh seeds, or else the usual number of them and those that once failed."""
        failed = [] if count else [seed for selector, seeds in self.failed.items() if selects(selector, test) for seed in seeds]
        return [*range(first, first + (count or self.count_in_deep_run(test))), *failed]

    def count_in_deep_run(self, test: Test) -> int:
        return next((count for selector, count in self.deep.items() if selects(selector, test)), 0)


class Tiers:
    """The rules of .config/tiers.toml."""

    def __init__(self, text: str) -> None:
        rules: dict[str, Any] = tomllib.loads(text)
        self.gate = {name: Part(name, **part) for name, part in rules["gate"].items()}
        self.deep = {name: Part(name, **part) for name, part in rules["deep"].items()}
        self.seeds = Seeds(**rules["seeds"])

    def parts_of(self, test: Test) -> list[Part]:
        """Returns the parts that claim a test which is not quick. The gate comes first."""
        if CONFORMANCE in test.needs and test.program != BROWSER and not test.takes_seed:
            return [self.gate["conformance"]]
        stages = [stage for stage in self.gate.values() if stage.has(test) and not test.takes_seed]
        stages = [stage for stage in stages if not test.is_slow or test.name in stage.tests[test.program]]
        return stages or [part for part in self.deep.values() if part.has(test)]

    def tests_of(self, part: Part, tests: list[Test]) -> list[Test]:
        return [test for test in tests if not test.is_quick and self.parts_of(test) == [part]]

    def check(self, tests: list[Test]) -> None:
        """Raises `TierError` unless each of all tests is in one place, and each selector matches a test."""
        problems = []
        for test in tests:
            names = ["quick"] if test.is_quick else [part.name for part in self.parts_of(test)]
            if len(names) != 1:
                problems.append(f"{test} is in {' and '.join(names) or 'no tier'}")
            elif test.takes_seed and not self.seeds.count_in_deep_run(test):
                problems.append(f"{test} has no number of seeds")
        tables = [table for part in [*self.gate.values(), *self.deep.values()] for table in (part.tests, part.without)]
        for table in [*tables, {SIMULATION: [*self.seeds.gate, *self.seeds.deep, *self.seeds.failed]}]:
            for program, selectors in table.items():
                own = [test for test in tests if test.program == program]
                problems += [f"{program} {one} matches no test" for one in selectors if not any(selects(one, test) for test in own)]
        if problems:
            raise TierError("\n".join(problems))
