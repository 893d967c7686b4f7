"""A connection attempt may be cancelled at any step."""

import asyncio
import itertools
import shutil
import ssl
import subprocess
import tempfile
import unittest

import dev_node
from leasehold_client._connection.addresses import parse_nodes
from leasehold_client._connection.dialer import Dialer
from leasehold_client._connection.resolver import Host
from support import TIMEOUT_S

CERTIFICATE_COMMAND = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout key.pem -out cert.pem"
    " -subj /CN=node -addext subjectAltName=IP:127.0.0.1"
)


def tls_contexts():
    if not shutil.which("openssl"):
        dev_node.skip_loudly("the Python client's cancelled TLS handshakes are not tested: they need openssl")
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(CERTIFICATE_COMMAND.split(), cwd=directory, check=True, capture_output=True)
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.load_cert_chain(f"{directory}/cert.pem", f"{directory}/key.pem")
        return server, ssl.create_default_context(cafile=f"{directory}/cert.pem")


class DialerTest(unittest.TestCase):
    async def cancel_at_every_step(self, server_tls, client_tls):
        """The server shares the event loop, so the steps are repeatable. It reads nothing after the handshake, like a hung node."""
        accepted, sockets = [], []

        class Hung(asyncio.Protocol):
            def connection_made(self, transport):
                transport.pause_reading()
                accepted.append(transport)

        server = await asyncio.get_running_loop().create_server(Hung, "127.0.0.1", 0, ssl=server_tls)
        [node] = parse_nodes([f"127.0.0.1:{server.sockets[0].getsockname()[1]}"], client_tls)
        host = Host(node, lambda _: None)
        dialer = Dialer(host, host.cached[0], sockets.append)
        try:
            for steps in itertools.count():
                attempt = asyncio.ensure_future(dialer.connect())
                for _ in range(steps):
                    await asyncio.sleep(0)
                if not attempt.cancel():
                    attempt.result()[1].transport.abort()
                    break
                await asyncio.wait([attempt])
                _, writer = await dialer.connect()
                writer.transport.abort()
                while any(sock.fileno() >= 0 for sock in sockets):
                    await asyncio.sleep(0)
        finally:
            server.close()
            for transport in accepted:
                transport.abort()

    def test_cancelled_attempt_closes_its_socket_and_blocks_no_other(self):
        for contexts in ((None, None), tls_contexts()):
            with self.subTest(has_tls=any(contexts)):
                # Less than the 30 s after which asyncio ends a TLS shutdown by itself.
                asyncio.run(asyncio.wait_for(self.cancel_at_every_step(*contexts), TIMEOUT_S / 2))
