"""A client that only holds a lock sends little, and still keeps the lock through faults."""

from __future__ import annotations

import asyncio
import time
from functools import partial

from harness.addresses import private_ips
from harness.checks import require, require_equal
from harness.proxy import node_error
from harness.trial import ALL, MIXED, Scenario, Trial

from .steps import held_ms, one_node, require_renewed, until_connected, until_held_for

TTL_MS = 30_000
# A quarter of the lease, which a node reports as slightly less than the TTL.
RENEWAL_INTERVAL_S = 7.4


async def idle_holder(trial: Trial) -> None:
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    start = time.monotonic()
    hold = await driver.acquire(trial.unique("idle"), ttl_ms=TTL_MS)
    requests, pings, connections = len(proxy.requests), proxy.pings(), len(proxy.connections)
    await until_held_for(cluster, hold, TTL_MS * 2 // 3)
    renewals = proxy.renewals(hold.lock)
    require_equal([request.call for request in proxy.requests[requests:] if request not in renewals], ["await-loss"])
    require(0 < len(renewals) <= (time.monotonic() - start) / RENEWAL_INTERVAL_S, f"the client sent {len(renewals)} renewals")
    require(not any("wait_ms" in renewal.body for renewal in renewals), "a renewal is a long poll")
    # On a busy machine, one renewal may be slow enough for a ping.
    require(proxy.pings() - pings <= 1, f"the client sent {proxy.pings() - pings} pings")
    require_equal(len(proxy.connections), connections)


async def idle_grpc_holder(trial: Trial) -> None:
    """The default session also has a watch. The proxy counts reads, and a renewal may take a second one for HTTP/2's own frames."""
    cluster, proxy, driver = await one_node(trial)
    hold = await driver.acquire(trial.unique("idle"), ttl_ms=0)
    await until_held_for(cluster, hold, 3000)
    start, traffic = time.monotonic(), proxy.traffic
    await until_held_for(cluster, hold, await held_ms(cluster, hold) + TTL_MS * 2 // 3)
    reads, renewals_max = proxy.traffic - traffic, (time.monotonic() - start) // RENEWAL_INTERVAL_S + 1
    require(0 < reads <= 2 * renewals_max, f"the client sent {reads} messages")
    require_equal(len(proxy.connections), 1)


async def outage_of_half_the_ttl(trial: Trial, fault: str) -> None:
    """The outage begins just before the first renewal, when the lease has the least time left."""
    cluster = await trial.cluster()
    # No other connection can take the port of this address while the proxy is closed.
    proxy = await trial.proxy(cluster.nodes[0], private_ips(1)[0])
    driver = await trial.driver(proxy.address)
    await until_connected(trial, driver, proxy)
    begins_at = time.monotonic() + RENEWAL_INTERVAL_S
    hold = await driver.acquire(trial.unique("kept"), ttl_ms=TTL_MS)
    await asyncio.sleep(begins_at - time.monotonic())
    trial.step("the outage begins")
    if fault == "down":
        await proxy.close()
    elif fault == "frozen":
        proxy.responses_allowed.clear()
    else:
        proxy.intercept = lambda request: node_error(503, "NO_LEADER")
    await asyncio.sleep(begins_at + TTL_MS / 2000 - time.monotonic())
    if fault == "down":
        await proxy.listen(proxy.ip, proxy.port)
    proxy.responses_allowed.set()
    proxy.intercept = lambda request: None
    trial.step("the outage has ended")
    await until_held_for(cluster, hold, TTL_MS)


async def frozen_nodes(trial: Trial) -> None:
    """Each node in turn is frozen for longer than the TTL, so every holder's node is, and so is a leader."""
    cluster, ttl_ms = await trial.own_cluster(), 5000
    drivers = [await one.driver(",".join(map(one.address, cluster.nodes))) for one in trial.each_language()]
    holds = [await driver.acquire(trial.unique("kept"), ttl_ms=ttl_ms) for driver in drivers]
    for node in cluster.nodes:
        trial.step(f"node {node.number} is frozen")
        async with cluster.fault(node, "frozen"):
            await asyncio.gather(*(require_renewed(cluster, hold, ttl_ms) for hold in holds))
        await cluster.until_ready()


SCENARIOS = [
    *(Scenario(f"half-ttl-outage-{fault}", partial(outage_of_half_the_ttl, fault=fault), ALL) for fault in ("down", "frozen")),
    Scenario("half-ttl-outage-no-leader", partial(outage_of_half_the_ttl, fault="no-leader")),
    Scenario("idle-holder", idle_holder),
    Scenario("idle-holder", idle_grpc_holder, ("rust",)),
    Scenario("holder-at-frozen-node", frozen_nodes, MIXED),
]
