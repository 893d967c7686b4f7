"""A real node, shared by all tests of this process."""

import atexit
import functools
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from leasehold_client import Locks
from support import wait_until

DEFAULT_BINARY = Path(__file__).resolve().parents[3] / "target/debug/leasehold"
STARTED = re.compile(r"node started .* http=(\S+) ")


def skip_loudly(reason):
    print(f"\nSKIPPED: {reason}", file=sys.stderr)
    raise unittest.SkipTest(reason)


def binary() -> str:
    named = os.environ.get("LEASEHOLD_BIN")
    if not named and not DEFAULT_BINARY.exists():
        skip_loudly("the Python client is not tested against a real node: run `cargo build`, or set LEASEHOLD_BIN")
    return named or str(DEFAULT_BINARY)


@functools.cache
def address():
    """Starts the node on first use, and returns its HTTP address."""
    directory = Path(tempfile.mkdtemp(prefix="leasehold"))
    atexit.register(shutil.rmtree, directory)
    log = directory / "log"
    listeners = [f"--{option}=127.0.0.1:0" for option in ("listen", "peer-listen", "http-listen")]
    command = [binary(), "serve", "--data-dir", directory / "data", *listeners]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("LEASEHOLD_")}
    with log.open("w") as output:
        node = subprocess.Popen(command, stderr=output, env=environment)
    atexit.register(node.wait)
    atexit.register(node.terminate)
    wait_until(lambda: STARTED.search(log.read_text()) or node.poll() is not None)
    started = STARTED.search(log.read_text())
    assert started, f"the node did not start: {log.read_text()}"
    Locks(started[1]).get("ready")  # Waits for the election.
    return started[1]
