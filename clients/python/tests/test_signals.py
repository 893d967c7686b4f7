"""Signal safety. A handler can interrupt the main thread anywhere, so these tests run one before every line of the client."""

import itertools
import sys
import threading
import unittest
from pathlib import Path
from unittest import mock

import dev_node
import leasehold_client
from leasehold_client import LeaseholdError, Locks
from leasehold_client._hold.engine import engine
from leasehold_client.testing import FakeLocks
from support import wait_until

CLIENT_DIR = str(Path(leasehold_client.__file__).parent)


class TimeLimitExceeded(Exception):
    """An exception like those that task queues raise from a signal handler."""


class SignalHandlerTest(unittest.TestCase):
    def setUp(self):
        self.locks = Locks(dev_node.address(), namespace="signals")

    def interrupt_at_every_line(self, work, handler):
        """Runs `work` repeatedly, calling `handler` before the first client line that it executes, then before the second, and so on."""
        for number in itertools.count(1):
            lines = itertools.count(1)

            def trace(frame, event, _argument, number=number, lines=lines):
                if not frame.f_code.co_filename.startswith(CLIENT_DIR) or frame.f_code.co_name == "__del__":
                    return None  # Python only prints exceptions raised in `__del__`.
                if event == "line" and next(lines) == number:
                    handler()
                return trace

            def run(trace=trace):
                sys.settrace(trace)
                try:
                    work()
                except LeaseholdError, TimeLimitExceeded:
                    pass  # A release by the handler may be reported as a loss.
                finally:
                    sys.settrace(None)

            thread = threading.Thread(target=run, daemon=True)
            thread.start()
            thread.join(30)
            self.assertFalse(thread.is_alive(), f"hung after a signal before line {number}")
            if next(lines) <= number:
                self.assertGreater(number, 50)
                return

    def test_handler_can_release_the_lock(self):
        lock = None

        def work():
            nonlocal lock
            lock = self.locks.lock("orders")
            with lock:
                lock.check()

        self.interrupt_at_every_line(work, lambda: lock and lock.release())
        wait_until(lambda: self.locks.get("orders").is_free)

    def test_handler_can_acquire_another_lock(self):
        def work():
            with self.locks.lock("orders") as lock:
                lock.check()

        def handler():
            with self.locks.lock("clean-up"):
                pass

        self.interrupt_at_every_line(work, handler)

    def test_handler_can_acquire_a_lock_during_engine_startup(self):
        def work():
            with mock.patch.dict("leasehold_client._hold.engine._engines", clear=True):
                try:
                    with self.locks.lock("orders"):
                        pass
                finally:
                    sys.settrace(None)
                    engine().shutdown()

        def handler():
            with self.locks.lock("clean-up"):
                pass

        self.interrupt_at_every_line(work, handler)

    def test_exception_from_a_handler_does_not_leak_the_lock(self):
        def work():
            with self.locks.lock("orders") as lock:  # Blocks if the previous run leaked the lock.
                lock.check()

        def handler():
            raise TimeLimitExceeded

        self.interrupt_at_every_line(work, handler)
        wait_until(lambda: self.locks.get("orders").is_free)

    def test_exception_from_a_handler_does_not_leak_a_reentrant_lock(self):
        def work():
            with self.locks.lock("orders", reentrant=True), self.locks.lock("orders", reentrant=True):
                pass

        self.locks = FakeLocks()
        self.interrupt_at_every_line(work, mock.Mock(side_effect=TimeLimitExceeded))
