"""Timers for timeouts. Nearly all of them are cancelled, which is several times cheaper here than with `call_later`."""

import asyncio
import math
from typing import Protocol

RESOLUTION_MS = 4


class TimerTarget(Protocol):
    def on_timer(self) -> None: ...


Bucket = dict[TimerTarget, None]


class Timers:
    """Groups timers into buckets, with one event loop timer per bucket."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._buckets: dict[int, Bucket] = {}

    def add(self, at_ms: float, target: TimerTarget) -> Bucket:
        """Schedules `target.on_timer` for `at_ms`. To cancel the timer, remove `target` from the returned bucket."""
        number = math.ceil(at_ms / RESOLUTION_MS)
        bucket = self._buckets.get(number)
        if bucket is None:
            bucket = self._buckets[number] = {}
            self._loop.call_at(number * RESOLUTION_MS / 1000, self._fire, number)
        bucket[target] = None
        return bucket

    def _fire(self, number: int) -> None:
        for target in self._buckets.pop(number).copy():
            self._loop.call_soon(target.on_timer)
