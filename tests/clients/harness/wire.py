"""HTTP/1.1 and WebSocket framing."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable
from dataclasses import dataclass

CONTINUATION, TEXT, CLOSE, PING, PONG = 0, 1, 8, 9, 10


@dataclass
class Head:
    """The first line and the headers of a request or a response."""

    raw: bytes

    def word(self, index: int) -> str:
        return self.raw.split(b"\r\n", 1)[0].split(b" ")[index].decode()

    def header(self, name: str) -> str:
        fields = (line.partition(":") for line in self.raw.decode("latin-1").split("\r\n")[1:])
        return next((value.strip() for key, _, value in fields if key.lower() == name), "")


async def read_http(reader: asyncio.StreamReader, start: bytes = b"") -> tuple[Head, bytes]:
    """Reads a message from a client or a node. Both always send the length of a body."""
    head = Head(start + await reader.readuntil(b"\r\n\r\n"))
    return head, await reader.readexactly(int(head.header("content-length") or 0))


def response(status: int, body: bytes, content_type: bytes = b"application/json", headers: bytes = b"") -> bytes:
    return b"HTTP/1.1 %d Status\r\n%sContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s" % (status, headers, content_type, len(body), body)


def _chunked(status: int, body: bytes, extension: bytes = b"", trailer: bytes = b"") -> bytes:
    parts = [body[start : start + 27] for start in range(0, len(body), 27)]
    chunks = b"".join(
        (b"%x" if index % 2 else b"0%X") % len(part) + extension + b"\r\n" + part + b"\r\n" for index, part in enumerate(parts)
    )
    return b"HTTP/1.1 %d Status\r\nTransfer-Encoding: Chunked\r\n\r\n%s0%s\r\n%s\r\n" % (status, chunks, extension, trailer)


@dataclass(frozen=True)
class Framing:
    encode: Callable[[int, bytes], bytes]
    closes: bool = False


def _with_length(template: bytes) -> Callable[[int, bytes], bytes]:
    return lambda status, body: template % (status, len(body)) + body


FRAMINGS = {
    "content-length": Framing(response),
    "chunked": Framing(_chunked),
    "extensions-and-trailers": Framing(lambda status, body: _chunked(status, body, b';a=1;b="c;d"', b"Checksum: 1\r\nVia: x\r\n")),
    "informational-first": Framing(
        lambda status, body: b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + response(status, body)
    ),
    "header-case-and-spaces": Framing(_with_length(b"HTTP/1.1 %d \r\nX-Empty:\r\ncONTENT-lENGTH:%d \r\n\r\n")),
    "connection-close": Framing(_with_length(b"HTTP/1.1 %d OK\r\nCONNECTION: Close\r\nContent-Length: %d\r\n\r\n"), closes=True),
    "until-close": Framing(lambda status, body: b"HTTP/1.1 %d OK\r\n\r\n%s" % (status, body), closes=True),
    "http-1.0": Framing(_with_length(b"HTTP/1.0 %d OK\r\nContent-Length: %d\r\n\r\n"), closes=True),
    "http-1.0-until-close": Framing(lambda status, body: b"HTTP/1.0 %d OK\r\n\r\n%s" % (status, body), closes=True),
}


@dataclass
class Frame:
    opcode: int
    payload: bytes
    final: bool = True
    masked: bool = False

    def encode(self) -> bytes:
        first, mask, length = self.final << 7 | self.opcode, self.masked << 7, len(self.payload)
        if length < 126:
            head = struct.pack("!BB", first, mask | length)
        elif length < 65536:
            head = struct.pack("!BBH", first, mask | 126, length)
        else:
            head = struct.pack("!BBQ", first, mask | 127, length)
        # A mask of zeros leaves the payload unchanged.
        return head + bytes(4 * self.masked) + self.payload


async def read_frame(reader: asyncio.StreamReader) -> Frame:
    first, second = await reader.readexactly(2)
    length, masked = second & 127, second >= 128
    if length >= 126:
        length = int.from_bytes(await reader.readexactly(2 if length == 126 else 8), "big")
    key = await reader.readexactly(4) if masked else b""
    payload = await reader.readexactly(length)
    if masked:
        keys = (key * (length // 4 + 1))[:length]
        payload = (int.from_bytes(payload, "big") ^ int.from_bytes(keys, "big")).to_bytes(length, "big")
    return Frame(first & 15, payload, first >= 128, masked)
