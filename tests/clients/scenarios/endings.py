"""The part of the contract in contract.py that needs a fault, and therefore a real node."""

from __future__ import annotations

from functools import partial

from harness.checks import require, require_equal, until
from harness.proxy import node_error
from harness.trial import ALL, ALL_APIS, HTTP, Scenario, Trial

from . import differences
from .differences import without
from .steps import one_node, until_connected, until_free


async def gives_up(trial: Trial, step: str, how: str) -> None:
    """An acquire is cancelled or times out while its outcome is unknown. The client releases the lock once it reaches the node again."""
    cluster, proxy, driver = await one_node(trial)
    lock = trial.unique("abandoned")
    if step != "connecting":
        await until_connected(trial, driver, proxy)
    proxy.hung, proxy.drops_responses = step != "granted", True
    hold = driver.start(lock, wait="forever" if how == "cancel" else 100)
    await until("the request is under way", partial(cluster.tokens, lock) if step == "granted" else lambda: proxy.connections)
    await (hold.send("cancel").expect("cancelled") if how == "cancel" else hold.expect("unavailable"))
    proxy.cut()
    proxy.hung = proxy.drops_responses = False
    await until_free(cluster, lock)
    await driver.cycle(lock)


async def unconfirmed_release(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    hold, background = [await driver.acquire(trial.unique("kept")) for _ in range(2)]
    proxy.hung = True
    await background.release_in_background()
    blocked = driver.start(background.lock, wait=0)
    await hold.release("ok" if trial.language in differences.HIDE_UNCONFIRMED_RELEASE else "unconfirmed")
    await hold.check("invalid")
    await blocked.expect("unavailable")
    proxy.cut()
    proxy.hung = False
    for lock in (hold.lock, background.lock):
        await until_free(cluster, lock)


async def loss_found_by_release(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    proxy.intercept = lambda request: node_error(503, "NO_LEADER") if "token" in request.body else None
    hold = await driver.acquire(trial.unique("forced"))
    await cluster.force_release(hold.lock, hold.token)
    if trial.language in differences.NOTIFY_LOSS_FOUND_BY_RELEASE:
        hold.send("release")
        require_equal(dict([await hold.expect("lost", "released") for _ in range(2)]).get("released"), "lost")
    else:
        await hold.release("lost")


async def outage(trial: Trial) -> None:
    """The holder learns of the loss from its own clock, no later than the next holder gets the lock, and does not renew afterwards."""
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    hold = await driver.acquire(trial.unique("expiring"), ttl_ms=4000)
    proxy.hung = True
    await until_free(cluster, hold.lock)
    _, first = await hold.send("check").expect("lost", "invalid")
    _, second = await hold.expect("lost", "invalid")
    require("paused" not in first + second, "the loss blames a pause")
    proxy.cut()
    proxy.hung = False
    await hold.release("lost")


async def paused_process(trial: Trial) -> None:
    """After a pause beyond the TTL, a holder has lost its lock at once, and a waiter queues again."""
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("queued")
    blocker = await cluster.hold(lock)
    hold, waiter = await driver.acquire(trial.unique("expiring"), ttl_ms=4000), driver.start(lock, ttl_ms=4000)
    await cluster.until_queued(lock, 1)
    async with driver.paused():
        await until_free(cluster, hold.lock)
        if trial.uses_http:
            await cluster.until_queued(lock, 0)
        hold.send("check")
    require_equal({(await hold.expect("lost", "invalid"))[0] for _ in range(2)}, {"lost", "invalid"})
    await cluster.release(blocker)
    await (await waiter.held()).release("ok")


SCENARIOS = [
    *(
        Scenario(f"{how}-while-{step}", partial(gives_up, step=step, how=how), languages)
        for how, languages in (("timeout", ALL_APIS), ("cancel", without(differences.NO_CANCELLATION)))
        for step in ("connecting", "sent", "granted")
    ),
    Scenario("unconfirmed-release", unconfirmed_release, ALL_APIS),
    Scenario("loss-found-by-release", loss_found_by_release, (*HTTP, "asyncio")),
    Scenario("loss-in-outage", outage, ALL),
    Scenario("loss-in-pause", paused_process, ALL_APIS),
]
