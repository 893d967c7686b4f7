"""Minimal HTTP/1.1: builds request heads, and parses responses in any framing that a proxy may use."""

import asyncio
import re
from typing import NamedTuple

from .addresses import Node
from .failure import ProtocolError

BODY_MAX = 1 << 20
# A page of locks or a batch of events is much larger than the response to a hold.
READ_BODY_MAX = 64 << 20
HEADER_LINES_MAX = 1_000
NOT_HTTP = "this port does not serve HTTP (nodes serve HTTP on 7402 by default, and gRPC on 7400)"
_STATUS_LINE = re.compile(rb"HTTP/1\.(\d) +(\d{3})\b")


class Head(NamedTuple):
    status: int
    headers: dict[str, str]
    """Keyed by lowercase name. Repeated headers are joined with commas."""
    is_persistent: bool


def request_head(method: str, node: Node, path: str, token: str, headers: str) -> bytes:
    authorization = f"Authorization: Bearer {token}\r\n" if token else ""
    return (
        f"{method} {node.prefix}{path} HTTP/1.1\r\nHost: {node.authority}\r\nUser-Agent: leasehold-client-python\r\n"
        f"{authorization}{headers}\r\n"
    ).encode("ascii")


async def read_head(reader: asyncio.StreamReader) -> Head:
    """Reads the status line and headers. Skips interim responses other than 101."""
    while True:
        line = await reader.read(1)  # Another protocol may send no line break.
        if line == b"H":
            line += await reader.readline()
        if not line:
            raise ConnectionError("connection closed without a response")
        if not line.strip(b"\r\n"):
            continue
        match = _STATUS_LINE.match(line)
        if not match:
            raise ProtocolError(NOT_HTTP)
        status, headers = int(match[2]), await _read_headers(reader)
        if status >= 200 or status == 101:
            return Head(status, headers, match[1] != b"0" and "close" not in headers.get("connection", "").lower())


async def read_response(reader: asyncio.StreamReader, body_max: int = BODY_MAX) -> tuple[Head, bytes, bool]:
    """Returns the head, the body, and whether the connection can be reused."""
    try:
        status, headers, is_persistent = head = await read_head(reader)
        if status in (101, 204, 304):
            return head, b"", is_persistent and status != 101
        if "chunked" in headers.get("transfer-encoding", "").lower():
            return head, await _read_chunks(reader, body_max), is_persistent
        if "content-length" in headers:
            (size,) = {int(value) for value in headers["content-length"].split(",")}
            return head, await reader.readexactly(_check_size(size, body_max)), is_persistent
        body = bytearray()
        while part := await reader.read(BODY_MAX):
            body += part
            _check_size(len(body), body_max)
        return head, bytes(body), False
    except asyncio.IncompleteReadError:
        raise ConnectionError("connection closed during the response") from None
    except ValueError, asyncio.LimitOverrunError:
        raise ConnectionError("the response is not HTTP/1.1") from None


async def _read_headers(reader: asyncio.StreamReader) -> dict[str, str]:
    headers: dict[str, str] = {}
    name = ""
    for _ in range(HEADER_LINES_MAX):
        line = (await reader.readuntil(b"\n")).decode("latin-1").rstrip("\r\n")
        if not line:
            return headers
        if line[0] in " \t" and name:  # obsolete line folding
            headers[name] = f"{headers[name]} {line.strip()}".strip()
        else:
            name, _colon, value = line.partition(":")
            name = name.lower()
            headers[name] = f"{headers[name]}, {value.strip()}" if name in headers else value.strip()
    raise ConnectionError("the response has too many headers")


async def _read_chunks(reader: asyncio.StreamReader, body_max: int) -> bytes:
    body = bytearray()
    while size := _check_size(int((await reader.readuntil(b"\n")).partition(b";")[0], 16), body_max):
        _check_size(len(body) + size, body_max)
        body += await reader.readexactly(size)
        await reader.readuntil(b"\n")
    await _read_headers(reader)  # trailers
    return bytes(body)


def _check_size(size: int, body_max: int) -> int:
    if not 0 <= size <= body_max:
        raise ConnectionError(f"a response of {size} bytes is too large for a Leasehold node")
    return size
