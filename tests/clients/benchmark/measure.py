"""Runs a driver, and samples its cycles and latency together with the CPU time and memory of all processes."""

from __future__ import annotations

import asyncio
import math
import re
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from harness.checks import Failure, Hang, require
from harness.driver import Driver, DriverProcess
from harness.transcript import Transcript

from .build import Program
from .rows import SYSTEMS, Row
from .servers import Servers

# Before each measurement: new clients open their connections and find the leader.
SETTLE_SECONDS = 0.3
SOAK_INTERVAL_SECONDS = 15
# The lines of a transcript that only poll the load.
COUNT = re.compile(r"> (count|latency) |< \w+ (cycles|latency) ")


class Sample(NamedTuple):
    cycles: int
    seconds: float
    server_cpu_seconds: float
    client_cpu_seconds: float


class Result(NamedTuple):
    rate: float  # cycles per second
    server_cpu_us: float  # per cycle, summed over the nodes
    client_cpu_us: float  # per cycle
    p50_ms: float  # of an acquire; NaN except in Go
    p99_ms: float


def cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns on Linux. The 10 ms ticks of /proc are too coarse for a low rate."""
    return time.clock_gettime(~pid << 3 | 2)


def memory_mib(pid: int, field: str) -> str:
    kib = Path(f"/proc/{pid}/status").read_text().partition(f"\n{field}:")[2].split()[0]
    return f"{int(kib) / 1024:,.0f}"


class Load:
    """A driver's process. It serves all rounds of a row, so JIT-compiled code stays compiled."""

    def __init__(self, servers: Servers, row: Row, driver: Driver) -> None:
        self._servers, self._row, self._driver = servers, row, driver

    async def start(self, system: str) -> None:
        row, addresses = self._row, await self._servers.addresses(system)
        self._pids = self._servers.pids(SYSTEMS[system].server)
        library = SYSTEMS[system].library
        self._handle = self._driver.load(library, addresses, row.callers, row.clients, row.is_hot, rate=row.rate, hold=row.hold_ms)
        await self._handle.until_cycles(min(row.callers, row.rate or row.callers))
        await asyncio.sleep(SETTLE_SECONDS)

    async def measure(self, seconds: int) -> Result:
        await self._latency()  # discards earlier acquires
        before = await self._sample()
        await asyncio.sleep(seconds)
        used = Sample._make(end - start for start, end in zip(before, await self._sample()))
        require(used.cycles, f"no cycle completed in {seconds} s: is the machine overloaded, or the rate too low for --seconds?")
        server_us, client_us = (cpu / used.cycles * 1e6 for cpu in (used.server_cpu_seconds, used.client_cpu_seconds))
        return Result(used.cycles / used.seconds, server_us, client_us, *await self._latency())

    async def stop(self) -> None:
        await self._handle.send("cancel").expect("ended")

    async def _latency(self) -> tuple[float, float]:
        return await self._handle.latency() if self._row.language == "go" else (math.nan, math.nan)

    async def _sample(self) -> Sample:
        cycles, seconds = await self._handle.count()
        self._servers.check()
        return Sample(cycles, seconds, sum(map(cpu_seconds, self._pids)), cpu_seconds(self._driver.process.pid))


@asynccontextmanager
async def spawn(servers: Servers, program: Program, row: Row) -> AsyncIterator[Load]:
    transcript = Transcript()
    try:
        async with AsyncExitStack() as cleanup:
            yield Load(servers, row, Driver(await DriverProcess.start(program.command, {}, transcript, cleanup), transcript))
    except (Failure, Hang) as error:
        servers.check()
        raise Failure("\n".join([f"{row}: {error}", *(line for line in transcript.lines if not COUNT.search(line))])) from None


async def compare(
    servers: Servers, program: Program, row: Row, systems: list[str], rounds: int, seconds: int, warm_up_seconds: int
) -> dict[str, list[Result]]:
    """Returns each system's results, one per round."""
    results: dict[str, list[Result]] = {system: [] for system in systems}
    async with spawn(servers, program, row) as load:
        for system in systems if warm_up_seconds else []:
            await load.start(system)
            await asyncio.sleep(warm_up_seconds)
            await load.stop()
        for number in range(rounds):
            # Every other round runs backwards, so that no system always follows the same one.
            for system in reversed(systems) if number % 2 else systems:
                await load.start(system)
                results[system].append(await load.measure(seconds))
                await load.stop()
    return results


async def soak(servers: Servers, program: Program, row: Row, seconds: int) -> None:
    """Prints a Markdown table with one line per interval. Rounds the duration up to whole intervals."""
    pids = servers.pids("Leasehold")
    print(f"{row}. The leader at the start is node {(await servers.clusters['Leasehold'].leader()).number}.\n")
    print("| Seconds | Cycles/s | × first interval | Server CPU, µs per cycle | Resident memory of nodes 1, 2, 3, MiB |")
    print("| ---: | ---: | ---: | ---: | ---: |", flush=True)
    async with spawn(servers, program, row) as load:
        await load.start("leasehold")
        first_rate = 0.0
        for start in range(0, seconds, SOAK_INTERVAL_SECONDS):
            end = start + SOAK_INTERVAL_SECONDS
            result = await load.measure(SOAK_INTERVAL_SECONDS)
            first_rate = first_rate or result.rate
            memory = ", ".join(memory_mib(pid, "VmRSS") for pid in pids)
            print(f"| {end} | {result.rate:,.0f} | {result.rate / first_rate:.2f} | {result.server_cpu_us:,.0f} | {memory} |", flush=True)
        await load.stop()
    print(f"\nThe last {SOAK_INTERVAL_SECONDS} s had {result.rate / first_rate:.2f} times the rate of the first.")
    print(f"Peak resident memory: {', '.join(memory_mib(pid, 'VmHWM') for pid in pids)} MiB.")
