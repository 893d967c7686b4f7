"""The driver for Python's asyncio API."""

from __future__ import annotations

import asyncio
import contextlib
import sys

from leasehold_client import AsyncLock, AsyncLocks, LockLost
from protocol import report, report_check, report_error, timeout

handles: dict[str, AsyncLock] = {}


async def acquire(locks: AsyncLocks, handle: str, name: str, ttl_ms: str, wait: str) -> None:
    try:
        lock = handles[handle] = locks.lock(name, ttl=int(ttl_ms) / 1000, timeout=timeout(wait))
        if not await lock.acquire():
            return report(handle, "busy")
    except Exception as error:
        return report_error(handle, error)
    report(handle, "held", lock.token)
    await lock.lost.wait()
    report(handle, "lost")


async def release(handle: str) -> None:
    with contextlib.suppress(LockLost):
        await handles[handle].release()
    report(handle, "released")


async def watch(locks: AsyncLocks, name: str) -> None:
    async with locks.watch(name) as events:
        leaders = asyncio.create_task(watch_leader(locks, name))
        async for event in events:
            report("events", "gap" if event.type == "gap" else "change")
    await leaders


async def watch_leader(locks: AsyncLocks, name: str) -> None:
    async for leader in locks.watch_leader(name):
        if leader:
            report("leaders", "leader", leader.token)


async def close(locks: AsyncLocks) -> None:
    await locks.close()
    report("driver", "closed")


async def main() -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    nodes: str | None = None
    locks: AsyncLocks | None = None
    # The event loop keeps only weak references to tasks.
    tasks = []
    report("driver", "ready")
    async for line in lines:
        command, _, rest = line.decode().rstrip("\n").partition(" ")
        if command == "nodes":
            nodes, locks = rest, None
        elif command == "acquire":
            try:
                locks = locks or AsyncLocks(nodes)
                tasks.append(asyncio.create_task(acquire(locks, *rest.split())))
            except Exception as error:
                report_error(rest.split()[0], error)
        elif command == "check":
            report_check(rest, handles[rest])
        elif command == "release":
            tasks.append(asyncio.create_task(release(rest)))
        elif command == "background":
            handles[rest].release_in_background()
            report(rest, "returned")
        elif command == "watch" and locks:
            tasks.append(asyncio.create_task(watch(locks, rest)))
        elif command == "close" and locks:
            tasks.append(asyncio.create_task(close(locks)))
        else:
            raise ValueError(f"unknown command {command!r}")


if __name__ == "__main__":
    asyncio.run(main())
