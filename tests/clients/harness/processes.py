"""Child processes."""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path
from typing import Union

Word = Union[str, Path]


class CommandError(Exception):
    """A command exited with an error."""


def environment(**variables: str) -> dict[str, str]:
    """Returns the environment without the settings that could direct a client or a node elsewhere."""
    prefixes = ("LEASEHOLD_", "ETCD_")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(prefixes) and not name.lower().endswith("_proxy")}
    return {**kept, **variables}


async def output(*command: Word, cwd: Path | None = None, **variables: str) -> str:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *command, cwd=cwd, env=environment(**variables), stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe
    )
    try:
        out, errors = await process.communicate()
    finally:
        await kill(process)
    if process.returncode != 0:
        shown = " ".join(map(str, command[:4]))
        raise CommandError(f"`{shown}` exited with {process.returncode}: {(out + errors).decode(errors='replace')[-2000:]}")
    return out.decode()


async def start_logged(log: Path, *command: Word) -> asyncio.subprocess.Process:
    with log.open("wb") as file:
        return await asyncio.create_subprocess_exec(*command, env=environment(), stdin=asyncio.subprocess.DEVNULL, stdout=file, stderr=file)


async def kill(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        # `Process.kill` may reap the child, and asyncio then logs a warning.
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, 9)
    await process.wait()
