"""A client that acquires and releases locks moves to the leader. One that only holds them stays where it is."""

from __future__ import annotations

import contextlib
from functools import partial

from harness.checks import require, until
from harness.driver import Driver
from harness.proxy import Proxy
from harness.trial import ALL, Scenario, Trial
from launcher.cluster import Node
from launcher.processes import CommandError

from .steps import busiest_proxy, held_ms, require_held, several_addresses, until_held_for


async def cycles_at(trial: Trial, driver: Driver, proxies: list[Proxy]) -> list[Proxy]:
    """Returns the proxies that carry the client's next cycles. Others may still see a renewal or a probe."""
    before, cycles = {proxy: proxy.traffic for proxy in proxies}, 3
    for _ in range(cycles):
        await driver.cycle(trial.unique("new"))
    return [proxy for proxy in proxies if proxy.traffic - before[proxy] >= cycles]


async def follows_leader(trial: Trial, one_name: bool) -> None:
    cluster = await trial.cluster(size=3)
    proxies, nodes = await several_addresses(trial, cluster.nodes, one_name)
    driver = await trial.driver(nodes)

    async def uses_leader() -> bool:
        return [proxy.node for proxy in await cycles_at(trial, driver, proxies)] == [await cluster.leader()]

    async def has_moved(old: Node) -> bool:
        # A transfer can time out under load.
        with contextlib.suppress(CommandError):
            await cluster.cli("cluster", "transfer-leader", str(old.number % 3 + 1))
        return await cluster.leader() != old

    await until("the client finds the leader", uses_leader, 0.2)
    hold = await driver.acquire(trial.unique("kept"))
    async with cluster.leadership:
        await until("the client uses the leader", uses_leader, 0.2)
        await until("the leadership has moved", partial(has_moved, await cluster.leader()))
        trial.step("the leadership has moved")
        await until("the client follows the leader", uses_leader, 0.2)
    await require_held(cluster, hold)
    await hold.release()

    async def has_one_websocket() -> bool:
        await driver.cycle(trial.unique("busy"))
        return sum(len(proxy.websockets()) for proxy in proxies) <= 1

    await until("the connections to followers are closed", has_one_websocket, 0.5)


async def holder_stays_at_follower(trial: Trial) -> None:
    """A client starts at a random address, so both lead to a follower until the client has chosen one."""
    cluster = await trial.cluster(size=3)
    async with cluster.leadership:
        leader = await cluster.leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        proxies, nodes = await several_addresses(trial, [follower] * 2, one_name=False)
        driver = await trial.driver(nodes)
        hold = await driver.acquire(trial.unique("kept"), ttl_ms=30_000)
        chosen = await busiest_proxy(trial, proxies, driver)
        (other,) = [proxy for proxy in proxies if proxy is not chosen]
        other.node = leader
        other.cut()
        # The Rust client keeps a stream to every address, so the leader reports its role.
        await until("the client has reconnected", lambda: trial.uses_http or any(one.is_open for one in other.connections))
        await until_held_for(cluster, hold, await held_ms(cluster, hold) + 8000)
        require(await busiest_proxy(trial, proxies, driver) is chosen, "a client that has released no lock has left the follower")
        require(not trial.uses_http or not other.connections, "a client that only holds locks has searched for the leader")

        async def uses_leader() -> bool:
            return await cycles_at(trial, driver, proxies) == [other]

        await until("the client moves to the leader once it releases locks", uses_leader, 0.2)


SCENARIOS = [
    Scenario("holder-stays-at-follower", holder_stays_at_follower, ALL),
    Scenario("leader", partial(follows_leader, one_name=False), ALL),
    Scenario("leader-of-name", partial(follows_leader, one_name=True)),
]
