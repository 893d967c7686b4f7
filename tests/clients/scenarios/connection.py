"""The connection that carries all holds."""

from __future__ import annotations

import asyncio
import collections
import itertools

from harness import wire
from harness.checks import require, until
from harness.driver import Handle
from harness.trial import ALL, ALL_APIS, Scenario, Trial
from harness.wire import Frame

from .steps import one_node, open_loss_poll, require_held, until_connected, until_long_poll


async def idle_connection(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    pings = proxy.pings()
    await until("the idle connection is closed", lambda: not proxy.websockets(), 0.25)
    require(proxy.pings() == pings, "the client pings an idle connection")
    require(not any(connection.closed_by_node for connection in proxy.connections), "the node had to close the idle connection")
    await until_connected(trial, driver, proxy)
    driver.end_input()
    await driver.exited()


async def many_holds(trial: Trial) -> None:
    """More holds wait than plain requests allow, and all of them have a long poll on the same connection."""
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    locks, queued = [trial.unique("many") for _ in range(6)], 20
    holders = [await driver.acquire(lock) for lock in locks]
    waiters = [driver.start(lock) for lock in locks for _ in range(queued)]
    for lock in locks:
        await cluster.until_queued(lock, queued)

    def share_a_connection() -> bool:
        if not trial.uses_http:
            return sum(connection.is_open for connection in proxy.connections) <= 2
        polls = {(request.connection, request.body["id"]) for request in proxy.requests if request.is_open_long_poll}
        return len(holders) + len(waiters) in collections.Counter(connection for connection, _ in polls).values()

    await until("all holds share one connection", share_a_connection)

    async def take_turn(hold: Handle) -> None:
        await (await hold.held()).release()

    await asyncio.gather(*(holder.release() for holder in holders), *map(take_turn, waiters))


async def cut_connection(trial: Trial) -> None:
    """A holder keeps its lock, and a waiter its queue position, however the connection ends."""
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    # After each cut, the loss poll waits for the next renewal.
    holder = await driver.acquire(trial.unique("held"), ttl_ms=15_000)
    lock = trial.unique("queued")
    blocker = await cluster.hold(lock)
    waiter = driver.start(lock)
    await cluster.until_queued(lock, 1)
    # A gRPC acquire leaves the queue when its connection breaks (lock.proto), and queues again.
    if trial.uses_http:
        # This one gets the lock, and never releases it, if the waiter loses its position.
        await cluster.hold(lock)
    endings = {
        "reset": None,
        "end of stream": b"",
        "close frame": Frame(wire.CLOSE, (1001).to_bytes(2, "big")).encode(),
        "half a frame": Frame(wire.TEXT, b'{"leader":true,"responses":[]}').encode()[:12],
    }
    for name, last_bytes in endings.items():
        trial.step(name)
        proxy.cut(last_bytes)
        if trial.uses_http:
            await open_loss_poll([proxy], holder)
            await until_long_poll(proxy, lock)
        await until_connected(trial, driver, proxy)
    await cluster.release(blocker)
    await waiter.held()
    await require_held(cluster, holder)


async def cut_before_grant(trial: Trial) -> None:
    """The node grants the lock, but the response is lost with the connection."""
    cluster, proxy, driver = await one_node(trial)
    await until_connected(trial, driver, proxy)
    lock = trial.unique("granted")
    blocker = await cluster.hold(lock)
    waiter = driver.start(lock)
    await cluster.until_queued(lock, 1)
    proxy.drops_responses = True
    await cluster.release(blocker)
    granted = await cluster.tokens(lock)
    proxy.cut()
    proxy.drops_responses = False
    await waiter.held()
    require([waiter.token] == granted, "the client did not recover the grant that it missed")


async def fragments_and_pings(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    numbers, pings = itertools.count(), [b""]

    def fragmented(payload: bytes) -> list[Frame]:
        # Fragments of two bytes split every character that has three.
        rest = [Frame(wire.CONTINUATION, payload[start : start + 2], final=False) for start in range(2, len(payload), 2)]
        pings.append(b"%0125d" % next(numbers))
        controls = [Frame(wire.PONG, b"unsolicited"), Frame(wire.PING, b""), Frame(wire.PING, pings[-1])]
        return [Frame(wire.TEXT, payload[:2], final=False), *controls, *rest, Frame(wire.CONTINUATION, b"")]

    def padded(payload: bytes) -> list[Frame]:
        return [Frame(wire.TEXT, payload.ljust(70_000))]

    proxy.frames, proxy.splits_writes = fragmented, True
    await until_connected(trial, driver, proxy)
    for frames in (fragmented, padded):
        trial.step(frames.__name__)
        proxy.frames = frames
        upgrades, lock = proxy.upgrades, trial.unique("größe-€-🔒")
        await driver.cycle(lock)
        is_same = proxy.upgrades == upgrades and all(request.connection.is_websocket for request in proxy.holds(lock))
        require(is_same, "the client left the connection")
        await until("the last ping has its pong", lambda: any(pings[-1] in connection.pongs for connection in proxy.connections))


async def invalid_frames(trial: Trial) -> None:
    """The client closes the connection, and keeps its lock. A lenient parser would find a valid message and stay connected."""
    cluster, driver = await trial.cluster(), None
    text, size_max = b'{"leader":true,"responses":[]}', 2 << 20
    message, start = Frame(wire.TEXT, text).encode(), Frame(wire.TEXT, text, final=False).encode()
    violations = {
        "binary": b"\x82" + message[1:],
        "reserved bit": b"\xc1" + message[1:],
        "masked": Frame(wire.TEXT, text, masked=True).encode(),
        "continuation without a start": Frame(wire.CONTINUATION, text).encode(),
        "text within a message": Frame(wire.TEXT, b"", final=False).encode() + message,
        "fragmented ping": Frame(wire.PING, b"", final=False).encode(),
        "long ping": Frame(wire.PING, b"x" * 126).encode(),
        "large frame": Frame(wire.TEXT, text.ljust(size_max + 1)).encode(),
        "large message": start + Frame(wire.CONTINUATION, b" " * size_max).encode(),
        "length that overflows": b"\x81\x7f" + b"\xff" * 8,
    }
    for name, data in violations.items():
        trial.step(name)
        proxy = await trial.proxy(cluster.nodes[0])
        driver = await trial.new_client(driver, proxy.address)
        await until_connected(trial, driver, proxy)
        hold = await driver.acquire(trial.unique("kept"))
        connection = proxy.holds(hold.lock)[-1].connection
        connection.writer.write(data)
        await until("the client closes the connection", lambda: not connection.is_open)
        await hold.release("ok")


SCENARIOS = [
    Scenario("idle-connection", idle_connection),
    Scenario("many-holds", many_holds, ALL_APIS),
    Scenario("cut-connection", cut_connection, ALL),
    Scenario("cut-before-grant", cut_before_grant, ALL),
    Scenario("fragments-and-pings", fragments_and_pings),
    Scenario("invalid-frames", invalid_frames),
]
