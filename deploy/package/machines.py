"""The CPU architectures of a release, and the tools that build and run a binary for each."""

from __future__ import annotations

import platform
import shutil
import subprocess
from pathlib import Path

# The names of `uname -m`, and those that Debian and container images use.
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
NATIVE = platform.machine()


def triple(machine: str) -> str:
    """The Rust target."""
    return f"{machine}-unknown-linux-gnu"


def tool(machine: str, name: str) -> str:
    """The command for a tool of the C toolchain, such as `gcc` or `strip`."""
    return name if machine == NATIVE else f"{machine}-linux-gnu-{name}"


def emulator(machine: str) -> list[str]:
    """The command that must precede a binary for `machine`. Empty if this host runs the binary natively."""
    if machine == NATIVE:
        return []
    return [shutil.which(f"qemu-{machine}") or f"qemu-{machine}-static"]


def require_cross_tools(machine: str) -> None:
    """Exits if a tool for a cross build is missing, which would otherwise be detected only after minutes."""
    if machine == NATIVE:
        return
    for command in (tool(machine, "gcc"), *emulator(machine)):
        if not shutil.which(command):
            compiler = f"gcc-{machine.replace('_', '-')}-linux-gnu libc6-dev-{ARCHITECTURES[machine]}-cross"
            raise SystemExit(f'cannot build for {machine}: "{command}" is missing (Debian: {compiler} qemu-user)')
    query = ["rustc", "--print=target-libdir", f"--target={triple(machine)}"]
    if not Path(subprocess.check_output(query, text=True).strip()).is_dir():
        raise SystemExit(f"Rust has no target for {machine}: run `rustup target add {triple(machine)}`")
