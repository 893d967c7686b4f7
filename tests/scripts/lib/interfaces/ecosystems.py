"""The interfaces whose ecosystem has a tool that installs within a minute."""

from __future__ import annotations

import re
import sys
import tempfile
from pathlib import Path

from .tools import PINS, ROOT, TOOLS, Skipped, install, pinned, run, without_canary

BUF = pinned("conda-interfaces")
APIDIFF = pinned("go-interfaces")
JAPICMP = pinned("maven-interfaces")
GRIFFE = pinned("python-interfaces")


def compare_proto(released: Path) -> list[str]:
    prefix = TOOLS / f"buf-{BUF}"
    channel = ["--override-channels", "--channel", "conda-forge"]
    buf = install(prefix / "bin/buf", ["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, *channel, f"buf={BUF}"])
    (released / "proto/canary.proto").write_text('syntax = "proto3";\nmessage Canary {}\n')
    changes = run(buf, "breaking", "--against", released / "proto", cwd=ROOT / "proto", break_code=100).splitlines()
    # The nodes' own protocol only has to survive a rolling upgrade, which has its own tests.
    return [change for change in without_canary(changes) if not change.startswith("leasehold/peer/")]


def compare_go(released: Path) -> list[str]:
    prefix = TOOLS / f"apidiff-{APIDIFF}"
    package = f"golang.org/x/exp/cmd/apidiff@{APIDIFF}"
    apidiff = install(prefix / "apidiff", ["env", f"GOBIN={prefix}", "GOTOOLCHAIN=local", "go", "install", package])
    (released / "clients/go/canary.go").write_text("package leasehold\n\nfunc Canary() {}\n")
    with tempfile.TemporaryDirectory() as directory:
        listing = Path(directory, "released")
        run(apidiff, "-m", "-w", listing, "leasehold", cwd=released / "clients/go")
        return without_canary(run(apidiff, "-m", "-incompatible", listing, "leasehold", cwd=ROOT / "clients/go").splitlines())


def compare_java(released: Path) -> list[str]:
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
        selection = ["--only-incompatible", "--ignore-missing-classes", "--exclude", "leasehold.client.internal"]
        report = run("java", "-XX:TieredStopAtLevel=1", "-cp", prefix / "*", "japicmp.JApiCmp", *versions, *selection)
    # The first column marks a change that breaks binaries with `!`, and one that breaks only sources with `*`.
    # The members of a class follow it, indented.
    return without_canary([entry.strip() for entry in re.split(r"\n(?!\s)", report) if entry[3:4] in ("!", "*")])


GRIFFE_PROGRAM = """
import sys, griffe
old, new = (griffe.load("leasehold_client", search_paths=[path], resolve_aliases=True) for path in sys.argv[1:])
for change in griffe.find_breaking_changes(old, new):
    # Every release changes the value of __version__.
    if change.kind != griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE:
        print(f"{change.obj.path}: {change.kind.value}")
"""


def compare_python(released: Path) -> list[str]:
    prefix = TOOLS / f"griffe-{GRIFFE}"
    pip: list[str | Path] = [prefix / "bin/pip", "install", "--quiet", "--disable-pip-version-check", f"griffe=={GRIFFE}"]
    install(prefix / "bin/griffe", [sys.executable, "-m", "venv", prefix], pip)
    sources = [checkout / "clients/python/src" for checkout in (released, ROOT)]
    (sources[0] / "leasehold_client/canary.py").write_text("def canary(): ...\n")
    return without_canary(run(prefix / "bin/python", "-c", GRIFFE_PROGRAM, *sources).splitlines())
