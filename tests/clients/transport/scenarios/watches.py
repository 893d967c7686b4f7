"""Watches across a restore."""

from __future__ import annotations

import contextlib

from harness.checks import require
from harness.cluster import Cluster
from harness.driver import Driver
from harness.trial import ALL_APIS, Scenario, Trial

LOCK = "scheduler"


async def require_leader(driver: Driver, cluster: Cluster) -> None:
    _, token = await driver.expect("leaders", "leader")
    require([token] == list(map(str, await cluster.tokens(LOCK))), f"the watch reported the wrong leader: {token}")


async def watch_across_restore(trial: Trial) -> None:
    lost, restored = (Cluster(trial.suite.options.binary, trial.directory / name, secure=False) for name in ("lost", "restored"))
    backup = trial.directory / "backup"
    async with contextlib.AsyncExitStack() as lost_nodes:
        await lost.start(1, lost_nodes)
        await lost.hold(LOCK)
        backup.write_text(await lost.cli("cluster", "backup") + "\n")
        proxy = await trial.proxy(lost.nodes[0])
        driver = await trial.driver(proxy.address)
        await driver.cycle("first")
        driver.send(f"watch {LOCK}")
        await require_leader(driver, lost)
        proxy.hung = True
        revision = (await lost.call("lock", name=LOCK))["revision"]

    trial.step("the new log grows past the revision of the watches")
    await restored.start(1, trial.cleanup, "--restore", backup, "--holders-stopped")
    leader = await restored.hold(LOCK)
    for _ in range(revision):
        await restored.hold(trial.unique("other"))
    proxy.cut()
    proxy.node, proxy.hung = restored.nodes[0], False
    await driver.expect("events", "gap")
    await require_leader(driver, restored)

    trial.step("both watches continue")
    await restored.hold(LOCK)
    await restored.release(leader)
    await driver.expect("events", "change")
    await require_leader(driver, restored)


SCENARIOS = [Scenario("watch-across-restore", watch_across_restore, ALL_APIS)]
