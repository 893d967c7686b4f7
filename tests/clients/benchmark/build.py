"""Finds or builds the servers, and builds the drivers with their plug-ins."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from harness.build import DRIVERS, ROOT, build

PROGRAMS = ROOT / "tests/programs"
PLUGINS = ROOT / "tests/clients/benchmark/plugins"
INSTALLED = ROOT / "target/tools"
TOOLS = INSTALLED / "speed"
ETCD_MODULE = "go.etcd.io/etcd/server/v3"
WARM_UP_SECONDS = {"java": 12, "typescript": 2}
REDIS_MAJOR_MIN = 8
REDIS_ADVICE = (
    f"install a current one, for example with `micromamba create -p DIR -c conda-forge 'redis-server>={REDIS_MAJOR_MIN}'`, "
    "and set --redis-server DIR/bin/redis-server"
)


class Program(NamedTuple):
    """A built driver."""

    command: list[str]
    versions: str
    warm_up_seconds: int  # per system, for the JIT compiler


def run(*command: str | Path, cwd: Path = PLUGINS) -> None:
    """Runs a command that may download, so it keeps the proxy settings."""
    subprocess.run(command, cwd=cwd, env=os.environ | {"GOTOOLCHAIN": "local"}, stdout=sys.stderr, check=True)


def version(*command: str | Path) -> str:
    """Returns the first version number that the command prints."""
    match = re.search(r"\d+(\.\d+)+", subprocess.check_output(command, text=True))
    if not match:
        sys.exit(f"'{command[0]}' printed no version: is it the right program?")
    return match[0]


def pins(table: str) -> dict[str, str]:
    return dict(line.split() for line in subprocess.check_output([PROGRAMS / "pins", table], text=True).splitlines())


def find_redis(name: str) -> str:
    binary = shutil.which(name)
    if not binary:
        sys.exit(f"'{name}' was not found: {REDIS_ADVICE}")
    number = version(binary, "--version")
    if int(number.split(".")[0]) < REDIS_MAJOR_MIN:
        print(f"warning: Redis {number} is outdated: {REDIS_ADVICE}", file=sys.stderr)
    return binary


def leasehold() -> str:
    if binary := os.environ.get("LEASEHOLD_BIN"):
        return binary
    run("cargo", "build", "--release", "--locked", "--bin", "leasehold", cwd=ROOT)
    return str(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release/leasehold")


def etcd() -> str:
    run("go", "build", "-mod=readonly", "-o", TOOLS / "etcd", ETCD_MODULE)
    return str(TOOLS / "etcd")


def go_plugins(libraries: set[str]) -> list[Path]:
    """Downloads their modules. The plug-ins for etcd and gRPC are slow to build, so they are included only if needed."""
    required = (PLUGINS / "go.mod").read_text()
    for module, number in (pins("go") | pins("go-speed")).items():
        if f"\t{module} " in required and f"\t{module} {number}\n" not in required:
            sys.exit(f"go.mod has another {module} than versions.toml: run `tests/programs/newer --lock`")
    sources = ["redis.go", *(f"{name}.go" for name in ("etcd", "grpc") if name in libraries)]
    run("go", "list", "-mod=readonly", "-deps", "-f={{/* no output */}}", *sources)
    return [PLUGINS / name for name in [*sources, "go.mod", "go.sum"]]


async def driver(language: str, checkout: Path, out: Path, libraries: set[str]) -> Program:
    if language == "go":
        plugins = go_plugins(libraries)
        versions = f"Go {version('go', 'version')}, redsync {pins('go')['github.com/go-redsync/redsync/v4'].lstrip('v')}"
    elif language == "java":
        run(PROGRAMS / "install", "java")
        plugins = [PLUGINS / "RedisPlugin.java", INSTALLED / "redisson/libraries"]
        versions = f"Java {version('java', '--version')}, Redisson {pins('maven-redisson')['org.redisson:redisson']}"
    elif language == "python":
        run(PROGRAMS / "install", "python")
        # Only redis-py and what it requires: it would also load optional packages, such as OpenTelemetry.
        packages = next(INSTALLED.glob("python/lib/*/site-packages"))
        plugins = [PLUGINS / "redis_plugin.py", packages / "redis", *packages.glob("async_timeout")]
        versions = f"Python {version(sys.executable, '--version')}, redis-py {pins('python')['redis']}"
    else:
        run(PROGRAMS / "install", "node")
        plugins = [PLUGINS / "redis-plugin.mjs", INSTALLED / "redlock/node_modules"]
        versions = f"Node.js {version('node', '--version')}, redlock {pins('npm')['redlock']}"
    command = await build("asyncio" if language == "python" else language, checkout, ROOT / DRIVERS, out, plugins, optimize=True)
    return Program(command, versions, WARM_UP_SECONDS.get(language, 0))
