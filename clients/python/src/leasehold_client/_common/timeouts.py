"""Time on the running event loop, in milliseconds."""

import asyncio
from collections.abc import Awaitable


def loop_time() -> float:
    return asyncio.get_running_loop().time() * 1000


async def with_timeout[T](operation: Awaitable[T], timeout: float, message: str) -> T:
    """Unlike `asyncio.wait_for`, returns a result that is ready together with the timeout, as it is after a pause of this process."""
    task = asyncio.ensure_future(operation)
    try:
        await asyncio.wait([task], timeout=timeout / 1000)
        if not task.done():
            raise TimeoutError(message)
        return task.result()
    finally:
        task.cancel()
