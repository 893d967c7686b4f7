"""The interfaces whose ecosystem has a tool that installs within a minute."""

from __future__ import annotations

import json
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from .change import Change, without_canary
from .tools import PINS, ROOT, TOOLS, Skipped, install, pinned, run

BUF = pinned("conda-interfaces")
APIDIFF = pinned("go-interfaces")
JAPICMP = pinned("maven-interfaces")
GRIFFE = pinned("python-interfaces")
PEER = "leasehold/peer/"
RENAME_GO_MODULE = ROOT / "deploy/release/rename_go_module.py"


def proto_item(message: str, sources: str) -> str:
    """buf quotes the item first. It identifies a field or an enum value by its number, whose name is in the released `sources`."""
    subject = re.search(r'"(.*?)"', message)
    name = subject[1] if subject else message
    parent = re.search(r'on (message|enum|service) "(?:[\w.]*\.)?(\w+)"', message)
    if not parent:
        return name
    if name.isdigit() and (declaration := re.search(rf"\b{parent[1]} {parent[2]} \{{.*?(\w+) = {name}\b", sources, re.DOTALL)):
        name = declaration[1]
    return f"{parent[2]}.{name}"


def compare_proto(released: Path) -> list[Change]:
    prefix = TOOLS / f"buf-{BUF}"
    channel = ["--override-channels", "--channel", "conda-forge"]
    buf = install(prefix / "bin/buf", ["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, *channel, f"buf={BUF}"])
    (released / "proto/canary.proto").write_text('syntax = "proto3";\nmessage Canary {}\n')
    report = run(buf, "breaking", "--error-format=json", "--against", released / "proto", cwd=ROOT / "proto", break_code=100)
    # The nodes' own protocol only has to survive a rolling upgrade, which has its own tests.
    messages = [entry["message"] for entry in map(json.loads, report.splitlines()) if not entry.get("path", "").startswith(PEER)]
    files = (file for file in sorted(released.glob("proto/**/*.proto")) if not file.is_relative_to(released / "proto" / PEER))
    sources = re.sub(r"//.*", "", "".join(file.read_text() for file in files))
    return without_canary([Change(proto_item(message, sources), message) for message in messages])


def compare_go(released: Path) -> list[Change]:
    prefix = TOOLS / f"apidiff-{APIDIFF}"
    package = f"golang.org/x/exp/cmd/apidiff@{APIDIFF}"
    apidiff = install(prefix / "apidiff", ["env", f"GOBIN={prefix}", "GOTOOLCHAIN=local", "go", "install", package])
    old, new = released / "clients/go", ROOT / "clients/go"
    (old / "canary.go").write_text("package leasehold\n\nfunc Canary() {}\n")
    # apidiff identifies a type by its import path, which deploy/release/set-repository may have changed since the release.
    module = run("go", "list", "-m", cwd=new).strip()
    run(sys.executable, RENAME_GO_MODULE, module, old / "go.mod", *old.rglob("*.go"))
    with tempfile.TemporaryDirectory() as directory:
        listing = Path(directory, "released")
        run(apidiff, "-m", "-w", listing, module, cwd=old)
        report = run(apidiff, "-m", "-incompatible", listing, module, cwd=new)
    # A line is like "- (*Lock).Release: removed", or "- Lock.Release, method set of *Session: removed".
    lines = [line.removeprefix("- ") for line in report.splitlines()]
    return without_canary([Change(re.sub(r"^package |^\./|[(*)]|[:,].*", "", line), line) for line in lines])


def java_changes(report: ElementTree.Element) -> Iterator[Change]:
    """Reads japicmp's report. A constructor and a supertype count as their class."""
    for java_class in report.iterfind("classes/class"):
        name = java_class.attrib["fullyQualifiedName"].rpartition(".")[2].replace("$", ".")
        parts = [(name, java_class)]
        if java_class.get("changeStatus") != "REMOVED":
            parts += [(name, part) for path in ("constructors/*", "interfaces/*", "superclass") for part in java_class.iterfind(path)]
            parts += [(f"{name}.{part.get('name')}", part) for path in ("methods/*", "fields/*") for part in java_class.iterfind(path)]
        for item, part in parts:
            found = part.iterfind("compatibilityChanges/*" if part is java_class else ".//compatibilityChange")
            kinds = {kind.attrib["type"] for kind in found if "false" in (kind.get("binaryCompatible"), kind.get("sourceCompatible"))}
            if kinds:
                yield Change(item, f"{item}: {', '.join(sorted(kinds))}")


def compare_java(released: Path) -> list[Change]:
    libraries = TOOLS / "java/libraries"
    if not libraries.exists():
        raise Skipped("the Java libraries are not installed (tests/programs/install java)")
    prefix = TOOLS / f"japicmp-{JAPICMP}"
    prefix.mkdir(exist_ok=True)
    (prefix / "pom.xml").write_text(run(PINS, "--pom", "maven-interfaces"))
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
    maven: list[str | Path] = ["mvn", "-B", "-q", "-ntp", "-f", prefix / "pom.xml", goal, f"-DoutputDirectory={prefix}"]
    install(prefix / f"japicmp-{JAPICMP}.jar", maven)
    package = next(released.glob("clients/java/*/src/main/java/leasehold/client/internal")).parent
    (package / "Canary.java").write_text("package leasehold.client;\npublic interface Canary {}\n")
    class_path = ":".join(map(str, libraries.glob("*.jar")))
    with tempfile.TemporaryDirectory() as directory:
        old, new = Path(directory, "old.jar"), Path(directory, "new.jar")
        for checkout, jar in (released, old), (ROOT, new):
            sources = checkout.glob("clients/java/*/src/main/java/**/*.java")
            run("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", class_path, "-d", jar.with_suffix(""), *sources)
            run("jar", "--create", "--file", jar, "-C", jar.with_suffix(""), ".")
        versions: list[str | Path] = ["--old", old, "--new", new, "--old-classpath", class_path, "--new-classpath", class_path]
        # --only-incompatible would hide the changes that break only sources, such as a new checked exception.
        selection = ["--only-modified", "--ignore-missing-classes", "--exclude", "leasehold.client.internal"]
        report = Path(directory, "report.xml")
        run("java", "-XX:TieredStopAtLevel=1", "-cp", prefix / "*", "japicmp.JApiCmp", *versions, *selection, "--xml-file", report)
        return without_canary(list(java_changes(ElementTree.parse(report).getroot())))


GRIFFE_PROGRAM = """
import sys, griffe
old, new = (griffe.load("leasehold_client", search_paths=[path], resolve_aliases=True) for path in sys.argv[1:])
for change in griffe.find_breaking_changes(old, new):
    # Every release changes the value of __version__.
    if change.kind != griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE:
        print(f"{change.obj.path}: {change.kind.value}")
"""


def compare_python(released: Path) -> list[Change]:
    prefix = TOOLS / f"griffe-{GRIFFE}"
    pip: list[str | Path] = [prefix / "bin/pip", "install", "--quiet", "--disable-pip-version-check", f"griffe=={GRIFFE}"]
    install(prefix / "bin/griffe", [sys.executable, "-m", "venv", prefix], pip)
    sources = [checkout / "clients/python/src" for checkout in (released, ROOT)]
    (sources[0] / "leasehold_client/canary.py").write_text("def canary(): ...\n")
    lines = run(prefix / "bin/python", "-c", GRIFFE_PROGRAM, *sources).splitlines()
    # Users write neither private modules nor `__init__`. A parameter counts as its function.
    return without_canary([Change(re.sub(r"^leasehold_client\.(_\w+\.)*|\.__init__|:.*", "", line), line) for line in lines])
