"""The procedures that change the members or their addresses."""

from __future__ import annotations

import asyncio
import contextlib
import shutil

from launcher.processes import until

from .installation import EXIT_REJECTED, Machine, replace_file, require
from .world import World

# How long a kubelet is late with a ConfigMap, and how long a pod takes to restart. Nodes read the file every second.
LATE_S = 3


async def _join(world: World, number: int, ip: str | None = None) -> None:
    """Starts a new node with a copy of the first node's config file, and then edits `peers` on the others without a restart."""
    production = world.production
    machine = production.prepare(number, {**production.machines[0].settings, "join": True}, ip)
    machine.move_data_aside()
    production.configure(machine)
    await machine.boot()
    await machine.until_ready()
    production.configure()


async def _remove(world: World, machine: Machine) -> None:
    world.site.note(f"  remove {machine.name}")
    world.site.running.discard(machine)
    await world.production.output_when_not_busy("cluster", "remove", str(machine.number))
    world.production.machines.remove(machine)
    world.removed.append(machine)


async def _add_one(world: World) -> None:
    if world.removed and world.chance(0.3, "a removed node is used again"):
        old = world.removed.pop(world.draw.randrange(len(world.removed)))
        await _join(world, old.number, old.ip)
    else:
        await _join(world, next(world.numbers))
    await world.production.until_healthy()


async def _remove_running(world: World, machine: Machine) -> None:
    await _remove(world, machine)
    await machine.until_rejected()
    world.production.configure()
    await world.production.until_healthy()


async def replace(world: World) -> None:
    production = world.production
    gone = world.draw.choice(production.machines)
    await gone.crash()

    async def is_reported() -> bool:
        health = await production.run("cluster", "health")
        return health.code == 75 and f"node {gone.number} is down" in str(health)

    await until(f"`cluster health` reports that {gone.name} is down", is_reported, 0.2)
    await _remove(world, gone)
    await _join(world, next(world.numbers))
    await production.until_healthy()
    await world.update_clients()
    if world.chance(0.5, "the zone returns"):
        await gone.boot(must_run=False)
        await gone.until_rejected()


async def add(world: World) -> None:
    for _ in range(2):
        await _add_one(world)
    await world.update_clients()


async def remove(world: World) -> None:
    if len(world.production.machines) == 3:
        await add(world)
    for _ in range(2):
        await _remove_running(world, world.draw.choice(world.production.machines))
    await world.update_clients()


async def renew_machines(world: World) -> None:
    """Moves the cluster to new machines, by adding a new node and removing an old one in turn."""
    for old in world.draw.sample(world.production.machines, len(world.production.machines)):
        await _join(world, next(world.numbers))
        await world.production.until_healthy()
        await world.update_clients()
        await _remove_running(world, old)
    await world.update_clients()


def _copy_to_new_machine(world: World, old: Machine) -> Machine:
    world.production.machines.remove(old)
    new = world.production.prepare(old.number, old.settings)
    shutil.copytree(old.data, new.data)
    return new


async def move(world: World) -> None:
    production = world.production
    old = world.draw.choice(production.machines)
    await old.shut_down()
    new = _copy_to_new_machine(world, old)
    production.configure(new)
    await new.boot()
    production.configure()
    await production.until_healthy()
    await world.update_clients()


async def move_all(world: World) -> None:
    """The cluster is off meanwhile, so the applications are stopped first."""
    production = world.production
    for holder in world.holders:
        await world.stop_holder(holder)
    for old in world.draw.sample(production.machines, len(production.machines)):
        await old.shut_down()
        _copy_to_new_machine(world, old)
    production.configure()
    for machine in production.machines:
        await machine.boot()
    await production.until_healthy()
    await world.start_holders()


async def scale(world: World) -> None:
    pods = world.production.machines
    size = world.draw.choice([size for size in (3, 4, 5) if size != len(pods)])
    staying = pods[:size]
    late = world.draw.sample(staying, world.draw.randrange(len(staying) + 1))
    world.site.note(f"  from {len(pods)} to {size} pods; the file is late on nodes {[pod.number for pod in late]}")
    for pod in pods:
        if pod not in late:
            replace_file(pod.size_file, str(size))
    await (_scale_up(world, size, bool(late)) if size > len(pods) else _scale_down(world, size))
    for pod in late:
        replace_file(pod.size_file, str(size))
    await world.production.until_healthy()
    # The Service in front of the pods follows the change.
    await world.update_clients()


async def _scale_up(world: World, size: int, is_a_file_late: bool) -> None:
    production = world.production
    # A pod that is created again has the same host name, and a new claim.
    addresses = {pod.number: pod.ip for pod in world.removed}
    numbers = range(len(production.machines) + 1, size + 1)
    new = [production.prepare(number, production.machines[0].settings, addresses.get(number)) for number in numbers]
    for pod in new:
        pod.move_data_aside()
        replace_file(pod.size_file, str(size))
    production.configure()
    for pod in new:
        await pod.boot()
    if is_a_file_late:
        # The cluster may keep the new pods out until all files agree.
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(new[-1].until_ready(), LATE_S)
        if world.chance(0.6, "the last pod restarts before all files are updated"):
            await new[-1].shut_down()
            await asyncio.sleep(LATE_S)
            await new[-1].boot()


async def _scale_down(world: World, size: int) -> None:
    production = world.production

    async def delete(pod: Machine) -> None:
        # The node exits by itself if it is removed while its preStop hook waits.
        world.site.running.discard(pod)
        hook = await world.site.run("cluster", "can-stop", "--wait=2m", *production.flags(pod))
        require(hook.code == 0 or pod.process.returncode == EXIT_REJECTED, f"the preStop hook of {pod.name} failed with {hook}")
        await pod.shut_down()

    surplus = production.machines[size:]
    await asyncio.gather(*map(delete, surplus))
    production.machines = production.machines[:size]
    world.removed += surplus
    production.configure()
