"""Tests the faults of the proxy that a scenario could miss only by chance."""

import asyncio
import contextlib
import socket
import unittest
from typing import cast

from launcher.cluster import Node

from .proxy import Proxy


class Close(unittest.IsolatedAsyncioTestCase):
    async def test_connection_made_just_before_is_not_served(self) -> None:
        # Each turn of the loop moves a new connection one step closer to the proxy's handler.
        for turns in range(8):
            with self.subTest(turns=turns), self.assertNoLogs("asyncio", "ERROR"):
                # The client sends nothing, so the proxy needs no node.
                proxy = Proxy(cast(Node, None), is_grpc=False)
                await proxy.listen("127.0.0.1", 0)
                with contextlib.closing(socket.create_connection((proxy.ip, proxy.port))):
                    await turn_loop(turns)
                    await proxy.close()
                    await turn_loop(8)
                    self.assertEqual([one for one in proxy.connections if one.is_open], [])


async def turn_loop(turns: int) -> None:
    for _ in range(turns):
        await asyncio.sleep(0)
