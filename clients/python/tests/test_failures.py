"""Node failures, suspends, cancellation and forks: every loss is reported, and no lock is leaked."""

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

from fake import FakeCluster, FakeNode
from leasehold_client import AsyncLocks, LockLost, Locks, NotAcquired, Unavailable
from leasehold_client._state_machine import StateMachine
from leasehold_client._engine import engine


def simulate_suspend(seconds):
    """Advances the engine's clock as if the machine had been suspended for `seconds`."""
    current_engine, before = engine(), engine().now
    current_engine.now = lambda: before() + seconds * 1000


class ThreeNodeTestCase(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.nodes = [FakeNode(self.cluster) for _ in range(3)]
        for node in self.nodes:
            self.addCleanup(node.stop)
        self.locks = Locks([node.address for node in self.nodes])

    def node_for_request(self, number):
        """Returns the node that received the request with this index."""
        return next(node for node in self.nodes if node.port == self.cluster.requests[number][0])


class NodeFailureTest(ThreeNodeTestCase):
    def test_lock_survives_a_node_crash(self):
        with self.locks.lock("orders", ttl=6) as lock:
            self.node_for_request(0).stop()
            self.cluster.wait_until(lambda: len({port for port, _, _ in self.cluster.requests}) > 1)
            lock.check()

    def test_lock_survives_a_hung_node(self):
        with self.locks.lock("orders", ttl=6) as lock:
            self.node_for_request(0).mode = "hang"
            self.cluster.wait_until(lambda: len({port for port, _, _ in self.cluster.requests}) > 1)
            lock.check()

    def test_acquire_fails_over_from_a_hung_node(self):
        with self.locks.lock("orders"):
            first = self.node_for_request(0)
        first.mode = "hang"  # New holds try this node first.
        with self.locks.lock("orders", ttl=6) as lock:
            self.assertEqual(lock.token, 1002)

    def test_lock_expires_when_all_nodes_are_down(self):
        with self.assertRaisesRegex(LockLost, "the lease was not renewed in time"):
            with self.locks.lock("orders") as lock:
                for node in self.nodes:
                    node.stop()
                lock.check()
                simulate_suspend(31)
                self.assertRaises(LockLost, lock.check)
                self.assertTrue(lock.lost.is_set())

    def test_acquire_raises_unavailable_when_all_nodes_are_down(self):
        for node in self.nodes:
            node.stop()
        with self.assertRaisesRegex(
            Unavailable, "cannot acquire orders: no node is available .*127.0.0.1.*connection refused.*LEASEHOLD_HTTP"
        ):
            self.locks.lock("orders", timeout=0.2).acquire()

    def test_try_lock_times_out_when_all_nodes_hang(self):
        for node in self.nodes:
            node.mode = "hang"
        errors = []

        def work():
            try:
                self.locks.lock("orders", timeout=0).acquire()
            except Unavailable as error:
                errors.append(error)

        with mock.patch("leasehold_client._state_machine.UNREACHABLE_MS", math.inf):
            thread = threading.Thread(target=work, daemon=True)
            thread.start()
            thread.join(30)
        self.assertRegex(str(errors), "no node is available .*request timed out")

    def test_node_error_is_reported_in_preference_to_connection_errors(self):
        with self.locks.lock("orders"):
            first = self.node_for_request(0)
        first.mode = (503, '{"reason": "NO_LEADER", "message": "no majority"}')
        for node in self.nodes:
            if node is not first:
                node.stop()
        with self.assertRaisesRegex(Unavailable, f"{first.address}: no majority"):
            self.locks.lock("orders", timeout=0.2).acquire()

    def test_late_node_error_replaces_a_timeout_as_the_reported_failure(self):
        machine = StateMachine({"id": "1"}, nodes=2, ttl=30_000, wait=True, timeout=None, now=0)
        first, second = machine.next_request(0), machine.next_request(3_000)
        machine.on_failure(second.number, "nothing listens there", 3_000)
        self.assertEqual(machine.failure, (0, "request timed out"))
        machine.on_response(first.number, 503, {"reason": "NO_LEADER", "message": "no majority"}, 5_000)
        self.assertEqual(machine.failure, (0, "no majority (HTTP 503)"))

    def test_acquire_skips_a_leaderless_node_and_a_proxy_login_page(self):
        with self.locks.lock("orders"):
            first = self.node_for_request(0)
        second = self.nodes[(self.nodes.index(first) + 1) % 3]
        first.mode = (503, '{"reason": "NO_LEADER", "message": "node 2 is silent"}')
        second.mode = (200, "<html>Please log in</html>")
        with self.locks.lock("orders") as lock:
            self.assertEqual(lock.token, 1002)

    def test_non_http_port_is_reported(self):
        with CannedResponseServer(b"\x00\x00\x06\x04\x00\x00\x00\x00\x00\r\n\r\n") as address:
            with self.assertRaisesRegex(Unavailable, "is not HTTP/1.1 .the default HTTP port"):
                Locks(address).lock("orders", timeout=0.5).acquire()

    def test_chunked_interim_and_http_1_0_responses_are_parsed(self):
        body = b'{"state": "refused", "reason": "held", "name": "a", "holders": [{"owner": "bob"}]}'
        for response in [
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;x=y\r\n{\r\n%x\r\n%s\r\n0\r\nX: y\r\n\r\n" % (len(body) - 1, body[1:]),
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body),
            b"HTTP/1.0 200 OK\r\n\r\n" + body,
        ]:
            with self.subTest(response), CannedResponseServer(response) as address, self.assertRaisesRegex(NotAcquired, "a is held by bob"):
                Locks(address).lock("a", timeout=0).__enter__()


class CannedResponseServer:
    """A TCP server that sends the same response on every connection."""

    def __init__(self, response):
        self.response = response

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
                connection.sendall(self.response)

    def __exit__(self, *_error):
        self.listener.close()


class ProxyTest(ThreeNodeTestCase):
    def test_acquire_succeeds_after_idle_connections_are_closed(self):
        for token in range(1001, 1005):
            with self.locks.lock("orders") as lock:
                self.assertEqual(lock.token, token)
            for node in self.nodes:
                for connection in node.server.connections:
                    try:
                        connection.shutdown(2)
                    except OSError:
                        pass  # Already closed.

    def test_lock_survives_gateway_timeouts(self):
        """Simulates a proxy that responds to long polls with a 504 and an HTML body."""
        lock = self.locks.lock("orders", ttl=6)
        lock.acquire()
        before = len(self.cluster.requests)
        for node in self.nodes:
            node.mode = (504, "<html>Gateway Time-out</html>")
        self.cluster.wait_until(lambda: len(self.cluster.requests) >= before + 4)
        for node in self.nodes:
            node.mode = "healthy"
        lock.release()


class SuspendAndExitTest(ThreeNodeTestCase):
    def test_lost_event_is_set_after_a_suspend(self):
        lock = self.locks.lock("orders")
        lock.acquire()
        simulate_suspend(3600)
        self.assertTrue(lock.lost.wait(30))
        self.assertRaises(LockLost, lock.release)

    def test_sigint_cancels_a_wait_and_sends_a_release(self):
        # Shells start background jobs with SIGINT ignored.
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGINT, before)
        with self.locks.lock("orders"):

            def send_sigint():
                self.cluster.wait_until(lambda: len(self.cluster.holds) == 2)
                os.kill(os.getpid(), signal.SIGINT)

            threading.Thread(target=send_sigint).start()
            with self.assertRaises(KeyboardInterrupt):
                self.locks.lock("orders").acquire()
            self.cluster.wait_until(lambda: self.cluster.request_bodies("/v1/release"))

    def test_locks_are_released_at_exit(self):
        program = "import sys; from leasehold_client import Locks; Locks(sys.argv[1]).lock('orders').acquire()"
        subprocess.run([sys.executable, "-c", program, self.nodes[0].address], check=True, timeout=60)
        self.assertIsNone(self.cluster.holder("orders"))

    def test_acquire_after_the_exit_handler_is_rejected(self):
        program = """
import atexit, sys
atexit.register(lambda: Locks(sys.argv[1]).lock('orders', timeout=3).acquire())
from leasehold_client import Locks
Locks(sys.argv[1]).lock('orders').acquire()
"""
        command = [sys.executable, "-c", program, self.nodes[0].address]
        stderr_text = subprocess.run(command, timeout=60, stderr=subprocess.PIPE, text=True).stderr
        self.assertIn("atexit handlers that need a lock after importing leasehold_client", stderr_text)
        self.assertIsNone(self.cluster.holder("orders"))


class AsyncioFailureTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)
        self.locks = AsyncLocks(self.node.address)

    async def wait_until(self, condition):
        await asyncio.to_thread(self.cluster.wait_until, condition)

    async def test_cancelling_the_holder_releases_the_lock(self):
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

    async def test_cancelling_a_waiter_removes_it_from_the_queue(self):
        async with self.locks.lock("orders"):
            task = asyncio.create_task(self.locks.lock("orders").acquire())
            await self.wait_until(lambda: len(self.cluster.holds) == 2)
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
            await self.wait_until(lambda: self.cluster.request_bodies("/v1/release"))
        async with self.locks.lock("orders", timeout=0) as lock:
            self.assertEqual(lock.token, 1002)

    async def test_cancelling_before_the_first_response_leaves_no_lock_held(self):
        self.node.mode = "hang"
        task = asyncio.create_task(self.locks.lock("orders").acquire())
        await self.wait_until(lambda: self.cluster.requests)
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task
        self.node.mode = "healthy"
        await self.wait_until(lambda: self.cluster.request_bodies("/v1/release"))
        await self.wait_until(lambda: not self.cluster.holder("orders"))

    async def test_lock_is_renewed_while_the_event_loop_is_blocked(self):
        asyncio.get_running_loop().set_debug(False)  # Debug mode would warn about the blocked loop.
        async with self.locks.lock("orders", ttl=6) as lock:
            self.cluster.wait_until(lambda: len(self.cluster.request_bodies()) == 3)  # Blocks the event loop.
            lock.check()

    async def test_lock_is_lost_after_a_suspend_longer_than_the_ttl(self):
        with self.assertRaises(LockLost):
            async with self.locks.lock("orders") as lock:
                simulate_suspend(31)
                self.assertRaises(LockLost, lock.check)
                await lock.lost.wait()


@unittest.skipUnless(hasattr(os, "fork"), "requires os.fork")
class ForkTest(ThreeNodeTestCase):
    def run_in_child(self, work):
        """Runs `work` in a forked child and returns its exit code, which is 0 on success."""
        process = os.fork()
        if process == 0:
            code = 1
            try:
                work()
                code = 0
            finally:
                os._exit(code)
        return os.waitstatus_to_exitcode(os.waitpid(process, 0)[1])

    def test_parent_keeps_the_lock_and_child_sees_it_as_lost(self):
        with self.locks.lock("orders") as lock:

            def child():
                assert lock.lost.is_set() and lock.left == 0
                self.assertRaisesRegex(LockLost, "forked", lock.check)
                lock.release()
                assert not self.locks.lock("orders", timeout=0).acquire()
                with self.locks.lock("invoices"):
                    pass

            self.assertEqual(self.run_in_child(child), 0)
            lock.check()
            self.assertFalse(lock.lost.is_set())
            self.assertEqual(self.cluster.holder("orders")["token"], lock.token)

    def test_child_leaving_an_inherited_with_block_raises_lock_lost(self):
        with self.locks.lock("orders") as lock:
            leave = partial(lock.__exit__, None, None, None)
            self.assertEqual(self.run_in_child(lambda: self.assertRaisesRegex(LockLost, "this process was forked", leave)), 0)

    def test_fork_during_concurrent_acquires_does_not_hang_the_child(self):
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
                self.assertEqual(self.run_in_child(lambda: self.locks.lock("orders").acquire()), 0)
                self.cluster.force_release("orders", "its process has gone")
        finally:
            stopped.set()
            for thread in threads:
                thread.join()


if __name__ == "__main__":
    unittest.main()
