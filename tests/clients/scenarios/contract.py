"""The life of a lock. Each scenario runs against a node and against the client's fake. endings.py, exits.py and pauses.py have the rest."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from harness.checks import require, require_equal
from harness.driver import Driver, Handle, Locks
from harness.trial import ALL_APIS, Scenario, Trial

from . import differences
from .differences import without

HOUR_MS = 3_600_000
SCENARIOS: list[Scenario] = []


class World:
    """A cluster, a client of it, a competing client, and a lock name that no other trial uses."""

    locks: Driver
    other: Driver

    def __init__(self, trial: Trial, is_fake: bool) -> None:
        self.trial, self.is_fake, self.language, self.lock = trial, is_fake, trial.language, trial.unique("lock")

    async def client(self, hook: str = "none", owner_bytes: int = 0) -> Driver:
        host = await self.trial.suite.shared_driver(self.language, self.is_fake)
        driver = Driver(host, self.trial.transcript, self.trial.unique("client").ljust(owner_bytes, "x"), hook, ttl_ms=0)
        self.trial.cleanup.callback(driver.send, "close")
        return driver

    async def force_release(self, hold: Handle) -> None:
        if self.is_fake:
            await self.locks.command("lose", hold.lock).expect("done")
        else:
            await (await self.trial.cluster()).force_release(hold.lock, hold.token)

    async def require_holders(self, *holds: Handle) -> None:
        holders = (await self.other.get(self.lock))["holders"]
        require_equal(sorted(int(holder["token"]) for holder in holders), sorted(hold.token for hold in holds))

    async def require_denied(self, cause: str) -> None:
        await self.locks.start(self.lock, wait=0).expect("busy", containing="" if self.language in differences.NO_BUSY_MESSAGE else cause)

    async def queue(self, driver: Driver, locks: Locks | None = None, **options: Any) -> Handle:
        waiters = (await self.other.get(self.lock))["waiters"]
        waiter = driver.start(locks or self.lock, **options)
        await self.other.until(self.lock, waiters=waiters + 1)
        return waiter


Play = Callable[[World], Awaitable[None]]


def contract(languages: Sequence[str] = ALL_APIS) -> Callable[[Play], Play]:
    async def run(trial: Trial, play: Play, is_fake: bool) -> None:
        world = World(trial, is_fake)
        world.locks, world.other = await world.client(), await world.client()
        await play(world)

    def register(play: Play) -> Play:
        for backend in ("node", "fake"):
            name = f"contract-{play.__name__.replace('_', '-')}-{backend}"
            SCENARIOS.append(Scenario(name, partial(run, play=play, is_fake=backend == "fake"), languages, is_contract=True))
        return play

    return register


# Closing


@contract()
async def close_while_work_runs(world: World) -> None:
    """The lock is released only after the work has ended."""
    work = await world.locks.run(world.lock)
    waiter = await world.queue(world.other)
    world.locks.send("close")
    if world.language not in differences.STAY_USABLE_AFTER_CLOSE:
        await work.expect("stopping")
    await world.other.cycle(world.trial.unique("round-trip"))
    await world.require_holders(work)
    await work.finish("")
    await waiter.held()
    await world.locks.expect(world.locks.name, "closed")


@contract()
async def work_outlasts_close(world: World) -> None:
    work = await world.locks.run(world.lock)
    await world.locks.close()
    await world.require_holders(work)
    work.send("finish", "return")
    await world.other.until(world.lock, is_free=True)


@contract()
async def handle_outlasts_close(world: World) -> None:
    hold = await world.locks.acquire(world.lock)
    await world.locks.close()
    await world.require_holders(hold)
    hold.send("release")
    await world.other.until(world.lock, is_free=True)


@contract()
async def use_after_close(world: World) -> None:
    blocker = await world.other.acquire(world.lock)
    waiter, watch = await world.queue(world.locks), await world.locks.watch(world.lock)
    await world.locks.close()
    await world.locks.close()
    if world.language in differences.STAY_USABLE_AFTER_CLOSE:
        await blocker.release()
        await watch.expect("event")
        await (await waiter.held()).release("ok")
        await world.locks.cycle(world.lock)
        return
    await waiter.expect("closed")
    await watch.expect("closed", "ended")
    await world.other.until(world.lock, waiters=0)
    await world.locks.start(world.trial.unique("free")).expect("closed")
    await world.locks.command("get", world.lock).expect("closed")


# Timeouts and cancellation


@contract()
async def timeout_while_queued(world: World) -> None:
    holder = await world.other.acquire(world.lock, wait=50)
    await world.require_denied(world.other.name)
    await world.locks.start(world.lock, wait=100).expect("busy")
    await world.other.until(world.lock, waiters=0)
    # Its own timeout has passed, too.
    await holder.check()
    await holder.release("ok")
    await world.require_holders()


@contract(without(differences.NO_CANCELLATION))
async def cancel_while_queued(world: World) -> None:
    holder = await world.other.acquire(world.lock)
    for verb in ("acquire", "run"):
        await (await world.queue(world.locks, verb=verb)).send("cancel").expect("cancelled")
        await world.other.until(world.lock, waiters=0)
    await holder.release()
    await world.require_holders()


@contract(without(differences.NO_CANCELLATION))
async def cancel_at_grant(world: World) -> None:
    """Whichever comes first, a lock that the application has not received is released."""
    for _ in range(10):
        hold = world.locks.start(world.lock).send("cancel")
        if (await hold.expect("held", "cancelled"))[0] == "held":
            await hold.release()
        await world.other.until(world.lock, is_free=True)


# Losses


@contract()
async def loss_during_hold(world: World) -> None:
    hold = await world.locks.acquire(world.lock)
    await hold.check()
    await world.force_release(hold)
    await hold.expect("lost", containing="force")
    await hold.check("invalid")
    await hold.send("await-loss").expect("lost", containing="force")
    await hold.release("lost")
    require((await world.locks.acquire(world.lock)).token > hold.token, "the new grant has no higher token")


@contract()
async def loss_during_work(world: World) -> None:
    """Work that returns normally fails, because another holder may have done the same."""
    work = await world.locks.run(world.lock)
    await world.force_release(work)
    await work.expect("lost")
    await work.finish("lost")


@contract()
async def release_is_no_loss(world: World) -> None:
    hold = await world.locks.acquire(world.lock)
    await hold.release("ok")
    hold.send("await-loss")
    await world.force_release(await world.other.acquire(world.lock))
    await hold.check("invalid")
    await hold.release("ok")
    hold.require_no_event()


# Maximum hold


@contract()
async def max_hold_keeps_lock_until_work_ends(world: World) -> None:
    start = time.monotonic()
    work = await world.locks.start(world.lock, ttl_ms=HOUR_MS, verb="run", max_hold=300).held()
    await work.expect("lost", containing="maximum hold")
    require(time.monotonic() - start > 0.29, "the lock was lost early")
    await work.check("invalid")
    waiter = await world.queue(world.other)
    await world.require_holders(work)
    await work.finish("lost")
    await waiter.held()


@contract()
async def max_hold_lets_hung_work_expire(world: World) -> None:
    """The lock outlives its TTL until then. It ends without a release, so the lock delay applies."""
    watch = await world.other.watch(world.lock)
    hold = await world.locks.acquire(world.lock, ttl_ms=4000, max_hold=4500, lock_delay=60_000)
    await hold.expect("lost", containing="maximum hold")
    await watch.expect("event", containing="granted")
    await watch.expect("event", containing="expired")
    await world.other.start(world.lock, wait=0).expect("busy")
    await hold.release("lost")


@contract()
async def max_hold_starts_at_grant(world: World) -> None:
    start = time.monotonic()
    await (await world.other.acquire(world.lock, min_hold=600)).release("ok")
    hold = await world.locks.acquire(world.lock, ttl_ms=HOUR_MS, max_hold=600)
    await hold.expect("lost", containing="maximum hold")
    require(time.monotonic() - start > 1.19, "the time in the queue was counted")


@contract()
async def release_within_max_hold_is_no_loss(world: World) -> None:
    await (await world.locks.acquire(world.lock, ttl_ms=HOUR_MS, max_hold=HOUR_MS)).release("ok")
    await world.require_holders()


@contract(without(differences.NO_REENTRANT_OPTIONS))
async def reentry_with_shorter_max_hold(world: World) -> None:
    """A re-entry shares the lease of the outermost acquire."""
    outer = await world.locks.acquire(world.lock, task="a", max_hold=HOUR_MS)
    await world.locks.start(world.lock, task="a", max_hold=60_000).expect("error", "rejected", containing="maximum hold")
    await (await world.locks.acquire(world.lock, task="a", max_hold=HOUR_MS)).release("ok")
    await (await world.locks.acquire(world.lock, task="a")).release("ok")
    await outer.release("ok")


# Callbacks


@contract()
async def work_throws(world: World) -> None:
    await (await world.locks.run(world.lock)).finish("threw", how="throw")
    await world.other.until(world.lock, is_free=True)


@contract()
async def hook_reports_each_outcome_once(world: World) -> None:
    locks = await world.client(hook="log")

    async def require_report(outcome: str) -> None:
        require_equal((await locks.expect(f"{locks.name}-reports", outcome))[1], world.lock)

    hold = await locks.acquire(world.lock, task="a")
    await require_report("acquired")
    await (await locks.acquire(world.lock, task="a")).release()
    await locks.start(world.lock, wait=30).expect("busy")
    await require_report("busy")
    await locks.start(world.lock, metadata="x" * 2000).expect("rejected", "error")
    await require_report("failed")
    if world.language not in differences.NO_CANCELLATION:
        await world.other.until(world.lock, waiters=0)
        await (await world.queue(locks)).send("cancel").expect("cancelled")
        await require_report("cancelled")
    await hold.release()
    await require_report("released")
    hold = await locks.acquire(world.lock)
    await require_report("acquired")
    await world.force_release(hold)
    await require_report("lost")
    await hold.expect("lost")
    await hold.release("lost")
    await locks.close()
    require(locks.host.events[f"{locks.name}-reports"].empty(), "an outcome was reported twice")


@contract()
async def hook_throws_or_blocks(world: World) -> None:
    for hook in ("throw", "block"):
        locks = await world.client(hook)
        await locks.cycle(world.lock)
        hold = await locks.acquire(world.lock)
        await world.force_release(hold)
        await hold.expect("lost")
        await locks.close()


# Re-entry and deadlocks


@contract()
async def last_release_frees_reentrant_lock(world: World) -> None:
    outer, inner = [await world.locks.acquire(world.lock, task="a") for _ in range(2)]
    require_equal(inner.token, outer.token)
    await world.locks.start(world.lock, wait=0, task="b").expect("busy")
    await world.other.start(world.lock, wait=0, task="a").expect("busy")
    await inner.release("ok")
    await outer.check()
    await world.require_holders(outer)
    await outer.release("ok")
    await world.require_holders()


@contract(without(differences.REENTER_ONE_LOCK))
async def reentry_into_part(world: World) -> None:
    """A re-entry gets the token of its own lock. It cannot add a lock, or make a shared one exclusive."""
    first, shared = world.trial.unique("first"), world.trial.unique("shared")
    await world.locks.acquire([first, world.lock, (shared, "shared")], task="a")
    for covered in ([world.lock], [(world.lock, "shared")]):
        inner = await world.locks.acquire(covered, task="a")
        await inner.release("ok")
        await world.require_holders(inner)
    for uncovered in ([shared], [world.lock, world.trial.unique("new")]):
        await world.locks.start(uncovered, task="a").expect("deadlock", "error")


@contract()
async def reentry_into_lost_lock(world: World) -> None:
    outer = await world.locks.acquire(world.lock, task="a")
    await world.force_release(outer)
    await outer.expect("lost")
    # A caller that retries must not get a new grant either.
    for wait in ("forever", "0", "60000", "forever"):
        await world.locks.start(world.lock, wait=wait, task="a").expect("lost")
    await world.require_holders()
    await outer.require_own_token()
    await outer.release("lost")
    require((await world.locks.acquire(world.lock, task="a")).token > outer.token, "the new grant has no higher token")


@contract()
async def stalled_holder_keeps_its_token(world: World) -> None:
    """Two jobs of one process share whatever the API lets them share. The first loses the lock, and resumes after the second has begun."""
    for first, second in (({}, {}), ({"task": "a"}, {"task": "b"})):
        shared: dict[str, Any] = {"object": world.trial.unique("object")} if world.language in differences.REUSABLE_LOCK_OBJECT else {}
        stalled = await world.locks.acquire(world.lock, **{**shared, **first})
        await world.force_release(stalled)
        await stalled.expect("lost")
        if world.language in differences.ONE_HOLDER_PER_OBJECT:
            await world.locks.start(world.lock, **{**shared, **second}).expect("error", containing="for each use")
            shared = {}
        successor = await world.locks.acquire(world.lock, **{**shared, **second})
        await stalled.require_own_token()
        await stalled.check("invalid")
        await stalled.release("lost")
        await successor.require_own_token()
        await world.require_holders(successor)
        await successor.release("ok")


@contract(without(differences.NO_REENTRANT_OPTIONS))
async def reentry_with_longer_min_hold(world: World) -> None:
    outer = await world.locks.acquire(world.lock, task="a", min_hold=60_000)
    await world.locks.start(world.lock, task="a", min_hold=HOUR_MS).expect("error", "rejected", containing="min")
    await (await world.locks.acquire(world.lock, task="a", min_hold=60_000)).release("ok")
    await outer.release("ok")
    await world.require_holders()


@contract(without(differences.REENTER_ONE_LOCK))
async def deadlock_is_reported_as_busy(world: World) -> None:
    locks = await world.client(hook="log")
    await locks.acquire([(world.lock, "shared")], task="a")
    await locks.start(world.lock, task="a").expect("deadlock", "error")
    await locks.close()
    reports = locks.host.events[f"{locks.name}-reports"]
    require("failed" not in {reports.get_nowait()[0] for _ in range(reports.qsize())}, "a deadlock was reported as a failure")


@contract(without(differences.NO_DEADLOCK_DETECTION))
async def deadlock(world: World) -> None:
    second = world.trial.unique("second")
    await world.locks.acquire(second, actor="a")
    held = await world.other.acquire(world.lock, actor="b")
    waiter = await world.queue(world.locks, actor="a")
    await world.other.start(second, actor="b").expect("deadlock", containing=second)
    await held.release()
    await waiter.held()


# Invalid requests


@contract()
async def invalid_requests(world: World) -> None:
    """The node has the default limits, and the fake the widest."""
    ttl_max, delay_max = (30 * 24 * HOUR_MS, HOUR_MS) if world.is_fake else (24 * HOUR_MS, 60_000)
    lock, names = world.lock, [f"{world.lock}/{number}" for number in range(65)]
    longest = lock + "ü" * 200 + "x" * (112 - len(lock))
    invalid: list[tuple[Locks, dict[str, Any]]] = [
        *((locks, {}) for locks in (lock + "\n", lock + "\x7f", longest + "x", [lock, lock], names, [(lock, "3/2")], [(lock, "0/2")])),
        *((lock, {name: value}) for name, value in [("metadata", "ü" * 513), ("value", "ü" * 2049), ("lock_delay", delay_max + 1)]),
        *((lock, {name: value}) for name, value in [("min_hold", ttl_max + 1000), ("ttl_ms", ttl_max + 1000), ("ttl_ms", 99)]),
    ]
    for locks, options in invalid:
        await world.locks.start(locks, **options).expect("rejected", "error")
    await world.locks.command("get", lock + "\n").expect("rejected", "error")
    await world.locks.acquire(names[:64], ttl_ms=ttl_max)
    await world.locks.acquire(longest, metadata="ü" * 512, value="ü" * 2048, lock_delay=delay_max, min_hold=ttl_max)
    if not (world.is_fake and world.language in differences.FAKE_HAS_ONE_OWNER):
        await (await world.client(owner_bytes=257)).start(lock).expect("rejected", "error", containing="owner")
        await (await world.client(owner_bytes=256)).cycle(lock)
    if world.language not in differences.NO_ACTOR_NAMES:
        # An actor shares its 128 bytes with the client id.
        await world.locks.start(lock, actor="x" * 128).expect("rejected", "error", containing="actor")
        await (await world.locks.acquire(lock, actor="x" * 91)).release("ok")
    await world.locks.acquire([(lock, "1/5")])
    await world.locks.start([(lock, "1/6")], wait=0).expect("rejected", containing="limit")


# Queues and modes


@contract()
async def long_ttl_is_checked_before_wait(world: World) -> None:
    """A queued request has a TTL of at most 30 s, which every cluster accepts."""
    hold = await world.other.acquire(world.lock)
    await world.locks.start(world.lock, ttl_ms=31 * 24 * HOUR_MS).expect("rejected", "error")
    waiter = await world.queue(world.locks, ttl_ms=HOUR_MS, min_hold=HOUR_MS)
    await hold.release("ok")
    await world.require_holders(await waiter.held())


@contract()
async def waiters_are_served_in_order(world: World) -> None:
    """A queued writer also blocks later readers."""
    readers = [await world.locks.acquire([(world.lock, "shared")]) for _ in range(2)]
    writers = [await world.queue(driver) for driver in (world.other, world.locks, world.other)]
    await world.locks.start([(world.lock, "shared")], wait=0).expect("busy")
    await readers[0].release()
    await world.require_holders(readers[1])
    await readers[1].release()
    for writer in writers:
        await (await writer.held()).release("ok")


@contract()
async def several_locks_are_all_or_none(world: World) -> None:
    free = world.trial.unique("free")
    blocker = await world.other.acquire(world.lock)
    both = await world.queue(world.locks, [free, world.lock])
    require_equal((await world.other.get(free))["holders"], [])
    await blocker.release()
    await both.held()
    require_equal((await world.other.get(free))["holders"][0]["token"], str(both.token))
    await both.release("ok")
    await world.require_holders()


@contract()
async def permit_gets_lowest_free_slot(world: World) -> None:
    one = [(world.lock, "1/5")]
    first, reserved = await world.locks.acquire(one), await world.locks.acquire(one, min_hold=HOUR_MS)
    await first.release()
    await reserved.release()
    require_equal((await world.other.get(world.lock))["reservations"], [{"token": str(reserved.token), "slot": 1, "slots": [1]}])
    later = [await world.locks.acquire(one) for _ in range(2)]
    require_equal([hold.slots for hold in (first, reserved, *later)], [[0], [1], [0], [2]])
    await world.locks.acquire([(world.lock, "2/5")])
    await world.locks.start(one, wait=0).expect("busy")


@contract()
async def several_permits_get_lowest_free_slots(world: World) -> None:
    def permits(count: int) -> Locks:
        return [(world.lock, f"{count}/600")]

    first, reserved = await world.locks.acquire(permits(1)), await world.locks.acquire(permits(2), min_hold=HOUR_MS)
    await first.release()
    await reserved.release()
    later = [await world.locks.acquire(permits(count)) for count in (2, 257, 256, 1)]
    expected = [[0, 3], [], list(range(4, 260)), [260]]
    require_equal([hold.slots for hold in (reserved, *later)], [[1, 2], *expected])
    lock = await world.other.get(world.lock)
    require_equal([holder["slots"] for holder in lock["holders"]], expected)
    require_equal([holder["slot"] for holder in lock["holders"]], [None, None, None, 260])
    require_equal([(each["slot"], each["slots"]) for each in lock["reservations"]], [(None, [1, 2])])


@contract()
async def queue_is_ordered_by_priority_then_arrival(world: World) -> None:
    holder = await world.other.acquire(world.lock, priority=-1000)
    waiters = [await world.queue(world.locks, priority=priority) for priority in (-1, 0, 5, 1000, 5, 0)]
    await world.require_holders(holder)
    for index in (3, 2, 4, 1, 5, 0):
        await holder.release("ok")
        holder = await waiters[index].held()
        await world.require_holders(holder)
    for priority in (-1001, 1001):
        await world.locks.start(world.lock, priority=priority).expect("rejected", "error", containing="riority")


@contract()
async def higher_priority_passes_waiters(world: World) -> None:
    """A writer keeps waiting for a reader that has passed it."""
    shared = [(world.lock, "shared")]
    first = await world.other.acquire(shared)
    writer = await world.queue(world.other)
    await world.locks.start(shared, wait=0).expect("busy")
    second = await world.locks.acquire(shared, wait=0, priority=1)
    await first.release("ok")
    await world.require_holders(second)
    await second.release("ok")
    await writer.held()


@contract()
async def priority_applies_to_all_locks(world: World) -> None:
    free = world.trial.unique("free")
    holder = await world.other.acquire(world.lock)
    low = await world.queue(world.other, [world.lock, free], priority=-2)
    require_equal(await world.other.read("list", free), [free])
    await (await world.locks.acquire(free, wait=0, priority=-1)).release("ok")
    high = await world.queue(world.locks, [free, world.lock])
    await holder.release("ok")
    await (await high.held()).release("ok")
    await low.held()


@contract([language for language in ALL_APIS if language not in differences.NO_DEADLOCK_DETECTION])
async def overtaking_can_deadlock(world: World) -> None:
    """The new request holds nothing, but would wait for an actor that it overtakes."""
    second = world.trial.unique("second")
    holder = await world.other.acquire(world.lock)
    await world.locks.acquire(second, actor="a")
    waiter = await world.queue(world.locks, actor="a")
    await world.other.start([second, world.lock], actor="b", priority=1).expect("deadlock", containing=second)
    await world.queue(world.other, [second, world.lock], actor="c")
    await holder.release()
    await waiter.held()


@contract()
async def min_hold_reserves_released_lock(world: World) -> None:
    hold = await world.locks.acquire(world.lock, min_hold=HOUR_MS)
    await hold.release("ok")
    await world.other.until(world.lock, holders=[], is_free=False)
    await world.require_denied("reserved")
    await world.force_release(hold)
    start = time.monotonic()
    await (await world.locks.acquire(world.lock, wait=0, min_hold=300)).release()
    await world.other.acquire(world.lock)
    require(time.monotonic() - start > 0.29, "the waiter was granted the lock during the minimum hold")


@contract(without(differences.NO_AT_LEAST))
async def at_least_delays_release(world: World) -> None:
    start = time.monotonic()
    await (await world.locks.run(world.lock, at_least=300)).finish("threw", how="throw")
    await (await world.locks.acquire(world.lock, at_least=300)).release_in_background()
    await world.other.acquire(world.lock)
    require(time.monotonic() - start > 0.59, "the lock was released early")


@contract()
async def lock_delay_follows_loss(world: World) -> None:
    await (await world.locks.acquire(world.lock, lock_delay=60_000)).release("ok")
    await world.force_release(await world.locks.acquire(world.lock, wait=0, lock_delay=60_000))
    await world.other.until(world.lock, holders=[], is_free=False)
    await world.other.start(world.lock, wait=0).expect("busy")


# Reads and watches


@contract()
async def get_and_list(world: World) -> None:
    require_equal(await world.other.get(world.lock), {"holders": [], "reservations": [], "waiters": 0, "is_free": True})
    hold = await world.locks.acquire(world.lock, value="ü:80", metadata="job 7")
    owner = "driver" if world.is_fake and world.language in differences.FAKE_HAS_ONE_OWNER else world.locks.name
    holder = {"owner": owner, "token": str(hold.token), "mode": "exclusive", "slot": None, "value": "ü:80", "metadata": "job 7"}
    require_equal((await world.other.get(world.lock))["holders"], [holder | {"slots": []}])
    names = [f"{world.lock}/{number:04}" for number in range(1024)]
    for start in range(0, len(names), 64):
        await world.locks.acquire(names[start : start + 64], ttl_ms=HOUR_MS)
    await world.locks.cycle(f"{world.lock}/released")
    require(await world.other.read("list", f"{world.lock}/") == names, "the list is not complete, or not sorted")


@contract()
async def watch_delivers_events_in_order(world: World) -> None:
    one, prefix = await world.other.watch(world.lock), await world.other.watch(world.lock, "watch-prefix")
    await world.locks.cycle(f"other-{world.lock}")
    child = await world.locks.acquire(f"{world.lock}/child")
    await child.release()
    hold = await world.locks.acquire(world.lock)
    await world.force_release(hold)
    events = [("granted", child), ("released", child), ("granted", hold), ("force_released", hold)]
    for watch, expected in (prefix, events), (one, events[2:]):
        for event, subject in expected:
            require_equal((await watch.expect("event"))[1], f"{event} {subject.lock} {subject.token}")
        await watch.send("cancel").expect("ended")


@contract()
async def watch_leader_delivers_each_change(world: World) -> None:
    leaders = await world.other.watch(world.lock, "watch-leader")
    await leaders.expect("leader", containing="none")
    await (await world.locks.acquire([(world.lock, "shared")])).release()
    first = await world.locks.acquire(world.lock, value="first")
    await leaders.expect("leader", containing=f"{first.token} first")
    second = await world.queue(world.locks, value="second")
    await first.release()
    await leaders.expect("leader", containing=f"{(await second.held()).token} second")
    await second.release()
    await leaders.expect("leader", containing="none")
