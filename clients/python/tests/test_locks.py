"""What users do with locks, against nodes in this process."""

import asyncio
import json
import pickle
import threading
import unittest

from fake import Cluster, Node
from leasehold_client import AsyncLocks, LeaseholdError, LockLost, Locks, NotAcquired, Refused, Unavailable, permits, shared


class Blocking(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.node = Node(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address)

    def test_a_lock_is_held_within_the_block_and_free_after_it(self):
        with self.locks.lock("orders") as lock:
            self.assertEqual(lock.token, 1001)
            self.assertGreater(lock.left, 0)
            lock.check()
            with self.assertRaisesRegex(NotAcquired, "orders is held by .*@.*:[0-9]+"):
                self.locks.lock("orders", timeout=0).__enter__()
        self.assertFalse(lock.lost.is_set())
        self.assertEqual(lock.left, 0)
        self.assertRaisesRegex(LockLost, "lost orders: already released", lock.check)
        self.assertIsNone(self.cluster.holder("orders"))

    def test_acquire_says_whether_the_lock_is_held(self):
        first, second = self.locks.lock("orders"), self.locks.lock("orders", timeout=0.5)
        self.assertTrue(first.acquire())
        self.assertFalse(second.acquire())
        first.release()
        first.release()
        self.assertTrue(second.acquire())
        second.release()

    def test_who_waits_gets_the_lock_when_it_is_given_back(self):
        first, tokens = self.locks.lock("orders"), []
        first.acquire()

        def wait():
            with self.locks.lock("orders") as lock:
                tokens.append(lock.token)

        waiter = threading.Thread(target=wait)
        waiter.start()
        self.cluster.until(lambda: len(self.cluster.holds) == 2)
        first.release()
        waiter.join()
        self.assertEqual(tokens, [1002])

    def test_several_locks_and_modes_are_asked_for_at_once(self):
        with self.locks.lock("a", shared("b"), permits("c", limit=5), metadata="why", lock_delay=1.5) as lock:
            self.assertEqual(list(lock.tokens), ["a", "b", "c"])
        asked = self.cluster.sends()[0]
        self.assertEqual(asked["locks"], ["a", {"name": "b", "mode": "shared"}, {"name": "c", "permits": 1, "limit": 5}])
        self.assertEqual((asked["metadata"], asked["lock_delay_ms"]), ("why", 1500))

    def test_a_decorated_function_takes_the_lock_for_each_call(self):
        @self.locks.lock("orders")
        def work(number):
            return number, self.cluster.holder("orders")["token"]

        self.assertEqual([work(1), work(2)], [(1, 1001), (2, 1002)])

    def test_a_decorated_coroutine_holds_the_lock_until_it_is_done(self):
        @self.locks.lock("orders")
        async def work():
            await asyncio.sleep(0)
            return self.cluster.holder("orders")["token"]

        async def twice():
            return sorted(await asyncio.gather(work(), work()))

        self.assertEqual(asyncio.run(twice()), [1001, 1002])

    def test_what_would_run_without_the_lock_is_not_decorated(self):
        def rows():
            yield 1

        async def pages():
            yield 1

        async def work():
            pass

        for function in rows, pages:
            for locks in self.locks, AsyncLocks(self.node.address):
                self.assertRaisesRegex(TypeError, f"{function.__name__} is a generator.*use `with`", locks.lock("orders"), function)
        self.assertRaisesRegex(TypeError, "decorate the `async def` itself", self.locks.lock("orders")(lambda: work()))

    def test_one_object_is_for_one_use_at_a_time(self):
        lock = self.locks.lock("orders")
        self.assertRaisesRegex(LeaseholdError, "orders: the lock has not been acquired", lock.check)
        with lock:
            self.assertRaisesRegex(LeaseholdError, "call lock.* for each use", lock.acquire)
        with lock:
            self.assertEqual(lock.token, 1002)

    def test_an_operator_takes_the_lock_away(self):
        with self.assertRaisesRegex(LockLost, "lost orders: force-released .*host-3 burnt down") as caught:
            with self.locks.lock("orders", ttl=3) as lock:
                self.cluster.force("orders", "host-3 burnt down")
                self.assertTrue(lock.lost.wait(30))
                self.assertRaises(LockLost, lock.check)
        self.assertEqual((caught.exception.reason, caught.exception.note), ("forced", "host-3 burnt down"))

    def test_a_loss_that_only_the_release_hears_of_is_told(self):
        with self.assertRaises(LockLost):
            with self.locks.lock("orders"):
                self.cluster.force("orders", "")

    def test_an_error_within_the_block_is_not_replaced_by_the_loss(self):
        with self.assertRaises(ZeroDivisionError):
            with self.locks.lock("orders"):
                self.cluster.force("orders", "")
                raise ZeroDivisionError

    def test_an_error_of_the_api_names_its_cause(self):
        self.node.mood = (400, '{"reason": "INVALID_FIELD", "message": "locks[0]: has 300 bytes, at most 256"}')
        with self.assertRaisesRegex(Refused, "has 300 bytes") as caught:
            self.locks.lock("o" * 300).acquire()
        self.assertEqual(caught.exception.reason, "INVALID_FIELD")

    def test_a_deadlock_is_told_with_its_cycle(self):
        cycle = '[{"owner": "eve", "actor": "7f/thread-1", "waits_for": "a"}, {"owner": "bob", "actor": null, "waits_for": "b"}]'
        self.node.mood = (200, f'{{"state": "refused", "reason": "deadlock", "cycle": {cycle}}}')
        with self.assertRaisesRegex(NotAcquired, "eve in thread-1 waits for a, bob waits for b"):
            self.locks.lock("a").acquire()

    def test_threads_are_told_apart_only_where_they_hold_to_the_end(self):
        with self.locks.lock("a"):
            pass
        lock = self.locks.lock("a")
        lock.acquire()
        threading.Thread(target=lock.release).start()
        self.cluster.until(lambda: len(self.cluster.sends("/v1/release")) == 2)
        self.assertEqual(["actor" in body for body in self.cluster.sends()], [True, False])


class Errors(unittest.TestCase):
    def test_an_error_reaches_another_process_whole(self):
        for error in [
            NotAcquired("a is held by bob", "held", {"holders": [{"owner": "bob"}]}),
            LockLost("a: the lock is lost", "forced", "host-3 burnt down"),
            Refused("a: has 300 bytes", "INVALID_FIELD"),
            Unavailable("a: no node can grant it"),
        ]:
            with self.subTest(error):
                copy = pickle.loads(pickle.dumps(error))
                self.assertEqual((type(copy), str(copy), vars(copy)), (type(error), str(error), vars(error)))
                told = type(error)(*json.loads(json.dumps(error.args)))  # as Celery does
                self.assertEqual((str(told), getattr(told, "reason", "")), (str(error), getattr(error, "reason", "")))


class Asyncio(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.cluster = Cluster()
        node = Node(self.cluster)
        self.addCleanup(node.stop)
        self.locks = AsyncLocks(node.address)

    async def test_tasks_hold_a_lock_one_after_the_other(self):
        inside, tokens = 0, []

        async def work():
            nonlocal inside
            async with self.locks.lock("orders") as lock:
                inside += 1
                await asyncio.sleep(0)
                self.assertEqual(inside, 1)
                tokens.append(lock.token)
                inside -= 1

        await asyncio.gather(*(work() for _ in range(20)))
        self.assertEqual(tokens, list(range(1001, 1021)))

    async def test_a_try_returns_at_once(self):
        async with self.locks.lock("orders"):
            self.assertFalse(await self.locks.lock("orders", timeout=0).acquire())
            with self.assertRaises(NotAcquired):
                async with self.locks.lock("orders", timeout=0):
                    self.fail("two hold the lock")

    async def test_a_loss_reaches_a_task_that_waits_for_it(self):
        with self.assertRaises(LockLost):
            async with self.locks.lock("orders", ttl=3) as lock:
                self.cluster.force("orders", "")
                await lock.lost.wait()
                self.assertRaises(LockLost, lock.check)

    async def test_a_decorated_coroutine_takes_the_lock(self):
        @self.locks.lock("orders")
        async def work():
            return self.cluster.holder("orders")["token"]

        self.assertEqual(await work(), 1001)


if __name__ == "__main__":
    unittest.main()
