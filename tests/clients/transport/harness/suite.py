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

from .build import ROOT, build
from .checks import Skipped
from .cluster import Cluster


@dataclass
class Options:
    binary: Path
    checkout: Path
    rust_driver: Path | None
    released_server: Path | None
    released_clients: str | None


class Suite:
    def __init__(self, options: Options, directory: Path, cleanup: contextlib.AsyncExitStack) -> None:
        self.options = options
        # Starting a driver is most of a scenario's CPU time.
        self.starting = asyncio.Semaphore(2)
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
            self._commands[language, released] = asyncio.create_task(build(language, checkout, self.new_path(language)))
        return await self._commands[language, released]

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
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", self.options.released_clients, "clients"])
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
