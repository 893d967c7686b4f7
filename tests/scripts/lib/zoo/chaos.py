"""Starts `leasehold chaos` on a program that uses this checkout's Python client."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]
BINARY = Path(os.environ.get("LEASEHOLD_BIN", ROOT / "target/debug/leasehold")).resolve()
ENVIRONMENT = {
    **os.environ,
    "PATH": f"{BINARY.parent}{os.pathsep}{os.environ['PATH']}",
    "PYTHONPATH": f"{ROOT / 'clients/python/src'}{os.pathsep}{ROOT / 'tests/scripts/lib'}",
    "PYTHONPYCACHEPREFIX": str(ROOT / "target/bytecode"),
    "PYTHONDONTWRITEBYTECODE": "",
}


def start(directory: Path, flags: list[str], program: list[str]) -> subprocess.Popen[str]:
    """Its stdout has the report as JSON, and its stderr the progress."""
    command = [str(BINARY), "chaos", "-o", "json", *flags, "--", *program]
    return subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
