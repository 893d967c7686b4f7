"""Tests the selection of `.ci/run --quick` on this workspace."""

import unittest

from affected import read_packages, select

PACKAGES = read_packages()


class SelectionTest(unittest.TestCase):
    def test_every_crate_of_the_product_is_tested_through_the_binary(self) -> None:
        for package in PACKAGES:
            if package.is_product:
                selection = select(PACKAGES, [f"{package.directory}src/lib.rs"])
                self.assertIn(package.name, selection.tested)
                self.assertIn("cli", selection.programs, package.name)

    def test_change_selects_indirect_dependents_but_no_dependency(self) -> None:
        selection = select(PACKAGES, ["crates/redis-semantics/src/lib.rs"])
        self.assertLessEqual({"leasehold-frontend", "leasehold-redis-copy", "leasehold"}, selection.tested)
        self.assertNotIn("leasehold-consensus", selection.linted)
        self.assertIn("leasehold-simulation", selection.linted)
        self.assertNotIn("sim", selection.programs)

    def test_changed_test_selects_no_dependent(self) -> None:
        self.assertEqual(select(PACKAGES, ["crates/consensus/tests/nodes/main.rs"]).linted, {"leasehold-consensus"})
        self.assertEqual(select(PACKAGES, ["tests/system/tests/cluster/main.rs"]).programs, {"drift", "cluster"})

    def test_lock_file_selects_every_package(self) -> None:
        self.assertEqual(select(PACKAGES, ["Cargo.lock"]).linted, {package.name for package in PACKAGES})

    def test_manual_selects_only_its_comparison_with_the_code(self) -> None:
        selection = select(PACKAGES, ["docs/run.md"])
        self.assertEqual((selection.linted, selection.programs, selection.clients), (set(), {"drift"}, []))

    def test_rust_client_changes_with_its_dependencies(self) -> None:
        self.assertEqual(select(PACKAGES, ["crates/platform/src/net.rs", "clients/go/go.mod"]).clients, ["go", "rust"])
