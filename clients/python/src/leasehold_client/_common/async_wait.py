"""Lets the application's asyncio tasks wait for a latch that the engine thread sets."""

import asyncio
import threading

from .latch import Latch
from .mailbox import Mailbox
from .timers import Timers

_thread_local = threading.local()


class _Waiter:
    __slots__ = ("future", "_mailbox")

    def __init__(self, mailbox: Mailbox) -> None:
        self.future: asyncio.Future[None] = mailbox.loop.create_future()
        self._mailbox = mailbox

    def __call__(self, _latch: object) -> None:
        self._mailbox.put(self.finish)

    def finish(self) -> None:
        if not self.future.done():
            self.future.set_result(None)

    def on_timer(self) -> None:
        self.finish()


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


async def wait_until_set(latch: Latch, timeout: float | None = None) -> None:
    """Returns once the latch is set, or after `timeout` seconds."""
    loop = asyncio.get_running_loop()
    cached: tuple[Mailbox, Timers] | None = getattr(_thread_local, "cached", None)
    if cached is None or cached[0].loop is not loop:
        cached = _thread_local.cached = Mailbox(loop), Timers(loop)
    mailbox, timers = cached
    waiter = _Waiter(mailbox)
    latch.add_callback(waiter)
    bucket = None if timeout is None else timers.add((loop.time() + timeout) * 1000, waiter)
    try:
        await waiter.future
    finally:
        latch.remove_callback(waiter)
        if bucket:
            bucket.pop(waiter, None)
