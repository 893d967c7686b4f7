"""Classifies the ending of a `with` block. docs/reference/clients.md has the rules, under "Exit status" and "Exit"."""

import asyncio
import inspect
from collections.abc import Iterable
from types import FrameType

from ._adapters.green_threads import is_green_thread_cancellation
from ._hold.state_machine import FAILED_STATUS, SUCCESS_STATUS
from ._loss_scope import is_in_cancelled_block
from .errors import LockLost


def exit_status_of(error: BaseException | None, is_exiting: bool) -> int | None:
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


def is_interrupt(errors: Iterable[BaseException], is_exiting: bool) -> bool:
    """Returns whether a shutdown or the client has ended the block, as opposed to the block's own work or its caller."""
    return any(_is_interrupt_signal(error, is_exiting) for error in errors)


def related_errors(error: BaseException | None, earlier: BaseException | None = None) -> list[BaseException]:
    """Returns `error` with its causes, contexts and group members. They can form a cycle.

    A handler or a failed cleanup may have replaced an interrupt with another exception, so all that led to `error` count. `earlier` is the
    exception that the program was handling when the block began. It is the context of every error in the block, but has not ended it.
    """
    found: dict[int, BaseException] = {}
    pending = [error]
    while pending:
        part = pending.pop()
        if part is not None and id(part) not in found:
            found[id(part)] = part
            pending += (link for link in (part.__cause__, part.__context__) if link is not earlier)
            if isinstance(part, BaseExceptionGroup):
                pending += part.exceptions
    return list(found.values())


def _is_interrupt_signal(error: BaseException, is_exiting: bool) -> bool:
    """A loss that cancels a block interrupts the blocks inside it as CancelledError, and those around it as LockLost."""
    if isinstance(error, LockLost):
        return (is_exiting and error.reason == "released") or isinstance(error.__cause__, asyncio.CancelledError)
    if isinstance(error, asyncio.CancelledError):
        return is_in_cancelled_block() or is_runner_shutting_down()
    return isinstance(error, (KeyboardInterrupt, SystemExit))


def is_runner_shutting_down() -> bool:
    """Returns whether `asyncio.run` is cancelling its tasks. That is how Ctrl-C and `sys.exit` reach a task, which may await a thread.

    The runner cancels all tasks when it closes, and the main task on Ctrl-C. Through the public API, both look like any other cancellation,
    which must release the lock. But the runner is on the stack.
    """
    frame = _runner_frame()
    return frame is not None and (is_runner_closing() or bool(getattr(frame.f_locals.get("self"), "_interrupt_count", 0)))


def is_runner_closing() -> bool:
    frame = _runner_frame()
    return frame is not None and frame.f_code.co_name == "_cancel_all_tasks"


def _runner_frame() -> FrameType | None:
    frame = inspect.currentframe()
    while frame and frame.f_globals.get("__name__") != "asyncio.runners":
        frame = frame.f_back
    return frame


def _was_cancel_requested() -> bool:
    """A task also gets CancelledError from awaiting something else that was cancelled."""
    try:
        task = asyncio.current_task()
    except RuntimeError:  # The block surrounds `asyncio.run`, whose main task was cancelled.
        return True
    return task is None or task.cancelling() > 0
