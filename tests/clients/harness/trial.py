"""A scenario, and one run of it with one client."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from launcher.cluster import Node

from .addresses import silent_name_server, with_host_names, write_hosts
from .cluster import Cluster
from .driver import Driver
from .proxy import Proxy
from .suite import Suite
from .transcript import Transcript

HTTP = ("go", "python", "typescript", "java")
ALL = (*HTTP, "rust")
# Python's two APIs share a transport, so `asyncio` runs only where the API matters.
ALL_APIS = ("asyncio", *ALL)
HTTP_APIS = ("asyncio", *HTTP)
# One trial for all selected languages together: see `Trial.each_language`.
MIXED = ("mixed",)


@dataclass
class Scenario:
    name: str
    run: Callable[[Trial], Awaitable[None]]
    languages: Sequence[str] = HTTP
    # Runs only if selected by name.
    optional: bool = False
    # The languages in which it needs a core for seconds, and would time out on a share of one.
    heavy_in: Sequence[str] = ()
    # Runs in all its languages, even those whose client has not changed.
    is_contract: bool = False

    def runs_alone(self, language: str) -> bool:
        """A mixed trial starts a cluster and many drivers, whose load would expire the timeouts of other trials."""
        return self.optional or self.languages == MIXED or language in self.heavy_in


class Trial:
    """Everything that a trial starts is stopped when it ends."""

    def __init__(self, suite: Suite, language: str, cleanup: contextlib.AsyncExitStack) -> None:
        self.suite, self.language, self.cleanup = suite, language, cleanup
        self.uses_http = language != "rust"
        self.directory = suite.new_path("trial")
        self.directory.mkdir()
        self.transcript = Transcript()
        self.proxies: list[Proxy] = []
        # Printed with the result.
        self.report = ""
        self.skipped_parts: list[str] = []
        self._numbers = itertools.count(1)
        self._prefix: list[str] = []
        self._variables: dict[str, str] = {}

    def each_language(self) -> list[Trial]:
        """Returns a trial for each language, which shares this one's transcript and ends with it."""
        trials = [Trial(self.suite, language, self.cleanup) for language in self.suite.languages]
        for trial in trials:
            trial.transcript, trial.proxies = self.transcript, self.proxies
        return trials

    async def own_cluster(self) -> Cluster:
        """Starts three nodes with default settings, which the trial may stop, freeze and isolate."""
        cluster = Cluster(self.suite.options.binary, self.directory / "cluster", secure=False)
        await cluster.up(3, self.cleanup)
        return cluster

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

    def change_host_names(self, names: dict[str, list[str]]) -> None:
        write_hosts(self.directory / "etc", names)

    def hang_lookups(self) -> None:
        """Replaces the host names with a name server that never responds."""
        self.cleanup.enter_context(silent_name_server(self.directory / "etc"))
        self.change_host_names({})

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
        return Driver(await self.suite.start_driver([*self._prefix, *command], variables, self.transcript, self.cleanup), self.transcript)

    async def new_client(self, driver: Driver | None, nodes: str) -> Driver:
        """Returns a driver with an unused client. It reuses the process where possible, which saves CPU time."""
        if driver is None or not self.uses_http:
            return await self.driver(nodes)
        driver.send(f"nodes {nodes}")
        return driver
