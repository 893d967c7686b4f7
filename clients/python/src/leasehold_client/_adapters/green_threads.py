"""Support for gevent and greenlet.

gevent replaces threads with cooperative greenlets, so a CPU-bound greenlet blocks all others. Renewals therefore need the native threads
that gevent has replaced, and a wait must yield to gevent's hub. Only gevent's own API provides either.
"""

import importlib
import queue
import sys
from typing import Any


def uses_green_threads() -> bool:
    return _gevent_monkey() is not None


def unpatched(module: str, name: str) -> Any:
    """Returns an attribute of an imported standard library module, bypassing gevent's monkey patching."""
    monkey = _gevent_monkey()
    return monkey.get_original(module, name) if monkey else getattr(sys.modules[module], name)


def current_green_thread() -> object | None:
    """Returns the running greenlet, or None if the program has no greenlets."""
    greenlet = sys.modules.get("greenlet")
    return greenlet.getcurrent() if greenlet else None


def is_green_thread_cancellation(error: BaseException) -> bool:
    return isinstance(error, getattr(sys.modules.get("greenlet"), "GreenletExit", ()))


def _gevent_monkey() -> Any:
    """Returns the `gevent.monkey` module if it has patched any module, and None otherwise. A program may leave `threading` out."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey and monkey.saved else None


class GreenWakeQueue:
    """Blocks only the calling greenlet. gevent's own queues cannot be used from other threads."""

    def __init__(self) -> None:
        gevent = importlib.import_module("gevent")
        self._event = importlib.import_module("gevent.event").Event()
        self._watcher = gevent.get_hub().loop.async_()
        self._watcher.start(self._event.set)

    def put(self, item: object) -> None:
        self._watcher.send()

    def get(self, block: bool = True, timeout: float | None = None) -> object:
        try:
            if not self._event.wait(timeout):
                raise queue.Empty
        finally:
            self._watcher.stop()
        return None
