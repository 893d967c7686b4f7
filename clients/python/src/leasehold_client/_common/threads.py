"""Native threads, which keep running while a green thread computes."""

import os
import queue
import sys
import threading
from collections.abc import Callable
from typing import Protocol

from .._adapters.green_threads import GreenWakeQueue, unpatched, uses_green_threads

_own_threads: set[tuple[int, int]] = set()
"""The process id and thread id of each thread of this package. A forked child may reuse thread ids."""


class WakeQueue(Protocol):
    """A queue on which one thread blocks until another wakes it."""

    def put(self, item: object) -> None: ...

    def get(self, block: bool = True, timeout: float | None = None) -> object: ...


def start_thread(run: Callable[[], None]) -> None:
    """Starts a native daemon thread."""

    def run_as_own() -> None:
        key = os.getpid(), unpatched("_thread", "get_ident")()
        _own_threads.add(key)
        try:
            run()
        finally:
            _own_threads.discard(key)

    if uses_green_threads():
        unpatched("_thread", "start_new_thread")(run_as_own, ())
    else:
        threading.Thread(target=run_as_own, name="leasehold", daemon=True).start()


def has_other_application_threads() -> bool:
    """Returns whether application code may be running outside the calling thread. Green threads cannot be listed, so they always may."""
    own = {thread for process, thread in _own_threads.copy() if process == os.getpid()}
    # `threading` does not list the threads that `_thread` or an extension has started.
    return bool(uses_green_threads() or sys._current_frames().keys() - own - {threading.get_ident()})


def new_wake_queue() -> WakeQueue:
    """Returns a queue that is also safe to use from signal handlers."""
    if uses_green_threads():
        return GreenWakeQueue()
    return queue.SimpleQueue()
