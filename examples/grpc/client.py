"""A lock client on generated gRPC stubs. docs/grpc.md explains its steps."""

import contextlib
import os
import secrets
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

import grpc
from leasehold.v1 import hold_pb2, hold_pb2_grpc, lock_pb2

TTL, WAIT, TIMEOUT = 10, 3, 1  # seconds
ADDRESSES = os.environ.get("LEASEHOLD_ENDPOINTS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",")
OPTIONS = [("grpc.max_reconnect_backoff_ms", 1000)]
NODES = [hold_pb2_grpc.HoldServiceStub(grpc.insecure_channel(address, OPTIONS)) for address in ADDRESSES]
FINAL = {"INVALID_ARGUMENT", "FAILED_PRECONDITION", "OUT_OF_RANGE", "UNAUTHENTICATED", "PERMISSION_DENIED", "RESOURCE_EXHAUSTED"}
current_node = 0


class LockLost(Exception):
    """The hold has ended. Another client may have the lock."""


def clock() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)  # monotonic, and keeps running during suspend


def call(method: str, request: Any, timeout: float, retry_all: bool) -> Any:
    """Returns the response. If the node fails, switches to the next one and returns None so that the caller retries."""
    global current_node
    node = current_node
    try:
        return getattr(NODES[node], method)(request, timeout=timeout)
    except grpc.RpcError as error:
        if error.code().name in FINAL and not retry_all:
            raise
        print(f"{ADDRESSES[node]}: {error.code().name}: {error.details()}", file=sys.stderr)
    current_node = (node + 1) % len(NODES)
    time.sleep(0.1)
    return None


class Hold:
    def __init__(self, name: str) -> None:
        self.name, self.id, self.pid = name, secrets.token_hex(16), os.getpid()
        self.token = self.send = 0
        self.expiry = self.renew_at = 0.0
        self.ended = threading.Event()

    def check(self) -> None:
        """Raises LockLost unless the lock is still held. Call it before each piece of work."""
        if self.ended.is_set() or clock() >= self.expiry or os.getpid() != self.pid:
            self.ended.set()
            raise LockLost(f"lost {self.name}")

    def request(self) -> None:
        """Acquires the lock, keeps the queue position, or renews the lock."""
        self.send += 1
        locks = [lock_pb2.LockRequest(name=self.name)]
        request = hold_pb2.HoldRequest(id=self.id, locks=locks, ttl_ms=TTL * 1000, send=self.send, token=self.token)
        if not self.token:
            request.wait_ms = WAIT * 1000
        sent_at = clock()
        response = call("Hold", request, request.wait_ms / 1000 + TIMEOUT, retry_all=bool(self.token))
        state = response.WhichOneof("state") if response else None  # `if response.held` is always true
        if state == "held":
            self.token, ttl = response.held.grants[0].token, response.held.ttl_ms / 1000
            self.expiry, self.renew_at = max(self.expiry, sent_at + ttl), sent_at + ttl / 3
        elif state in ("lost", "refused"):
            self.ended.set()
            raise LockLost(f"{state} {self.name}")

    def renew(self) -> None:
        with contextlib.suppress(LockLost):
            while not self.ended.wait(max(0, self.renew_at - clock())):
                self.check()
                self.request()


@contextlib.contextmanager
def lock(name: str) -> Iterator[Hold]:
    """Waits for the lock, renews it in the background, and releases it at the end."""
    hold = Hold(name)
    try:
        while clock() >= hold.expiry:
            hold.request()
        threading.Thread(target=hold.renew, daemon=True).start()
        yield hold
    finally:
        hold.ended.set()
        end, request = clock() + TTL, hold_pb2.EndHoldRequest(id=hold.id)  # by then the lock has expired anyway
        while os.getpid() == hold.pid and clock() < end and not call("EndHold", request, TIMEOUT, retry_all=False):
            pass


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt), lock("orders") as orders:
        while True:
            orders.check()
            print("working under fencing token", orders.token, flush=True)
            time.sleep(0.5)
