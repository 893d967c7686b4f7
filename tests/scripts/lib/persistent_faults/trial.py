"""One fault on one new cluster. Runs as the first process of new PID, mount and network namespaces."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import re
import signal
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from launcher.hosts import require_isolated
from launcher.processes import output, start_logged

from .faults import FAULTS, Target
from .node import PORTS, Node, SetupError, create_nodes, until
from .systems import SYSTEMS, System

GAP_S_MAX = 3
PROBE_INTERVAL_S = 0.1
# A sick node may never finish its shutdown.
APPROVED_STOP_TIMEOUT_S = 5
AFTER_STOP_S = GAP_S_MAX + 2
# The firewall identifies holders by their group id.
HOLDER_GID_BASE = 42400
# The nodes at the end of the observation. If a healthy node leads, it is the first. Further healthy followers are
# interchangeable with the second, so they have no position.
POSITIONS = ("sick", "first healthy", "second healthy")


@dataclass
class Plan:
    system: str
    cell: str
    nodes: int
    has_dead_follower: bool
    seconds: float
    logs: str
    # The positions whose stop an earlier trial of this cell has checked.
    checked_stops: list[str]


@dataclass
class Outcome:
    gap_s: float
    # Whether the longest gap lasted until the end of the observation.
    is_gap_open: bool
    holders: int
    lost_locks: list[str]
    elections: int
    health: str
    # The status of /readyz by position, or 0 without a response.
    readiness: list[int]
    approved_stops: list[str]
    stopped: str | None = None
    stop_gap_s: float = 0


class Probes:
    """Requests locks through the nodes in turn, without waiting for earlier responses."""

    def __init__(self, system: System, nodes: list[Node]) -> None:
        self._system, self._nodes = system, nodes
        self._started_at = time.monotonic()
        self._grants: dict[Node, list[float]] = {node: [] for node in nodes}
        self._tasks = [asyncio.create_task(self._send())]

    def finish(self) -> tuple[float, bool]:
        """Returns the longest time without a grant, and whether it is still going on."""
        for task in self._tasks:
            if not task.cancel():
                task.result()
        for node, times in self._grants.items():
            logging.info("%d grants through %s, longest gap %.1f s", len(times), node.name, max(self._gaps(times)))
        gaps = self._gaps(sorted(itertools.chain(*self._grants.values())))
        return max(gaps), gaps[-1] == max(gaps)

    def _gaps(self, times: list[float]) -> list[float]:
        return [end - start for start, end in zip([self._started_at, *times], [*times, time.monotonic()])]

    async def _send(self) -> None:
        for node in itertools.cycle(self._nodes):
            self._tasks.append(asyncio.create_task(self._probe(node)))
            due = time.monotonic() + PROBE_INTERVAL_S
            await asyncio.sleep(PROBE_INTERVAL_S)
            if (delay := time.monotonic() - due) > PROBE_INTERVAL_S:
                logging.warning("a probe is %.1f s late: the machine is overloaded", delay)

    async def _probe(self, node: Node) -> None:
        if await self._system.grant(node):
            self._grants[node].append(time.monotonic())


async def run(plan: Plan) -> Outcome:
    require_isolated()
    _cancel_when_runner_exits()
    fault, role = plan.cell.split("/")
    system = SYSTEMS[plan.system](await create_nodes(plan.nodes, Path(plan.logs)))
    await _start_cluster(system)
    first_term, (leader, follower, other_follower, *rest) = await _term_and_ranking(system, system.nodes)
    if plan.has_dead_follower:
        await _kill_follower(system, rest.pop())
    sick, first_healthy = (leader, follower) if role == "leader" else (follower, leader)
    healthy = [first_healthy, other_follower, *rest]
    holders = await _start_holders(system, {"on-sick": sick, "on-healthy": first_healthy}, Path(plan.logs))
    if await system.raft_state(leader) != (first_term, True):
        raise SetupError("the leader changed before the fault: try fewer --jobs")

    async with contextlib.AsyncExitStack() as cleanup:
        probes = Probes(system, healthy)
        await output("nft", "delete table holders")
        logging.info("injecting %s on %s; %s leads in term %d", fault, sick.name, leader.name, first_term)
        await FAULTS[fault].inject(Target(system, sick, other_follower, cleanup))
        logging.info("the fault is in effect")
        await asyncio.sleep(plan.seconds)

        term, healthy = await _term_and_ranking(system, healthy)
        nodes = dict(zip(POSITIONS, [sick, *healthy]))
        logging.info(
            "term %d; %s", term, "; ".join(f"{position}: {node.name}, exits {node.exit_codes}" for position, node in nodes.items())
        )
        health, readiness, approvals, are_free = await asyncio.gather(
            system.health(),
            asyncio.gather(*map(system.readiness, nodes.values())),
            asyncio.gather(*map(system.can_stop, nodes.values())),
            asyncio.gather(*(system.is_free(healthy[0], lock) for lock in holders)),
        )
        lost = [lock for lock, is_free in zip(holders, are_free) if is_free or holders[lock].returncode is not None]
        approved = list(itertools.compress(POSITIONS, approvals))
        outcome = Outcome(*probes.finish(), len(holders), lost, term - first_term, health, readiness, approved)
        # A healthy node is stopped first: that is the greater risk, and the next trial may not approve it.
        outcome.stopped = next((position for position in reversed(approved) if position not in plan.checked_stops), None)
        if outcome.stopped:
            outcome.stop_gap_s = await _measure_stop(system, nodes[outcome.stopped], [sick, *healthy])
        logging.info("%s", outcome)
    return outcome


def _cancel_when_runner_exits() -> None:
    """The runner holds the other end of stdin, so the trial cleans up even if the runner is killed."""
    loop, task = asyncio.get_running_loop(), asyncio.current_task()

    def cancel() -> None:
        assert task
        loop.remove_reader(sys.stdin)
        task.cancel()

    loop.add_reader(sys.stdin, cancel)


async def _start_cluster(system: System) -> None:
    for node in system.nodes:
        node.command = system.server_command(node)
        node.supervise()
    await system.form_cluster()

    async def is_healthy() -> bool:
        return all(await asyncio.gather(*map(system.grant, system.nodes))) and await system.health() == "healthy"

    await until("the cluster is healthy", is_healthy)


async def _kill_follower(system: System, node: Node) -> None:
    logging.info("killing %s", node.name)
    await node.stop(signal.SIGKILL)

    async def is_reported() -> bool:
        return await system.health() != "healthy"

    await until("the health check reports the dead follower", is_reported)


async def _term_and_ranking(system: System, nodes: list[Node]) -> tuple[int, list[Node]]:
    """Returns the highest term, and the nodes with the leader first if it is among them."""
    states = {}
    for node in nodes:
        if (state := await system.raft_state(node)) is None:
            raise SetupError(f"{node.name} has no fault, but does not report its term")
        states[node] = state
    return max(states.values()).term, sorted(nodes, key=lambda node: states[node], reverse=True)


async def _start_holders(system: System, first_nodes: dict[str, Node], logs: Path) -> dict[str, asyncio.subprocess.Process]:
    """Starts every client on each of these nodes, and returns the processes by lock name.

    A client gets all addresses and chooses among them, so the table `holders` rejects its connections to the other nodes.
    """
    await output("nft", "add table holders; add chain holders out { type filter hook output priority 0; }")
    holders = {}
    for suffix, node in first_nodes.items():
        gid = HOLDER_GID_BASE + node.number
        await output("nft", f"add rule holders out meta skgid {gid} ip daddr != {node.address} tcp dport {PORTS} reject with tcp reset")
        for lock, command in system.holder_commands(suffix).items():
            holders[lock] = await start_logged(logs / f"{lock}.log", "setpriv", f"--regid={gid}", "--clear-groups", *command)
    await until("all locks are held", lambda: all(re.search(f"(?m)^{lock}", (logs / f"{lock}.log").read_text()) for lock in holders))
    return holders


async def _measure_stop(system: System, node: Node, running: list[Node]) -> float:
    logging.info("stopping %s", node.name)
    probes = Probes(system, [other for other in running if other is not node])
    await node.stop_or_kill(APPROVED_STOP_TIMEOUT_S)
    await asyncio.sleep(AFTER_STOP_S)
    return probes.finish()[0]
