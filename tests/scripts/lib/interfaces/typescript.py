"""Lists the TypeScript client's exports, and the names of their members, from the declarations that the compiler emits."""

from __future__ import annotations

import re
import tempfile
from pathlib import Path

from .change import Change, missing
from .tools import ROOT, Skipped, run

MODULES = ROOT / "clients/typescript/node_modules"
DECLARATION = re.compile(r"^export (?:declare )?(?:abstract )?(?:class|interface|type) (\w+)([^\n]*)\n((?: .*\n)*)", re.MULTILINE)
MEMBER = re.compile(r"^    (?!private |protected )(?:(?:static|readonly|abstract|get|set) )*([\w.\[\]]+\??)[(<:]", re.MULTILINE)


def listing(checkout: Path) -> set[str]:
    with tempfile.TemporaryDirectory() as directory:
        flags: list[str | Path] = ["--emitDeclarationOnly", "--removeComments", "--noCheck", "--outDir", directory]
        run(MODULES / ".bin/tsc", "-p", checkout / "clients/typescript/tsconfig.json", "--typeRoots", MODULES / "@types", *flags)
        index = Path(directory, "index.d.ts").read_text()
        text = "".join(path.read_text() for path in Path(directory).rglob("*.d.ts"))
    declarations = [match.groups() for match in DECLARATION.finditer(text)]

    def members(name: str) -> set[str]:
        found = set()
        for _, head, body in (declaration for declaration in declarations if declaration[0] == name):
            found |= {*MEMBER.findall(body), *re.findall(r'"[^"]*"', head)}
            found |= {member for base in re.findall(r"(?:extends|,|&) (\w+)", head) if base != name for member in members(base)}
        return found

    exports = {name for names in re.findall(r"\{ (.*?) \}", index) for name in names.split(", ")}
    return exports | {f"{name}.{member}" for name in exports for member in members(name)}


def compare(released: Path) -> list[Change]:
    if not (MODULES / ".bin/tsc").exists():
        raise Skipped("the compiler is not installed (tests/programs/install node)")
    return missing(listing(released), listing(ROOT), lambda line: line.rstrip("?"))
