"""The `on_lock` hook and its thread."""

import queue
import sys
import threading
import unittest
from unittest import mock

from leasehold_client.testing import FakeLocks
from support import TIMEOUT_S


@mock.patch("leasehold_client._sync.RELEASE_S_MAX", 30)
class HookTest(unittest.TestCase):
    def test_exception_is_logged_and_later_reports_are_delivered(self):
        locks = FakeLocks(on_lock=lambda report: sys.exit(report.outcome))
        with self.assertLogs("leasehold_client") as logs:
            locks.lock("a")(lambda: None)()
            locks.close()
        self.assertEqual([record.exc_info[1].code for record in logs.records], ["acquired", "released"])

    @mock.patch("leasehold_client._hold.callbacks.BACKLOG_MAX", 2)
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

    def test_reports_have_times_and_the_reason_of_a_loss(self):
        reports = queue.SimpleQueue()
        locks = FakeLocks(on_lock=reports.put)
        locks.lock("a", "b").acquire()
        locks.lock("a", timeout=0.05).acquire()
        locks.lose("a")
        acquired, busy, lost = (reports.get(timeout=TIMEOUT_S) for _ in range(3))
        self.assertEqual((acquired.name, acquired.hold_time, lost.loss_reason), ("a,b", None, "forced"))
        self.assertTrue(lost.hold_time >= busy.wait_time >= 0.049)

    def test_hooks_with_the_same_code_share_a_thread(self):
        threads = queue.SimpleQueue()
        for _ in range(3):
            FakeLocks(on_lock=lambda _: threads.put(threading.get_ident())).lock("a").acquire()
        self.assertEqual(len({threads.get(timeout=TIMEOUT_S) for _ in range(3)}), 1)

    def test_coroutine_function_is_rejected(self):
        async def hook(_report):
            pass

        self.assertRaisesRegex(TypeError, "async def", FakeLocks, on_lock=hook)
