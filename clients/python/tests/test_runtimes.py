"""Programs that manage their own processes, threads or event loops: forking servers, process pools and gevent."""

import asyncio
import copy
import importlib.util
import os
import pickle
import time
import unittest
from types import SimpleNamespace
from unittest import mock

import dev_node
from leasehold_client import AsyncLocks, Locks, shared
from leasehold_client.testing import AsyncFakeLocks, FakeLocks
from support import run_program, wait_for_renewal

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
import sys
from gevent import monkey; monkey.patch_all(thread=sys.argv[2] == "True")
import gevent, time
from leasehold_client import Locks
locks = Locks(sys.argv[1])

def compute():
    with locks.lock("model") as lock:
        expiry = time.monotonic() + lock.left
        while time.monotonic() + lock.left < expiry + 0.5:  # Computes until the lock is renewed.
            lock.check()
        gevent.spawn_later(0.1, lock.release)
        print(locks.lock("model", timeout=20).acquire())  # Must not block the other greenlet.

gevent.spawn(compute).join()
"""


class RuntimeTest(unittest.TestCase):
    def run_program(self, program, *arguments, host="127.0.0.1"):
        return run_program(program, dev_node.address().replace("127.0.0.1", host), *arguments).stdout.split()

    @unittest.skipUnless(hasattr(os, "fork"), "requires os.fork")
    def test_child_forked_without_hooks_can_acquire_locks(self):
        self.assertEqual(self.run_program(FORK_WITHOUT_HOOKS_PROGRAM), ["True", "False"])

    def test_acquire_works_after_the_main_thread_exits(self):
        self.assertEqual(self.run_program(MAIN_THREAD_EXIT_PROGRAM, host="localhost"), ["thread", "atexit"])

    def test_lock_is_renewed_while_monotonic_time_is_frozen(self):
        frozen = SimpleNamespace(**{**vars(time), "monotonic": lambda: 1.0})
        with mock.patch("asyncio.base_events.time", frozen), FakeLocks().lock("orders", ttl=6) as lock:
            wait_for_renewal(lock)

    def test_lock_is_renewed_while_a_greenlet_is_cpu_bound(self):
        if not importlib.util.find_spec("gevent"):
            dev_node.skip_loudly("the Python client is not tested with gevent: run tests/programs/install")
        for patches_threads in "True", "False":
            self.assertEqual(self.run_program(BUSY_GREENLET_PROGRAM, patches_threads), ["True"])


class EventLoopTest(unittest.TestCase):
    def test_lost_event_works_across_event_loops(self):
        locks = AsyncFakeLocks()
        lock = locks.lock("orders")

        async def wait():
            await asyncio.wait_for(lock.lost.wait(), 30)

        asyncio.run(lock.acquire())
        with self.assertRaises(asyncio.TimeoutError):
            asyncio.run(asyncio.wait_for(lock.lost.wait(), 0.01))
        locks.lose("orders")
        asyncio.run(wait())
        asyncio.run(wait())

    def test_non_asyncio_event_loop_is_rejected(self):
        with self.assertRaisesRegex(RuntimeError, "With another event loop, use Locks on a worker thread"):
            AsyncLocks("127.0.0.1:7402").lock("orders").__aenter__().send(None)


class PicklingTest(unittest.TestCase):
    """Process pools pickle the arguments that they pass to workers."""

    def setUp(self):
        self.address = dev_node.address()

    def test_client_can_be_pickled_before_and_after_use(self):
        locks = Locks([self.address, f"https://{self.address}"], namespace="billing", ttl=7)
        for is_used in False, True:
            if is_used:
                locks.get("orders")
            for clone in pickle.loads(pickle.dumps(locks)), copy.deepcopy(locks):
                with self.subTest(is_used=is_used):
                    self.assertEqual(list(map(str, clone._nodes)), [f"http://{self.address}", f"https://{self.address}"])
                    self.assertEqual((clone._namespace, clone.ttl), ("billing", 7))

    def test_lock_can_be_pickled_only_while_not_held(self):
        locks = Locks(self.address)
        lock = locks.lock("orders", shared("prices"), timeout=0)
        with lock:
            self.assertRaisesRegex(TypeError, "orders, prices: a held lock cannot be pickled", pickle.dumps, lock)
        clone = pickle.loads(pickle.dumps(lock))
        with clone:
            self.assertEqual(list(clone.tokens), ["orders", "prices"])
