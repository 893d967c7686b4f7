"""Programs with many locks, many waits, many `Locks`: connections are files, and the program needs some for itself."""

import asyncio
import unittest
from unittest import mock

from fake import Cluster, Node
from leasehold_client import AsyncLocks, Locks
from leasehold_client._limits import Turns


class Plain(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.node = Node(self.cluster, upgrades=False)
        self.addCleanup(self.node.stop)

    def sends(self, lock):
        return [body for body in self.cluster.sends() if body["locks"] == [str(lock)]]

    def test_held_locks_are_renewed_without_many_connections(self):
        locks = Locks(self.node.address)
        with mock.patch("leasehold_client._limits.LONG_POLLS_MAX", 5):
            held = [locks.lock(str(number), ttl=6) for number in range(20)]
            for lock in held:
                lock.acquire()
            self.cluster.until(lambda: all(len(self.sends(lock)) >= 2 for lock in held))
            short = sum(self.sends(lock)[1]["wait_ms"] == 0 for lock in held)
            for lock in held:
                lock.release()
        self.assertGreater(short, 5)  # 15, but for long pauses of this machine

    def test_many_who_wait_for_a_lock_get_it_in_turn_through_few_connections(self):
        served = []

        async def visit(locks, number):
            async with locks.lock("tickets"):
                served.append(number)

        async def visitors():
            locks = AsyncLocks(self.node.address)
            async with locks.lock("tickets"):
                visits = [asyncio.create_task(visit(locks, number)) for number in range(80)]
                await asyncio.to_thread(self.cluster.until, lambda: len(self.cluster.holds) == 81)
            await asyncio.gather(*visits)

        with mock.patch.multiple("leasehold_client._limits", STARTING_PLAIN_MAX=1, LONG_POLLS_MAX=4):
            asyncio.run(visitors())
        self.assertEqual(served, list(range(80)))
        self.assertLess(len(self.node.server.connections), 40)  # about 10

    def test_locks_that_are_made_for_each_use_share_connections(self):
        for _ in range(20):
            with Locks(self.node.address).lock("orders"):
                pass
        self.assertLess(len(self.node.server.connections), 10)  # 2 or 3


class Hold:
    def __init__(self):
        self.is_woken = False

    def wake(self):
        self.is_woken = True


class Order(unittest.TestCase):
    def test_a_freed_turn_goes_to_the_hold_that_has_waited_longest(self):
        turns, holds = Turns(2), [Hold() for _ in range(6)]
        self.assertEqual([turns.take(hold) for hold in holds], [True] * 2 + [False] * 4)
        turns.take(holds[3])
        turns.leave(holds[2])
        turns.leave(holds[0])
        self.assertEqual([hold for hold in holds if hold.is_woken], holds[3:4])
        self.assertTrue(turns.take(holds[3]))
        turns.admit_all()
        self.assertEqual([hold for hold in holds if hold.is_woken], holds[3:])


if __name__ == "__main__":
    unittest.main()
