"""Classifies the ending of a `with` block. docs/reference/clients.md has the rules, under "Exit status" and "Exit"."""

from __future__ import annotations

import asyncio
import sys
import threading
from types import FrameType
from typing import Callable, Dict, Iterable, Optional

from ._adapters.green_threads import is_green_thread_cancellation
from ._common.async_wait import running_loop
from ._hold.state_machine import FAILED_STATUS, SUCCESS_STATUS
from .errors import LockLost


def exit_status_of(error: Optional[BaseException], is_exiting: bool) -> Optional[int]:
    """`error` has ended the block. `is_exiting` means that the program's exit has signaled the block to stop.

    Returns None if the block was stopped on request, because it has then neither succeeded nor failed.
    """
    if error is None:
        return SUCCESS_STATUS
    if isinstance(error, SystemExit):
        # A signal handler may exit with 0 in the middle of the work.
        return None if error.code is None or (isinstance(error.code, int) and error.code == 0) else FAILED_STATUS
    return None if _is_requested_stop(error, is_exiting) else FAILED_STATUS


def _is_requested_stop(error: BaseException, is_exiting: bool) -> bool:
    if isinstance(error, GeneratorExit):  # A generator is closed by a caller that needs no more items.
        return True
    if isinstance(error, LockLost):
        return is_exiting and error.reason == "released"
    if isinstance(error, asyncio.CancelledError):
        return _was_cancel_requested()
    return is_green_thread_cancellation(error)


def is_interrupt(error: Optional[BaseException], is_exiting: bool) -> bool:
    """Returns whether a shutdown has ended the block, as opposed to the block's own work or its caller.

    A handler or a failed cleanup may have replaced the interrupt with another exception, so all that led to `error` count.
    """
    return any(_is_shutdown_signal(part, is_exiting) for part in _related_errors(error))


def _related_errors(error: Optional[BaseException]) -> Iterable[BaseException]:
    """Returns `error` with its causes, contexts and group members. They can form a cycle."""
    found: Dict[int, BaseException] = {}
    pending = [error]
    while pending:
        part = pending.pop()
        if part is not None and id(part) not in found:
            found[id(part)] = part
            pending += part.__cause__, part.__context__
            if isinstance(part, BaseExceptionGroup):
                pending += part.exceptions
    return found.values()


def _is_shutdown_signal(error: BaseException, is_exiting: bool) -> bool:
    if isinstance(error, LockLost):
        return is_exiting and error.reason == "released"
    if isinstance(error, asyncio.CancelledError):
        return _is_runner_shutting_down()
    return isinstance(error, (KeyboardInterrupt, SystemExit))


def exit_detector() -> Callable[[], bool]:
    """Returns a function that reports whether the interrupt of the calling block has led to an exit that now waits for other threads.

    Those waits precede all exit handlers, and neither `threading` nor `asyncio` publishes them. An interrupt on another thread ends only
    that thread, and one after the main thread has finished cannot begin an exit.
    """
    if threading.current_thread() is not threading.main_thread() or _has_main_thread_finished():
        return lambda: False
    loop = running_loop()

    def is_runner_joining_threads() -> bool:
        return loop is not None and getattr(loop, "_executor_shutdown_called", False) and not loop.is_closed()

    return lambda: _has_main_thread_finished() or is_runner_joining_threads()


def _has_main_thread_finished() -> bool:
    """`main_thread().is_alive()` would not do: Python changes it only after it has waited for thread pools."""
    return bool(getattr(threading, "_SHUTTING_DOWN", False))


def _is_runner_shutting_down() -> bool:
    """Returns whether `asyncio.run` is cancelling its tasks. That is how Ctrl-C and `sys.exit` reach a task, which may await a thread.

    The runner cancels all tasks when it ends, and the main task on Ctrl-C. It publishes neither, but it is on the stack.
    """
    frame: Optional[FrameType] = sys._getframe()
    while frame:
        if frame.f_globals.get("__name__") == "asyncio.runners":
            return frame.f_code.co_name == "_cancel_all_tasks" or bool(getattr(frame.f_locals.get("self"), "_interrupt_count", 0))
        frame = frame.f_back
    return False


def _was_cancel_requested() -> bool:
    """A task also gets CancelledError from awaiting something else that was cancelled."""
    try:
        task = asyncio.current_task()
    except RuntimeError:  # The block surrounds `asyncio.run`, whose main task was cancelled.
        return True
    return task is None or task.cancelling() > 0
