"""Released clients with this server, and these clients with a released server."""

from __future__ import annotations

from functools import partial

from harness.checks import require, until
from harness.proxy import Reply, node_error
from harness.trial import ALL_APIS, HTTP, Scenario, Trial

from .steps import basic_operations, one_node, require_renewed, until_free

TTL_MS = 6000


async def across_versions(trial: Trial, released_server: bool) -> None:
    for secure in (False, True):
        cluster = await trial.cluster(size=3, secure=secure, released=released_server)
        if secure:
            await trial.set_token(cluster)
            trial.set_ca(cluster.ca)
        driver = await trial.driver(",".join(map(trial.address, cluster.nodes)), released=not released_server)
        hold = await driver.acquire(trial.unique("renewed"), ttl_ms=TTL_MS)
        await basic_operations(trial, cluster, driver)
        await require_renewed(cluster, hold, TTL_MS)
        await (hold.release_in_background() if released_server else hold.release())
        await until_free(cluster, hold.lock)
        if released_server:
            failed = await driver.run(trial.unique("failed"))
            await failed.finish("threw", how="throw")
            await until_free(cluster, failed.lock)
            succeeded = await driver.run(trial.unique("succeeded"))
            await succeeded.finish()
            await until_free(cluster, succeeded.lock)


async def min_hold_on_older_cluster(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    lock = trial.unique("job")
    for reply in (
        node_error(400, "INVALID_FIELD", "min_hold_ms: not a known field"),
        node_error(503, "LEVEL_TOO_LOW", "the cluster is at level 4"),
        Reply(200, {"state": "held", "locks": [{"name": lock, "mode": "exclusive", "token": "7"}], "ttl_ms": 29_000}),
    ):
        proxy.intercept = lambda request: reply if request.call == "hold" else None
        await driver.start(lock, min_hold=1000).expect("rejected", containing="raise-level")
    grant = proxy.holds(lock)[-1].body["id"]
    await until("the grant without a minimum is released", lambda: any(request.body["id"] == grant for request in proxy.releases()))

    trial.step("unused options are omitted, because an older node rejects unknown fields")
    await driver.acquire(lock)
    require(not {"min_hold_ms", "value"} & set(proxy.holds(lock)[-1].body), "the request has an unused field")


SCENARIOS = [
    Scenario("min-hold-on-older-cluster", min_hold_on_older_cluster),
    Scenario("released-server", partial(across_versions, released_server=True), ALL_APIS, optional=True),
    Scenario("released-clients", partial(across_versions, released_server=False), (*HTTP, "asyncio"), optional=True),
]
