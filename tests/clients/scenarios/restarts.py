"""Planned stops of real nodes."""

from __future__ import annotations

import asyncio

from harness.checks import require, until
from harness.trial import ALL, Scenario, Trial

from .steps import require_held

ROUNDS = 3
CYCLES_PER_RESTART = 40
PAUSE_S = 0.02


async def rolling_restarts(trial: Trial) -> None:
    """No call fails, a holder keeps its lock, a waiter keeps its position, and no lock is left over."""
    cluster = await trial.own_cluster()
    driver = await trial.driver(",".join(map(trial.address, cluster.nodes)))
    holder = await driver.acquire("kept", ttl_ms=10_000)
    waiter = driver.start("kept")
    await cluster.until_queued("kept", 1)
    later = await cluster.hold("kept")
    cycles = 0

    async def restart_all() -> None:
        for node in cluster.nodes * ROUNDS:
            trial.step(f"restart {trial.address(node)}")
            await node.stop()
            await cluster.restart(node, trial.cleanup)
            target = cycles + CYCLES_PER_RESTART
            await until("the client makes progress", lambda: cycles >= target)

    async def work(is_contended: bool) -> None:
        nonlocal cycles
        while not restarts.done():
            hold = await (driver.acquire("contended") if is_contended else driver.acquire(trial.unique("free"), wait=0))
            await hold.release()
            cycles += 1
            await asyncio.sleep(PAUSE_S)

    restarts = asyncio.create_task(restart_all())
    trial.cleanup.callback(restarts.cancel)
    await asyncio.gather(restarts, *map(work, (False, False, True, True)))
    await require_held(cluster, holder)
    await holder.release()
    await (await waiter.held()).release()
    await cluster.release(later)
    left = (await cluster.call("locks"))["locks"]
    require(not left, f"locks are left over: {left}")
    trial.report = f"{cycles} cycles"


async def majority_restart(trial: Trial) -> None:
    """A waiter retries the error of a node without a leader, and keeps its position."""
    cluster = await trial.own_cluster()
    survivor, *others = cluster.nodes
    proxy = await trial.proxy(survivor)
    driver = await trial.driver(proxy.address)
    first = await cluster.hold("job")
    waiter = driver.start("job")
    await cluster.until_queued("job", 1)
    await cluster.hold("job")
    connections = len(proxy.connections)
    for node in others:
        await node.stop()
    await until("the client has noticed the outage, and reconnects", lambda: len(proxy.connections) > connections)
    await cluster.restart(others[0], trial.cleanup)
    await cluster.release(first)
    await waiter.held()


SCENARIOS = [
    Scenario("restart-rolling", rolling_restarts, ALL, optional=True),
    Scenario("restart-majority", majority_restart, ALL, optional=True),
]
