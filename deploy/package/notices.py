"""Collects the license notices of the third-party code that is linked into the binary."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

from binary import ROOT
from files import File
from machines import triple

# Matched in all directories of a crate, because vendored code, such as mimalloc's C source, has its own files.
NOTICE_FILE = re.compile(r"((UN)?LICEN[CS]E|COPYING|COPYRIGHT|NOTICE)([-._].*)?(?<!\.rs)", re.IGNORECASE)
PREACT = ROOT / "crates/frontend/src/http/console/preact.js"
# Where Debian and Fedora install the notices and the license of the C library.
GLIBC_FILES = (
    ("/usr/share/doc/libc6/copyright", "/usr/share/common-licenses/LGPL-2.1"),
    ("/usr/share/licenses/glibc/LICENSES", "/usr/share/licenses/glibc/COPYING.LIB"),
)
RUST_NOTICES = "THIRD-PARTY-NOTICES-rust.html"
INTRODUCTION = f"""The leasehold binary contains the third-party code below. Each section lists components, and then a
text that applies to them. The notices of Rust's standard library are in {RUST_NOTICES}.

The GNU C Library is linked statically, under the LGPL 2.1 or later. Its source is at https://sourceware.org/glibc/.
To link another version of it, run `python3 deploy/package` in Leasehold's source on a system with that version.
"""


def output_of(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8")


def linked_crates(machine: str) -> list[dict[str, Any]]:
    """The Cargo metadata of each third-party crate in the binary."""
    # `cargo metadata` resolves the features of the whole workspace, so it would add the dependencies of the tests.
    selection = ["--package=leasehold", "--edges=normal,no-proc-macro", f"--target={triple(machine)}"]
    tree = output_of("cargo", "tree", "--locked", "--prefix=none", "--color=never", *selection)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = output_of("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={triple(machine)}")
    crates = json.loads(metadata)["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in linked]


def own_texts(crate: dict[str, Any]) -> list[str]:
    paths = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
    notices = (path for path in paths if NOTICE_FILE.fullmatch(path.name) and path.is_file())
    return [path.read_text(encoding="utf-8", errors="replace") for path in notices]


def crate_texts(crate: dict[str, Any], crates: list[dict[str, Any]]) -> list[str]:
    """The notices of `crate`. Some crates are published without them, although their repository has them."""
    origin = (crate["repository"], crate["license"])
    siblings = [other for other in crates if crate["repository"] and (other["repository"], other["license"]) == origin]
    for candidate in (crate, *siblings):
        if texts := own_texts(candidate):
            return texts
    if "Apache-2.0" in re.split(r" OR | ?/ ?", crate["license"] or ""):
        return [f"By {', '.join(crate['authors']) or 'its authors'}. Used under the Apache License 2.0: see LICENSE."]
    raise SystemExit(f'the crate "{crate["name"]}" has no license file: use a version that has one')


def report_missing(component: str) -> None:
    """A package for one's own use can be built without these notices, but a release cannot."""
    problem = f"the notices of {component} are not installed on this system"
    if os.environ.get("LEASEHOLD_CLIENTS_REQUIRED") == "1":
        raise SystemExit(f"{problem}: build on Debian or Ubuntu, with Rust from rustup")
    print(f"SKIPPED: {problem}, so the packages lack them", file=sys.stderr)


def glibc_texts() -> list[str]:
    for names in GLIBC_FILES:
        if all(Path(name).is_file() for name in names):
            return [Path(name).read_text(encoding="utf-8", errors="replace") for name in names]
    report_missing("the GNU C Library")
    return []


def rust_notices() -> list[File]:
    path = Path(output_of("rustc", "--print=sysroot").strip(), "share/doc/rust/COPYRIGHT-library.html")
    if path.is_file():
        return [File(RUST_NOTICES, path.read_bytes())]
    report_missing("Rust's standard library")
    return []


def notices(machine: str) -> tuple[File, ...]:
    """The files that must accompany a binary for `machine`. A text that several components share appears once."""
    crates = linked_crates(machine)
    texts = {f"{crate['name']} {crate['version']} ({crate['license']})": crate_texts(crate, crates) for crate in crates}
    texts["Preact, in the web console (MIT)"] = re.findall(r"/\*!(.*?)\*/", PREACT.read_text(encoding="utf-8"), re.S)
    texts["GNU C Library (LGPL-2.1-or-later)"] = glibc_texts()
    components = defaultdict(list)
    for component in sorted(texts, key=str.lower):
        for text in dict.fromkeys(text.strip() for text in texts[component]):
            components[text].append(component)
    sections = ("\n".join(["=" * 80, *names, "-" * 80, text, ""]) for text, names in components.items())
    return (File("THIRD-PARTY-NOTICES.txt", "\n".join([INTRODUCTION, *sections]).encode()), *rust_notices())
