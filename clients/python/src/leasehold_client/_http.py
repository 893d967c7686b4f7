"""JSON over HTTP/1.1, on an event loop. Every request is a POST that may be repeated."""

from __future__ import annotations

import asyncio
import io
import json
import random
import socket
from contextlib import suppress
from dataclasses import dataclass
from http.client import parse_headers
from typing import Callable, List, Mapping, Sequence, Tuple

from ._names import Host
from ._settings import Node
from ._slots import Slots
from ._waits import Waits

IDLE_MAX = 16
# Firewalls forget connections without a word. This is below the time of any that are in use.
IDLE_S_MAX = 15.0
BODY_MAX = 1 << 20
# So many requests that do not wait are under way to a node.
SHORT_MAX = 50
# Nodes move to other addresses, also those to which there is no connection now.
LOOK_UP_S = 60.0


@dataclass
class Connection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    idle_since: float = 0.0


class Cluster:
    """The nodes, and the connections to them. Only the thread of the event loop sends."""

    def __init__(self, nodes: Sequence[Node], token: str, read_token: Callable[[], str], opened: Callable[[socket.socket], None]) -> None:
        """`read_token` is asked for another token when this one is refused."""
        self.nodes = nodes
        self.first = random.randrange(len(nodes))
        """The node that answered last: new holds begin there."""
        self._token, self._read_token = token, read_token
        self._opened = opened
        self._idle: List[List[Connection]] = [[] for _ in nodes]
        self._hosts = [Host(node.host, node.port) for node in nodes]
        self._is_tidying = False
        self._turns = [0] * len(nodes)
        self._short = [Slots(SHORT_MAX) for _ in nodes]
        self.waits = Waits()
        self.next_notice_at = 0.0
        """When the next long wait may be reported, by the clock of the event loop."""

    def close_idle(self) -> None:
        for connections in self._idle:
            while connections:
                connections.pop().writer.close()

    async def post(self, number: int, path: str, body: Mapping[str, object], *, is_short: bool) -> Tuple[int, object]:
        """Returns the status and the JSON, or None in place of what is no JSON."""
        if not is_short:
            return await self._post(number, path, body)
        async with self._short[number]:
            return await self._post(number, path, body)

    async def _post(self, number: int, path: str, body: Mapping[str, object]) -> Tuple[int, object]:
        for host in self._hosts:
            host.look_up(LOOK_UP_S)
        token, text = self._token, json.dumps(body).encode()
        authorization = f"Authorization: Bearer {token}\r\n" if token else ""
        head = (
            f"POST {path} HTTP/1.1\r\nHost: {self.nodes[number].authority}\r\nUser-Agent: leasehold-client-python\r\n"
            f"{authorization}Content-Type: application/json\r\nContent-Length: {len(text)}\r\n\r\n"
        )
        status, answer = await self._send(number, head.encode("ascii") + text)
        if status == 401 and self._has_other_token(token):
            return await self._post(number, path, body)
        return status, answer

    def _has_other_token(self, refused: str) -> bool:
        """Looks for a new token after a rotation."""
        if self._token == refused:
            with suppress(ValueError):
                self._token = self._read_token() or refused
        return self._token != refused

    async def _send(self, number: int, message: bytes) -> Tuple[int, object]:
        idle = self._take(number)
        if idle:
            try:
                return await self._exchange(number, idle, message)
            except (OSError, EOFError):
                pass  # The other side may have closed it just now. So this says nothing about the node.
        return await self._exchange(number, await self._connect(number), message)

    def _take(self, number: int) -> "Connection | None":
        connections, now = self._idle[number], asyncio.get_running_loop().time()
        while connections:
            connection = connections.pop()
            if now - connection.idle_since < IDLE_S_MAX and not connection.reader.at_eof():
                return connection
            connection.writer.close()
        return None

    async def _exchange(self, number: int, connection: Connection, message: bytes) -> Tuple[int, object]:
        is_kept = False
        try:
            connection.writer.write(message)
            await connection.writer.drain()
            status, text, is_kept = await _answer(connection.reader)
        finally:
            if is_kept and len(self._idle[number]) < IDLE_MAX:
                connection.idle_since = asyncio.get_running_loop().time()
                self._idle[number].append(connection)
                self._tidy_later()
            else:
                connection.writer.close()
        if status == 200:
            self.first = number
        try:
            return status, json.loads(text)
        except ValueError:
            return status, None

    def _tidy_later(self) -> None:
        if not self._is_tidying:
            self._is_tidying = True
            asyncio.get_running_loop().call_later(IDLE_S_MAX, self._tidy)

    def _tidy(self) -> None:
        """Closes the connections that nobody has used for long. Those that were used last are at the end."""
        self._is_tidying, now = False, asyncio.get_running_loop().time()
        for connections in self._idle:
            while connections and now - connections[0].idle_since >= IDLE_S_MAX:
                connections.pop(0).writer.close()
        if any(self._idle):
            self._tidy_later()

    async def _connect(self, number: int) -> Connection:
        """Tries the addresses of a host one after the other. Each time it begins behind one that failed or kept silent."""
        node, loop = self.nodes[number], asyncio.get_running_loop()
        addresses, start = await self._hosts[number].addresses(), self._turns[number]
        trouble: OSError = OSError("cannot resolve the host name")
        for turn in range(start, start + len(addresses)):
            self._turns[number] = turn + 1
            family, address = addresses[turn % len(addresses)]
            opened = socket.socket(family, socket.SOCK_STREAM)
            self._opened(opened)
            opened.setblocking(False)
            try:
                await loop.sock_connect(opened, address)
                name = node.host if node.tls else None
                reader, writer = await asyncio.open_connection(sock=opened, ssl=node.tls, server_hostname=name)
            except BaseException as error:
                opened.close()
                if not isinstance(error, OSError):
                    raise
                trouble = error
            else:
                self._turns[number] = turn
                return Connection(reader, writer)
        raise trouble


async def _answer(reader: asyncio.StreamReader) -> Tuple[int, bytes, bool]:
    """Reads an answer: its status, its body, and whether the connection can be used again."""
    status = 100
    while status < 200:  # those are only on the way
        try:
            head = await reader.readuntil(b"\r\n\r\n")
            version, code = head.split(None, 2)[:2]
            status = int(code)
        except asyncio.IncompleteReadError as end:
            raise ConnectionError(f"connection closed {'during the' if end.partial else 'without a'} response") from None
        except (ValueError, asyncio.LimitOverrunError):
            version = b""
        if not version.startswith(b"HTTP/1."):
            raise ConnectionError("the response is not HTTP/1.1")
        headers = parse_headers(io.BytesIO(head.partition(b"\r\n")[2]))
    is_kept = version != b"HTTP/1.0" and "close" not in headers.get("Connection", "").lower()
    if "chunked" in headers.get("Transfer-Encoding", "").lower():
        return status, await _chunks(reader), is_kept
    if "Content-Length" not in headers:
        return status, await reader.read(BODY_MAX), False
    return status, await reader.readexactly(_bounded(int(headers["Content-Length"]))), is_kept


async def _chunks(reader: asyncio.StreamReader) -> bytes:
    text = b""
    while True:
        size = int((await reader.readline()).partition(b";")[0], 16)
        text += await reader.readexactly(_bounded(size + len(text)) - len(text))
        while (await reader.readline()).strip():  # the end of a chunk, or trailers after the last one
            pass
        if size == 0:
            return text


def _bounded(size: int) -> int:
    if not 0 <= size <= BODY_MAX:
        raise ConnectionError(f"a response of {size} bytes is too large for a Leasehold node")
    return size
