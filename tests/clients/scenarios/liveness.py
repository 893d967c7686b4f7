"""The liveness check of a connection. Wherever only pings fail, no timeout of a request can explain why the client moves."""

from __future__ import annotations

import asyncio
from functools import partial

from harness.checks import require, until
from harness.cluster import Cluster
from harness.driver import Driver
from harness.proxy import Proxy, node_error
from harness.trial import ALL, MIXED, Scenario, Trial

from .steps import busiest_proxy, one_node, open_loss_poll, require_held, require_renewed, three_addresses, until_connected
from .watches import polled_proxy, require_events


async def pinged_proxy(proxies: list[Proxy]) -> Proxy:
    await until("the client pings", lambda: any(proxy.pings() for proxy in proxies))
    return next(proxy for proxy in proxies if proxy.pings())


def long_poll_count(proxy: Proxy, lock: str) -> int:
    return sum(bool(request.body.get("wait_ms")) for request in proxy.holds(lock))


async def require_stays(proxy: Proxy) -> None:
    """Checks that the connection outlasts three more pings."""
    (connection,) = proxy.websockets()
    pings = connection.pings
    await until("the client pings again", lambda: connection.pings >= pings + 3 or not connection.is_open)
    require(connection.is_open, "the client left a healthy node")


def fail_pings(proxy: Proxy, is_silent: bool) -> None:
    proxy.drops = lambda request: is_silent and request.call == "ping"
    proxy.intercept = lambda request: node_error(503, "NOT_READY") if request.call == "ping" else None


async def start_waiter(trial: Trial, cluster: Cluster, driver: Driver) -> None:
    """The first waiter of a lock pings for as long as it waits."""
    lock = trial.unique("queued")
    await cluster.hold(lock)
    driver.start(lock)
    await cluster.until_queued(lock, 1)


async def ping_fails(trial: Trial, activity: str, is_silent: bool) -> None:
    cluster, proxies, driver = await three_addresses(trial)
    lock = trial.unique(activity)
    blocker = await cluster.hold(lock) if activity == "waiter" else ""
    handle = await driver.watch(lock) if activity == "watch" else driver.start(lock)
    failed = await pinged_proxy(proxies)
    fail_pings(failed, is_silent)
    others = [proxy for proxy in proxies if proxy is not failed]
    if activity == "watch":
        await polled_proxy(others)
        await require_events(cluster, handle)
        return
    await until("the hold has moved", lambda: any(proxy.holds(lock) for proxy in others))
    await cluster.release(blocker)
    await require_held(cluster, await handle.held())


async def ping_fails_during_renewal(trial: Trial, is_silent: bool) -> None:
    """No renewal is answered. After a mere timeout, the client would keep the connection for a late response, until its fifth renewal."""
    cluster, proxies, driver = await three_addresses(trial)
    await until_connected(trial, driver, *proxies)
    hold = await driver.acquire(trial.unique("kept"))
    poll = await open_loss_poll(proxies, hold)
    for proxy in proxies:
        fail_pings(proxy, is_silent)
        proxy.drops = lambda request: request.is_renewal or is_silent and request.call == "ping"
    await until("the client closes the connection", lambda: not poll.connection.is_open)
    renewals = [renewal for proxy in proxies for renewal in proxy.renewals(hold.lock)]
    require(poll.connection.pings and 0 < len(renewals) < 4, f"closed after {poll.connection.pings} pings and {len(renewals)} renewals")
    await until("the hold has moved", lambda: sum(bool(proxy.renewals(hold.lock)) for proxy in proxies) > 1)
    await require_held(cluster, hold)


async def next_waiter_leaves(trial: Trial) -> None:
    """The second waiter still checks its node after a whole long poll. No timeout of a request can make it leave instead."""
    cluster, proxies, driver = await three_addresses(trial)
    lock = trial.unique("queued")
    blockers = [await cluster.hold(lock) for _ in range(2)]
    waiter = driver.start(lock)
    await cluster.until_queued(lock, 2)
    if trial.uses_http:
        await until("the second long poll is sent", lambda: any(long_poll_count(proxy, lock) > 1 for proxy in proxies))
        frozen = max(proxies, key=partial(long_poll_count, lock=lock))
        fail_pings(frozen, is_silent=True)
        others = [proxy for proxy in proxies if proxy is not frozen]
        await until("the waiter has moved", lambda: any(request.is_open_long_poll for proxy in others for request in proxy.holds(lock)))
    else:
        (await busiest_proxy(trial, proxies, driver)).hung = True
    for blocker in blockers:
        await cluster.release(blocker)
    await require_held(cluster, await waiter.held())


async def distant_waiter_is_quiet(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    lock = trial.unique("queued")
    blockers = [await cluster.hold(lock) for _ in range(3)]
    waiter = driver.start(lock, ttl_ms=30_000)
    await until("the second long poll is sent", lambda: long_poll_count(proxy, lock) > 1)
    pings = proxy.pings()
    await until("the third long poll is sent", lambda: long_poll_count(proxy, lock) > 2)
    require(proxy.pings() == pings, "a waiter with two others ahead of it pings")
    for blocker in blockers:
        await cluster.release(blocker)
    await waiter.held()


async def distant_node(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    proxy.delay_s = 0.3
    await until_connected(trial, driver, proxy)
    await start_waiter(trial, cluster, driver)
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
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    await start_waiter(trial, cluster, driver)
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
        for activity in ("waiter", "watch")
    ),
    *(Scenario(f"ping-{name}-holder", partial(ping_fails_during_renewal, is_silent=name == "lost")) for name in ("lost", "fails")),
    Scenario("next-waiter-leaves", next_waiter_leaves, ALL),
    Scenario("distant-waiter-is-quiet", distant_waiter_is_quiet),
    Scenario("ping-distant-node", distant_node),
    Scenario("ping-distant-node", distant_grpc_node, ("rust",)),
    Scenario("ping-paused-client", paused_client),
]
