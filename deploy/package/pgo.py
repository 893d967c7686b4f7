"""Records the profile for profile-guided optimization (PGO).

A log entry passes through dozens of short tasks that evict each other's code from the CPU caches. The profile lets the compiler inline
the hot code and place it together.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from binary import HOST, ROOT, STATIC, cargo_build
from training import train

RUSTC = os.environ.get("RUSTC") or "rustc"


class Unavailable(Exception):
    """This machine cannot make a profile-guided build. The message has the cause and the remedy."""


def output_of(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout.strip()


def llvm_major(*command: str) -> str | None:
    """The major LLVM version that `command` prints, or None if it fails."""
    try:
        match = re.search(r"LLVM version:? (\d+)", output_of(*command))
    except (OSError, subprocess.CalledProcessError):
        return None
    return match[1] if match else None


def find_profdata() -> str:
    """Returns the llvm-profdata of the compiler's LLVM. The profile formats change between major versions."""
    major = llvm_major(RUSTC, "-vV")
    if major is None:
        raise Unavailable(f'"{RUSTC} -vV" reports no LLVM version: install Rust with rustup')
    configured = os.environ.get("LLVM_PROFDATA", "").strip().strip("\"'")
    usual = [
        f"{output_of(RUSTC, '--print=sysroot')}/lib/rustlib/{HOST}/bin/llvm-profdata",
        f"llvm-profdata-{major}",
        f"/usr/lib/llvm-{major}/bin/llvm-profdata",
        f"/usr/lib64/llvm{major}/bin/llvm-profdata",
        "llvm-profdata",
    ]
    for name in [os.path.expanduser(configured)] if configured else usual:
        path = shutil.which(name)
        # Older versions accept --version only after a subcommand.
        if path and llvm_major(os.path.abspath(path), "merge", "--version") == major:
            return os.path.abspath(path)
    if configured:
        raise Unavailable(f'LLVM_PROFDATA="{configured}" is not an llvm-profdata of LLVM {major}: correct or unset it')
    raise Unavailable(
        f"llvm-profdata of LLVM {major} was not found: run `rustup component add llvm-tools`, install llvm-{major}, or set LLVM_PROFDATA"
    )


def check_instrumentation(profdata: str) -> None:
    """Profiles an empty program, so that an unsuitable toolchain is detected before the long build."""
    for variable in ("RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"):
        if variable in os.environ:
            raise Unavailable(f"{variable} overrides the compiler flags for profiling: unset it")
    with tempfile.TemporaryDirectory() as directory:
        source, program, counts = (f"{directory}/{name}" for name in ("empty.rs", "empty", "empty.profraw"))
        Path(source).write_text("fn main() {}")
        try:
            output_of(RUSTC, STATIC, "-Cprofile-generate", "-o", program, source)
            output_of("env", f"LLVM_PROFILE_FILE={counts}", program)
            output_of(profdata, "merge", "-o", f"{directory}/empty.profdata", counts)
        except subprocess.CalledProcessError as error:
            cause = error.stderr.strip().partition("\n")[0]
            raise Unavailable(
                f"cannot profile a static program ({cause}): install a static C library, and Rust from rustup for its profiler runtime"
            ) from None


def record_profile(target: Path, profile: str) -> Path:
    """Builds and trains an instrumented binary, and returns the file for -Cprofile-use. Raises Unavailable before it builds anything."""
    profdata = find_profdata()
    check_instrumentation(profdata)
    # The Cargo profile must be that of the final build, including LTO: it is hashed into the symbol names, which identify the counts.
    instrumented = cargo_build(target, profile, "-Cprofile-generate")
    # Under `target`, because /tmp may be in memory, where the log is written differently.
    with tempfile.TemporaryDirectory(prefix="training-", dir=target) as directory:
        counts = train(instrumented, Path(directory))
        for path in counts:
            if not path.exists() or path.stat().st_size == 0:
                raise SystemExit(
                    f'a training node wrote no counts to "{path.name}": check that the disk has space, '
                    "and that no target.*.rustflags in Cargo's configuration overrides the compiler flags"
                )
        merged = Path(directory, "merged.profdata")
        subprocess.run([profdata, "merge", "-o", merged, *counts], check=True)
        # Named by content, because Cargo rebuilds when a flag changes, and may miss a change in the file that the flag names.
        return merged.replace(target / f"leasehold-{hashlib.sha256(merged.read_bytes()).hexdigest()[:16]}.profdata")
