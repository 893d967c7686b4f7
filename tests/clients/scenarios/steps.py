"""Steps that several scenarios share."""

from __future__ import annotations

import os
from pathlib import Path

from harness.addresses import private_ips
from harness.checks import require, until
from harness.cluster import LONG_TTL_MS, Cluster
from harness.driver import Driver, Handle
from harness.proxy import Proxy, Request
from harness.trial import Trial
from launcher.cluster import Node


def node_cpu_s(node: Node) -> float:
    fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def one_node(trial: Trial) -> tuple[Cluster, Proxy, Driver]:
    cluster = await trial.cluster()
    proxy = await trial.proxy(cluster.nodes[0])
    return cluster, proxy, await trial.driver(proxy.address)


async def several_addresses(trial: Trial, nodes: list[Node], one_name: bool) -> tuple[list[Proxy], str]:
    """Returns a proxy for each node, and the client's setting for them: a list of addresses, or one host name."""
    if not one_name:
        proxies = [await trial.proxy(node) for node in nodes]
        return proxies, ",".join(proxy.address for proxy in proxies)
    ips = private_ips(len(nodes))
    await trial.set_host_names({"locks.example.test": ips})
    first = await trial.proxy(nodes[0], ips[0])
    others = [await trial.proxy(node, ip, first.port) for node, ip in zip(nodes[1:], ips[1:])]
    return [first, *others], f"locks.example.test:{first.port}"


async def three_addresses(trial: Trial) -> tuple[Cluster, list[Proxy], Driver]:
    """All three lead to the same node, so only the client's choice of address matters."""
    cluster = await trial.cluster()
    proxies, nodes = await several_addresses(trial, cluster.nodes * 3, one_name=False)
    return cluster, proxies, await trial.driver(nodes)


async def until_connected(trial: Trial, driver: Driver, *proxies: Proxy) -> None:
    """Acquires and releases locks until the client uses a WebSocket, or once for gRPC."""

    async def is_connected() -> bool:
        lock = trial.unique("connect")
        await driver.cycle(lock)
        return not trial.uses_http or all(request.connection.is_websocket for proxy in proxies for request in proxy.holds(lock))

    await until("the client uses a WebSocket", is_connected, 0.5)


async def until_long_poll(proxy: Proxy, lock: str) -> None:
    await until(f"a long poll for {lock} is open", lambda: any(request.is_open_long_poll for request in proxy.holds(lock)))


async def open_loss_poll(proxies: list[Proxy], hold: Handle) -> Request:
    def open_polls() -> list[Request]:
        return [poll for proxy in proxies for poll in proxy.loss_polls(hold.token) if poll.is_open_long_poll]

    await until(f"a loss poll for {hold.lock} is open", open_polls)
    return open_polls()[-1]


async def busiest_proxy(trial: Trial, proxies: list[Proxy], driver: Driver) -> Proxy:
    """Returns the proxy through which the client acquires a few more locks. It also works for gRPC, whose requests are not parsed."""
    before = {proxy: proxy.traffic for proxy in proxies}
    for _ in range(5):
        await driver.acquire(trial.unique("probe"))
    return max(proxies, key=lambda proxy: proxy.traffic - before[proxy])


async def require_held(cluster: Cluster, hold: Handle) -> None:
    await hold.check()
    require(await cluster.tokens(hold.lock) == [hold.token], f"the cluster no longer has the grant of {hold.handle}")


async def held_ms(cluster: Cluster, hold: Handle) -> int:
    await require_held(cluster, hold)
    return int((await cluster.call("lock", name=hold.lock))["holders"][0]["held_ms"])


async def until_held_for(cluster: Cluster, hold: Handle, duration_ms: int) -> None:
    """Checks that the lock is held until that long after its grant."""

    async def has_lasted() -> bool:
        return await held_ms(cluster, hold) > duration_ms

    await until(f"{hold.lock} has been held for {duration_ms} ms", has_lasted, 0.5)


async def require_renewed(cluster: Cluster, hold: Handle, ttl_ms: int) -> None:
    """Checks that the lock outlives its TTL."""
    await until_held_for(cluster, hold, await held_ms(cluster, hold) + ttl_ms)


async def until_free(cluster: Cluster, lock: str) -> None:
    async def is_free() -> bool:
        return not await cluster.tokens(lock)

    await until(f"{lock} is free", is_free)


async def basic_operations(trial: Trial, cluster: Cluster, driver: Driver) -> None:
    """A grant, a denied try-lock, a handover, a loss and a release."""
    lock = trial.unique("basic")
    first = await driver.acquire(lock)
    await driver.start(lock, wait=0).expect("busy")
    # The Rust client learns of the loss at its next renewal.
    second = driver.start(lock, ttl_ms=LONG_TTL_MS if trial.uses_http else 9000)
    await cluster.until_queued(lock, 1)
    await first.release()
    await second.held()
    require(second.token > first.token, "the fencing token did not increase")
    await cluster.force_release(lock, second.token)
    await second.expect("lost")
    await driver.cycle(lock)
    await until_free(cluster, lock)
