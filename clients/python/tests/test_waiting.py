"""What the client reports during a long wait, and how long it keeps a lock."""

import asyncio
import logging
import threading
import unittest
from unittest.mock import patch

from fake import Cluster, Node
from leasehold_client import AsyncLocks, Locks
from leasehold_client._core import LOST, Core
from leasehold_client._keeper import Keeper


class WithNode(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.node = Node(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address, owner="alice")

    def on_log(self, act):
        """Collects the client's log messages, and calls `act` after each."""
        messages, handler, log = [], logging.Handler(), logging.getLogger("leasehold_client")
        handler.emit = lambda record: (messages.append(record.getMessage()), act())
        log.addHandler(handler)
        self.addCleanup(log.removeHandler, handler)
        return messages


class Notices(WithNode):
    @patch("leasehold_client._core.PATIENCE_MAX", 60_000)  # A slow response must not count as a failure.
    def test_a_long_wait_names_the_holder(self):
        held = self.locks.lock("orders")
        held.acquire()
        messages = self.on_log(held.release)

        async def wait():
            async with AsyncLocks(self.node.address).lock("free", "orders", timeout=60, ttl=720):
                pass

        asyncio.run(wait())
        self.assertEqual(messages, ["waiting for free, orders: orders is held by alice (use timeout=0 to fail instead)"])

    def test_a_long_wait_names_the_node_that_fails(self):
        self.node.mood = (503, '{"reason": "NO_LEADER", "message": "no quorum"}')
        messages = self.on_log(lambda: setattr(self.node, "mood", "well"))
        with self.locks.lock("orders"):
            self.assertRegex(messages[0], f"^waiting for orders: retrying after a failure at http://{self.node.address}: ")


class AtLeast(WithNode):
    def test_the_release_waits_until_the_time_has_passed(self):
        for name, run in ("blocking", self.run_blocking), ("asyncio", lambda: asyncio.run(self.run_async())):
            readings, holders = [3_600_000, 3_599_999, 3_599_999], []

            def held_for(_keeper):
                holders.append(self.cluster.holder("report"))
                return readings.pop()

            with self.subTest(name), patch.object(Keeper, "held_for", held_for):
                run()
                self.assertTrue(all(holders) and not readings)
                self.cluster.until(lambda: not self.cluster.holder("report"))

    def run_blocking(self):
        self.locks.lock("report", at_least=3600)(lambda: None)()

    async def run_async(self):
        async with AsyncLocks(self.node.address).lock("report", at_least=3600):
            pass

    def test_an_interrupt_releases_the_lock_at_once(self):
        with self.assertRaises(KeyboardInterrupt), self.locks.lock("report", at_least=3600):
            raise KeyboardInterrupt
        self.cluster.until(lambda: not self.cluster.holder("report"))

    def test_a_loss_after_the_work_is_only_logged(self):
        messages, keeping = self.on_log(lambda: None), threading.Event()
        operator = threading.Thread(target=lambda: keeping.wait() and self.cluster.force("report", "stuck"), daemon=True)
        operator.start()
        with patch.object(Keeper, "held_for", lambda _: keeping.set() or 0), self.locks.lock("report", at_least=3600):
            pass
        self.assertEqual(messages[-1], 'at_least was cut short: lost report: force-released ("stuck")')


class Blame(unittest.TestCase):
    def trouble_at_expiry(self, *times):
        """Holds a lock for 30 s, sends a renewal that gets no response, and runs again at these times."""
        core = Core({"id": "1"}, nodes=1, ttl=30_000, wait=True, timeout=None, now=0)
        core.answered(core.next(0).number, 200, {"state": "held", "ttl_ms": 30_000, "locks": [{"token": "1"}]}, 0)
        for now in 1_000, *times:
            core.next(now)
        self.assertEqual(core.state, LOST)
        return core.trouble[1]

    def test_a_node_is_blamed_only_if_the_client_was_running(self):
        self.assertEqual(self.trouble_at_expiry(8_500, 30_000), "request timed out")
        self.assertEqual(self.trouble_at_expiry(60_000), "")
        self.assertEqual(self.trouble_at_expiry(29_900, 30_000), "")


if __name__ == "__main__":
    unittest.main()
