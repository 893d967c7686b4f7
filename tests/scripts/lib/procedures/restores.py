"""The procedures that start a cluster from a backup."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

from launcher.processes import Hang, Word, until

from .holders import TTL_S
from .init import init_cluster, require_restore_rejected, until_waiting
from .installation import Failure, Installation, Machine, require
from .world import ADMIN, World

# Longer than a node waits for a peer's response.
FREEZE_S = 3


async def lose_majority(world: World) -> None:
    production = world.production
    count = len(production.machines)
    lost = world.draw.sample(production.machines, (count + 1) // 2)
    survivors = [machine for machine in production.machines if machine not in lost]
    world.protected.clear()
    for machine in lost:
        await machine.crash()
    replacements, abandoned = _replace_machines(world, lost)
    start_early = world.chance(0.5, "the replacements start while the survivors run")
    if start_early:
        await _boot_empty(world, replacements)
        await require_restore_rejected(world, production, world.draw.choice(replacements))
    for machine in survivors:
        await machine.shut_down()
    file = world.backup.file
    if not world.on_pods:
        survivor = world.draw.choice(survivors)
        world.site.note(f"  back up {survivor.name}")
        file = survivor.directory / "survivor.backup"
        await world.site.output("cluster", "backup", "--data-dir", survivor.data, "--file", file)
    await _boot_empty(world, survivors if start_early else production.machines)
    await _restore(world, file, abandoned)


async def lose_everything(world: World) -> None:
    production = world.production
    world.protected.clear()
    for machine in production.machines:
        await machine.crash()
    _, abandoned = _replace_machines(world, list(production.machines))
    await _boot_empty(world, production.machines)
    if world.chance(0.5, "the operator comes late"):
        await until_waiting(production)
        await _require_no_grant(world, production)
    if world.chance(0.2, "there is no backup"):
        return await _restore(world, None, [])
    # A restored cluster finds the lost nodes only at the addresses in its backup.
    await _restore(world, world.backup.file, [old for old in abandoned if old.ip in world.backup.addresses])


def _replace_machines(world: World, lost: list[Machine]) -> tuple[list[Machine], list[Machine]]:
    """Returns the machines that take the place of `lost`, and the lost ones whose addresses are no longer used."""
    production = world.production
    if world.on_pods or not world.chance(0.6, "the replacements have new addresses"):
        return lost, []
    production.machines = [machine for machine in production.machines if machine not in lost]
    replacements = [production.prepare(old.number, old.settings) for old in lost]
    production.configure()
    return replacements, lost


async def _boot_empty(world: World, machines: list[Machine]) -> None:
    for machine in world.draw.sample(machines, len(machines)):
        machine.move_data_aside()
        await machine.boot()


async def _restore(world: World, backup: Path | None, returning: list[Machine]) -> None:
    """All nodes are running and empty. The machines in `returning` still have the lost cluster's data."""
    production = world.production
    keeps_admin = bool(backup and world.credentials) and world.chance(0.5, "the admin is kept")
    flags: list[Word] = ["--keep-admin", ADMIN] if keeps_admin else [] if backup else ["--without-backup"]
    await init_cluster(world, production, *flags, backup=backup)
    await _until_in_grace_period(world, production)

    if world.chance(0.25, "the holders keep running"):
        await production.output("cluster", "shorten-grace-period", f"{TTL_S}s")
        await _admit_team(world, backup)
        await world.team_lock(production, "first")
        for holder in world.holders:
            require(holder.loss(), f"the restored cluster grants locks while {holder.name} still acts on its old one")
    else:
        for holder in world.holders:
            await holder.kill()
        await production.output("cluster", "shorten-grace-period", "0s")
        await _admit_team(world, backup)
    await production.until_healthy()
    if backup:
        await _require_restored(world, production, is_rehearsal=False)
    await _check_admin(world, keeps_admin)
    await world.back_up()
    await world.start_holders()

    if returning and world.chance(0.7, "a lost node returns"):
        old = world.draw.choice(returning)
        await old.boot(must_run=False)
        await old.until_rejected()


async def _admit_team(world: World, backup: Path | None) -> None:
    """Without a backup, the team needs a new token, which the cluster issues only after its grace period."""
    if world.credentials and not backup:
        await world.production.until_healthy()
        await world.grant_team()


async def _check_admin(world: World, is_kept: bool) -> None:
    """The admin's old token must work only if it was kept. Otherwise, the admin gets a new one."""
    if not world.credentials:
        return
    credentials: list[Word] = ["--tls-ca", world.credentials.ca, "--token-file", world.admin_token]
    result = await world.site.run("limits", "get", "--endpoints", str(world.production.machines[0].grpc), *credentials)
    is_rejected = "unknown or was revoked" in result.errors
    require(result.code == 0 if is_kept else is_rejected, f"after the restore, the admin's token has {result}")
    if not is_kept:
        await world.grant_admin()


async def _require_no_grant(world: World, installation: Installation) -> None:
    early = await installation.run("acquire", world.holders[0].name, "--try", "--timeout=1s")
    require(early.code != 0, f"the {installation.role} cluster granted a lock that an old holder may still use")


async def _until_in_grace_period(world: World, installation: Installation) -> None:
    seen = ""

    async def is_reported() -> bool:
        nonlocal seen
        status = await installation.run("cluster", "status")
        seen = f"`cluster status` has {status}"
        return "starts granting locks in" in status.errors and all(str(machine.peer) in status.out for machine in installation.machines)

    try:
        await until(f"the {installation.role} cluster lists all nodes, and is in its grace period", is_reported, 0.3)
    except Hang as hang:
        raise Failure(f"{hang}: {seen}") from None
    await _require_no_grant(world, installation)


async def _require_restored(world: World, installation: Installation, is_rehearsal: bool) -> None:
    limits = json.loads(await installation.output("limits", "get", "-o", "json"))["limits"]
    leases_max = next(limit["value"] for limit in limits if limit["limit"] == "leases_max")
    require(leases_max == world.backup.leases_max, f"leases-max is {leases_max}, but the backup has {world.backup.leases_max}")
    status = await installation.run("cluster", "status")
    require(("this cluster is a rehearsal" in status.errors) == is_rehearsal, f"`cluster status` of {installation.role} has {status}")


def _prepare_second(world: World) -> Installation:
    """The machines get production's secret, and a network that reaches it."""
    second = Installation(world.site, "second", world.production.secret)
    for number in range(1, world.draw.choice([1, 3]) + 1):
        second.prepare(number, {"join": True} if world.on_pods else {})
    second.configure()
    return second


async def _start_rehearsal(world: World, rehearsal: Installation) -> None:
    """Nodes on loopback rehearse without `cluster init`. tests/scripts/deploy/production has nodes that need it."""
    for machine in rehearsal.machines:
        machine.settings["rehearse-from"] = world.backup.file
    rehearsal.configure()
    for machine in rehearsal.machines:
        await machine.boot()


async def _finish_rehearsal(world: World, rehearsal: Installation) -> None:
    await _until_in_grace_period(world, rehearsal)
    await rehearsal.output("cluster", "shorten-grace-period", "0s")
    await rehearsal.until_healthy()
    await _require_restored(world, rehearsal, is_rehearsal=True)
    # In production, this lock is held.
    await world.team_lock(rehearsal, world.holders[0].name)
    if world.chance(0.3, "the rehearsal restarts without its setting"):
        for machine in rehearsal.machines:
            await machine.shut_down()
            del machine.settings["rehearse-from"]
        rehearsal.configure()
        for machine in rehearsal.machines:
            await machine.boot()
        await rehearsal.until_healthy()
        await _require_restored(world, rehearsal, is_rehearsal=True)
    await world.verify()
    for machine in rehearsal.machines:
        await machine.shut_down()


async def rehearse(world: World) -> None:
    rehearsal = _prepare_second(world)
    await _start_rehearsal(world, rehearsal)
    if world.chance(0.5, "production is unreachable for a while"):
        await world.until_renewed()
        await world.production.freeze(FREEZE_S)
    await _finish_rehearsal(world, rehearsal)


async def rehearse_wrongly(world: World) -> None:
    """An operator tries a real restore while production is running. The nodes must not carry it out later."""
    production = world.production
    if world.backup.addresses.isdisjoint(machine.ip for machine in production.machines):
        # A restore can find production only at the addresses in the backup.
        await world.back_up()
    second = _prepare_second(world)
    await _boot_empty(world, second.machines)
    await require_restore_rejected(world, second, world.draw.choice(second.machines))
    restarts = world.chance(0.5, "the first node restarts while production is unreachable")
    if restarts:
        await second.machines[0].shut_down()
    await world.until_renewed()
    await asyncio.gather(production.freeze(FREEZE_S), *([second.machines[0].boot()] if restarts else []))
    await world.verify()
    await until_waiting(second)
    for machine in second.machines:
        await machine.shut_down()
    if world.chance(0.5, "the operator rehearses instead"):
        await _start_rehearsal(world, second)
        await _finish_rehearsal(world, second)
