"""The rules that put each test into one tier."""

import unittest

from requirements import CONFORMANCE
from suite.catalog import Test
from suite.tiers import TierError, Tiers

RULES = """
seeds.gate = { "*_for_hours" = [], "*" = [1, 2] }
seeds.failed = { "outages::generated_*" = [77], "outages::short" = [5] }
seeds.deep = { "*generated_*" = 20 }
gate.conformance = {}
gate.simulation.tests."sim::it" = ["*"]
deep.rules.tests."sim::it" = ["outages"]
deep.storage.tests."node::it" = ["cold*"]
deep.storage.without."node::it" = ["cold_reads"]
deep.api.tests."node::it" = ["*reads"]
"""
SHORT = Test("sim::it", "outages::short")
GENERATED = Test("sim::it", "outages::generated_faults")
COSTLY = Test("sim::it", "outages::generated_faults_for_hours")
TESTS = [SHORT, GENERATED, COSTLY, Test("node::it", "cold::a"), Test("node::it", "cold_reads::a")]


class Assignment(unittest.TestCase):
    def setUp(self) -> None:
        self.tiers = Tiers(RULES)

    def part_of(self, test: Test) -> str:
        self.tiers.check([*TESTS, test])
        (part,) = self.tiers.parts_of(test)
        return part.name

    def test_a_new_test_gets_the_part_of_its_module(self) -> None:
        self.assertEqual(self.part_of(Test("node::it", "cold::faults::new")), "storage")
        self.assertEqual(self.part_of(Test("node::it", "cold_reads::new")), "api")
        self.assertEqual(self.part_of(Test("node::it", "cold::new", [CONFORMANCE])), "conformance")

    def test_the_gate_takes_short_scenarios_and_leaves_the_others_to_the_deep_run(self) -> None:
        self.assertEqual(self.part_of(SHORT), "simulation")
        self.assertEqual(self.part_of(GENERATED), "rules")
        self.assertEqual(self.part_of(Test("sim::it", "outages::long", is_slow=True)), "rules")

    def test_the_gate_runs_the_fixed_seeds(self) -> None:
        self.assertEqual(self.tiers.seeds.in_gate(GENERATED), [1, 2])
        self.assertEqual(self.tiers.seeds.in_gate(SHORT), [])
        self.assertEqual(self.tiers.seeds.in_gate(COSTLY), [])

    def test_the_deep_run_adds_the_seeds_that_failed_unless_it_is_given_a_number(self) -> None:
        self.assertEqual(self.tiers.seeds.in_deep_run(GENERATED, 100, None), [*range(100, 120), 77])
        self.assertEqual(self.tiers.seeds.in_deep_run(GENERATED, 100, 2), [100, 101])

    def test_a_test_in_no_part_or_in_two_is_an_error(self) -> None:
        for name, problem in [("new::a", "is in no tier"), ("cold_new_reads::a", "is in storage and api")]:
            with self.assertRaisesRegex(TierError, f"{name} {problem}"):
                self.tiers.check([*TESTS, Test("node::it", name)])

    def test_a_sweep_without_a_number_of_seeds_is_an_error(self) -> None:
        with self.assertRaisesRegex(TierError, "has no number of seeds"):
            self.tiers.check([*TESTS, Test("sim::it", "outages::holds_in_every_seed")])

    def test_a_selector_that_matches_no_test_is_an_error(self) -> None:
        with self.assertRaisesRegex(TierError, "outages::short matches no test"):
            self.tiers.check(TESTS[1:])
