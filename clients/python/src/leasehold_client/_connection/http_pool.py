"""POST requests to one IP address over pooled connections, for reads and the HTTP fallback. Every request is safe to retry."""

import asyncio
import json
from typing import NamedTuple

from .._common.semaphore import FifoSemaphore
from .._selection.constants import IDLE_MS
from .dialer import Dialer, Stream
from .failure import ProtocolError
from .http import BODY_MAX, READ_BODY_MAX, Head, read_response, request_head
from .token import AccessToken

IDLE_CONNECTIONS_MAX = 16
# Firewalls drop idle connections silently. This is shorter than their common timeouts.
IDLE_S_MAX = IDLE_MS / 1000
# The maximum number of concurrent requests, excluding long polls.
SHORT_REQUESTS_MAX = 50


class Response(NamedTuple):
    status: int
    body: object
    """The parsed body, or None if it is not JSON."""
    retry_after: str = ""


class HttpPool:
    def __init__(self, dialer: Dialer, token: AccessToken) -> None:
        self._dialer, self._token = dialer, token
        self._generation = 0
        """A connection is reused only if this has not changed during its request."""
        self._idle: list[tuple[float, Stream]] = []
        """Idle connections with the time of their last use, oldest first."""
        self._expiry_timer: asyncio.TimerHandle | None = None
        self._short_requests = FifoSemaphore(SHORT_REQUESTS_MAX)

    async def post(self, path: str, body: bytes, *, is_long_poll: bool) -> Response:
        if is_long_poll:
            return await self._post(path, body)
        async with self._short_requests:
            return await self._post(path, body)

    async def read(self, path: str, body: bytes) -> Response:
        """Like `post`, but never competes with the requests of holds. The caller limits concurrency."""
        return await self._post(path, body, READ_BODY_MAX)

    def retire_connections(self) -> None:
        """Closes each open connection once it is idle."""
        self._generation += 1
        while self._idle:
            self._idle.pop()[1][1].close()

    async def _post(self, path: str, body: bytes, body_max: int = BODY_MAX) -> Response:
        headers = f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        while True:
            token = self._token.value
            head, text = await self._send(request_head("POST", self._dialer.host.node, path, token, headers) + body, body_max)
            if head.status != 401 or not self._token.reload(token):
                break
        try:
            parsed = json.loads(text)
        except ValueError, RecursionError:
            parsed = None
        return Response(head.status, parsed, head.headers.get("retry-after", ""))

    async def _send(self, message: bytes, body_max: int) -> tuple[Head, bytes]:
        while self._idle:
            since, stream = self._idle.pop()
            if asyncio.get_running_loop().time() - since >= IDLE_S_MAX or stream[0].at_eof():
                stream[1].close()
                continue
            try:
                return await self._exchange(stream, message, body_max)
            except OSError, ProtocolError:
                break  # The peer may have just closed the idle connection, which is not a node failure.
        return await self._exchange(await self._dialer.connect(), message, body_max)

    async def _exchange(self, stream: Stream, message: bytes, body_max: int) -> tuple[Head, bytes]:
        (reader, writer), generation, loop = stream, self._generation, asyncio.get_running_loop()
        try:
            writer.write(message)
            head, text, is_reusable = await read_response(reader, body_max)
        except BaseException:
            writer.transport.abort()
            raise
        if is_reusable and generation == self._generation and len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append((loop.time(), stream))
            self._expiry_timer = self._expiry_timer or loop.call_later(IDLE_S_MAX, self._expire)
        else:
            writer.close()
        return head, text

    def _expire(self) -> None:
        loop = asyncio.get_running_loop()
        while self._idle and loop.time() - self._idle[0][0] >= IDLE_S_MAX:
            self._idle.pop(0)[1][1].close()
        self._expiry_timer = loop.call_at(self._idle[0][0] + IDLE_S_MAX, self._expire) if self._idle else None
