"""A server with its own network namespace and disk. The namespace of the trial routes between servers and runs the clients."""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import Awaitable, Sequence
from pathlib import Path
from typing import Callable

from harness.processes import Word, environment, output

# A tmpfs that ends with the trial. The disk images are in it, so that concurrent trials do not compete for one disk.
SCRATCH = Path("/run")
# As in deploy/systemd/leasehold.service.
RESTART_DELAY_S, STOP_TIMEOUT_S = 3, 20
REQUEST_TIMEOUT_S = 3
SETUP_TIMEOUT_S = 60


class SetupError(Exception):
    """The trial did not reach the state that it is meant to measure."""


class Node:
    process: asyncio.subprocess.Process
    _supervisor: asyncio.Task[None]

    def __init__(self, number: int, logs: Path) -> None:
        self.number = number
        self.name = f"node-{number}"
        self.address = f"10.77.{number}.2"
        self.disk = SCRATCH / self.name
        self.log = logs / f"{self.name}.log"
        self.enter_network = ["nsenter", f"--net=/run/netns/{self.name}"]
        self.command: Sequence[Word] = ()
        self.exit_codes: list[int] = []

    async def create(self) -> None:
        name, router = self.name, f"10.77.{self.number}.1"
        for command in (
            f"ip netns add {name}",
            # Without segmentation offload, the firewall sees packets of the size that they have on a wire.
            f"ip link add {name} up gso_max_segs 1 type veth peer name eth0 gso_max_segs 1 netns {name}",
            f"ip addr add {router}/24 dev {name}",
            f"ip -n {name} addr add {self.address}/24 dev eth0",
            f"ip -n {name} link set lo up",
            f"ip -n {name} link set eth0 up",
            f"ip -n {name} route add default via {router}",
            f"mkfs.ext4 -q -m 0 -b 4096 {self.disk}.img 2G",
            f"mount -o loop,noinit_itable,X-mount.mkdir {self.disk}.img {self.disk}",
        ):
            await output(*command.split())

    def start(self) -> None:
        self._supervisor = asyncio.create_task(self._supervise())

    async def stop(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        self._supervisor.cancel()
        with contextlib.suppress(ProcessLookupError):
            self.process.terminate()
            try:
                await asyncio.wait_for(self.process.wait(), timeout_s)
            except asyncio.TimeoutError:
                # There is no wait for the exit, because a process cannot exit while its disk hangs.
                self.process.kill()

    async def http(self, port: int, path: str, fields: object = None) -> tuple[int, str]:
        """Sends a request on a new connection. Returns the status, which is 0 without a response, and the body."""
        method, body = ("GET", "") if fields is None else ("POST", json.dumps(fields))
        headers = f"Host: {self.address}:{port}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"

        async def exchange() -> bytes:
            reader, writer = await asyncio.open_connection(self.address, port)
            with contextlib.closing(writer):
                writer.write(f"{method} {path} HTTP/1.0\r\n{headers}\r\n{body}".encode())
                return await reader.read()

        try:
            head, _, reply = (await asyncio.wait_for(exchange(), REQUEST_TIMEOUT_S)).decode().partition("\r\n\r\n")
        except (OSError, asyncio.TimeoutError):
            return 0, ""
        return int(head.split()[1]) if head else 0, reply

    async def _supervise(self) -> None:
        while True:
            self.process = await spawn(self.log, *self.enter_network, *self.command)
            self.exit_codes.append(await self.process.wait())
            await asyncio.sleep(RESTART_DELAY_S)


async def create_nodes(logs: Path) -> list[Node]:
    await output("mount", "-t", "tmpfs", "tmpfs", SCRATCH)
    await output("ip", "link", "set", "lo", "up")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    nodes = [Node(number, logs) for number in (1, 2, 3)]
    for node in nodes:
        await node.create()
    return nodes


async def spawn(log: Path, *command: Word) -> asyncio.subprocess.Process:
    """Starts a process that appends to `log`. It ends with the PID namespace of the trial at the latest."""
    with log.open("ab") as file:
        return await asyncio.create_subprocess_exec(*command, env=environment(), stdin=asyncio.subprocess.DEVNULL, stdout=file, stderr=file)


async def until(description: str, condition: Callable[[], bool | Awaitable[bool]]) -> None:
    deadline = time.monotonic() + SETUP_TIMEOUT_S
    while time.monotonic() < deadline:
        result = condition()
        if result if isinstance(result, bool) else await result:
            return
        await asyncio.sleep(0.25)
    raise SetupError(f"timed out waiting until {description}")
