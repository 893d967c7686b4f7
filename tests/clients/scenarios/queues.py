"""What an operator does to a queue: stored limits and cancelled waits. Also a priority that a node does not support."""

from __future__ import annotations

from functools import partial

from harness.checks import require, require_equal
from harness.cluster import Cluster
from harness.driver import Driver
from harness.proxy import Proxy, node_error
from harness.trial import HTTP_APIS, Scenario, Trial

from .steps import one_node, require_renewed, until_connected, until_long_poll


async def connect(trial: Trial, is_plain: bool) -> tuple[Cluster, Proxy, Driver]:
    """Returns a client that uses plain requests, or a WebSocket."""
    cluster, proxy, driver = await one_node(trial)
    if is_plain:
        proxy.refuse_upgrades()
    else:
        await until_connected(trial, driver, proxy)
    return cluster, proxy, driver


async def stored_limit(trial: Trial) -> None:
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("pool")
    await cluster.cli("semaphore", "set", lock, "--limit", "0")
    _, message = await driver.start([(lock, "1/1")], wait=0).expect("busy")
    require("queued" not in message and "held by" not in message, f"a paused pool is reported as: {message}")
    waiter = driver.start([(lock, "2/2")])
    await cluster.until_queued(lock, 1)
    await cluster.cli("semaphore", "set", lock, "--limit", "5", "--exclude", "1")
    holds = [await waiter.held(), await driver.acquire([(lock, "1/1")]), await driver.acquire([(lock, "1/9")])]
    require_equal([hold.slots for hold in holds], [[0, 2], [3], [4]])
    await driver.start([(lock, "1/9")], wait=0).expect("busy")
    for hold in holds:
        await hold.release("ok")


async def cancelled_wait(trial: Trial, is_plain: bool) -> None:
    cluster, proxy, driver = await connect(trial, is_plain)
    for verb in ("acquire", "run"):
        for how in ("cancel", "release by id"):
            trial.step(f"{verb}, {how}")
            lock = trial.unique("deploy")
            blocker = await cluster.hold(lock)
            waiter = driver.start(lock, verb=verb)
            await until_long_poll(proxy, lock)
            request = proxy.holds(lock)[0].body
            if how == "cancel":
                await cluster.cli("cancel", lock, "--owner", request["owner"])
            else:
                await cluster.release(request["id"])
            await waiter.expect("rejected", containing="(WAIT_CANCELLED)")
            await cluster.release(blocker)
            await driver.until(lock, is_free=True)
            require_equal({sent.body["id"] for sent in proxy.holds(lock)}, {request["id"]})


async def priority_is_renewed(trial: Trial) -> None:
    """A node rejects a request whose priority differs from that of the first. A node of 0.7.0 rejects even a priority of 0."""
    cluster, proxy, driver = await one_node(trial)
    plain = await driver.acquire(trial.unique("plain"), priority=0)
    require(all("priority" not in request.body for request in proxy.holds(plain.lock)), "the client sent a priority of 0")
    hold = await driver.acquire(trial.unique("urgent"), ttl_ms=6000, priority=-7)
    await require_renewed(cluster, hold, 6000)
    require_equal({request.body.get("priority") for request in proxy.holds(hold.lock)}, {-7})


async def unsupported_priority(trial: Trial, is_plain: bool) -> None:
    _, proxy, driver = await connect(trial, is_plain)
    rejections = {
        "upgrade the nodes": node_error(400, "INVALID_FIELD", "priority: not a known field"),
        "finish the upgrade (LEVEL_TOO_LOW)": node_error(409, "LEVEL_TOO_LOW", "finish the upgrade"),
    }
    for remedy, rejection in rejections.items():
        proxy.intercept = lambda request: rejection if "priority" in request.body else None
        waiter = driver.start(trial.unique("urgent"), priority=1)
        await waiter.expect("rejected", containing=remedy)
        require_equal(len(proxy.holds(waiter.lock)), 1)
    _, message = await driver.start(trial.unique("invalid"), metadata="x" * 1025).expect("rejected")
    require("upgrade" not in message, f"a request without a priority is rejected with: {message}")


SCENARIOS = [
    Scenario("stored-limit", stored_limit, HTTP_APIS, is_contract=True),
    Scenario("cancelled-wait", partial(cancelled_wait, is_plain=False), HTTP_APIS, is_contract=True),
    Scenario("cancelled-wait-plain", partial(cancelled_wait, is_plain=True)),
    Scenario("priority-is-renewed", priority_is_renewed),
    Scenario("unsupported-priority", partial(unsupported_priority, is_plain=False)),
    Scenario("unsupported-priority-plain", partial(unsupported_priority, is_plain=True)),
]
