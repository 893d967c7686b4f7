"""Reads and watches, shared by the blocking and asyncio APIs."""

import builtins
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from ._arguments import Name, normalize_name
from ._client import BaseLocks
from ._common.log import log
from ._connection.read_request import EventsGone, ReadRequest
from ._hold.job import Job
from ._hold.notices import claim_notice
from ._info import Holder, Json, LockEvent, LockInfo, parse_event, parse_lock
from ._selection.constants import WATCH_POLL_MS
from ._watch import Feed, Publish
from .errors import Unavailable

PAGE_SIZE = 1_000
QUEUE_EVENTS = ("queued", "wait_ended")


class Reader:
    """Reads the lock with a name, or the locks with a prefix. The private methods run on the engine thread."""

    def __init__(self, client: BaseLocks, name: Name, *, is_prefix: bool = False) -> None:
        self._engine, self._cluster, fields = client.cluster()
        name = normalize_name(name)
        self._subject = f'the locks with prefix "{name}"' if is_prefix else name
        self._selector = {"namespace": fields.get("namespace", "default"), "prefix" if is_prefix else "name": name}

    def get(self) -> Job[LockInfo]:
        return Job(self._engine, self._get)

    def list(self) -> Job[builtins.list[LockInfo]]:
        return Job(self._engine, self._list)

    def watch(self) -> Feed[LockEvent]:
        return Feed(self._engine, self._watch)

    def watch_leader(self) -> Feed[Holder | None]:
        return Feed(self._engine, self._watch_leader)

    async def _get(self) -> LockInfo:
        return await self._send("read", "/v1/lock", {}, parse_lock)

    async def _list(self) -> builtins.list[LockInfo]:
        locks: list[LockInfo] = []
        fields: Json = {"page_size": PAGE_SIZE}
        while True:
            page, token = await self._send("list", "/v1/locks", fields, _parse_page)
            locks += page
            if not token:
                return locks
            fields = {**fields, "page_token": token}

    async def _watch(self, publish: Publish[LockEvent]) -> None:
        events, revision = await self._poll(None)
        while True:
            await publish(events)
            events, revision = await self._retry_outages(partial(self._poll_or_restart, revision))

    async def _watch_leader(self, publish: Publish[Holder | None]) -> None:
        """Reads the lock after each change. Reads are linearizable, so an earlier leader never follows a later one."""
        lock = await self._get()
        leader, revision = lock.leader, str(lock.revision)
        await publish([leader])
        while True:
            events, revision = await self._retry_outages(partial(self._poll_or_restart, revision))
            if any(event.type not in QUEUE_EVENTS for event in events):
                previous, leader = leader, (await self._retry_outages(self._get)).leader
                if _identity(leader) != _identity(previous):
                    await publish([leader])

    async def _poll(self, after: str | None) -> tuple[builtins.list[LockEvent], str]:
        return await self._send("watch", "/v1/watch", {"after": after, "wait_ms": WATCH_POLL_MS} if after else {}, _parse_events)

    async def _poll_or_restart(self, after: str) -> tuple[builtins.list[LockEvent], str]:
        with suppress(EventsGone):
            return await self._poll(after)
        # The watch restarts before it reports the gap, so that no change is missed after the read that the gap prompts.
        _, revision = await self._poll(None)
        return [LockEvent("gap", revision)], revision

    async def _retry_outages[T](self, operation: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                return await operation()
            except Unavailable as error:
                if claim_notice(self._cluster, is_self_wait=False):
                    self._engine.callbacks.submit(log.warning, f"{error}; retrying")

    async def _send[T](self, verb: str, path: str, fields: Json, parse: Callable[[Json], T]) -> T:
        return await ReadRequest(self._cluster.transport, f"{verb} {self._subject}", path, {**self._selector, **fields}, parse).send()


def _identity(leader: Holder | None) -> tuple[int, str] | None:
    return (leader.token, leader.value) if leader else None


def _parse_page(response: Json) -> tuple[list[LockInfo], str | None]:
    return list(map(parse_lock, response["locks"])), response.get("next_page_token")


def _parse_events(response: Json) -> tuple[list[LockEvent], str]:
    """Skips session events, which have no lock name."""
    return [parse_event(event) for event in response["events"] if event.get("name")], str(response["revision"])
