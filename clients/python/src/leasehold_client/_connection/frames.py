"""The client side of the WebSocket protocol (RFC 6455): handshake and framing."""

import asyncio
import base64
import hashlib
import os
from collections.abc import Callable

from .failure import ProtocolError
from .http import Head

SUBPROTOCOL = "leasehold.v1"
MESSAGE_MAX = 2 << 20
CONTINUATION, TEXT, CLOSE, PING, PONG = 0, 1, 8, 9, 10
NORMAL_CLOSURE = (1000).to_bytes(2, "big")
_FINAL, _MASKED = 0x80, 0x80
_ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class Closed(ConnectionError):
    """The peer sent a close frame."""

    def __init__(self, code: int) -> None:
        super().__init__(f"connection closed with code {code}")
        self.code = code


def new_key() -> str:
    return base64.b64encode(os.urandom(16)).decode()


def upgrade_headers(key: str) -> str:
    return (
        "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
        f"Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Protocol: {SUBPROTOCOL}\r\n"
    )


def is_accepted(head: Head, key: str) -> bool:
    expected = base64.b64encode(hashlib.sha1((key + _ACCEPT_SUFFIX).encode(), usedforsecurity=False).digest()).decode()
    return (
        head.status == 101
        and head.headers.get("sec-websocket-accept") == expected
        and head.headers.get("sec-websocket-protocol", SUBPROTOCOL) == SUBPROTOCOL
    )


def frame(opcode: int, payload: bytes) -> bytes:
    size, mask = len(payload), os.urandom(4)
    if size < 126:
        length = bytes((_MASKED | size,))
    elif size < 1 << 16:
        length = bytes((_MASKED | 126,)) + size.to_bytes(2, "big")
    else:
        length = bytes((_MASKED | 127,)) + size.to_bytes(8, "big")
    # One XOR of two big integers is far faster than a loop over the bytes.
    masked = int.from_bytes(payload, "little") ^ int.from_bytes((mask * (size // 4 + 1))[:size], "little")
    return b"".join((bytes((_FINAL | opcode,)), length, mask, masked.to_bytes(size, "little")))


async def read_message(reader: asyncio.StreamReader, write: Callable[[bytes], None]) -> bytearray:
    """Returns the next text message, and responds to pings that arrive before its end."""
    message, expected = bytearray(), TEXT
    while True:
        first, size = await reader.readexactly(2)
        is_control = first in (_FINAL | CLOSE, _FINAL | PING, _FINAL | PONG) and size < 126
        if not is_control and (first & ~_FINAL != expected or size & _MASKED):
            raise ProtocolError("invalid WebSocket frame")
        if size >= 126:
            size = int.from_bytes(await reader.readexactly(2 if size == 126 else 8), "big")
        if not is_control and len(message) + size > MESSAGE_MAX:
            raise ProtocolError("WebSocket message above 2 MiB")
        payload = await reader.readexactly(size)
        if not is_control:
            message += payload
            if first & _FINAL:
                return message
            expected = CONTINUATION
        elif first == _FINAL | PING:
            write(frame(PONG, payload))
        elif first == _FINAL | CLOSE:
            raise Closed(int.from_bytes(payload[:2], "big") or 1005)
