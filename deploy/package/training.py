"""Runs the training workloads of the profile-guided build on local three-node clusters, without and with TLS.

python3 deploy/package/training.py BINARY

The compiler optimizes code for size if no workload runs it.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from binary import ROOT

NODES = (1, 2, 3)
LISTENERS = ("listen", "peer-listen", "http-listen", "redis-listen")
TIMEOUT_S = 60
# API, workload, callers, node, seconds without TLS, seconds with TLS.
# With one caller, each command is its own log entry, as in most clusters. That case gets the most time, because it produces counts
# slowly, and code is classified as hot by its share of all counts.
WORKLOADS = (
    ("websocket", "uncontended", 1, "leader", 8, 3),
    ("websocket", "uncontended", 1, "follower", 1, 0),
    ("websocket", "uncontended", 32, "leader", 4, 1),
    ("websocket", "contended", 16, "leader", 2, 1),
    ("redis", "uncontended", 1, "leader", 7, 2),
    ("redis", "uncontended", 1, "follower", 2, 0),
    ("redis", "uncontended", 32, "leader", 3, 1),
    ("redis", "contended", 8, "leader", 2, 0),
    ("redis", "redisson", 8, "leader", 2, 0),
    ("grpc", "uncontended", 1, "leader", 3, 1),
    ("grpc", "uncontended", 1, "follower", 1, 1),
    ("grpc", "uncontended", 128, "leader", 2, 1),
    ("grpc", "contended", 64, "leader", 1, 0),
    ("grpc", "mixed", 32, "follower", 1, 0),
    ("grpc", "sessions", 64, "leader", 1, 0),
    ("grpc", "expiry", 64, "leader", 2, 0),
    ("grpc-unary", "uncontended", 1, "leader", 2, 0),
    ("grpc-unary", "uncontended", 32, "leader", 1, 1),
)


class Cluster:
    """Three nodes on free loopback ports, with their files in a new `directory`."""

    def __init__(self, binary: Path, directory: Path, tls: bool) -> None:
        directory.mkdir()
        self.binary, self.directory = binary, directory
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # The user's settings could name a real cluster or data directory.
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(("LEASEHOLD_", "OTEL_"))}
        self.environment.pop("NOTIFY_SOCKET", None)
        # Only the nodes' counts are kept.
        self.environment.update(LLVM_PROFILE_FILE="client.profraw", PYTHONPATH=str(ROOT / "clients/python/src"))
        if tls:
            secret = self.run(binary, "secret")
            (directory / "secret").touch(0o600)
            (directory / "secret").write_text(secret)
            (directory / "ca.pem").write_text(self.run(binary, "secret", "ca", stdin=secret))
            self.environment["LEASEHOLD_SECRET_FILE"] = "secret"
        self.ca = ["--tls-ca=ca.pem"] if tls else []
        with ExitStack() as sockets:
            self.addresses = {
                (node, listener): f"127.0.0.1:{sockets.enter_context(socket.create_server(('127.0.0.1', 0))).getsockname()[1]}"
                for node in NODES
                for listener in LISTENERS
            }

    def run(self, *command: str | Path, stdin: str = "") -> str:
        """Runs a client, and returns its output."""
        words = [str(word) for word in command]
        return subprocess.run(
            words, cwd=self.directory, env=self.environment, input=stdin, capture_output=True, text=True, check=True, timeout=TIMEOUT_S
        ).stdout

    @contextmanager
    def running(self) -> Iterator[None]:
        """Starts the nodes and stops them gracefully, because a killed process writes no counts. Kills them after a failure."""
        peers = ",".join(f"{node}={self.addresses[node, 'peer-listen']}" for node in NODES)
        try:
            for node in NODES:
                listeners = [f"--{listener}={self.addresses[node, listener]}" for listener in LISTENERS]
                with (self.directory / f"node-{node}.log").open("w") as log:
                    self.processes[node] = subprocess.Popen(
                        [
                            self.binary,
                            "serve",
                            f"--node-id={node}",
                            f"--data-dir=node-{node}",
                            f"--peers={peers}",
                            "--bootstrap",
                            # The HTTP and Redis workloads send no token.
                            "--bootstrap-require-tokens=false",
                            *listeners,
                        ],
                        cwd=self.directory,
                        env={**self.environment, "LLVM_PROFILE_FILE": f"node-{node}.profraw"},
                        stdout=log,
                        stderr=log,
                    )
            yield
            for process in self.processes.values():
                process.terminate()
            for process in self.processes.values():
                process.wait(TIMEOUT_S)
            self.check_nodes()
        except subprocess.SubprocessError:
            # A node's failure is the likely cause of a client's.
            self.check_nodes()
            raise
        finally:
            for process in self.processes.values():
                process.kill()
            for process in self.processes.values():
                process.wait()

    def check_nodes(self) -> None:
        """Exits with the end of a node's log if that node has failed."""
        for node, process in self.processes.items():
            if process.poll():
                log = (self.directory / f"node-{node}.log").read_text().splitlines()[-10:]
                raise SystemExit("\n".join([f"training node {node} exited with status {process.returncode}; its log ends:", *log]))

    def wait_for_leader(self) -> int:
        endpoints = ",".join(self.addresses[node, "listen"] for node in NODES)
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            self.check_nodes()
            try:
                leader = json.loads(self.run(self.binary, "cluster", "status", f"--endpoints={endpoints}", "--output=json")).get("leader")
            except subprocess.CalledProcessError:
                leader = None
            if leader in NODES:
                return int(leader)
            time.sleep(0.1)
        raise SystemExit(f"the training cluster elected no leader in {TIMEOUT_S} s: run again when the machine is less busy")

    def load(self, api: str, workload: str, callers: int, role: str, seconds: int) -> str:
        """Runs one workload, and returns a summary of the result."""
        leader = self.wait_for_leader()
        node = leader if role == "leader" else leader % len(NODES) + 1
        options = [workload, f"--concurrency={callers}", f"--seconds={seconds}"]
        if api.startswith("grpc"):
            options += [f"--endpoints={self.addresses[node, 'listen']}", f"--target={role}", f"--connections={min(callers, 4)}"]
            options += ["--warm-up=0s", "--output=json", *(["--unary"] if api == "grpc-unary" else [])]
            report = json.loads(self.run(self.binary, "bench", *options))
            return f"{report['count']} {report['unit']}, {report['error_count']} errors"
        address = self.addresses[node, "redis-listen" if api == "redis" else "http-listen"]
        return self.run(sys.executable, "-B", ROOT / "deploy/package/training_load.py", address, api, *options, *self.ca)


def train(binary: Path, directory: Path) -> list[Path]:
    """Runs all workloads in `directory`. Returns the files to which the nodes wrote their counts, if `binary` is instrumented."""
    # By default, these signals would end this process without stopping the nodes.
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, lambda received, _: sys.exit(128 + received))
    counts = []
    try:
        for name, tls in (("plaintext", False), ("TLS", True)):
            cluster = Cluster(binary.resolve(), directory / name, tls)
            with cluster.running():
                for api, workload, callers, role, plaintext_seconds, tls_seconds in WORKLOADS:
                    if seconds := tls_seconds if tls else plaintext_seconds:
                        result = cluster.load(api, workload, callers, role, seconds)
                        print(f"training: {name}, {api}, {workload}, concurrency {callers}, {role}: {result.strip()}", flush=True)
            counts += [cluster.directory / f"node-{node}.profraw" for node in NODES]
    except subprocess.CalledProcessError as error:
        raise SystemExit(f"training failed: {error}\n{error.stderr}") from None
    except subprocess.TimeoutExpired as error:
        raise SystemExit(f"training failed: {error}: run again when the machine is less busy") from None
    return counts


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="any build of leasehold")
    with tempfile.TemporaryDirectory() as temporary:
        train(parser.parse_args().binary, Path(temporary))
