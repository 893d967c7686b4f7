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
        node = http.client.HTTPConnection(NODES[0], timeout=5)
        node.request("POST", path, json.dumps(body))
        response = node.getresponse()
        answer = json.load(response)
        if response.status == 200:
            return answer
        if response.status in (400, 401, 403, 405, 409, 413, 415, 429):
            raise SystemExit(answer["message"])
    except (OSError, ValueError, http.client.HTTPException):
        pass
    NODES.append(NODES.pop(0))
    time.sleep(0.1)
    return {}


@contextlib.contextmanager
def lock(name):
    """Gives the fencing token, and a function that tells whether the lock is held: ask it before each write."""
    request = {"id": uuid.uuid4().hex, "lock": name, "ttl_ms": TTL * 1000, "wait_ms": 3000}
    until, process, done = 0, os.getpid(), threading.Event()

    def is_held():
        return clock() < until and not done.is_set() and os.getpid() == process

    def hold():  # takes the lock, keeps the place in the queue, renews, and hears of a loss
        nonlocal until
        sent, answer = clock(), post("/v1/hold", request)
        if answer.get("state") in ("lost", "refused"):
            until = 0
            raise SystemExit(f"{name} is {answer['state']}: {answer['reason']}")
        if answer.get("state") == "held":
            request["token"] = answer["locks"][0]["token"]
            until = max(until, sent + answer["ttl_ms"] / 1000)

    def keep():
        try:
            while is_held():
                hold()
        finally:
            if not done.is_set():
                _thread.interrupt_main()  # the lock is lost: the main thread gets a KeyboardInterrupt

    try:
        while not is_held():
            hold()
        threading.Thread(target=keep, daemon=True).start()
        yield request["token"], is_held
    finally:
        done.set()
        end = clock() + TTL  # then it has run out by itself
        while os.getpid() == process and clock() < end and not post("/v1/release", {"id": request["id"]}):
            pass


with lock("orders") as (token, is_held):
    print("working under fencing token", token)
