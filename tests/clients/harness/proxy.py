"""A proxy in front of one node, which records requests and injects faults.

It parses plaintext HTTP and WebSocket, and forwards them over TLS if the node requires that. A client's TLS or gRPC is relayed as bytes,
and then only `delay_s`, `hung`, `Connection.is_hung`, `drops_bytes`, `drops_responses`, `responses_allowed` and `cut` apply to them.

The faults of a local cluster cannot replace it: they affect whole nodes, and a scenario needs single requests and connections.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import struct
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, NoReturn

from launcher.cluster import Node

from . import wire
from .wire import Frame, Head


@dataclass(eq=False)
class Connection:
    writer: asyncio.StreamWriter
    is_websocket: bool = False
    is_open: bool = True
    is_hung: bool = False
    closed_by_node: bool = False
    # Liveness checks of the client, and its responses to WebSocket pings.
    pings: int = 0
    pongs: list[bytes] = field(default_factory=list)
    pending: dict[int, Request] = field(default_factory=dict)


@dataclass(eq=False)
class Request:
    connection: Connection
    call: str
    body: dict[str, Any]
    is_answered: bool = False

    @property
    def lock(self) -> str:
        """The first lock of a `hold` request."""
        first = self.body.get("lock") or self.body.get("locks", [""])[0]
        return str(first["name"] if isinstance(first, dict) else first)

    @property
    def is_renewal(self) -> bool:
        return self.call == "hold" and "token" in self.body

    @property
    def is_loss_poll(self) -> bool:
        return self.call == "await-loss"

    @property
    def is_open_long_poll(self) -> bool:
        return self.connection.is_open and not self.is_answered and (self.is_loss_poll or bool(self.body.get("wait_ms")))


@dataclass
class Reply:
    """A response in place of the node's."""

    status: int
    body: object = ""
    headers: bytes = b""


def node_error(status: int, reason: str, message: str = "scripted error") -> Reply:
    return Reply(status, {"reason": reason, "message": message})


def whole_message(payload: bytes) -> list[Frame]:
    return [Frame(wire.TEXT, payload)]


class Proxy:
    def __init__(self, node: Node, is_grpc: bool) -> None:
        self.node, self._is_grpc = node, is_grpc
        self.ip, self.port = "", 0

        # Faults, which may change at any time.
        self.delay_s = 0.0
        self.hung = False
        # Drops what the client sends, if the protocol is not parsed.
        self.drops_bytes = False
        self.drops_responses = False
        # While it is clear, responses are withheld.
        self.responses_allowed = asyncio.Event()
        self.responses_allowed.set()
        # The requests and pings that reach neither the node nor `intercept`.
        self.drops: Callable[[Request], bool] = lambda request: False
        self.intercept: Callable[[Request], Reply | None] = lambda request: None
        # Sent in response to every request, in place of the node's response.
        self.error: bytes | None = None
        # "pass", "swallow", "drop", "wrong-accept", or a response that rejects the upgrade.
        self.upgrade: str | bytes = "pass"
        self.framing = wire.FRAMINGS["content-length"]
        self.frames: Callable[[bytes], list[Frame]] = whole_message
        self.splits_writes = False
        # Removed from each path, as a gateway does. Other paths get 404.
        self.prefix = ""

        self.connections: list[Connection] = []
        self.requests: list[Request] = []
        self.upgrades = 0
        # Requests, or reads if the protocol is not parsed.
        self.traffic = 0
        self.violations: list[str] = []
        self._tasks: set[asyncio.Task[Any]] = set()

    @property
    def address(self) -> str:
        return f"[{self.ip}]:{self.port}" if ":" in self.ip else f"{self.ip}:{self.port}"

    async def listen(self, ip: str, port: int) -> None:
        self._server = await asyncio.start_server(self._serve, ip, port, backlog=1024)
        self.ip, self.port = ip, self._server.sockets[0].getsockname()[1]

    async def close(self) -> None:
        # asyncio creates a connection's transport one turn after the accept, and fails if the server has closed in between.
        for listener in self._server.sockets:
            asyncio.get_running_loop().remove_reader(listener)
        await asyncio.sleep(0)
        self._server.close()
        self.cut()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def refuse_upgrades(self) -> None:
        self.upgrade = wire.response(404, b"not found", b"text/plain")

    def holds(self, lock: str) -> list[Request]:
        return [request for request in self.requests if request.call == "hold" and request.lock == lock]

    def renewals(self, lock: str) -> list[Request]:
        return [request for request in self.holds(lock) if request.is_renewal]

    def loss_polls(self, token: int) -> list[Request]:
        return [request for request in self.requests if request.is_loss_poll and request.body["token"] == str(token)]

    def releases(self) -> list[Request]:
        return [request for request in self.requests if request.call == "release"]

    def pings(self) -> int:
        return sum(connection.pings for connection in self.connections)

    def websockets(self) -> list[Connection]:
        return [connection for connection in self.connections if connection.is_websocket and connection.is_open]

    def cut(self, last_bytes: bytes | None = None) -> None:
        """Resets all connections. With `last_bytes`, it sends those on each WebSocket, and closes the connections normally."""
        for connection in self.connections:
            if connection.is_open:
                connection.is_open = False
                if last_bytes is None:
                    with contextlib.suppress(OSError):
                        linger = struct.pack("ii", 1, 0)
                        connection.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                    connection.writer.transport.abort()
                elif connection.is_websocket:
                    connection.writer.write(last_bytes)
                connection.writer.close()
        for task in self._tasks:
            task.cancel()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A connection arrives here a few turns of the loop after it was accepted, so `close` may have missed it.
        if not self._server.is_serving():
            writer.transport.abort()
            return
        connection, task = Connection(writer), asyncio.current_task()
        assert task
        self.connections.append(connection)
        self._tasks.add(task)
        try:
            start = await reader.readexactly(3)
            if start in (b"GET", b"POS"):
                while await self._exchange(connection, reader, *await wire.read_http(reader, start)):
                    start = b""
            else:
                await self._relay_bytes(connection, reader, start)
        except (OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass
        except (ValueError, LookupError, TypeError) as error:
            self.violations.append(f"malformed message: {error!r}")
        finally:
            connection.is_open = False
            self._tasks.discard(task)
            writer.close()

    async def _send(self, connection: Connection, data: bytes) -> None:
        await self.responses_allowed.wait()
        if self.delay_s:
            await asyncio.sleep(self.delay_s)
        if self.splits_writes:
            # Single bytes split the first header. The rest takes about a dozen writes.
            cuts = [*range(min(4, len(data))), *range(4, len(data), len(data) // 12 + 1), len(data)]
            for start, end in zip(cuts, cuts[1:]):
                await self._write(connection, data[start:end])
                # Blocks, because a turn of the busy event loop for each piece would add up to a client's timeout.
                time.sleep(0.001)
        else:
            await self._write(connection, data)

    async def _write(self, connection: Connection, data: bytes) -> None:
        if not (self.hung or connection.is_hung or self.drops_responses):
            connection.writer.write(data)
            await connection.writer.drain()

    def _record(self, request: Request) -> bool:
        """Returns whether the request is forwarded."""
        if request.call == "ping":
            request.connection.pings += 1
        else:
            self.requests.append(request)
            self.traffic += 1
        return not (self.hung or request.connection.is_hung or self.drops(request))

    async def _exchange(self, connection: Connection, reader: asyncio.StreamReader, head: Head, body: bytes) -> bool:
        """Handles one HTTP request. Returns whether the connection stays open."""
        path = head.word(1)
        call = path[len(self.prefix + "/v1/") :]
        if not path.startswith(self.prefix + "/v1/") or not call.replace("-", "").isalpha():
            self.violations.append(f"unexpected path {path!r}")
            await self._send(connection, wire.response(404, b"no such route", b"text/plain"))
            return True
        request = Request(connection, call, json.loads(body or "{}"))
        self.upgrades += call == "connect"
        is_forwarded = not self.hung and self.upgrade != "swallow" if call == "connect" else self._record(request)
        if not is_forwarded:
            await reader.read()
            return False
        rejection = self.error or (self.upgrade if call == "connect" and isinstance(self.upgrade, bytes) else None)
        if call != "connect" and (scripted := self.intercept(request)):
            request.is_answered = True
            text = scripted.body if isinstance(scripted.body, str) else json.dumps(scripted.body)
            rejection = wire.response(scripted.status, text.encode(), headers=scripted.headers)
        if rejection:
            await self._send(connection, rejection)
            return True
        if call == "connect" and self.upgrade == "drop":
            return False

        node_reader, node_writer = await asyncio.open_connection(*self.node.http, ssl=self.node.tls)
        with contextlib.closing(node_writer):
            node_writer.write(head.raw.replace(path.encode(), f"/v1/{call}".encode(), 1) + body)
            response = wire.read_http(node_reader)
            # A loss poll has no timeout, so the client ends it by closing the connection.
            reply, reply_body = await (_race(response, _raise_on_close(reader)) if request.is_loss_poll else response)
            if reply.word(1) == "101":
                connection.is_websocket = True
                await _race(self._client_frames(connection, reader, node_writer), self._node_frames(connection, node_reader, reply))
                return False
        request.is_answered = True
        framing = self.framing
        await self._send(connection, framing.encode(int(reply.word(1)), reply_body))
        return not framing.closes

    async def _client_frames(self, connection: Connection, reader: asyncio.StreamReader, node: asyncio.StreamWriter) -> None:
        message = b""
        while True:
            frame = await wire.read_frame(reader)
            if not frame.masked:
                self.violations.append("the client sent a frame without a mask")
            if frame.opcode == wire.PONG:
                connection.pongs.append(frame.payload)
            elif frame.opcode == wire.CLOSE:
                return
            elif frame.opcode == wire.PING:
                node.write(frame.encode())
            elif not frame.final:
                message += frame.payload
            else:
                forwarded = []
                for entry in json.loads(message + frame.payload):
                    request = connection.pending[entry["n"]] = Request(connection, entry["call"], entry.get("body", {}))
                    if not self._record(request):
                        continue
                    if scripted := self.intercept(request):
                        request.is_answered = True
                        responses = [{"n": entry["n"], "status": scripted.status, "body": scripted.body}]
                        await self._send(
                            connection, Frame(wire.TEXT, json.dumps({"leader": True, "responses": responses}).encode()).encode()
                        )
                    else:
                        forwarded.append(entry)
                message = b""
                if forwarded:
                    payload = json.dumps(forwarded, separators=(",", ":"), ensure_ascii=False).encode()
                    node.write(Frame(wire.TEXT, payload, masked=True).encode())

    async def _node_frames(self, connection: Connection, node: asyncio.StreamReader, handshake: Head) -> None:
        # The handshake shares a write with the first message, so a client must keep the bytes that follow its headers.
        unsent = handshake.raw
        if self.upgrade == "wrong-accept":
            unsent = unsent.replace(handshake.header("sec-websocket-accept").encode(), b"A" * 27 + b"=")
        while True:
            frame = await wire.read_frame(node)
            frames = [frame]
            connection.closed_by_node |= frame.opcode == wire.CLOSE
            if frame.opcode == wire.TEXT:
                frames = self.frames(frame.payload)
                for entry in json.loads(frame.payload)["responses"]:
                    if request := connection.pending.pop(entry["n"], None):
                        request.is_answered = True
            await self._send(connection, unsent + b"".join(frame.encode() for frame in frames))
            unsent = b""

    async def _relay_bytes(self, connection: Connection, reader: asyncio.StreamReader, start: bytes) -> None:
        node_reader, node_writer = await asyncio.open_connection(*(self.node.grpc if self._is_grpc else self.node.http))

        async def to_node() -> None:
            data = start
            while data:
                self.traffic += 1
                if not (self.hung or connection.is_hung or self.drops_bytes):
                    node_writer.write(data)
                data = await reader.read(65536)

        async def to_client() -> None:
            while data := await node_reader.read(65536):
                await self._send(connection, data)
            if self.hung or connection.is_hung:
                await asyncio.Event().wait()

        with contextlib.closing(node_writer):
            await _race(to_node(), to_client())


async def _raise_on_close(reader: asyncio.StreamReader) -> NoReturn:
    await reader.read()
    raise ConnectionResetError


async def _race[T](*work: Awaitable[T]) -> T:
    tasks = [asyncio.ensure_future(one) for one in work]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
