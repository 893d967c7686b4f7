"""A bound on what goes on at the same time."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Deque


class FifoSemaphore:
    """Lets so many in, and the others in the order in which they came. For the tasks of one event loop.

    The semaphore of asyncio belongs to the event loop of the thread that makes it, and may forget a turn, both up to Python 3.9.
    """

    def __init__(self, count: int) -> None:
        self._free = count
        self._queue: Deque["asyncio.Future[None]"] = deque()

    async def __aenter__(self) -> None:
        if self._free:
            self._free -= 1
            return
        waiter = asyncio.get_running_loop().create_future()
        self._queue.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled():  # Its turn came at the same moment.
                self._release()
            raise

    async def __aexit__(self, *_error: object) -> None:
        self._release()

    def _release(self) -> None:
        while self._queue:
            waiter = self._queue.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return
        self._free += 1
