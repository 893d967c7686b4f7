"""The same scenarios against the in-memory fake and a real node, so that the two cannot drift apart."""

import asyncio
import queue
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import dev_node
from leasehold_client import AsyncLocks, LeaseholdError, LockLost, Locks, NotAcquired, Refused, permits, shared
from leasehold_client.testing import AsyncFakeLocks, FakeLocks

TIMEOUT_S = 30


class Scenarios:
    def setUp(self):
        self.reports = queue.SimpleQueue()
        self.alice, self.bob = self.client(owner="alice", on_lock=self.reports.put), self.client(owner="bob")
        self.threads = ThreadPoolExecutor()
        self.addCleanup(self.threads.shutdown)

    def hold(self, client, *names, **options):
        lock = client.lock(*names, timeout=TIMEOUT_S, **options)
        self.assertTrue(lock.acquire())
        self.addCleanup(lambda: lock.lost.is_set() or lock.release())
        return lock

    def enqueue(self, name, acquire):
        """Runs `acquire` on another thread, and returns its future once it is queued for the lock `name`."""
        waiters = self.bob.get(name).waiter_count
        with self.bob.watch(name) as events:
            future = self.threads.submit(acquire)
            while self.bob.get(name).waiter_count == waiters:
                events.next(TIMEOUT_S)
        return future

    def test_get_shows_the_holder(self):
        self.assertTrue(self.bob.get("a").is_free)
        with self.alice.lock("a", metadata="job 7", value="höst:1") as lock:
            info = self.bob.get("a")
            self.assertRaisesRegex(NotAcquired, "^a is held by alice$", self.bob.lock("a", timeout=0).__enter__)
        (holder,) = info.holders
        self.assertEqual((info.name, info.is_held, info.is_free), ("a", True, False))
        self.assertEqual((holder.owner, holder.token, holder.mode, holder.slot), ("alice", lock.token, "exclusive", None))
        self.assertEqual((holder.metadata, holder.value), ("job 7", "höst:1"))
        self.assertTrue(self.bob.get("a").is_free)

    @mock.patch("leasehold_client._reader.PAGE_SIZE", 2)
    def test_list_returns_all_pages_of_a_prefix(self):
        self.hold(self.alice, "job/3", "job/1", "other", "job/2")
        self.assertEqual([info.name for info in self.bob.list("job/")], ["job/1", "job/2", "job/3"])
        self.assertEqual(len(self.bob.list()), 4)

    def test_readers_share_a_lock_but_do_not_overtake_a_writer(self):
        with self.alice.lock(shared("a")), self.bob.lock(shared("a"), timeout=0):
            self.assertIsNone(self.bob.leader("a"))
            writer = self.enqueue("a", lambda: self.hold(self.bob, "a", "b"))
            reader = self.enqueue("a", lambda: self.hold(self.alice, shared("a")))
            self.assertFalse(self.alice.lock("b", timeout=0).acquire())
        writer.result().release()
        self.assertGreater(reader.result().token, writer.result().token)

    def test_wait_in_a_cycle_is_a_deadlock(self):
        with self.alice.lock("a"):
            other = self.enqueue("a", self.bob.lock("b")(self.bob.lock("a")(lambda: None)))
            self.assertRaisesRegex(NotAcquired, "alice .* waits for b, bob .* waits for a$", self.alice.lock("b", timeout=30).__enter__)
        other.result()

    def test_single_permit_gets_the_lowest_free_slot(self):
        gpu = permits("gpu", limit=5)
        held = [self.hold(self.alice, gpu) for _ in range(3)]
        self.assertEqual([lock.slot for lock in held], [0, 1, 2])
        held[1].release()
        self.assertEqual(self.hold(self.bob, "z", gpu).slots, {"gpu": 1})
        self.assertRaisesRegex(LeaseholdError, "no slot", getattr, self.hold(self.bob, permits("gpu", 2, limit=5)), "slot")
        self.assertEqual({holder.slot for holder in self.bob.get("gpu").holders}, {0, 1, 2, None})
        self.assertFalse(self.bob.lock(gpu, timeout=0).acquire())
        self.assertRaisesRegex(Refused, "LIMIT_CONFLICT", self.bob.lock(permits("gpu", limit=9)).acquire)

    def test_min_hold_reserves_the_lock_and_slot_after_release(self):
        with self.alice.lock("a", permits("gpu", limit=2), min_hold=3600) as lock:
            self.assertEqual(self.bob.leader("a").min_hold, 3600)
        (info,) = self.bob.list("a")
        self.assertEqual((info.is_held, info.is_free), (False, False))
        self.assertEqual([(reservation.owner, reservation.token) for reservation in info.reservations], [("alice", lock.token)])
        self.assertRaisesRegex(NotAcquired, r"a is reserved for another \d+ s", self.alice.lock("a", timeout=0).__enter__)
        self.assertEqual(self.hold(self.bob, permits("gpu", limit=2)).slot, 1)

    def test_waiter_is_granted_after_the_min_hold(self):
        start = time.monotonic()
        self.hold(self.alice, "a", min_hold=0.2).release()
        self.hold(self.bob, "a")
        self.assertGreaterEqual(time.monotonic() - start, 0.19)

    def test_force_release_overrides_min_hold_but_starts_the_lock_delay(self):
        for name, options, is_free in ("a", {"min_hold": 3600}, True), ("b", {"lock_delay": 60}, False):
            with self.assertRaisesRegex(LockLost, "force-released"), self.alice.lock(name, **options):
                self.lose(name, note="stuck")
            self.assertEqual(self.bob.get(name).is_free, is_free)

    def test_invalid_requests_are_rejected(self):
        lock = self.alice.lock
        for invalid in lock("a", min_hold=90_000), lock("a", value="x" * 4097), lock(""), lock("a", "a"), lock(permits("a", 3, limit=2)):
            self.assertRaisesRegex(Refused, "INVALID_FIELD", invalid.acquire)
        for read in self.alice.get, self.alice.watch, self.alice.watch_leader:
            self.assertRaisesRegex(Refused, "INVALID_FIELD", read, "x" * 513)

    def test_watch_yields_matching_events_in_order(self):
        with self.bob.watch_prefix("job/") as jobs, self.bob.watch("job/2") as second, self.bob.watch_prefix("") as everything:
            tokens = {}
            for name in "other", "job/1", "job/2":
                with self.alice.lock(name) as lock:
                    tokens.update(lock.tokens)
            for watch, names in (jobs, ["job/1", "job/2"]), (second, ["job/2"]), (everything, tokens):
                expected = [(kind, name, "alice", tokens[name]) for name in names for kind in ("granted", "released")]
                events = [watch.next(TIMEOUT_S) for _ in expected]
                self.assertEqual([(event.type, event.name, event.owner, event.token) for event in events], expected)
            self.assertRaises(TimeoutError, jobs.next, 0.01)
            rest = self.threads.submit(list, jobs)
        self.assertEqual(rest.result(TIMEOUT_S), [])

    def test_watch_leader_yields_each_change_once(self):
        with self.bob.watch_leader("a") as leaders:
            self.assertIsNone(leaders.next(TIMEOUT_S))
            with self.alice.lock("a", value="host-1"):
                self.assertEqual(leaders.next(TIMEOUT_S).value, "host-1")
                successor = self.enqueue("a", lambda: self.hold(self.bob, "a", value="host-2"))
            self.assertEqual(leaders.next(TIMEOUT_S).value, "host-2")
            successor.result().release()
            self.assertIsNone(leaders.next(TIMEOUT_S))

    def test_reentrant_lock_is_held_until_the_outermost_release(self):
        with self.alice.lock("a", reentrant=True) as outer:
            with self.alice.lock("a", reentrant=True) as inner:
                self.assertEqual(inner.token, outer.token)
            self.assertTrue(self.bob.get("a").is_held)
            self.assertRaisesRegex(NotAcquired, "deadlock.*reentrant=True", self.alice.lock("a", timeout=TIMEOUT_S).__enter__)
        self.assertTrue(self.bob.get("a").is_free)

    def test_hook_reports_every_outcome_once(self):
        with self.alice.lock("a"):
            self.alice.lock("a", timeout=0.05).acquire()
            waiter = self.alice.lock("b", "a")
            waiting = self.enqueue("b", waiter.acquire)
            waiter.release()
            self.assertFalse(waiting.result())
        self.assertRaises(Refused, self.alice.lock("").acquire)
        with self.assertRaises(LockLost), self.alice.lock("c"):
            self.lose("c", note="stuck")
        reports = [self.reports.get(timeout=TIMEOUT_S) for _ in range(7)]
        self.assertEqual(
            [f"{report.outcome} {report.name}" for report in reports],
            ["acquired a", "busy a", "cancelled b,a", "released a", "failed ", "acquired c", "lost c"],
        )
        self.assertEqual([report.loss_reason for report in reports], [None] * 6 + ["forced"])
        self.assertIsNone(reports[0].hold_time)
        self.assertGreaterEqual(reports[1].wait_time, 0.05)
        self.assertGreaterEqual(reports[3].hold_time, reports[1].wait_time)

    def test_asyncio_client_reads_and_watches(self):
        async def main():
            locks = self.client(is_async=True)
            async with locks.watch("a") as events, locks.watch_prefix("g") as gpus, locks.watch_leader("a") as leaders:
                self.assertIsNone(await leaders.next(TIMEOUT_S))
                with self.assertRaises(TimeoutError):
                    await events.next(0.01)
                async with locks.lock("a", permits("gpu", limit=2), value="host-1", min_hold=3600) as lock:
                    self.assertEqual((await leaders.next(TIMEOUT_S)).token, lock.token)
                    self.assertEqual(((await locks.leader("a")).value, lock.slot), ("host-1", 0))
                self.assertEqual([len(info.reservations) for info in await locks.list()], [1, 1])
                self.assertEqual((await gpus.next(TIMEOUT_S)).name, "gpu")
                self.assertEqual([(await events.next(TIMEOUT_S)).type for _ in range(2)], ["granted", "released"])
                asyncio.get_running_loop().call_soon(events.close)
                self.assertEqual([event async for event in events], [])

        asyncio.run(main())


class FakeTest(Scenarios, unittest.TestCase):
    def setUp(self):
        self.fake = FakeLocks()
        self.lose = self.fake.lose
        super().setUp()

    def client(self, is_async=False, **settings):
        return (AsyncFakeLocks if is_async else FakeLocks)(share=self.fake, **settings)

    def test_busy_lock_is_granted_after_make_free(self):
        self.fake.make_busy("a", owner="carol", value="host-3")
        self.assertEqual((self.bob.leader("a").owner, self.bob.leader("a").value), ("carol", "host-3"))
        self.assertTrue(FakeLocks().get("a").is_free)
        waiter = self.enqueue("a", lambda: self.hold(self.alice, "a", min_hold=3600))
        self.fake.make_free("a")
        waiter.result().release()
        self.assertRaisesRegex(LeaseholdError, "it is not free", self.fake.make_busy, "a")
        self.assertRaisesRegex(LeaseholdError, "it is not held", self.fake.lose, "a")
        self.fake.make_free("a")
        self.assertTrue(self.bob.get("a").is_free)


class RealNodeTest(Scenarios, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.address = dev_node.address()

    def setUp(self):
        self.namespace = uuid.uuid4().hex
        super().setUp()

    def client(self, is_async=False, **settings):
        return (AsyncLocks if is_async else Locks)(self.address, namespace=self.namespace, **settings)

    def lose(self, name, note):
        dev_node.force_release(namespace=self.namespace, name=name, token=str(self.bob.leader(name).token), reason=note)


if __name__ == "__main__":
    unittest.main()
