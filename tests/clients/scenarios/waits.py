"""A wait limit applies to queueing, not to the first attempt. A wait for the process's own lock is logged.

A waiter that never receives its grant blocks the lock for at most 30 s.
"""

from __future__ import annotations

import time

from harness.checks import require, until
from harness.trial import ALL_APIS, HTTP, Scenario, Trial

from .steps import one_node, until_connected, until_long_poll

HOUR_MS = 3_600_000


async def short_wait(trial: Trial) -> None:
    cluster, driver = await trial.cluster(), None
    taken = trial.unique("taken")
    await cluster.hold(taken)
    for is_free in (True, False):
        proxy = await trial.proxy(cluster.nodes[0])
        proxy.delay_s = 0.04
        driver = await trial.new_client(driver, proxy.address)
        for step in ("without a connection", "with a connection"):
            trial.step(step)
            await driver.start(trial.unique("free") if is_free else taken, wait=1).expect("held" if is_free else "busy")
        await cluster.until_queued(taken, 0)


async def timeout_awaits_cancellation(trial: Trial) -> None:
    """A process that is frozen as soon as its wait has timed out must already have left the queue."""
    cluster, proxy, driver = await one_node(trial)
    lock = trial.unique("taken")
    await cluster.hold(lock)
    await until_connected(trial, driver, proxy)
    proxy.drops = lambda request: request.call == "release"
    start = time.monotonic()
    await driver.start(lock, wait=100).expect("busy")
    # Every client waits at least 250 ms for a confirmation. A slow machine only adds to that.
    require(time.monotonic() - start > 0.3, "the timeout was reported without a wait for its cancellation")
    proxy.drops = lambda request: False
    await cluster.until_queued(lock, 0)


async def longest_wait(trial: Trial) -> None:
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("longest")
    first = await driver.acquire(lock, wait="longest")
    second = driver.start(lock, wait="longest")
    await cluster.until_queued(lock, 1)
    await first.release()
    await second.held()


async def wait_for_own_lock(trial: Trial) -> None:
    """The holder is another thread or task, which may be waiting for this one."""
    _, _, driver = await one_node(trial)
    hold = await driver.acquire(trial.unique("own"))
    waiter = driver.start(hold.lock)

    def is_logged() -> bool:
        return any(" ! " in line and hold.lock in line and "already holds" in line for line in trial.transcript.lines)

    await until("the client logs that it holds the lock", is_logged)
    await hold.release()
    await waiter.held()


async def frozen_waiter(trial: Trial) -> None:
    """The lock is granted while a long poll is open, so the node extends the lease to the TTL of that request."""
    cluster, proxy, driver = await one_node(trial)
    lock = trial.unique("frozen")

    async def left_ms() -> int:
        return int((await cluster.call("lock", name=lock))["holders"][0]["left_ms"])

    blocker = await cluster.hold(lock)
    waiter = driver.start(lock, ttl_ms=HOUR_MS)
    await cluster.until_queued(lock, 1)
    if trial.uses_http:
        await until_long_poll(proxy, lock)
    async with driver.paused():
        await cluster.release(blocker)
        await until("the node has responded", lambda: not any(request.is_open_long_poll for request in proxy.holds(lock)))
        require(await left_ms() <= 30_000, "the frozen waiter has a lease of more than 30 s")
    await waiter.held()
    require(await left_ms() > HOUR_MS / 2, "the program got the lock without its full TTL")


SCENARIOS = [
    Scenario("short-wait", short_wait, ALL_APIS),
    Scenario("timeout-awaits-cancellation", timeout_awaits_cancellation, (*HTTP, "asyncio")),
    Scenario("longest-wait", longest_wait, ALL_APIS),
    Scenario("wait-for-own-lock", wait_for_own_lock, ALL_APIS),
    Scenario("frozen-waiter", frozen_waiter, ALL_APIS, is_contract=True),
]
