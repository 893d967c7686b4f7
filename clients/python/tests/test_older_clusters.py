"""Options that a cluster does not support fail before the application's code runs."""

import unittest

from fake import FakeCluster, FakeNode
from leasehold_client import LeaseholdError, Locks, Refused, permits

HINT = "upgrade the nodes and run `leasehold cluster raise-level`"


class OlderClusterTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address)

    def test_grant_that_ignores_min_hold_is_released(self):
        self.assertRaisesRegex(Refused, HINT, self.locks.lock("a", min_hold=5).acquire)
        self.cluster.wait_until(lambda: self.cluster.request_bodies("/v1/release"))

    def test_rejection_of_min_hold_recommends_an_upgrade(self):
        unknown_field = 400, '{"reason": "INVALID_FIELD", "message": "min_hold_ms: not a known field (fields: id)"}'
        for self.node.mode in unknown_field, (503, '{"reason": "LEVEL_TOO_LOW"}'):
            self.assertRaisesRegex(Refused, HINT, self.locks.lock("a", min_hold=5).acquire)

    def test_missing_slot_is_an_error_and_unused_fields_are_omitted(self):
        with self.locks.lock(permits("a", limit=2)) as lock:
            self.assertRaisesRegex(LeaseholdError, HINT, getattr, lock, "slot")
        self.assertFalse({"min_hold_ms", "value"} & set(self.cluster.request_bodies()[0]))


if __name__ == "__main__":
    unittest.main()
