"""Builds the release packages from one static binary: an archive, a .deb, a container image and a Python wheel.

python3 deploy/package [--out DIR] [--profile NAME] [--tag vVERSION] [--machine NAME]

Needs Rust, a C compiler with a static glibc 2.34 or later (Debian: libc6-dev; Fedora: glibc-static) and Python 3.15.

With the llvm-profdata of the compiler's LLVM (`rustup component add llvm-tools`, or set LLVM_PROFDATA), the profile `dist` is built with
profile-guided optimization: two builds, and a minute of load on a local cluster in between.

A build for another machine needs its Rust target, GCC's cross compiler and QEMU, and is not profile-guided.
"""

from __future__ import annotations

import argparse
import hashlib
import re
import sys
from dataclasses import replace
from pathlib import Path

import deb
import image
import pgo
import wheel
from binary import ROOT, Binary, build
from files import File, gzipped, tar
from machines import ARCHITECTURES, NATIVE, require_cross_tools
from notices import notices
from pages import pages


def archive(binary: Binary) -> tuple[str, bytes]:
    """The binary, with what one reads and copies. Its name has no version, so that a link to the newest one stays."""
    directory = f"leasehold-{binary.version}"
    files = [
        File(f"{directory}/leasehold", binary.path.read_bytes(), 0o755),
        *binary.licenses(directory),
        *(
            File(f"{directory}/{Path(name).name}", (ROOT / name).read_bytes())
            for name in ("deploy/leasehold.toml", "deploy/systemd/leasehold.service", "deploy/kubernetes/leasehold.yaml")
        ),
        *pages(directory),
    ]
    return f"leasehold-linux-{binary.machine}.tar.gz", gzipped(tar(files))


def build_binary(target: Path, profile: str, machine: str) -> tuple[Binary, str]:
    """Returns the binary, and a description of the kind of build."""
    if machine != NATIVE:
        return build(target, profile, machine=machine), f"a {profile} cross build without profile-guided optimization"
    if profile != "dist":
        return build(target, profile), f"a {profile} build"
    try:
        recorded = pgo.record_profile(target, profile)
    except pgo.Unavailable as reason:
        print(f"building without profile-guided optimization: {reason}", file=sys.stderr)
        return build(target, profile), f"a dist build without profile-guided optimization: {reason}"
    return build(target, profile, f"-Cprofile-use={recorded}"), "a dist build with profile-guided optimization"


def main() -> int:
    """Builds the packages, and prints the path and size of each."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=Path, default=ROOT / "target/packages", help="output directory (target/packages)")
    parser.add_argument("--profile", default="dist", help="Cargo profile (dist)")
    parser.add_argument("--tag", help="fail unless this tag matches the version in Cargo.toml")
    parser.add_argument("--machine", choices=ARCHITECTURES, default=NATIVE, help="CPU architecture (this machine's)")
    options = parser.parse_args()

    (version,) = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.MULTILINE)
    if options.tag not in (None, f"v{version}"):
        print(f"the tag {options.tag} is not v{version}, the version in Cargo.toml: change either", file=sys.stderr)
        return 65
    require_cross_tools(options.machine)
    # Before the build, so that a missing notice is reported at once.
    third_party = notices(options.machine)
    binary, kind = build_binary(ROOT / "target", options.profile, options.machine)
    binary = replace(binary, notices=third_party)
    options.out.mkdir(parents=True, exist_ok=True)
    sums = ""
    for name, content in (archive(binary), deb.build(binary), image.build(binary), wheel.build(binary)):
        (options.out / name).write_bytes(content)
        sums += f"{hashlib.sha256(content).hexdigest()}  {name}\n"
        print(f"{options.out / name}: {len(content) / 1e6:.1f} MB")
    (options.out / "SHA256SUMS").write_text(sums)
    print(f"packaged {kind}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
