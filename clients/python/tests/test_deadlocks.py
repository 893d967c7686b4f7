"""Threads, greenlets and tasks as actors: real deadlocks are reported, and pending releases cause no false ones."""

import asyncio
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from types import SimpleNamespace
from unittest import mock

from leasehold_client import NotAcquired
from leasehold_client.testing import AsyncFakeLocks, FakeLocks
from support import delayed_releases, wait_until


class DeadlockTest(unittest.TestCase):
    def setUp(self):
        self.locks = FakeLocks()

    def assert_wait_fails(self, name, message):
        self.assertRaisesRegex(NotAcquired, message, self.locks.lock(name, timeout=0.05).__enter__)

    def test_nested_lock_is_a_deadlock_only_in_a_with_block(self):
        with self.locks.lock("orders"):
            self.assert_wait_fails("orders", "would deadlock: .*:[0-9]+ in thread-[0-9]+ waits for orders .*reentrant=True")
            self.assertFalse(self.locks.lock("orders", timeout=0.05).acquire())

    def test_deadlock_is_detected_after_an_earlier_wait_timed_out(self):
        self.locks.make_busy("busy")
        with ThreadPoolExecutor() as threads, self.locks.lock("a"):
            self.assert_wait_fails("busy", "timed out")
            threads.submit(self.locks.lock("b")(self.locks.lock("a")(lambda: None)))
            wait_until(lambda: self.locks.get("a").waiter_count)
            self.assert_wait_fails("b", "waits for b, .* waits for a")

    @mock.patch("leasehold_client._sync.RELEASE_S_MAX", 0.01)
    def test_unconfirmed_release_is_logged_and_causes_no_false_deadlock(self):
        with delayed_releases():
            with self.assertLogs("leasehold_client") as logs, self.locks.lock("orders"):
                pass
            self.assertIn("the release of orders is not confirmed", logs.output[0])
            self.assert_wait_fails("orders", "timed out")

    def test_cancelled_wait_causes_no_false_deadlock(self):
        async def main(locks):
            with delayed_releases():
                asyncio.get_running_loop().call_soon(cancel_once_queued, asyncio.current_task())
                with suppress(asyncio.CancelledError):
                    await locks.lock("orders").__aenter__()
                invoices = await locks.lock("invoices").__aenter__()
                self.assert_wait_fails("invoices", "timed out")
            await invoices.release()

        def cancel_once_queued(task):
            wait_until(lambda: self.locks.get("orders").waiter_count)
            task.cancel()

        with self.locks.lock("orders"):
            asyncio.run(main(AsyncFakeLocks(share=self.locks)))

    def test_greenlets_in_one_thread_are_separate_actors(self):
        greenlets = [threading.Thread(), threading.Thread()]  # Stand-ins for greenlets.
        with mock.patch.dict(sys.modules, greenlet=SimpleNamespace(getcurrent=lambda: greenlets[0])), self.locks.lock("a"):
            for message in "timed out", "would deadlock":
                greenlets.reverse()
                self.assert_wait_fails("a", message)
