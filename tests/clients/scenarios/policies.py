"""An operator's limits and access rules slow a client down or reject new locks, but never end a held one."""

from __future__ import annotations

import asyncio

from harness.cluster import Cluster
from harness.trial import ALL, Scenario, Trial

from .steps import require_renewed, until_free


async def holder_outlasts_stricter_policies(trial: Trial) -> None:
    cluster = Cluster(trial.suite.options.binary, trial.directory / "cluster", secure=True)
    await cluster.start(1, trial.cleanup)
    await cluster.cli("access", "require", "off")
    trial.set_ca(cluster.ca)
    driver = await trial.driver(trial.address(cluster.nodes[0]))
    ttl_ms = 8_000
    hold = await driver.acquire("x" * 100, ttl_ms=ttl_ms)
    await cluster.cli("limits", "set", "ttl-min=30s", "name-bytes-max=64")
    await cluster.cli("access", "require", "on")
    await require_renewed(cluster, hold, ttl_ms)
    await driver.start("new").expect("rejected")
    await hold.release()
    await until_free(cluster, hold.lock)


async def rate_limit_delays_waiters(trial: Trial) -> None:
    cluster = await trial.cluster(secure=True)
    principal, _ = await trial.set_token(cluster)
    trial.set_ca(cluster.ca)
    await cluster.cli("rate-limit", "set", principal, "2")
    driver = await trial.driver(trial.address(cluster.nodes[0]))
    # The last ones wait for longer than the 10 s after which a client reports an outage.
    await asyncio.gather(*(driver.cycle(trial.unique("job")) for _ in range(26)))


SCENARIOS = [
    Scenario("stricter-policies", holder_outlasts_stricter_policies, ALL),
    Scenario("rate-limit", rate_limit_delays_waiters, ALL),
]
