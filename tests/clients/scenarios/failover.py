"""One of three addresses fails. All three lead to the same node, so only the client's choice of address matters."""

from __future__ import annotations

from functools import partial

from harness import wire
from harness.checks import until
from harness.trial import ALL, Scenario, Trial

from .steps import require_renewed, several_addresses

ERRORS = {
    "502": wire.response(502, b"<html>bad gateway</html>", b"text/html"),
    "garbage": b"SSH-2.0-server\r\n\r\n",
    "login-page": wire.response(200, b"<html>Please log in</html>", b"text/html"),
    "other-server": wire.response(200, b'{"state":"ok"}'),
    "no-leader": wire.response(503, b'{"reason":"NO_LEADER","message":"no quorum"}'),
    # A lagging node may not know a new access token.
    "token-unknown": wire.response(401, b'{"reason":"TOKEN_UNKNOWN","message":"unknown token"}'),
}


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
    elif fault == "crash-without-dns":
        trial.hang_lookups()
        await failed.close()
    else:
        failed.error = ERRORS[fault]
        failed.cut()
    await require_renewed(cluster, hold, ttl_ms)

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


async def address_changes(trial: Trial) -> None:
    cluster = await trial.cluster()
    (old, new), nodes = await several_addresses(trial, cluster.nodes * 2, one_name=True)
    trial.change_host_names({"locks.example.test": [old.ip]})
    hold = await (await trial.driver(nodes)).acquire(trial.unique("kept"), ttl_ms=60_000)
    trial.change_host_names({"locks.example.test": [new.ip]})
    await old.close()
    await until("the client uses the new address", lambda: new.traffic)
    await hold.release("ok")


SCENARIOS = [
    Scenario("hung-address", partial(address_fails, one_name=False), ALL),
    Scenario("hung-address-of-name", partial(address_fails, one_name=True), ALL),
    Scenario("hung-address-of-name-plain", partial(address_fails, one_name=True, plain=True)),
    *(Scenario(f"{fault}-address", partial(address_fails, one_name=False, fault=fault)) for fault in ERRORS),
    Scenario("502-address-of-name", partial(address_fails, one_name=True, fault="502")),
    Scenario("crashed-address-without-dns", partial(address_fails, one_name=True, fault="crash-without-dns")),
    Scenario("changed-address-of-name", address_changes, ALL),
    Scenario("hung-at-first-use", partial(hung_at_first_use, one_name=False), ALL),
    Scenario("hung-at-first-use-of-name", partial(hung_at_first_use, one_name=True), ALL),
    # Load alone can make a lock with this TTL expire.
    Scenario("short-ttl-hung-address", partial(address_fails, one_name=True, ttl_ms=3000), ALL, optional=True),
    Scenario("short-ttl-hung-address-plain", partial(address_fails, one_name=True, plain=True, ttl_ms=3000), optional=True),
]
