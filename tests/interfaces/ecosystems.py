"""The interfaces whose ecosystem has a tool that installs within a minute."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from .tools import ROOT, TOOLS, Skipped, install, run

BUF = "1.66.0"
APIDIFF = "v0.0.0-20261121134650-e1094eeca1b5"
JAPICMP = "0.27.0"
GRIFFE = "2.5.0"


def compare_proto(released: Path) -> list[str]:
    prefix = TOOLS / f"buf-{BUF}"
    channel = ["--override-channels", "--channel", "conda-forge"]
    buf = install(prefix / "bin/buf", ["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, *channel, f"buf={BUF}"])
    changes = run(buf, "breaking", "--against", released / "proto", cwd=ROOT / "proto", break_code=100).splitlines()
    # The nodes' own protocol only has to survive a rolling upgrade, which has its own tests.
    return [change for change in changes if not change.startswith("leasehold/peer/")]


def compare_go(released: Path) -> list[str]:
    prefix = TOOLS / f"apidiff-{APIDIFF}"
    package = f"golang.org/x/exp/cmd/apidiff@{APIDIFF}"
    apidiff = install(prefix / "apidiff", ["env", f"GOBIN={prefix}", "GOTOOLCHAIN=local", "go", "install", package])
    with tempfile.TemporaryDirectory() as directory:
        listing = Path(directory, "released")
        run(apidiff, "-m", "-w", listing, "leasehold", cwd=released / "clients/go")
        return run(apidiff, "-m", "-incompatible", listing, "leasehold", cwd=ROOT / "clients/go").splitlines()


JAPICMP_PROJECT = f"""<project><modelVersion>4.0.0</modelVersion>
<groupId>test.leasehold</groupId><artifactId>interfaces</artifactId><version>0</version><dependencies><dependency>
<groupId>com.github.siom79.japicmp</groupId><artifactId>japicmp</artifactId><version>{JAPICMP}</version>
</dependency></dependencies></project>
"""


def compare_java(released: Path) -> list[str]:
    libraries = TOOLS / "java/libraries"
    if not libraries.exists():
        raise Skipped("the Java libraries are not installed (tests/programs/install java)")
    prefix = TOOLS / f"japicmp-{JAPICMP}"
    prefix.mkdir(exist_ok=True)
    (prefix / "pom.xml").write_text(JAPICMP_PROJECT)
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
    maven: list[str | Path] = ["mvn", "-B", "-q", "-ntp", "-f", prefix / "pom.xml", goal, f"-DoutputDirectory={prefix}"]
    install(prefix / f"japicmp-{JAPICMP}.jar", maven)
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
    return [line.strip() for line in report.splitlines() if line.strip()[3:4] in ("!", "*")]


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
    return run(prefix / "bin/python", "-c", GRIFFE_PROGRAM, *sources).splitlines()
