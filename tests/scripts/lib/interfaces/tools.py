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
