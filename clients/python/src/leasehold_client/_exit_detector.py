"""Decides whether the program is exiting after it has interrupted a block. Only then is the block's lock renewed."""

import asyncio
import sys
import threading
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import suppress

from ._common.async_wait import running_loop
from ._ending import is_runner_closing, related_errors


def exit_detector(errors: Iterable[BaseException]) -> Callable[[], bool]:
    """Returns a function that any thread may call. `errors` have just ended a block on the calling thread.

    A SystemExit on the main thread is an exit from now on, however long the program then waits for its threads. The program may catch any
    other interrupt and go on, so that one counts only once Python itself waits for threads. An interrupt on another thread ends only that
    thread, and one after the main thread has finished cannot begin an exit.
    """
    if threading.current_thread() is not threading.main_thread():
        return lambda: False
    if _has_system_exit(errors):
        return lambda: True
    if _has_main_thread_finished():
        return lambda: False
    loop = running_loop()
    if loop is None:
        return _has_main_thread_finished
    shutdown = _LoopShutdown(loop)
    return lambda: _has_main_thread_finished() or shutdown.is_exiting()


def _has_system_exit(errors: Iterable[BaseException]) -> bool:
    return any(isinstance(error, SystemExit) for error in errors)


def _has_main_thread_finished() -> bool:
    """Nothing public reports this in time: `main_thread().is_alive()` changes, and exit handlers run, after the wait for thread pools."""
    return bool(getattr(threading, "_SHUTTING_DOWN", False))


class _LoopShutdown:
    """Follows the shutdown of the running event loop, which ends with a wait for the threads of the default executor."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._is_system_exit = False
        self._has_begun = is_runner_closing()
        if self._has_begun:
            loop.call_soon(self._read_cause)
        else:
            self._sentinel = self._start_sentinel()

    def is_exiting(self) -> bool:
        return self._is_system_exit or (self._has_begun and not self._loop.is_closed())

    def _read_cause(self) -> None:
        """A task sees only its cancellation. A callback of the loop sees the exception that the caller of the loop is handling."""
        self._is_system_exit = _has_system_exit(related_errors(sys.exception()))

    def _start_sentinel(self) -> AsyncGenerator[None]:
        """Returns a suspended generator. The loop closes all of those just before it waits for its executor."""

        async def record_shutdown() -> AsyncGenerator[None]:
            try:
                yield
            finally:
                self._has_begun = True

        hooks = sys.get_asyncgen_hooks()
        try:
            # The loop's finalizer would schedule a task when the generator is collected, perhaps on a loop that never runs again.
            sys.set_asyncgen_hooks(finalizer=None)
            sentinel = record_shutdown()
            with suppress(StopIteration):
                sentinel.asend(None).send(None)
        finally:
            sys.set_asyncgen_hooks(*hooks)
        return sentinel
