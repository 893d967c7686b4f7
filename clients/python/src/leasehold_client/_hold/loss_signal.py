"""The loss signal of a hold, which also records the threads that use its locks. docs/reference/clients.md has the rule for the exit."""

from __future__ import annotations

import weakref
from typing import Iterator, Set

from .._common.latch import Latch
from .._common.threads import current_worker


class LossSignal(Latch):
    """Set when the locks are lost."""

    __slots__ = ("_users", "_linked")

    def __init__(self) -> None:
        super().__init__()
        self._users: Set[weakref.ref[object]] = set()
        self._linked: Set[LossSignal] = set()

    def record_use(self) -> None:
        """Must precede the read of the lock's state: the exit then sees the use, or `check` sees the exit."""
        worker = current_worker()
        if weakref.ref(worker) not in self._users:
            self._users.add(weakref.ref(worker, self._users.discard))

    def forward_to(self, signal: LossSignal) -> None:
        """Links a signal that was handed out before the acquire."""
        self._linked.add(signal)
        self.add_callback(signal.set)

    def users(self) -> Iterator[object]:
        for signal in (self, *self._linked.copy()):
            yield from (user for reference in signal._users.copy() if (user := reference()) is not None)
