"""Child processes, and waits with a deadline."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import NamedTuple

Word = str | Path

# Only detects a hang. No test comes near it, even on a loaded machine.
DEADLINE_S = 60.0


class Hang(Exception):
    """Something did not happen before the deadline."""


class CommandError(Exception):
    """A command exited with an error."""


def environment(**variables: str) -> dict[str, str]:
    """Returns the environment without the settings that could direct a client or a node elsewhere."""
    prefixes = ("LEASEHOLD_", "ETCD_")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(prefixes) and not name.lower().endswith("_proxy")}
    return {**kept, **variables}


class Result(NamedTuple):
    code: int
    out: str
    errors: str

    def __str__(self) -> str:
        return f"exit code {self.code}: {(self.out + self.errors).strip()[-2000:]}"


async def run(*command: Word, stdin: bytes = b"", cwd: Path | None = None, env: dict[str, str] | None = None) -> Result:
    pipe = asyncio.subprocess.PIPE
    source = pipe if stdin else asyncio.subprocess.DEVNULL
    process = await asyncio.create_subprocess_exec(*command, cwd=cwd, env=env or environment(), stdin=source, stdout=pipe, stderr=pipe)
    try:
        out, errors = await process.communicate(stdin or None)
    finally:
        await kill(process)
    return Result(await process.wait(), out.decode(), errors.decode(errors="replace"))


async def output(*command: Word, cwd: Path | None = None, **variables: str) -> str:
    result = await run(*command, cwd=cwd, env=environment(**variables))
    if result.code != 0:
        shown = " ".join(map(str, command[:4]))
        raise CommandError(f"`{shown}` exited with {result.code}: {(result.out + result.errors)[-2000:]}")
    return result.out


async def start_logged(log: Path, *command: Word, new_session: bool = False) -> asyncio.subprocess.Process:
    """Starts a process that appends its output to `log`."""
    with log.open("ab") as file:
        return await asyncio.create_subprocess_exec(
            *command, env=environment(), stdin=asyncio.subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=new_session
        )


async def kill(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        # `Process.kill` may reap the child, and asyncio then logs a warning.
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, 9)
    await process.wait()


async def bounded[T](what: str, work: Awaitable[T]) -> T:
    try:
        return await asyncio.wait_for(work, DEADLINE_S)
    except TimeoutError:
        raise Hang(f"timed out waiting until {what}") from None


async def until(what: str, condition: Callable[[], object | Awaitable[object]], interval_s: float = 0.03) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while True:
        result = condition()
        if await result if isinstance(result, Awaitable) else result:
            return
        if time.monotonic() > deadline:
            raise Hang(f"timed out waiting until {what}")
        await asyncio.sleep(interval_s)
