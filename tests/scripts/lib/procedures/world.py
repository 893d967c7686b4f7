"""The state of one sequence: the production cluster, its applications and its latest backup."""

from __future__ import annotations

import asyncio
import itertools
import json
import random
from pathlib import Path
from typing import NamedTuple

from launcher.processes import output, until

from .holders import TTL_S, Credentials, Holder, client_variables, create_holders
from .installation import Installation, Machine, Site, replace_file, require

# A principal with the role admin, if the cluster has a secret.
ADMIN = "alice"


class Backup(NamedTuple):
    file: Path
    # The members' addresses and the limit `leases-max`, which identifies the backup in a restored cluster.
    addresses: frozenset[str]
    leases_max: int


class World:
    def __init__(self, site: Site, draw: random.Random, on_pods: bool, has_secret: bool) -> None:
        # No draw may depend on timing, such as on which node leads, or a seed would not fix the sequence.
        self.site, self.draw, self.on_pods = site, draw, on_pods
        self.production = Installation(site, "production", site.directory / "secret" if has_secret else None)
        self.credentials = Credentials(site.directory / "ca.pem", site.directory / "token") if has_secret else None
        self.admin_token = site.directory / "admin.token"
        self.holders = create_holders(site)
        # The holders that must not lose their locks now.
        self.protected: set[Holder] = set()
        self.removed: list[Machine] = []
        self.numbers = itertools.count(4)
        self.backup: Backup
        self._backup_numbers, self._probe_token = itertools.count(1), 0

    def chance(self, probability: float, variant: str) -> bool:
        """Draws whether a variant of the procedure applies, and records it if so."""
        if applies := self.draw.random() < probability:
            self.site.note(f"  variant: {variant}")
        return applies

    async def install(self) -> None:
        """Starts three empty nodes. Without `bootstrap`, they wait for `cluster init` even on loopback."""
        production = self.production
        if production.secret:
            replace_file(production.secret, await self.site.output("secret"))
            await self.print_ca()
        for number in (1, 2, 3):
            machine = production.prepare(number, {"join": True} if self.on_pods else {})
            if self.on_pods:
                replace_file(machine.size_file, "3")
        production.configure()
        for machine in production.machines:
            await machine.boot()

    async def start_serving(self) -> None:
        await self.production.until_healthy()
        if self.credentials:
            await self.grant_team()
            await self.grant_admin()
        await self.back_up()
        await self.start_holders()

    async def grant_team(self) -> None:
        assert self.credentials
        replace_file(self.credentials.token, await self.production.output("access", "grant", "team", "--namespace", "default"))

    async def grant_admin(self) -> None:
        replace_file(self.admin_token, await self.production.output("access", "grant", ADMIN, "--role", "admin", "--namespace", "*"))

    async def print_ca(self) -> None:
        assert self.credentials and self.production.secret
        replace_file(self.credentials.ca, await self.site.output("secret", "ca", self.production.secret))

    async def back_up(self) -> None:
        number = next(self._backup_numbers)
        addresses = frozenset(machine.ip for machine in self.production.machines)
        self.backup = Backup(self.site.directory / f"{number}.backup", addresses, 100_000 + number)
        await self.production.output("limits", "set", f"leases-max={self.backup.leases_max}")
        await self.production.output("cluster", "backup", "--file", self.backup.file)

    async def _start_holder(self, holder: Holder) -> None:
        await holder.start(client_variables(self.production.machines, self.credentials))
        self.protected.add(holder)

    async def start_holders(self) -> None:
        for holder in self.holders:
            await self._start_holder(holder)

    async def stop_holder(self, holder: Holder) -> None:
        """Also proves that the holder still reaches the cluster, which it would otherwise report only after its TTL."""
        await self._require_held(holder)
        self.protected.remove(holder)
        await holder.stop()
        lock = json.loads(await self.production.output("get", holder.name, "-o", "json"))
        require(not lock["holders"] and lock["last_lost"]["reason"] == "released", f"{holder.name} could not release its lock: {lock}")

    async def update_clients(self) -> None:
        """Restarts the applications with the current addresses and CA certificate."""
        self.site.note("  update the clients")
        await asyncio.gather(*map(self._restart_holder, self.holders))

    async def _restart_holder(self, holder: Holder) -> None:
        await self.stop_holder(holder)
        await self._start_holder(holder)

    async def _require_held(self, holder: Holder) -> None:
        lock = json.loads(await self.production.output("get", holder.name, "-o", "json"))
        require([int(held["token"]) for held in lock["holders"]] == [holder.token], f"{holder.name} no longer has its lock: {lock}")

    async def until_renewed(self) -> None:
        """Waits until `leasehold lock` can outlast an outage of half its TTL. It stops its command well before the lease ends."""

        async def is_renewed() -> bool:
            lock = json.loads(await self.production.output("get", self.holders[0].name, "-o", "json"))
            return any(held["left_ms"] > 850 * TTL_S for held in lock["holders"])

        await until(f"{self.holders[0].name} has renewed its lock", is_renewed, 0.3)

    async def team_lock(self, installation: Installation, name: str) -> int:
        """Acquires and releases a free lock with the team's credentials, and returns its token."""
        variables = client_variables(installation.machines, self.credentials)
        return int(await output(self.site.binary, "lock", name, "--wait=30s", "--", "printenv", "LEASEHOLD_TOKEN", cwd=None, **variables))

    async def verify(self) -> None:
        """Checks what must hold after every procedure."""
        await self.production.until_healthy()
        for holder in self.holders:
            await self._require_held(holder)
        token = await self.team_lock(self.production, "probe")
        require(token > self._probe_token, f"the token fell from {self._probe_token} to {token}")
        self._probe_token = token

    def require_no_harm(self) -> None:
        for machine in self.site.running:
            if (code := machine.process.returncode) is not None:
                require(False, f"{machine.name} exited with {code}: {machine.last_line()}")
        for holder in self.protected:
            require(holder.loss() is None, f"{holder.name} lost its lock: {holder.loss()}")

    async def watch(self) -> None:
        """Fails as soon as a node exits or a lock is lost without a reason in the manual."""
        while True:
            self.require_no_harm()
            await asyncio.sleep(0.1)
