"""How a decorated function gets its fencing token."""

import asyncio
import unittest
from concurrent.futures import ThreadPoolExecutor

from leasehold_client import LeaseholdError, LockLost, current_lock, permits
from leasehold_client.testing import AsyncFakeLocks, FakeLocks


class CurrentLockTest(unittest.TestCase):
    def setUp(self):
        self.locks = FakeLocks()

    def assert_has_no_lock(self, name):
        self.assertRaisesRegex(LeaseholdError, f"no decorator holds the lock '{name}'", current_lock, name)

    def test_finds_the_lock_of_each_decorator_by_name(self):
        @self.locks.lock(7)
        @self.locks.lock("orders", permits("gpus", limit=2))
        def work():
            self.assertEqual(current_lock(7).token, self.locks.leader(7).token)
            self.assertEqual(current_lock("orders").token, self.locks.leader("orders").token)
            self.assertEqual(current_lock("gpus").tokens["gpus"], self.locks.get("gpus").holders[0].token)
            self.assertEqual(current_lock("gpus").slot, 0)
            self.assert_has_no_lock("other")
            raise KeyError

        self.assertRaises(KeyError, work)
        self.assert_has_no_lock("orders")

    def test_reentry_has_the_outer_token(self):
        @self.locks.lock("orders", reentrant=True)
        def tokens(depth):
            return (tokens(depth - 1) if depth else []) + [current_lock("orders").token]

        self.assertEqual(tokens(2), [1, 1, 1])

    def test_call_keeps_its_token_while_its_successor_runs(self):
        tokens = []

        @self.locks.lock("orders")
        def work(is_first):
            if is_first:
                self.locks.lose("orders")
                with ThreadPoolExecutor() as threads:
                    threads.submit(work, False).result()
            tokens.append(current_lock("orders").token)

        self.assertRaises(LockLost, work, True)
        self.assertEqual(tokens, [2, 1])

    def test_task_keeps_its_token_while_its_successor_runs(self):
        tokens = []

        @self.locks.lock("orders")
        async def work(started, resume):
            started.set()
            try:
                await resume.wait()
            finally:
                await resume.wait()  # The loss cancels the first wait.
                tokens.append(current_lock("orders").token)

        async def main():
            first_started, second_started, resume = asyncio.Event(), asyncio.Event(), asyncio.Event()
            first = asyncio.create_task(work(first_started, second_started))
            await first_started.wait()
            self.locks.lose("orders")
            second = asyncio.create_task(work(second_started, resume))
            with self.assertRaises(LockLost):
                await first
            resume.set()
            await second

        asyncio.run(main())
        self.assertEqual(tokens, [1, 2])

    def test_child_task_has_the_lock_until_the_call_returns(self):
        async def token():
            return current_lock("orders").token

        async def outlive(returned):
            await returned.wait()
            self.assert_has_no_lock("orders")

        @AsyncFakeLocks().lock("orders")
        async def work(returned):
            self.assertEqual(await asyncio.create_task(token()), 1)
            return asyncio.create_task(outlive(returned))

        async def main():
            returned = asyncio.Event()
            child = await work(returned)
            returned.set()
            await child

        asyncio.run(main())
