"""A faulty `on_lock` hook does not affect locks."""

import sys
import threading
import unittest
from unittest import mock

from leasehold_client.testing import FakeLocks


@mock.patch("leasehold_client._sync.RELEASE_S_MAX", 30)
class HookTest(unittest.TestCase):
    def test_exception_is_logged_and_later_reports_are_delivered(self):
        locks = FakeLocks(on_lock=lambda report: sys.exit(report.outcome))
        with self.assertLogs("leasehold_client") as logs:
            locks.lock("a")(lambda: None)()
            locks.close()
        self.assertEqual([record.exc_info[1].code for record in logs.records], ["acquired", "released"])

    @mock.patch("leasehold_client._callbacks.BACKLOG_MAX", 2)
    def test_blocked_hook_drops_reports_instead_of_blocking_locks(self):
        unblock, calls = threading.Event(), []
        locks = FakeLocks(on_lock=lambda _: calls.append(unblock.wait(30)))
        with self.assertLogs("leasehold_client") as logs:
            for _ in range(5):
                locks.lock("a")(lambda: None)()
            unblock.set()
            locks.close()
        self.assertIn(calls, ([True] * 2, [True] * 3))
        self.assertIn("dropped lock reports", logs.output[0])

    def test_coroutine_function_is_rejected(self):
        async def hook(_report):
            pass

        self.assertRaisesRegex(TypeError, "async def", FakeLocks, on_lock=hook)


if __name__ == "__main__":
    unittest.main()
