"""The public API, tested against in-process fake nodes."""

import asyncio
import json
import pickle
import threading
import unittest

from fake import FakeCluster, FakeNode
from leasehold_client import AsyncLocks, LeaseholdError, LockLost, Locks, NotAcquired, Refused, Unavailable, permits, shared


class BlockingLockTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address)

    def test_with_block_acquires_and_releases_the_lock(self):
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

    def test_acquire_returns_whether_it_succeeded(self):
        first, second = self.locks.lock("orders"), self.locks.lock("orders", timeout=0.5)
        self.assertTrue(first.acquire())
        self.assertFalse(second.acquire())
        first.release()
        first.release()
        self.assertTrue(second.acquire())
        second.release()

    def test_waiter_is_granted_the_lock_after_a_release(self):
        first, tokens = self.locks.lock("orders"), []
        first.acquire()

        def wait():
            with self.locks.lock("orders") as lock:
                tokens.append(lock.token)

        waiter = threading.Thread(target=wait)
        waiter.start()
        self.cluster.wait_until(lambda: len(self.cluster.holds) == 2)
        first.release()
        waiter.join()
        self.assertEqual(tokens, [1002])

    def test_multiple_locks_and_modes_are_sent_in_one_request(self):
        with self.locks.lock("a", shared("b"), permits("c", limit=5), metadata="why", lock_delay=1.5) as lock:
            self.assertEqual(list(lock.tokens), ["a", "b", "c"])
        request = self.cluster.request_bodies()[0]
        self.assertEqual(request["locks"], ["a", {"name": "b", "mode": "shared"}, {"name": "c", "permits": 1, "limit": 5}])
        self.assertEqual((request["metadata"], request["lock_delay_ms"]), ("why", 1500))

    def test_decorator_acquires_the_lock_for_each_call(self):
        @self.locks.lock("orders")
        def work(number):
            return number, self.cluster.holder("orders")["token"]

        self.assertEqual([work(1), work(2)], [(1, 1001), (2, 1002)])

    def test_decorated_coroutine_holds_the_lock_until_it_returns(self):
        @self.locks.lock("orders")
        async def work():
            await asyncio.sleep(0)
            return self.cluster.holder("orders")["token"]

        async def twice():
            return sorted(await asyncio.gather(work(), work()))

        self.assertEqual(asyncio.run(twice()), [1001, 1002])

    def test_decorator_rejects_generators_and_wrapped_coroutines(self):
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

    def test_lock_object_is_reusable_but_not_reentrant(self):
        lock = self.locks.lock("orders")
        self.assertRaisesRegex(LeaseholdError, "orders: the lock has not been acquired", lock.check)
        with lock:
            self.assertRaisesRegex(LeaseholdError, "call lock.* for each use", lock.acquire)
        with lock:
            self.assertEqual(lock.token, 1002)

    def test_force_release_raises_lock_lost_with_the_note(self):
        with self.assertRaisesRegex(LockLost, "lost orders: force-released .*host-3 burnt down") as caught:
            with self.locks.lock("orders", ttl=3) as lock:
                self.cluster.force_release("orders", "host-3 burnt down")
                self.assertTrue(lock.lost.wait(30))
                self.assertRaises(LockLost, lock.check)
        self.assertEqual((caught.exception.reason, caught.exception.note), ("forced", "host-3 burnt down"))

    def test_loss_discovered_by_the_release_is_raised(self):
        with self.assertRaises(LockLost):
            with self.locks.lock("orders"):
                self.cluster.force_release("orders", "")

    def test_lock_lost_does_not_mask_an_exception_from_the_block(self):
        with self.assertRaises(ZeroDivisionError):
            with self.locks.lock("orders"):
                self.cluster.force_release("orders", "")
                raise ZeroDivisionError

    def test_api_error_raises_refused_with_its_reason(self):
        self.node.mode = (400, '{"reason": "INVALID_FIELD", "message": "locks[0]: has 300 bytes, at most 256"}')
        with self.assertRaisesRegex(Refused, "has 300 bytes") as caught:
            self.locks.lock("o" * 300).acquire()
        self.assertEqual(caught.exception.reason, "INVALID_FIELD")

    def test_deadlock_error_describes_the_cycle(self):
        cycle = '[{"owner": "eve", "actor": "7f/thread-1", "waits_for": "a"}, {"owner": "bob", "actor": null, "waits_for": "b"}]'
        self.node.mode = (200, f'{{"state": "refused", "reason": "deadlock", "cycle": {cycle}}}')
        with self.assertRaisesRegex(NotAcquired, "eve in thread-1 waits for a, bob waits for b"):
            self.locks.lock("a").acquire()

    def test_actor_is_sent_only_for_with_blocks(self):
        with self.locks.lock("a"):
            pass
        lock = self.locks.lock("a")
        lock.acquire()
        threading.Thread(target=lock.release).start()
        self.cluster.wait_until(lambda: len(self.cluster.request_bodies("/v1/release")) == 2)
        self.assertEqual(["actor" in body for body in self.cluster.request_bodies()], [True, False])


class ExceptionTest(unittest.TestCase):
    def test_exceptions_survive_pickle_and_json_round_trips(self):
        for error in [
            NotAcquired("a is held by bob", "held", {"holders": [{"owner": "bob"}]}),
            LockLost("a: the lock is lost", "forced", "host-3 burnt down"),
            Refused("a: has 300 bytes", "INVALID_FIELD"),
            Unavailable("a: no node can grant it"),
        ]:
            with self.subTest(error):
                copy = pickle.loads(pickle.dumps(error))
                self.assertEqual((type(copy), str(copy), vars(copy)), (type(error), str(error), vars(error)))
                rebuilt = type(error)(*json.loads(json.dumps(error.args)))  # as Celery does
                self.assertEqual((str(rebuilt), getattr(rebuilt, "reason", "")), (str(error), getattr(error, "reason", "")))


class AsyncLockTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        node = FakeNode(self.cluster)
        self.addCleanup(node.stop)
        self.locks = AsyncLocks(node.address)

    async def test_lock_is_mutually_exclusive_between_tasks(self):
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

    async def test_try_lock_on_a_held_lock_fails_immediately(self):
        async with self.locks.lock("orders"):
            self.assertFalse(await self.locks.lock("orders", timeout=0).acquire())
            with self.assertRaises(NotAcquired):
                async with self.locks.lock("orders", timeout=0):
                    self.fail("acquired a lock that is already held")

    async def test_loss_wakes_a_task_waiting_on_the_lost_event(self):
        with self.assertRaises(LockLost):
            async with self.locks.lock("orders", ttl=3) as lock:
                self.cluster.force_release("orders", "")
                await lock.lost.wait()
                self.assertRaises(LockLost, lock.check)

    async def test_decorated_coroutine_acquires_the_lock(self):
        @self.locks.lock("orders")
        async def work():
            return self.cluster.holder("orders")["token"]

        self.assertEqual(await work(), 1001)


if __name__ == "__main__":
    unittest.main()
