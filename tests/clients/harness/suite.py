"""The drivers and clusters that scenarios share. Each is created on first use."""

from __future__ import annotations

import asyncio
import contextlib
import io
import itertools
import lzma
import subprocess
import tarfile
from dataclasses import dataclass
from pathlib import Path

from .build import DRIVERS, ROOT, build
from .checks import Skipped
from .cluster import Cluster
from .driver import DriverProcess
from .transcript import Transcript


@dataclass
class Options:
    binary: Path
    checkout: Path
    rust_driver: Path | None
    released_server: Path | None
    released_clients: str | None
    verbose: bool


class Suite:
    def __init__(self, options: Options, directory: Path, cleanup: contextlib.AsyncExitStack) -> None:
        self.options = options
        # Starting a driver is most of a scenario's CPU time.
        self._starting = asyncio.Semaphore(2)
        # Those whose drivers are built.
        self.languages: list[str] = []
        self._shared: dict[tuple[str, bool], asyncio.Task[DriverProcess]] = {}
        self._directory, self._cleanup = directory, cleanup
        self._numbers = itertools.count(1)
        self._commands: dict[tuple[str, bool], asyncio.Task[list[str]]] = {}
        self._clusters: dict[tuple[int, bool, bool], asyncio.Task[Cluster]] = {}

    def new_path(self, name: str) -> Path:
        return self._directory / f"{name}-{next(self._numbers)}"

    async def command(self, language: str, released: bool = False) -> list[str]:
        if language == "rust":
            if self.options.rust_driver is None:
                raise Skipped("--rust-driver is not set")
            return [str(self.options.rust_driver)]
        if (language, released) not in self._commands:
            checkout = self._released_checkout() if released else self.options.checkout
            drivers = (checkout if released else ROOT) / DRIVERS
            self._commands[language, released] = asyncio.create_task(build(language, checkout, drivers, self.new_path(language)))
        return await self._commands[language, released]

    async def start_driver(
        self, command: list[str], variables: dict[str, str], transcript: Transcript, cleanup: contextlib.AsyncExitStack
    ) -> DriverProcess:
        async with self._starting:
            return await DriverProcess.start(command, variables, transcript, cleanup)

    async def shared_driver(self, language: str, is_fake: bool) -> DriverProcess:
        """Returns a driver whose clients use its fake, or the shared single node."""

        async def start() -> DriverProcess:
            node = (await self.cluster(1, False, False)).nodes[0]
            variables = {"LEASEHOLD_HTTP": "{}:{}".format(*node.http), "LEASEHOLD_ENDPOINTS": "{}:{}".format(*node.grpc)}
            command = await self.command(language)
            return await self.start_driver(command, {"DRIVER_FAKE": "1"} if is_fake else variables, Transcript(), self._cleanup)

        if (language, is_fake) not in self._shared:
            self._shared[language, is_fake] = asyncio.create_task(start())
        return await self._shared[language, is_fake]

    async def cluster(self, size: int, secure: bool, released: bool) -> Cluster:
        async def start() -> Cluster:
            cluster = Cluster(self._released_binary() if released else self.options.binary, self.new_path("cluster"), secure)
            await cluster.start(size, self._cleanup)
            return cluster

        if (size, secure, released) not in self._clusters:
            self._clusters[size, secure, released] = asyncio.create_task(start())
        return await self._clusters[size, secure, released]

    def _released_checkout(self) -> Path:
        if self.options.released_clients is None:
            raise Skipped("--released-clients is not set")
        checkout = self.new_path("released")
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", self.options.released_clients, "clients", DRIVERS])
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            files.extractall(checkout)
        return checkout

    def _released_binary(self) -> Path:
        given = self.options.released_server
        if given is None:
            raise Skipped("--released-server is not set")
        if given.suffix != ".xz":
            return given
        binary = self.new_path("leasehold")
        binary.write_bytes(lzma.decompress(given.read_bytes()))
        binary.chmod(0o755)
        return binary
