"""Releases that do not wait for a node."""

import threading
import unittest
from unittest import mock

from fake import Cluster, Node
from leasehold_client import LockLost, Locks, Unavailable
from leasehold_client._engine import engine


class Background(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.node = Node(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = Locks(self.node.address)

    def leave_pending(self, name):
        with mock.patch("leasehold_client._sync.RELEASE_S_MAX", 3600), self.locks.lock(name) as lock:
            self.node.mood = "keeps"
            lock.release_in_background()
            self.assertRaisesRegex(LockLost, "already released", lock.check)
            lock.release()

    def assert_waits_for_the_release(self, name):
        lock = self.locks.lock(name)
        thread = threading.Thread(target=lock.acquire)
        thread.start()
        self.cluster.until(lambda: len(self.cluster.sends("/v1/release")) >= 3)
        self.assertEqual(len(self.cluster.holds), 1)
        self.node.mood = "well"
        thread.join()
        self.assertEqual(lock.token, 1002)
        lock.release()

    def test_the_next_acquire_of_the_lock_waits_for_the_release(self):
        self.leave_pending("orders")
        self.assert_waits_for_the_release("orders")

    @mock.patch("leasehold_client._releases.PENDING_MAX", 1)
    def test_every_acquire_waits_while_too_many_releases_are_pending(self):
        self.leave_pending("orders")
        self.assert_waits_for_the_release("invoices")

    def test_a_try_lock_fails_if_the_release_stays_unconfirmed(self):
        self.leave_pending("orders")
        with mock.patch("leasehold_client._keeper.FIRST_ATTEMPT", 10), self.assertRaisesRegex(Unavailable, "still unconfirmed"):
            self.locks.lock("orders", timeout=0).acquire()
        self.assertEqual(len(self.cluster.holds), 1)
        self.node.mood = "well"

    def test_close_waits_for_pending_releases(self):
        self.locks.close()
        self.leave_pending("orders")
        self.cluster.until(lambda: len(self.cluster.sends("/v1/release")) >= 2)
        self.node.mood = "well"
        with mock.patch("leasehold_client._sync.RELEASE_S_MAX", 60):
            self.locks.close()
        self.assertIsNone(self.cluster.holder("orders"))

    def test_a_known_loss_is_raised_once(self):
        with self.locks.lock("orders", ttl=3) as lock:
            self.cluster.force("orders", "")
            lock.lost.wait(30)
            self.assertRaisesRegex(LockLost, "force-released", lock.release_in_background)

    def test_the_lock_is_kept_until_at_least_has_passed(self):
        with self.locks.lock("report", at_least=20) as lock:
            lock.release_in_background()
        self.assertFalse(self.locks.lock("report", timeout=0).acquire())
        now = engine().now
        engine().now = lambda: now() + 20_000
        self.cluster.until(lambda: not self.cluster.holder("report"))


if __name__ == "__main__":
    unittest.main()
