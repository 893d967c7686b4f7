"""Synchronization between threads without a mutex."""

import queue
from collections.abc import Callable, Iterable

from .threads import new_wake_queue


class Latch:
    """A one-shot event that is safe to use from signal handlers.

    A signal handler can run, and raise, between any two bytecodes of the main thread. It would deadlock on a mutex that the thread already
    holds, and its exception could leave a mutex locked. User threads therefore share no mutex with each other or with the engine, not even
    the one inside `threading.Event`.
    """

    __slots__ = ("is_set", "_callbacks")

    def __init__(self) -> None:
        self.is_set = False
        self._callbacks: dict[Callable[[object], object], None] = {}

    @property
    def has_callbacks(self) -> bool:
        return bool(self._callbacks)

    def set(self, _cause: object = None) -> None:
        self.is_set = True
        if self._callbacks:
            for callback in self._callbacks.copy():
                callback(self)
                self._callbacks.pop(callback, None)

    def set_after(self, others: Iterable[Latch]) -> None:
        """Sets this latch once all others are set."""
        latches = list(others)
        remaining: set[object] = set(latches)

        def on_set(latch: object) -> None:
            remaining.discard(latch)
            if not remaining:
                self.set()

        for latch in latches:
            latch.add_callback(on_set)
        on_set(None)

    def add_callback(self, callback: Callable[[object], object]) -> None:
        """Calls `callback` once the latch is set. It may run on any thread, and may run twice."""
        self._callbacks[callback] = None
        if self.is_set:
            callback(self)

    def remove_callback(self, callback: Callable[[object], object]) -> None:
        self._callbacks.pop(callback, None)

    def wait(self, timeout: float | None = None) -> bool:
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
