"""Runs a driver, and samples its cycles together with the CPU time and memory of all processes."""

from __future__ import annotations

import os
import secrets
import select
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from .build import ENVIRONMENT, Driver
from .rows import SYSTEMS, Row
from .servers import Servers

RESPONSE_SECONDS_MAX = 60
# Before each measurement: new clients open their connections and find the leader.
SETTLE_SECONDS = 0.3
SOAK_INTERVAL_SECONDS = 30


class Sample(NamedTuple):
    cycles: int
    seconds: float
    server_cpu_seconds: float
    client_cpu_seconds: float


class Result(NamedTuple):
    rate: float  # cycles per second
    server_cpu_us: float  # per cycle, summed over the nodes
    client_cpu_us: float  # per cycle


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def memory_mib(pid: int, field: str) -> str:
    kib = Path(f"/proc/{pid}/status").read_text().partition(f"\n{field}:")[2].split()[0]
    return f"{int(kib) / 1024:,.0f}"


class Load:
    """A driver's process. It serves all rounds of a row, so JIT-compiled code stays compiled."""

    def __init__(self, servers: Servers, row: Row, process: subprocess.Popen[str]) -> None:
        self._servers, self._row, self._process = servers, row, process
        self._system = ""

    def start(self, system: str) -> None:
        self._system, row = system, self._row
        addresses, names = ",".join(self._servers.addresses(system)), "hot" if row.is_hot else "new"
        self._request(f"start {SYSTEMS[system].library} {addresses} {row.callers} {row.clients} {names} {secrets.token_hex(4)}-")
        time.sleep(SETTLE_SECONDS)
        deadline = time.monotonic() + RESPONSE_SECONDS_MAX
        while self._request("count").cycles < row.callers:
            if time.monotonic() > deadline:
                sys.exit(f"{self}: fewer than {row.callers} cycles completed in {RESPONSE_SECONDS_MAX} s")
            time.sleep(0.05)

    def measure(self, seconds: int) -> Result:
        before = self._request("count")
        time.sleep(seconds)
        used = Sample._make(end - start for start, end in zip(before, self._request("count")))
        if not used.cycles:
            sys.exit(f"{self}: no cycle completed in {seconds} s: is the machine overloaded?")
        return Result(used.cycles / used.seconds, used.server_cpu_seconds / used.cycles * 1e6, used.client_cpu_seconds / used.cycles * 1e6)

    def stop(self) -> None:
        self._request("stop")

    def _request(self, command: str) -> Sample:
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin and stdout
        line = ""
        try:
            # Unbuffered, so that closing the pipe to an exited driver has nothing left to write.
            os.write(stdin.fileno(), f"{command}\n".encode())
            if select.select([stdout], [], [], RESPONSE_SECONDS_MAX)[0]:
                line = stdout.readline()
        except BrokenPipeError:
            pass
        self._servers.check()
        if not line:
            sys.exit(f"{self}: the driver exited, or did not respond to '{command.split()[0]}' in {RESPONSE_SECONDS_MAX} s")
        cycles, nanoseconds = map(int, line.split())
        server_cpu = sum(map(cpu_seconds, self._servers.pids(SYSTEMS[self._system].server)))
        return Sample(cycles, nanoseconds / 1e9, server_cpu, cpu_seconds(self._process.pid))

    def __str__(self) -> str:
        return f"{self._row}, {self._row.label(self._system)}"


@contextmanager
def spawn(servers: Servers, driver: Driver, row: Row) -> Iterator[Load]:
    with subprocess.Popen(driver.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=ENVIRONMENT, text=True) as process:
        try:
            yield Load(servers, row, process)
        finally:
            process.kill()


def compare(
    servers: Servers, driver: Driver, row: Row, systems: list[str], rounds: int, seconds: int, warm_up_seconds: int
) -> dict[str, list[Result]]:
    """Returns each system's results, one per round."""
    results: dict[str, list[Result]] = {system: [] for system in systems}
    with spawn(servers, driver, row) as load:
        for system in systems if warm_up_seconds else []:
            load.start(system)
            time.sleep(warm_up_seconds)
            load.stop()
        for number in range(rounds):
            # Every other round runs backwards, so that no system always follows the same one.
            for system in reversed(systems) if number % 2 else systems:
                load.start(system)
                results[system].append(load.measure(seconds))
                load.stop()
    return results


def soak(servers: Servers, driver: Driver, row: Row, seconds: int) -> None:
    """Prints a Markdown table with one line per interval."""
    pids = servers.pids("Leasehold")
    print(f"{row}. The leader at the start is node {servers.leader() + 1}.\n")
    print("| Seconds | Cycles/s | × first interval | Server CPU, µs per cycle | Resident memory of nodes 1, 2, 3, MiB |")
    print("| ---: | ---: | ---: | ---: | ---: |", flush=True)
    with spawn(servers, driver, row) as load:
        load.start("leasehold")
        first_rate = 0.0
        for start in range(0, seconds, SOAK_INTERVAL_SECONDS):
            end = min(start + SOAK_INTERVAL_SECONDS, seconds)
            result = load.measure(end - start)
            first_rate = first_rate or result.rate
            memory = ", ".join(memory_mib(pid, "VmRSS") for pid in pids)
            print(f"| {end} | {result.rate:,.0f} | {result.rate / first_rate:.2f} | {result.server_cpu_us:,.0f} | {memory} |", flush=True)
        load.stop()
    print(f"\nPeak resident memory: {', '.join(memory_mib(pid, 'VmHWM') for pid in pids)} MiB.")
