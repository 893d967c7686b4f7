"""What a client reports when no node serves it, and how it slows down."""

from __future__ import annotations

import time

from harness import wire
from harness.addresses import free_port, private_ips
from harness.checks import require, until
from harness.proxy import Reply, Request, node_error
from harness.trial import ALL, MIXED, Scenario, Trial

from .steps import one_node, three_addresses


async def unavailable_messages(trial: Trial) -> None:
    """The error names the address and the cause. A node's own error is preferred to a connection error."""
    cluster, secure = await trial.cluster(), await trial.cluster(secure=True)
    node, ip = cluster.nodes[0], private_ips(1)[0]
    closed = f"{ip}:{free_port(ip)}"
    causes = {
        closed: "refused",
        "{}:{}".format(*node.grpc): "gRPC",
        f"{trial.address(node)}/v1": "remove /v1",
        f"https://{trial.address(secure.nodes[0])}": "LEASEHOLD_TLS_CA",
    }
    for error, cause in [
        (wire.response(502, b"<html>", b"text/html"), "HTTP 502 from a proxy, which has no healthy node"),
        (wire.response(429, b"<html>", b"text/html"), "limits the request rate"),
        (wire.response(503, b'{"reason":"NO_LEADER","message":"node 2 is unreachable"}'), "node 2 is unreachable"),
    ]:
        proxy = await trial.proxy(node)
        proxy.error = error
        causes[f"{proxy.address},{closed}"] = cause
    driver, tries = await trial.driver(closed), []
    for nodes in causes:
        tries.append((await trial.new_client(driver, nodes)).start(trial.unique("try"), wait=0))
    for attempt, (nodes, cause) in zip(tries, causes.items()):
        _, message = await attempt.expect("unavailable", containing=cause)
        require(nodes.split(",")[0] in message, f"the error does not name the address: {message}")
    await trial.new_client(driver, f"{trial.address(node)}/v1")
    _, message = await driver.command("get", "orders").expect("rejected", "unavailable", "error", containing="remove /v1")
    require("upgrade" not in message, f"the error blames the node's version: {message}")


async def no_quorum(trial: Trial) -> None:
    """The one node that is running explains the outage, and not the timeouts of the others."""
    cluster = await trial.own_cluster()
    nodes = ",".join(map(trial.address, cluster.nodes))
    drivers = [await one.driver(nodes) for one in trial.each_language() if one.uses_http]
    await cluster.verb("stop", "2,3")
    for waiter in [driver.start("orders") for driver in drivers]:
        await waiter.expect("unavailable", containing="quorum")
    for read in [(await trial.new_client(driver, nodes)).command("get", "orders") for driver in drivers]:
        await read.expect("unavailable", containing="quorum")


async def gateway_without_nodes(trial: Trial) -> None:
    """A blocking acquire outlasts a proxy's errors, and gives up only if they last for 10 s."""
    _, proxy, driver = await one_node(trial)
    proxy.error = wire.response(502, b"<html>", b"text/html")
    await driver.start(trial.unique("late")).expect("unavailable", containing="502")
    waiter = driver.start(trial.unique("early"))
    for status in (404, 403, 503):
        proxy.error, traffic = wire.response(status, b"<html>", b"text/html"), len(proxy.holds(waiter.lock))
        await until("the client retries", lambda: len(proxy.holds(waiter.lock)) > traffic)
    proxy.error = None
    await waiter.held()


async def retry_after(trial: Trial) -> None:
    """A proxy's Retry-After delays new acquires and reads, but neither renewals nor releases."""
    _, proxy, driver = await one_node(trial)
    proxy.refuse_upgrades()
    # Two renewals of this TTL fit into the delay.
    hold, lock = await driver.acquire(trial.unique("held"), ttl_ms=9000), trial.unique("limited")
    limited: list[float] = []
    early: list[Request] = []

    def limit(request: Request) -> Reply | None:
        if limited and time.monotonic() < limited[0] + 4.9:
            early.append(request)
        elif not limited and request.lock == lock:
            limited.append(time.monotonic())
            return Reply(429, "slow down", b"Retry-After: 5\r\n")
        return None

    proxy.intercept = limit
    first = driver.start(lock)
    await until("the lock is renewed during the delay", lambda: any(request.is_renewal for request in early))
    second, read = driver.start(trial.unique("new")), driver.command("get", lock)
    await hold.release("ok")
    for delayed, result in (first, "held"), (second, "held"), (read, "result"):
        await delayed.expect(result)
    calls = {"renewal" if request.is_renewal else request.call for request in early if not request.is_loss_poll}
    require(calls == {"renewal", "release"}, f"sent during the delay: {calls}")


async def overloaded_node(trial: Trial) -> None:
    """Other nodes would forward to the same leader, so the client stays."""
    _, proxies, driver = await three_addresses(trial)
    lock = trial.unique("busy")
    busy = Reply(503, {"reason": "BUSY", "message": "overloaded", "retry_after_ms": 100})
    for proxy in proxies:
        proxy.intercept = lambda request: busy if sum(len(one.holds(lock)) for one in proxies) < 5 else None
    await driver.acquire(lock)
    require(sum(bool(proxy.holds(lock)) for proxy in proxies) == 1, "the client left the node")


async def rejection(trial: Trial) -> None:
    _, proxies, driver = await three_addresses(trial)
    for proxy in proxies:
        proxy.intercept = lambda request: node_error(429, "LIMIT_REACHED", "too many leases")
    lock = trial.unique("rejected")
    await driver.start(lock).expect("rejected", containing="too many leases")
    require(sum(len(proxy.holds(lock)) for proxy in proxies) == 1, "the client repeated a request that any node rejects")


async def all_nodes_fail(trial: Trial) -> None:
    """Retries reuse their connections, instead of adding a handshake each to an outage."""
    _, proxies, driver = await three_addresses(trial)
    for proxy in proxies:
        proxy.intercept = lambda request: node_error(503, "NOT_READY") if request.call == "hold" else None
    start, waiters = time.monotonic(), [driver.start(trial.unique("early"), ttl_ms=30_000) for _ in range(20)]
    await until("the holds have retried", lambda: all(sum(len(proxy.holds(one.lock)) for proxy in proxies) > 15 for one in waiters))
    upgrades, seconds = sum(proxy.upgrades for proxy in proxies), time.monotonic() - start
    require(upgrades <= len(proxies) * (seconds + 3), f"the client connected {upgrades} times in {seconds:.1f} s")


async def unknown_host(trial: Trial) -> None:
    await trial.set_host_names({})
    await (await trial.driver("missing.example.test:7402")).start("orders", wait=0).expect("unavailable", containing="missing.example.test")


SCENARIOS = [
    Scenario("gateway-without-nodes", gateway_without_nodes),
    Scenario("no-quorum", no_quorum, MIXED),
    Scenario("retry-after", retry_after),
    Scenario("unavailable-messages", unavailable_messages, heavy_in=["java"]),
    Scenario("unknown-host", unknown_host, ALL),
    Scenario("all-nodes-fail", all_nodes_fail),
    Scenario("overloaded-node", overloaded_node),
    Scenario("rejection-is-final", rejection),
]
