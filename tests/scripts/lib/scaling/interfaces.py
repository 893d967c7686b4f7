"""How each interface uses each feature, and the clocks that measure it."""

from __future__ import annotations

import asyncio
import json
import os
import resource
import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from typing import NamedTuple

from benchmark.measure import cpu_seconds
from harness.checks import require_equal
from harness.cluster import LONG_TTL_MS
from harness.driver import Driver, DriverProcess
from harness.transcript import Transcript

from .protocols import Grpc, Http, Resp
from .site import CROWDED, FREE, HELD, PREFIX, Site, hold, new_name, shared

UNLOCK_SCRIPT = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
OTHER_CYCLES = 200
# For JIT compilers, whose work would hide growth.
WARM_UP_CYCLES = 100


class Interface(NamedTuple):
    name: str
    features: dict[str, Callable[[], Awaitable[object]]]
    # In seconds.
    clocks: dict[str, Callable[[], float]]


def node_clock(site: Site) -> dict[str, Callable[[], float]]:
    return {"node CPU": lambda: cpu_seconds(site.node.process.pid)}


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


async def cli(site: Site) -> Interface:
    commands = {
        "get": ["get", HELD],
        "get a free lock": ["get", FREE],
        "get the crowded lock": ["get", CROWDED],
        "history": ["history", HELD],
        "history of a free lock": ["history", FREE],
        "list one lock": ["ls", HELD],
        "list all locks": ["ls", PREFIX],
        "list contended locks": ["ls", "--all-namespaces", "--limit=10"],
        "top": ["top", "--once"],
        "tracked": ["tracked"],
        "cluster status": ["cluster", "status"],
        "access locks": ["access", "locks", "bystander"],
        "access locks of all": ["access", "locks", "app"],
        "backup": ["cluster", "backup", "--file", str(site.cluster.directory / "backup")],
        "lock, unlock": ["lock", "command", "--", "true"],
    }

    def command(words: list[str]) -> Callable[[], Awaitable[object]]:
        return lambda: site.cli(*words)

    clocks = node_clock(site) | {"client CPU": children_cpu_seconds}
    return Interface("CLI", {feature: command(words) for feature, words in commands.items()}, clocks)


async def busy_host(site: Site) -> Interface:
    """Both sizes share the machine's processes, so those exist only during a call, and are not measured."""
    costs = [0.0]

    async def lock() -> None:
        with ExitStack() as cleanup:
            for _ in range(site.size):
                pid = os.posix_spawnp("sleep", ["sleep", "600"], {"PATH": os.defpath})
                cleanup.callback(os.waitpid, pid, 0)
                cleanup.callback(os.kill, pid, signal.SIGKILL)
            before = children_cpu_seconds()
            await site.cli("lock", "command", "--", "true")
            costs.append(children_cpu_seconds() - before)

    return Interface("CLI", {"lock beside other processes": lock}, {"client CPU": lambda: sum(costs)})


async def grpc(site: Site) -> Interface:
    call = (await site.connect(Grpc, site.node.grpc)).call

    async def lock(name: str, is_shared: bool = False) -> str:
        """Returns the handle, which is the first field."""
        response = await call("MutexService/Lock", {1: name, 2: LONG_TTL_MS, 6: is_shared})
        return response[2 : 2 + response[1]].decode()

    async def cycle(name: str, is_shared: bool = False) -> None:
        await call("MutexService/Unlock", {1: await lock(name, is_shared)})

    handle = await lock(new_name())
    features: dict[str, Callable[[], Awaitable[object]]] = {
        "lock, unlock": lambda: cycle(new_name()),
        "share the crowded lock": lambda: cycle(CROWDED, is_shared=True),
        "renew": lambda: call("MutexService/Renew", {1: handle}),
        "try a held lock": lambda: call("MutexService/Lock", {1: HELD, 3: True}, is_ok=False),
        "try the crowded lock": lambda: call("MutexService/Lock", {1: CROWDED, 3: True}, is_ok=False),
        "get": lambda: call("LockService/Get", {2: HELD}),
        "get the crowded lock": lambda: call("LockService/Get", {2: CROWDED}),
        "history": lambda: call("LockService/History", {2: HELD}),
        "list one lock": lambda: call("LockService/List", {2: HELD}),
        "list ten sessions": lambda: call("LockService/ListSessions", {2: 10}),
    }
    return Interface("gRPC", features, node_clock(site))


async def http(site: Site) -> Interface:
    call = (await site.connect(Http, site.node.http)).call

    async def cycle(body: dict[str, object], state: bytes = b'"held"') -> None:
        await call("/v1/hold", body, containing=state)
        await call("/v1/release", {"id": body["id"]})

    own = hold(new_name())
    features: dict[str, Callable[[], Awaitable[object]]] = {
        "lock, unlock": lambda: cycle(hold(new_name())),
        "lock all in one request": lambda: cycle(hold(*(new_name() for _ in range(site.size)))),
        "share the crowded lock": lambda: cycle(hold(shared(CROWDED))),
        "queue for the crowded lock": lambda: cycle(hold(CROWDED, wait_ms=0), b'"waiting"'),
        "renew": lambda: call("/v1/hold", own, containing=b'"held"'),
        "try a held lock": lambda: call("/v1/mutex/lock", {"name": HELD, "try_lock": True}, 409),
        "try the crowded lock": lambda: call("/v1/mutex/lock", {"name": CROWDED, "try_lock": True}, 409),
        "get": lambda: call("/v1/lock", {"name": HELD}),
        "get the crowded lock": lambda: call("/v1/lock", {"name": CROWDED}),
        "history": lambda: call("/v1/history", {"name": HELD}),
        "list one lock": lambda: call("/v1/locks", {"prefix": HELD}),
        "list contended locks": lambda: call("/v1/locks", {"all_namespaces": True, "longest_wait_first": True, "page_size": 10}),
        "list ten sessions": lambda: call("/v1/sessions", {"page_size": 10}),
        "top": lambda: call("/v1/top", {}),
        "tracked": lambda: call("/v1/tracked", {}),
        "metrics": lambda: call("/metrics"),
        "reject an unknown field": lambda: call("/v1/lock", {"name": HELD, "x" * site.size: 1}, 400),
    }
    return Interface("HTTP", features, node_clock(site))


async def bystander(site: Site) -> Interface:
    """CPU time cannot show that a read blocks other calls, so this measures how long a renewal takes meanwhile."""
    reader, renewer = await site.connect(Http, site.node.http), await site.connect(Http, site.node.http)
    own, waits = hold(new_name()), [0.0]

    async def renew_during_list() -> None:
        read = asyncio.create_task(reader.call("/v1/locks", {"prefix": PREFIX}))
        await asyncio.sleep(0.001)
        start = time.monotonic()
        await renewer.call("/v1/hold", own, containing=b'"held"')
        waits.append(time.monotonic() - start)
        await read

    return Interface("HTTP", {"renew during a list": renew_during_list}, {"latency": lambda: sum(waits)})


async def dapr(site: Site) -> Interface:
    call = (await site.connect(Http, site.node.http)).call

    async def try_lock(name: str, success: bool) -> None:
        response = await call("/v1.0-alpha1/lock/lockstore", {"resourceId": name, "lockOwner": "owner", "expiryInSeconds": 600})
        require_equal(json.loads(response)["success"], success)

    async def cycle(name: str) -> None:
        await try_lock(name, True)
        await call("/v1.0-alpha1/unlock/lockstore", {"resourceId": name, "lockOwner": "owner"}, containing=b'"status":0')

    await try_lock(HELD, True)
    return Interface(
        "Dapr", {"lock, unlock": lambda: cycle(new_name()), "try a held lock": lambda: try_lock(HELD, False)}, node_clock(site)
    )


async def redis(site: Site) -> Interface:
    connection, own = await site.connect(Resp, site.redis), new_name()
    await connection.call("AUTH", site.token)

    async def expect(reply: object, *words: str) -> None:
        require_equal(await connection.call(*words), reply)

    async def cycle(name: str) -> None:
        await expect("OK", "SET", name, "owner", "NX", "PX", str(LONG_TTL_MS))
        await expect("1", "EVAL", UNLOCK_SCRIPT, "1", name, "owner")

    await expect("OK", "SET", own, "owner", "NX", "PX", str(LONG_TTL_MS))
    features: dict[str, Callable[[], Awaitable[object]]] = {
        "lock, unlock": lambda: cycle(new_name()),
        "renew": lambda: expect("OK", "SET", own, "owner", "IFEQ", "owner", "PX", str(LONG_TTL_MS)),
        "try a held lock": lambda: expect(None, "SET", own, "other", "NX", "PX", "1000"),
        "get": lambda: expect("owner", "GET", own),
    }
    return Interface("Redis", features, node_clock(site))


async def subscriber(site: Site) -> Interface:
    """Events wait behind a throttle, which takes no CPU time. So this measures the time until a release is published."""
    connection = await site.connect(Resp, site.redis)

    async def wake() -> None:
        waiter, names = await site.connect(Resp, site.redis), [new_name() for _ in range(OTHER_CYCLES + 1)]
        await waiter.call("SUBSCRIBE", f"{names[-1]}-channel:{names[-1]}")
        commands: list[tuple[str, ...]] = [("SET", name, "owner", "NX", "PX", str(LONG_TTL_MS)) for name in names]
        commands += [("DELEX", name, "IFEQ", "owner") for name in names]
        for words in commands:
            connection.send(*words)
        for _ in commands:
            await connection.read()
        await waiter.read()
        waiter.writer.close()

    return Interface("Redis", {"wake a subscriber after other locks": wake}, {"latency": time.monotonic})


async def client(site: Site, language: str, command: list[str]) -> Interface:
    addresses, transcript = {"LEASEHOLD_HTTP": str(site.node.http), "LEASEHOLD_ENDPOINTS": str(site.node.grpc)}, Transcript()
    driver = Driver(await DriverProcess.start(command, addresses, transcript, site.cleanup), transcript)
    site.drivers.append(driver)

    async def cycle_all(requests: list[list[str]]) -> None:
        handles = [await handle.held() for handle in [driver.start(locks) for locks in requests]]
        for handle in [handle.send("release") for handle in handles]:
            await handle.expect("released")

    async def hand_over() -> None:
        await (await site.grants[driver].get()).release()
        site.queue(driver)

    await cycle_all([[new_name()] for _ in range(WARM_UP_CYCLES)])
    features: dict[str, Callable[[], Awaitable[object]]] = {
        "lock, unlock": lambda: driver.cycle(new_name()),
        "lock all in one request": lambda: cycle_all([[new_name() for _ in range(site.size)]]),
        "lock all concurrently": lambda: cycle_all([[new_name()] for _ in range(site.size)]),
        "hand over": hand_over,
        "try a held lock": lambda: driver.start(HELD, wait=0).expect("busy"),
        "try the crowded lock": lambda: driver.start(CROWDED, wait=0).expect("busy"),
        "get": lambda: driver.get(HELD),
        "get the crowded lock": lambda: driver.get(CROWDED),
        "list all locks": lambda: driver.read("list", PREFIX),
    }
    # The node's clock would also count the long polls of all other clients.
    return Interface(language, features, {"client CPU": lambda: cpu_seconds(driver.process.pid)})


APIS = [cli, busy_host, grpc, http, bystander, dapr, redis, subscriber]
