"""Finds or builds the servers and the drivers. Writes only below target, also when it builds the clients of another checkout."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
TOOLS = ROOT / "target/tools/speed"
# Settings such as a token or a CA belong to another cluster.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("LEASEHOLD_", "ETCD_"))} | {"GOTOOLCHAIN": "local"}
ETCD_MODULE = "go.etcd.io/etcd/server/v3"
REDIS_MAJOR_MIN = 8
REDIS_ADVICE = (
    f"install a current one, for example with `micromamba create -p DIR -c conda-forge 'redis-server>={REDIS_MAJOR_MIN}'`, "
    "and set --redis-server DIR/bin/redis-server"
)


class Driver(NamedTuple):
    command: list[str | Path]
    versions: str
    warm_up_seconds: int = 0  # per system, for the JIT compiler


def run(*command: str | Path, cwd: Path = HERE) -> None:
    subprocess.run(command, cwd=cwd, env=ENVIRONMENT, stdout=sys.stderr, check=True)


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, env=ENVIRONMENT, text=True)


def version(*command: str | Path) -> str:
    """Returns the first version number that the command prints."""
    match = re.search(r"\d+(\.\d+)+", output(*command))
    if not match:
        sys.exit(f"'{command[0]}' printed no version: is it the right program?")
    return match[0]


def pins(table: str) -> dict[str, str]:
    return dict(line.split() for line in output(HERE.parent / "pins", table).splitlines())


def install_once(name: str, pinned: str, install: Callable[[Path], None]) -> Path:
    """Returns a directory that `install` has filled. It is installed again when `pinned` changes."""
    directory, stamp = TOOLS / name, TOOLS / name / "pinned"
    if not stamp.exists() or stamp.read_text() != pinned:
        print(f"installing {directory}", file=sys.stderr)
        install(emptied(directory))
        stamp.write_text(pinned)
    return directory


def emptied(directory: Path) -> Path:
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    return directory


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


def go_module(checkout: Path) -> list[str]:
    """Returns the flags that build the pinned modules, with the Leasehold client of `checkout`."""
    required = (HERE / "go/go.mod").read_text()
    for module, number in (pins("go") | pins("go-speed")).items():
        if f"\t{module} " in required and f"\t{module} {number}\n" not in required:
            sys.exit(f"go.mod has another {module} than versions.toml: run `tests/clients/newer --lock`")
    for name in ["go.mod", "go.sum"]:
        shutil.copyfile(HERE / "go" / name, TOOLS / name)
    run("go", "mod", "edit", f"-replace=leasehold={checkout / 'clients/go'}", TOOLS / "go.mod")
    return ["-mod=readonly", f"-modfile={TOOLS / 'go.mod'}"]


def etcd() -> str:
    def install(directory: Path) -> None:
        run("go", "build", *go_module(ROOT), "-o", directory / "etcd", ETCD_MODULE, cwd=HERE / "go")

    return str(install_once("etcd", pins("go-speed")[ETCD_MODULE], install) / "etcd")


def go_driver(checkout: Path, with_etcd: bool) -> Driver:
    run("go", "build", *go_module(checkout), f"-tags={'etcd' if with_etcd else ''}", "-o", TOOLS / "go-driver", ".", cwd=HERE / "go")
    redsync = pins("go")["github.com/go-redsync/redsync/v4"].lstrip("v")
    return Driver([TOOLS / "go-driver"], f"Go {version('go', 'version')}, redsync {redsync}")


def java_driver(checkout: Path) -> Driver:
    project = output(HERE.parent / "pins", "--pom", "maven-redisson")

    def install(directory: Path) -> None:
        (directory / "pom.xml").write_text(project)
        plugin = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
        run("mvn", "-B", "-q", "-ntp", plugin, "-DincludeScope=runtime", "-DoutputDirectory=.", cwd=directory)

    libraries, classes = install_once("java-libraries", project, install), emptied(TOOLS / "java-classes")
    classpath = f"{classes}:{libraries}/*"
    sources = (checkout / "clients/java/client/src/main").rglob("*.java")
    run("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-encoding", "UTF-8", "-d", classes, "-cp", classpath, "Driver.java", *sources)
    versions = f"Java {version('java', '--version')}, Redisson {pins('maven-redisson')['org.redisson:redisson']}"
    return Driver(["java", "-cp", classpath, "Driver"], versions, warm_up_seconds=12)


def python_driver(checkout: Path) -> Driver:
    number = pins("python")["redis"]

    def install(directory: Path) -> None:
        run(sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--target", directory, f"redis=={number}")

    path = f"PYTHONPATH={checkout / 'clients/python/src'}:{install_once('python-libraries', number, install)}"
    versions = f"Python {version(sys.executable, '--version')}, redis-py {number}"
    return Driver(["env", path, sys.executable, "-B", HERE / "driver.py"], versions)


def typescript_driver(checkout: Path) -> Driver:
    def install_packages(name: str, source: Path) -> Path:
        def install(directory: Path) -> None:
            for file in ["package.json", "package-lock.json"]:
                shutil.copyfile(source / file, directory / file)
            run("npm", "ci", "--silent", "--include=dev", "--ignore-scripts", "--no-audit", "--no-fund", cwd=directory)

        return install_once(name, (source / "package-lock.json").read_text(), install) / "node_modules"

    # The client's build script writes into its own directory and reads the repository's license, so it runs in a copy.
    source, copy = checkout / "clients/typescript", emptied(TOOLS / "typescript-client")
    client = copy / "clients/typescript"
    shutil.copytree(source, client, ignore=shutil.ignore_patterns("node_modules", "dist", "build"))
    shutil.copyfile(checkout / "LICENSE", copy / "LICENSE")
    (client / "node_modules").symlink_to(install_packages("typescript-compiler", source))
    run("node", "build.mjs", cwd=client)
    path = f"NODE_PATH={install_packages('typescript-libraries', HERE.parent / 'redlock')}"
    versions = f"Node.js {version('node', '--version')}, redlock {pins('npm')['redlock']}"
    return Driver(["env", path, "node", HERE / "driver.mjs", client / "dist/esm/index.js"], versions, warm_up_seconds=2)


def driver(language: str, checkout: Path, with_etcd: bool) -> Driver:
    if language == "go":
        return go_driver(checkout, with_etcd)
    return {"java": java_driver, "python": python_driver, "typescript": typescript_driver}[language](checkout)
