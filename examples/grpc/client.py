"""A safe lock client on generated gRPC stubs. docs/grpc.md explains its three rules."""

import contextlib
import secrets
import threading
from collections.abc import Callable, Iterator
from time import CLOCK_BOOTTIME, clock_gettime, sleep

import grpc
from channel import STUB
from leasehold.v1.mutex_pb2 import MutexLockRequest, MutexRenewRequest, MutexUnlockRequest

FINAL = "ABORTED NOT_FOUND INVALID_ARGUMENT FAILED_PRECONDITION RESOURCE_EXHAUSTED UNAUTHENTICATED PERMISSION_DENIED UNIMPLEMENTED"


def call[R](method: Callable[..., R], request: object, timeout: int | None = 1, until: float = float("inf")) -> tuple[R, float]:
    """Repeats a call until its result is definite. Returns the response, and when its validity ends."""
    while True:
        sent_at = clock_gettime(CLOCK_BOOTTIME)  # monotonic, and keeps running during suspend
        try:
            return (response := method(request, timeout=timeout)), sent_at + getattr(response, "valid_for_ms", 0) / 1000
        except grpc.RpcError as error:
            if error.code().name in FINAL.split() or sent_at > until:
                raise
            print("retrying:", error.code().name, error.details(), flush=True)
            sleep(0.1)


@contextlib.contextmanager
def lock(name: str) -> Iterator[tuple[int, Callable[[], bool]]]:
    """Waits for the lock. Yields the fencing token for your storage (rule 3), and a check that you may still work (rule 2)."""
    key, grant, ended = secrets.token_hex(16), None, threading.Event()
    try:
        grant, valid_until = call(STUB.Lock, MutexLockRequest(name=name, request_id=key, ttl_ms=10_000), timeout=None)
        has_time = 0 < 2 * grant.renew_after_ms / 1000 < valid_until - clock_gettime(CLOCK_BOOTTIME)  # a retry may have used it up
        response, valid_until = (grant, valid_until) if has_time else call(STUB.Renew, MutexRenewRequest(handle=grant.handle))

        def renew() -> None:  # rule 1
            nonlocal response, valid_until
            with contextlib.suppress(grpc.RpcError):
                while not ended.wait(response.renew_after_ms / 1000):
                    response, valid_until = call(STUB.Renew, MutexRenewRequest(handle=grant.handle), until=valid_until)
            ended.set()

        threading.Thread(target=renew, daemon=True).start()
        yield grant.fencing_token, lambda: not ended.is_set() and clock_gettime(CLOCK_BOOTTIME) < valid_until
    finally:  # always unlock, but without a grant, keep the error of Lock
        ended.set()
        with contextlib.nullcontext() if grant else contextlib.suppress(grpc.RpcError):
            call(STUB.Unlock, MutexUnlockRequest(request_id=key, handle=grant and grant.handle), until=clock_gettime(CLOCK_BOOTTIME) + 10)
