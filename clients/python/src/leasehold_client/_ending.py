"""Decides whether a `with` block has failed. docs/reference/clients.md has the rule, under "Exit status"."""

from __future__ import annotations

import asyncio
import sys
from typing import Optional

from .errors import LockLost


def is_failure(error: Optional[BaseException], is_exiting: bool) -> bool:
    """`error` has ended the block. `is_exiting` means that the program's exit has signaled the block to stop."""
    if error is None or isinstance(error, GeneratorExit):  # A generator is closed by a caller that needs no more items.
        return False
    if isinstance(error, SystemExit):
        return not (error.code is None or (isinstance(error.code, int) and error.code == 0))
    if isinstance(error, LockLost):
        return not (is_exiting and error.reason == "released")
    if isinstance(error, asyncio.CancelledError):
        return not _was_cancel_requested()
    return not isinstance(error, getattr(sys.modules.get("greenlet"), "GreenletExit", ()))


def _was_cancel_requested() -> bool:
    """A task also gets CancelledError from awaiting something else that was cancelled. Only Python 3.11 and newer can distinguish that."""
    try:
        task = asyncio.current_task()
    except RuntimeError:  # The block surrounds `asyncio.run`, whose main task was cancelled.
        return True
    cancelling = getattr(task, "cancelling", None)
    return cancelling is None or bool(cancelling())
