"""Release in the background."""

from __future__ import annotations

from functools import partial

from harness.checks import require, until
from harness.driver import Handle
from harness.proxy import Proxy
from harness.trial import ALL_APIS, Scenario, Trial

from .steps import one_node, until_connected


async def _release_into_a_fault(trial: Trial, proxy: Proxy, hold: Handle) -> None:
    """The release does not reach the node before `_repair`. With gRPC, nothing else does either."""
    proxy.drops, proxy.hung = lambda request: request.call == "release", not trial.uses_http
    releases, traffic = len(proxy.releases()), proxy.traffic
    await hold.release_in_background()
    await until("the release is sent", lambda: len(proxy.releases()) > releases if trial.uses_http else proxy.traffic > traffic, 0.005)


def _repair(proxy: Proxy) -> None:
    proxy.cut()
    proxy.drops, proxy.hung = lambda request: False, False


async def ordered(trial: Trial, plain: bool) -> None:
    """The next acquire of the lock waits for the release, so even a try-lock succeeds."""
    _, proxy, driver = await one_node(trial)
    if plain:
        proxy.refuse_upgrades()
    else:
        await until_connected(trial, driver, proxy)
    lock = trial.unique("ordered")
    hold = await driver.acquire(lock)

    trial.step("the release is delayed, and then its connection is cut")
    await _release_into_a_fault(trial, proxy, hold)
    await hold.check("invalid")
    await hold.release()
    again = driver.start(lock, wait=0)
    if trial.uses_http:
        # Other locks are not delayed. Once they are granted, the client has had the chance to send the try-lock.
        for _ in range(2):
            await driver.acquire(trial.unique("other"))
        ids = {request.body["id"] for request in proxy.holds(lock)}
        require(len(ids) == 1, "the client sent the next acquire before the release was confirmed")
        require(set(proxy.releases()[-1].body) <= {"id", "namespace"}, "the release has fields other than the id")
    _repair(proxy)
    hold = await again.held()

    trial.step("without a fault")
    for _ in range(10):
        driver.send(f"background {hold.handle}")
        hold = await driver.start(lock, wait=0).held()


async def flushed(trial: Trial, at_exit: bool) -> None:
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    hold = await driver.acquire(trial.unique("flushed"))
    await _release_into_a_fault(trial, proxy, hold)
    if at_exit:
        driver.end_input()
    else:
        driver.send("close")
    if trial.uses_http:
        # A client that does not flush has no time for another attempt.
        releases = len(proxy.releases())
        proxy.cut()
        await until("the release is repeated", lambda: len(proxy.releases()) > releases or driver.process.returncode is not None)
    _repair(proxy)
    if at_exit:
        await driver.exited()
    else:
        await driver.expect("driver", "closed")
        await driver.host.kill()
    require(not await cluster.tokens(hold.lock), "the pending release was not flushed")


SCENARIOS = [
    Scenario("background-ordered", partial(ordered, plain=False), ALL_APIS),
    Scenario("background-ordered-plain", partial(ordered, plain=True)),
    Scenario("background-flushed-on-close", partial(flushed, at_exit=False), ALL_APIS),
    # Go and Rust run no code at exit.
    Scenario("background-flushed-at-exit", partial(flushed, at_exit=True), ("python", "asyncio", "typescript", "java")),
]
