"""The liveness check of a connection. Wherever only pings fail, no timeout of a request can explain why the client moves."""

from __future__ import annotations

import asyncio
from functools import partial

from harness.checks import require, until
from harness.proxy import Proxy, node_error
from harness.trial import ALL, MIXED, Scenario, Trial

from .steps import one_node, require_held, require_renewed, three_addresses, until_connected
from .watches import polled_proxy, require_events


async def pinged_proxy(proxies: list[Proxy]) -> Proxy:
    await until("the client pings", lambda: any(proxy.pings() for proxy in proxies))
    return next(proxy for proxy in proxies if proxy.pings())


async def require_stays(proxy: Proxy) -> None:
    """Checks that the connection outlasts three more pings."""
    (connection,) = proxy.websockets()
    pings = connection.pings
    await until("the client pings again", lambda: connection.pings >= pings + 3 or not connection.is_open)
    require(connection.is_open, "the client left a healthy node")


async def ping_fails(trial: Trial, activity: str, is_silent: bool) -> None:
    cluster, proxies, driver = await three_addresses(trial)
    lock = trial.unique(activity)
    blocker = await cluster.hold(lock) if activity == "waiter" else ""
    handle = await driver.watch(lock) if activity == "watch" else driver.start(lock)
    failed = await pinged_proxy(proxies)
    failed.drops_pings = is_silent
    failed.intercept = lambda request: node_error(503, "NOT_READY") if request.call == "ping" else None
    others = [proxy for proxy in proxies if proxy is not failed]
    if activity == "watch":
        await polled_proxy(others)
        await require_events(cluster, handle)
        return
    await until("the hold has moved", lambda: any(proxy.holds(lock) for proxy in others))
    if blocker:
        await cluster.release(blocker)
    await require_held(cluster, await handle.held())


async def distant_node(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    proxy.delay_s = 0.3
    await until_connected(trial, driver, proxy)
    await driver.acquire(trial.unique("held"))
    await require_stays(proxy)


async def distant_grpc_node(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    proxy.delay_s = 0.3
    await driver.acquire(trial.unique("held"), ttl_ms=0)
    await driver.watch(trial.unique("idle"))
    traffic = proxy.traffic
    await until("the client has pinged several times", lambda: proxy.traffic > traffic + 5)
    require(len(proxy.connections) == 1, "the client left a healthy node")


async def paused_client(trial: Trial) -> None:
    """The response to a ping arrives during a pause that is longer than the whole check."""
    _, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    await driver.acquire(trial.unique("held"))
    proxy.delay_s = 0.1
    await until("the client pings", proxy.pings, 0.005)
    (connection,) = proxy.websockets()
    async with driver.paused():
        await asyncio.sleep(2)
    await require_stays(proxy)
    require(connection.is_open, "the client took its own pause for a failure")


async def backend_hangs(trial: Trial) -> None:
    """Behind a load balancer, the open connections hang, but new ones work."""
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    hold = await driver.acquire(trial.unique("kept"), ttl_ms=9000)
    for connection in proxy.connections:
        connection.is_hung = True
    await require_renewed(cluster, hold, 9000)


async def backend_partitioned(trial: Trial) -> None:
    """Behind a load balancer, the open connections lead to a node without a leader, and new ones to a healthy node."""
    cluster, holds = await trial.own_cluster(), []
    for one in trial.each_language():
        proxy = await one.proxy(cluster.nodes[2])
        holds.append(await (await one.driver(proxy.address)).acquire(one.unique("kept"), ttl_ms=9000))
        proxy.node = cluster.nodes[0]
    async with cluster.fault(cluster.nodes[2], "partitioned"):
        await asyncio.gather(*(require_renewed(cluster, hold, 9000) for hold in holds))


SCENARIOS = [
    Scenario("balancer-backend-hangs", backend_hangs, ALL),
    Scenario("balancer-backend-partitioned", backend_partitioned, MIXED),
    *(
        Scenario(f"ping-{name}-{activity}", partial(ping_fails, activity=activity, is_silent=name == "lost"))
        for name in ("lost", "fails")
        for activity in ("holder", "waiter", "watch")
    ),
    Scenario("ping-distant-node", distant_node),
    Scenario("ping-distant-node", distant_grpc_node, ("rust",)),
    Scenario("ping-paused-client", paused_client),
]
