"""Minimal connections to a node, so that the benchmark needs no packages. Each raises `Failure` on an unexpected response."""

from __future__ import annotations

import asyncio
import itertools
import json
import struct
from collections.abc import Sequence

from harness.checks import require
from harness.wire import TEXT, Frame, read_frame, read_http

DATA, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
END_STREAM, END_HEADERS, ACK = 1, 4, 1
INITIAL_WINDOW_SIZE, WINDOW_BYTES = 4, 2**30
# They fit into one WebSocket message.
REQUESTS_PER_MESSAGE = 100


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, token: str) -> None:
        self.reader, self.writer, self.token = reader, writer, token


class Http(Connection):
    def send(self, path: str, fields: object = None, headers: str = "") -> None:
        method, body = ("GET", "") if fields is None else ("POST", json.dumps(fields))
        headers += f"Host: localhost\r\nAuthorization: Bearer {self.token}\r\nContent-Length: {len(body)}\r\n"
        self.writer.write(f"{method} {path} HTTP/1.1\r\nContent-Type: application/json\r\n{headers}\r\n{body}".encode())

    async def call(self, path: str, fields: object = None, status: int = 200, containing: bytes = b"", headers: str = "") -> bytes:
        """Returns the body, or nothing if the response is a stream."""
        self.send(path, fields, headers)
        head, body = await read_http(self.reader)
        require(head.word(1) == str(status) and containing in body, f"{path} returned {head.word(1)}: {body[:300]!r}")
        return body


class WebSocket(Http):
    async def upgrade(self) -> None:
        headers = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: leasehold.v1\r\n"
        await self.call("/v1/connect", status=101, headers=f"{headers}Sec-WebSocket-Key: {'A' * 22}==\r\n")

    async def call_all(self, call: str, bodies: Sequence[object]) -> None:
        for start in range(0, len(bodies), REQUESTS_PER_MESSAGE):
            requests = [{"n": n, "call": call, "body": body} for n, body in enumerate(bodies[start : start + REQUESTS_PER_MESSAGE], start)]
            self.writer.write(Frame(TEXT, json.dumps(requests).encode(), masked=True).encode())
        missing = len(bodies)
        while missing:
            frame = await read_frame(self.reader)
            for response in json.loads(frame.payload)["responses"] if frame.opcode == TEXT else []:
                require(response["status"] == 200, f"{call} returned {response}")
                missing -= 1


class Resp(Connection):
    async def call(self, *words: str) -> object:
        self.send(*words)
        return await self.read()

    def send(self, *words: str) -> None:
        self.writer.write(f"*{len(words)}\r\n{''.join(map(_bulk_string, words))}".encode())

    async def read(self) -> object:
        line = (await self.reader.readuntil(b"\r\n")).decode().rstrip()
        kind, text = line[0], line[1:]
        require(kind != "-", text)
        if kind == "*":
            return [await self.read() for _ in range(int(text))]
        if kind == "$":
            return None if text == "-1" else (await self.reader.readexactly(int(text) + 2))[:-2].decode()
        return text


class Grpc(Connection):
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, token: str) -> None:
        super().__init__(reader, writer, token)
        self._streams = itertools.count(1, 2)
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES)))
        writer.write(_frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_BYTES)))

    async def call(self, method: str, fields: dict[int, str | int], is_ok: bool = True) -> bytes:
        """Takes the fields by number, and returns the encoded response."""
        headers = {":method": "POST", ":scheme": "http", ":path": f"/leasehold.v1.{method}", "content-type": "application/grpc"}
        headers["authorization"] = f"Bearer {self.token}"
        # HPACK's literal fields without indexing. Lengths below 127 are the same there as in protobuf.
        block = b"".join(b"\0" + _string(name) + _string(value) for name, value in headers.items())
        message = b"".join(
            _varint(number << 3) + _varint(value) if isinstance(value, int) else _varint(number << 3 | 2) + _string(value)
            for number, value in fields.items()
        )
        stream, response = next(self._streams), b""
        request = struct.pack(">BI", 0, len(message)) + message
        self.writer.write(_frame(HEADERS, END_HEADERS, stream, block) + _frame(DATA, END_STREAM, stream, request))
        while True:
            head = await self.reader.readexactly(9)
            kind, flags, payload = head[3], head[4], await self.reader.readexactly(int.from_bytes(head[:3], "big"))
            require(kind != RST_STREAM, f"{method} was reset")
            if kind == SETTINGS and not flags & ACK:
                self.writer.write(_frame(SETTINGS, ACK, 0, b""))
            elif kind == DATA:
                response += payload
            elif kind == HEADERS and flags & END_STREAM:
                # The status is compressed, but only a call that succeeds has a message.
                require(bool(response) == is_ok, f"{method} {'failed' if is_ok else 'succeeded'}")
                return response[5:]


def _bulk_string(word: str) -> str:
    return f"${len(word)}\r\n{word}\r\n"


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def _varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + _varint(value >> 7)


def _string(text: str) -> bytes:
    return _varint(len(text)) + text.encode()
