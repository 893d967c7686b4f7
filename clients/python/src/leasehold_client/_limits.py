"""Limits on concurrent requests, and the order in which holds get their turn."""

from __future__ import annotations

from collections import OrderedDict
from typing import Protocol, Set

# Holds that await their first response. In a larger burst, responses would be late and every hold would repeat its request.
STARTING_MAX, STARTING_FALLBACK_MAX = 512, 50
# Each plain long poll uses a connection, and therefore a file descriptor.
LONG_POLLS_MAX = 100


class Waiter(Protocol):
    def wake(self) -> None: ...


class Limiter:
    """Gives a turn to at most `limit` holds. A freed turn goes to the hold that has waited longest."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._active: Set[Waiter] = set()
        self._queue: "OrderedDict[Waiter, None]" = OrderedDict()

    @property
    def has_capacity(self) -> bool:
        return len(self._active) < self.limit and not self._queue

    def try_acquire(self, hold: Waiter) -> bool:
        """Returns whether the hold has a turn. If not, it is queued, and woken once it has one."""
        if hold in self._active:
            return True
        if self._queue or len(self._active) >= self.limit:
            self._queue[hold] = None
            return False
        self._active.add(hold)
        return True

    def release(self, hold: Waiter) -> None:
        """Frees the hold's turn, or removes it from the queue."""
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
