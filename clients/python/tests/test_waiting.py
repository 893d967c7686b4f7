"""Log messages during a long wait, `at_least`, and the failure that is reported on expiry."""

import asyncio
import logging
import threading
import unittest
from unittest.mock import patch

from leasehold_client._connection.failure import Failure
from leasehold_client._connection.http_pool import Response
from leasehold_client._hold.hold import Hold
from leasehold_client._hold.state_machine import LOST, StateMachine
from leasehold_client.testing import AsyncFakeLocks, FakeLocks
from leasehold_client.testing._transport import MemoryTransport
from support import wait_until


class LogTestCase(unittest.TestCase):
    def setUp(self):
        self.locks = FakeLocks()

    def capture_log(self, callback):
        """Collects the client's log messages, and calls `callback` after each."""
        messages, handler, log = [], logging.Handler(), logging.getLogger("leasehold_client")
        handler.emit = lambda record: (messages.append(record.getMessage()), callback())
        log.addHandler(handler)
        self.addCleanup(log.removeHandler, handler)
        return messages


class WaitNoticeTest(LogTestCase):
    def test_long_wait_logs_the_holder(self):
        self.locks.make_busy("orders", owner="alice")
        messages = self.capture_log(lambda: self.locks.make_free("orders"))
        asyncio.run(AsyncFakeLocks(share=self.locks).lock("free", "orders")(asyncio.sleep)(0))
        self.assertEqual(messages, ["waiting for free, orders: orders is held by alice (use timeout=0 to fail instead)"])

    def test_blocked_log_does_not_delay_loss_on_event_loop(self):
        self.locks.make_busy("orders")
        unblocked, timeouts = threading.Event(), []
        self.capture_log(lambda: (self.locks.lose("held"), timeouts.append(not unblocked.wait(10))))

        async def wait_for_loss():
            locks = AsyncFakeLocks(share=self.locks)
            held = locks.lock("held")
            await held.acquire()
            waiting = asyncio.ensure_future(locks.lock("orders").acquire())
            await held.lost.wait()
            unblocked.set()
            waiting.cancel()

        asyncio.run(wait_for_loss())
        wait_until(lambda: timeouts)
        self.assertEqual(timeouts, [False])

    def test_long_wait_logs_the_failure(self):
        outage = patch.object(MemoryTransport, "_admit", return_value=Response(503, {"reason": "NO_LEADER", "message": "no quorum"}))
        outage.start()
        messages = self.capture_log(outage.stop)
        with self.locks.lock("orders"):
            self.assertRegex(messages[0], "^waiting for orders: retrying after a failure at .*no quorum")

    def test_wait_for_own_lock_is_logged_although_its_first_request_fails(self):
        held, nested = self.locks.lock("orders"), self.locks.lock("orders")
        held.acquire()
        outage = patch.object(MemoryTransport, "_admit", return_value=Response(503, {"reason": "NO_LEADER", "message": "no quorum"}))
        outage.start()
        messages = self.capture_log(lambda: (outage.stop(), held.release()))
        nested.acquire()
        nested.release()
        self.assertRegex(messages[0], "no quorum.*; already held by this thread or task")


class AtLeastTest(LogTestCase):
    def test_interrupt_releases_the_lock_immediately(self):
        with self.assertRaises(KeyboardInterrupt), self.locks.lock("report", at_least=3600):
            raise KeyboardInterrupt
        wait_until(lambda: self.locks.get("report").is_free)

    def test_loss_during_the_at_least_wait_is_only_logged(self):
        messages, delaying = self.capture_log(lambda: None), threading.Event()
        operator = threading.Thread(target=lambda: delaying.wait() and self.locks.lose("report", note="stuck"), daemon=True)
        operator.start()
        with patch.object(Hold, "held_ms", lambda _: delaying.set() or 0), self.locks.lock("report", at_least=3600):
            pass
        self.assertEqual(messages[-1], 'at_least was cut short: lost report: force-released ("stuck")')


class RenewalTest(unittest.TestCase):
    def test_renewals_keep_their_interval_until_the_maximum_hold(self):
        machine = StateMachine({"id": "1"}, ttl=30_000, wait=True, timeout=None, now=0, max_hold=20_000)
        machine.may_long_poll = False
        for now in 0, 7_500, 15_000:
            self.assertEqual(machine.wake_at, now)
            machine.on_response(machine.next_request(now).number, 200, {"state": "held", "ttl_ms": 30_000, "locks": [{"token": "1"}]}, now)
        self.assertEqual(machine.wake_at, 20_000)


class FailureAttributionTest(unittest.TestCase):
    def failure_at_expiry(self, *times):
        """Acquires a lock with a 30 s TTL, sends a renewal that gets no response, polls at `times`, and returns the failure message."""
        machine = StateMachine({"id": "1"}, ttl=30_000, wait=True, timeout=None, now=0)
        machine.on_response(machine.next_request(0).number, 200, {"state": "held", "ttl_ms": 30_000, "locks": [{"token": "1"}]}, 0)
        for now in 7_500, *times:
            machine.next_request(now)
        self.assertEqual(machine.state, LOST)
        return str(machine.failure or "")

    def test_late_node_error_replaces_a_timeout_which_replaces_a_connection_error(self):
        machine = StateMachine({"id": "1"}, ttl=30_000, wait=True, timeout=None, now=0)
        machine.address_count = 2
        first, second = machine.next_request(0), machine.next_request(3_000)
        machine.on_failure(second.number, Failure("", "connection refused"), 3_000)
        self.assertEqual(str(machine.failure), "request timed out")
        machine.on_response(first.number, 503, {"reason": "NO_LEADER", "message": "no quorum"}, 5_000)
        self.assertEqual(str(machine.failure), "no quorum (HTTP 503)")

    def test_failure_is_attributed_to_a_node_only_if_the_client_was_not_paused(self):
        self.assertEqual(self.failure_at_expiry(10_000, 30_000), "request timed out")
        self.assertEqual(self.failure_at_expiry(60_000), "")
        self.assertEqual(self.failure_at_expiry(29_900, 30_000), "")
