"""Orders an exit handler after the one in which `multiprocessing` waits for its child processes."""

from __future__ import annotations

import os
import sys
from typing import Callable

# Finalizers with a negative priority run after the children have been joined.
AFTER_JOIN_PRIORITY = -1


def run_after_children(handler: Callable[[], None]) -> None:
    """Runs `handler` now, or once `multiprocessing` has joined its children. Must be called from an exit handler.

    Exit handlers run in the reverse order of the imports that registered them, so that of `multiprocessing` may still be pending. Joining
    the children here could hang: a handler that runs between the two may be the one that stops them.
    """
    util = sys.modules.get("multiprocessing.util")
    if util and not util.is_exiting() and _has_children():
        util.Finalize(None, handler, exitpriority=AFTER_JOIN_PRIORITY)
    else:
        handler()


def _has_children() -> bool:
    """After `os.fork`, the list still has the parent's children. `multiprocessing` cannot join those, and then runs no finalizer."""
    children = sys.modules["multiprocessing"].active_children()
    return any(getattr(child, "_parent_pid", os.getpid()) == os.getpid() for child in children)
