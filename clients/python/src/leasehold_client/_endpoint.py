"""One IP address of a node. Requests use its WebSocket, and fall back to plain HTTP if the upgrade fails."""

from __future__ import annotations

import asyncio
import json
import math
from typing import List, Mapping, Optional, Protocol, Tuple

from ._call import Call
from ._channel import Channel, TokenReplaced
from ._dialer import ConnectFailed, Dialer
from ._frames import ProtocolError
from ._http_pool import HttpPool
from ._token import AccessToken

UPGRADE_RETRY_S = 10.0
# The minimum interval between reconnects to a failing endpoint.
RECONNECT_INTERVAL_S = 1.0


class EndpointObserver(Protocol):
    def on_message(self, endpoint: Endpoint, is_leader: bool) -> None: ...

    def on_success(self, endpoint: Endpoint) -> None: ...

    def on_fault(self, endpoint: Endpoint) -> None: ...

    def reroute(self, endpoint: Endpoint, call: Call, error: Exception) -> None:
        """Sends the call to another address of the same host, or fails it if all have been tried."""


class Endpoint:
    def __init__(self, observer: EndpointObserver, node: int, dialer: Dialer, token: AccessToken) -> None:
        self.node = node
        """The index of the node in `Cluster.nodes`."""
        self.is_fallback = False
        """Whether requests use plain HTTP instead of the WebSocket. If so, the upgrade is retried in the background."""
        self.pool = HttpPool(dialer, token)
        self.failed_at = -math.inf
        self._observer, self._dialer, self._token = observer, dialer, token
        self._loop = asyncio.get_running_loop()
        self._channel: Optional[Channel] = None
        self._upgraded_at = self._replaced_at = self._probed_at = -math.inf
        self._retry_s = UPGRADE_RETRY_S

    @property
    def channel(self) -> Optional[Channel]:
        """The WebSocket that accepts new calls. It may still be connecting."""
        return None if self._channel is None or self._channel.is_retired else self._channel

    def send(self, call: Call) -> None:
        channel = self._channel
        if channel is None or channel.is_retired:
            channel = self.upgrade()
        if channel is None or self.is_fallback:
            self.post(call)
        else:
            channel.send(call)

    def upgrade(self) -> Optional[Channel]:
        """Opens a WebSocket, unless one exists or an upgrade failed recently."""
        now = self._loop.time()
        if self.channel is None and (not self.is_fallback or now >= self._upgraded_at + self._retry_s):
            self._upgraded_at, self._retry_s = now, UPGRADE_RETRY_S
            self._channel = Channel(self, self._dialer, self._token)
        return self.channel

    def post(self, call: Call) -> None:
        call.transport = _PostTransport(self, self._loop.create_task(self._post(call)))

    async def read(self, path: str, body: Mapping[str, object]) -> Tuple[int, object]:
        return await self.pool.read(path, json.dumps(body).encode())

    def close(self) -> None:
        """Closes idle HTTP connections, and closes the WebSocket once its in-flight requests complete."""
        self.pool.close_idle()
        channel = self.channel
        if channel and (channel.is_open or not channel.calls):
            channel.retire()

    def demote(self, channel: Optional[Channel]) -> None:
        """Records a timeout or a bad response. `channel` is the open WebSocket that the request used, if any."""
        if channel is not None and channel.is_retired:
            return  # Failures on a retired channel do not count against its replacement.
        self.failed_at = self._loop.time()
        # Behind a load balancer, a new connection may reach another node.
        if self.failed_at >= self._replaced_at + RECONNECT_INTERVAL_S:
            self._replaced_at = self.failed_at
            self.pool.close_idle()
            if channel:
                channel.retire()
        self._observer.on_fault(self)

    def on_message(self, channel: Channel, is_leader: bool) -> None:
        if not channel.is_retired:
            self.is_fallback = False
            self._observer.on_message(self, is_leader)

    def on_success(self) -> None:
        self._observer.on_success(self)

    def on_stall(self, call: Call) -> None:
        """Sends one call as a POST. A response shows that the node is not hung, and that a proxy is blocking the upgrade."""
        if self._channel and self._loop.time() >= self._probed_at + RECONNECT_INTERVAL_S:
            self._probed_at = self._loop.time()
            self._channel.cancel(call)
            self._post_waiting([call])

    def on_end(self, channel: Channel, calls: List[Call], error: Exception) -> None:
        if isinstance(error, TokenReplaced):
            self._upgraded_at = -math.inf
            for call in calls:
                self.send(call)
        elif isinstance(error, ConnectFailed):
            self.demote(None)
            for call in calls:
                self._observer.reroute(self, call, error.error)
        elif channel.is_open and not isinstance(error, ProtocolError):
            for call in calls:
                call.sender.on_interruption(call)
        elif channel.is_open or isinstance(error, TimeoutError):
            if channel.is_open and self._loop.time() < self.failed_at + RECONNECT_INTERVAL_S:
                self.is_fallback = True  # Repeated protocol errors: reconnecting would not help.
            self.demote(None)
            for call in calls:
                call.sender.on_failure(call, error)
        else:
            self.is_fallback = True
            self._post_waiting(calls)

    def _post_waiting(self, calls: List[Call]) -> None:
        """Sends calls that were waiting for the handshake as POSTs. Long polls are retried instead, so that their limit applies."""
        for call in calls:
            if call.request.wait:
                call.transport = None
                self._loop.call_soon(call.sender.on_interruption, call)
            else:
                self.post(call)

    async def _post(self, call: Call) -> None:
        request = call.request
        try:
            body = json.dumps(request.body).encode()
        except (TypeError, ValueError, RecursionError) as error:
            call.sender.on_failure(call, error)
            return
        try:
            status, response = await self.pool.post(request.path, body, is_long_poll=request.wait > 0)
        except Exception as error:
            self._retry_s = RECONNECT_INTERVAL_S  # The upgrade may have failed only because the node was down.
            self.demote(None)
            if isinstance(error, ConnectFailed):
                self._observer.reroute(self, call, error.error)
            else:
                call.sender.on_failure(call, error)
            return
        channel = self.channel
        if channel and not channel.is_open and self._probed_at >= self._upgraded_at:
            self.is_fallback = True
            waiting, channel.calls = list(channel.calls.values()), {}
            self._post_waiting(waiting)
        if call.sender.on_response(call, status, response):
            self.on_success()
        else:
            self.demote(None)


class _PostTransport:
    """The transport of a plain HTTP request."""

    def __init__(self, endpoint: Endpoint, task: "asyncio.Task[None]") -> None:
        self._endpoint, self._task = endpoint, task

    def cancel(self, call: Call) -> None:
        self._task.cancel()

    def on_overdue(self, call: Call) -> None:
        self._endpoint.demote(None)
