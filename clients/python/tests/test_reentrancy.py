"""Which acquires re-enter a lock, and which release ends it."""

import asyncio
import logging
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from leasehold_client import LeaseholdError, LockLost, permits, shared
from leasehold_client.testing import AsyncFakeLocks, FakeLocks


def in_thread(function):
    with ThreadPoolExecutor() as threads:
        return threads.submit(function).result()


class ReentrancyTest(unittest.TestCase):
    def setUp(self):
        self.locks = FakeLocks()

    def lock(self, *names, client=None, **options):
        return (client or self.locks).lock(*names, timeout=0, reentrant=True, **options)

    def test_other_client_or_mode_does_not_reenter(self):
        with self.lock("a", permits("pool", limit=1)):
            self.assertFalse(self.lock("a", client=FakeLocks(share=self.locks)).acquire())
            self.assertFalse(self.lock(shared("pool")).acquire())

    def test_only_the_holding_task_reenters(self):
        locks = AsyncFakeLocks()

        async def child():
            return await self.lock("a", client=locks).acquire(), self.lock("a").acquire()

        async def main():
            async with self.lock("a", client=locks) as outer:
                await self.lock("a", client=locks)(asyncio.sleep)(0)
                outer.check()
                with self.lock("a"):
                    self.assertEqual(await asyncio.create_task(child()), (False, False))
            self.assertTrue((await locks.get("a")).is_free)

        asyncio.run(main())

    def test_same_object_can_be_nested_and_reused(self):
        lock = self.lock("a")
        for _ in range(2):
            with lock:
                with lock:
                    pass
                lock.check()
            self.assertTrue(self.locks.get("a").is_free)

    def test_object_can_only_undo_its_own_acquire(self):
        outer, inner = self.lock("a"), self.lock("a")
        self.assertTrue(outer.acquire() and inner.acquire())
        outer.release_in_background()
        outer.release()
        inner.check()
        in_thread(inner.release)
        self.assertTrue(self.locks.get("a").is_free)

    def test_interrupt_of_an_inner_block_keeps_the_lock(self):
        with self.lock("a") as outer:
            with self.assertRaises(KeyboardInterrupt), self.lock("a", at_least=3600):
                raise KeyboardInterrupt
            outer.check()

    def test_lost_lock_object_stays_with_its_thread_until_it_is_released(self):
        outer, inner = self.lock("a"), self.lock("a")
        self.assertTrue(outer.acquire() and inner.acquire())
        self.locks.lose("a")
        self.assertRaisesRegex(LeaseholdError, "another thread or task", in_thread, outer.acquire)
        for call in inner.release, outer.release:
            self.assertRaisesRegex(LockLost, "force-released", call)

    def test_failed_acquire_is_not_reentered(self):
        lock = self.lock("a")
        self.locks.make_busy("a")
        self.assertFalse(lock.acquire() or lock.acquire())
        self.locks.make_free("a")
        with lock:
            self.assertEqual(self.locks.leader("a").token, lock.token)

    @mock.patch("leasehold_client._hold.hold.NOTICE_AFTER_S", 0.01)
    def test_plain_lock_that_waits_for_its_own_thread_logs_a_warning(self):
        held = self.locks.lock("a")
        held.acquire()
        with mock.patch.object(logging.getLogger("leasehold_client"), "warning", side_effect=lambda *_: held.release()) as warning:
            with self.locks.lock("a", timeout=30):
                self.assertRegex(warning.call_args.args[1], "held by this thread or task .*reentrant=True")
