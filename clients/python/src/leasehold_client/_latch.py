"""How threads wait for each other without a mutex."""

from __future__ import annotations

import queue
from typing import Callable, Dict, Optional

from ._threads import new_wake_queue


class Latch:
    """An event that is set once, and for good.

    A signal handler runs in the main thread, between any two steps of it, and may raise an error there. It would wait for ever for a mutex
    that its own thread has, and after its error nobody would give that back. So threads of users share no mutex with each other, nor with
    the engine: not even the one within an Event.
    """

    __slots__ = ("is_set", "_callbacks")

    def __init__(self) -> None:
        self.is_set = False
        self._callbacks: Dict[Callable[[object], object], None] = {}

    def set(self) -> None:
        self.is_set = True
        if self._callbacks:
            for callback in self._callbacks.copy():
                callback(self)
                self._callbacks.pop(callback, None)

    def add_callback(self, callback: Callable[[object], object]) -> None:
        """Has it called once this is set, in whichever thread, maybe twice."""
        self._callbacks[callback] = None
        if self.is_set:
            callback(self)

    def remove_callback(self, callback: Callable[[object], object]) -> None:
        self._callbacks.pop(callback, None)

    def wait(self, timeout: Optional[float] = None) -> bool:
        if not self.is_set:
            wake_queue = new_wake_queue()
            put = wake_queue.put
            self.add_callback(put)
            try:
                wake_queue.get(timeout=None if timeout is None else max(timeout, 0))
            except queue.Empty:
                pass
            finally:
                self.remove_callback(put)
        return self.is_set
