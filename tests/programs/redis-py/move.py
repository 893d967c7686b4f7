"""Holds and contends for locks until standard input ends. tests/system/tests/interop/migration/holds.rs checks the output."""

import os
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from redis import Redis, RedisError
from redis.exceptions import LockNotOwnedError

SHORT_TTL_S = 1
LONG_TTL_S = 30
WORK_S = 0.02
FENCED_ACQUIRE = "if redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) then return redis.call('incr', KEYS[2]) end"

client = Redis.from_url(f"redis://{os.environ['LEASEHOLD_REDIS']}")
stopping = threading.Event()


def report(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def report_hold(name: str, acquired_ns: int, sent_ns: int, ttl_s: int, token: int) -> None:
    report(f"hold {name} {acquired_ns} {min(time.monotonic_ns(), sent_ns + ttl_s * 10**9)} {token}")


def contend(name: str, counter: str) -> None:
    while not stopping.wait(WORK_S):
        lock, owner, sent_ns = client.lock(name, timeout=SHORT_TTL_S), uuid.uuid4().hex, time.monotonic_ns()
        try:
            if counter:
                token = client.eval(FENCED_ACQUIRE, 2, name, counter, owner, SHORT_TTL_S * 1000)
            else:
                token = 0 if lock.acquire(blocking=False, token=owner) else None
            if token is not None:
                acquired_ns = time.monotonic_ns()
                time.sleep(WORK_S)
                report_hold(name, acquired_ns, sent_ns, SHORT_TTL_S, token)
                lock.do_release(owner)
        except RedisError as error:
            print(repr(error), file=sys.stderr)


def main() -> None:
    # This holder keeps working after a loss, for as long as its last renewal allows.
    lock, renewed_ns = client.lock("lock:report", timeout=LONG_TTL_S), time.monotonic_ns()
    assert lock.acquire(blocking=False)
    acquired_ns = time.monotonic_ns()
    with ThreadPoolExecutor(max_workers=8) as pool:
        pool.submit(sys.stdin.read).add_done_callback(lambda _: stopping.set())
        locks = [("lock:orders", ""), ("lock:payments", "fence:payments")] * 3 + [("lock:report", "")]
        workers = [pool.submit(contend, name, counter) for name, counter in locks]
        while not stopping.wait(0.1):
            sent_ns = time.monotonic_ns()
            try:
                lock.reacquire()
                renewed_ns = sent_ns
            except LockNotOwnedError:
                report("lost lock:report")
            except RedisError as error:
                print(repr(error), file=sys.stderr)
        for worker in workers:
            worker.result()
    report_hold("lock:report", acquired_ns, renewed_ns, LONG_TTL_S, 0)


main()
