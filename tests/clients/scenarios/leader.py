"""New holds start at the leader."""

from __future__ import annotations

import contextlib
from functools import partial

from harness.checks import until
from harness.trial import ALL, Scenario, Trial
from launcher.cluster import Node
from launcher.processes import CommandError

from .steps import require_held, several_addresses


async def follows_leader(trial: Trial, one_name: bool) -> None:
    cluster = await trial.cluster(size=3)
    proxies, nodes = await several_addresses(trial, cluster.nodes, one_name)
    driver = await trial.driver(nodes)

    async def uses_leader() -> bool:
        before, cycles = [proxy.traffic for proxy in proxies], 3
        for _ in range(cycles):
            await driver.cycle(trial.unique("new"))
        # Followers may still see a renewal or a probe.
        used = [index for index, proxy in enumerate(proxies) if proxy.traffic - before[index] >= cycles]
        return used == [cluster.nodes.index(await cluster.leader())]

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


SCENARIOS = [
    Scenario("leader", partial(follows_leader, one_name=False), ALL),
    Scenario("leader-of-name", partial(follows_leader, one_name=True)),
]
