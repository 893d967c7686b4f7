"""A minimal lock client that uses only the standard library and follows the steps in docs/reference/http.md."""

import _thread
import contextlib
import http.client
import json
import os
import threading
import time
import uuid

NODES = os.environ.get("LEASEHOLD_HTTP", "127.0.0.1:7402").split(",")
TTL = 30


def clock():
    return time.clock_gettime(time.CLOCK_BOOTTIME)  # keeps running during suspend


def post(path, body):
    """Returns the response body. If the node fails, switches to the next one and returns {} so that the caller retries."""
    try:
        connection = http.client.HTTPConnection(NODES[0], timeout=5)
        connection.request("POST", path, json.dumps(body))
        response = connection.getresponse()
        result = json.load(response)
        if response.status == 200:
            return result
        if response.status in (400, 401, 403, 405, 409, 413, 415, 429):
            raise SystemExit(result["message"])
    except (OSError, ValueError, http.client.HTTPException):
        pass
    NODES.append(NODES.pop(0))
    time.sleep(0.1)
    return {}


@contextlib.contextmanager
def lock(name):
    """Yields the fencing token and a function that returns whether the lock is still held. Call it before each write."""
    request = {"id": uuid.uuid4().hex, "lock": name, "ttl_ms": TTL * 1000, "wait_ms": 3000}
    deadline, pid, done = 0, os.getpid(), threading.Event()

    def is_held():
        return clock() < deadline and not done.is_set() and os.getpid() == pid

    def hold():  # acquires the lock, keeps the queue position, renews, and detects a loss
        nonlocal deadline
        sent_at, result = clock(), post("/v1/hold", request)
        if result.get("state") in ("lost", "refused"):
            deadline = 0
            raise SystemExit(f"{name} is {result['state']}: {result['reason']}")
        if result.get("state") == "held":
            request["token"] = result["locks"][0]["token"]
            deadline = max(deadline, sent_at + result["ttl_ms"] / 1000)

    def renew():
        try:
            while is_held():
                hold()
        finally:
            if not done.is_set():
                _thread.interrupt_main()  # the lock is lost: raise KeyboardInterrupt in the main thread

    try:
        while not is_held():
            hold()
        threading.Thread(target=renew, daemon=True).start()
        yield request["token"], is_held
    finally:
        done.set()
        end = clock() + TTL  # by then the lock has expired anyway
        while os.getpid() == pid and clock() < end and not post("/v1/release", {"id": request["id"]}):
            pass


with lock("orders") as (token, is_held):
    print("working under fencing token", token)
