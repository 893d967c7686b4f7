"""The faults. Each function returns once it has evidence that its fault is in effect."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import resource
import signal
import subprocess
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from launcher.hosts import SCRATCH, drop_packets, has_dropped
from launcher.processes import start_logged
from launcher.slowdowns import delay_syncs, limit_cpu

from .node import PORTS, Node, until
from .systems import System

# The interfaces have an MTU of 1,500 bytes, and no ICMP message reports the drop.
OVERSIZED = "meta length > 1400"
ONE_IN_TEN = "numgen random mod 10 == 0"
# 100 times the millisecond that a sync takes on a cloud SSD.
SYNC_DELAY_MS = 100
CPU_PERCENT = 1
DOWNTIME_S = 3


@dataclass
class Target:
    system: System
    node: Node
    other_follower: Node
    # Undoes what would outlast the namespaces of the trial.
    cleanup: contextlib.AsyncExitStack


@dataclass
class Fault:
    title: str
    inject: Callable[[Target], Awaitable[None]]
    roles: tuple[str, ...] = ("leader", "follower")


async def drop(target: Target, inbound: str = "", outbound: str = "") -> None:
    others = [node for node in target.system.nodes if node is not target.node]
    hosts = await drop_packets(target.node, others, target.cleanup, inbound, outbound)

    async def is_in_effect() -> bool:
        return any([await has_dropped(host) for host in hosts])

    await until("a packet is dropped", is_in_effect)


async def close_ports(target: Target) -> None:
    await drop(target, inbound=f"tcp dport {PORTS}")


async def block_new_connections(target: Target) -> None:
    attempt = asyncio.create_task(until("a connection attempt fails", partial(_is_unresponsive, target)))
    await drop(target, inbound="tcp flags & (syn | ack) == syn")
    await attempt


async def cut_link(target: Target) -> None:
    other = target.other_follower
    # Followers need not exchange any packets, so a connection attempt provides the evidence.
    connect = f"while timeout 1 bash -c ': </dev/tcp/{other.address}/{other.http.port}'; do sleep 0.2; done"
    await start_logged(SCRATCH / "connect.log", *target.node.enter_network, "sh", "-c", connect)
    await drop(target, inbound=f"ip saddr {other.address}", outbound=f"ip daddr {other.address}")


async def hang_disk(target: Target) -> None:
    node = target.node
    # Synchronous, so that a cancellation cannot leave the file system frozen.
    subprocess.run(["fsfreeze", "--freeze", node.disk], check=True)
    target.cleanup.callback(lambda: subprocess.run(["fsfreeze", "--unfreeze", node.disk], check=True))
    await until("a thread is blocked on the disk", lambda: "D" in _thread_states(node))


async def fill_disk(target: Target) -> None:
    def fill_and_check() -> bool:
        with (target.node.disk / "filler").open("ab") as filler:
            for exponent in range(30, 11, -1):
                try:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, 1 << exponent)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
        return "no space left" in target.node.log.read_text().lower()

    # The probes first use up the space that the node has preallocated.
    await until("the node logs that its disk is full", lambda: asyncio.to_thread(fill_and_check))


async def slow_disk(target: Target) -> None:
    trace = await delay_syncs(target.node, SYNC_DELAY_MS, target.cleanup)
    await until("ten syncs are delayed", lambda: trace.read_text().count("(DELAYED)") >= 10)


async def restart(target: Target) -> None:
    await target.node.stop_or_kill()
    await target.node.process.wait()
    await asyncio.sleep(DOWNTIME_S)
    target.node.supervise()
    await until("the node grants again", lambda: target.system.grant(target.node))


async def freeze(target: Target) -> None:
    target.node.process.send_signal(signal.SIGSTOP)
    await until("all threads are stopped", lambda: _thread_states(target.node) == {"T"})


async def starve_cpu(target: Target) -> None:
    group = await limit_cpu(target.node, CPU_PERCENT, target.cleanup)
    await until("the node is throttled", lambda: "nr_throttled 0\n" not in (group / "cpu.stat").read_text())


async def exhaust_descriptors(target: Target) -> None:
    """Open descriptors keep working, but closing one does not make room for another."""
    resource.prlimit(target.node.process.pid, resource.RLIMIT_NOFILE, (3, 3))
    # The fault outlasts a restart. The dynamic loader needs one descriptor.
    target.node.command = ["prlimit", "--nofile=4", *target.node.command]
    await until("the node cannot accept a connection", partial(_is_unresponsive, target))


FAULTS = {
    "closed-ports": Fault("Inbound ports closed", close_ports),
    "no-new-connections": Fault("New inbound connections dropped", block_new_connections),
    "mtu": Fault("Large packets dropped", partial(drop, inbound=OVERSIZED, outbound=OVERSIZED)),
    "mtu-outbound": Fault("Large outbound packets dropped", partial(drop, outbound=OVERSIZED), ("leader",)),
    "cut-inbound": Fault("Cut off inbound", partial(drop, inbound="ip protocol tcp")),
    "cut-outbound": Fault("Cut off outbound", partial(drop, outbound="ip protocol tcp")),
    "cut-apart": Fault("Cut off from one follower", cut_link),
    "packet-loss": Fault("10 % packet loss each way", partial(drop, inbound=ONE_IN_TEN, outbound=ONE_IN_TEN)),
    "hung-disk": Fault("Disk hangs", hang_disk),
    "full-disk": Fault("Disk full", fill_disk),
    "slow-disk": Fault("Disk takes 100 ms per sync", slow_disk),
    "starved-cpu": Fault("Starved of CPU", starve_cpu),
    "no-descriptors": Fault("Out of file descriptors", exhaust_descriptors),
    "restart": Fault("Planned stop and return", restart),
    "frozen": Fault("Frozen", freeze),
}


async def _is_unresponsive(target: Target) -> bool:
    return await target.system.readiness(target.node) == 0


def _thread_states(node: Node) -> set[str]:
    states = set()
    for path in Path(f"/proc/{node.process.pid}/task").glob("*/stat"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            states.add(path.read_text().rpartition(") ")[2][0])
    return states
