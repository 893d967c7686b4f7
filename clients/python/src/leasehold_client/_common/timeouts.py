"""Time on the running event loop, in milliseconds."""

from __future__ import annotations

import asyncio
from typing import Awaitable, TypeVar

T = TypeVar("T")


def loop_time() -> float:
    return asyncio.get_running_loop().time() * 1000


async def with_timeout(operation: Awaitable[T], timeout: float, message: str) -> T:
    """Like `asyncio.wait_for`, which can swallow a cancellation before Python 3.12. A closed watch would then keep polling."""
    task = asyncio.ensure_future(operation)
    try:
        await asyncio.wait([task], timeout=timeout / 1000)
        if not task.done():
            raise TimeoutError(message)
        return task.result()
    finally:
        task.cancel()
