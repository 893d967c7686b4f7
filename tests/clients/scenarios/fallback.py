"""Plain requests, where a proxy does not pass the WebSocket."""

from __future__ import annotations

import asyncio

from harness import wire
from harness.checks import require, until
from harness.driver import Handle
from harness.trial import Scenario, Trial

from .steps import basic_operations, one_node, until_connected


async def upgrade_retried(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    proxy.refuse_upgrades()
    await basic_operations(trial, cluster, driver)
    proxy.upgrade = "pass"
    await until_connected(trial, driver, proxy)


async def upgrade_swallowed(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    proxy.upgrade = "swallow"
    await basic_operations(trial, cluster, driver)


async def upgrade_refused(trial: Trial) -> None:
    cluster, driver = await trial.cluster(), None
    page = b"<html>no WebSocket here</html>"
    rejections: dict[str, str | bytes] = {
        **{str(status): wire.response(status, page, b"text/html") for status in (200, 400, 401, 403, 502)},
        "426 in chunks": wire.FRAMINGS["chunked"].encode(426, page),
        "405 with a reason": wire.response(405, b'{"reason":"METHOD_NOT_ALLOWED","message":"use POST"}'),
        "closed without a response": "drop",
    }
    for name, rejection in rejections.items():
        trial.step(name)
        proxy = await trial.proxy(cluster.nodes[0])
        proxy.upgrade = rejection
        driver = await trial.new_client(driver, proxy.address)
        for _ in range(4):
            await driver.cycle(trial.unique("plain"))
        require(proxy.upgrades < 4, "the client tries to upgrade for every lock")


async def upgrade_with_wrong_accept(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    proxy.upgrade = "wrong-accept"
    driver.start(trial.unique("accept"))
    await until("the client closes the connection", lambda: any(one.is_websocket and not one.is_open for one in proxy.connections))
    require(not any(request.connection.is_websocket for request in proxy.requests), "the client ignored a wrong Sec-WebSocket-Accept")


async def response_framings(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    proxy.refuse_upgrades()
    await driver.cycle(trial.unique("first"))
    for name, framing in wire.FRAMINGS.items():
        for proxy.splits_writes in (False, True):
            trial.step(f"{name}, {'in pieces' if proxy.splits_writes else 'in one write'}")
            proxy.framing = framing
            lock, releases = trial.unique("größe"), len(proxy.releases())
            await driver.cycle(lock)
            acquires = [request for request in proxy.holds(lock) if not request.is_renewal]
            require(len(acquires) == 1 and len(proxy.releases()) == releases + 1, "the client repeated a request that was answered")


async def long_polls_bounded(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    proxy.refuse_upgrades()
    lock = trial.unique("crowded")
    blocker = await cluster.hold(lock)
    waiters = [driver.start(lock) for _ in range(130)]
    await cluster.until_queued(lock, len(waiters))
    await until("100 waiters poll", lambda: sum(request.is_open_long_poll for request in proxy.requests) >= 100)
    await driver.cycle(trial.unique("other"))
    polling = {request.body["id"] for request in proxy.holds(lock) if request.body.get("wait_ms")}
    require(len(polling) == 100, f"{len(polling)} waiters use long polls")
    await cluster.release(blocker)

    async def take_turn(waiter: Handle) -> None:
        await (await waiter.held()).release()

    await asyncio.gather(*map(take_turn, waiters))


async def many_renewals(trial: Trial) -> None:
    """Locks beyond the limit on long polls are still renewed."""
    _, proxy, driver = await one_node(trial)
    proxy.refuse_upgrades()
    holds = await asyncio.gather(*(driver.acquire(trial.unique("kept"), ttl_ms=30_000) for _ in range(105)))
    await until("every lock is renewed", lambda: len({one.body["id"] for one in proxy.requests if one.is_renewal}) == len(holds))
    require(sum(request.is_open_long_poll for request in proxy.requests) <= 100, "more than 100 long polls are open")


async def oversized_request(trial: Trial) -> None:
    """A request that would make the node close the WebSocket is sent on its own."""
    _, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    lock = trial.unique("large")
    await driver.start(lock, metadata="x" * 70_000).expect("rejected", "error")
    require(not any(request.connection.is_websocket for request in proxy.holds(lock)), "the request used the WebSocket")


SCENARIOS = [
    Scenario("long-polls-bounded", long_polls_bounded),
    Scenario("renewals-beyond-long-polls", many_renewals),
    Scenario("oversized-request", oversized_request),
    Scenario("upgrade-retried", upgrade_retried),
    Scenario("upgrade-swallowed", upgrade_swallowed),
    Scenario("upgrade-refused", upgrade_refused),
    Scenario("upgrade-with-wrong-accept", upgrade_with_wrong_accept),
    Scenario("response-framings", response_framings),
]
