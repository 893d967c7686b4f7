"""The Python driver of tests/clients/speed. __init__.py describes its commands."""

from __future__ import annotations

import asyncio
import itertools
import os
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from functools import partial

from leasehold_client import AsyncLocks
from redis.asyncio import Redis

TTL_SECONDS = 30


class Load:
    def __init__(self) -> None:
        self.cycles = 0
        self._is_stopping = False
        self._callers: list[asyncio.Task[None]] = []
        self._clients = AsyncExitStack()

    def start(self, library: str, addresses: str, callers: int, prefix: str) -> None:
        lock: Callable[[str], AbstractAsyncContextManager[object]]
        if library == "redis":
            redis = Redis.from_url(f"redis://{addresses}", max_connections=callers)
            self._clients.push_async_callback(redis.aclose)
            lock = partial(redis.lock, timeout=TTL_SECONDS)
        else:
            lock = AsyncLocks(addresses, ttl=TTL_SECONDS).lock
        self._callers = [asyncio.create_task(self._repeat(lock, f"{prefix}{caller}-")) for caller in range(callers)]

    async def stop(self) -> None:
        self._is_stopping = True
        await asyncio.gather(*self._callers)
        await self._clients.aclose()

    async def _repeat(self, lock: Callable[[str], AbstractAsyncContextManager[object]], prefix: str) -> None:
        try:
            for number in itertools.count():
                if self._is_stopping:
                    return
                async with lock(f"{prefix}{number}"):
                    pass
                self.cycles += 1
        except Exception:
            traceback.print_exc()
            os._exit(1)  # a normal exit would wait for the thread that reads standard input


async def main() -> None:
    load = Load()
    while line := await asyncio.to_thread(sys.stdin.readline):
        command, *arguments = line.split()
        if command == "start":
            library, addresses, callers, _, _, prefix = arguments
            load = Load()
            load.start(library, addresses, int(callers), prefix)
        elif command == "stop":
            await load.stop()
        print(load.cycles, time.monotonic_ns(), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
