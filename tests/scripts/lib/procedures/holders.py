"""Applications that hold a lock. Each reads its addresses and its CA certificate only when it starts."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from launcher.cluster import ROOT
from launcher.processes import Word, bounded, environment, kill

from .installation import Machine, Site, require

TTL_S = 10
# Without cached bytecode, each restart of the Python holder would compile the client again.
PYTHON_VARIABLES = {
    "PYTHONPATH": str(ROOT / "clients/python/src"),
    "PYTHONPYCACHEPREFIX": str(ROOT / "target/pycache"),
    "PYTHONDONTWRITEBYTECODE": "",
}


class Credentials(NamedTuple):
    ca: Path
    token: Path


def client_variables(machines: Sequence[Machine], credentials: Credentials | None) -> dict[str, str]:
    """Returns the settings that a team gets."""
    return {
        "LEASEHOLD_ENDPOINTS": ",".join(str(machine.grpc) for machine in machines),
        "LEASEHOLD_HTTP": ",".join(str(machine.http) for machine in machines),
        **({"LEASEHOLD_TLS_CA": str(credentials.ca), "LEASEHOLD_TOKEN_FILE": str(credentials.token)} if credentials else {}),
    }


class Holder:
    """A command that acquires the lock `name`, prints its token, and releases it when stdin ends. It fails if it loses the lock."""

    def __init__(self, site: Site, name: str, *command: Word) -> None:
        self.name, self._site, self._command = name, site, command
        self._log = site.directory / f"{name}.log"
        # Of its latest grant.
        self.token = 0

    async def start(self, variables: dict[str, str]) -> None:
        pipe, env = asyncio.subprocess.PIPE, environment(**PYTHON_VARIABLES, **variables)
        with self._log.open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(*self._command, env=env, stdin=pipe, stdout=pipe, stderr=log)
        self._site.cleanup.push_async_callback(self.kill)
        assert self._process.stdout
        line = await bounded(f"{self.name} has its lock", self._process.stdout.readline())
        require(line, f"{self.name} did not get its lock: {self._log.read_text()[-1000:]}")
        require(int(line) > self.token, f"the token of {self.name} fell from {self.token} to {int(line)}")
        self.token = int(line)

    async def stop(self) -> None:
        assert self._process.stdin
        self._process.stdin.close()
        require(await bounded(f"{self.name} exits", self._process.wait()) == 0, f"{self.name} lost its lock: {self.loss()}")

    async def kill(self) -> None:
        assert self._process.stdin
        self._process.stdin.close()
        await kill(self._process)

    def loss(self) -> str | None:
        """Returns the reason if the application has failed."""
        code = self._process.returncode
        return f"exit code {code}: {self._log.read_text()[-1000:]}" if code else None


def create_holders(site: Site) -> list[Holder]:
    """`leasehold lock` uses gRPC and discovers nodes. The Python client uses HTTP, and only the addresses that it was given."""
    job = "sh", "-c", "echo $LEASEHOLD_TOKEN; exec cat"
    return [
        Holder(site, "command-line", site.binary, "lock", "command-line", f"--ttl={TTL_S}s", "--", *job),
        Holder(site, "python", sys.executable, Path(__file__).with_name("hold.py"), "python", str(TTL_S)),
    ]
