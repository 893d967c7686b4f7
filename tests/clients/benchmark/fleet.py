"""Measures what clients cost while they only hold a lock or wait for one. Each measurement has a new cluster."""

from __future__ import annotations

import asyncio
import resource
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from harness.checks import Failure, Hang, until
from harness.driver import Driver, DriverProcess, Handle
from harness.transcript import Transcript

from .build import Program
from .measure import cpu_seconds, memory_mib
from .rows import SYSTEMS
from .servers import Servers

TTL_SECONDS = 30
RAMP_SECONDS = 7.5
# The time from the end of the ramp to the start of the measurement.
SETTLE_SECONDS = 1.25
# Every lease that a fault ends has expired by then.
FAULT_SECONDS = TTL_SECONDS + 10
FAULTS = {"kill": signal.SIGKILL, "freeze": signal.SIGSTOP}
# A client may connect to all three nodes, so one process could run out of file descriptors. No group spans two processes.
CLIENTS_PER_DRIVER = 2000
SPARE_FILES = 1000
# Their sum is the number of clients that hold a lock or are queued. etcd has one key for each.
CLIENT_GAUGES = ("leasehold_grants", "leasehold_waiters", "etcd_debugging_mvcc_keys_total")


class Workload(NamedTuple):
    label: str
    system: str
    clients_per_lock: int = 1
    secure: bool = False

    def on_etcd(self) -> Workload:
        """etcd has one client, which uses gRPC, so the Go and gRPC holders have the same counterpart."""
        return self._replace(label="", system="etcd")


WORKLOADS = {
    "holders": Workload("Go holders", "leasehold"),
    "grpc": Workload("gRPC holders", "grpc"),
    "standbys": Workload("Go standbys, 10 per lock", "leasehold", clients_per_lock=10),
    "tls": Workload("Go holders over TLS", "leasehold", secure=True),
}


def raise_file_limit(clients: int) -> None:
    """The servers and drivers inherit the limit."""
    needed = max(clients, 3 * min(clients, CLIENTS_PER_DRIVER)) + SPARE_FILES
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit < needed:
        sys.exit(f"{clients} clients need {needed} open files, but the hard limit is {limit}: raise `ulimit -Hn`, or lower --clients")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))


def written_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().partition("\nwrite_bytes:")[2].split()[0])


class Fleet:
    """The clients of one measurement, in as many drivers as they need."""

    def __init__(self) -> None:
        self.handles: list[Handle] = []
        self._events: Counter[str] = Counter()

    async def start(
        self, program: Program, servers: Servers, workload: Workload, clients: int, variables: dict[str, str], cleanup: AsyncExitStack
    ) -> None:
        library, addresses = SYSTEMS[workload.system].library, ",".join(await servers.addresses(workload.system))
        firsts = range(0, clients, CLIENTS_PER_DRIVER)
        hosts = [await DriverProcess.start(program.command, variables, Transcript(), cleanup) for _ in firsts]
        for first, host in zip(firsts, hosts):
            count = min(CLIENTS_PER_DRIVER, clients - first)
            words = f"{library} {addresses} {count} {workload.clients_per_lock} {TTL_SECONDS * 1000} {RAMP_SECONDS * 1000:.0f} {first}-"
            self.handles.append(Driver(host, Transcript()).command("fleet", "", words))

    def events(self) -> Counter[str]:
        """Counts the events so far by kind. Prints the first error, and fails if a driver has exited."""
        for handle in self.handles:
            host = handle.driver.host
            if host.process.returncode is not None:
                raise Failure("\n".join([f"a driver exited with status {host.process.returncode}:", *host.errors[:20]]))
            while not host.events[handle.handle].empty():
                kind, text = host.events[handle.handle].get_nowait()
                if kind == "error" and not self._events[kind]:
                    print(f"warning: an acquire failed: {text}", file=sys.stderr)
                self._events[kind] += 1
        return self._events.copy()


async def measure(servers: Servers, fleet: Fleet, server: str, clients: int, seconds: int, fault: str | None) -> list[str]:
    """Returns the cells of a line. An overloaded server is a result, so clients that never get their lock are only counted."""
    await asyncio.sleep(RAMP_SECONDS + SETTLE_SECONDS)
    leader = await servers.leader(server)
    active = 0

    async def have_started() -> bool:
        nonlocal active
        metrics, events = await leader.metrics(), fleet.events()
        active = sum(int(float(metrics.get(gauge, 0))) for gauge in CLIENT_GAUGES)
        return active + events["error"] + events["lost"] >= clients

    with suppress(Hang):
        await until("all clients hold a lock or are queued", have_started, 0.5)
    nodes = sorted(servers.pids(server), key=lambda pid: pid != leader.pid)
    drivers = [handle.driver.process.pid for handle in fleet.handles]

    def sample() -> list[float]:
        servers.check()
        fleet.events()
        return [time.monotonic(), written_bytes(leader.pid), sum(map(cpu_seconds, drivers)), *map(cpu_seconds, nodes)]

    before = sample()
    await asyncio.sleep(seconds)
    elapsed, written, client_cpu, *node_cpu = (end - start for start, end in zip(before, sample()))
    cells = [f"{active:,}", *(f"{cpu / elapsed * 100:.1f}" for cpu in (sum(node_cpu), node_cpu[0], client_cpu))]
    cells += [" + ".join(memory_mib(pid, "RssAnon") for pid in nodes), f"{written / elapsed * 86_400 / 1e9:.1f}"]
    lost = fleet.events()["lost"]
    cells.append(f"{lost:,}")
    if fault:
        leader = await servers.leader(server)
        leader.process.send_signal(FAULTS[fault])
        await asyncio.sleep(FAULT_SECONDS)
        servers.check(ignored=leader.process)
        cells.append(f"{fleet.events()['lost'] - lost:,}")
    return [*cells, f"{fleet.events()['error']:,}"]


async def compare(
    binaries: dict[str, str], program: Program, directory: Path, workloads: list[Workload], clients: int, seconds: int, fault: str | None
) -> None:
    """Prints a Markdown table with a line for each workload on each server of `binaries`."""

    async def run(workload: Workload) -> list[str]:
        server = SYSTEMS[workload.system].server
        async with AsyncExitStack() as cleanup:
            servers = Servers(cleanup, Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=directory))), workload.secure)
            await servers.start({server: binaries[server]})
            fleet = Fleet()
            await fleet.start(program, servers, workload, clients, await servers.credentials(server), cleanup)
            return await measure(servers, fleet, server, clients, seconds, fault)

    print(f"{clients:,} clients with a TTL of {TTL_SECONDS} s, measured for {seconds} s. CPU is in % of a core.")
    print("Memory is anonymous resident memory, with the leader first.\n")
    columns = ["Holding or queued", "CPU of all nodes", "CPU of the leader", "CPU of the clients", "Memory of the nodes, MiB"]
    columns += ["Written by the leader, GB a day", "Locks lost", *([f"Locks lost after the {fault}"] if fault else []), "Failed acquires"]
    print(f"| Clients | Server | {' | '.join(columns)} |\n| --- | --- |{' ---: |' * len(columns)}", flush=True)
    results: dict[Workload, list[str]] = {}
    for workload in workloads:
        for variant in (workload, workload.on_etcd()):
            if (server := SYSTEMS[variant.system].server) in binaries:
                if variant not in results:
                    results[variant] = await run(variant)
                print(f"| {workload.label} | {server} | {' | '.join(results[variant])} |", flush=True)
