"""Native threads, even in programs that use gevent.

gevent replaces threads with cooperative greenlets, so a CPU-bound greenlet blocks all others. A native thread keeps renewals running.
"""

from __future__ import annotations

import importlib
import os
import queue
import sys
import threading
from typing import Any, Callable, Optional, Protocol, Set, Tuple

_own_threads: Set[Tuple[int, int]] = set()
"""The process id and thread id of each thread of this package. A forked child may reuse thread ids."""


class WakeQueue(Protocol):
    """A queue on which one thread blocks until another wakes it."""

    def put(self, item: object) -> None: ...

    def get(self, block: bool = True, timeout: Optional[float] = None) -> object: ...


def unpatched(module: str, name: str) -> Any:
    """Returns an attribute of an imported standard library module, bypassing gevent's monkey patching."""
    monkey = _gevent_monkey()
    return monkey.get_original(module, name) if monkey else getattr(sys.modules[module], name)


def start_thread(run: Callable[[], None]) -> None:
    """Starts a native daemon thread."""

    def run_as_own() -> None:
        key = os.getpid(), unpatched("_thread", "get_ident")()
        _own_threads.add(key)
        try:
            run()
        finally:
            _own_threads.discard(key)

    if _gevent_monkey():
        unpatched("_thread", "start_new_thread")(run_as_own, ())
    else:
        threading.Thread(target=run_as_own, name="leasehold", daemon=True).start()


def uses_gevent() -> bool:
    return _gevent_monkey() is not None


def has_other_application_threads() -> bool:
    """Returns whether application code may be running outside the calling thread. Greenlets cannot be listed, so they always may."""
    own = {thread for process, thread in _own_threads.copy() if process == os.getpid()}
    # `threading` does not list the threads that `_thread` or an extension has started.
    return bool(_gevent_monkey() or sys._current_frames().keys() - own - {threading.get_ident()})


def new_wake_queue() -> WakeQueue:
    """Returns a queue that is also safe to use from signal handlers."""
    if _gevent_monkey():
        return _GeventWakeQueue()
    return queue.SimpleQueue()


def _gevent_monkey() -> Any:
    """Returns the `gevent.monkey` module if it has patched any module, and None otherwise. A program may leave `threading` out."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey and monkey.saved else None


class _GeventWakeQueue:
    """Blocks only the calling greenlet. gevent's own queues cannot be used from other threads."""

    def __init__(self) -> None:
        gevent = importlib.import_module("gevent")
        self._event = importlib.import_module("gevent.event").Event()
        self._watcher = gevent.get_hub().loop.async_()
        self._watcher.start(self._event.set)

    def put(self, item: object) -> None:
        self._watcher.send()

    def get(self, block: bool = True, timeout: Optional[float] = None) -> object:
        try:
            if not self._event.wait(timeout):
                raise queue.Empty
        finally:
            self._watcher.stop()
        return None
