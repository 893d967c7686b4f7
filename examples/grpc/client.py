"""A safe lock client on generated gRPC stubs. docs/grpc.md explains its three rules."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import grpc
from channel import STUB
from leasehold.v1 import mutex_pb2

FINAL = "ABORTED NOT_FOUND INVALID_ARGUMENT FAILED_PRECONDITION RESOURCE_EXHAUSTED UNAUTHENTICATED PERMISSION_DENIED UNIMPLEMENTED"


def call(method: Any, request: Any, timeout: Any = 1, retry_until: float = float("inf")) -> tuple[Any, float]:
    """Repeats a call until its result is definite. Returns the response, and when its request was sent."""
    while True:
        sent_at = time.clock_gettime(time.CLOCK_BOOTTIME)  # monotonic, and keeps running during suspend
        try:
            return method(request, timeout=timeout), sent_at
        except grpc.RpcError as error:
            if error.code().name in FINAL.split() or sent_at > retry_until:
                raise
            print("retrying:", error.code().name, error.details(), flush=True)
            time.sleep(0.1)


@contextlib.contextmanager
def lock(name: str) -> Iterator[tuple[int, Callable[[], bool]]]:
    """Waits for the lock. Yields the fencing token for your storage (rule 3), and a check that you may still work (rule 2)."""
    grant, sent_at = call(STUB.Lock, mutex_pb2.MutexLockRequest(name=name, ttl_ms=10_000), timeout=None)
    renewal = mutex_pb2.MutexRenewRequest(handle=grant.handle)
    response, sent_at = (grant, sent_at) if grant.renew_after_ms else call(STUB.Renew, renewal)
    valid_until, ended = sent_at + response.valid_for_ms / 1000, threading.Event()

    def renew() -> None:  # rule 1
        nonlocal response, valid_until
        with contextlib.suppress(grpc.RpcError):
            while not ended.wait(response.renew_after_ms / 1000):
                response, sent_at = call(STUB.Renew, renewal, retry_until=valid_until)
                valid_until = sent_at + response.valid_for_ms / 1000
        ended.set()

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield grant.fencing_token, lambda: not ended.is_set() and time.clock_gettime(time.CLOCK_BOOTTIME) < valid_until
    finally:
        ended.set()
        call(STUB.Unlock, mutex_pb2.MutexUnlockRequest(handle=grant.handle), retry_until=valid_until)
