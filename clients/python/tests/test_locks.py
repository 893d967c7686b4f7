"""What the Python API adds to the contract in tests/clients."""

import asyncio
import json
import pickle
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest import mock

import dev_node
from leasehold_client import AsyncLocks, LeaseholdError, LockLost, Locks, NotAcquired, Refused, Unavailable, permits
from leasehold_client._hold.engine import engine
from leasehold_client._hold.hold import Hold
from leasehold_client.testing import AsyncFakeLocks, FakeLocks
from support import TIMEOUT_S, delayed_releases, wait_for_renewal, wait_until


class BlockingLockTest(unittest.TestCase):
    def setUp(self):
        self.locks = FakeLocks()

    def test_lock_object_is_reusable_but_not_reentrant(self):
        lock = self.locks.lock("orders")
        self.assertRaisesRegex(LeaseholdError, "orders: the lock has not been acquired", lock.check)
        for token in 1, 2:
            with lock:
                self.assertEqual((lock.token, lock.left > 0), (token, True))
                self.assertRaisesRegex(LeaseholdError, "call lock.* for each use", lock.acquire)
                self.assertRaisesRegex(LeaseholdError, "no slot", getattr, lock, "slot")
            self.assertEqual(lock.left, 0)
            self.assertRaisesRegex(LockLost, "lost orders: already released", lock.check)

    def test_fake_grants_by_priority_then_arrival(self):
        self.locks.make_busy("deploy")
        granted = []
        with ThreadPoolExecutor(4) as threads:
            for number, priority in enumerate([-1, 0, 7, 7]):
                threads.submit(self.locks.lock("deploy", priority=priority, timeout=TIMEOUT_S)(granted.append), number)
                wait_until(lambda: self.locks.get("deploy").waiter_count > number)
            self.locks.make_free("deploy")
        self.assertEqual(granted, [2, 3, 1, 0])

    def test_priority_must_be_an_integer(self):
        for priority in 1.5, "1", True:
            self.assertRaisesRegex(TypeError, "priority=.*expected an integer", self.locks.lock, "deploy", priority=priority)

    def test_fake_names_the_slots_of_each_lock(self):
        with self.locks.lock(permits("gpus", 2, limit=4), permits(7, limit=4), "model") as lock:
            self.assertEqual([lock.slots_of(name) for name in ("gpus", 7, "model")], [(0, 1), (0,), ()])
            self.assertEqual(lock.slots, {"7": 0})
            self.assertRaisesRegex(LeaseholdError, "'typo' is not one of the acquired locks", lock.slots_of, "typo")

    def test_lost_lock_object_is_reusable_only_after_its_release(self):
        lock = self.locks.lock("orders")
        lock.acquire()
        self.locks.lose("orders")
        for acquire in lock.acquire, lock.__enter__:
            self.assertRaisesRegex(LeaseholdError, "has not been released; call lock.* for each use", acquire)
        self.assertEqual(lock.token, 1)
        self.assertRaises(LockLost, lock.release)
        with lock:
            self.assertEqual(lock.token, 2)

    def test_block_keeps_its_token_after_another_thread_has_released_the_lock(self):
        for is_reentrant in False, True:
            lock = self.locks.lock("orders", reentrant=is_reentrant)
            with ThreadPoolExecutor() as threads:
                with lock:
                    token = lock.token
                    threads.submit(lock.release).result()
                    self.assertRaisesRegex(LeaseholdError, "another thread or task", threads.submit(lock.acquire).result)
                    self.assertEqual(lock.token, token)
                self.assertTrue(threads.submit(lock.acquire).result())
            lock.release()

    def test_block_can_release_and_acquire_its_own_lock(self):
        with self.locks.lock("orders") as lock:
            lock.release()
            self.assertTrue(lock.acquire())
        self.assertTrue(self.locks.get("orders").is_free)

    def test_release_from_another_thread_cancels_a_wait(self):
        self.locks.make_busy("orders")
        lock = self.locks.lock("orders")
        with ThreadPoolExecutor() as threads:
            acquired = threads.submit(lock.acquire)
            wait_until(lambda: self.locks.get("orders").waiter_count)
            lock.release()
        self.assertFalse(acquired.result())

    def test_decorator_holds_the_lock_during_each_call(self):
        @self.locks.lock("orders")
        async def work():
            await asyncio.sleep(0)
            return self.locks.leader("orders").token

        leader = self.locks.lock("orders")(self.locks.leader)
        self.assertEqual([leader("orders").token, asyncio.run(work()), asyncio.run(work())], [1, 2, 3])

    def test_decorator_rejects_generators_and_wrapped_coroutines(self):
        def rows():
            yield 1

        async def pages():
            yield 1

        for function in rows, pages:
            for locks in self.locks, AsyncFakeLocks():
                self.assertRaisesRegex(TypeError, f"{function.__name__} is a generator.*use `with`", locks.lock("orders"), function)
        self.assertRaisesRegex(TypeError, "decorate the `async def` itself", self.locks.lock("orders")(lambda: asyncio.sleep(0)))

    def test_loss_is_raised_once_and_masks_no_other_exception(self):
        with self.locks.lock("orders") as lock:
            self.locks.lose("orders", note="stuck")
            with self.assertRaisesRegex(LockLost, "lost orders: force-released .*stuck") as caught:
                lock.release_in_background()
        self.assertEqual((caught.exception.reason, caught.exception.note), ("forced", "stuck"))
        with self.assertRaises(ZeroDivisionError), self.locks.lock("orders"):
            self.locks.lose("orders")
            raise ZeroDivisionError

    def test_lost_event_from_before_the_acquire_follows_its_own_lock(self):
        lock = self.locks.lock("orders", timeout=0)
        lost, other = lock.lost, self.locks.lock("invoices").lost
        self.locks.make_busy("orders")
        self.assertFalse(lock.acquire())
        self.locks.make_free("orders")
        with lock:
            pass
        after_release = lock.lost
        with suppress(LockLost), lock:
            self.assertFalse(lost.is_set())
            self.locks.lose("orders")
        self.assertEqual([event.is_set() for event in (lost, after_release, lock.lost, other)], [True, False, True, False])
        with lock:
            self.assertFalse(lock.lost.is_set())
        self.assertFalse(lock.lost.is_set())

    @mock.patch("leasehold_client._hold.releases.PENDING_RELEASES_MAX", 1)
    @mock.patch("leasehold_client._hold.hold.TRY_LOCK_MS", 10)
    def test_every_acquire_waits_while_too_many_releases_are_pending(self):
        with delayed_releases(), self.locks.lock("orders") as lock:
            lock.release_in_background()
            self.assertRaisesRegex(Unavailable, "still unconfirmed", self.locks.lock("invoices", timeout=0).acquire)

    def test_pause_before_the_first_step_does_not_end_the_wait_for_a_release(self):
        start, real_now, waits = Hold._start, engine().now, []

        def start_after_pause(hold):
            with mock.patch.object(engine(), "now", lambda: real_now() + 20_000):
                start(hold)
            waits.append(hold)

        with ThreadPoolExecutor() as pool:
            with delayed_releases(), self.locks.lock("orders") as lock:
                lock.release_in_background()
                with mock.patch.object(Hold, "_start", start_after_pause):
                    is_acquired = pool.submit(self.locks.lock("orders", timeout=0).acquire)
                    wait_until(lambda: waits)
            self.assertTrue(is_acquired.result(TIMEOUT_S))

    def test_huge_timeouts_are_accepted(self):
        for timeout in float("inf"), 10**400:
            with self.locks.lock("orders", timeout=timeout) as lock:
                lock.check()

    def test_fake_controls_check_their_preconditions(self):
        self.locks.make_busy("a", owner="carol", value="host-3")
        self.assertEqual((self.locks.leader("a").owner, self.locks.leader("a").value), ("carol", "host-3"))
        self.assertTrue(FakeLocks().get("a").is_free)
        self.assertRaisesRegex(LeaseholdError, "it is not free", self.locks.make_busy, "a")
        self.assertRaisesRegex(LeaseholdError, "it is not held", self.locks.lose, "b")
        self.locks.lock("b", min_hold=3600)(lambda: None)()
        self.locks.make_free("b")
        self.assertTrue(self.locks.get("b").is_free)

    @mock.patch("leasehold_client._watch.UNREAD_MAX", 2)
    def test_slow_reader_misses_no_events(self):
        with self.locks.watch("a") as watch:
            self.assertRaises(TimeoutError, watch.next, 0.01)
            for _ in range(5):
                self.locks.lock("a")(lambda: None)()
            self.assertEqual([watch.next(TIMEOUT_S).type for _ in range(10)], ["granted", "released"] * 5)

    def test_clients_with_the_same_settings_share_connections(self):
        first, second = (Locks(dev_node.address(), owner=owner).cluster()[1] for owner in "ab")
        self.assertIs(first, second)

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
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)  # Debug mode would warn about a blocked loop.
        self.locks = AsyncFakeLocks()

    async def test_cancelling_the_holder_releases_the_lock(self):
        async with self.locks.watch("orders") as events:
            with self.assertRaises(TimeoutError):
                await events.next(0.01)
            entered = asyncio.Event()

            @self.locks.lock("orders")
            async def work():
                entered.set()
                await asyncio.Event().wait()

            task = asyncio.create_task(work())
            await entered.wait()
            task.cancel()
            self.assertEqual([(await events.next(TIMEOUT_S)).type for _ in range(2)], ["granted", "released"])

    async def test_lock_is_renewed_while_the_event_loop_is_blocked(self):
        async with self.locks.lock("orders", ttl=6) as lock:
            wait_for_renewal(lock)

    async def test_results_are_by_name_and_in_seconds(self):
        async with self.locks.lock("a", permits("gpu", limit=2), min_hold=60) as lock:
            self.assertEqual((lock.tokens, lock.slots, lock.slot), ({"a": 1, "gpu": 2}, {"gpu": 0}, 0))
            self.assertEqual((await self.locks.leader("a")).min_hold, 60)

    async def test_unserializable_request_does_not_affect_its_batch(self):
        locks = AsyncLocks(dev_node.address(), namespace="batch")
        uses = (locks.lock(number, metadata=text, timeout=1)(asyncio.sleep)(0) for number, text in enumerate(["a", b"b", "\ud800", "d"]))
        results = await asyncio.gather(*uses, return_exceptions=True)
        self.assertEqual(list(map(type, results)), [type(None), Unavailable, Refused, type(None)])

    async def test_batches_stay_within_the_size_limit_of_a_node(self):
        locks = AsyncLocks(dev_node.address(), namespace="large", ttl=720)
        async with locks.lock("connection"):
            await asyncio.gather(*(locks.lock(number, value="v" * 4096)(asyncio.sleep)(0) for number in range(256)))
