"""Measures 2,000 clients that each hold a lock over their own connection, with default settings, through a crash of the leader."""

from __future__ import annotations

import asyncio
import json
import signal
from functools import partial

from harness.checks import require_equal
from harness.cluster import Cluster
from harness.driver import Driver, Handle
from harness.trial import Scenario, Trial
from launcher.cluster import Node

from .steps import node_cpu_s

PROCESSES, CLIENTS_PER_PROCESS = 4, 500
MEASURE_S = 10
# Longer than the default TTL, so that a lock that is no longer renewed has expired.
AFTER_CRASH_S = 35


async def _describe_cost(nodes: list[Node]) -> str:
    before = [node_cpu_s(node) for node in nodes]
    await asyncio.sleep(MEASURE_S)
    parts = []
    for node, start in zip(nodes, before):
        cpu, metrics = (node_cpu_s(node) - start) / MEASURE_S, await node.metrics()
        connections = sum(int(value) for name, value in metrics.items() if name.startswith("leasehold_connections{"))
        role = "leader" if metrics["leasehold_is_leader"] == "1" else "follower"
        parts.append(f"{role} {cpu:.0%} of a core, {int(metrics['leasehold_memory_bytes']) >> 20} MiB, {connections} connections")
    return "; ".join(parts)


async def fleet(trial: Trial, secure: bool) -> None:
    cluster = Cluster(trial.suite.options.binary, trial.directory / "cluster", secure=secure)
    await cluster.start(3, trial.cleanup, default_timeouts=True)
    if secure:
        await trial.set_token(cluster)
        trial.set_ca(cluster.ca)
    holds: list[Handle] = []

    async def start_process() -> None:
        host = (await trial.driver(",".join(map(trial.address, cluster.nodes)))).host
        for _ in range(CLIENTS_PER_PROCESS):
            holds.append(await Driver(host, trial.transcript, trial.unique("pod"), ttl_ms=0).acquire(trial.unique("lock")))

    await asyncio.gather(*(start_process() for _ in range(PROCESSES)))
    trial.report = await _describe_cost(cluster.nodes)
    leader = await cluster.leader()
    await leader.stop(signal.SIGKILL)
    cluster.nodes.remove(leader)
    await asyncio.sleep(AFTER_CRASH_S)
    for hold in holds:
        await hold.check()
    locks = json.loads(await cluster.cli("ls", "-o", "json"))
    tokens = {lock["name"]: [int(holder["token"]) for holder in lock["holders"]] for lock in locks}
    require_equal([hold.lock for hold in holds if tokens.get(hold.lock) != [hold.token]], [])


# Python's clients share the connections of their process. On two cores, 2,000 Java clients time out while they start, and
# Node.js cannot make the TLS handshakes of 500 clients per process in time.
SCENARIOS = [
    Scenario("two-thousand-clients", partial(fleet, secure=False), ("go", "typescript"), optional=True),
    Scenario("two-thousand-clients-tls", partial(fleet, secure=True), ("go",), optional=True),
]
