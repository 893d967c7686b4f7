"""The ways to run `cluster init`: once, twice at once, interrupted, repeated, and on a cluster that exists."""

from __future__ import annotations

import asyncio
import contextlib
import json
from pathlib import Path
from typing import Any

from launcher.processes import Result, Word, until

from .installation import EXIT_REJECTED, EXIT_UNAVAILABLE, Installation, Machine, require
from .world import World

# Covers the whole command on an idle machine, so that an interruption can hit each of its steps.
INTERRUPTION_DELAY_S_MAX = 0.4


async def _send(world: World, installation: Installation, through: Machine, *flags: Word, backup: Path | None = None) -> Result:
    """On pods, the backup arrives on standard input, as with `kubectl exec`."""
    source: list[Word] = ["--from", "-" if world.on_pods else backup] if backup else []
    stdin = backup.read_bytes() if backup and world.on_pods else b""
    return await world.site.run("cluster", "init", "-o", "json", *source, *flags, *installation.flags(through), stdin=stdin)


def _outcome(result: Result) -> dict[str, Any]:
    require(result.code == 0, f"`cluster init` failed with {result}")
    return dict(json.loads(result.out))


async def init_cluster(world: World, installation: Installation, *flags: Word, backup: Path | None = None) -> None:
    """The nodes are empty, and may still be starting. However often the command runs, it must form one cluster."""

    async def send(through: Machine) -> Result:
        return await _send(world, installation, through, *flags, backup=backup)

    first, second = (world.draw.choice(installation.machines) for _ in range(2))
    is_interrupted = world.chance(0.4, "init is interrupted")
    if is_interrupted:
        await until_waiting(installation)
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(send(first), world.draw.uniform(0, INTERRUPTION_DELAY_S_MAX))
        if world.chance(0.6, "the node that forms the cluster crashes"):
            await installation.machines[0].crash()
            await installation.machines[0].boot()
    senders = [first, second] if world.chance(0.4, "two operators run init at once") else [first]
    outcomes = [_outcome(result) for result in await asyncio.gather(*map(send, senders))]
    require(is_interrupted or any(outcome["changed"] for outcome in outcomes), f"no `cluster init` reports a change: {outcomes}")
    if world.chance(0.4, "init is repeated"):
        outcomes.append(_outcome(await send(second)))
        require(not outcomes[-1]["changed"], f"a repeated `cluster init` reports a change: {outcomes}")
    require(len({outcome["cluster_id"] for outcome in outcomes}) == 1, f"`cluster init` reports different clusters: {outcomes}")


async def until_waiting(installation: Installation) -> None:
    """Waits until every node reports that it is empty, and names the restore."""
    for machine in installation.machines:

        async def is_waiting() -> bool:
            reason = await machine.readiness()
            require(reason != "ok", f"{machine.name} serves without `cluster init`")
            return "cluster init --from" in reason and (await machine.metrics()).get("leasehold_awaiting_init") == "1"

        await until(f"{machine.name} waits for `cluster init`", is_waiting, 0.1)


async def require_restore_rejected(world: World, installation: Installation, through: Machine) -> None:
    """A node of the latest backup's cluster is running."""
    result = await _send(world, installation, through, backup=world.backup.file)
    require(result.code == EXIT_REJECTED and "is still running" in result.errors, f"a restore beside its cluster has {result}")


async def init_again(world: World) -> None:
    """An operator runs `cluster init` on production, where the holders must keep their locks."""
    production = world.production
    through = world.draw.choice(production.machines)
    if world.chance(0.6, "the node that would form a cluster has lost its disk"):
        through = production.machines[0]
        await through.crash()
        through.move_data_aside()
        if world.chance(0.5, "the other nodes are unreachable"):
            await _init_beside_frozen_nodes(world, through)
        else:
            await through.boot()
    outcome = _outcome(await _send(world, production, through))
    require(not outcome["changed"], f"`cluster init` has changed a running cluster: {outcome}")
    await require_restore_rejected(world, production, through)


async def _init_beside_frozen_nodes(world: World, emptied: Machine) -> None:
    """The emptied node cannot distinguish this from a cluster that never existed. The holders rest, because the outage has no bound."""
    production = world.production
    for holder in world.holders:
        await world.stop_holder(holder)
    with production.frozen(*production.machines[1:]):
        await emptied.boot()
        await until(f"{emptied.name} responds", emptied.metrics, 0.1)
        result = await _send(world, production, emptied, "--timeout=3s")
    require(result.code == EXIT_UNAVAILABLE, f"`cluster init` without the other nodes has {result}")
    await production.until_healthy()
    await world.start_holders()
