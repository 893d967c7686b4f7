"""Runs and installs the programs that compare interfaces."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]
TOOLS = ROOT / "target/tools"
PINS = ROOT / "tests/programs/pins"


class Skipped(Exception):
    """A tool is not available on this machine."""


def run(*command: str | Path, cwd: Path = ROOT, break_code: int = 0) -> str:
    """Returns the output. `break_code` is the exit code with which the program reports incompatible changes."""
    if shutil.which(command[0]) is None:
        raise Skipped(f"{command[0]} is not installed")
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode not in (0, break_code):
        raise RuntimeError(f"{' '.join(map(str, command))} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def install(program: Path, *commands: list[str | Path]) -> Path:
    """Runs the commands unless `program` exists. Its path must contain its version."""
    if not program.exists():
        try:
            for command in commands:
                run(*command)
        except RuntimeError as error:
            raise Skipped(f"{program.name} could not be installed: {error}") from error
    return program


def pinned(table: str) -> str:
    """Returns the version of the only entry in that table of versions.toml."""
    _name, version = run(PINS, table).split()
    return version


def without_canary(changes: list[str]) -> list[str]:
    """Each comparison by a tool adds an item named "canary" to the release, so that an empty report proves something."""
    others = [change for change in changes if "canary" not in change.lower()]
    if others == changes:
        raise RuntimeError(f"the tool missed the removal of the canary, so its report is not trusted: {changes}")
    return others


def missing(released: set[str], current: set[str]) -> list[str]:
    """Compares two listings."""
    if not released:
        raise RuntimeError("the listing of the release is empty, so nothing was compared")
    return [f"removed or changed: {line}" for line in sorted(released - current)]
