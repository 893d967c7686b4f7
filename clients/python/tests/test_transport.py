"""Framing, batching and wait limits. tests/clients/transport runs the scenarios with real nodes."""

import asyncio
import unittest
from unittest import mock

from fake import Cluster, Node
from leasehold_client import AsyncLocks, Locks, Unavailable
from leasehold_client._core import Core
from leasehold_client._frames import Closed, ProtocolError, read_message
from leasehold_client._http import read_response


def read(data, parse):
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


class Framing(unittest.TestCase):
    def test_control_frames_may_interrupt_a_fragmented_message(self):
        written = []
        self.assertEqual(read(b"\x01\x01a\x89\x01p\x8a\x00\x80\x01b", lambda reader: read_message(reader, written.append)), b"ab")
        ((first, size, mask, _, _, _, payload),) = written
        self.assertEqual((first, size, payload ^ mask), (0x8A, 0x81, ord("p")))

    def test_invalid_frames_are_rejected(self):
        for data in b"\x80\x00", b"\x82\x00", b"\xc1\x00", b"\x81\x80", b"\x09\x00", b"\x01\x00\x81\x00", b"\x81\x7f" + b"\x7f" * 8:
            with self.subTest(data), self.assertRaises(ProtocolError):
                read(data, lambda reader: read_message(reader, print))
        self.assertRaisesRegex(Closed, "1008", read, b"\x88\x02\x03\xf0", lambda reader: read_message(reader, print))

    def test_plain_responses_may_arrive_in_pieces(self):
        for data, is_reusable in [
            (b"HTTP/1.0 200 OK\r\n\r\n{}", False),
            (b"HTTP/1.1 103\r\nLink: a\r\n\r\nHTTP/1.1 200\nCONTENT-LENGTH: 2\ncontent-length:2\n\n{}", True),
            (b"HTTP/1.1 200 OK\r\nTransfer-Encoding:\r\n Chunked\r\n\r\n1;a\r\n{\r\n01\r\n}\r\n0\r\nA: b\r\n\r\n", True),
        ]:
            with self.subTest(data):
                self.assertEqual(read(data, read_response), (200, b"{}", is_reusable))


class Batches(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.node = Node(self.cluster)
        self.addCleanup(self.node.stop)
        for name in "_core.PATIENCE_MAX", "_core.FIRST_ATTEMPT", "_channel.STALL_S":  # A slow machine must not cause a reconnect.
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

    def test_messages_stay_below_64_kib_and_a_larger_request_is_posted(self):
        self.assertEqual(self.acquire_together(["a" * 30_000] * 5 + ["b" * 70_000]), [None] * 6)
        self.assertLessEqual(max(self.node.messages), 64 << 10)
        self.assertEqual(len(self.node.server.connections), 2)

    def test_a_request_that_is_not_valid_json_does_not_affect_its_batch(self):
        first, unserializable, surrogate, last = self.acquire_together(["a", b"bytes", "\ud800", "b"])
        self.assertEqual([first, surrogate, last], [None] * 3)
        self.assertIsInstance(unserializable, Unavailable)
        self.assertEqual(len(self.node.server.connections), 2)

    def test_the_longest_wait_works(self):
        for timeout in float("inf"), 1.7e308, 10**400:
            with Locks(self.node.address).lock("orders", timeout=timeout):
                pass


class Waits(unittest.TestCase):
    def core(self, nodes=1):
        return Core({"id": "1"}, nodes=nodes, ttl=30_000, wait=True, timeout=1, now=0)

    def test_the_wait_limit_does_not_apply_to_the_first_attempt(self):
        for response, outcome in [
            ({"state": "held", "ttl_ms": 30_000, "locks": [{"token": "1"}]}, ("held", "")),
            ({"state": "waiting"}, ("refused", "timeout")),
        ]:
            core = self.core(nodes=2)
            core.failed(core.next(5).number, "connection refused", 10)
            request = core.next(10)
            self.assertIsNone(core.next(40))
            core.answered(request.number, 200, response, 50)
            core.next(50)
            self.assertEqual((core.state, core.reason), outcome)

    def test_only_the_second_interruption_in_a_row_is_a_failure(self):
        core = self.core()
        core.interrupted(core.next(0).number, 10)
        core.interrupted(core.next(10).number, 20)
        core.next(20)
        self.assertEqual(core.reason, "unreachable")


if __name__ == "__main__":
    unittest.main()
