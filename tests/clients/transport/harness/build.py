"""Builds each driver against the clients of a checkout."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from .checks import Skipped
from .processes import output

ROOT = Path(__file__).resolve().parents[4]
DRIVERS = "tests/clients/transport/drivers"

# The words of LEASEHOLD_CLIENTS_REQUIRED. Cargo builds the Rust driver, so it has none.
TOOLCHAINS = {"go": "go", "python": "python", "asyncio": "python", "typescript": "node", "java": "java"}


async def build(language: str, checkout: Path, drivers: Path, out: Path) -> list[str]:
    """Returns the command that starts the driver."""
    out.mkdir()
    clients = checkout / "clients"
    if language == "go":
        return await _go(clients / "go", drivers / "go", out)
    if language == "typescript":
        return await _typescript(clients / "typescript", drivers / "typescript", out)
    if language == "java":
        return await _java(clients / "java/client/src/main/java", drivers / "java", out)
    return await _python(clients / "python/src", drivers / "python", "threads.py" if language == "python" else "tasks.py", out)


def _need(*programs: str) -> None:
    for program in programs:
        if not shutil.which(program):
            raise Skipped(f"{program} is not installed")


async def _go(client: Path, driver: Path, out: Path) -> list[str]:
    _need("go")
    shutil.copytree(driver, out, dirs_exist_ok=True)
    if not (client / "watch.go").exists():  # a released client without watches
        (out / "watch.go").unlink()
    (out / "go.mod").write_text(f'module driver\ngo 1.21\nrequire leasehold v0.0.0\nreplace leasehold => "{client}"\n')
    await output("go", "build", "-buildvcs=false", "-o", "driver", ".", cwd=out, GOTOOLCHAIN="local")
    return [str(out / "driver")]


async def _python(client: Path, driver: Path, script: str, out: Path) -> list[str]:
    for source in (client, driver):
        shutil.copytree(source, out, dirs_exist_ok=True)
    await output(sys.executable, "-m", "compileall", "-q", out)
    return [sys.executable, "-E", "-S", "-X", "utf8", str(out / script)]


async def _typescript(client: Path, driver: Path, out: Path) -> list[str]:
    _need("node")
    candidates = (client / "node_modules", ROOT / "clients/typescript/node_modules")
    modules = next((path for path in candidates if (path / "typescript").is_dir()), None)
    if modules is None:
        raise Skipped("the TypeScript compiler is not installed (tests/clients/install installs it)")
    package = out / "node_modules/leasehold"
    package.mkdir(parents=True)
    shutil.copy(client / "package.json", package)
    shutil.copytree(driver, out, dirs_exist_ok=True)
    await output("node", modules / "typescript/bin/tsc", "-p", client, "--outDir", package / "dist/esm", "--typeRoots", modules / "@types")
    return ["node", str(out / "driver.mjs")]


async def _java(client: Path, driver: Path, out: Path) -> list[str]:
    _need("javac", "java")
    # A driver exits before the optimizing compiler pays off.
    quick = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
    sources = [*driver.glob("*.java"), *client.rglob("*.java")]
    if not any(client.rglob("Watch.java")):  # a released client without watches
        sources.remove(driver / "Watches.java")
    await output("javac", *(f"-J{flag}" for flag in quick), "-proc:none", "-encoding", "UTF-8", "-d", out, *sources)
    return ["java", *quick, "-Dsun.net.inetaddr.ttl=1", "-cp", str(out), "Driver"]
