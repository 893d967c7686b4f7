"""Holds a lock with the standard library alone, by the client rules in docs/http.md."""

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
    return time.clock_gettime(time.CLOCK_BOOTTIME)  # goes on while the machine sleeps


def post(path, body):
    """The answer of a node. If there is none, the next node is to get the same request."""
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
    """Gives the fencing token, and a function that tells whether the lock is held: ask it before each write."""
    request = {"id": uuid.uuid4().hex, "lock": name, "ttl_ms": TTL * 1000, "wait_ms": 3000}
    deadline, pid, done = 0, os.getpid(), threading.Event()

    def is_held():
        return clock() < deadline and not done.is_set() and os.getpid() == pid

    def hold():  # takes the lock, keeps the place in the queue, renews, and hears of a loss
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
                _thread.interrupt_main()  # the lock is lost: the main thread gets a KeyboardInterrupt

    try:
        while not is_held():
            hold()
        threading.Thread(target=renew, daemon=True).start()
        yield request["token"], is_held
    finally:
        done.set()
        end = clock() + TTL  # then it has run out by itself
        while os.getpid() == pid and clock() < end and not post("/v1/release", {"id": request["id"]}):
            pass


with lock("orders") as (token, is_held):
    print("working under fencing token", token)
