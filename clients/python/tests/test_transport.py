"""Framing, batching and wait limits. tests/clients/transport runs the scenarios with real nodes."""

import asyncio
import unittest
from unittest import mock

from fake import FakeCluster, FakeNode
from leasehold_client import AsyncLocks, Locks, Unavailable
from leasehold_client._state_machine import StateMachine
from leasehold_client._frames import Closed, ProtocolError, read_message
from leasehold_client._http import read_response


def parse_bytewise(data, parse):
    """Feeds the parser one byte at a time."""

    async def run():
        reader = asyncio.StreamReader()
        task = asyncio.ensure_future(parse(reader))
        for byte in data:
            reader.feed_data(bytes([byte]))
            await asyncio.sleep(0)
        reader.feed_eof()
        return await task

    return asyncio.run(run())


class FramingTest(unittest.TestCase):
    def test_control_frames_may_interrupt_a_fragmented_message(self):
        written = []
        self.assertEqual(parse_bytewise(b"\x01\x01a\x89\x01p\x8a\x00\x80\x01b", lambda reader: read_message(reader, written.append)), b"ab")
        ((first, size, mask, _, _, _, payload),) = written
        self.assertEqual((first, size, payload ^ mask), (0x8A, 0x81, ord("p")))

    def test_invalid_frames_are_rejected(self):
        for data in b"\x80\x00", b"\x82\x00", b"\xc1\x00", b"\x81\x80", b"\x09\x00", b"\x01\x00\x81\x00", b"\x81\x7f" + b"\x7f" * 8:
            with self.subTest(data), self.assertRaises(ProtocolError):
                parse_bytewise(data, lambda reader: read_message(reader, print))
        self.assertRaisesRegex(Closed, "1008", parse_bytewise, b"\x88\x02\x03\xf0", lambda reader: read_message(reader, print))

    def test_http_responses_are_parsed_incrementally(self):
        for data, is_reusable in [
            (b"HTTP/1.0 200 OK\r\n\r\n{}", False),
            (b"HTTP/1.1 103\r\nLink: a\r\n\r\nHTTP/1.1 200\nCONTENT-LENGTH: 2\ncontent-length:2\n\n{}", True),
            (b"HTTP/1.1 200 OK\r\nTransfer-Encoding:\r\n Chunked\r\n\r\n1;a\r\n{\r\n01\r\n}\r\n0\r\nA: b\r\n\r\n", True),
        ]:
            with self.subTest(data):
                self.assertEqual(parse_bytewise(data, read_response), (200, b"{}", is_reusable))


class BatchingTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.node = FakeNode(self.cluster)
        self.addCleanup(self.node.stop)
        for name in (
            "_state_machine.RESPONSE_TIMEOUT_MS_MAX",
            "_state_machine.FIRST_ATTEMPT_MS",
            "_channel.STALL_S",
        ):  # A slow machine must not cause a reconnect.
            patch = mock.patch(f"leasehold_client.{name}", 60_000)
            patch.start()
            self.addCleanup(patch.stop)

    def acquire_together(self, metadata):
        async def use(locks, number, text):
            async with locks.lock(number, metadata=text, ttl=720, timeout=1):
                pass

        async def run():
            locks = AsyncLocks(self.node.address)
            return await asyncio.gather(*(use(locks, *item) for item in enumerate(metadata)), return_exceptions=True)

        return asyncio.run(run())

    def test_messages_stay_within_64_kib_and_a_larger_request_is_posted(self):
        self.assertEqual(self.acquire_together(["a" * 30_000] * 5 + ["b" * 70_000]), [None] * 6)
        self.assertLessEqual(max(self.node.message_sizes), 64 << 10)
        self.assertEqual(len(self.node.server.connections), 2)

    def test_unserializable_request_does_not_affect_its_batch(self):
        first, unserializable, surrogate, last = self.acquire_together(["a", b"bytes", "\ud800", "b"])
        self.assertEqual([first, surrogate, last], [None] * 3)
        self.assertIsInstance(unserializable, Unavailable)
        self.assertEqual(len(self.node.server.connections), 2)

    def test_huge_timeouts_are_accepted(self):
        for timeout in float("inf"), 1.7e308, 10**400:
            with Locks(self.node.address).lock("orders", timeout=timeout):
                pass


class WaitLimitTest(unittest.TestCase):
    def new_machine(self, nodes=1):
        return StateMachine({"id": "1"}, nodes=nodes, ttl=30_000, wait=True, timeout=1, now=0)

    def test_wait_limit_does_not_apply_to_the_first_attempt(self):
        for response, outcome in [
            ({"state": "held", "ttl_ms": 30_000, "locks": [{"token": "1"}]}, ("held", "")),
            ({"state": "waiting"}, ("refused", "timeout")),
        ]:
            machine = self.new_machine(nodes=2)
            machine.on_failure(machine.next_request(5).number, "connection refused", 10)
            request = machine.next_request(10)
            self.assertIsNone(machine.next_request(40))
            machine.on_response(request.number, 200, response, 50)
            machine.next_request(50)
            self.assertEqual((machine.state, machine.reason), outcome)

    def test_only_the_second_consecutive_interruption_is_a_failure(self):
        machine = self.new_machine()
        machine.on_interruption(machine.next_request(0).number, 10)
        machine.on_interruption(machine.next_request(10).number, 20)
        machine.next_request(20)
        self.assertEqual(machine.reason, "unreachable")


if __name__ == "__main__":
    unittest.main()
