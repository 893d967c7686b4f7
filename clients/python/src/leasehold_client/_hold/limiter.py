"""A FIFO limit on concurrent requests."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol


class Waiter(Protocol):
    def wake(self) -> None: ...


class Limiter:
    """Grants a slot to at most `limit()` holds. A freed slot goes to the hold that has waited longest."""

    def __init__(self, limit: Callable[[], float]) -> None:
        self._limit = limit
        self._active: set[Waiter] = set()
        self._queue: OrderedDict[Waiter, None] = OrderedDict()

    @property
    def is_half_free(self) -> bool:
        return len(self._active) < self._limit() / 2 and not self._queue

    def try_acquire(self, hold: Waiter) -> bool:
        """Returns whether the hold has a slot. If not, the hold is queued, and woken when it gets one."""
        if hold in self._active:
            return True
        if self._queue or len(self._active) >= self._limit():
            self._queue[hold] = None
            return False
        self._active.add(hold)
        return True

    def release(self, hold: Waiter) -> None:
        """Frees the hold's slot, or removes the hold from the queue."""
        self._active.discard(hold)
        if self._queue:
            self._queue.pop(hold, None)
            while self._queue and len(self._active) < self._limit():
                self._admit()

    def admit_all(self) -> None:
        while self._queue:
            self._admit()

    def _admit(self) -> None:
        hold, _ = self._queue.popitem(last=False)
        self._active.add(hold)
        hold.wake()
