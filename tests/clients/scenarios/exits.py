"""The part of the contract for a process that exits: work stops before its lock is released, and nothing hangs."""

from __future__ import annotations

from functools import partial

from harness.checks import bounded, require, require_equal
from harness.driver import Driver
from harness.trial import ALL_APIS, Scenario, Trial

from . import differences
from .differences import without
from .steps import one_node

WAYS = {"return": without(differences.OUTLIVE_MAIN), "call": list(ALL_APIS), "sigterm": list(ALL_APIS)}
# The clients that run code at exit. In asyncio, the exit cancels each task before that.
WITH_EXIT_HOOK = [language for language in without(differences.KEEP_LOCKS_AT_EXIT) if language != "asyncio"]


async def leave(driver: Driver, way: str) -> None:
    if way == "return":
        driver.end_input()
    elif way == "call":
        driver.send("exit")
    else:
        driver.process.terminate()
    await bounded("the driver exits", driver.process.wait())
    await driver.host.kill()


async def running_work(trial: Trial, way: str) -> None:
    """The work ignores every request to stop. A plain handle may be in use on its thread, too."""
    cluster, _, driver = await one_node(trial)
    work, handle = await driver.run(trial.unique("running")), await driver.acquire(trial.unique("handle"))
    await leave(driver, way)
    if trial.language == "asyncio" and way != "sigterm":
        await work.expect("cancelled")
        require_equal(await cluster.tokens(work.lock), [])
    else:
        for hold in (work, handle):
            require_equal(await cluster.tokens(hold.lock), [hold.token])


async def stopping_work(trial: Trial, way: str) -> None:
    """The work is signaled to stop, and its lock is released once it has."""
    cluster, _, driver = await one_node(trial)
    work = await driver.start(trial.unique("stopping"), verb="lead").held()
    await leave(driver, way)
    await work.expect("stopped", containing=str(work.token))
    require_equal(await cluster.tokens(work.lock), [])


async def main_thread_lock(trial: Trial, way: str, use: str) -> None:
    """The exit releases it silently, unless a live thread has used it. After SIGTERM, the main thread itself is still live."""
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("shared")
    hold = await driver.command("share", lock, f"{lock} {use}").held()
    await leave(driver, way)
    is_kept = use != "none" or way == "sigterm"
    require_equal(await cluster.tokens(lock), [hold.token] if is_kept else [])
    require_equal(any(f"{lock}, which stays held until" in line for line in driver.host.errors), is_kept)
    if way != "sigterm":
        await hold.expect("lost" if is_kept else "exited")


async def past_max_hold(trial: Trial, way: str) -> None:
    cluster, _, driver = await one_node(trial)
    work = await driver.run(trial.unique("hung"), max_hold=100)
    await work.expect("lost")
    await leave(driver, way)
    require_equal(await cluster.tokens(work.lock), [work.token])


async def waiting(trial: Trial, way: str) -> None:
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("awaited")
    await cluster.hold(lock)
    waiters = [driver.start(lock, verb=verb) for verb in ("acquire", "run")]
    await cluster.until_queued(lock, 2)
    await leave(driver, way)
    for waiter in waiters:
        events = driver.host.events[waiter.handle]
        require(events.empty() or events.get_nowait()[0] not in ("held", "busy"), "the exit looks like a result of the wait")
    if trial.language not in differences.KEEP_LOCKS_AT_EXIT and (way != "sigterm" or trial.language == "java"):
        require_equal((await cluster.call("lock", name=lock))["waiters"], [])


async def exit_hook(trial: Trial, way: str) -> None:
    """A hook that runs after the client's waits for a worker that is queued, and then acquires a lock itself."""
    cluster, _, driver = await one_node(trial)
    lock = trial.unique("awaited")
    await cluster.hold(lock)
    hook = driver.command("exit-hook", lock)
    await cluster.until_queued(lock, 1)
    await leave(driver, way)
    _, message = await hook.expect("hook-ended")
    require("exiting" in message or "shutting down" in message, f"the acquire does not name the exit: {message}")


SCENARIOS = [
    *(Scenario(f"exit-{way}-running-work", partial(running_work, way=way), languages) for way, languages in WAYS.items()),
    *(Scenario(f"exit-{way}-waiting", partial(waiting, way=way), languages) for way, languages in WAYS.items()),
    *(
        Scenario(f"exit-{way}-other-thread-{use}", partial(main_thread_lock, way=way, use=use), WITH_EXIT_HOOK)
        for way, use in [("call", "none"), ("call", "check"), *(("return", use) for use in ("none", "token", "poll", "timed-wait"))]
    ),
    Scenario("exit-sigterm-main-thread", partial(main_thread_lock, way="sigterm", use="none"), ["java"]),
    Scenario("exit-call-past-max-hold", partial(past_max_hold, way="call"), WITH_EXIT_HOOK),
    # SIGTERM ends Python without running any code.
    *(
        Scenario(f"exit-{way}-{name}", partial(play, way=way), ["java"] if way == "sigterm" else WITH_EXIT_HOOK)
        for name, play in (("stopping-work", stopping_work), ("hook", exit_hook))
        for way in WAYS
    ),
]
