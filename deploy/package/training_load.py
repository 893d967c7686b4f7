"""Generates the WebSocket and Redis load for training.py, and prints the number of lock cycles. `leasehold bench` covers gRPC."""

from __future__ import annotations

import argparse
import socket
import ssl
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from leasehold_client import Locks

TTL_MS = "30000"
REDSYNC_RELEASE = """
local val = redis.call("GET", KEYS[1])
if val == ARGV[1] then return redis.call("DEL", KEYS[1]) elseif val == false then return -1 else return 0 end"""
REDIS_PY_RELEASE = """
local token = redis.call('get', KEYS[1])
if not token or token ~= ARGV[1] then return 0 end
redis.call('del', KEYS[1])
return 1"""
REDISSON_ACQUIRE = """
if ((redis.call('exists', KEYS[1]) == 0) or (redis.call('hexists', KEYS[1], ARGV[2]) == 1)) then
    redis.call('hincrby', KEYS[1], ARGV[2], 1); redis.call('pexpire', KEYS[1], ARGV[1]); return nil;
end;
return redis.call('pttl', KEYS[1]);"""
REDISSON_RELEASE = """
if (redis.call('hexists', KEYS[1], ARGV[3]) == 0) then return nil; end;
local counter = redis.call('hincrby', KEYS[1], ARGV[3], -1);
if (counter > 0) then redis.call('pexpire', KEYS[1], ARGV[2]); return 0; end;
redis.call('del', KEYS[1]); redis.call('publish', KEYS[2], ARGV[1]); return 1;"""


class Redis:
    """A connection for commands whose reply is a single value."""

    def __init__(self, address: str, tls_ca: str | None) -> None:
        host, port = address.split(":")
        connection = socket.create_connection((host, int(port)))
        if tls_ca:
            connection = ssl.create_default_context(cafile=tls_ca).wrap_socket(connection, server_hostname=host)
        self.connection, self.replies = connection, connection.makefile("rb")

    def call(self, *words: str) -> str | None:
        self.connection.sendall((f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode())
        reply = self.replies.readline().decode().strip()
        if reply == "$-1":
            return None
        if not reply.startswith(("+", ":", "$")):
            raise SystemExit(f"{words[0]} failed: {reply or 'the node closed the connection'}")
        return self.replies.readline().decode().strip() if reply.startswith("$") else reply[1:]


def lock_names(options: argparse.Namespace) -> Iterator[str]:
    """Yields the lock of each cycle until the time is up."""
    deadline = time.monotonic() + options.seconds
    while time.monotonic() < deadline:
        yield "training:contended" if options.workload == "contended" else f"training:{uuid.uuid4().hex}"


def websocket_caller(options: argparse.Namespace) -> int:
    locks = Locks(options.address, tls_ca=options.tls_ca)
    cycles = 0
    for name in lock_names(options):
        with locks.lock(name):
            cycles += 1
    return cycles


def redis_caller(options: argparse.Namespace) -> int:
    redis = Redis(options.address, options.tls_ca)
    releases = [str(redis.call("SCRIPT", "LOAD", script)) for script in (REDSYNC_RELEASE, REDIS_PY_RELEASE)]
    cycles = 0
    for name in lock_names(options):
        owner = uuid.uuid4().hex
        if options.workload == "redisson":
            redis.call("EVAL", REDISSON_ACQUIRE, "1", name, TTL_MS, owner)
            released = redis.call("EVAL", REDISSON_RELEASE, "2", name, f"redisson_lock__channel:{{{name}}}", "0", TTL_MS, owner)
        else:
            redis.call(*(("set", name, owner, "ex", "30", "nx"), ("SET", name, owner, "NX", "PX", TTL_MS))[cycles % 2])
            # redsync also sends its release script after a failed attempt.
            released = redis.call("EVALSHA", releases[cycles % 2], "1", name, owner)
        cycles += released == "1"
    return cycles


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address")
    parser.add_argument("api", choices=["websocket", "redis"])
    parser.add_argument("workload", choices=["uncontended", "contended", "redisson"])
    parser.add_argument("--concurrency", type=int, required=True)
    parser.add_argument("--seconds", type=int, required=True)
    parser.add_argument("--tls-ca")
    options = parser.parse_args()
    caller = redis_caller if options.api == "redis" else websocket_caller
    with ThreadPoolExecutor(options.concurrency) as threads:
        cycles = sum(threads.map(caller, [options] * options.concurrency))
    if cycles == 0:
        raise SystemExit("no lock was acquired and released")
    print(f"{cycles} cycles")


if __name__ == "__main__":
    main()
