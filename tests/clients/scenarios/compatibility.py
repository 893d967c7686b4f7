"""Released clients with this server, and these clients with a released server."""

from __future__ import annotations

from functools import partial

from harness.checks import require_equal
from harness.trial import ALL_APIS, HTTP, Scenario, Trial

from .steps import basic_operations, require_renewed, until_free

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
            require_equal((await driver.acquire([(trial.unique("permit"), "1/2")])).slots, [0])


SCENARIOS = [
    Scenario("released-server", partial(across_versions, released_server=True), ALL_APIS, optional=True),
    Scenario("released-clients", partial(across_versions, released_server=False), (*HTTP, "asyncio"), optional=True),
]
