"""Runs application code on separate threads, where it cannot delay acquires or renewals."""

from __future__ import annotations

import queue
from contextlib import suppress
from functools import partial
from typing import Any, Callable, Dict, Hashable, Optional

from .._common.latch import Latch
from .._common.log import log
from .._common.threads import start_thread, unpatched

# Bounds the memory that a blocked hook can use. Further calls are dropped.
BACKLOG_MAX = 100_000
# With this many threads, the idle ones are stopped. Fewer are kept, because some Python versions cannot start a thread at exit.
IDLE_THREADS_MAX = 8

Function = Callable[[Any], object]


class Callbacks:
    """Gives each function its own thread, so that a blocked hook delays no other. Only the engine thread may use it."""

    def __init__(self) -> None:
        self._threads: Dict[Hashable, _CallbackThread] = {}

    def submit(self, function: Function, argument: object) -> None:
        key = _key(function)
        if key not in self._threads:
            if len(self._threads) >= IDLE_THREADS_MAX:
                for idle in [other for other, thread in self._threads.items() if thread.is_idle]:
                    self._threads.pop(idle).stop()
            self._threads[key] = _CallbackThread()
        self._threads[key].submit(partial(function, argument))

    def flush(self, done: Latch, function: Optional[Function] = None) -> None:
        """Sets `done` once all earlier calls of `function`, or of all functions, have returned."""
        done.set_after(thread.flush() for key, thread in self._threads.items() if function is None or key == _key(function))


def _key(function: Function) -> Hashable:
    """Each access to a method creates a new object, so functions are compared by equality where possible."""
    try:
        hash(function)
    except TypeError:
        return id(function)
    return function


class _CallbackThread:
    """Runs callbacks one at a time, in order."""

    def __init__(self) -> None:
        self._queue: "queue.SimpleQueue[Optional[Callable[[], object]]]" = unpatched("queue", "SimpleQueue")()
        self._is_started = self._has_dropped = False
        self._submitted = self._completed = 0

    @property
    def is_idle(self) -> bool:
        return self._completed == self._submitted

    def submit(self, callback: Callable[[], object]) -> None:
        if self._queue.qsize() < BACKLOG_MAX:
            self._put(callback)
        elif not self._has_dropped:
            self._has_dropped = True
            self._put(self._log_drop)
        if not self._is_started:
            with suppress(RuntimeError):  # No thread can be started at the moment. The next call retries.
                start_thread(self._run)
                self._is_started = True

    def flush(self) -> Latch:
        done = Latch()
        if self._is_started:
            self._put(done.set)
        else:
            done.set()
        return done

    def stop(self) -> None:
        self._queue.put(None)

    def _put(self, callback: Callable[[], object]) -> None:
        self._submitted += 1
        self._queue.put(callback)

    def _log_drop(self) -> None:
        self._has_dropped = False
        log.warning("dropped lock reports: the on_lock hook was %d reports behind; make it return sooner", BACKLOG_MAX)

    def _run(self) -> None:
        while callback := self._queue.get():
            try:
                callback()
            except BaseException:  # Even SystemExit must not end this thread.
                log.exception("the on_lock hook raised an exception; locks are not affected")
            self._completed += 1
