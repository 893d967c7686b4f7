"""One IP address of a node. Calls use its WebSocket, and fall back to plain HTTP if the upgrade fails."""

import asyncio
import json
import math
from collections.abc import Coroutine, Mapping
from typing import Any

from .._common.timeouts import loop_time, with_timeout
from .._selection.constants import READ_TIMEOUT_MS, RECONNECT_INTERVAL_MS, UPGRADE_RETRY_MS
from .._selection.pool import Pool
from .._selection.responses import FAILED, FINAL, ErrorResponse
from .call import LOSS_PATH, Call
from .channel import Channel, TokenReplaced, is_result
from .dialer import Dialer
from .failure import TIMED_OUT, ProtocolError, Unresponsive
from .http_pool import HttpPool, Response
from .token import AccessToken


class Endpoint:
    """Passes the outcome of each request to the pool before its sender sees it, so that a retry avoids a failed address."""

    def __init__(self, pool: Pool[Endpoint], dialer: Dialer, token: AccessToken) -> None:
        self.url = str(dialer.host.node)
        self.is_resolved = dialer.address is not None
        self.is_plain = False
        """Whether calls use plain HTTP, because the last upgrade failed or is slow. If so, the upgrade is retried in the background."""
        self._pool, self._dialer, self._token = pool, dialer, token
        self._http = HttpPool(dialer, token)
        self._channel: Channel | None = None
        self._next_upgrade_at = -math.inf

    @property
    def has_websocket(self) -> bool:
        return self._channel is not None and self._channel.is_open

    def send(self, call: Call) -> None:
        call.destination, call.request.node = self, self.url
        channel = self._channel or self._connect()
        if channel and not self.is_plain:
            channel.send(call)
        elif self.is_resolved:
            self.post(call)
        else:
            _start_task(call, self._resolve_and_reroute(call))

    def post(self, call: Call) -> None:
        call.channel = None
        _start_task(call, self._post(call))

    async def read(self, path: str, body: Mapping[str, Any], checks_liveness: bool) -> Response:
        """With `checks_liveness`, the read fails with the WebSocket. Plain HTTP reveals a hung node or a lost quorum only as a timeout."""
        loop, sent_at, wait = asyncio.get_running_loop(), loop_time(), body.get("wait_ms", 0)
        response = loop.create_task(self._http.read(path, json.dumps(body).encode()))
        channel_failure: asyncio.Future[Exception] = loop.create_future()
        outcomes: list[asyncio.Future[Any]] = [response, channel_failure]
        channel = (self._channel or self._connect()) if checks_liveness else None
        if channel:
            channel.add_read(channel_failure)
        try:
            await asyncio.wait(outcomes, timeout=(wait + READ_TIMEOUT_MS) / 1000, return_when=asyncio.FIRST_COMPLETED)
        finally:
            response.cancel()
            if channel:
                channel.remove_read(channel_failure)
        if response.done():
            if response.exception():
                self.record_failure(sent_at)
            return response.result()
        if channel_failure.done():
            raise channel_failure.result()
        self.record_timeout(sent_at + wait)
        raise Unresponsive(TIMED_OUT)

    async def resolve(self) -> None:
        """Waits until the pool has the IP addresses of the host. Raises OSError if there are none."""
        started_at = loop_time()
        try:
            await with_timeout(self._dialer.host.resolve(), READ_TIMEOUT_MS, "the DNS lookup timed out")
        except OSError:
            self.record_failure(started_at)
            raise

    def new_http_pool(self) -> HttpPool:
        """Returns a pool for this address that shares no connection with the endpoint, for use on another event loop."""
        return HttpPool(self._dialer, self._token)

    def close(self) -> None:
        """Closes each open connection once it is idle."""
        self._http.retire_connections()
        if self._channel:
            self._channel.retire()

    def record_success(self, now: float) -> None:
        self._pool.on_success(self, now)

    def record_error(self, error: ErrorResponse, kind: str, sent_at: float) -> str:
        """Records a response other than the result of the call, and returns its verdict."""
        verdict, delay = error.classify(kind)
        if delay:
            self._pool.delay(self, delay, loop_time())
        if verdict == FAILED:
            self.record_failure(sent_at)
        return verdict

    def record_failure(self, since: float) -> None:
        if self._pool.on_failure(self, since, loop_time()):
            self._replace_connections()

    def record_timeout(self, since: float) -> None:
        if self._pool.on_timeout(self, since, loop_time()):
            self._replace_connections()

    def on_overdue(self, call: Call) -> None:
        channel = self._channel
        blocked = channel.take_calls() if channel and channel.is_upgrading and channel.calls.get(call.number) is call else []
        self.is_plain |= bool(blocked)
        self.record_timeout(call.request.sent_at + call.request.wait)
        for other in blocked:
            self._reroute(other)

    def on_open(self) -> None:
        self.is_plain = False

    def on_retired(self, channel: Channel) -> None:
        if self._channel is channel:
            self._channel = None

    def on_role(self, channel: Channel, is_leader: bool, has_release: bool, now: float) -> None:
        """Only a client that releases locks gains from the leader, so others stay at a follower."""
        addresses = self._pool.addresses
        previous = addresses[0]
        if (is_leader or has_release) and self._pool.on_role(self, is_leader, now):
            for other in addresses[1:]:
                other._request_role()
        elif addresses[0] is not previous:
            for other in addresses[1:]:
                other.close()
        elif previous is not self and not channel.was_used:
            channel.retire()

    def on_upgrade_failure(self, calls: list[Call]) -> None:
        self.is_plain |= not self.has_websocket
        for call in calls:
            self._reroute(call)

    def on_end(self, channel: Channel, calls: list[Call], error: Exception) -> None:
        if isinstance(error, TokenReplaced):
            self._next_upgrade_at = -math.inf
        elif channel.is_upgrading:
            return self.on_upgrade_failure(calls)
        is_garbled = isinstance(error, ProtocolError)
        is_failure = not isinstance(error, TokenReplaced) and (is_garbled or not channel.has_responded)
        if is_failure:
            self.is_plain |= is_garbled and not self.has_websocket
            self.record_failure(channel.started_at)
        for call in calls:
            # A long poll implies that the node has responded on an earlier connection.
            if is_failure and not (channel.is_open and call.request.is_long_poll):
                call.sender.on_failure(call, error)
            else:
                call.sender.on_interruption(call)

    def _connect(self) -> Channel | None:
        """Opens a WebSocket, unless an upgrade has failed recently."""
        assert self._channel is None
        now = loop_time()
        if self.is_resolved and not (self.is_plain and now < self._next_upgrade_at):
            self._channel, self._next_upgrade_at = Channel(self, self._dialer, self._token), now + UPGRADE_RETRY_MS
        return self._channel

    def _request_role(self) -> None:
        """The first message on a WebSocket has the node's role. An idle one does not report a change of leader."""
        if self._channel and self._channel.is_open:
            self._channel.retire()
        if self._channel is None:
            self._connect()

    def _replace_connections(self) -> None:
        self._http.retire_connections()
        # A handshake is kept if there is another address: restarting it would add to the load that has made it slow.
        if self._channel and not self._channel.is_open and len(self._pool.addresses) > 1:
            return
        # A slow upgrade is kept: it carries no calls while the address uses plain HTTP, and it may still succeed.
        if self._channel and not (self.is_plain and self._channel.is_upgrading):
            self._channel.retire()
        self._dialer.host.refresh()

    def _reroute(self, call: Call) -> None:
        """Sends a call that has not been written yet to the first address.

        Its hold retries a long poll instead, so that the limit on those applies, and a call for another node, which needs a new timeout.
        """
        first = self._pool.addresses[0]
        if call.request.is_long_poll or first.url != self.url:
            call.abort = None
            asyncio.get_running_loop().call_soon(call.sender.on_interruption, call)
        else:
            first.send(call)

    async def _resolve_and_reroute(self, call: Call) -> None:
        try:
            await self.resolve()
        except OSError as error:
            call.sender.on_failure(call, error)
        else:
            self._reroute(call)

    async def _post(self, call: Call) -> None:
        request = call.request
        try:
            text = json.dumps(request.body).encode()
        except (TypeError, ValueError, RecursionError) as error:
            return call.sender.on_failure(call, error)
        try:
            status, body, retry_after = await self._http.post(request.path, text, is_long_poll=request.is_long_poll)
        except Exception as error:
            if request.path == LOSS_PATH:  # A proxy may have ended it.
                return call.sender.on_interruption(call)
            # The upgrade may have failed only because the node was down.
            self._next_upgrade_at = min(self._next_upgrade_at, loop_time() + RECONNECT_INTERVAL_MS)
            self.record_failure(request.sent_at)
            return call.sender.on_failure(call, error)
        if request.path != LOSS_PATH:  # Its response does not show whether the node can serve locks.
            kind, sent_at = request.kind, request.sent_at
            if is_result(status, body) or self.record_error(ErrorResponse(status, body, retry_after), kind, sent_at) == FINAL:
                self.record_success(loop_time())
        call.sender.on_response(call, status, body)


def _start_task(call: Call, work: Coroutine[None, None, None]) -> None:
    task = asyncio.get_running_loop().create_task(work)
    call.abort = lambda _: task.cancel()
