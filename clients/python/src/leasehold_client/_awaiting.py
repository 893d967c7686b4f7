"""How a task of the application waits for the thread of the engine."""

from __future__ import annotations

import asyncio
import threading
from typing import Optional, Tuple

from ._latch import Latch
from ._mailbox import Mailbox
from ._timers import Timers

_this_thread = threading.local()


class _Wait:
    __slots__ = ("future", "_mailbox")

    def __init__(self, mailbox: Mailbox) -> None:
        self.future: "asyncio.Future[None]" = mailbox.loop.create_future()
        self._mailbox = mailbox

    def __call__(self, _latch: object) -> None:
        self._mailbox.put(self.finish)

    def finish(self) -> None:
        if not self.future.done():
            self.future.set_result(None)

    def on_timer(self) -> None:
        self.finish()


async def until_set(latch: Latch, timeout: Optional[float] = None) -> None:
    """Returns once the latch is set, or after `timeout` seconds."""
    loop = asyncio.get_running_loop()
    cached: Optional[Tuple[Mailbox, Timers]] = getattr(_this_thread, "cached", None)
    if cached is None or cached[0].loop is not loop:
        cached = _this_thread.cached = Mailbox(loop), Timers(loop)
    mailbox, timers = cached
    wait = _Wait(mailbox)
    latch.then(wait)
    bucket = None if timeout is None else timers.add((loop.time() + timeout) * 1000, wait)
    try:
        await wait.future
    finally:
        latch.forget(wait)
        if bucket:
            bucket.pop(wait, None)
