"""The request that reports a loss between two renewals."""

from __future__ import annotations

from functools import partial

from harness.checks import require, require_equal, until
from harness.cluster import Cluster
from harness.driver import Driver, Handle
from harness.proxy import Proxy, Reply, node_error
from harness.trial import HTTP, Scenario, Trial

from .steps import one_node, open_loss_poll, three_addresses, until_connected, until_held_for

TTL_MS = 30_000


async def addresses(trial: Trial, plain: bool) -> tuple[Cluster, list[Proxy], Driver]:
    cluster, proxies, driver = await three_addresses(trial)
    for proxy in proxies if plain else []:
        proxy.refuse_upgrades()
    return cluster, proxies, driver


async def require_pushed_loss(cluster: Cluster, proxies: list[Proxy], hold: Handle) -> None:
    """The proxies confirm every renewal themselves, so only the loss poll can report the force-release."""
    held = {"state": "held", "ttl_ms": TTL_MS, "locks": [{"name": hold.lock, "mode": "exclusive", "token": str(hold.token)}]}
    for proxy in proxies:
        proxy.intercept = lambda request: Reply(200, held) if request.is_renewal else None
    await cluster.force_release(hold.lock, hold.token)
    await hold.expect("lost", containing="stuck job")
    await hold.check("invalid")


async def pushed_loss(trial: Trial, plain: bool) -> None:
    cluster, proxy, driver = await one_node(trial)
    if plain:
        proxy.refuse_upgrades()
    else:
        await until_connected(trial, driver, proxy)
    hold = await driver.acquire(trial.unique("forced"), ttl_ms=TTL_MS)
    await open_loss_poll([proxy], hold)
    require(not proxy.renewals(hold.lock), "the loss poll was opened only after a renewal")
    await require_pushed_loss(cluster, [proxy], hold)


async def pushed_grpc_loss(trial: Trial) -> None:
    """The watch of the default session replaces the loss poll. No renewal reaches the node after the force-release."""
    cluster, proxy, driver = await one_node(trial)
    hold = await driver.acquire(trial.unique("forced"), ttl_ms=0)
    # The proxy cannot see when the watch has started. The first renewal has passed by then.
    await until_held_for(cluster, hold, TTL_MS // 3)
    proxy.drops_bytes = True
    await cluster.force_release(hold.lock, hold.token)
    await hold.expect("lost", containing="stuck job")
    await hold.check("invalid")


async def follows_failover(trial: Trial, plain: bool) -> None:
    cluster, proxies, driver = await addresses(trial, plain)
    hold = await driver.acquire(trial.unique("forced"), ttl_ms=TTL_MS)
    poll = await open_loss_poll(proxies, hold)
    frozen, *others = sorted(proxies, key=lambda proxy: poll not in proxy.requests)
    frozen.hung = True
    await until("the client closes the connection of the old poll", lambda: not poll.connection.is_open)
    await open_loss_poll(others, hold)
    await require_pushed_loss(cluster, others, hold)


async def rejected(trial: Trial, plain: bool) -> None:
    """A node of version 0.7.0 does not have the call. The client stays there, and learns of the loss from a renewal."""
    cluster, proxies, driver = await addresses(trial, plain)
    for proxy in proxies:
        proxy.intercept = lambda request: node_error(404, "UNKNOWN_CALL") if request.is_loss_poll else None
    hold = await driver.acquire(trial.unique("forced"), ttl_ms=TTL_MS)
    await until("a second poll is sent", lambda: sum(len(proxy.loss_polls(hold.token)) for proxy in proxies) > 1)
    used = [proxy for proxy in proxies if proxy.loss_polls(hold.token) or proxy.renewals(hold.lock)]
    require(len(used) == 1, "the client left the node")
    require(len(used[0].loss_polls(hold.token)) <= len(used[0].renewals(hold.lock)) + 1, "the client repeats the poll without a renewal")
    await cluster.force_release(hold.lock, hold.token)
    await hold.expect("lost", containing="stuck job")


async def dropped_by_proxy(trial: Trial) -> None:
    """A gateway ends a plain request that has been open for too long. The client stays, and polls again after its next renewal."""
    _, proxies, driver = await addresses(trial, plain=True)
    hold = await driver.acquire(trial.unique("kept"), ttl_ms=TTL_MS)
    poll = await open_loss_poll(proxies, hold)
    (proxy,) = [proxy for proxy in proxies if poll in proxy.requests]
    # An HTTP library repeats a request that has no response yet, so this one breaks off.
    poll.connection.writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{")
    poll.connection.writer.close()
    await until("the lock is renewed", lambda: any(one.renewals(hold.lock) for one in proxies))
    await open_loss_poll(proxies, hold)
    require_equal([one.address for one in proxies if one.renewals(hold.lock) or one.loss_polls(hold.token)], [proxy.address])


async def aborted_by_release(trial: Trial) -> None:
    """The node never receives the poll, so only the client can free its connection."""
    _, proxy, driver = await one_node(trial)
    proxy.refuse_upgrades()
    proxy.drops = lambda request: request.is_loss_poll
    hold = await driver.acquire(trial.unique("released"))
    poll = await open_loss_poll([proxy], hold)
    await hold.release("ok")
    await until("the client closes the connection of the poll", lambda: not poll.connection.is_open)


SCENARIOS = [
    Scenario("pushed-loss", partial(pushed_loss, plain=False), (*HTTP, "asyncio")),
    Scenario("pushed-loss", pushed_grpc_loss, ("rust",)),
    Scenario("pushed-loss-plain", partial(pushed_loss, plain=True)),
    *(
        Scenario(f"loss-poll-{name}{'-plain' if plain else ''}", partial(run, plain=plain))
        for name, run in (("follows-failover", follows_failover), ("rejected", rejected))
        for plain in (False, True)
    ),
    Scenario("loss-poll-dropped", dropped_by_proxy),
    Scenario("loss-poll-aborted", aborted_by_release),
]
