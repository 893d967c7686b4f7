"""Connection limits: many locks, waiters or clients must not exhaust the program's file descriptors."""

import asyncio
import unittest
from unittest import mock

from fake import FakeCluster, FakeNode
from leasehold_client import AsyncLocks, Locks
from leasehold_client._limits import Limiter


class FallbackTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster, supports_websocket=False)
        self.addCleanup(self.node.stop)

    def requests_for(self, lock):
        return [body for body in self.cluster.request_bodies() if body["locks"] == [str(lock)]]

    def test_renewals_above_the_long_poll_limit_use_short_polls(self):
        locks = Locks(self.node.address)
        with mock.patch("leasehold_client._limits.LONG_POLLS_MAX", 5):
            held = [locks.lock(str(number), ttl=6) for number in range(20)]
            for lock in held:
                lock.acquire()
            self.cluster.wait_until(lambda: all(len(self.requests_for(lock)) >= 2 for lock in held))
            short_polls = sum(self.requests_for(lock)[1]["wait_ms"] == 0 for lock in held)
            for lock in held:
                lock.release()
        self.assertGreater(short_polls, 5)  # Expect 15, unless the machine stalls.

    def test_many_waiters_are_granted_in_order_over_few_connections(self):
        served = []

        async def use_lock(locks, number):
            async with locks.lock("tickets"):
                served.append(number)

        async def run_waiters():
            locks = AsyncLocks(self.node.address)
            async with locks.lock("tickets"):
                tasks = [asyncio.create_task(use_lock(locks, number)) for number in range(80)]
                await asyncio.to_thread(self.cluster.wait_until, lambda: len(self.cluster.holds) == 81)
            await asyncio.gather(*tasks)

        with mock.patch.multiple("leasehold_client._limits", STARTING_FALLBACK_MAX=1, LONG_POLLS_MAX=4):
            asyncio.run(run_waiters())
        self.assertEqual(served, list(range(80)))
        self.assertLess(len(self.node.server.connections), 40)  # Typically about 10.

    def test_clients_with_the_same_settings_share_connections(self):
        for _ in range(20):
            with Locks(self.node.address).lock("orders"):
                pass
        self.assertLess(len(self.node.server.connections), 10)  # Typically 2 or 3.


class FakeWaiter:
    def __init__(self):
        self.is_woken = False

    def wake(self):
        self.is_woken = True


class LimiterTest(unittest.TestCase):
    def test_freed_slot_goes_to_the_longest_waiting_hold(self):
        limiter, holds = Limiter(2), [FakeWaiter() for _ in range(6)]
        self.assertEqual([limiter.try_acquire(hold) for hold in holds], [True] * 2 + [False] * 4)
        limiter.try_acquire(holds[3])
        limiter.release(holds[2])
        limiter.release(holds[0])
        self.assertEqual([hold for hold in holds if hold.is_woken], holds[3:4])
        self.assertTrue(limiter.try_acquire(holds[3]))
        limiter.admit_all()
        self.assertEqual([hold for hold in holds if hold.is_woken], holds[3:])


if __name__ == "__main__":
    unittest.main()
