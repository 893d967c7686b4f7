"""A FIFO semaphore for asyncio."""

import asyncio
from collections import deque


class FifoSemaphore:
    """Admits up to `count` tasks of one event loop, and queues the rest in FIFO order.

    `asyncio.Semaphore` takes a process-wide mutex on its first wait. After a fork or during finalization, a stopped thread may own it.
    """

    def __init__(self, count: int) -> None:
        self._free = count
        self._queue: deque[asyncio.Future[None]] = deque()

    async def __aenter__(self) -> None:
        if self._free:
            self._free -= 1
            return
        waiter = asyncio.get_running_loop().create_future()
        self._queue.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled():  # The slot was granted just as the task was cancelled.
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
