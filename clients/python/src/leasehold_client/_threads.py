"""Real threads, also for programs that use gevent.

gevent replaces threads by greenlets, which take turns: one that computes stops all others. Renewals must not depend on that.
"""

from __future__ import annotations

import importlib
import queue
import sys
import threading
from typing import Any, Callable, Optional, Protocol


class WakeQueue(Protocol):
    """What one thread waits for, and another one puts in."""

    def put(self, item: object) -> None: ...

    def get(self, block: bool = True, timeout: Optional[float] = None) -> object: ...


def unpatched(module: str, name: str) -> Any:
    """Returns what a module of Python has by itself, without the replacement by gevent."""
    monkey = _gevent_monkey()
    return monkey.get_original(module, name) if monkey else getattr(importlib.import_module(module), name)


def start_thread(run: Callable[[], None]) -> None:
    """Starts a thread that does not keep the program running."""
    if _gevent_monkey():
        unpatched("_thread", "start_new_thread")(run, ())
    else:
        threading.Thread(target=run, name="leasehold", daemon=True).start()


def new_wake_queue() -> WakeQueue:
    """Returns an inbox that signal handlers may use, too."""
    if _gevent_monkey():
        return _GeventWakeQueue()
    return queue.SimpleQueue()


def _gevent_monkey() -> Any:
    """The part of gevent that replaces modules, if it has replaced threads."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey and monkey.is_module_patched("threading") else None


class _GeventWakeQueue:
    """Lets the other greenlets run while one of them waits. The queues of gevent are not for items of other threads."""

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
