from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial

from redis.asyncio import Redis


def connect(
    address: str, callers: int, ttl: int
) -> tuple[Callable[[str], AbstractAsyncContextManager[object]], Callable[[], Awaitable[None]]]:
    """Returns the functions that create a lock and close the client."""
    redis = Redis.from_url(f"redis://{address}", max_connections=callers)
    return partial(redis.lock, timeout=ttl), redis.aclose
