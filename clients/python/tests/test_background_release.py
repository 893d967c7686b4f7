"""Releases that do not wait for a node."""

import threading
import unittest
from unittest import mock

from fake import FakeCluster, FakeNode
from leasehold_client import LockLost, Locks, Unavailable
from leasehold_client._engine import engine


class BackgroundReleaseTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address)

    def start_pending_release(self, name):
        with mock.patch("leasehold_client._sync.RELEASE_S_MAX", 3600), self.locks.lock(name) as lock:
            self.node.mode = "fail_releases"
            lock.release_in_background()
            self.assertRaisesRegex(LockLost, "already released", lock.check)
            lock.release()

    def assert_acquire_waits_for_release(self, name):
        lock = self.locks.lock(name)
        thread = threading.Thread(target=lock.acquire)
        thread.start()
        self.cluster.wait_until(lambda: len(self.cluster.request_bodies("/v1/release")) >= 3)
        self.assertEqual(len(self.cluster.holds), 1)
        self.node.mode = "healthy"
        thread.join()
        self.assertEqual(lock.token, 1002)
        lock.release()

    def test_next_acquire_waits_for_the_release(self):
        self.start_pending_release("orders")
        self.assert_acquire_waits_for_release("orders")

    @mock.patch("leasehold_client._releases.PENDING_MAX", 1)
    def test_every_acquire_waits_while_too_many_releases_are_pending(self):
        self.start_pending_release("orders")
        self.assert_acquire_waits_for_release("invoices")

    def test_try_lock_fails_if_the_release_stays_unconfirmed(self):
        self.start_pending_release("orders")
        with mock.patch("leasehold_client._hold.FIRST_ATTEMPT_MS", 10), self.assertRaisesRegex(Unavailable, "still unconfirmed"):
            self.locks.lock("orders", timeout=0).acquire()
        self.assertEqual(len(self.cluster.holds), 1)
        self.node.mode = "healthy"

    def test_close_waits_for_pending_releases(self):
        self.locks.close()
        self.start_pending_release("orders")
        self.cluster.wait_until(lambda: len(self.cluster.request_bodies("/v1/release")) >= 2)
        self.node.mode = "healthy"
        with mock.patch("leasehold_client._sync.RELEASE_S_MAX", 60):
            self.locks.close()
        self.assertIsNone(self.cluster.holder("orders"))

    def test_known_loss_is_raised_only_once(self):
        with self.locks.lock("orders", ttl=3) as lock:
            self.cluster.force_release("orders", "")
            lock.lost.wait(30)
            self.assertRaisesRegex(LockLost, "force-released", lock.release_in_background)

    def test_lock_stays_held_until_at_least_has_passed(self):
        with self.locks.lock("report", at_least=20) as lock:
            lock.release_in_background()
        self.assertFalse(self.locks.lock("report", timeout=0).acquire())
        now = engine().now
        engine().now = lambda: now() + 20_000
        self.cluster.wait_until(lambda: not self.cluster.holder("report"))


if __name__ == "__main__":
    unittest.main()
