"""The parser of HTTP responses."""

import asyncio
import unittest

from leasehold_client._connection.http import read_response


def parse_bytewise(data):
    """Feeds the parser one byte at a time."""

    async def run():
        reader = asyncio.StreamReader()
        task = asyncio.ensure_future(read_response(reader))
        for byte in data:
            reader.feed_data(bytes([byte]))
            await asyncio.sleep(0)
        reader.feed_eof()
        return await task

    return asyncio.run(run())


class FramingTest(unittest.TestCase):
    def test_http_responses_are_parsed_incrementally(self):
        for data, is_reusable in [
            (b"HTTP/1.0 200 OK\r\n\r\n{}", False),
            (b"HTTP/1.1 103\r\nLink: a\r\n\r\nHTTP/1.1 200\nCONTENT-LENGTH: 2\ncontent-length:2\n\n{}", True),
            (b"HTTP/1.1 200 OK\r\nTransfer-Encoding:\r\n Chunked\r\n\r\n1;a\r\n{\r\n01\r\n}\r\n0\r\nA: b\r\n\r\n", True),
        ]:
            with self.subTest(data):
                head, *rest = parse_bytewise(data)
                self.assertEqual([head.status, *rest], [200, b"{}", is_reusable])
