"""Builds each driver against the clients of a checkout."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from launcher.processes import output

from .checks import Skipped

ROOT = Path(__file__).resolve().parents[3]
DRIVERS = "tests/clients/drivers"
RENAME_GO_MODULE = ROOT / "deploy/release/rename_go_module.py"

# The words of LEASEHOLD_CLIENTS_REQUIRED. Cargo builds the Rust driver, so it has none.
TOOLCHAINS = {"go": "go", "python": "python", "asyncio": "python", "typescript": "node", "java": "java"}


async def build(language: str, checkout: Path, drivers: Path, out: Path, plugins: Sequence[Path] = (), optimize: bool = False) -> list[str]:
    """Returns the command that starts the driver.

    `plugins` are sources and packages that are copied next to the driver's sources. `optimize` keeps the JVM's default settings.
    """
    directory = "python" if language == "asyncio" else language
    shutil.copytree(drivers / directory, out, ignore=shutil.ignore_patterns("target"))
    for path in plugins:
        (shutil.copytree if path.is_dir() else shutil.copyfile)(path, out / path.name)
    client = checkout / "clients" / directory
    if language == "go":
        return await _go(client, out)
    if language == "typescript":
        return await _typescript(client, out)
    if language == "java":
        return await _java(client / "client/src/main/java", out, optimize)
    return await _python(client / "src", "threads.py" if language == "python" else "tasks.py", out)


def _need(*programs: str) -> None:
    for program in programs:
        if not shutil.which(program):
            raise Skipped(f"{program} is not installed")


async def _go(client: Path, out: Path) -> list[str]:
    _need("go")
    # The driver and the client may come from commits with different module paths.
    module = (await output("go", "list", "-m", cwd=client, GOTOOLCHAIN="local")).strip()
    await output(sys.executable, RENAME_GO_MODULE, module, out / "go.mod", *out.glob("*.go"))
    await output("go", "mod", "edit", f"-replace={module}={client}", cwd=out, GOTOOLCHAIN="local")
    await output("go", "build", "-buildvcs=false", "-o", "driver", ".", cwd=out, GOTOOLCHAIN="local")
    return [str(out / "driver")]


async def _python(client: Path, script: str, out: Path) -> list[str]:
    shutil.copytree(client, out, dirs_exist_ok=True)
    await output(sys.executable, "-m", "compileall", "-q", out)
    return [sys.executable, "-E", "-S", "-X", "utf8", str(out / script)]


async def _typescript(client: Path, out: Path) -> list[str]:
    _need("node")
    candidates = (client / "node_modules", ROOT / "clients/typescript/node_modules")
    modules = next((path for path in candidates if (path / "typescript").is_dir()), None)
    if modules is None:
        raise Skipped("the TypeScript compiler is not installed (run tests/programs/install node)")
    package = out / "node_modules/leasehold"
    package.mkdir(parents=True)
    shutil.copy(client / "package.json", package)
    # embed.mjs generates a source file, so the client is built in a copy.
    copy = out / "client"
    shutil.copytree(client, copy, ignore=shutil.ignore_patterns("node_modules", "dist", "build"))
    (copy / "node_modules").symlink_to(modules)
    if (copy / "embed.mjs").exists():  # 0.7.0 has none
        await output("node", copy / "embed.mjs")
    await output("node", modules / "typescript/bin/tsc", "-p", copy, "--outDir", package / "dist/esm")
    return ["node", str(out / "driver.mjs")]


async def _java(client: Path, out: Path, optimize: bool) -> list[str]:
    _need("javac", "java")
    # In a scenario, a driver exits before the optimizing compiler pays off.
    quick = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
    sources = [*out.glob("*.java"), *client.rglob("*.java")]
    classpath = f"{out}:{out}/libraries/*"
    await output("javac", *(f"-J{flag}" for flag in quick), "-proc:none", "-encoding", "UTF-8", "-d", out, "-cp", classpath, *sources)
    return ["java", *([] if optimize else quick), "-Dsun.net.inetaddr.ttl=1", "-cp", classpath, "Driver"]
