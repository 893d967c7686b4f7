"""Deadlock detection: real deadlocks are reported, and pending releases cause no false ones."""

import asyncio
import sys
import threading
import unittest
from types import SimpleNamespace
from unittest import mock

from fake import FakeCluster, FakeNode
from leasehold_client import AsyncLocks, Locks, NotAcquired


class DeadlockTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address)

    def actors(self):
        return [body["actor"] for body in self.cluster.request_bodies() if body["send"] == 1]

    def test_nested_lock_in_one_thread_is_a_deadlock(self):
        with self.locks.lock("orders"):
            with self.assertRaisesRegex(
                NotAcquired, "would deadlock: .*:[0-9]+ in thread-[0-9]+ waits for orders .*reentrant=True"
            ) as caught:
                self.locks.lock("orders").__enter__()
        self.assertEqual(caught.exception.reason, "deadlock")

    def test_deadlock_is_detected_after_an_earlier_wait_timed_out(self):
        has_b, may_wait = threading.Event(), threading.Event()

        def lock_b_then_a():
            with self.locks.lock("b"):
                has_b.set()
                may_wait.wait()
                with self.locks.lock("a"):
                    pass

        thread = threading.Thread(target=lock_b_then_a)
        with self.locks.lock("a"):
            thread.start()
            has_b.wait()
            with self.assertRaisesRegex(NotAcquired, "timed out waiting for"):
                self.locks.lock("b", timeout=0.5).__enter__()
            self.cluster.wait_until(lambda: self.cluster.request_bodies("/v1/release"))
            may_wait.set()
            self.cluster.wait_until(lambda: any(body["locks"] == ["a"] and body["send"] == 2 for body in self.cluster.request_bodies()))
            with self.assertRaisesRegex(NotAcquired, "waits for b, .* waits for a"):
                self.locks.lock("b").__enter__()
        thread.join()

    def test_unconfirmed_release_does_not_cause_a_false_deadlock(self):
        with mock.patch("leasehold_client._sync.RELEASE_S_MAX", 0.01), self.locks.lock("orders"):
            self.node.mode = "fail_releases"

        def recover():
            self.cluster.wait_until(lambda: len(self.cluster.holds) == 2)
            self.node.mode = "healthy"

        threading.Thread(target=recover).start()
        with self.locks.lock("orders") as lock:
            self.assertEqual(lock.token, 1002)
        with self.locks.lock("orders"):
            pass
        first, second, third = self.actors()
        self.assertNotEqual(first, second)
        self.assertEqual(second, third)

    def test_task_gets_a_new_actor_name_after_a_cancelled_wait(self):
        async def work():
            locks = AsyncLocks(self.node.address)
            try:
                async with locks.lock("orders"):
                    self.fail("acquired a lock that is already held")
            except asyncio.CancelledError:
                pass
            async with locks.lock("invoices"):
                pass

        async def cancel():
            task = asyncio.create_task(work())
            await asyncio.to_thread(self.cluster.wait_until, lambda: len(self.cluster.holds) == 2)
            self.node.mode = "fail_releases"
            task.cancel()
            await task

        with self.locks.lock("orders"):
            asyncio.run(cancel())
            self.node.mode = "healthy"
        self.assertEqual(len(set(self.actors())), 3)

    def test_greenlets_in_one_thread_are_separate_actors(self):
        greenlets = [threading.Thread(), threading.Thread()]  # Stand-ins for greenlets.
        with mock.patch.dict(sys.modules, greenlet=SimpleNamespace(getcurrent=lambda: greenlets[0])):
            with self.locks.lock("a"):
                greenlets.reverse()
                with self.locks.lock("b"):
                    pass
                greenlets.reverse()
                with self.locks.lock("c"):
                    pass
        first, second, third = self.actors()
        self.assertNotEqual(first, second)
        self.assertEqual(first, third)


if __name__ == "__main__":
    unittest.main()
