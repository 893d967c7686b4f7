"""Log messages during a long wait, `at_least`, and the failure that is reported on expiry."""

import asyncio
import logging
import threading
import unittest
from unittest.mock import patch

from fake import FakeCluster, FakeNode
from leasehold_client import AsyncLocks, Locks
from leasehold_client._state_machine import LOST, StateMachine
from leasehold_client._hold import Hold


class SingleNodeTestCase(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address, owner="alice")

    def capture_log(self, callback):
        """Collects the client's log messages, and calls `callback` after each."""
        messages, handler, log = [], logging.Handler(), logging.getLogger("leasehold_client")
        handler.emit = lambda record: (messages.append(record.getMessage()), callback())
        log.addHandler(handler)
        self.addCleanup(log.removeHandler, handler)
        return messages


class WaitNoticeTest(SingleNodeTestCase):
    @patch("leasehold_client._state_machine.RESPONSE_TIMEOUT_MS_MAX", 60_000)  # A slow response must not count as a failure.
    def test_long_wait_logs_the_holder(self):
        held = self.locks.lock("orders")
        held.acquire()
        messages = self.capture_log(held.release)

        async def wait():
            async with AsyncLocks(self.node.address).lock("free", "orders", timeout=60, ttl=720):
                pass

        asyncio.run(wait())
        self.assertEqual(messages, ["waiting for free, orders: orders is held by alice (use timeout=0 to fail instead)"])

    def test_long_wait_logs_the_failing_node(self):
        self.node.mode = (503, '{"reason": "NO_LEADER", "message": "no quorum"}')
        messages = self.capture_log(lambda: setattr(self.node, "mode", "healthy"))
        with self.locks.lock("orders"):
            self.assertRegex(messages[0], f"^waiting for orders: retrying after a failure at http://{self.node.address}: ")


class AtLeastTest(SingleNodeTestCase):
    def test_release_waits_until_at_least_has_passed(self):
        for name, run in ("blocking", self.run_blocking), ("asyncio", lambda: asyncio.run(self.run_async())):
            readings, holders = [3_600_000, 3_599_999, 3_599_999], []

            def held_ms(_hold):
                holders.append(self.cluster.holder("report"))
                return readings.pop()

            with self.subTest(name), patch.object(Hold, "held_ms", held_ms):
                run()
                self.assertTrue(all(holders) and not readings)
                self.cluster.wait_until(lambda: not self.cluster.holder("report"))

    def run_blocking(self):
        self.locks.lock("report", at_least=3600)(lambda: None)()

    async def run_async(self):
        async with AsyncLocks(self.node.address).lock("report", at_least=3600):
            pass

    def test_interrupt_releases_the_lock_immediately(self):
        with self.assertRaises(KeyboardInterrupt), self.locks.lock("report", at_least=3600):
            raise KeyboardInterrupt
        self.cluster.wait_until(lambda: not self.cluster.holder("report"))

    def test_loss_during_the_at_least_wait_is_only_logged(self):
        messages, delaying = self.capture_log(lambda: None), threading.Event()
        operator = threading.Thread(target=lambda: delaying.wait() and self.cluster.force_release("report", "stuck"), daemon=True)
        operator.start()
        with patch.object(Hold, "held_ms", lambda _: delaying.set() or 0), self.locks.lock("report", at_least=3600):
            pass
        self.assertEqual(messages[-1], 'at_least was cut short: lost report: force-released ("stuck")')


class FailureAttributionTest(unittest.TestCase):
    def failure_at_expiry(self, *times):
        """Acquires a lock with a 30 s TTL, sends a renewal that gets no response, polls at `times`, and returns the failure message."""
        machine = StateMachine({"id": "1"}, nodes=1, ttl=30_000, wait=True, timeout=None, now=0)
        machine.on_response(machine.next_request(0).number, 200, {"state": "held", "ttl_ms": 30_000, "locks": [{"token": "1"}]}, 0)
        for now in 1_000, *times:
            machine.next_request(now)
        self.assertEqual(machine.state, LOST)
        return machine.failure[1]

    def test_failure_is_attributed_to_a_node_only_if_the_client_was_not_paused(self):
        self.assertEqual(self.failure_at_expiry(8_500, 30_000), "request timed out")
        self.assertEqual(self.failure_at_expiry(60_000), "")
        self.assertEqual(self.failure_at_expiry(29_900, 30_000), "")


if __name__ == "__main__":
    unittest.main()
