"""Runs a blocking function under a lock for an asyncio task. `AsyncLock.to_thread` describes the behaviour."""

import asyncio
import contextvars
import threading
from collections.abc import Callable

from ._ending import is_runner_shutting_down
from ._hold.hold import Hold
from ._loss_scope import enclosing_holds


async def call_in_thread[Result](hold: Hold, function: Callable[[], Result]) -> Result:
    """Two things protect the function. This coroutine outlasts it, so the block and all enclosing blocks stay open.

    The hold is also pinned, for a block that ends without this coroutine: `gather` and `wait` leave their tasks behind, and a repeated
    Ctrl-C abandons the event loop.

    A function may run until a check fails. A shutdown would wait for it forever, and the blocks cannot signal the stop, because they have
    not ended. So this coroutine signals it for them.
    """
    # Acquired by the thread to start the function, or by a cancellation to skip it, whichever is first.
    start_permit = threading.Lock()

    def run() -> Result:
        if not start_permit.acquire(blocking=False):
            raise asyncio.CancelledError
        with hold.pinned():
            return function()

    future = asyncio.get_running_loop().run_in_executor(None, contextvars.copy_context().run, run)
    cancellation: asyncio.CancelledError | None = None
    while not future.done():
        try:
            await asyncio.wait([future])  # Unlike `await future`, it does not pass a cancellation on to the future.
        except asyncio.CancelledError as error:
            cancellation = error
            if start_permit.acquire(blocking=False):
                future.cancel()
            elif is_runner_shutting_down():
                for held in (hold, *enclosing_holds()):
                    held.signal_stop()
    if cancellation is None:
        return future.result()
    if not future.cancelled() and future.exception() is not None:
        raise cancellation from future.exception()
    raise cancellation
