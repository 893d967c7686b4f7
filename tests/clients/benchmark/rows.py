"""The workloads and the systems that can be measured."""

from __future__ import annotations

import argparse
import re
from typing import NamedTuple


class System(NamedTuple):
    server: str
    library: str  # as the drivers name it
    label: str  # {} stands for the language's Redis library


SYSTEMS = {
    "leasehold": System("Leasehold", "leasehold", "Leasehold"),
    "background": System("Leasehold", "background", "Leasehold, background release"),
    "grpc": System("Leasehold", "grpc", "Leasehold with plain gRPC"),
    "redis-port": System("Leasehold", "redis", "Leasehold with {}"),
    "redis-port-follower": System("Leasehold", "redis", "Leasehold follower with {}"),
    "redis": System("Redis", "redis", "One Redis with {}"),
    "redlock": System("Redlock", "redis", "Redlock with {}"),
    "etcd": System("etcd", "etcd", "etcd"),
}
SELECTABLE = list(SYSTEMS)
# The clusters of --package and --baseline, with their labels. Each system that uses Leasehold can also run on them.
OTHER_BUILDS = {"Package": "Leasehold package", "Baseline": "Baseline"}
LEASEHOLD_SYSTEMS = [name for name, system in SYSTEMS.items() if system.server == "Leasehold"]


def on_build(system: str, build: str) -> str:
    """Returns the name of `system` on one of `OTHER_BUILDS`."""
    return f"{system}-{build.lower()}"


for server, label in OTHER_BUILDS.items():
    for name in LEASEHOLD_SYSTEMS:
        SYSTEMS[on_build(name, server)] = System(server, SYSTEMS[name].library, SYSTEMS[name].label.replace("Leasehold", label))
LANGUAGES = {"go": "Go", "java": "Java", "python": "Python", "typescript": "TypeScript"}
REDIS_LIBRARIES = {"go": "redsync", "java": "Redisson", "python": "redis-py", "typescript": "redlock"}
# The fixed rate comes first, before full load has enlarged the state of the nodes.
DEFAULT_ROWS = ["go:16@300", "go:256/4", "go:16", "go:1", "go:64/64", "go:16/16:hot", "go:16+2ms", "go:256/16+10ms"]
DEFAULT_ROWS += ["java:64", "python:64", "typescript:64"]
SOAK_ROW = "go:256/4"


class Row(NamedTuple):
    language: str
    callers: int
    clients: int
    is_hot: bool
    hold_ms: int  # the mean time between a grant and its release
    rate: int  # cycles per second; 0 is full load

    def select(self, requested: list[str] | None, other_builds: list[str]) -> list[str]:
        """Returns the requested systems that this row supports, or its default systems."""
        supported = SELECTABLE if self.language == "go" else ["leasehold", "redis"]
        if not requested:
            requested = ["leasehold", "grpc", "redis"]
            if not self.rate:
                requested += ["etcd", "background"] if self.clients == 1 else ["etcd"]
            if self.clients == 1 or self.callers > self.clients or self.is_hot or self.rate:
                requested += ["redis-port", "redlock"]
        selected = []
        for system in supported:
            if system in requested or "all" in requested:
                selected += [system, *(on_build(system, build) for build in other_builds if system in LEASEHOLD_SYSTEMS)]
        return selected

    def label(self, system: str) -> str:
        return SYSTEMS[system].label.format(REDIS_LIBRARIES[self.language])

    def __str__(self) -> str:
        rate = f", {self.rate:,} per second" if self.rate else ""
        hold = f", held for {self.hold_ms:,} ms" if self.hold_ms else ""
        return f"{LANGUAGES[self.language]}, {self.callers} / {self.clients}{', one lock' if self.is_hot else ''}{hold}{rate}"


def parse_row(text: str) -> Row:
    number = "([1-9][0-9]*)"
    match = re.fullmatch(rf"({'|'.join(LANGUAGES)}):{number}(?:/{number})?(:hot)?(?:\+{number}ms)?(?:@{number})?", text)
    if not match:
        raise argparse.ArgumentTypeError(
            f"invalid row '{text}': expected LANGUAGE:CALLERS[/CLIENTS][:hot][+HOLDms][@RATE], such as go:256/4"
        )
    row = Row(match[1], int(match[2]), int(match[3] or 1), bool(match[4]), int(match[5] or 0), int(match[6] or 0))
    if row.language != "go" and (row.clients > 1 or row.is_hot or row.hold_ms or row.rate):
        raise argparse.ArgumentTypeError(f"invalid row '{text}': only Go supports several clients, :hot, +HOLDms and @RATE")
    if row.callers % row.clients:
        raise argparse.ArgumentTypeError(f"invalid row '{text}': the callers must be a multiple of the clients")
    return row
