"""POST requests to one IP address over pooled connections, for reads and the HTTP fallback. Every request is safe to retry."""

from __future__ import annotations

import asyncio
import json
from typing import List, Optional, Tuple

from ._dialer import Dialer, Stream
from ._http import BODY_MAX, READ_BODY_MAX, read_response, request_head
from ._semaphore import FifoSemaphore
from ._token import AccessToken

IDLE_CONNECTIONS_MAX = 16
# Firewalls drop idle connections silently. This is shorter than their common timeouts.
IDLE_S_MAX = 15.0
# The maximum number of concurrent requests, excluding long polls.
SHORT_REQUESTS_MAX = 50


class HttpPool:
    def __init__(self, dialer: Dialer, token: AccessToken) -> None:
        self._dialer, self._token = dialer, token
        self._loop = asyncio.get_running_loop()
        self._idle: List[Tuple[float, Stream]] = []
        """Idle connections with the time of their last use, oldest first."""
        self._expiry_timer: Optional[asyncio.TimerHandle] = None
        self._short_requests = FifoSemaphore(SHORT_REQUESTS_MAX)

    async def post(self, path: str, body: bytes, *, is_long_poll: bool) -> Tuple[int, object]:
        """Returns the status and the parsed body, which is None if the body is not JSON."""
        if is_long_poll:
            return await self._post(path, body)
        async with self._short_requests:
            return await self._post(path, body)

    async def read(self, path: str, body: bytes) -> Tuple[int, object]:
        """Like `post`, but never competes with the requests of holds. The caller limits concurrency."""
        return await self._post(path, body, READ_BODY_MAX)

    def close_idle(self) -> None:
        while self._idle:
            self._idle.pop()[1][1].close()

    async def _post(self, path: str, body: bytes, body_max: int = BODY_MAX) -> Tuple[int, object]:
        headers = f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        while True:
            token = self._token.value
            status, text = await self._send(request_head("POST", self._dialer.node, path, token, headers) + body, body_max)
            if status != 401 or not self._token.reload(token):
                break
        try:
            return status, json.loads(text)
        except (ValueError, RecursionError):
            return status, None

    async def _send(self, message: bytes, body_max: int) -> Tuple[int, bytes]:
        while self._idle:
            since, stream = self._idle.pop()
            if self._loop.time() - since >= IDLE_S_MAX or stream[0].at_eof():
                stream[1].close()
                continue
            try:
                return await self._exchange(stream, message, body_max)
            except OSError:
                break  # The peer may have just closed the idle connection, which is not a node failure.
        return await self._exchange(await self._dialer.connect(), message, body_max)

    async def _exchange(self, stream: Stream, message: bytes, body_max: int) -> Tuple[int, bytes]:
        reader, writer = stream
        try:
            writer.write(message)
            status, text, is_reusable = await read_response(reader, body_max)
        except BaseException:
            writer.transport.abort()
            raise
        if is_reusable and len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append((self._loop.time(), stream))
            self._expiry_timer = self._expiry_timer or self._loop.call_later(IDLE_S_MAX, self._expire)
        else:
            writer.close()
        return status, text

    def _expire(self) -> None:
        while self._idle and self._loop.time() - self._idle[0][0] >= IDLE_S_MAX:
            self._idle.pop(0)[1][1].close()
        self._expiry_timer = self._loop.call_at(self._idle[0][0] + IDLE_S_MAX, self._expire) if self._idle else None
