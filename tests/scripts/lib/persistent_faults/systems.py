"""The commands and requests that differ between Leasehold and etcd."""

from __future__ import annotations

import base64
import json
import logging
import os
import secrets
import shutil
import sys
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any, NamedTuple

from launcher.cluster import ROOT, Cluster, find_binary
from launcher.etcd import etcd_command
from launcher.hosts import SCRATCH
from launcher.processes import Word, run

from .node import Node

TTL_S = 10
# Makes the log entry of every probe larger than one packet.
PROBE_VALUE = secrets.token_hex(800)


class RaftState(NamedTuple):
    term: int
    is_leader: bool


class System(ABC):
    title: str
    binary: Path

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes

    @abstractmethod
    def server_command(self, node: Node) -> list[Word]: ...

    @abstractmethod
    async def form_cluster(self) -> None:
        """Called once, after the servers were started."""

    @abstractmethod
    def holder_commands(self, suffix: str) -> dict[str, list[Word]]:
        """Returns one command per client, by lock name. Each prints the name once it holds the lock, and exits if it loses it."""

    @abstractmethod
    async def grant(self, node: Node) -> bool:
        """Tries to acquire a new lock, with one log entry."""

    @abstractmethod
    async def is_free(self, node: Node, lock: str) -> bool:
        """Returns true only if the node responds that the lock has no holder."""

    @abstractmethod
    async def raft_state(self, node: Node) -> RaftState | None: ...

    @abstractmethod
    async def health(self) -> str: ...

    @abstractmethod
    async def can_stop(self, node: Node) -> bool: ...

    async def readiness(self, node: Node) -> int:
        status, body = await node.request("/readyz")
        logging.info("/readyz of %s: %d %r", node.name, status, body)
        return status

    def _addresses(self, port: int) -> str:
        return ",".join(f"{node.address}:{port}" for node in self.nodes)

    async def _post(self, node: Node, path: str, **fields: object) -> Any:
        status, body = await node.request(path, fields)
        return json.loads(body) if status == 200 else {}


class Leasehold(System):
    title = "Leasehold"
    binary = find_binary("release")

    def server_command(self, node: Node) -> list[Word]:
        return Cluster(self.binary, SCRATCH, self.nodes).serve_command(node)

    async def form_cluster(self) -> None:
        await Cluster(self.binary, SCRATCH, self.nodes).cli("cluster", "init")

    def holder_commands(self, suffix: str) -> dict[str, list[Word]]:
        cli, python = f"cli-{suffix}", f"python-{suffix}"
        flags = f"{cli} --ttl {TTL_S}s --endpoints {self._addresses(7400)}"
        interpreter = ["env", f"PYTHONPATH={ROOT}/clients/python/src", sys.executable]
        return {
            cli: [self.binary, "lock", *flags.split(), "--", "sh", "-c", f"echo {cli}; exec sleep infinity"],
            python: [*interpreter, Path(__file__).with_name("python_holder.py"), self._addresses(7402), python, str(TTL_S)],
        }

    async def grant(self, node: Node) -> bool:
        name = secrets.token_hex(16)
        # The lock outlasts the trial, so that its expiry does not add an entry.
        reply = await self._post(node, "/v1/hold", id=name, lock=name, value=PROBE_VALUE, ttl_ms=3_600_000)
        return bool(reply.get("state") == "held")

    async def is_free(self, node: Node, lock: str) -> bool:
        reply = await self._post(node, "/v1/lock", name=lock)
        return bool(reply) and not reply["holders"]

    async def raft_state(self, node: Node) -> RaftState | None:
        metrics = await node.metrics()
        return RaftState(int(metrics["leasehold_term"]), metrics["leasehold_is_leader"] == "1") if metrics else None

    async def health(self) -> str:
        code = await _exit_code(self.binary, "cluster", "health", "--endpoints", self._addresses(7400))
        return {0: "healthy", 75: "degraded", 69: "unavailable"}[code]

    async def can_stop(self, node: Node) -> bool:
        code = await _exit_code(self.binary, "cluster", "can-stop", str(node.number), "--endpoints", self._addresses(7400))
        return {0: True, 75: False, 69: False}[code]


class Etcd(System):
    title = "etcd"
    binary = Path(os.environ.get("ETCD_BIN") or shutil.which("etcd") or "etcd")

    def server_command(self, node: Node) -> list[Word]:
        return etcd_command(self.binary, node, self.nodes)

    async def form_cluster(self) -> None:
        """--initial-cluster does that."""

    def holder_commands(self, suffix: str) -> dict[str, list[Word]]:
        lock = f"etcdctl-{suffix}"
        return {lock: self._etcdctl("lock", lock, "--ttl", str(TTL_S))}

    async def grant(self, node: Node) -> bool:
        key = _base64(secrets.token_hex(16))
        is_new = {"key": key, "target": "CREATE", "create_revision": 0}
        put = {"request_put": {"key": key, "value": _base64(PROBE_VALUE)}}
        return bool((await self._post(node, "/v3/kv/txn", compare=[is_new], success=[put])).get("succeeded"))

    async def is_free(self, node: Node, lock: str) -> bool:
        reply = await self._post(node, "/v3/kv/range", key=_base64(f"{lock}/"), range_end=_base64(f"{lock}0"))
        return bool(reply) and not reply.get("kvs")

    async def raft_state(self, node: Node) -> RaftState | None:
        reply = await self._post(node, "/v3/maintenance/status")
        return RaftState(int(reply["raftTerm"]), reply.get("leader") == reply["header"]["member_id"]) if reply else None

    async def health(self) -> str:
        return "unhealthy" if await _exit_code(*self._etcdctl("endpoint", "health")) else "healthy"

    async def can_stop(self, node: Node) -> bool:
        """etcd has no command that approves a stop."""
        return False

    def _etcdctl(self, *words: str) -> list[Word]:
        return [self.binary.with_name("etcdctl"), *words, "--endpoints", self._addresses(7402)]


SYSTEMS: dict[str, type[System]] = {"leasehold": Leasehold, "etcd": Etcd}


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


async def _exit_code(*command: Word) -> int:
    result = await run(*command)
    logging.info("%s: %s", " ".join(map(str, command[1:-2])), (result.out + result.errors).strip())
    return result.code
