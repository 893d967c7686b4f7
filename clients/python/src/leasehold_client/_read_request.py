"""Sends one read or watch request, with failover. It runs on the engine thread."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from typing import Awaitable, Callable, Generic, Optional, Tuple, TypeVar

from ._cluster import Cluster, ReadEndpoint
from ._dialer import ConnectFailed
from ._info import Json
from ._messages import describe_error
from ._state_machine import (
    BACKOFF_MS_MIN,
    FINAL_STATUSES,
    RANK_BAD_RESPONSE,
    RANK_CONNECTION_ERROR,
    RESPONSE_TIMEOUT_MS_MAX,
    UNEXPECTED_RESPONSE,
    UNREACHABLE_MS,
)
from .errors import Refused, Unavailable

T = TypeVar("T")

BACKOFF_MS_MAX = 1_000.0
# Once a node reports that events are gone, failing nodes get this long to recover, because they may still have the events.
GAP_GRACE_MS = 3_000.0
# Limits on reads and watches apply to each node, so another node may accept the request.
TOO_MANY_REQUESTS = 429


class EventsGone(Exception):
    """No available node has the events after the requested revision."""


class ReadRequest(Generic[T]):
    def __init__(self, cluster: Cluster, action: str, path: str, body: Json, parse: Callable[[Json], T]) -> None:
        """`action` completes "cannot ..." in error messages."""
        self._cluster, self._action, self._path, self._body, self._parse = cluster, action, path, body, parse
        self._failure, self._failure_rank = "", RANK_CONNECTION_ERROR
        self._has_round_failed = False
        """Whether a node has failed in this round in a way that may be temporary."""
        self._gap_at = math.inf

    async def send(self) -> T:
        """Returns the first valid response. Raises Unavailable, Refused or EventsGone."""
        deadline, backoff = _now() + UNREACHABLE_MS, BACKOFF_MS_MIN
        while True:
            async with self._cluster.watch_polls if "wait_ms" in self._body else self._cluster.reads:
                result = await self._try_all_nodes()
            if result:
                return result[0]
            if self._gap_at < math.inf:
                if not self._has_round_failed or _now() >= self._gap_at:
                    raise EventsGone
            elif not self._has_round_failed:
                raise Refused(f"cannot {self._action}: no node supports {self._path}; upgrade the nodes", "UNKNOWN_CALL")
            elif _now() >= deadline:
                raise Unavailable(f"cannot {self._action}: no node is available ({self._failure})")
            await asyncio.sleep(backoff / 1000)
            backoff = min(backoff * 2, BACKOFF_MS_MAX)

    async def _try_all_nodes(self) -> Optional[Tuple[T]]:
        cluster, self._has_round_failed = self._cluster, False
        for node in (*range(cluster.first, len(cluster.nodes)), *range(cluster.first)):
            try:
                endpoints = await _with_timeout(cluster.read_endpoints(node), RESPONSE_TIMEOUT_MS_MAX)
            except OSError as error:
                self._record_failure(node, describe_error(error), RANK_CONNECTION_ERROR)
                continue
            for endpoint in endpoints:
                if result := await self._try_endpoint(node, endpoint):
                    return result
        return None

    async def _try_endpoint(self, node: int, endpoint: ReadEndpoint) -> Optional[Tuple[T]]:
        timeout = self._body.get("wait_ms", 0) + RESPONSE_TIMEOUT_MS_MAX
        try:
            status, body = await _with_timeout(endpoint.read(self._path, self._body), timeout)
        except (OSError, ConnectFailed) as error:
            self._record_failure(node, describe_error(error.error if isinstance(error, ConnectFailed) else error), RANK_CONNECTION_ERROR)
            endpoint.demote(None)
            return None
        response: Json = body if isinstance(body, dict) else {}
        if status == 200:
            with suppress(AttributeError, KeyError, TypeError, ValueError):
                return (self._parse(response),)
        reason = response.get("reason")
        message = response.get("message") or reason or UNEXPECTED_RESPONSE
        if reason in ("REVISION_GONE", "REVISION_AHEAD"):
            self._gap_at = min(self._gap_at, _now() + GAP_GRACE_MS)
        elif status in FINAL_STATUSES and status != TOO_MANY_REQUESTS and isinstance(reason, str):
            raise Refused(f"cannot {self._action}: {message} ({reason})", reason)
        elif reason != "UNKNOWN_CALL":
            self._record_failure(node, f"{message} (HTTP {status})", RANK_BAD_RESPONSE)
            if status != TOO_MANY_REQUESTS:
                endpoint.demote(None)
        return None

    def _record_failure(self, node: int, message: str, rank: int) -> None:
        self._has_round_failed = True
        if rank >= self._failure_rank:
            self._failure, self._failure_rank = f"{self._cluster.nodes[node]}: {message}", rank


def _now() -> float:
    return asyncio.get_running_loop().time() * 1000


async def _with_timeout(operation: Awaitable[T], timeout_ms: float) -> T:
    """Like `asyncio.wait_for`, which can swallow a cancellation before Python 3.12. A closed watch would then keep polling."""
    task = asyncio.ensure_future(operation)
    try:
        await asyncio.wait([task], timeout=timeout_ms / 1000)
        if not task.done():
            raise TimeoutError("request timed out")
        return task.result()
    finally:
        task.cancel()
