"""What the contend.py programs share: their workers, and the output that tests/system/tests/interop/checker reads."""

from __future__ import annotations

import asyncio
import json
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Mapping

# Set when standard input ends. Every worker must then return.
stopping = threading.Event()

_output = threading.Lock()
# Saved at import, so that a program can redirect sys.stdout for a library that prints to it.
_holds = sys.stdout


def now() -> int:
    """CLOCK_MONOTONIC, in nanoseconds: one clock for all processes of a machine."""
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)


def report(hold: Mapping[str, object]) -> None:
    """Prints a hold to standard output, as one line of JSON."""
    with _output:
        print(json.dumps(hold), file=_holds, flush=True)


def log_error(worker: str, error: BaseException) -> None:
    with _output:
        print(f"{worker}: {type(error).__name__}: {error}", file=sys.stderr, flush=True)


def unrenewed_hold(
    worker: str, node: int, lock: str, owner: str, holder: Mapping[str, object] | None, *, started: int, entered: int, ttl_s: int
) -> dict[str, object]:
    """A hold that ends now, or when its TTL expires if that is earlier.

    `holder` is what the native API has just returned. The acquire was sent at `started` and answered at `entered`.
    """
    seen = now()
    until = started + ttl_s * 1_000_000_000
    return {
        "worker": worker,
        "node": node,
        "lock": lock,
        "owner": owner,
        "entered": entered,
        "holder": holder,
        "seen": seen,
        "until": until,
        "left": min(now(), until),
    }


def run(count: int, work: Callable[[int], None], work_async: Callable[[int], Awaitable[None]]) -> None:
    """Runs `count` numbered workers until standard input ends: the first half as threads, the rest as asyncio tasks."""
    half = count // 2

    async def tasks() -> None:
        await asyncio.gather(*(work_async(number) for number in range(half, count)))

    threads = [threading.Thread(target=work, args=(number,)) for number in range(half)]
    threads.append(threading.Thread(target=lambda: asyncio.run(tasks())))
    for thread in threads:
        thread.start()
    sys.stdin.read()
    stopping.set()
    for thread in threads:
        thread.join()
