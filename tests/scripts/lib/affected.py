"""Selects what `.ci/run --quick` checks, from the changed paths on standard input and the dependencies that Cargo reports.

It prints three lines: the arguments of `cargo clippy`, those of `cargo test`, and the changed clients.
"""

import json
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any

WORKSPACE_FILES = ("Cargo.toml", "Cargo.lock", "clippy.toml", ".cargo/")
CLIENTS = ("go", "python", "typescript", "java")


@dataclass
class Package:
    name: str
    directory: str
    is_product: bool
    dependencies: set[str]
    test_dependencies: set[str]
    # The path that holds the sources of each test program, by its name.
    programs: dict[str, str]


@dataclass
class Selection:
    linted: set[str] = field(default_factory=set)
    # `drift` compares the manual with the code, so every change can affect it.
    tested: set[str] = field(default_factory=lambda: {"leasehold"})
    programs: set[str] = field(default_factory=lambda: {"drift"})
    clients: list[str] = field(default_factory=list)


def read_packages() -> list[Package]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--format-version", "1", "--no-deps", "--locked"]))

    def relative(path: str) -> PurePosixPath:
        return PurePosixPath(Path(path).relative_to(metadata["workspace_root"]))

    def sources(target: dict[str, Any]) -> str:
        main = relative(target["src_path"])
        return f"{main.parent}/" if main.name == "main.rs" else str(main)

    return [
        Package(
            name=package["name"],
            directory=f"{relative(package['manifest_path']).parent}/",
            is_product=package["id"] in metadata["workspace_default_members"],
            dependencies={other["name"] for other in package["dependencies"] if other["kind"] != "dev"},
            test_dependencies={other["name"] for other in package["dependencies"] if other["kind"] == "dev"},
            # A program that requires a feature needs its own build, and belongs to a long tier.
            programs={it["name"]: sources(it) for it in package["targets"] if it["kind"] == ["test"] and not it.get("required-features")},
        )
        for package in metadata["packages"]
    ]


def rebuilt_packages(packages: Sequence[Package], paths: Sequence[str]) -> set[str]:
    """Returns the packages whose own code has changed, and all that depend on them."""

    def has_changed_code(package: Package) -> bool:
        own = [path for path in paths if path.startswith(package.directory)]
        return any(not path.startswith(f"{package.directory}tests/") and not path.endswith(".md") for path in own)

    if any(path.startswith(WORKSPACE_FILES) for path in paths):
        return {package.name for package in packages}
    rebuilt = {package.name for package in packages if has_changed_code(package)}
    if any(path.startswith("proto/") for path in paths):
        rebuilt.add("leasehold-proto")
    while dependents := {package.name for package in packages if package.dependencies & rebuilt} - rebuilt:
        rebuilt |= dependents
    return rebuilt


def select(packages: Sequence[Package], paths: Sequence[str]) -> Selection:
    """Lints every affected package, and tests those of the product. A rig takes minutes, so only its changed programs run."""

    def has_changed(*prefixes: str) -> bool:
        return any(path.startswith(prefixes) for path in paths)

    selection = Selection()
    rebuilt = rebuilt_packages(packages, paths)
    for package in packages:
        if not (package.name in rebuilt or package.test_dependencies & rebuilt or has_changed(package.directory)):
            continue
        selection.linted.add(package.name)
        if package.is_product or has_changed(package.directory):
            selection.tested.add(package.name)
        for program, sources in package.programs.items():
            if package.is_product or has_changed(sources):
                selection.programs.add(program)
    for client in CLIENTS:
        if has_changed(f"clients/{client}/", f"tests/clients/drivers/{client}/", "tests/vectors/"):
            selection.clients.append(client)
    if "leasehold-client" in rebuilt:
        selection.clients.append("rust")
    return selection


if __name__ == "__main__":
    selection = select(read_packages(), sys.stdin.read().splitlines())
    print(*(f"-p {name}" for name in sorted(selection.linted)))
    print(*(f"-p {name}" for name in sorted(selection.tested)), "--lib", *(f"--test {name}" for name in sorted(selection.programs)))
    print(*selection.clients)
