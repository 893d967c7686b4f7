"""Suspends, interrupts, exits and forks: every loss is reported, and no lock is leaked."""

import os
import signal
import threading
import unittest

import dev_node
from leasehold_client import LockLost, Locks
from leasehold_client._hold.engine import engine
from leasehold_client.testing import FakeLocks
from support import TIMEOUT_S, run_program, wait_until

LATE_ACQUIRE_PROGRAM = """
import atexit
atexit.register(lambda: FakeLocks().lock("orders").acquire())
from leasehold_client.testing import FakeLocks
"""
DAEMONS_PROGRAM = """
import atexit, threading
threads, ready = [], threading.Barrier(3)
atexit.register(lambda: [thread.join() for thread in threads])
from leasehold_client.testing import FakeLocks
locks = FakeLocks()

def watch():
    with locks.watch("other") as events:
        ready.wait()
        list(events)

def work():
    with locks.lock("orders") as lock:
        ready.wait()
        lock.lost.wait()
        print("stopped")
    print("complete")

threads += [threading.Thread(target=target, daemon=True) for target in (watch, work)]
for thread in threads:
    thread.start()
ready.wait()
"""
# The child reads the lock once a handler has run that comes after the client's, and in one order before that of `multiprocessing`.
CHILD_PROGRAM = """
import atexit, os, sys
address, name, first_import = sys.argv[1:]
__import__(first_import)
reader, writer = os.pipe()
if first_import == "multiprocessing.util":
    atexit.register(os.write, writer, b"x")
import leasehold_client, multiprocessing.util
if first_import == "leasehold_client":
    atexit.register(os.write, writer, b"x")
locks = leasehold_client.Locks(address)
locks.lock(name).acquire()
multiprocessing.get_context("fork").Process(target=lambda: (os.read(reader, 1), print(locks.get(name).is_free))).start()
"""
# The forked process inherits a `multiprocessing` child that it cannot join.
INHERITED_CHILD_PROGRAM = """
import multiprocessing.util, os, sys
from leasehold_client import Locks
reader, writer = os.pipe()
multiprocessing.get_context("fork").Process(target=os.read, args=(reader, 1)).start()
if forked := os.fork():
    os.waitpid(forked, 0)
    os.write(writer, b"x")
else:
    Locks(sys.argv[1]).lock(sys.argv[2], ttl=600).acquire()
"""
FIRST_ACQUIRE_PROGRAM = """
import sys
from leasehold_client import Locks
before = set(sys.modules)
with Locks(sys.argv[1]).lock("first"):
    print(*set(sys.modules) - before, end="")
"""


def simulate_suspend(seconds):
    """Advances the engine's clock as if the machine had been suspended for `seconds`."""
    current_engine, before = engine(), engine().now
    current_engine.now = lambda: before() + seconds * 1000


class SuspendAndExitTest(unittest.TestCase):
    def setUp(self):
        self.locks = FakeLocks()

    def test_lost_event_is_set_after_a_suspend(self):
        with self.assertRaisesRegex(LockLost, "not renewed in time .*suspended"), self.locks.lock("orders") as lock:
            lost = lock.lost
            simulate_suspend(3600)
            self.assertTrue(lost.wait(TIMEOUT_S))

    def test_sigint_cancels_a_wait(self):
        # Shells start background jobs with SIGINT ignored.
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        self.locks.make_busy("orders")

        def send_sigint():
            wait_until(lambda: self.locks.get("orders").waiter_count)
            os.kill(os.getpid(), signal.SIGINT)

        threading.Thread(target=send_sigint).start()
        self.assertRaises(KeyboardInterrupt, self.locks.lock("orders").acquire)
        wait_until(lambda: not self.locks.get("orders").waiter_count)

    def test_exit_silently_ends_daemon_threads_that_watch_or_work(self):
        result = run_program(DAEMONS_PROGRAM)
        self.assertEqual((result.stdout, result.stderr), ("stopped\n", ""))

    def test_acquire_after_the_exit_handler_is_rejected(self):
        self.assertIn("atexit handlers that need a lock after importing leasehold_client", run_program(LATE_ACQUIRE_PROGRAM).stderr)


@unittest.skipUnless(hasattr(os, "fork"), "requires os.fork")
class ForkTest(unittest.TestCase):
    def setUp(self):
        self.locks = Locks(dev_node.address(), namespace="fork")

    def run_in_child(self, work):
        process = os.fork()
        if process == 0:
            code = 1
            try:
                work()
                code = 0
            finally:
                os._exit(code)
        self.assertEqual(os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]), 0)

    def test_parent_keeps_the_lock_and_child_sees_it_as_lost(self):
        with self.locks.lock("orders") as lock:

            def child():
                assert lock.lost.is_set() and lock.left == 0
                self.assertRaisesRegex(LockLost, "forked", lock.check)
                lock.release()
                self.assertRaisesRegex(LockLost, "this process was forked", lock.__exit__, None, None, None)
                assert not self.locks.lock("orders", timeout=0).acquire()
                with self.locks.lock("invoices"):
                    pass

            self.run_in_child(child)
            self.assertFalse(lock.lost.is_set())
            self.assertEqual(self.locks.leader("orders").token, lock.token)

    def test_exit_releases_only_after_multiprocessing_children_have_ended(self):
        for first_import in ("multiprocessing.util", "leasehold_client"):
            with self.subTest(first_import):
                result = run_program(CHILD_PROGRAM, dev_node.address(), first_import, first_import)
                self.assertEqual((result.stdout, result.stderr), ("False\n", ""))
                self.assertTrue(Locks(dev_node.address()).get(first_import).is_free)

    def test_inherited_multiprocessing_child_does_not_prevent_the_release_at_exit(self):
        run_program(INHERITED_CHILD_PROGRAM, dev_node.address(), self.id())
        self.assertTrue(Locks(dev_node.address()).get(self.id()).is_free)

    def test_first_acquire_imports_no_module(self):
        """A child that is forked during an import in another thread would deadlock on that module."""
        self.assertEqual(run_program(FIRST_ACQUIRE_PROGRAM, dev_node.address()).stdout, "")

    def test_fork_during_concurrent_acquires_does_not_hang_the_child(self):
        stopped = threading.Event()

        def work(name):
            while not stopped.is_set():
                with self.locks.lock(name):
                    pass

        for name in "ab":
            thread = threading.Thread(target=work, args=(name,))
            thread.start()
            self.addCleanup(thread.join)
        self.addCleanup(stopped.set)
        for _ in range(10):
            self.run_in_child(self.locks.lock("child")(os.getpid))
