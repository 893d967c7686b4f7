"""Sends one read or watch request, with failover. It runs on the engine thread."""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress

from .._common.timeouts import loop_time, with_timeout
from .._info import Json
from .._selection.constants import GAP_DELAY_MS, PAUSE_MS, PAUSES_MAX, TRY_LOCK_MS, UNREACHABLE_MS
from .._selection.responses import FINAL, NEW, SLOW_DOWN, ErrorResponse
from ..errors import Refused, Unavailable
from .endpoint import Endpoint
from .failure import RANK_NO_RESPONSE, TIMED_OUT, Failure, describe_error, describe_response
from .transport import Transport

BACKOFF_MS_MIN, BACKOFF_MS_MAX = 50.0, 1_000.0


class EventsGone(Exception):
    """No available node has the events after the requested revision."""


class ReadRequest[T]:
    def __init__(self, transport: Transport, action: str, path: str, body: Json, parse: Callable[[Json], T]) -> None:
        """`action` completes "cannot ..." in error messages."""
        self._transport, self._action, self._path, self._body, self._parse = transport, action, path, body, parse
        self._failure = Failure("", TIMED_OUT)
        self._has_round_failed = False
        """Whether a node has failed in this round in a way that may be temporary."""
        self._gap_at = math.inf
        """Once a node reports that events are gone, failing nodes have until then to recover, because they may still have the events."""

    async def send(self) -> T:
        """Returns the first valid response. Raises Unavailable, Refused or EventsGone."""
        transport, started_at = self._transport, loop_time()
        with suppress(TimeoutError):
            if "wait_ms" in self._body:
                async with transport.watch_polls:
                    return await self._retry()  # The watch outlasts the limit, so its poll may finish the round.
            async with transport.reads:
                # The wait for a slot counts only since the last read that a node has served.
                result = await self._retry_until(max(started_at, transport.read_served_at) + UNREACHABLE_MS)
                transport.read_served_at, transport.read_failure = loop_time(), None
                return result
        # A read that has only waited for a slot reports what delayed the others.
        failure = self._failure if self._failure.node else transport.read_failure or self._failure
        raise Unavailable(f"cannot {self._action}: no node is available ({failure})")

    async def _retry_until(self, deadline: float) -> T:
        """A deadline that falls into a pause of this process is postponed."""
        for _ in range(PAUSES_MAX):
            due_at = max(deadline, loop_time())
            try:
                return await with_timeout(self._retry(), deadline - loop_time(), TIMED_OUT)
            except TimeoutError:
                if loop_time() <= due_at + PAUSE_MS:
                    raise
            deadline = loop_time() + TRY_LOCK_MS
        return await with_timeout(self._retry(), deadline - loop_time(), TIMED_OUT)

    async def _retry(self) -> T:
        deadline, backoff = loop_time() + UNREACHABLE_MS, BACKOFF_MS_MIN
        while True:
            await asyncio.sleep((self._transport.pool.not_before - loop_time()) / 1000)
            if result := await self._try_all_endpoints():
                return result[0]
            if self._gap_at < math.inf:
                if not self._has_round_failed or loop_time() >= self._gap_at:
                    raise EventsGone
            elif not self._has_round_failed:
                cause = self._failure if self._failure.has_doubled_prefix else f"no node supports {self._path}; upgrade the nodes"
                raise Refused(f"cannot {self._action}: {cause}", "UNKNOWN_CALL")
            elif loop_time() >= deadline:
                raise TimeoutError
            await asyncio.sleep(backoff / 1000)
            backoff = min(backoff * 2, BACKOFF_MS_MAX)

    async def _try_all_endpoints(self) -> tuple[T] | None:
        self._has_round_failed = False
        tried: set[Endpoint] = set()
        while endpoint := next((other for other in self._transport.pool.addresses if other not in tried), None):
            tried.add(endpoint)
            sent_at, checks_liveness = loop_time(), "wait_ms" in self._body or self._failure.rank == RANK_NO_RESPONSE
            try:
                response = await self._transport.read(endpoint, self._path, self._body, checks_liveness)
            except Exception as error:
                self._has_round_failed = True
                self._record(describe_error(endpoint.url, error))
                continue
            if response is None:
                continue
            if response.status == 200 and isinstance(response.body, dict):
                with suppress(AttributeError, KeyError, TypeError, ValueError):
                    return (self._parse(response.body),)
            if self._handle_error(endpoint, ErrorResponse(*response), sent_at) == SLOW_DOWN:
                break
        return None

    def _handle_error(self, endpoint: Endpoint, error: ErrorResponse, sent_at: float) -> str | None:
        """Returns the verdict. A node that lacks the call or the events has none, because it has not failed."""
        self._record(describe_response(endpoint.url, error))
        if error.reason == "REVISION_AHEAD":
            raise EventsGone
        if error.reason == "REVISION_GONE":
            self._gap_at = min(self._gap_at, loop_time() + GAP_DELAY_MS)
        if error.reason in ("REVISION_GONE", "UNKNOWN_CALL"):
            return None
        self._has_round_failed = True
        verdict = endpoint.record_error(error, NEW, sent_at)
        if verdict == FINAL:
            raise Refused(f"cannot {self._action}: {error.message} ({error.reason})", error.reason)
        return verdict

    def _record(self, failure: Failure) -> None:
        if failure.rank >= self._failure.rank:
            self._failure = self._transport.read_failure = failure
