"""DNS failures and address changes."""

import asyncio
import socket
import threading
import unittest
from unittest import mock

from fake import FakeCluster, FakeNode
from leasehold_client import Locks, Unavailable
from leasehold_client._resolver import Host

REAL_GETADDRINFO = socket.getaddrinfo


class FakeResolver:
    """A replacement for `socket.getaddrinfo` that resolves `node-1.test`, `node-2.test` and so on."""

    def __init__(self):
        self.address = "127.0.0.1"
        self.responsive = threading.Event()
        self.responsive.set()
        self.resolved = set()

    def __call__(self, host, port, *args, flags=0, **kwargs):
        if not host.endswith(".test"):
            return REAL_GETADDRINFO(host, port, *args, flags=flags, **kwargs)
        if flags & socket.AI_NUMERICHOST:
            raise socket.gaierror("not a numeric address")
        self.responsive.wait()
        if self.address is None:
            raise socket.gaierror(f"unknown host {host}")
        self.resolved.add(host)
        return REAL_GETADDRINFO(self.address, port, *args, **kwargs)


class ResolverTest(unittest.TestCase):
    def setUp(self):
        self.resolver = FakeResolver()
        self.addCleanup(self.resolver.responsive.set)
        patcher = mock.patch("socket.getaddrinfo", self.resolver)
        patcher.start()
        self.addCleanup(patcher.stop)

    def test_lock_survives_a_node_crash_while_dns_is_unresponsive(self):
        cluster = FakeCluster()
        nodes = [FakeNode(cluster) for _ in range(3)]
        for node in nodes:
            self.addCleanup(node.stop)
        hosts = {f"node-{number}.test": node.port for number, node in enumerate(nodes, 1)}
        with Locks([f"{host}:{port}" for host, port in hosts.items()]).lock("orders", ttl=6) as lock:
            cluster.wait_until(lambda: self.resolver.resolved == set(hosts))
            self.resolver.responsive.clear()
            next(node for node in nodes if node.port == cluster.requests[0][0]).stop()
            cluster.wait_until(lambda: len({port for port, _, _ in cluster.requests}) > 1)
            lock.check()

    def test_unresolvable_host_name_is_reported(self):
        self.resolver.address = None
        with self.assertRaisesRegex(Unavailable, "unknown host node-1.test"):
            Locks("node-1.test:7402").lock("orders", timeout=0.2).acquire()

    def test_changed_address_is_picked_up_and_survives_failed_lookups(self):
        async def move():
            host = Host("node-1.test", 7402)
            before = await host.addresses()
            self.resolver.responsive.clear()
            self.resolver.address = "127.0.0.2"
            self.assertEqual(await host.addresses(), before)
            self.resolver.responsive.set()
            while await host.addresses() == before:
                await asyncio.sleep(0.01)
            self.resolver.address = None  # Lookups fail, but the cached address stays in use.
            for _ in range(3):
                host.resolve(0)
                await host._pending_lookup
            return (await host.addresses())[0][1][0]

        with mock.patch("leasehold_client._resolver.CACHE_TTL_S", 0):
            self.assertEqual(asyncio.run(asyncio.wait_for(move(), 30)), "127.0.0.2")


if __name__ == "__main__":
    unittest.main()
