"""The exit status for the endings of a block that only Python has. The client suite covers the others."""

import asyncio
import contextlib
import json
import subprocess
import sys
import unittest
import urllib.request

import dev_node
from leasehold_client import AsyncLocks, LockLost, Locks
from leasehold_client._hold.engine import engine
from support import TIMEOUT_S, run_program, wait_until

STOPPED_LEADER_PROGRAM = """
import sys, threading
from leasehold_client import Locks
started = threading.Event()

def lead():
    with Locks(sys.argv[1]).lock(sys.argv[2]) as lock:
        started.set()
        lock.lost.wait()
        exec(sys.argv[3])

threading.Thread(target=lead, daemon=True).start()
started.wait()
"""
UNRELEASED_PROGRAM = """
import code, sys, threading
from leasehold_client import Locks
lock = Locks(sys.argv[1]).lock(sys.argv[2])
lock.acquire()
"""


class ExitStatusTest(unittest.TestCase):
    def setUp(self):
        self.address, self.name = dev_node.address(), self.id()
        self.locks, self.async_locks = Locks(self.address), AsyncLocks(self.address)

    def last_status(self):
        wait_until(lambda: self.locks.get(self.name).is_free)
        body = json.dumps({"name": self.name}).encode()
        request = urllib.request.Request(f"http://{self.address}/v1/history", body, {"Content-Type": "application/json"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            entry = max(json.load(response)["entries"], key=lambda entry: int(entry["token"]))
        self.assertEqual(entry["reason"], "released")
        return entry.get("exit_status")

    def test_release_at_exit_reports_an_uncaught_exception(self):
        for options, ending, exit_code, status in (
            ([], "raise ValueError", 1, 1),
            ([], "threading.Thread(target=threading.Event().wait, daemon=True).start(); raise ValueError", 1, 1),
            ([], "lock.release(); raise ValueError", 1, None),
            ([], "pass", 0, None),
            ([], "code.InteractiveInterpreter().runsource('raise ValueError')", 0, None),
            (["-i"], "raise ValueError", 0, None),
        ):
            with self.subTest(options=options, ending=ending):
                command = [sys.executable, *options, "-c", UNRELEASED_PROGRAM + ending, self.address, self.name]
                result = subprocess.run(command, input="", capture_output=True, text=True, timeout=2 * TIMEOUT_S)
                self.assertEqual(result.returncode, exit_code, result.stderr)
                self.assertEqual(self.last_status(), status)

    def test_no_exit_is_a_success(self):
        for error, status in (
            (SystemExit(), None),
            (SystemExit(0), None),
            (SystemExit(143), 1),
            (SystemExit(""), 1),
            (KeyboardInterrupt(), 1),
            (LockLost("another lock", "released"), 1),
        ):
            for at_least in (0, 0.01):
                with self.subTest(error=error, at_least=at_least):
                    with self.assertRaises(type(error)), self.locks.lock(self.name, at_least=at_least) as lock:
                        raise error
                    lock.release()  # If an earlier test has left a thread, an interrupted block has not released the lock.
                    self.assertEqual(self.last_status(), status)

    def test_closed_generator_has_no_status(self):
        def rows():
            with self.locks.lock(self.name):
                yield

        with contextlib.closing(rows()) as generator:
            next(generator)
        self.assertIsNone(self.last_status())

    def test_decorated_function_that_raises_is_a_failure(self):
        async def job():
            raise ValueError

        self.assertRaises(ZeroDivisionError, self.locks.lock(self.name)(lambda: 1 / 0))
        self.assertEqual(self.last_status(), 1)
        self.assertRaises(ValueError, asyncio.run, self.locks.lock(self.name)(job)())
        self.assertEqual(self.last_status(), 1)
        self.assertRaisesRegex(TypeError, "returns a coroutine", self.locks.lock(self.name)(lambda: job()))
        self.assertEqual(self.last_status(), 1)

    def test_only_the_outermost_block_counts(self):
        lock = self.locks.lock(self.name, reentrant=True)
        for inner in (lock, self.locks.lock(self.name, reentrant=True)):
            with lock, self.assertRaises(ValueError), inner:
                raise ValueError
            self.assertEqual(self.last_status(), 0)
            with self.assertRaises(ValueError), lock:
                with inner:
                    pass
                raise ValueError
            self.assertEqual(self.last_status(), 1)

    def test_release_inside_the_block_has_no_status(self):
        with self.assertRaises(ValueError), self.locks.lock(self.name, at_least=0.2) as lock:
            lock.release_in_background()
            raise ValueError
        self.assertIsNone(self.last_status())

    def test_expiry_that_only_the_client_has_seen_is_a_loss(self):
        """The client releases at once, while the block is still running."""
        with self.assertRaises(LockLost), self.locks.lock(self.name, ttl=600) as lock:
            engine().call(lambda: (lock._hold._machine.expire(engine().now()), lock._hold.step()))
            self.assertEqual(self.last_status(), 76)

    def test_cancelled_task_has_no_status_and_a_timeout_is_a_failure(self):
        async def run(work):
            async with self.async_locks.lock(self.name):
                await work()

        async def cancel_this_task():
            asyncio.current_task().cancel()
            await asyncio.Event().wait()

        async def await_cancelled_future():
            future = asyncio.get_running_loop().create_future()
            future.cancel()
            await future

        self.assertRaises(asyncio.CancelledError, asyncio.run, run(cancel_this_task))
        self.assertIsNone(self.last_status())
        self.assertRaises(asyncio.TimeoutError, asyncio.run, run(lambda: asyncio.wait_for(asyncio.Event().wait(), 0.001)))
        self.assertEqual(self.last_status(), 1)
        self.assertRaises(asyncio.CancelledError, asyncio.run, run(await_cancelled_future))
        self.assertEqual(self.last_status(), 1)

    def test_leader_that_the_exit_stops_fails_only_with_its_own_error(self):
        for ending, status in (("pass", 0), ("lock.check()", None), ("1 / 0", 1)):
            run_program(STOPPED_LEADER_PROGRAM, self.address, self.name, ending)
            self.assertEqual(self.last_status(), status)
