"""One of three addresses fails. All three lead to the same node, so only the client's choice of address matters."""

from __future__ import annotations

from functools import partial

from harness import wire
from harness.checks import until
from harness.trial import ALL, Scenario, Trial

from .steps import require_renewed, several_addresses

ERRORS = {"502": wire.response(502, b"<html>bad gateway</html>", b"text/html"), "garbage": b"SSH-2.0-server\r\n\r\n"}


async def address_fails(trial: Trial, one_name: bool, fault: str = "hang", plain: bool = False, ttl_ms: int = 9000) -> None:
    cluster = await trial.cluster()
    proxies, nodes = await several_addresses(trial, cluster.nodes * 3, one_name)
    for proxy in proxies if plain else []:
        proxy.refuse_upgrades()
    driver = await trial.driver(nodes)
    for _ in range(3):
        await driver.cycle(trial.unique("first"))
    hold = await driver.acquire(trial.unique("kept"), ttl_ms=ttl_ms)
    failed = max(proxies, key=lambda proxy: (len(proxy.holds(hold.lock)), proxy.traffic))
    trial.step(f"{fault} at {failed.address}")
    if fault == "hang":
        failed.hung = True
    else:
        failed.error = ERRORS[fault]
        failed.cut()
    await require_renewed(trial, cluster, hold, ttl_ms)

    async def avoids_the_address() -> bool:
        locks = [trial.unique("new") for _ in range(5)]
        for lock in locks:
            await driver.cycle(lock)
        return not any(failed.holds(lock) for lock in locks)

    await until("new holds avoid the failed address", avoids_the_address)


async def hung_at_first_use(trial: Trial, one_name: bool) -> None:
    cluster = await trial.cluster()
    proxies, nodes = await several_addresses(trial, cluster.nodes * 3, one_name)
    driver = await trial.driver(nodes)
    for proxy in proxies:
        proxy.hung = True
    hold = driver.start(trial.unique("first"), ttl_ms=12_000)
    await until("the client connects", lambda: any(proxy.connections for proxy in proxies), 0.005)
    first = next(proxy for proxy in proxies if proxy.connections)
    for proxy in proxies:
        if proxy is not first:
            proxy.hung = False
            proxy.cut()
    await hold.held()


SCENARIOS = [
    Scenario("hung-address", partial(address_fails, one_name=False), ALL),
    Scenario("hung-address-of-name", partial(address_fails, one_name=True), ALL),
    Scenario("hung-address-of-name-plain", partial(address_fails, one_name=True, plain=True)),
    Scenario("502-address-of-name", partial(address_fails, one_name=True, fault="502")),
    Scenario("garbage-address-of-name", partial(address_fails, one_name=True, fault="garbage")),
    Scenario("hung-at-first-use", partial(hung_at_first_use, one_name=False), ALL),
    Scenario("hung-at-first-use-of-name", partial(hung_at_first_use, one_name=True), ALL),
    # Load alone can make a lock with this TTL expire.
    Scenario("short-ttl-hung-address", partial(address_fails, one_name=True, ttl_ms=3000), ALL, optional=True),
    Scenario("short-ttl-hung-address-plain", partial(address_fails, one_name=True, plain=True, ttl_ms=3000), optional=True),
]
