"""Nodes that fail, machines that sleep, tasks that are cancelled: whoever held the lock knows, and nobody holds it without knowing."""

import asyncio
import math
import os
import signal
import socket
import subprocess
import sys
import threading
import unittest
from contextlib import suppress
from functools import partial
from unittest import mock

from fake import Cluster, Node
from leasehold_client import AsyncLocks, LockLost, Locks, NotAcquired, Unavailable
from leasehold_client._core import Core
from leasehold_client._engine import engine


def machine_sleeps(seconds):
    """So long as the clock that goes on during sleep says."""
    present, before = engine(), engine().now
    present.now = lambda: before() + seconds * 1000


class ThreeNodes(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.nodes = [Node(self.cluster) for _ in range(3)]
        for node in self.nodes:
            self.addCleanup(node.stop)
        self.locks = Locks([node.address for node in self.nodes])

    def node_of(self, number):
        """The node that was asked by this request."""
        return next(node for node in self.nodes if node.port == self.cluster.asked[number][0])


class Nodes(ThreeNodes):
    def test_a_lock_is_kept_while_its_node_is_killed(self):
        with self.locks.lock("orders", ttl=6) as lock:
            self.node_of(0).stop()
            self.cluster.until(lambda: len({port for port, _, _ in self.cluster.asked}) > 1)
            lock.check()

    def test_a_lock_is_kept_while_its_node_hangs(self):
        with self.locks.lock("orders", ttl=6) as lock:
            self.node_of(0).mood = "hangs"
            self.cluster.until(lambda: len({port for port, _, _ in self.cluster.asked}) > 1)
            lock.check()

    def test_a_node_that_hangs_does_not_keep_a_lock_from_its_user(self):
        with self.locks.lock("orders"):
            first = self.node_of(0)
        first.mood = "hangs"  # new holds begin there
        with self.locks.lock("orders", ttl=6) as lock:
            self.assertEqual(lock.token, 1002)

    def test_every_node_is_gone(self):
        with self.assertRaisesRegex(LockLost, "the lease was not renewed in time"):
            with self.locks.lock("orders") as lock:
                for node in self.nodes:
                    node.stop()
                lock.check()
                machine_sleeps(31)
                self.assertRaises(LockLost, lock.check)
                self.assertTrue(lock.lost.is_set())

    def test_no_node_was_ever_there(self):
        for node in self.nodes:
            node.stop()
        with self.assertRaisesRegex(
            Unavailable, "cannot acquire orders: no node is available .*127.0.0.1.*connection refused.*LEASEHOLD_HTTP"
        ):
            self.locks.lock("orders", timeout=0.2).acquire()

    def test_a_try_gives_up_soon_if_no_node_answers(self):
        for node in self.nodes:
            node.mood = "hangs"
        told = []

        def work():
            try:
                self.locks.lock("orders", timeout=0).acquire()
            except Unavailable as error:
                told.append(error)

        with mock.patch("leasehold_client._core.UNREACHABLE", math.inf):
            thread = threading.Thread(target=work, daemon=True)
            thread.start()
            thread.join(30)
        self.assertRegex(str(told), "no node is available .*request timed out")

    def test_what_a_node_says_is_told_before_what_is_wrong_with_the_others(self):
        with self.locks.lock("orders"):
            first = self.node_of(0)
        first.mood = (503, '{"reason": "NO_LEADER", "message": "no majority"}')
        for node in self.nodes:
            if node is not first:
                node.stop()
        with self.assertRaisesRegex(Unavailable, f"{first.address}: no majority"):
            self.locks.lock("orders", timeout=0.2).acquire()

    def test_what_a_node_says_late_is_told_too(self):
        core = Core({"id": "1"}, nodes=2, ttl=30_000, wait=True, timeout=None, now=0)
        first, second = core.next(0), core.next(3_000)
        core.failed(second.number, "nothing listens there", 3_000)
        self.assertEqual(core.trouble, (0, "request timed out"))
        core.answered(first.number, 503, {"reason": "NO_LEADER", "message": "no majority"}, 5_000)
        self.assertEqual(core.trouble, (0, "no majority (HTTP 503)"))

    def test_a_node_without_a_leader_and_a_proxy_with_a_page_are_passed_over(self):
        with self.locks.lock("orders"):
            first = self.node_of(0)
        second = self.nodes[(self.nodes.index(first) + 1) % 3]
        first.mood = (503, '{"reason": "NO_LEADER", "message": "node 2 is silent"}')
        second.mood = (200, "<html>Please log in</html>")
        with self.locks.lock("orders") as lock:
            self.assertEqual(lock.token, 1002)

    def test_a_port_that_does_not_speak_http_is_named(self):
        with Other(b"\x00\x00\x06\x04\x00\x00\x00\x00\x00\r\n\r\n") as address:
            with self.assertRaisesRegex(Unavailable, "is not HTTP/1.1 .the default HTTP port"):
                Locks(address).lock("orders", timeout=0.5).acquire()

    def test_answers_are_read_as_proxies_send_them(self):
        body = b'{"state": "refused", "reason": "held", "name": "a", "holders": [{"owner": "bob"}]}'
        for answer in [
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;x=y\r\n{\r\n%x\r\n%s\r\n0\r\nX: y\r\n\r\n" % (len(body) - 1, body[1:]),
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body),
            b"HTTP/1.0 200 OK\r\n\r\n" + body,
        ]:
            with self.subTest(answer), Other(answer) as address, self.assertRaisesRegex(NotAcquired, "a is held by bob"):
                Locks(address).lock("a", timeout=0).__enter__()


class Other:
    """Something else that listens, and says this to everybody."""

    def __init__(self, words):
        self.words = words

    def __enter__(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self.serve, daemon=True).start()
        return f"127.0.0.1:{self.listener.getsockname()[1]}"

    def serve(self):
        while True:
            try:
                connection = self.listener.accept()[0]
            except OSError:
                return
            with connection, suppress(OSError):
                connection.recv(65_536)
                connection.sendall(self.words)

    def __exit__(self, *_error):
        self.listener.close()


class Proxies(ThreeNodes):
    def test_connections_that_were_cut_while_idle_do_no_harm(self):
        for token in range(1001, 1005):
            with self.locks.lock("orders") as lock:
                self.assertEqual(lock.token, token)
            for node in self.nodes:
                for connection in node.server.connections:
                    try:
                        connection.shutdown(2)
                    except OSError:
                        pass  # cut before

    def test_a_proxy_that_lets_no_request_wait_does_not_end_a_lock(self):
        """It answers 504 to each request that a node keeps back, and its own answers are in HTML."""
        lock = self.locks.lock("orders", ttl=6)
        lock.acquire()
        before = len(self.cluster.asked)
        for node in self.nodes:
            node.mood = (504, "<html>Gateway Time-out</html>")
        self.cluster.until(lambda: len(self.cluster.asked) >= before + 4)
        for node in self.nodes:
            node.mood = "well"
        lock.release()


class Machine(ThreeNodes):
    def test_who_slept_with_a_lock_hears_of_the_loss_without_asking(self):
        lock = self.locks.lock("orders")
        lock.acquire()
        machine_sleeps(3600)
        self.assertTrue(lock.lost.wait(30))
        self.assertRaises(LockLost, lock.release)

    def test_ctrl_c_ends_a_wait_and_takes_it_back(self):
        # A shell makes programs in its background ignore the signal.
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGINT, before)
        with self.locks.lock("orders"):

            def press():
                self.cluster.until(lambda: len(self.cluster.holds) == 2)
                os.kill(os.getpid(), signal.SIGINT)

            threading.Thread(target=press).start()
            with self.assertRaises(KeyboardInterrupt):
                self.locks.lock("orders").acquire()
            self.cluster.until(lambda: self.cluster.sends("/v1/release"))

    def test_a_program_that_ends_gives_its_locks_back(self):
        program = "import sys; from leasehold_client import Locks; Locks(sys.argv[1]).lock('orders').acquire()"
        subprocess.run([sys.executable, "-c", program, self.nodes[0].address], check=True, timeout=60)
        self.assertIsNone(self.cluster.holder("orders"))

    def test_a_lock_that_is_wanted_too_late_at_the_end_of_a_program_is_refused(self):
        program = """
import atexit, sys
atexit.register(lambda: Locks(sys.argv[1]).lock('orders', timeout=3).acquire())
from leasehold_client import Locks
Locks(sys.argv[1]).lock('orders').acquire()
"""
        command = [sys.executable, "-c", program, self.nodes[0].address]
        said = subprocess.run(command, timeout=60, stderr=subprocess.PIPE, text=True).stderr
        self.assertIn("atexit handlers that need a lock after importing leasehold_client", said)
        self.assertIsNone(self.cluster.holder("orders"))


class Asyncio(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.node = Node(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = AsyncLocks(self.node.address)

    async def reached(self, condition):
        await asyncio.to_thread(self.cluster.until, condition)

    async def test_a_cancelled_holder_gives_the_lock_back(self):
        entered = asyncio.Event()

        async def work():
            async with self.locks.lock("orders"):
                entered.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(work())
        await entered.wait()
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task
        self.assertIsNone(self.cluster.holder("orders"))

    async def test_a_cancelled_wait_is_taken_back(self):
        async with self.locks.lock("orders"):
            task = asyncio.create_task(self.locks.lock("orders").acquire())
            await self.reached(lambda: len(self.cluster.holds) == 2)
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
            await self.reached(lambda: self.cluster.sends("/v1/release"))
        async with self.locks.lock("orders", timeout=0) as lock:
            self.assertEqual(lock.token, 1002)

    async def test_a_wait_that_is_cancelled_before_any_answer_takes_nothing(self):
        self.node.mood = "hangs"
        task = asyncio.create_task(self.locks.lock("orders").acquire())
        await self.reached(lambda: self.cluster.asked)
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task
        self.node.mood = "well"
        await self.reached(lambda: self.cluster.sends("/v1/release"))
        await self.reached(lambda: not self.cluster.holder("orders"))

    async def test_a_lock_is_kept_while_the_event_loop_is_blocked(self):
        asyncio.get_running_loop().set_debug(False)  # it would complain
        async with self.locks.lock("orders", ttl=6) as lock:
            self.cluster.until(lambda: len(self.cluster.sends()) == 3)  # blocks this loop
            lock.check()

    async def test_an_event_loop_that_was_frozen_for_too_long_finds_its_lock_lost(self):
        with self.assertRaises(LockLost):
            async with self.locks.lock("orders") as lock:
                machine_sleeps(31)
                self.assertRaises(LockLost, lock.check)
                await lock.lost.wait()


@unittest.skipUnless(hasattr(os, "fork"), "this system does not fork")
class Fork(ThreeNodes):
    def child(self, work):
        """Runs this in a forked child, and returns its exit code. 0: it did not fail."""
        process = os.fork()
        if process == 0:
            code = 1
            try:
                work()
                code = 0
            finally:
                os._exit(code)
        return os.waitstatus_to_exitcode(os.waitpid(process, 0)[1])

    def test_a_lock_belongs_to_the_process_that_took_it(self):
        with self.locks.lock("orders") as lock:

            def child():
                assert lock.lost.is_set() and lock.left == 0
                self.assertRaisesRegex(LockLost, "forked", lock.check)
                lock.release()
                assert not self.locks.lock("orders", timeout=0).acquire()
                with self.locks.lock("invoices"):
                    pass

            self.assertEqual(self.child(child), 0)
            lock.check()
            self.assertFalse(lock.lost.is_set())
            self.assertEqual(self.cluster.holder("orders")["token"], lock.token)

    def test_a_child_that_leaves_the_block_of_its_parent_hears_of_the_loss(self):
        with self.locks.lock("orders") as lock:
            leave = partial(lock.__exit__, None, None, None)
            self.assertEqual(self.child(lambda: self.assertRaisesRegex(LockLost, "this process was forked", leave)), 0)

    def test_children_that_are_forked_while_others_take_locks_do_not_hang(self):
        stopped = threading.Event()

        def work(name):
            while not stopped.is_set():
                with self.locks.lock(name):
                    pass

        threads = [threading.Thread(target=work, args=(name,)) for name in "ab"]
        for thread in threads:
            thread.start()
        try:
            for _ in range(10):
                self.assertEqual(self.child(lambda: self.locks.lock("orders").acquire()), 0)
                self.cluster.force("orders", "its process has gone")
        finally:
            stopped.set()
            for thread in threads:
                thread.join()


if __name__ == "__main__":
    unittest.main()
