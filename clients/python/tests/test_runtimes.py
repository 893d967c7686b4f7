"""Programs that manage their own processes, threads or event loops: forking servers, process pools and gevent."""

import asyncio
import copy
import importlib.util
import os
import pickle
import subprocess
import sys
import time
import unittest
from types import SimpleNamespace
from unittest import mock

from fake import FakeCluster, FakeNode
from leasehold_client import AsyncLocks, Locks, shared

# Forks the way uWSGI does, without running Python's fork hooks.
FORK_WITHOUT_HOOKS_PROGRAM = """
import ctypes, os, signal, sys
from leasehold_client import Locks
locks = Locks(sys.argv[1])
with locks.lock("schema") as schema:
    if ctypes.PyDLL(None).fork() == 0:
        signal.alarm(30)  # Kills the child if it hangs.
        with locks.lock("stock") as lock:
            print(schema.lost.is_set(), lock.lost.is_set(), flush=True)
        os._exit(0)
    os.wait()
    schema.check()
"""
# In many daemons, the main thread exits after starting the workers.
MAIN_THREAD_EXIT_PROGRAM = """
import atexit, sys, threading
from leasehold_client import Locks
locks = Locks(sys.argv[1])

def work(name):
    with locks.lock(name, timeout=30):
        print(name)

def wait():
    threading.main_thread().join()
    work("thread")

threading.Thread(target=wait).start()
atexit.register(work, "atexit")
"""
BUSY_GREENLET_PROGRAM = """
from gevent import monkey; monkey.patch_all()
import gevent, sys, time
from leasehold_client import Locks
locks = Locks(sys.argv[1])

def compute():
    with locks.lock("model", ttl=1) as lock:
        end = time.monotonic() + 2
        while time.monotonic() < end:
            pass
        lock.check()
        gevent.spawn_later(0.1, lock.release)
        print(locks.lock("model", timeout=30).acquire())  # Must not block the other greenlet.

gevent.spawn(compute).join()
"""


class RuntimeTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)

    def run_program(self, program, host="127.0.0.1"):
        command = [sys.executable, "-c", program, f"{host}:{self.node.port}"]
        return subprocess.run(command, timeout=60, check=True, stdout=subprocess.PIPE, text=True).stdout.split()

    @unittest.skipUnless(hasattr(os, "fork"), "requires os.fork")
    def test_child_forked_without_hooks_can_acquire_locks(self):
        self.assertEqual(self.run_program(FORK_WITHOUT_HOOKS_PROGRAM), ["True", "False"])

    @unittest.skipIf((3, 12) <= sys.version_info < (3, 12, 2), "this Python version cannot start threads after the main thread exits")
    def test_acquire_works_after_the_main_thread_exits(self):
        self.assertEqual(self.run_program(MAIN_THREAD_EXIT_PROGRAM, "localhost"), ["thread", "atexit"])

    def test_lock_is_renewed_while_monotonic_time_is_frozen(self):
        frozen = SimpleNamespace(**{**vars(time), "monotonic": lambda: 1.0})
        with mock.patch("asyncio.base_events.time", frozen), Locks(self.node.address).lock("orders", ttl=3):
            self.cluster.wait_until(lambda: len(self.cluster.request_bodies()) >= 4)

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "gevent is not installed")
    def test_lock_is_renewed_while_a_greenlet_is_cpu_bound(self):
        self.assertEqual(self.run_program(BUSY_GREENLET_PROGRAM), ["True"])


class EventLoopTest(unittest.TestCase):
    def test_lost_event_works_across_event_loops(self):
        cluster = FakeCluster()
        node = FakeNode(cluster)
        self.addCleanup(node.stop)
        lock = AsyncLocks(node.address).lock("orders", ttl=3)

        async def wait():
            await asyncio.wait_for(lock.lost.wait(), 30)

        asyncio.run(lock.acquire())
        with self.assertRaises(asyncio.TimeoutError):
            asyncio.run(asyncio.wait_for(lock.lost.wait(), 0.01))
        cluster.force_release("orders", "")
        asyncio.run(wait())
        asyncio.run(wait())

    def test_non_asyncio_event_loop_is_rejected(self):
        with self.assertRaisesRegex(RuntimeError, "With trio, use Locks in trio.to_thread.run_sync"):
            AsyncLocks("127.0.0.1:7402").lock("orders").__aenter__().send(None)


class PicklingTest(unittest.TestCase):
    """Process pools pickle the arguments that they pass to workers."""

    def setUp(self):
        self.node = FakeNode(FakeCluster())
        self.addCleanup(self.node.stop)

    def test_client_can_be_pickled_before_and_after_use(self):
        locks = Locks([self.node.address, "https://localhost:1"], namespace="billing", ttl=7)
        for is_used in False, True:
            if is_used:
                locks.lock("orders", timeout=5).acquire()
            for clone in pickle.loads(pickle.dumps(locks)), copy.deepcopy(locks):
                with self.subTest(is_used=is_used):
                    self.assertEqual(list(map(str, clone._nodes)), [f"http://{self.node.address}", "https://localhost:1"])
                    self.assertEqual((clone._namespace, clone.ttl), ("billing", 7))

    def test_lock_can_be_pickled_only_while_not_held(self):
        locks = Locks(self.node.address)
        lock = locks.lock("orders", shared("prices"), timeout=0)
        with lock:
            self.assertRaisesRegex(TypeError, "orders, prices: a held lock cannot be pickled", pickle.dumps, lock)
        clone = pickle.loads(pickle.dumps(lock))
        with clone:
            self.assertEqual(list(clone.tokens), ["orders", "prices"])


if __name__ == "__main__":
    unittest.main()
