"""Watches and reads while nodes fail."""

from __future__ import annotations

import contextlib
from functools import partial

from harness.checks import require, require_equal, until
from harness.cluster import Cluster
from harness.driver import Handle
from harness.proxy import Proxy, Reply, Request, node_error
from harness.trial import ALL_APIS, Scenario, Trial

from .steps import one_node, several_addresses, three_addresses

LOCK = "scheduler"


async def require_leader(leaders: Handle, cluster: Cluster) -> None:
    token = "none"
    while token == "none":
        token = (await leaders.expect("leader"))[1].split()[0]
    require([token] == list(map(str, await cluster.tokens(LOCK))), f"the watch reported the wrong leader: {token}")


async def watch_across_restore(trial: Trial) -> None:
    binary, backup = trial.suite.options.binary, trial.directory / "backup"
    lost = Cluster(binary, trial.directory / "lost", secure=False)
    restored = Cluster(binary, trial.directory / "restored", secure=False, backup=backup)
    async with contextlib.AsyncExitStack() as lost_nodes:
        await lost.start(1, lost_nodes)
        await lost.hold(LOCK)
        backup.write_text(await lost.cli("cluster", "backup") + "\n")
        proxy = await trial.proxy(lost.nodes[0])
        driver = await trial.driver(proxy.address)
        events, leaders = await driver.watch(LOCK), await driver.watch(LOCK, "watch-leader")
        await require_leader(leaders, lost)
        proxy.hung = True
        revision = (await lost.call("lock", name=LOCK))["revision"]

    trial.step("the new log grows past the revision of the watches")
    await restored.start(1, trial.cleanup)
    leader = await restored.hold(LOCK)
    for _ in range(revision):
        await restored.hold(trial.unique("other"))
    proxy.cut()
    proxy.node, proxy.hung = restored.nodes[0], False
    await events.expect("gap")
    await require_leader(leaders, restored)

    trial.step("both watches continue")
    await restored.hold(LOCK)
    await restored.release(leader)
    await events.expect("event")
    await require_leader(leaders, restored)


def _polls(proxy: Proxy) -> list[Request]:
    return [request for request in proxy.requests if request.call == "watch" and request.is_open_long_poll]


async def polled_proxy(proxies: list[Proxy]) -> Proxy:
    await until("the watch polls", lambda: any(map(_polls, proxies)))
    return next(filter(_polls, proxies))


async def require_events(cluster: Cluster, watch: Handle) -> None:
    await cluster.release(await cluster.hold(watch.lock))
    for event in ("granted", "released"):
        await watch.expect("event", containing=event)


# Responses that another node may not give.
ERRORS = {
    "restarted": node_error(410, "REVISION_GONE"),
    "older": node_error(404, "UNKNOWN_CALL"),
    "leaderless": node_error(503, "WATCH_ADRIFT"),
    "other-server": Reply(200, {}),
}


async def resumes(trial: Trial, fault: str) -> None:
    cluster, proxies, driver = await three_addresses(trial)
    watch = await driver.watch(trial.unique("watched"))
    if trial.uses_http:
        failed = await polled_proxy(proxies)
    else:
        await require_events(cluster, watch)
        failed = max(proxies, key=lambda proxy: proxy.traffic)
    if fault == "hung":
        failed.hung = True
    elif fault == "crashed":
        await failed.close()
    else:
        failed.intercept = lambda request: ERRORS[fault] if request.call in ("watch", "lock") else None
        failed.cut()
    for _ in range(2):
        await require_events(cluster, watch)
    require((await driver.get(watch.lock))["is_free"], "the read did not reach a node")


async def outlasts_outage(trial: Trial) -> None:
    """A new watch or a read fails after 10 s, but a running watch keeps retrying."""
    cluster, proxy, driver = await one_node(trial)
    watch = await driver.watch(trial.unique("watched"))
    proxy.intercept = lambda request: Reply(404, "404 page not found")
    proxy.cut()
    for started in [driver.command(verb, watch.lock) for verb in ("get", "watch")]:
        await started.expect("unavailable", containing="from a proxy")
    failures = len(proxy.requests)
    await until("the watch is still retrying", lambda: len(proxy.requests) > failures + 1)
    proxy.intercept = lambda request: None
    await require_events(cluster, watch)


async def gap(trial: Trial) -> None:
    """The watch reports a gap only if no working node has the events, and then continues."""
    cluster, (down, *others), driver = await three_addresses(trial)
    watch = await driver.watch(trial.unique("watched"))
    revision = _polls(await polled_proxy([down, *others]))[-1].body["after"]
    await down.close()
    for proxy in others:
        proxy.intercept = lambda request: ERRORS["restarted"] if request.body.get("after") else None
        proxy.cut()
    await cluster.release(await cluster.hold(watch.lock))
    await watch.expect("gap")
    for proxy in others:
        proxy.intercept = lambda request: ERRORS["restarted"] if request.body.get("after") == revision else None
    await require_events(cluster, watch)


async def rejected(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    watch = await driver.watch(trial.unique("watched"))
    proxy.intercept = lambda request: node_error(403, "ACCESS_DENIED", "the role was revoked")
    proxy.cut()
    await watch.expect("rejected", containing="the role was revoked")
    proxy.intercept = lambda request: ERRORS["older"]
    await driver.command("watch", watch.lock).expect("rejected", "unavailable", "error", containing="upgrade")


async def many_watches(trial: Trial) -> None:
    """Watches do not use up the connections of locks or reads."""
    _, _, driver = await one_node(trial)
    lock = trial.unique("idle")
    for watch in [driver.command("watch", lock) for _ in range(110)]:
        await watch.expect("started")
    await (await driver.acquire(trial.unique("other"), wait=0)).release("ok")
    require_equal((await driver.get(lock))["holders"], [])


async def large_read(trial: Trial) -> None:
    """A response to a read may exceed the size limit of a response to a hold, and a value may be binary."""
    cluster, proxy, driver = await one_node(trial)
    lock = trial.unique("large")
    await cluster.hold(lock)
    body = await cluster.call("lock", name=lock)
    body["holders"] = [{**body["holders"][0], "metadata": "m" * 1000, "value": None, "value_hex": "ff01"}] * 600
    proxy.intercept = lambda request: Reply(200, {**body, "future_field": "x" * 2_000_000})
    require_equal(len((await driver.get(lock))["holders"]), 600)


async def list_uses_full_pages(trial: Trial) -> None:
    """A node's default page has only 100 locks."""
    _, proxy, driver = await one_node(trial)
    await driver.read("list", trial.unique("empty"))
    require_equal({request.body.get("page_size") for request in proxy.requests if request.call == "locks"}, {1_000})


async def read_limit(trial: Trial) -> None:
    """The limit of 10 s ends a read within a round. It allows for four timeouts."""
    proxies, nodes = await several_addresses(trial, (await trial.cluster()).nodes * 7, one_name=False)
    for proxy in proxies:
        proxy.hung = True
    await (await trial.driver(nodes)).command("get", LOCK).expect("unavailable", containing="timed out")
    require(not all(proxy.requests for proxy in proxies), "the read finished its round")


async def read_burst(trial: Trial) -> None:
    """The last reads wait for a connection for over 10 s, which is no failure while the node serves the others."""
    _, proxy, driver = await one_node(trial)
    proxy.delay_s, connections = 0.7, 16 if trial.language == "python" else 50
    for read in [driver.command("get", LOCK) for _ in range(16 * connections)]:
        await read.expect("result")


SCENARIOS = [
    Scenario("read-limit", read_limit),
    Scenario("read-burst", read_burst, heavy_in=["java"]),
    Scenario("watch-outlasts-outage", outlasts_outage),
    Scenario("watch-gap", gap),
    *(Scenario(f"watch-leaves-{fault}-node", partial(resumes, fault=fault), ALL_APIS) for fault in ("hung", "crashed")),
    *(Scenario(f"watch-leaves-{fault}-node", partial(resumes, fault=fault)) for fault in ERRORS),
    Scenario("watch-across-restore", watch_across_restore, ALL_APIS),
    Scenario("watch-rejected", rejected),
    Scenario("watch-many", many_watches, ("go", "asyncio", "typescript", "java"), heavy_in=["java"]),
    Scenario("read-large", large_read),
    Scenario("list-full-pages", list_uses_full_pages),
]
