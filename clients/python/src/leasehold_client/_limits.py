"""Limits on concurrent requests, and a FIFO limiter that enforces them."""

from __future__ import annotations

from collections import OrderedDict
from typing import Protocol, Set

# The maximum number of holds awaiting their first response. A larger burst would cause timeouts, and every hold would retry.
STARTING_MAX, STARTING_FALLBACK_MAX = 512, 50
# Each long poll over plain HTTP uses a connection, and therefore a file descriptor.
LONG_POLLS_MAX = 100
# Reads and watches have their own limits, so that they cannot use up the connections of holds. Further ones take turns.
READS_MAX, WATCH_POLLS_MAX = 16, 100


class Waiter(Protocol):
    def wake(self) -> None: ...


class Limiter:
    """Grants a slot to at most `limit` holds. A freed slot goes to the hold that has waited longest."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._active: Set[Waiter] = set()
        self._queue: "OrderedDict[Waiter, None]" = OrderedDict()

    @property
    def has_capacity(self) -> bool:
        return len(self._active) < self.limit and not self._queue

    def try_acquire(self, hold: Waiter) -> bool:
        """Returns whether the hold has a slot. If not, the hold is queued, and woken when it gets one."""
        if hold in self._active:
            return True
        if self._queue or len(self._active) >= self.limit:
            self._queue[hold] = None
            return False
        self._active.add(hold)
        return True

    def release(self, hold: Waiter) -> None:
        """Frees the hold's slot, or removes the hold from the queue."""
        self._active.discard(hold)
        if self._queue:
            self._queue.pop(hold, None)
            while self._queue and len(self._active) < self.limit:
                self._admit()

    def admit_all(self) -> None:
        while self._queue:
            self._admit()

    def _admit(self) -> None:
        hold, _ = self._queue.popitem(last=False)
        self._active.add(hold)
        hold.wake()
