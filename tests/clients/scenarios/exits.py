"""The part of the contract for a process that exits: no lock passes to its successor while work can still run, and nothing hangs.

docs/reference/clients.md has the rule, under "Exit". Every `exit-*` scenario runs in every client.
"""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from functools import partial

from harness.checks import bounded, require, require_equal, until
from harness.cluster import LONG_TTL_MS, Cluster
from harness.driver import Driver, Handle
from harness.trial import ALL_APIS, Scenario, Trial

from . import differences
from .differences import without
from .steps import one_node

WAYS = ("return", "call", "sigterm")
# Longer than any client waits at exit, so a lock that outlasts it was renewed after that wait.
SHORT_TTL_MS = 9000


def begin_exit(trial: Trial, driver: Driver, way: str) -> None:
    if way == "return":
        if trial.language in differences.OUTLIVE_MAIN:
            driver.send("orderly")
        driver.end_input()
    elif way == "call":
        driver.send("exit")
    else:
        driver.process.terminate()


async def until_exited(driver: Driver) -> None:
    await bounded("the driver exits", driver.process.wait())
    await driver.host.kill()


async def leave(trial: Trial, driver: Driver, way: str) -> None:
    begin_exit(trial, driver, way)
    await until_exited(driver)


async def orderly_driver(trial: Trial) -> tuple[Cluster, Driver]:
    """Returns a driver that shuts down as a service does, whichever way it is stopped."""
    cluster, _, driver = await one_node(trial)
    driver.send("orderly")
    await driver.expect("orderly", "done")
    return cluster, driver


async def require_successor(cluster: Cluster, hold: Handle, has_lock: bool) -> None:
    """The successor must have been queued with `Cluster.hold`."""
    [token] = await cluster.tokens(hold.lock)
    require((token != hold.token) == has_lock, f"the successor {'still waits for' if has_lock else 'already holds'} {hold.lock}")


async def require_outlasts_ttl(cluster: Cluster, hold: Handle) -> None:
    async def held_ms() -> int:
        [holder] = (await cluster.call("lock", name=hold.lock))["holders"]
        require(int(holder["token"]) == hold.token, f"the successor holds {hold.lock} while the worker runs")
        return int(holder["held_ms"])

    expiry_ms = await held_ms() + SHORT_TTL_MS

    async def is_renewed() -> bool:
        return await held_ms() > expiry_ms

    await until("the lock has outlasted its TTL", is_renewed, 0.5)


def stops_other_threads(trial: Trial, way: str) -> bool:
    """Without a handler, SIGTERM ends Python before it can run any code."""
    return trial.language in differences.STOP_THREADS_AT_EXIT and way != "sigterm"


async def running_work(trial: Trial, way: str) -> None:
    """The work ignores every request to stop, so only a runtime that stops its thread frees the locks."""
    cluster, _, driver = await one_node(trial)
    holds = await driver.run(trial.unique("running")), await driver.acquire(trial.unique("handle"))
    for hold in holds:
        await cluster.hold(hold.lock)
    await leave(trial, driver, way)
    for hold in holds:
        await require_successor(cluster, hold, has_lock=stops_other_threads(trial, way))


async def running_work_with_tls(trial: Trial) -> None:
    """A release after the runtime has stopped the client's own threads needs a new connection, with TLS and the token."""
    cluster = await trial.cluster(secure=True)
    await trial.set_token(cluster)
    trial.set_ca(cluster.ca)
    driver = await trial.driver(trial.address(cluster.nodes[0]))
    work = await driver.run(trial.unique("secure"))
    await cluster.hold(work.lock)
    await leave(trial, driver, "call")
    await require_successor(cluster, work, has_lock=stops_other_threads(trial, "call"))


async def past_max_hold(trial: Trial, way: str) -> None:
    cluster, _, driver = await one_node(trial)
    work = await driver.run(trial.unique("hung"), max_hold=100)
    await work.expect("lost")
    await cluster.hold(work.lock)
    await leave(trial, driver, way)
    await require_successor(cluster, work, has_lock=stops_other_threads(trial, way))


async def stopping_work(trial: Trial, way: str) -> None:
    """A leader that returns from its block on a stop hands over at once: its TTL is too long for an expiry."""
    cluster, driver = await orderly_driver(trial)
    work = await driver.command("lead", trial.unique("stopping")).held()
    await cluster.hold(work.lock)
    await require_successor(cluster, work, has_lock=False)
    await leave(trial, driver, way)
    await work.expect("stopped", containing=str(work.token))
    await require_successor(cluster, work, has_lock=True)


async def worker_outlasts_stop(trial: Trial, way: str, verb: str) -> None:
    """The shutdown waits for a worker that never touches the lock, which is a plain handle or belongs to an interrupted block."""
    cluster, driver = await orderly_driver(trial)
    lock, stop_file = trial.unique(verb), trial.directory / "stop"
    hold = await driver.command(verb, lock, f"{lock} {SHORT_TTL_MS} {stop_file}").held()
    await cluster.hold(lock)
    begin_exit(trial, driver, way)
    await driver.expect("orderly", "waiting")
    await require_outlasts_ttl(cluster, hold)
    await require_successor(cluster, hold, has_lock=False)
    stop_file.touch()
    await hold.expect("worked")
    await until_exited(driver)
    if trial.language in differences.STOP_THREADS_AT_EXIT:
        await require_successor(cluster, hold, has_lock=True)


async def only_thread(trial: Trial, way: str) -> None:
    """A program with no other thread has not released its lock."""
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("alone")
    hold = await driver.command("spawn", lock, f"{lock} {LONG_TTL_MS} -").held()
    await cluster.hold(lock)
    await leave(trial, driver, way)
    await require_successor(cluster, hold, has_lock=stops_other_threads(trial, way))


async def waiting(trial: Trial, way: str) -> None:
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("awaited")
    await cluster.hold(lock)
    waiters = [driver.start(lock, verb=verb) for verb in ("acquire", "run")]
    await cluster.until_queued(lock, 2)
    await leave(trial, driver, way)
    for waiter in waiters:
        events = driver.host.events[waiter.handle]
        require(events.empty() or events.get_nowait()[0] not in ("held", "busy"), "the exit looks like a result of the wait")
    if trial.language not in differences.KEEP_WAITS_AT_EXIT and (way != "sigterm" or trial.language == "java"):
        require_equal((await cluster.call("lock", name=lock))["waiters"], [])


async def exit_hook(trial: Trial, way: str) -> None:
    """The last step of a shutdown waits for a worker that is queued, and then acquires the lock itself."""
    cluster, driver = await orderly_driver(trial)
    lock = trial.unique("awaited")
    await cluster.hold(lock)
    holders = await cluster.tokens(lock)
    hook = driver.command("exit-hook", lock)
    await cluster.until_queued(lock, 1)
    await leave(trial, driver, way)
    _, message = await hook.expect("hook-ended")
    if trial.language not in differences.KEEP_WAITS_AT_EXIT:
        require("exiting" in message or "shutting down" in message, f"the acquire does not name the exit: {message}")
    require_equal(await cluster.tokens(lock), holders)


async def renewed_after_close(trial: Trial, verb: str) -> None:
    """The program goes on after it has closed its client, and so does a worker that never touches the lock."""
    cluster, _, driver = await one_node(trial)
    lock = trial.unique(verb)
    hold = await driver.command(verb, lock, f"{lock} {SHORT_TTL_MS} {trial.directory / 'stop'}").held()
    await cluster.hold(lock)
    await driver.close()
    await require_outlasts_ttl(cluster, hold)


async def interrupted_block_expires(trial: Trial) -> None:
    """The program goes on after the interrupt, and so does its worker."""
    cluster, _, driver = await one_node(trial)
    await cluster.cli("track", lock := trial.unique("interrupted"))
    trial.cleanup.push_async_callback(cluster.cli, "untrack", lock)
    hold = await driver.command("delegate", lock, f"{lock} {SHORT_TTL_MS} {trial.directory / 'stop'}").held()
    driver.process.send_signal(signal.SIGINT)

    async def endings() -> list[str]:
        entries = (await cluster.call("history", name=lock))["entries"]
        return [entry["reason"] for entry in entries if entry["token"] == str(hold.token) and entry.get("reason")]

    await until("the hold has ended", endings, 0.5)
    require_equal(await endings(), ["expired"])
    require(driver.process.returncode is None, "the driver has exited")


PLAYS: dict[str, Callable[..., Awaitable[None]]] = {
    "unseen-worker": partial(worker_outlasts_stop, verb="spawn"),
    "running-work": running_work,
    "stopping-work": stopping_work,
    "only-thread": only_thread,
    "waiting": waiting,
    "hook": exit_hook,
}
SCENARIOS = [
    Scenario("interrupted-block-expires", interrupted_block_expires, differences.EXPIRE_LOCK_AFTER_CTRL_C),
    Scenario("handle-renewed-after-close", partial(renewed_after_close, verb="spawn"), ALL_APIS),
    Scenario("block-renewed-after-close", partial(renewed_after_close, verb="delegate"), without(differences.STAY_USABLE_AFTER_CLOSE)),
    # The block may occupy the thread that reads the commands, so only a signal can stop it.
    Scenario("exit-sigterm-interrupted-block", partial(worker_outlasts_stop, way="sigterm", verb="delegate"), ALL_APIS),
    *(Scenario(f"exit-{way}-{name}", partial(play, way=way), ALL_APIS) for name, play in PLAYS.items() for way in WAYS),
    Scenario("exit-call-with-tls", running_work_with_tls, ALL_APIS),
    Scenario("exit-call-past-max-hold", partial(past_max_hold, way="call"), ALL_APIS),
]
