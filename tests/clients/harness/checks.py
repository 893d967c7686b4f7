"""How a scenario waits, fails and is skipped."""

from __future__ import annotations

import asyncio
import time
from typing import Awaitable, Callable, TypeVar, Union

T = TypeVar("T")

# Only detects a hang. No scenario comes near it, even on a loaded machine.
DEADLINE_S = 60.0


class Failure(Exception):
    """The client behaved incorrectly."""


class Hang(Exception):
    """Something did not happen before the deadline."""


class Skipped(Exception):
    """The machine lacks something that the scenario needs."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


def require_equal(actual: object, expected: object) -> None:
    require(actual == expected, f"expected {expected!r}, but got {actual!r}")


async def bounded(what: str, work: Awaitable[T]) -> T:
    try:
        return await asyncio.wait_for(work, DEADLINE_S)
    except asyncio.TimeoutError:
        raise Hang(f"timed out waiting until {what}") from None


async def until(what: str, condition: Callable[[], Union[object, Awaitable[object]]], interval_s: float = 0.03) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while True:
        result = condition()
        if await result if isinstance(result, Awaitable) else result:
            return
        if time.monotonic() > deadline:
            raise Hang(f"timed out waiting until {what}")
        await asyncio.sleep(interval_s)
