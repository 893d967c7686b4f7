"""Passes work to the event loop of another thread, with one wake-up per batch."""

import asyncio
from collections import deque
from collections.abc import Callable


class Mailbox:
    """Runs functions in FIFO order. It uses no mutex, so an exception at any point in `put` cannot block later calls."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._functions: deque[Callable[[], object]] = deque()
        self._round = 0
        """Incremented whenever the loop stops polling for functions."""
        self._last_wake_round = -1
        """The last round in which the loop was woken."""

    def put(self, function: Callable[[], object]) -> None:
        """Schedules `function` on the loop. Does nothing if the loop is closed."""
        self._functions.append(function)
        current = self._round
        if self._last_wake_round != current:
            try:
                self.loop.call_soon_threadsafe(self._run)
            except RuntimeError:
                self._functions.clear()
            else:
                self._last_wake_round = current

    def _run(self) -> None:
        functions = self._functions
        if not functions:
            self._round += 1
        if functions:  # Checked again, because `put` may have read the previous round.
            # Polling once more is cheaper than a wake-up, which makes the other thread hand over the GIL.
            self.loop.call_soon(self._run)
            for _ in range(len(functions)):
                functions.popleft()()
