"""The procedures that keep the members as they are."""

from __future__ import annotations

from launcher.processes import until

from .installation import replace_file
from .world import World


async def restart(world: World) -> None:
    """A rolling restart. Without --wait, `can-stop` reserves nothing, which saves 15 s per node."""
    production = world.production
    for machine in reversed(production.machines):
        await production.output_when_not_busy("cluster", "can-stop", str(machine.number))
        await machine.shut_down()
        await machine.boot()
        await machine.until_ready()
        await production.until_healthy()


async def lose_disk(world: World) -> None:
    machine = world.draw.choice(world.production.machines)
    await machine.crash()
    machine.move_data_aside()
    await machine.boot()
    await machine.until_ready()


async def change_secret(world: World) -> None:
    secret = world.production.secret
    assert secret
    old, new = secret.read_text(), await world.site.output("secret")
    await _distribute(world, old + new)
    await world.print_ca()
    await world.update_clients()
    await _distribute(world, new + old)
    await _distribute(world, new)
    await world.print_ca()
    await world.update_clients()


async def _distribute(world: World, text: str) -> None:
    """Copies the secret file to all nodes, and waits until `cluster status` reports that they have finished the step."""
    production = world.production
    assert production.secret
    before = (await production.status())["nodes"][0]["secrets"]
    world.site.note("  copy the secret file")
    for file in (production.secret, *(machine.secret for machine in production.machines)):
        replace_file(file, text)

    async def is_finished() -> bool:
        status = await production.status()
        secrets = {tuple(node["secrets"] or ()) for node in status["nodes"]}
        return len(secrets) == 1 and secrets.isdisjoint({(), tuple(before)}) and status["secret_round"] != "open"

    await until("all nodes have finished the step", is_finished, 0.3)
