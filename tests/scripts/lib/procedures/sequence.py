"""Draws the sequence of a seed, and runs it."""

from __future__ import annotations

import asyncio
import contextlib
import random
import shutil
import tempfile
import time
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path

from launcher.processes import CommandError, Hang

from .catalog import PROCEDURES
from .init import init_cluster
from .installation import Failure, Site
from .world import World

LENGTH = 8


def platforms_for(names: Sequence[str]) -> list[bool]:
    """Returns the values of `on_pods` with which all these procedures exist."""
    return [on_pods for on_pods in (False, True) if all(PROCEDURES[name].section(on_pods) for name in names)]


def _draw_names(world: World) -> Iterator[str]:
    for _ in range(LENGTH):
        names = [name for name, procedure in PROCEDURES.items() if procedure.section(world.on_pods)]
        if not world.production.secret:
            names.remove("change-secret")
        if not world.on_pods and len(world.production.machines) > 3:
            names.remove("add")
        yield world.draw.choices(names, [PROCEDURES[name].weight for name in names])[0]


async def _follow(world: World, names: Sequence[str], done: list[str]) -> None:
    await world.install()
    await init_cluster(world, world.production)
    await world.start_serving()
    for name in names or _draw_names(world):
        done.append(name)
        world.site.note(f"{name} (docs/{PROCEDURES[name].section(world.on_pods)})")
        await PROCEDURES[name].run(world)
        await world.verify()
    for holder in world.holders:
        await world.stop_holder(holder)
    world.require_no_harm()


async def _follow_and_watch(world: World, names: Sequence[str], done: list[str]) -> None:
    tasks = [asyncio.create_task(world.watch()), asyncio.create_task(_follow(world, names, done))]
    try:
        finished, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        # A node that has exited explains a failed command better than the command does.
        world.require_no_harm()
        for task in finished:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def run_sequence(binary: Path, seed: int, names: Sequence[str]) -> bool:
    """Follows `names`, or random procedures if there are none. Prints the result, and returns whether the sequence passed."""
    draw, started = random.Random(seed), time.monotonic()
    platforms = platforms_for(names)
    on_pods = draw.random() < 0.3 if len(platforms) > 1 else platforms[0]
    has_secret = draw.random() < 0.5 or "change-secret" in names
    title = f"seed {seed}, on {'pods' if on_pods else 'machines'} {'with' if has_secret else 'without'} a secret"
    directory = Path(tempfile.mkdtemp(prefix=f"leasehold-procedures-{seed}-"))
    done: list[str] = []
    async with contextlib.AsyncExitStack() as cleanup:
        site = Site(binary, directory, cleanup)
        site.note(title)
        try:
            await _follow_and_watch(World(site, draw, on_pods, has_secret), names, done)
        except Exception as error:
            problem = str(error) if isinstance(error, (Failure, Hang, CommandError)) else traceback.format_exc()
            site.note(f"FAILED: {problem}")
            steps = (directory / "steps.log").read_text()
            repeat = " ".join([f"tests/run deploy/procedures --seed {seed}", *names])
            print(f"FAILED {title}: {' '.join(done)}\n{steps}The logs are in {directory}. To repeat: {repeat}\n", flush=True)
            return False
    shutil.rmtree(directory)
    print(f"passed {title}, in {time.monotonic() - started:.0f} s: {' '.join(done)}", flush=True)
    return True
