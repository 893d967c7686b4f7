"""Tests which scenarios a run leaves out."""

import unittest

from scenarios import SCENARIOS

from .selection import select_languages
from .trial import ALL_APIS, MIXED

AVAILABLE = (*MIXED, *ALL_APIS)


class SelectionTest(unittest.TestCase):
    def test_without_changes_the_contract_runs_everywhere_and_every_other_scenario_once(self) -> None:
        self.assertTrue(any(scenario.is_contract for scenario in SCENARIOS))
        for scenario in SCENARIOS:
            expected = len(scenario.languages) if scenario.is_contract else 1
            self.assertEqual(len(select_languages(scenario, AVAILABLE, changed=[])), expected, scenario.name)

    def test_changed_client_runs_all_its_scenarios(self) -> None:
        for scenario in SCENARIOS:
            self.assertEqual("java" in scenario.languages, "java" in select_languages(scenario, AVAILABLE, ["java"]), scenario.name)
            self.assertCountEqual(select_languages(scenario, AVAILABLE, ALL_APIS), scenario.languages, scenario.name)
