"""The part of the contract for a process that is paused while its node is healthy: the pause is never reported as an outage."""

from __future__ import annotations

import asyncio
from functools import partial

from harness.checks import require_equal, until
from harness.driver import Driver, Handle
from harness.trial import ALL_APIS, Scenario, Trial

from .steps import require_held, until_connected

# Longer than every timeout of a client, and shorter than the TTL of Rust's session.
PAUSE_S = 11
TTL_MS, WAIT_MS, HOUR_MS = 60_000, 6_000, 3_600_000
STEPS = ("connecting", "try-lock", "first-request", "queued", "granted", "held", "release", "background-release", "read")


async def paused_at(trial: Trial, step: str) -> None:
    """The proxy withholds the node's responses until the process is paused."""
    cluster = await trial.cluster()
    proxy = await trial.proxy(cluster.nodes[0])
    driver, lock = await trial.driver(proxy.address), trial.unique(step)
    start = partial(driver.start, lock, ttl_ms=TTL_MS, min_hold=0 if "release" in step else HOUR_MS)
    if step != "connecting":
        await until_connected(trial, driver, proxy)
    blocker = await cluster.hold(lock) if step in ("queued", "granted") else ""
    hold: Handle
    if blocker:
        hold = start(WAIT_MS)
        await cluster.until_queued(lock, 1)
    elif step == "held":
        hold = await start(0).held()
    else:
        previous = await start(0).held() if "release" in step else None
        proxy.responses_allowed.clear()
        traffic = len(proxy.connections) + proxy.traffic
        if previous and step == "release":
            hold = previous.send("release")
        else:
            if previous:
                await previous.release_in_background()
            hold = driver.command("get", lock) if step == "read" else start(100 if step == "first-request" else 0)
        await until("the request is under way", lambda: len(proxy.connections) + proxy.traffic > traffic, 0.005)
    async with driver.paused():
        proxy.responses_allowed.set()
        if step == "granted":
            await cluster.release(blocker)
        await asyncio.sleep(PAUSE_S)
    await expect_result(trial, driver, hold, step)


async def expect_result(trial: Trial, driver: Driver, hold: Handle, step: str) -> None:
    if step in ("queued", "read"):
        await hold.expect("busy" if step == "queued" else "result")
    elif step == "release":
        await hold.expect("released", containing="ok")
        require_equal(await (await trial.cluster()).tokens(hold.lock), [])
    else:
        await require_held(await trial.cluster(), hold if step == "held" else await hold.held())
    await driver.cycle(trial.unique("afterward"))


async def paused_at_each_step(trial: Trial) -> None:
    """Each step has its own process, so that their pauses overlap."""
    await asyncio.gather(*(paused_at(trial, step) for step in STEPS))
    require_equal([line for line in trial.transcript.lines if " ! " in line and "confirmed" in line], [])


SCENARIOS = [Scenario("pause-at-each-step", paused_at_each_step, ALL_APIS)]
