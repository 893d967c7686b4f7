"""The loss poll over plain HTTP, where it occupies a connection. The shared vectors specify when it is sent."""

import json
import queue
import socket
import threading
import unittest
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

from leasehold_client import LockLost, Locks
from leasehold_client._selection.constants import LONG_POLLS_MAX
from support import TIMEOUT_S, wait_for_renewal


class PlainNode(ThreadingHTTPServer):
    """Rejects the WebSocket upgrade, grants every lock, and leaves each loss poll to the test."""

    request_queue_size = 2 * LONG_POLLS_MAX

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.polls = queue.Queue()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    timeout = TIMEOUT_S

    def do_GET(self):
        self.respond(404, {})

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/v1/await-loss":
            self.is_aborted, self.close_connection = threading.Event(), True
            self.server.polls.put(self)
            if not self.rfile.read(1):
                self.is_aborted.set()
        elif self.path == "/v1/release":
            self.respond(200, {"released": True})
        else:
            self.respond(200, {"state": "held", "ttl_ms": body["ttl_ms"], "locks": [{"token": "7"}]})

    def respond(self, status, body):
        text = json.dumps(body)
        self.wfile.write(f"HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())

    def log_message(self, *_):
        pass


class LossPollTest(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(PlainNode())
        threading.Thread(target=self.node.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(self.node.shutdown)
        self.locks = Locks(f"127.0.0.1:{self.node.server_port}", ttl=60)

    def next_poll(self):
        return self.node.polls.get(timeout=TIMEOUT_S)

    def test_poll_reports_a_force_release(self):
        with self.assertRaisesRegex(LockLost, "stuck"), self.locks.lock("a") as lock:
            self.next_poll().respond(200, {"state": "lost", "reason": "forced", "note": "stuck"})
            self.assertTrue(lock.lost.wait(TIMEOUT_S))

    def test_release_closes_the_connection_of_the_poll(self):
        with self.locks.lock("a"):
            poll = self.next_poll()
        self.assertTrue(poll.is_aborted.wait(TIMEOUT_S))

    def test_rejected_or_dropped_poll_is_no_failure_of_the_address(self):
        pool = self.locks.cluster()[1].transport.pool
        with ExitStack() as held, mock.patch.object(pool, "on_failure", wraps=pool.on_failure) as on_failure:

            def new_poll(name):
                held.enter_context(self.locks.lock(name))
                return self.next_poll()

            new_poll("a").respond(404, {"reason": "UNKNOWN_CALL"})
            new_poll("b").respond(503, {"reason": "NO_LEADER"})
            new_poll("c").connection.shutdown(socket.SHUT_RDWR)
            new_poll("d")
            on_failure.assert_not_called()

    def test_polls_leave_half_of_the_long_polls_to_waiters(self):
        with ExitStack() as held:
            for number in range(LONG_POLLS_MAX // 2):
                held.enter_context(self.locks.lock(f"lock-{number}"))
            for _ in range(LONG_POLLS_MAX // 2):
                self.next_poll()
            with self.locks.lock("last", ttl=6) as lock:
                wait_for_renewal(lock)
                self.assertTrue(self.node.polls.empty())
                held.close()
                self.next_poll()
