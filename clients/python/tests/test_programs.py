"""Programs with processes, threads and event loops of their own: servers that fork, process pools, gevent."""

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

from fake import Cluster, Node
from leasehold_client import AsyncLocks, Locks, shared

# uWSGI forks like this: Python's hooks for a fork do not run.
FORKS_WITHOUT_HOOKS = """
import ctypes, os, signal, sys
from leasehold_client import Locks
locks = Locks(sys.argv[1])
with locks.lock("schema") as schema:
    if ctypes.PyDLL(None).fork() == 0:
        signal.alarm(30)  # ends it if it hangs
        with locks.lock("stock") as lock:
            print(schema.lost.is_set(), lock.lost.is_set(), flush=True)
        os._exit(0)
    os.wait()
    schema.check()
"""
# The main thread of many daemons only starts the others.
ENDS_ITS_MAIN_THREAD = """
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
COMPUTES_IN_A_GREENLET = """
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
        print(locks.lock("model", timeout=30).acquire())  # while the other greenlet runs

gevent.spawn(compute).join()
"""


class Programs(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.node = Node(self.cluster)
        self.addCleanup(self.node.stop)

    def run_program(self, program, host="127.0.0.1"):
        command = [sys.executable, "-c", program, f"{host}:{self.node.port}"]
        return subprocess.run(command, timeout=60, check=True, stdout=subprocess.PIPE, text=True).stdout.split()

    @unittest.skipUnless(hasattr(os, "fork"), "this system does not fork")
    def test_a_child_that_was_forked_without_hooks_takes_locks(self):
        self.assertEqual(self.run_program(FORKS_WITHOUT_HOOKS), ["True", "False"])

    @unittest.skipIf((3, 12) <= sys.version_info < (3, 12, 2), "this Python starts no threads after the main thread")
    def test_locks_are_taken_after_the_end_of_the_main_thread(self):
        self.assertEqual(self.run_program(ENDS_ITS_MAIN_THREAD, "localhost"), ["thread", "atexit"])

    def test_a_lock_is_renewed_while_a_test_freezes_the_time(self):
        frozen = SimpleNamespace(**{**vars(time), "monotonic": lambda: 1.0})
        with mock.patch("asyncio.base_events.time", frozen), Locks(self.node.address).lock("orders", ttl=3):
            self.cluster.until(lambda: len(self.cluster.sends()) >= 4)

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "gevent is not installed")
    def test_a_lock_is_kept_while_a_greenlet_computes(self):
        self.assertEqual(self.run_program(COMPUTES_IN_A_GREENLET), ["True"])


class Loops(unittest.TestCase):
    def test_a_loss_reaches_every_event_loop(self):
        cluster = Cluster()
        node = Node(cluster)
        self.addCleanup(node.stop)
        lock = AsyncLocks(node.address).lock("orders", ttl=3)

        async def wait():
            await asyncio.wait_for(lock.lost.wait(), 30)

        asyncio.run(lock.acquire())
        with self.assertRaises(asyncio.TimeoutError):
            asyncio.run(asyncio.wait_for(lock.lost.wait(), 0.01))
        cluster.force("orders", "")
        asyncio.run(wait())
        asyncio.run(wait())

    def test_an_event_loop_that_is_not_of_asyncio_is_told(self):
        with self.assertRaisesRegex(RuntimeError, "With trio, use Locks in trio.to_thread.run_sync"):
            AsyncLocks("127.0.0.1:7402").lock("orders").__aenter__().send(None)


class Copies(unittest.TestCase):
    """Process pools send what they are given as a copy."""

    def setUp(self):
        self.node = Node(Cluster())
        self.addCleanup(self.node.stop)

    def test_locks_can_be_sent_to_other_processes_before_and_after_their_use(self):
        locks = Locks([self.node.address, "https://localhost:1"], namespace="billing", ttl=7)
        for is_used in False, True:
            if is_used:
                locks.lock("orders", timeout=5).acquire()
            for made in pickle.loads(pickle.dumps(locks)), copy.deepcopy(locks):
                with self.subTest(is_used=is_used):
                    self.assertEqual(list(map(str, made._nodes)), [f"http://{self.node.address}", "https://localhost:1"])
                    self.assertEqual((made._namespace, made.ttl), ("billing", 7))

    def test_a_used_lock_is_sent_as_its_description(self):
        locks = Locks(self.node.address)
        lock = locks.lock("orders", shared("prices"), timeout=0)
        with lock:
            self.assertRaisesRegex(TypeError, "orders, prices: a held lock cannot be pickled", pickle.dumps, lock)
        sent = pickle.loads(pickle.dumps(lock))
        with sent:
            self.assertEqual(list(sent.tokens), ["orders", "prices"])


if __name__ == "__main__":
    unittest.main()
