"""The part of the contract that only a node's history shows: the exit status that a release reports for the work under the lock."""

from __future__ import annotations

from functools import partial

from harness.checks import require, require_equal
from harness.cluster import Cluster
from harness.driver import Driver, Handle
from harness.proxy import Proxy, node_error
from harness.trial import ALL_APIS, HTTP, Scenario, Trial

from . import differences
from .differences import without
from .exits import leave
from .steps import one_node, until_free

SUCCESS, FAILED, LOST, UNKNOWN = 0, 1, 76, None
HTTP_APIS = (*HTTP, "asyncio")


async def tracked_lock(trial: Trial) -> tuple[Cluster, Proxy, Driver, str]:
    """The lock is tracked, so that the events of other trials cannot displace its history."""
    cluster, proxy, driver = await one_node(trial)
    lock = trial.unique("job")
    await cluster.cli("track", lock)
    trial.cleanup.push_async_callback(cluster.cli, "untrack", lock)
    return cluster, proxy, driver, lock


async def require_status(cluster: Cluster, hold: Handle, status: int | None) -> None:
    await until_free(cluster, hold.lock)
    entries = (await cluster.call("history", name=hold.lock))["entries"]
    [entry] = [entry for entry in entries if entry["token"] == str(hold.token)]
    require(entry["reason"] == "released", f"the lock was not released: {entry}")
    require_equal(entry.get("exit_status"), status)


async def work_ends(trial: Trial) -> None:
    """A status belongs to one run, and does not carry over to the next."""
    cluster, _, driver, lock = await tracked_lock(trial)
    for how, result, status in (("return", "ok", SUCCESS), ("throw", "threw", FAILED), ("return", "ok", SUCCESS)):
        work = await driver.run(lock)
        await work.finish(result, how)
        await require_status(cluster, work, status)


async def max_hold(trial: Trial) -> None:
    """The loss takes precedence over an error, which it has often caused."""
    cluster, _, driver, lock = await tracked_lock(trial)
    for how in ("return", "throw"):
        work = await driver.run(lock, max_hold=100)
        await work.expect("lost", containing="maximum hold")
        await work.finish("", how)
        await require_status(cluster, work, LOST)


async def plain_release(trial: Trial) -> None:
    cluster, _, driver, lock = await tracked_lock(trial)
    hold = await driver.acquire(lock)
    await hold.release("ok")
    await require_status(cluster, hold, UNKNOWN)
    hold = await driver.acquire(lock)
    await hold.release_in_background()
    await require_status(cluster, hold, UNKNOWN)


async def stopped_by_close(trial: Trial, how: str, status: int) -> None:
    """Work that is signaled to stop succeeds by returning. An error of its own is still a failure."""
    cluster, _, driver, lock = await tracked_lock(trial)
    work = await driver.run(lock)
    driver.send("close")
    if trial.language not in differences.STAY_USABLE_AFTER_CLOSE:
        await work.expect("stopping")
    await work.finish("", how)
    await require_status(cluster, work, status)


async def stopped_by_exit(trial: Trial) -> None:
    """The exit signals a leader to stop, and the leader returns."""
    cluster, _, driver, lock = await tracked_lock(trial)
    driver.send("orderly")
    work = await driver.command("lead", lock).held()
    await leave(trial, driver, "call")
    await require_status(cluster, work, SUCCESS)


async def delayed_release(trial: Trial) -> None:
    cluster, _, driver, lock = await tracked_lock(trial)
    work = await driver.run(lock, at_least=300)
    await work.finish("threw", "throw")
    await require_status(cluster, work, FAILED)


async def retried_release(trial: Trial) -> None:
    """A temporary error is no reason to omit the status."""
    cluster, proxy, driver, lock = await tracked_lock(trial)
    work = await driver.run(lock)
    proxy.intercept = lambda request: node_error(503, "NO_LEADER") if request.call == "release" and len(proxy.releases()) < 3 else None
    await work.finish("threw", "throw")
    await require_status(cluster, work, FAILED)


SCENARIOS = [
    Scenario("outcome-of-work", work_ends, ALL_APIS),
    Scenario("outcome-at-max-hold", max_hold, ALL_APIS),
    Scenario("outcome-of-plain-release", plain_release, ALL_APIS),
    Scenario("outcome-stopped-by-close", partial(stopped_by_close, how="return", status=SUCCESS), ALL_APIS),
    Scenario("outcome-fails-during-close", partial(stopped_by_close, how="throw", status=FAILED), ALL_APIS),
    Scenario("outcome-stopped-by-exit", stopped_by_exit, ALL_APIS),
    Scenario("outcome-after-at-least", delayed_release, without(differences.NO_AT_LEAST)),
    Scenario("outcome-retried", retried_release, HTTP_APIS),
]
