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
    "redis-port": System("Leasehold", "redis", "Leasehold with {}"),
    "redis-port-follower": System("Leasehold", "redis", "Leasehold follower with {}"),
    "redis": System("Redis", "redis", "Redis with {}"),
    "etcd": System("etcd", "etcd", "etcd"),
}
LANGUAGES = {"go": "Go", "java": "Java", "python": "Python", "typescript": "TypeScript"}
REDIS_LIBRARIES = {"go": "redsync", "java": "Redisson", "python": "redis-py", "typescript": "redlock"}
DEFAULT_ROWS = ["go:256/4", "go:16", "go:1", "go:64/64", "go:16/16:hot", "java:64", "python:64", "typescript:64"]
SOAK_ROW = "go:256/4"


class Row(NamedTuple):
    language: str
    callers: int
    clients: int
    is_hot: bool

    def select(self, requested: list[str] | None) -> list[str]:
        """Returns the requested systems that this row supports, or its default systems."""
        supported = list(SYSTEMS) if self.language == "go" else ["leasehold", "redis"]
        if not requested:
            requested = ["leasehold", "redis", "etcd"]
            if self.clients == 1:
                requested.append("background")
            elif self.callers > self.clients:
                requested.append("redis-port")
        return [system for system in supported if system in requested or "all" in requested]

    def label(self, system: str) -> str:
        return SYSTEMS[system].label.format(REDIS_LIBRARIES[self.language])

    def __str__(self) -> str:
        return f"{LANGUAGES[self.language]}, {self.callers} / {self.clients}{', one lock' if self.is_hot else ''}"


def parse_row(text: str) -> Row:
    match = re.fullmatch(rf"({'|'.join(LANGUAGES)}):([1-9][0-9]*)(?:/([1-9][0-9]*))?(:hot)?", text)
    if not match:
        raise argparse.ArgumentTypeError(f"invalid row '{text}': expected LANGUAGE:CALLERS[/CLIENTS][:hot], such as go:256/4 or java:64")
    row = Row(match[1], int(match[2]), int(match[3] or 1), bool(match[4]))
    if row.language != "go" and (row.clients > 1 or row.is_hot):
        raise argparse.ArgumentTypeError(f"invalid row '{text}': only Go supports several clients and :hot")
    if row.callers % row.clients:
        raise argparse.ArgumentTypeError(f"invalid row '{text}': the callers must be a multiple of the clients")
    return row
