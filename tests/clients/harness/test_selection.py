"""Tests which scenarios a run leaves out."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from scenarios import SCENARIOS

from .build import ROOT
from .selection import RUST_SOURCES, SUITE_SOURCES, PassRecord, select_languages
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

    def test_language_has_changed_until_it_passes_with_its_current_sources(self) -> None:
        checkout = Path(self.enterContext(tempfile.TemporaryDirectory()))
        subprocess.run(["git", "init", "--quiet", checkout], check=True)

        def record() -> PassRecord:
            return PassRecord(checkout / "passed.json", ALL_APIS, checkout)

        self.assertCountEqual(record().changed_languages(), ALL_APIS)
        for edited, expected in [
            ("docs/clients.md", []),
            ("clients/python/src/a.py", ["python", "asyncio"]),
            ("tests/clients/drivers/go/a.go", ["go"]),
            ("crates/platform/src/a.rs", ["rust"]),
            ("tests/clients/scenarios/a.py", list(ALL_APIS)),
        ]:
            record().save(ALL_APIS)
            (checkout / edited).parent.mkdir(parents=True)
            (checkout / edited).write_text("new")
            self.assertCountEqual(record().changed_languages(), expected, edited)

    def test_hashed_paths_exist(self) -> None:
        for path in (*RUST_SOURCES, *SUITE_SOURCES):
            self.assertTrue((ROOT / path).exists(), path)
