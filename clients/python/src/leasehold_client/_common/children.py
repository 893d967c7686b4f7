"""Orders an exit handler after the one in which `multiprocessing` waits for its child processes."""

import sys
from collections.abc import Callable

lazy from multiprocessing.process import BaseProcess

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
    return any(map(_can_join, sys.modules["multiprocessing"].active_children()))


def _can_join(child: BaseProcess) -> bool:
    """After `os.fork`, the parent's children are still listed. `multiprocessing` fails to join those, and then runs no finalizer."""
    try:
        return child.is_alive()
    except AssertionError:  # It has the same precondition as `join`.
        return False
