"""FastAPI runs plain `def` dependencies and endpoints on pool threads, which serve other requests while a `with` block is open."""

import asyncio
import importlib.util
import itertools
import threading
import unittest

import dev_node
from leasehold_client import AsyncLocks, Locks
from support import TIMEOUT_S, wait_until

REQUESTS = 8


async def get(app, path):
    """Sends a request as an ASGI server does. The application's exceptions propagate."""
    messages = asyncio.Queue()
    await app({"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}, asyncio.Event().wait, messages.put)
    return messages.get_nowait()["status"]


class FastApiTest(unittest.TestCase):
    def setUp(self):
        if not importlib.util.find_spec("fastapi"):
            dev_node.skip_loudly("the Python client is not tested with FastAPI: run tests/programs/install")
        self.locks, self.async_locks = (client(dev_node.address(), namespace="fastapi") for client in (Locks, AsyncLocks))
        self.steps, self.may_return = [], threading.Event()

    def work(self):
        self.steps.append("enter")
        self.may_return.wait(TIMEOUT_S)
        self.steps.append("leave")

    def create_app(self, reentrant):
        from fastapi import Depends, FastAPI

        def dependency():
            with self.locks.lock("account", reentrant=reentrant):
                yield

        def endpoint():
            self.work()

        async def async_endpoint():
            await asyncio.to_thread(self.work)

        def locked(locks, function):
            lock = locks.lock("account", reentrant=reentrant)
            return lock(lock(function) if reentrant else function)

        app = FastAPI()
        app.get("/dependency", dependencies=[Depends(dependency)])(endpoint)
        app.get("/dependency/async", dependencies=[Depends(dependency)])(async_endpoint)
        app.get("/decorator")(locked(self.locks, endpoint))
        app.get("/decorator/async")(locked(self.async_locks, async_endpoint))
        return app

    async def send_requests(self, app, path):
        """The first request holds the lock until the others have queued, failed or overlapped with it."""
        requests = [asyncio.create_task(get(app, path))]
        await asyncio.to_thread(wait_until, lambda: self.steps)
        requests += [asyncio.create_task(get(app, path)) for _ in range(REQUESTS - 1)]

        def have_arrived():
            return self.locks.get("account").waiter_count + len(self.steps) + sum(request.done() for request in requests) >= REQUESTS

        await asyncio.to_thread(wait_until, have_arrived)
        self.may_return.set()
        return await asyncio.gather(*requests, return_exceptions=True)

    def test_concurrent_requests_take_turns(self):
        for reentrant, path in itertools.product((False, True), ("/dependency", "/dependency/async", "/decorator", "/decorator/async")):
            self.steps, self.may_return = [], threading.Event()
            with self.subTest(path, reentrant=reentrant):
                self.assertEqual(asyncio.run(self.send_requests(self.create_app(reentrant), path)), [200] * REQUESTS)
                self.assertEqual(self.steps, ["enter", "leave"] * REQUESTS)
