"""All clients contend for a few locks while nodes and connections fail. Holds must never overlap, and fencing tokens must increase."""

from __future__ import annotations

import asyncio
import collections
import random
import signal

from harness.checks import require, until
from harness.driver import Driver
from harness.trial import MIXED, Scenario, Trial

LOCKS = ("a", "b", "c")
WORKERS_PER_CLIENT = 3
HOLDS_PER_PHASE = 15


async def mutual_exclusion(trial: Trial) -> None:
    cluster = await trial.own_cluster()
    trials = trial.each_language()
    proxies = {}
    for one in trials:
        proxies[one] = [await one.proxy(node) for node in cluster.nodes]
    # A client with all addresses moves to the leader, so another one per language uses only one node.
    drivers = [await one.driver(",".join(proxy.address for proxy in proxies[one])) for one in trials]
    pinned = [await one.driver(proxies[one][number % 3].address) for number, one in enumerate(trials)]
    held: set[str] = set()
    tokens: dict[str, int] = collections.defaultdict(int)
    counts: collections.Counter[Driver] = collections.Counter()

    async def work(driver: Driver) -> None:
        while not faults.done() and not (driver in pinned and counts[driver] >= HOLDS_PER_PHASE):
            lock = random.choice(LOCKS)
            hold = await driver.acquire(lock, ttl_ms=30_000)
            require(lock not in held and hold.token > tokens[lock], f"two clients hold {lock}")
            held.add(lock)
            tokens[lock] = hold.token
            await asyncio.sleep(random.uniform(0, 0.004))
            await hold.check()
            held.remove(lock)
            await hold.release()
            counts[driver] += 1

    async def progress(phase: str, among: list[Driver] = drivers) -> None:
        trial.step(phase)
        targets = {driver: 0 if driver in pinned else counts[driver] for driver in among}
        await until(f"every client makes progress: {phase}", lambda: all(counts[one] >= targets[one] + HOLDS_PER_PHASE for one in among))

    async def inject_faults() -> None:
        await progress("all nodes serve", drivers + pinned)
        for _ in range(3):
            for proxy in trial.proxies:
                proxy.cut()
            await progress("all connections were reset")
        leader = await cluster.leader()
        await leader.stop(signal.SIGKILL)
        await progress("the leader was killed")
        await cluster.restart(leader, trial.cleanup)
        for kind in ("frozen", "partitioned"):
            async with cluster.fault(await cluster.leader(), kind):
                await progress(f"the leader is {kind}")
            await cluster.until_ready()
        for node in cluster.nodes:
            silent = [proxy for proxy in trial.proxies if proxy.node is node]
            for proxy in silent:
                proxy.hung = True
            await progress("one address is silent")
            for proxy in silent:
                proxy.cut()
                proxy.hung = False

    faults = asyncio.create_task(inject_faults())
    workers = [asyncio.create_task(work(driver)) for driver in drivers * WORKERS_PER_CLIENT + pinned]
    trial.cleanup.callback(lambda: [task.cancel() for task in (faults, *workers)])
    await asyncio.gather(faults, *workers)
    trial.report = f"{sum(counts.values())} holds"


SCENARIOS = [Scenario("mutual-exclusion", mutual_exclusion, MIXED)]
