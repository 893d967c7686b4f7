"""Requests that share a pool thread, each in its own context, are separate holders."""

import asyncio
import unittest
from contextvars import copy_context

from leasehold_client import NotAcquired
from leasehold_client.testing import FakeLocks


class ContextTest(unittest.TestCase):
    def setUp(self):
        self.locks = FakeLocks()

    def lock(self, name="a", reentrant=False, timeout=30):
        return self.locks.lock(name, timeout=timeout, reentrant=reentrant)

    def enter(self, context, lock):
        """Enters a `with` block that stays open after its thread has returned to the pool."""
        self.addCleanup(context.run(lock.__enter__).release)

    def failure(self, context, lock):
        with self.assertRaises(NotAcquired) as caught:
            self.enter(context, lock)
        return caught.exception.reason

    def test_requests_that_inherit_a_hold_still_wait_for_each_other(self):
        with self.lock("parent", reentrant=True):
            self.enter(copy_context(), self.lock(reentrant=True))
            self.assertEqual(self.failure(copy_context(), self.lock(reentrant=True, timeout=0.05)), "timeout")

    def test_next_request_does_not_reenter_an_explicit_acquire(self):
        lock = self.lock(reentrant=True)
        self.assertTrue(copy_context().run(lock.acquire))
        self.addCleanup(lock.release)
        self.assertFalse(copy_context().run(self.lock(reentrant=True, timeout=0).acquire))

    def test_each_request_can_nest_and_deadlock(self):
        requests = {"a": copy_context(), "b": copy_context()}
        for name, context in [*requests.items()] * 2:
            self.enter(context, self.lock(name, reentrant=True))
        for name, context in requests.items():
            self.assertEqual(self.failure(context, self.lock(name)), "deadlock")

    def test_context_copied_inside_a_block_is_nested(self):
        with self.lock(reentrant=True):
            self.enter(copy_context(), self.lock(reentrant=True))
            self.assertEqual(self.failure(copy_context(), self.lock()), "deadlock")

    def test_blocking_the_event_loop_of_the_holder_is_a_deadlock(self):
        async def block():
            return self.failure(copy_context(), self.lock())

        async def main():
            sibling = asyncio.create_task(block())
            with self.lock():
                return await sibling

        self.assertEqual(asyncio.run(main()), "deadlock")
