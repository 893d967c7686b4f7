"""The procedures that start a cluster from a backup."""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path

from launcher.processes import Hang, until

from .holders import TTL_S
from .installation import Failure, Installation, Machine, require
from .maintenance import restart
from .world import World

# Longer than a restoring node waits for a response.
FREEZE_S = 3


async def lose_majority(world: World) -> None:
    production = world.production
    count = len(production.machines)
    lost = world.draw.sample(production.machines, (count + 1) // 2)
    survivors = [machine for machine in production.machines if machine not in lost]
    world.protected.clear()
    for machine in lost:
        await machine.crash()
    for machine in survivors:
        await machine.shut_down()
    file = world.backup.file
    if not world.on_pods:
        survivor = world.draw.choice(survivors)
        world.site.note(f"  back up {survivor.name}")
        file = survivor.directory / "survivor.backup"
        await world.site.output("cluster", "backup", "--data-dir", survivor.data, "--file", file)
    await _restore(world, file, lost, frozenset(machine.ip for machine in lost))


async def lose_everything(world: World) -> None:
    production = world.production
    world.protected.clear()
    for machine in production.machines:
        await machine.crash()
    if not world.chance(0.5, "the nodes start again with empty disks"):
        return await _restore(world, world.backup.file, list(production.machines), world.backup.addresses)
    await _start_with_empty_disks(world)
    for machine in production.machines:
        await machine.shut_down()
    await _restore(world, world.backup.file, [], frozenset())


async def _start_with_empty_disks(world: World) -> None:
    production = world.production
    files = [machine.settings.get("bootstrap-from") for machine in production.machines]
    can_restore = all(isinstance(file, Path) and file.exists() for file in files)
    for machine in production.machines:
        machine.move_data_aside()
    for machine in production.machines:
        # A node exits if it must restore a file that it does not have.
        await machine.boot(must_run=can_restore or not any(files))
    if can_restore:
        await _until_in_grace_period(world, production)
    elif not any(files) and all(machine.settings.get("bootstrap") for machine in production.machines):
        await production.until_healthy()


async def _restore(world: World, backup: Path, lost: list[Machine], known_addresses: frozenset[str]) -> None:
    """All nodes are stopped. The machines in `lost` need a replacement, and the backup lists `known_addresses`."""
    production = world.production
    has_new_addresses = bool(lost) and not world.on_pods and world.chance(0.6, "the replacements have new addresses")
    if has_new_addresses:
        for old in lost:
            production.machines.remove(old)
            production.prepare(old.number, old.settings)
    for machine in production.machines:
        machine.move_data_aside()
        machine.settings["bootstrap-from"] = backup if world.on_pods else Path(shutil.copy(backup, machine.directory / "restore.backup"))
    production.configure()
    for machine in world.draw.sample(production.machines, len(production.machines)):
        await machine.boot()
    await _until_in_grace_period(world, production)

    if world.chance(0.25, "the holders keep running"):
        await production.output("cluster", "shorten-grace-period", f"{TTL_S}s")
        await world.team_lock(production, "first")
        for holder in world.holders:
            require(holder.loss(), f"the restored cluster grants locks while {holder.name} still acts on its old one")
    else:
        for holder in world.holders:
            await holder.kill()
        await production.output("cluster", "shorten-grace-period", "0s")
    await production.until_healthy()
    await _require_restored(world, production, is_rehearsal=False)
    await world.back_up()
    await world.start_holders()

    returning = [old for old in lost if has_new_addresses and old.ip in known_addresses]
    if returning and world.chance(0.7, "a lost node returns"):
        old = world.draw.choice(returning)
        await old.boot(must_run=False)
        await old.until_rejected()
    if not world.chance(0.4, "bootstrap-from stays set"):
        for machine in production.machines:
            del machine.settings["bootstrap-from"]
        production.configure()
        if world.on_pods:
            await restart(world)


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
    early = await installation.run("acquire", world.holders[0].name, "--try", "--timeout=1s")
    require(early.code != 0, f"the {installation.role} cluster granted a lock in its grace period")


async def _require_restored(world: World, installation: Installation, is_rehearsal: bool) -> None:
    limits = json.loads(await installation.output("limits", "get", "-o", "json"))["limits"]
    leases_max = next(limit["value"] for limit in limits if limit["limit"] == "leases_max")
    require(leases_max == world.backup.leases_max, f"leases-max is {leases_max}, but the backup has {world.backup.leases_max}")
    status = await installation.run("cluster", "status")
    require(("this cluster is a rehearsal" in status.errors) == is_rehearsal, f"`cluster status` of {installation.role} has {status}")


def _prepare_rehearsal(world: World, key: str) -> Installation:
    """The machines get production's secret, and a network that reaches it."""
    rehearsal = Installation(world.site, "second", world.production.secret)
    settings = {name: True for name in ("bootstrap", "join") if name in world.production.machines[0].settings}
    for number in range(1, world.draw.choice([1, 3]) + 1):
        rehearsal.prepare(number, {**settings, key: world.backup.file})
    rehearsal.configure()
    return rehearsal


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


async def rehearse(world: World) -> None:
    rehearsal = _prepare_rehearsal(world, "rehearse-from")
    for machine in rehearsal.machines:
        await machine.boot()
    if world.chance(0.5, "production is unreachable for a while"):
        await world.until_renewed()
        await world.production.freeze(FREEZE_S)
    await _finish_rehearsal(world, rehearsal)
    for machine in rehearsal.machines:
        await machine.shut_down()


async def rehearse_wrongly(world: World) -> None:
    """An operator uses the setting of a real restore while production is running."""
    production = world.production
    if world.backup.addresses.isdisjoint(machine.ip for machine in production.machines):
        # A restore can find production only at the addresses in the backup.
        await world.back_up()
    rehearsal = _prepare_rehearsal(world, "bootstrap-from")
    first = rehearsal.machines[0]
    for machine in rehearsal.machines:
        await machine.boot()

    async def names_production() -> bool:
        require((await first.metrics()).get("leasehold_is_leader") != "1", "a restore formed a cluster beside production")
        reason = await first.readiness()
        return any(str(machine.peer) in reason for machine in production.machines)

    await until(f"/readyz of {first.name} names a node of production", names_production, 0.1)
    restarts = world.chance(0.5, "the restoring node restarts while production is unreachable")
    if restarts:
        await first.shut_down()
    await world.until_renewed()
    await asyncio.gather(production.freeze(FREEZE_S), *([first.boot()] if restarts else []))
    await world.verify()
    await until(f"/readyz of {first.name} still names a node of production", names_production, 0.1)
    require("was seen serving" in await first.readiness(), f"{first.name} reports: {await first.readiness()}")
    for machine in rehearsal.machines:
        await machine.shut_down()
    if world.chance(0.5, "the operator corrects the setting"):
        for machine in rehearsal.machines:
            machine.move_data_aside()
            machine.settings["rehearse-from"] = machine.settings.pop("bootstrap-from")
        rehearsal.configure()
        for machine in rehearsal.machines:
            await machine.boot()
        await _finish_rehearsal(world, rehearsal)
        for machine in rehearsal.machines:
            await machine.shut_down()
