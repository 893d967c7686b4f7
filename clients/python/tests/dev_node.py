"""A real node, shared by all tests of this process."""

import atexit
import functools
import os
import socket
import subprocess
import sys
import unittest
from pathlib import Path

DEFAULT_BINARY = Path(__file__).resolve().parents[3] / "target/debug/leasehold"


def skip_loudly(reason):
    print(f"\nSKIPPED: {reason}", file=sys.stderr)
    raise unittest.SkipTest(reason)


@functools.cache
def address():
    """Starts the node on first use, and returns its HTTP address."""
    binary = os.environ.get("LEASEHOLD_BIN")
    if not binary and not DEFAULT_BINARY.exists():
        skip_loudly("the Python client is not tested against a real node: run `cargo build`, or set LEASEHOLD_BIN")
    for _ in range(10):  # The node needs four consecutive ports, and only the first is known to be free.
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        command = [binary or DEFAULT_BINARY, "dev", "--port", str(port)]
        node = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        atexit.register(node.communicate)
        atexit.register(node.terminate)
        if "is ready" in node.stdout.readline():
            return f"127.0.0.1:{port + 2}"
    raise AssertionError("`leasehold dev` did not start: see its output above")
