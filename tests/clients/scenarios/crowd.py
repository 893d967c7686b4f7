"""Measures handovers while 10,000 tasks of one process wait. There is no proxy, but the times include the driver's pipes."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import time
from pathlib import Path

from harness.checks import Failure, bounded
from harness.cluster import Cluster
from harness.driver import Handle
from harness.trial import ALL_APIS, Scenario, Trial

LOCKS, WAITERS_PER_LOCK = 100, 100
# The default of the clients. Each waiter repeats its long poll every 5 s.
TTL_MS = 30_000
WARM_UP_S, MEASURE_S = 2, 10


def _connections(pid: int) -> int:
    """Counts the established TCP connections of a process."""
    files = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            files.add(os.readlink(descriptor))
    rows = [line.split() for table in Path(f"/proc/{pid}/net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
    return sum(row[3] == "01" and f"socket:[{row[9]}]" in files for row in rows)


async def crowd(trial: Trial) -> None:
    # Not shared: the waiters of an earlier trial would expire during the measurement.
    cluster = Cluster(trial.suite.options.binary, trial.directory / "cluster", secure=False)
    await cluster.start(3, trial.cleanup)
    driver = await trial.driver(",".join(map(trial.address, cluster.nodes)))
    # The client finds the leader meanwhile.
    end = time.monotonic() + WARM_UP_S
    while time.monotonic() < end:
        await driver.cycle(trial.unique("warm-up"))
    holders = [await driver.acquire(trial.unique("crowd"), ttl_ms=TTL_MS) for _ in range(LOCKS)]
    grants: asyncio.Queue[Handle | Exception] = asyncio.Queue()

    async def wait(lock: str) -> None:
        try:
            grants.put_nowait(await driver.start(lock, ttl_ms=TTL_MS).held(has_deadline=False))
        except Exception as error:
            grants.put_nowait(error)

    async def next_grant() -> Handle:
        grant = await bounded("the next waiter has the lock", grants.get())
        if isinstance(grant, Exception):
            raise grant
        return grant

    start = time.monotonic()
    waiters = [asyncio.create_task(wait(holder.lock)) for _ in range(WAITERS_PER_LOCK) for holder in holders]
    trial.cleanup.callback(lambda: [waiter.cancel() for waiter in waiters])
    for holder in holders:
        await cluster.until_queued(holder.lock, WAITERS_PER_LOCK)
        if not grants.empty():
            raise Failure(f"{(await next_grant()).handle} got a lock that is held")
    queued_s, connections = time.monotonic() - start, _connections(driver.process.pid)

    # A collection in the harness would count as a slow handover.
    gc.disable()
    trial.cleanup.callback(gc.enable)
    times_ms: list[float] = []
    end = time.monotonic() + MEASURE_S
    while time.monotonic() < end:
        holder = holders.pop(0)
        start = time.monotonic()
        driver.send(f"release {holder.handle}")
        holders.append(await next_grant())
        times_ms.append((time.monotonic() - start) * 1000)
        # Keeps the number of waiters constant.
        waiters.append(asyncio.create_task(wait(holder.lock)))
        await asyncio.sleep(0.005)
    times_ms.sort()
    p50, p99 = (times_ms[len(times_ms) * percent // 100] for percent in (50, 99))
    trial.report = (
        f"{LOCKS * WAITERS_PER_LOCK} waiters queued in {queued_s:.1f} s; "
        f"connections: {connections} then, {_connections(driver.process.pid)} at the end; "
        f"release to next grant: p50 {p50:.1f} ms, p99 {p99:.1f} ms, max {times_ms[-1]:.1f} ms of {len(times_ms)}"
    )


# Python waits in asyncio tasks: 10,000 threads would measure the scheduler.
SCENARIOS = [Scenario("ten-thousand-waiters", crowd, [name for name in ALL_APIS if name != "python"], optional=True)]
