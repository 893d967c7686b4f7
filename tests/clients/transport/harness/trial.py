"""A scenario, and one run of it with one client."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from dataclasses import dataclass
from pathlib import Path
from typing import Awaitable, Callable, Sequence

from .addresses import with_host_names
from .cluster import Cluster, Node
from .driver import Driver
from .processes import environment
from .proxy import Proxy
from .suite import Suite

HTTP = ("go", "python", "typescript", "java")
ALL = (*HTTP, "rust")
# Python's two APIs share a transport, so `asyncio` runs only where the API matters.
ALL_APIS = ("asyncio", *ALL)


@dataclass
class Scenario:
    name: str
    run: Callable[[Trial], Awaitable[None]]
    languages: Sequence[str] = HTTP
    # Runs only if selected by name, and then alone.
    optional: bool = False


class Trial:
    """Everything that a trial starts is stopped when it ends."""

    def __init__(self, suite: Suite, language: str, cleanup: contextlib.AsyncExitStack) -> None:
        self.suite, self.language, self.cleanup = suite, language, cleanup
        self.uses_http = language != "rust"
        self.directory = suite.new_path("trial")
        self.directory.mkdir()
        self.transcript: list[str] = []
        self.proxies: list[Proxy] = []
        # Printed with the result.
        self.report = ""
        self.skipped_parts: list[str] = []
        self._numbers = itertools.count(1)
        self._prefix: list[str] = []
        self._variables: dict[str, str] = {}

    def unique(self, name: str) -> str:
        """Returns a new name for a lock or a principal."""
        return f"{self.directory.name}-{name}-{next(self._numbers)}"

    def step(self, name: str) -> None:
        self.transcript.append(f"# {name}")

    async def cluster(self, size: int = 1, secure: bool = False, released: bool = False) -> Cluster:
        return await self.suite.cluster(size, secure, released)

    def address(self, node: Node) -> str:
        return "{}:{}".format(*(node.http if self.uses_http else node.grpc))

    async def proxy(self, node: Node, ip: str = "127.0.0.1", port: int = 0) -> Proxy:
        proxy = Proxy(node, is_grpc=not self.uses_http)
        await proxy.listen(ip, port)
        self.cleanup.push_async_callback(proxy.close)
        self.proxies.append(proxy)
        return proxy

    async def set_host_names(self, names: dict[str, list[str]]) -> None:
        """Applies to drivers that start later."""
        self._prefix = await with_host_names(self.directory / "etc", names)

    async def set_token(self, cluster: Cluster) -> tuple[str, Path]:
        """Grants a token to drivers that start later. Returns its principal and its file."""
        principal, file = self.unique("app"), self.directory / "token"
        file.touch(0o600)
        file.write_text(await cluster.cli("access", "grant", principal, "--namespace", "*") + "\n")
        self._variables["LEASEHOLD_TOKEN_FILE"] = str(file)
        return principal, file

    def set_ca(self, file: Path) -> None:
        """Applies to drivers that start later."""
        self._variables["LEASEHOLD_TLS_CA"] = str(file)

    async def driver(self, nodes: str, released: bool = False) -> Driver:
        command = await self.suite.command(self.language, released)
        variables = {"LEASEHOLD_HTTP" if self.uses_http else "LEASEHOLD_ENDPOINTS": nodes, **self._variables}
        self.step(f"new driver for {nodes!r}")
        pipe = asyncio.subprocess.PIPE
        async with self.suite.starting:
            process = await asyncio.create_subprocess_exec(
                *self._prefix, *command, env=environment(**variables), stdin=pipe, stdout=pipe, stderr=pipe, limit=1 << 20
            )
            driver = Driver(process, self.transcript)
            self.cleanup.push_async_callback(driver.kill)
            await driver.expect("driver", "ready")
        return driver

    async def new_client(self, driver: Driver | None, nodes: str) -> Driver:
        """Returns a driver with an unused client. It reuses the process where possible, which saves CPU time."""
        if driver is None or not self.uses_http:
            return await self.driver(nodes)
        driver.send(f"nodes {nodes}")
        return driver
