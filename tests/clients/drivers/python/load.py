"""Tasks that acquire and release locks until they are stopped."""

from __future__ import annotations

import asyncio
import importlib
import itertools
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

from leasehold_client import AsyncLocks

TTL_SECONDS = 30


class Load:
    def __init__(self) -> None:
        self.cycles = 0
        self._is_stopping = False

    async def run(self, library: str, addresses: str, callers: int, prefix: str) -> None:
        if library == "redis":
            lock, close = importlib.import_module("redis_plugin").connect(addresses, callers, TTL_SECONDS)
        else:
            locks = AsyncLocks(addresses, ttl=TTL_SECONDS)
            lock, close = locks.lock, locks.close
        await asyncio.gather(*(self._repeat(lock, f"{prefix}{caller}-") for caller in range(callers)))
        await close()

    def stop(self) -> None:
        self._is_stopping = True

    async def _repeat(self, lock: Callable[[str], AbstractAsyncContextManager[object]], prefix: str) -> None:
        for number in itertools.count():
            if self._is_stopping:
                return
            async with lock(f"{prefix}{number}"):
                pass
            self.cycles += 1
