"""Measurements of the liveness check. Clients and nodes have their default settings."""

from __future__ import annotations

import asyncio
import collections
import random
import resource
import statistics
import time
from functools import partial

from harness import wire
from harness.checks import until
from harness.driver import Driver, Handle
from harness.trial import MIXED, Scenario, Trial

from .steps import node_cpu_s

ROUNDS = 10
HOLD_S = 0.03
# Long enough for the clients to return to the leader.
SETTLE_S = 4


async def handover(trial: Trial, kind: str) -> None:
    """In each language, two processes take turns on a lock, and a third one watches it."""
    cluster = await trial.own_cluster()
    times: dict[str, list[float]] = collections.defaultdict(list)

    async def take_turns(driver: Driver, language: str) -> None:
        while True:
            hold = await driver.acquire(language, ttl_ms=0)
            times[f"{language} lock"].append(time.monotonic())
            await asyncio.sleep(HOLD_S)
            await hold.release()

    async def follow(watch: Handle) -> None:
        while True:
            await watch.expect("event")
            times[f"{watch.lock} watch"].append(time.monotonic())

    tasks: list[asyncio.Task[None]] = []
    for one in trial.each_language():
        watcher, *contenders = [await one.driver(",".join(map(one.address, cluster.nodes))) for _ in range(3)]
        tasks.append(asyncio.create_task(follow(await watcher.watch(one.language))))
        tasks += [asyncio.create_task(take_turns(driver, one.language)) for driver in contenders]
    trial.cleanup.callback(lambda: [task.cancel() for task in tasks])
    gaps: dict[str, list[float]] = collections.defaultdict(list)
    for _ in range(ROUNDS):
        await asyncio.sleep(SETTLE_S + random.random())
        async with cluster.fault(await cluster.leader(), kind):
            firsts = {name: len(moments) - 1 for name, moments in times.items()}
            await until("all clients continue", lambda: all(len(times[name]) > first + 30 for name, first in firsts.items()))
        for name, first in firsts.items():
            gaps[name].append(max(later - earlier for earlier, later in zip(times[name][first:], times[name][first + 1 :])))
        await cluster.until_ready()
        for task in filter(asyncio.Task.done, tasks):
            task.result()
    rows = (f"\n    {name:18} {statistics.median(values):.2f} s, worst {max(values):.2f} s" for name, values in sorted(gaps.items()))
    trial.report = f"longest pause, median of {ROUNDS}:{''.join(rows)}"


async def ping_cost(trial: Trial) -> None:
    """Pings a node on 5,000 connections, each as often as a client does."""
    count, interval_s, seconds = 5000, 0.75, 15
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    cluster = await trial.own_cluster()
    node, loop = cluster.nodes[0], asyncio.get_running_loop()
    ping = wire.Frame(wire.TEXT, b'[{"n":0,"call":"ping"}]', masked=True).encode()
    headers = "Host: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a2V5"
    responses = 0

    class Pinger(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            nonlocal responses
            responses += data.count(b'"status":200')

    transports = []
    for _ in range(count):
        transport, _ = await loop.create_connection(Pinger, *node.http)
        transport.write(f"GET /v1/connect HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        trial.cleanup.callback(transport.close)
        transports.append(transport)

    await asyncio.sleep(1)
    start, cpu_before, sent = time.monotonic(), node_cpu_s(node), 0
    while (elapsed := time.monotonic() - start) < seconds:
        for sent in range(sent + 1, int(elapsed / interval_s * count) + 1):
            transports[sent % count].write(ping)
        await asyncio.sleep(0.001)
    trial.report = f"{responses / elapsed:.0f} pings per second use {(node_cpu_s(node) - cpu_before) / elapsed:.2f} of a core"


SCENARIOS = [
    *(Scenario(f"handover-{kind}-leader", partial(handover, kind=kind), MIXED, optional=True) for kind in ("frozen", "partitioned")),
    Scenario("ping-cost", ping_cost, MIXED, optional=True),
]
