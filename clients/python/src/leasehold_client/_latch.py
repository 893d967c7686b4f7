"""How threads wait for each other without a mutex."""

from __future__ import annotations

import queue
from typing import Callable, Dict, Optional

from ._threads import inbox


class Latch:
    """An event that is set once, and for good.

    A signal handler runs in the main thread, between any two steps of it, and may raise an error there. It would wait for ever for a mutex
    that its own thread has, and after its error nobody would give that back. So threads of users share no mutex with each other, nor with
    the engine: not even the one within an Event.
    """

    __slots__ = ("is_set", "_calls")

    def __init__(self) -> None:
        self.is_set = False
        self._calls: Dict[Callable[[object], object], None] = {}

    def set(self) -> None:
        self.is_set = True
        if self._calls:
            for call in self._calls.copy():
                call(self)
                self._calls.pop(call, None)

    def then(self, call: Callable[[object], object]) -> None:
        """Has it called once this is set, in whichever thread, maybe twice."""
        self._calls[call] = None
        if self.is_set:
            call(self)

    def forget(self, call: Callable[[object], object]) -> None:
        self._calls.pop(call, None)

    def wait(self, timeout: Optional[float] = None) -> bool:
        if not self.is_set:
            told = inbox()
            put = told.put
            self.then(put)
            try:
                told.get(timeout=None if timeout is None else max(timeout, 0))
            except queue.Empty:
                pass
            finally:
                self.forget(put)
        return self.is_set
