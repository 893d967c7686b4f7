"""The machines of one cluster, each with a loopback address and a config file, and the commands of its admin host.

They do not use cluster.sh, because the procedures under test edit the config files and start the nodes themselves.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import json
import random
import shutil
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from launcher.cluster import Address, Node
from launcher.processes import DEADLINE_S, Hang, Result, Word, bounded, kill, run, until

# Not the default ports, on which a developer's own node may listen for all addresses.
PORTS = 27400, 27401, 27402
# The exit code of a rejected command, and of a node that was removed or whose cluster was replaced.
EXIT_REJECTED = 65
EXIT_UNAVAILABLE = 69
# How the cluster reports a node on a busy machine.
BUSY = "keeps pausing"


class Failure(Exception):
    """The cluster did not behave as the manual describes."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


class Site:
    """What the installations of one sequence share: a directory, a subnet of loopback addresses, and the running machines."""

    def __init__(self, binary: Path, directory: Path, cleanup: contextlib.AsyncExitStack) -> None:
        self.binary, self.directory, self.cleanup = binary, directory, cleanup
        # A process of these machines must not exit.
        self.running: set[Machine] = set()
        self._subnet, self._hosts = self._reserve_subnet(), itertools.count(1)

    def _reserve_subnet(self) -> str:
        while True:
            subnet = f"127.{random.randrange(128, 255)}.{random.randrange(256)}"
            reservation = self.cleanup.enter_context(socket.socket())
            try:
                reservation.bind((f"{subnet}.254", PORTS[0]))
                return subnet
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise

    def new_address(self) -> str:
        return f"{self._subnet}.{next(self._hosts)}"

    def note(self, text: str) -> None:
        with (self.directory / "steps.log").open("a") as log:
            print(time.strftime("%H:%M:%S", time.gmtime()), text, file=log)

    async def run(self, *words: Word, stdin: bytes = b"") -> Result:
        return await run(self.binary, *words, stdin=stdin)

    async def output(self, *words: Word) -> str:
        result = await self.run(*words)
        require(result.code == 0, f"`leasehold {' '.join(map(str, words[:3]))}` failed with {result}")
        return result.out


class Machine(Node):
    """A host or a pod. `configure` writes its attributes to the config file, which the node reads only when it starts."""

    def __init__(self, site: Site, number: int, ip: str, role: str) -> None:
        directory = site.directory / f"{role}-{number}-at-{ip}"
        directory.mkdir(exist_ok=True)
        grpc, peer, http = (Address(ip, port) for port in PORTS)
        super().__init__(number, directory, grpc, peer, http, timeout_s=3)
        self.site, self.ip, self.name = site, ip, f"{role} node {number} at {ip}"
        self.data, self.secret, self.size_file = directory / "data", directory / "secret", directory / "size"
        self.config = directory / "leasehold.toml"
        self.settings: dict[str, object] = {}

    def configure(self, peers: str) -> None:
        own = {"node-id": self.number, "peers": peers, "data-dir": self.data}
        settings = {**own, "listen": self.grpc, "peer-listen": self.peer, "http-listen": self.http, **self.settings}
        self.command = [self.site.binary, "serve", "--config", self.config]
        if self.size_file.exists():
            self.command = [*self.command, "--cluster-size-file", self.size_file]
        values = {key: value if isinstance(value, int) else str(value) for key, value in settings.items()}
        self.config.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items()))

    async def boot(self, must_run: bool = True) -> None:
        self.site.note(f"  start {self.name}")
        await self.start(self.site.cleanup)
        if must_run:
            self.site.running.add(self)

    async def shut_down(self) -> None:
        self.site.note(f"  stop {self.name}")
        self.site.running.discard(self)
        if self.process.returncode is None:
            await self.stop()

    async def crash(self) -> None:
        self.site.note(f"  kill {self.name}")
        self.site.running.discard(self)
        await kill(self.process)

    def move_data_aside(self) -> None:
        if self.data.exists():
            self.data.rename(self.directory / f"data.old-{time.time_ns()}")

    async def readiness(self) -> str:
        return (await self.request("/readyz", tls=False))[1].strip()

    async def until_ready(self) -> None:
        async def is_ready() -> bool:
            return await self.readiness() == "ok"

        try:
            await until(f"{self.name} is ready", is_ready, 0.1)
        except Hang as hang:
            raise Failure(f"{hang}: {await self.readiness()}") from None

    async def until_rejected(self) -> None:
        code = await bounded(f"{self.name} exits", self.process.wait())
        require(code == EXIT_REJECTED, f"{self.name} exited with {code} instead of {EXIT_REJECTED}: {self.last_line()}")

    def last_line(self) -> str:
        return self.log.read_text().strip().rpartition("\n")[2]


def replace_file(path: Path, text: str) -> None:
    """Writes a private file so that a reader never sees a part of it."""
    draft = path.with_suffix(".new")
    draft.touch(0o600)
    draft.write_text(text)
    draft.replace(path)


class Installation:
    """The machines that an operator considers to be one cluster."""

    def __init__(self, site: Site, role: str, secret: Path | None) -> None:
        self.site, self.role, self.secret = site, role, secret
        self.machines: list[Machine] = []

    def prepare(self, number: int, settings: dict[str, object], ip: str | None = None) -> Machine:
        """Installs the secret and `settings` on a machine, which is new unless it has the address `ip`."""
        machine = Machine(self.site, number, ip or self.site.new_address(), self.role)
        machine.settings = dict(settings)
        if self.secret:
            shutil.copy(self.secret, machine.secret)
            machine.settings["secret-file"] = machine.secret
        self.machines = sorted([*self.machines, machine], key=lambda member: member.number)
        return machine

    def configure(self, *machines: Machine) -> None:
        """Writes the config files of `machines`, or of all machines, with the current members as `peers`."""
        for machine in machines or self.machines:
            machine.configure(",".join(f"{member.number}={member.peer}" for member in self.machines))

    def flags(self, *machines: Machine) -> list[Word]:
        endpoints = ",".join(str(machine.grpc) for machine in machines or self.machines)
        return ["--endpoints", endpoints, *(["--secret-file", str(self.secret)] if self.secret else [])]

    async def run(self, *words: Word) -> Result:
        return await self.site.run(*words, *self.flags())

    async def output(self, *words: Word) -> str:
        return await self.site.output(*words, *self.flags())

    async def status(self) -> dict[str, Any]:
        """Returns the output of `cluster status`, without nodes if there is no response."""
        result = await self.run("cluster", "status", "-o", "json")
        return dict(json.loads(result.out)) if result.code == 0 else {"leader": None, "nodes": []}

    async def output_when_not_busy(self, *words: Word) -> str:
        """Repeats a command only while it is rejected because of a slow node, which the manual tells the operator to wait for."""
        deadline = time.monotonic() + 2 * DEADLINE_S
        while (result := await self.run(*words)).code != 0:
            is_slow = any(reason in result.out + result.errors for reason in (BUSY, "is lagging", "is about to stop"))
            require(is_slow and time.monotonic() < deadline, f"`leasehold {' '.join(map(str, words))}` failed with {result}")
            await asyncio.sleep(0.5)
        return result.out

    async def until_healthy(self) -> None:
        """Waits until exactly these machines are the voters, and `cluster health` passes or reports only pauses."""
        expected, seen = [(machine.number, str(machine.peer)) for machine in self.machines], ""

        async def is_healthy() -> bool:
            nonlocal seen
            health = await self.run("cluster", "health", "--wait", "2s")
            nodes = (await self.status())["nodes"]
            voters = sorted((node["id"], node["peer_address"]) for node in nodes if node["role"] in ("leader", "follower"))
            is_busy = health.code == 75 and BUSY in str(health) and all(node["up"] and BUSY in (node["problem"] or BUSY) for node in nodes)
            seen = f"the voters are {voters}, and `cluster health` has {health}"
            return (health.code == 0 or is_busy) and voters == expected and len(nodes) == len(expected)

        try:
            await until(f"the {self.role} cluster is healthy", is_healthy, 0.2)
        except Hang as hang:
            raise Failure(f"{hang}: {seen}") from None
        for machine in self.machines:
            await machine.until_ready()

    @contextlib.contextmanager
    def frozen(self, *machines: Machine) -> Iterator[None]:
        """Makes `machines`, or all machines, unreachable, which needs no firewall."""
        machines = machines or tuple(self.machines)
        self.site.note(f"  freeze {self.role} nodes {[machine.number for machine in machines]}")
        for machine in machines:
            machine.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for machine in machines:
                machine.process.send_signal(signal.SIGCONT)

    async def freeze(self, duration_s: float) -> None:
        with self.frozen():
            await asyncio.sleep(duration_s)
