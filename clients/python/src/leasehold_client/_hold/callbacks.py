"""Runs application code on separate threads, where it cannot delay acquires or renewals."""

import queue
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from typing import Any

from .._adapters.green_threads import unpatched
from .._common.latch import Latch
from .._common.log import log
from .._common.threads import start_thread

# Bounds the memory that a blocked hook can use. Further calls are dropped.
BACKLOG_MAX = 100_000

Function = Callable[[Any], object]


class Callbacks:
    """Gives each function its own thread, so that a blocked hook delays no other. Only the engine thread may use it."""

    def __init__(self) -> None:
        self._threads: dict[Hashable, _CallbackThread] = {}

    def submit(self, function: Function, argument: object) -> None:
        key = _key(function)
        if key not in self._threads:
            self._threads[key] = _CallbackThread()
        self._threads[key].submit(partial(function, argument))

    def flush(self, done: Latch, function: Function | None = None) -> None:
        """Sets `done` once all earlier calls of `function`, or of all functions, have returned."""
        done.set_after(thread.flush() for key, thread in self._threads.items() if function is None or key == _key(function))


def _key(function: Function) -> Hashable:
    """Identifies a function by its code, because a program may create a new lambda or method object for each lock."""
    while isinstance(function, partial):
        function = function.func
    function_type: type = type(function)
    return getattr(function, "__code__", None) or getattr(function, "__qualname__", function_type)


class _CallbackThread:
    """Runs callbacks one at a time, in order."""

    def __init__(self) -> None:
        self._queue: queue.SimpleQueue[Callable[[], object]] = unpatched("queue", "SimpleQueue")()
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

    def flush(self) -> Latch:
        done = Latch()
        if self._is_started:
            self._queue.put(done.set)
        else:
            done.set()
        return done

    def _log_drop(self) -> None:
        self._has_dropped = False
        log.warning("dropped lock reports: the on_lock hook was %d reports behind; make it return sooner", BACKLOG_MAX)

    def _run(self) -> None:
        while True:
            try:
                self._queue.get()()
            except BaseException:  # Even SystemExit must not end this thread.
                log.exception("the on_lock hook raised an exception; locks are not affected")
