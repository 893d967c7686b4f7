"""Builds the binary that is shipped, and generates its man pages and completions."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from files import File, gzipped
from machines import NATIVE, emulator, tool, triple

ROOT = Path(__file__).resolve().parents[2]
HOST = triple(NATIVE)
STATIC = "-Ctarget-feature=+crt-static"
# Must also fit a build without profile-guided optimization.
BYTES_MAX = 40_000_000
SHELLS = {
    "bash": "usr/share/bash-completion/completions/leasehold",
    "zsh": "usr/share/zsh/vendor-completions/_leasehold",
    "fish": "usr/share/fish/vendor_completions.d/leasehold.fish",
}


@dataclass(frozen=True)
class Binary:
    """A static binary for Linux on `machine`, as `uname -m` names it, and the notices of its third-party code."""

    path: Path
    version: str
    machine: str
    notices: tuple[File, ...] = ()

    def licenses(self, directory: str) -> list[File]:
        """Leasehold's license and the third-party notices, in `directory`."""
        files = (File("LICENSE", (ROOT / "LICENSE").read_bytes()), *self.notices)
        return [File(f"{directory}/{file.path}", file.content) for file in files]

    def says(self, *words: str) -> bytes:
        """What it prints when it is called so."""
        return subprocess.run([*emulator(self.machine), self.path, *words], check=True, stdout=subprocess.PIPE).stdout

    def pages(self) -> list[File]:
        """Manual pages and completions, where distributions look for them."""
        files = [File(path, self.says("completions", shell)) for shell, path in SHELLS.items()]
        with tempfile.TemporaryDirectory() as directory:
            self.says("man", "--dir", directory)
            for page in sorted(Path(directory).iterdir()):
                files.append(File(f"usr/share/man/man1/{page.name}.gz", gzipped(page.read_bytes())))
        return files


def cargo_build(target: Path, profile: str, *rustflags: str, machine: str = NATIVE) -> Path:
    """Builds a static binary, and returns its path. Cargo appends `rustflags` to those in .cargo/config.toml."""
    linker = f"CARGO_TARGET_{triple(machine).upper().replace('-', '_')}_LINKER"
    environment = None if machine == NATIVE else {linker: tool(machine, "gcc"), **os.environ}
    # With a target of its own the flags hold for what is shipped, and not for what runs while it is built.
    subprocess.run(
        [
            "cargo",
            "build",
            "--locked",
            f"--profile={profile}",
            "--package=leasehold",
            f"--target={triple(machine)}",
            f"--target-dir={target}",
            f"--config=build.rustflags={json.dumps([STATIC, *rustflags], ensure_ascii=False)}",
        ],
        cwd=ROOT,
        env=environment,
        check=True,
    )
    return target / triple(machine) / ("debug" if profile == "dev" else profile) / "leasehold"


def build(target: Path, profile: str, *rustflags: str, machine: str = NATIVE) -> Binary:
    """Builds it with a profile of Cargo.toml. `dist` is that of what is shipped."""
    built = cargo_build(target, profile, *rustflags, machine=machine)
    # By the tool of the C compiler: what Cargo strips keeps its table of symbols, a fifth of the file.
    path = built.with_name("leasehold-stripped")
    subprocess.run([tool(machine, "strip"), "--strip-all", "-o", path, built], check=True)
    size = path.stat().st_size
    if profile == "dist" and size > BYTES_MAX:
        raise SystemExit(f"{path} has {size:,} bytes, more than {BYTES_MAX:,}")
    # To look up a name, the C library loads modules of the machine. In a static program that ends the process on many machines.
    # crates/leasehold/src/startup.c prevents it.
    symbols = subprocess.run([tool(machine, "nm"), built], check=True, stdout=subprocess.PIPE, text=True).stdout.split()
    if "main" not in symbols:
        raise SystemExit(f"{built} has no symbol table, so its resolver cannot be checked")
    if "use_builtin_host_lookups" not in symbols:
        raise SystemExit(f"{built} lets the C library load modules: build crates/leasehold/src/startup.c with STATIC_LIBC")
    printed = subprocess.run([*emulator(machine), path, "--version"], check=True, stdout=subprocess.PIPE, text=True)
    return Binary(path, printed.stdout.split()[1], machine)
