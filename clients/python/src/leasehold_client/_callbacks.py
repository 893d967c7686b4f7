"""Runs application code on a separate thread, where it cannot delay acquires or renewals."""

from __future__ import annotations

import queue
from contextlib import suppress
from typing import Callable

from ._latch import Latch
from ._notices import log
from ._threads import start_thread, unpatched

# Bounds the memory that a blocked hook can use. Further callbacks are dropped.
BACKLOG_MAX = 100_000


class CallbackThread:
    """Runs callbacks one at a time, in order. Only the engine thread may submit them."""

    def __init__(self) -> None:
        self._queue: "queue.SimpleQueue[Callable[[], object]]" = unpatched("queue", "SimpleQueue")()
        self._is_started = self._has_dropped = False

    def submit(self, callback: Callable[[], object]) -> None:
        if self._queue.qsize() < BACKLOG_MAX:
            self._queue.put(callback)
        elif not self._has_dropped:
            self._has_dropped = True
            self._queue.put(self._log_drop)
        if not self._is_started:
            with suppress(RuntimeError):  # No thread can be started at the moment. The next call retries.
                start_thread(self._run)
                self._is_started = True

    def flush(self, done: Latch) -> None:
        """Sets `done` once all earlier callbacks have returned."""
        if self._is_started:
            self._queue.put(done.set)
        else:
            done.set()

    def _log_drop(self) -> None:
        self._has_dropped = False
        log.warning("dropped lock reports: the on_lock hook was %d reports behind; make it return sooner", BACKLOG_MAX)

    def _run(self) -> None:
        while True:
            try:
                self._queue.get()()
            except BaseException:  # Even SystemExit must not end this thread.
                log.exception("the on_lock hook raised an exception; locks are not affected")
